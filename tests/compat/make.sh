#!/bin/sh
# Usage: tests/compat/make.sh PROGRAM NAME
#
# Has the released program PROGRAM write a data directory, and packs it as tests/compat/NAME.tar.gz together with what
# PROGRAM lists of it. Needs curl, jq, python3 and GNU tar.
set -eu

program=$(realpath "$1")
name=$2
here=$(dirname "$(realpath "$0")")
# Journals store absolute paths, so everything happens under a path that any machine can provide.
root=/tmp/anthill-fixture
work=$root/$name
child=

clean_up() {
    if [ -n "$child" ]; then kill -9 "$child" || true; fi
    rm -rf "$work"
}

anthill() {
    env -i ./anthill --config anthill.toml "$@"
}

# Runs a command that must exit with the given code.
expect() {
    expected=$1
    shift
    code=0
    "$@" >/dev/null || code=$?
    [ "$code" = "$expected" ] || { echo "exit code $code, expected $expected: $*" >&2; exit 1; }
}

wait_until() {
    tries=0
    until "$@" 2>/dev/null; do
        tries=$((tries + 1))
        [ "$tries" -lt 600 ] || { echo "timed out: $*" >&2; exit 1; }
        sleep 0.1
    done
}

job_id() {
    anthill job list --json | jq -er --arg name "$1" '.jobs[] | select(.name == $name) | .job_id'
}

# Writes a job that reads the documents. Each has its own goal, so that none reuses the work of another.
job() {
    cat >"$1.toml" <<EOF
name = "$1"
goal = "What moves the sea? ($1)"
model = "$2"
[[inputs]]
path = "$root/documents"
EOF
}

# One task lists the documents, and one reads each.
has_read_both_documents() {
    [ "$(anthill job events "$(job_id killed)" --json | grep -c '"task_succeeded"')" -ge 3 ]
}

daemon_data() {
    env -i ./anthill --config anthill.toml serve --json >serve.json &
    child=$!
    wait_until test -s serve.json
    http=$(head -n 1 serve.json | jq -r .ready.http)

    mkdir notes notes/roles
    echo 'name = "notes"' >notes/bundle.toml
    printf -- '---\nanthill:\n  input: none\n  output: text\n  models: [scripted/script.toml]\n---\nWrite a note.\n' >notes/roles/writer.md
    anthill bundle push notes >/dev/null
    anthill key create ci --role developer >developer.key
    tar --owner=0 --group=0 -cf documents.tar -C "$root" documents
    post uploads --data-binary @documents.tar >upload.json
    post jobs -H 'Content-Type: application/json' --data-binary @- >/dev/null <<'EOF'
{"name": "question", "goal": "Publish the note.", "bundle": "notes", "shape": "plan", "plan": {"nodes": [
    {"id": "draft", "kind": "agent", "role": "writer"},
    {"id": "approve", "kind": "ask", "deps": ["draft"], "instructions": "Publish it?", "choices": ["yes", "no"]},
    {"id": "publish", "kind": "agent", "role": "writer", "deps": ["approve"], "when": {"of": "approve", "is": "yes"}}]}}
EOF
    wait_until is_paused question
    if anthill explain AH0721 >/dev/null 2>&1; then worker_data; fi
    if anthill schema plan | grep -q first_valid; then shapes_data; fi
    expect 5 anthill run provider.toml
    anthill pause bundle:notes --because "under review" >/dev/null

    kill "$child"
    wait "$child"
    child=
}

# Leaves a job whose worker asked for another step after a restart.
worker_data() {
    post worker/roles --data '{"name": "helper", "version": "1"}' >/dev/null
    post jobs --data '{"name": "worker", "goal": "Help.", "bundle": "helper"}' >/dev/null
    for end in '{"fail": {"message": "crashed", "again": true}}' '{"finish": "Done."}'; do
        token=$(post worker/lease --data '{"roles": ["helper"], "version": "1"}' | jq '.tasks[0].token')
        id=$(message 1 "{\"step\": {\"name\": \"look\", \"effect\": \"read\", \"args\": {\"before\": $end}}}" | jq .answer.run.id)
        message 2 "{\"done\": {\"id\": $id, \"ok\": true}}" >/dev/null
        message 3 "$end" >/dev/null
    done
}

# Leaves a job with attempts, a debate, a role found by its card, a subtask and cached answers.
shapes_data() {
    mkdir examples
    cp -R "$here/../../examples/shapes" examples
    echo 'work = { cache = "1h" }' >>examples/shapes/job.toml
    anthill run examples/shapes/job.toml >/dev/null
}

message() {
    post worker/messages --data "{\"token\": $token, \"n\": $1, \"message\": $2}"
}

post() {
    route=$1
    shift
    curl --silent --show-error --fail-with-body --noproxy '*' -H "Authorization: Bearer $(cat developer.key)" "$@" "http://$http/v1/$route"
}

is_paused() {
    anthill job list --json | jq -e --arg name "$1" '.jobs[] | select(.name == $name) | .status == "paused"' >/dev/null
}

