//! The job under test. Each task makes a keyed, a probeable and an irreversible write.
//!
//! Even tasks are programs whose probeable tool is a program too; odd tasks are models, and all their tools use HTTP.

use std::ops::Range;

use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, ToolAsk};
use serde_json::{Value, json};

use super::receivers::{Class, SETTLE, TIMEOUT};

const AGENT: &str = r#"read -r task
number=${task#*task-}
number=${number%%\"*}
for tool in keyed shipped irreversible; do
    echo "{\"tool\":{\"name\":\"$tool\",\"args\":{\"task\":$number}}}"
    read -r result
    case $result in *'"ok":true'*) ;; *) echo "$result" >&2; exit 1 ;; esac
done
echo '{"finish":"done"}'
"#;

/// A write tool and its probe. Its arguments are the server's port and the paths to request.
const SENDER: &str = r#"read -r args
# The input ends early if the daemon is killed while it starts this program.
[[ $args == *'}' ]] || exit 65
port=$1
shift
for action; do
    exec 3<>"/dev/tcp/127.0.0.1/$port" || exit 1
    printf -v request 'POST /%s/%s HTTP/1.1\r\nIdempotency-Key: %s\r\n\r\n' "$action" "${args//[^0-9]/}" "$KEY"
    echo -n "$request" >&3
    read -r -d '' response <&3
    [[ $response == 'HTTP/1.1 200 '* ]] || exit 1
done
echo "${response##*$'\n'}"
"#;

/// Returns the number of tasks in the job's first stage. It has no kills, because they would cut timeouts and settling times short.
pub(super) const fn calm_tasks(tasks: u64) -> u64 {
    tasks / 4
}

/// Returns the tasks whose irreversible write needs approval.
pub(super) fn asking_tasks(tasks: u64) -> impl Iterator<Item = u64> {
    (calm_tasks(tasks)..tasks).step_by(19)
}

/// Returns the class of one of the bundle's tools.
pub(super) fn class_of(tool: &str) -> Class {
    match tool {
        "keyed" => Class::Keyed,
        "irreversible" => Class::Irreversible,
        _ => Class::Probeable,
    }
}

/// Starts the model of the odd tasks.
pub(super) fn model() -> ModelServer {
    ModelServer::start(|call| {
        let user = call.user();
        let (_, rest) = user.split_once("task-").expect("the task's item");
        let number: String = rest.chars().take_while(char::is_ascii_digit).collect();
        let args = &format!("{{\"task\":{number}}}");
        match ["keyed", "probeable", "irreversible"].get(call.tool_outcomes().len()) {
            Some(name) => call.asks(&[ToolAsk { id: name, name, args }]),
            None => call.says("done"),
        }
    })
}

/// Writes the bundle `work` and the operator's `policy.toml`. The servers are in the order of [`Class::ALL`].
pub(super) fn write(place: &Workplace, servers: &[ModelServer; 3], tasks: u64) {
    let [keyed, probeable, irreversible] = servers
        .each_ref()
        .map(|server| server.url().replace("http://", ""));
    let http = |host: &str| format!("url = \"http://{host}/write/{{task}}\"\nhosts = [\"{host}\"]");
    let key = "key.header = \"Idempotency-Key\"";
    let probe = format!(
        "probe.at = \"/found\"\nprobe.settle = \"{}ms\"",
        SETTLE.as_millis()
    );
    let (_, port) = probeable.split_once(':').expect("a port");
    let sender = format!("\"bash\", \"programs/sender\", \"{port}\"");
    let shipped = format!(
        "program = [{sender}, \"ready\", \"write\"]\nmay.network = true\nkey.variable = \"KEY\"\n\
         {probe}\nprobe.program = [{sender}, \"probe\"]"
    );
    let probed = format!("{probe}\nprobe.url = \"http://{probeable}/probe/{{task}}\"");
    for (name, effect, keys) in [
        (
            "keyed",
            "idempotent_write",
            format!("{}\n{key}\nkey.lifetime = \"1h\"", http(&keyed)),
        ),
        (
            "probeable",
            "probeable_write",
            format!("{}\n{key}\n{probed}", http(&probeable)),
        ),
        ("shipped", "probeable_write", shipped),
        (
            "irreversible",
            "irreversible",
            format!("{}\n{key}", http(&irreversible)),
        ),
    ] {
        let tool = format!(
            "description = \"Writes.\"\neffect = \"{effect}\"\narguments = \"task\"\nresult = \"json\"\n\
             seconds_max = {}\n{keys}\n",
            TIMEOUT.as_secs()
        );
        place.write(format!("work/tools/{name}.toml"), tool);
    }
    let contract =
        json!({ "type": "object", "properties": { "task": { "type": "integer" } }, "required": ["task"] });
    place.write("work/contracts/task.json", contract.to_string());
    place.write("work/bundle.toml", "name = \"work\"\n");
    place.write("work/programs/agent", AGENT);
    place.write("work/programs/sender", SENDER);
    place.write(
        "work/roles/program.md",
        "---\ntools: [keyed, shipped, irreversible]\nanthill:\n  input: item\n  run: {program: [sh, programs/agent]}\n---\n",
    );
    place.write(
        "work/roles/model.md",
        "---\ntools: [keyed, probeable, irreversible]\nanthill:\n  input: item\n---\nCall each tool once.\n",
    );
    let asking: Vec<u64> = asking_tasks(tasks).collect();
    let policy = format!(
        "default = \"allow\"\n[[rules]]\nname = \"sampled\"\ntools = [\"irreversible\"]\n\
         when = \"args.task in {asking:?}\"\ndecision = \"ask\"\n"
    );
    place.write("policy.toml", policy);
}

/// Returns the job file.
pub(super) fn job(tasks: u64) -> Value {
    let map = |id: &str, role: &str, stage: Range<u64>, after: &[&str]| {
        let numbers = stage.filter(|number| number.is_multiple_of(2) == (role == "program"));
        let items: Vec<String> = numbers.map(|number| format!("task-{number}")).collect();
        json!({ "id": id, "kind": "map", "role": role, "items": items, "after": after })
    };
    let first = ["calm-programs", "calm-models"];
    let calm = calm_tasks(tasks);
    json!({
        "name": "writes", "goal": "Write.", "bundle": "work", "model": "fake/m", "shape": "plan",
        "knowledge": { "use": false }, "work": { "workers_max": 6 },
        "plan": { "nodes": [
            map(first[0], "program", 0..calm, &[]),
            map(first[1], "model", 0..calm, &[]),
            map("programs", "program", calm..tasks, &first),
            map("models", "model", calm..tasks, &first),
            { "id": "all", "kind": "join", "deps": [first[0], first[1], "programs", "models"] },
        ] },
    })
}
