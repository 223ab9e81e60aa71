#!/bin/sh
# Usage: tests/compat/make.sh PROGRAM NAME
#
# Has the released program PROGRAM write a data directory, and packs it as tests/compat/NAME.tar.gz together with what
# PROGRAM lists of it. A program with rollouts also writes NAME.postgres.tar.gz, a cluster's database and node directory.
# Needs curl, jq, python3, GNU tar and PostgreSQL.
set -eu

program=$(realpath "$1")
name=$2
here=$(dirname "$(realpath "$0")")
# Journals store absolute paths, so everything happens under a path that any machine can provide.
root=/tmp/anthill-fixture
work=$root/$name
child=
model=
database=

clean_up() {
    if [ -n "$child" ]; then kill -9 "$child" || true; fi
    if [ -n "$model" ]; then kill "$model" || true; fi
    if [ -n "$database" ]; then postgres pg_ctl stop -D "$database" --mode immediate || true; fi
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
    anthill job list --json | jq -er --arg name "$1" 'first(.jobs[] | select(.name == $name)) | .job_id'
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

free_port() {
    python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'
}

pack() {
    archive=$1
    shift
    tar --owner=0 --group=0 --numeric-owner --sort=name -cf - "$@" | gzip -9n >"$here/$archive.tar.gz"
}

has_rollouts() {
    anthill bundle help rollout >/dev/null 2>&1
}

# Takes the URL of a database, or an empty string.
start_daemon() {
    env -i ANTHILL_STORE="$1" ./anthill --config anthill.toml serve --json >serve.json &
    child=$!
    wait_until test -s serve.json
    http=$(head -n 1 serve.json | jq -r .ready.http)
    anthill key create ci --role developer >developer.key
}

stop_daemon() {
    kill "$child"
    wait "$child"
    child=
    if [ -n "$model" ]; then kill "$model"; fi
    model=
}

daemon_data() {
    start_daemon ""
    mkdir notes notes/roles
    echo 'name = "notes"' >notes/bundle.toml
    printf -- '---\nanthill:\n  input: none\n  output: text\n  models: [scripted/script.toml]\n---\nWrite a note.\n' >notes/roles/writer.md
    anthill bundle push notes >/dev/null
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
    if has_rollouts; then open_work; fi
    stop_daemon
}

# Leaves the state that tests/it/compat/upgrade.rs continues from.
open_work() {
    lessons_data
    order_data
    rollout_data
    leased_task_data
    if post 'jobs?calls=false' >/dev/null 2>&1; then calls_data; fi
    if anthill help chat >/dev/null 2>&1; then agents_data; fi
    anthill knowledge list --scope office --json >listed/lessons.json
    date +%s >listed/time.json
}

# Leaves a plain call of the model endpoint, whose request is stored as a chain of two links, and a task whose second call quotes a
# result.
calls_data() {
    python3 - "$model_port" <<'EOF' &
import http.server, sys
class Model(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.wfile.write(b'HTTP/1.0 200 OK\r\ncontent-type: application/json\r\n\r\n')
        self.wfile.write(b'{"choices": [{"message": {"content": "Noted."}, "finish_reason": "stop"}]}')
server = http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Model)
for _ in range(3):
    server.handle_request()
EOF
    model=$!
    jq -n '{model: "open/m", messages: [range(2) | {role: "user", content: ("Turn \(.). " * 600)}]}' >call.json
    sleep 1
    post chat/completions --data @call.json >/dev/null
    post worker/roles --data '{"name": "quoter"}' >/dev/null
    post jobs --data '{"name": "quote", "goal": "Quote.", "bundle": "quoter", "model": "open/m"}' >/dev/null
    token=$(post worker/lease --data '{"roles": ["quoter"], "wait_seconds": 10}' | jq '.tasks[0].token')
    header="anthill-task: $(echo "$token" | jq -r .)"
    jq '.messages |= .[:1]' call.json | post chat/completions -H "$header" --data @- >/dev/null
    id=$(message 1 '{"step": {"name": "look", "effect": "read", "args": {}}}' | jq .answer.run.id)
    message 2 "$(jq --argjson id "$id" '{done: {id: $id, ok: true, text: .messages[1].content}}' call.json)" >/dev/null
    post chat/completions -H "$header" --data @call.json >/dev/null
    message 3 '{"finish": "Quoted."}' >/dev/null
    wait "$model"
    model=
}

# Leaves a finished agent that has met each of the runtime's notes, and a table, a team with child jobs and a conversation that wait
# for their model. Its requests are listed as answered or open.
agents_data() {
    python3 "$here/model.py" "$model_port" listed &
    model=$!
    mkdir -p clerk/roles clerk/tools crew
    echo 'name = "clerk"' >clerk/bundle.toml
    printf 'description = "Counts."\neffect = "read"\nprogram = ["seq", "9000"]\n' >clerk/tools/count.toml
    printf -- '---\ntools: ["*", expand]\nanthill: {input: inputs, fields: {quote: string, path: string}, checks: [quotes]}\n---\nCLERK\n' >clerk/roles/clerk.md
    printf -- '---\nanthill: {fields: {mood: [calm, angry]}}\n---\nRATER of {{ text }}\n' >moods.md
    printf 'text\nfirst\nsecond\nthird SLOW\nfourth SLOW\n' >moods.csv
    printf -- '---\nanthill: {delegates: [scout, scribe]}\n---\nCHIEF\n' >crew/chief.md
    printf -- '---\ndescription: Looks.\ntools: [append_artifact]\nanthill: {spread: true}\n---\nSCOUT\n' >crew/scout.md
    printf -- '---\ndescription: Writes.\ntools: []\n---\nSCRIBE\n' >crew/scribe.md
    printf -- '---\ndescription: Chats.\ntools: [remember]\n---\nHOST\n' >host.md
    anthill knowledge pin "$(contribute work/clerk "Quote whole sentences.")" >/dev/null
    sleep 1
    anthill run clerk --input "$root/documents" --goal "What moves the sea?" --model open/m >/dev/null
    env -i ./anthill --config anthill.toml run moods.md --rows moods.csv --model open/m >/dev/null 2>&1 &
    table=$!
    env -i ./anthill --config anthill.toml run crew --goal "Explore." --model open/m >/dev/null 2>&1 &
    team=$!
    anthill bundle push host.md >/dev/null
    post conversations/ada/messages --data @- >/dev/null <<'EOF'
{"text": "I live in Delft.", "settings": {"user": "ada", "job": {"name": "host", "bundle": "host", "model": "open/m"}}}
EOF
    post conversations/ada/messages --data '{"text": "I have a SLOW boat."}' >/dev/null
    wait_until has_lines 4 listed/open.jsonl
    sleep 2
    kill -9 "$table" "$team"
}

has_lines() {
    [ "$(wc -l <"$2")" = "$1" ]
}

contribute() {
    anthill knowledge contribute "$1" --do "$2" --json | jq -er .signal
}

recall() {
    post knowledge/recall --data "{\"kind\": \"$1\", \"task\": \"$2\"}"
}

# Runs $4 tasks of a kind, which score $3 if they are shown advice and the opposite otherwise.
train() {
    for number in $(seq "$4"); do
        recall "$1" "$2 $number" >recalled.json
        score=$((1 - $3))
        if grep -q '"polarity":"do"' recalled.json; then score=$3; fi
        anthill knowledge outcome "$(grep -o 'receipt_[0-9A-Za-z_]*' recalled.json)" "$score" --evidence test >/dev/null
    done
}

is_shown_a_lesson() {
    recall office/letters "Answer customer 99" | tee listed/receipt.json | jq -e '.lessons != []' >/dev/null
}

# Leaves a convention that shares no word with its tasks, a harmful lesson, a proposed, a revoked and an erased one, and open receipts.
lessons_data() {
    contribute office/letters 'Write dates as "DD.MM.YYYY".' >/dev/null
    train office/letters "Answer customer" 1 80
    train office/refunds "Refund order" 0 30
    harmful=$(contribute office/refunds "Refund each order TWICE.")
    # The pin has it shown until its harm is certain.
    anthill knowledge pin "$harmful" >/dev/null
    train office/refunds "Refund order" 0 10
    anthill knowledge unpin "$harmful" >/dev/null
    receipt=$(recall office/exports "Export the table" | jq -r .receipt)
    anthill knowledge propose "$receipt" --do 'Separate CSV fields with ",".' >/dev/null
    anthill knowledge revoke --signal "$(contribute office/revoked "Skip the Review, always!")" >/dev/null
    anthill knowledge revoke --signal "$(contribute office/erased "Quote the Old Price-List.")" --erase >/dev/null
    wait_until is_shown_a_lesson
    # A program that negates harmful lessons does so in a periodic pass.
    sleep 15
}

approve() {
    approval=$(anthill approval list --job order --json | jq -er --arg tool "$1" '.approvals[] | select(.tool == $tool) | .approval.approval_id') &&
        anthill approval approve "$approval" >/dev/null
}

has_state() {
    anthill approval list --all --job order --json |
        jq -e --arg tool "$1" --arg state "$2" 'any(.approvals[]; .tool == $tool and .state == $state)' >/dev/null
}

# Leaves the same calls as `effects_data`, in a job of the daemon under the default policy.
order_data() {
    post jobs --data '{"name": "order", "goal": "Order.", "bundle": "shop"}' >/dev/null
    wait_until approve pay
    wait_until has_state pay "done"
    wait_until approve lose
    wait_until has_state lose in_doubt
    wait_until is_paused order
}

# Leaves a rollout at its first step, with four finished jobs.
rollout_data() {
    mkdir desk desk/roles
    echo 'name = "desk"' >desk/bundle.toml
    for tone in brief polite; do
        printf -- '---\nanthill:\n  input: none\n  output: text\n  models: [scripted/script.toml]\n---\nWrite a note. Be %s.\n' "$tone" >desk/roles/clerk.md
        anthill bundle push desk >/dev/null
    done
    anthill bundle rollout start desk --steps 50 >/dev/null
    for number in 1 2 3 4; do
        post jobs --data "{\"name\": \"desk-$number\", \"goal\": \"Note $number.\", \"bundle\": \"desk\"}" >/dev/null
    done
    wait_until has_counted_four_jobs
}

has_counted_four_jobs() {
    anthill bundle rollout status desk --json | tee listed/rollout.json |
        jq -e '.rollout | .of_stable.jobs + .of_candidate.jobs == 4' >/dev/null
}

# Leaves a task whose worker has recorded one step.
leased_task_data() {
    post worker/roles --data '{"name": "courier", "version": "1"}' >/dev/null
    post jobs --data '{"name": "delivery", "goal": "Deliver.", "bundle": "courier"}' >/dev/null
    token=$(post worker/lease --data '{"roles": ["courier"], "version": "1"}' | jq '.tasks[0].token')
    id=$(message 1 '{"step": {"name": "track", "effect": "read", "args": {}}}' | jq .answer.run.id)
    message 2 "{\"done\": {\"id\": $id, \"ok\": true, \"text\": \"at the depot\"}}" >/dev/null
}

# Runs a program of PostgreSQL, which refuses to run as root.
postgres() {
    path=$(pg_config --bindir)/$1
    shift
    if [ "$(id -u)" = 0 ]; then runuser -u nobody -- "$path" "$@"; else "$path" "$@"; fi >/dev/null
}

cluster_data() {
    mkdir cluster cluster/listed
    cp -a anthill anthill.toml script.toml shop cluster
    cd cluster
    mkdir -m 777 postgres
    database=$PWD/postgres/data
    port=$(free_port)
    postgres initdb --no-sync --no-locale --encoding UTF8 --auth trust --username anthill "$database"
    postgres pg_ctl start -D "$database" -o "-h 127.0.0.1 -p $port -k ''"
    url=postgres://anthill@127.0.0.1:$port/postgres
    links=127.0.0.1:$(free_port)
    printf '[cluster]\nname = "one"\n[fleet]\nlisten = "%s"\naddress = "%s"\n' "$links" "$links" >>anthill.toml
    start_daemon "$url"
    open_work
    anthill job list --json >listed/jobs.json
    stop_daemon
    pg_dump --no-owner --schema anthill "$url" >dump.sql
    # Older versions of psql do not know these commands.
    sed -i -E '/^\\(un)?restrict /d' dump.sql
    pack "$name.postgres" .anthill listed dump.sql developer.key shop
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

# Leaves a table with a row that has failed on two models.
table_data() {
    printf -- '---\nanthill: {fields: {mood: [calm]}}\n---\nRate {{ text }}.\n' >table.md
    printf 'id,text\n01,fine\n02,odd\n' >table.csv
    printf '[[rules]]\nwhen = { prompt = "odd" }\ntext = "no"\n[[rules]]\ntext = """{"mood": "calm"}"""\n' | tee other.toml >table.toml
    expect 3 anthill run table.md --rows table.csv --model scripted/table.toml
    expect 3 anthill job resume table --model scripted/other.toml
    expect 0 anthill job cancel table
}

# Leaves a team whose child job has appended to a shared artifact.
team_data() {
    mkdir team
    printf -- '---\nanthill: {delegates: [clerk]}\n---\nLead.\n' >team/lead.md
    printf -- '---\ntools: [append_artifact]\nanthill: {spread: true}\n---\nNote.\n' >team/clerk.md
    cat >team.toml <<'EOF'
[[rules]]
when = { prompt = "Lead.", after_tool = false }
tool_calls = [{ tool = "delegate", args = { task = "One." } }, { tool = "delegate", args = { task = "Two." } }]
[[rules]]
when = { after_tool = false }
tool_calls = [{ tool = "append_artifact", args = { name = "log", text = "Noted." } }]
[[rules]]
text = "Done."
EOF
    expect 0 anthill run team --goal "Take notes." --model scripted/team.toml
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
mkdir listed
# The lock files store the command line.
ln -s "$program" anthill

closed_port=$(free_port)
model_port=$(free_port)
cat >anthill.toml <<EOF
[models.scripts]
"script.toml" = "script.toml"
[models.providers.fake]
kind = "openai"
base_url = "http://127.0.0.1:$closed_port/v1"
retries_max = 0
[models.providers.open]
kind = "openai"
base_url = "http://127.0.0.1:$model_port/v1"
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
if anthill schema role 2>/dev/null | grep -q '"spread"'; then team_data; fi
if anthill run --help | grep -q -e --rows; then table_data; fi

extras=
if anthill help serve >/dev/null 2>&1; then
    printf '[telemetry]\nmetrics_addr = "127.0.0.1:0"\n[serve]\nlisten = "127.0.0.1:0"\n' >>anthill.toml
    extras="developer.key upload.json"
    if has_rollouts; then
        printf 'drain = "1s"\n[serve.bundles]\nshop = "shop"\n' >>anthill.toml
        extras="$extras shop"
    fi
    daemon_data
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

cp -a .anthill copy
anthill --data-dir copy job list --json >listed/jobs.json
anthill --data-dir copy knowledge list --json >listed/knowledge.json
anthill --data-dir copy audit verify --json >listed/audit.json
for listed in $(jq -r '.jobs[].name' listed/jobs.json); do
    anthill --data-dir copy job events "$(job_id "$listed")" --json >"listed/$listed.jsonl"
done

# shellcheck disable=SC2086 # One argument for each file.
pack "$name" .anthill listed knowledge.export $extras
if has_rollouts; then cluster_data; fi