# Leaves a job with one write done, one in doubt and one that waits for approval.
effects_data() {
    mkdir shop shop/tools
    echo 'name = "shop"' >shop/bundle.toml
    printf '[[rules]]\nname = "trusted"\ntools = ["pay", "lose"]\ndecision = "allow"\n' >shop.toml
    printf '[[rules]]\nname = "patient"\ntools = ["mail"]\ndecision = "ask"\n' >>shop.toml
    printf 'name = "effects"\ngoal = "Act."\nbundle = "shop"\n' >effects.toml
    mkdir shop/plans
    for tool in pay:cat lose:false mail:cat; do
        printf 'description = "Acts."\neffect = "irreversible"\nprogram = ["/bin/%s"]\n' "${tool#*:}" >"shop/tools/${tool%:*}.toml"
        printf '[[nodes]]\nid = "%s"\nkind = "tool"\ntool = "%s"\n' "${tool%:*}" "${tool%:*}" >>shop/plans/default.toml
    done
    printf '[[nodes]]\nid = "all"\nkind = "join"\ndeps = ["pay", "lose", "mail"]\n' >>shop/plans/default.toml
    expect 3 anthill run effects.toml --policy shop.toml </dev/null
}

# Leaves a job whose workspace has been edited and merged, and whose patch is made.
workspace_data() {
    printf -- '---\ndescription: Edits.\ntools: Write\n---\nWrite a file.\n' >editor.md
    cat >editor.toml <<'EOF'
[[rules]]
when = { after_tool = false }
tool_calls = [{ tool = "write_file", args = { path = "new.md", content = "New." } }]
[[rules]]
text = "Written."
EOF
    expect 0 anthill run editor.md --input "$root/documents" --goal "Add a file." --model scripted/editor.toml --workspace
}

# Tests of any user publish the same documents here.
for directory in "$root" "$root/documents"; do
    [ -d "$directory" ] || mkdir -m 777 "$directory"
done
install -m 644 "$here"/documents/* "$root/documents"
mkdir "$work"
trap clean_up EXIT
trap "exit 1" INT TERM
cd "$work"
# The lock files store the command line.
ln -s "$program" anthill

closed_port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
cat >anthill.toml <<EOF
[models.scripts]
"script.toml" = "script.toml"
[models.providers.fake]
kind = "openai"
base_url = "http://127.0.0.1:$closed_port/v1"
retries_max = 0
EOF
cat >script.toml <<'EOF'
[[rules]]
when = { prompt = "Write a note." }
text = "A note."
[[rules]]
when = { matter = "read" }
extract = true
[[rules]]
fault = "hang"
EOF
job ended builtin/extract
job budget builtin/extract
job provider fake/m
job killed scripted/script.toml

expect 0 anthill run ended.toml
printf 'From: ana@example.org\nSubject: Sea\n\nThe moon moves the sea.\n' >note.eml
printf 'name = "mail"\ngoal = "What moves the sea?"\ninputs = [{ path = "note.eml" }]\nknowledge = { use = false }\n' >mail.toml
expect 0 anthill run mail.toml
expect 3 anthill run budget.toml --budget steps=2
anthill knowledge contribute read/markdown --do "Read the headings first." >/dev/null
if anthill knowledge help recall >/dev/null 2>&1; then
    anthill knowledge recall "Write the date." --kind dates >/dev/null
    receipt=$(anthill knowledge recall "Write the date." --kind dates --option short --json | jq -r .receipt)
    anthill knowledge outcome "$receipt" 1 --cost 0.5 --evidence test >/dev/null
    anthill knowledge pin "$(anthill knowledge propose "$receipt" --do "Write the day first." --json | jq -r .id)" >/dev/null
fi
anthill knowledge export knowledge.export >/dev/null
if anthill help effect >/dev/null 2>&1; then effects_data; fi
if anthill help run | grep -q -e --workspace; then workspace_data; fi

extras=
if anthill help serve >/dev/null 2>&1; then
    printf '[telemetry]\nmetrics_addr = "127.0.0.1:0"\n[serve]\nlisten = "127.0.0.1:0"\n' >>anthill.toml
    daemon_data
    extras="developer.key upload.json"
else
    expect 5 anthill run provider.toml
fi

# Last, so that the write-ahead logs stay as the kill left them.
env -i ./anthill --config anthill.toml run killed.toml >/dev/null 2>&1 &
child=$!
wait_until has_read_both_documents
kill -9 "$child"
wait "$child" || true
child=

mkdir listed
cp -a .anthill copy
anthill --data-dir copy job list --json >listed/jobs.json
anthill --data-dir copy knowledge list --json >listed/knowledge.json
anthill --data-dir copy audit verify --json >listed/audit.json
for listed in $(jq -r '.jobs[].name' listed/jobs.json); do
    anthill --data-dir copy job events "$(job_id "$listed")" --json >"listed/$listed.jsonl"
done

# shellcheck disable=SC2086 # One argument for each file.
tar --owner=0 --group=0 --numeric-owner --sort=name -cf - .anthill listed knowledge.export $extras | gzip -9n >"$here/$name.tar.gz"
