#!/usr/bin/env bash
# Starts two joined nodes, and runs one copy of agent.py against each. See README.md.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
PATH="$PATH:$here/../../target/release:$here/../../target/debug"
command -v anthill >/dev/null || { echo "error: anthill is not in the PATH; run \`cargo build\` first" >&2 && exit 1; }
# Settings for another daemon must not apply here.
unset "${!ANTHILL_@}"
export no_proxy=127.0.0.1

# A socket path must be short, so TMPDIR is not used.
work=$(mktemp -d /tmp/anthill-outside.XXXXXX)
trap 'jobs -p | xargs kill; wait; rm -rf "$work"' EXIT
cd "$work"
printf '[serve]\nlisten = "127.0.0.1:0"\n[telemetry]\nmetrics_addr = "127.0.0.1:0"\n' >anthill.toml

# Waits up to 30 seconds for a command to succeed.
wait_until() {
    for _ in $(seq 300); do
        if "$@"; then return; fi
        sleep 0.1
    done
    echo "error: timed out: $*" >&2 && cat ./*.log >&2 && exit 1
}

serve() {
    anthill serve --config anthill.toml --data-dir "$1" >"$1.log" 2>&1 &
    wait_until grep -qs '^  health ' "$1.log"
}

find_first_node() {
    address=$(anthill node list --data-dir one | grep -o '127.0.0.1:[1-9][0-9]*')
}

have_same_facts() {
    [ "$(anthill knowledge stats --data-dir one | grep ^facts)" = "$(anthill knowledge stats --data-dir two | grep ^facts)" ]
}

run_agent() {
    ANTHILL_SERVER=$(awk '$1 == "http" { print $2 }' "$1.log") \
        AGENT_KEY=$agent_key CHECKER_KEY=$checker_key python3 "$here/agent.py"
}

anthill node ca init --name one --listen 127.0.0.1:0 --data-dir one >/dev/null
serve one
wait_until find_first_node
token=$(anthill node join-token --quiet --data-dir one)
anthill node join "$address" "$token" --name two --listen 127.0.0.1:0 --data-dir two >/dev/null
serve two

for node in one two; do
    agent_key=$(anthill key create agent --role developer --quiet --data-dir $node)
    checker_key=$(anthill key create checker --role developer --evidence verifier --quiet --data-dir $node)
    wait_until have_same_facts
    echo "The agent on node $node:"
    run_agent $node
done
