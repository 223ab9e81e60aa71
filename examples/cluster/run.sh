#!/usr/bin/env bash
# Starts a throw-away PostgreSQL and three nodes, submits jobs, kills a node and shows the jobs finish. See README.md.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
port=${PORT:-7750}

fail() { echo "error: $*" >&2 && exit 1; }

PATH="$PATH:$here/../../target/release:$here/../../target/debug"
# Debian and Ubuntu keep the server's programs out of the PATH.
PATH="$PATH:$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)"
command -v anthill >/dev/null || fail "anthill is not in the PATH; run \`cargo build\` first"
command -v initdb >/dev/null || fail "initdb is not in the PATH; install PostgreSQL 15 or newer"
command -v curl >/dev/null || fail "curl is not in the PATH"
# Settings for another daemon or database must not apply here.
unset "${!ANTHILL_@}" "${!PG@}"

# PostgreSQL does not run as root.
as_database_user() {
    if [ "$EUID" = 0 ]; then
        setpriv --reuid=65534 --regid=65534 --clear-groups "$@"
    else
        "$@"
    fi
}

clean_up() {
    local pid
    for pid in $(jobs -p); do kill -9 "$pid" || true; done
    wait
    as_database_user pg_ctl stop --silent --mode=immediate -D "$work/postgres/data" || true
    rm -rf "$work"
} 2>/dev/null

# A socket path must be short, so TMPDIR is not used.
work=$(mktemp -d /tmp/anthill-cluster.XXXXXX)
trap clean_up EXIT
cd "$work"

echo "Starting PostgreSQL in $work"
# It trusts its clients, so it listens only on a socket in a private directory.
mkdir -m 700 postgres
if [ "$EUID" = 0 ]; then chmod 711 . && chown 65534 postgres; fi
as_database_user initdb --no-sync --no-locale --encoding=UTF8 --auth=trust --username=anthill postgres/data >/dev/null
as_database_user pg_ctl start --silent -D postgres/data -l postgres/log -o "-h '' -k $work/postgres" ||
    fail "PostgreSQL did not start: $(cat postgres/log)"
store="postgres://anthill@/postgres?host=$work/postgres"

cp -R "$here/slow.toml" "$here/../brief/documents" .
pids=()
for node in one two three; do
    echo "Starting node $node"
    { cat "$here/anthill.toml" && echo "name = \"$node\""; } >"$node.toml"
    anthill serve --store "$store" --node-address "127.0.0.1:$((port++))" \
        --data-dir "$node" --config "$node.toml" >"$node.log" 2>&1 &
    pids+=($!)
    until grep -qs '^  health ' "$node.log"; do
        kill -0 $! 2>/dev/null || fail "node $node did not start: $(cat "$node.log")"
        sleep 0.1
    done
done

printf '\nSubmitting six jobs to node one\n'
api=$(awk '$1 == "http" { print $2 }' one.log)
echo "Authorization: Bearer $(cat one/admin.key)" >one/header
ids=()
for topic in paths trails food pheromone bridges nests; do
    job="{\"name\": \"$topic\", \"goal\": \"What is known about ants and $topic?\","
    job+=' "model": "scripted/slow", "inputs": [{"path": "docs"}]}'
    reply=$(curl --silent --show-error --noproxy '*' --header @one/header --data "$job" "$api/v1/jobs")
    [[ $reply =~ \"job_id\":\"([^\"]+) ]] || fail "the job was rejected: $reply"
    ids+=("${BASH_REMATCH[1]}")
done

printf 'Killing node one with SIGKILL\n\n'
{ kill -9 "${pids[0]}" && wait "${pids[0]}"; } 2>/dev/null || true
anthill --data-dir two job list

printf '\nWaiting for the jobs, through node three\n'
moved=0
for id in "${ids[@]}"; do
    anthill --data-dir three job watch --quiet "$id" >/dev/null
    owners=$(anthill --data-dir three job events "$id" --json | grep -c '"event":"lead_changed"')
    moved=$((moved + (owners > 1)))
done
anthill --data-dir three job list
echo
anthill --data-dir three audit verify
echo "All ${#ids[@]} jobs succeeded, $moved of them after a failover."
