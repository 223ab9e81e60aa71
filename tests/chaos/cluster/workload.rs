//! The jobs, and the servers that record what they do.
//!
//! Job `n` has a model task `2n` and a program task `2n + 1`. Each makes one write with an idempotency key and one without.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, ToolAsk};
use anthill_kit::wait::pause;
use serde_json::{Value, json};

/// The tenant whose budget runs out.
pub(super) const CAPPED: &str = "capped";

pub(super) const TENANTS: [&str; 2] = ["web", CAPPED];

/// Model calls of an undisturbed job: three of its model task, and one of its program.
pub(super) const MODEL_CALLS: u64 = 4;

/// Writes of a job.
pub(super) const EFFECTS: usize = 4;

const TOOLS: [&str; 2] = ["keyed", "unkeyed"];

/// Time that each request is in flight. A write is applied at its start.
pub(super) const LATENCY: Duration = Duration::from_millis(200);

const PROGRAM: &str = r#"read -r task
number=${task#*task-}
number=${number%%\"*}
for tool in unkeyed keyed; do
    echo "{\"tool\":{\"name\":\"$tool\",\"args\":{\"task\":$number}}}"
    read -r result
    case $result in *'"ok":true'*) ;; *) echo "$result" >&2; exit 1 ;; esac
done
echo "{\"ask\":{\"prompt\":\"Report on task-$number.\"}}"
read -r answer
case $answer in *reply*) echo '{"finish":"done"}' ;; esac
"#;

/// The model's server and the server of the write tools.
pub(super) struct Servers {
    model: ModelServer,
    receiver: ModelServer,
    records: Arc<Mutex<Records>>,
}

/// The requests that the servers have received.
#[derive(Default)]
pub(super) struct Records {
    /// Model calls by job.
    by_job: BTreeMap<u64, u64>,
    /// Model calls by node.
    by_node: BTreeMap<String, u64>,
    /// The applied writes by tool and task: one for each idempotency key, and one for each request without a key.
    writes: BTreeMap<(String, u64), BTreeSet<String>>,
}

impl Records {
    pub(super) fn model_calls(&self, job: u64) -> u64 {
        self.by_job.get(&job).copied().unwrap_or(0)
    }

    pub(super) fn model_calls_of(&self, node: &str) -> u64 {
        self.by_node.get(node).copied().unwrap_or(0)
    }

    /// Returns how often a write has taken effect.
    pub(super) fn applied(&self, tool: &str, task: u64) -> usize {
        self.writes.get(&(tool.to_owned(), task)).map_or(0, BTreeSet::len)
    }
}

impl Servers {
    pub(super) fn start() -> Self {
        let records = Arc::<Mutex<Records>>::default();
        let serve = |handle: fn(&Call, &mut Records) -> Response| {
            let records = Arc::clone(&records);
            ModelServer::start(move |call| {
                let response = handle(call, &mut lock(&records));
                pause(LATENCY);
                response
            })
        };
        let model = serve(complete);
        let receiver = serve(apply);
        Self {
            model,
            receiver,
            records,
        }
    }

    pub(super) fn records(&self) -> MutexGuard<'_, Records> {
        lock(&self.records)
    }

    /// Returns the folder and the configuration of a node. `cap` is the capped tenant's budget in output tokens.
    pub(super) fn node(&self, name: &str, cap: u64) -> (Workplace, String) {
        let place = Workplace::default();
        let host = self.receiver.url().replace("http://", "");
        let keyed =
            "effect = \"idempotent_write\"\nkey = { header = \"Idempotency-Key\", lifetime = \"2h\" }";
        for (tool, effect) in TOOLS.into_iter().zip([keyed, "effect = \"irreversible\""]) {
            let text = format!(
                "description = \"Writes.\"\narguments = \"task\"\nresult = \"json\"\n{effect}\n\
                 url = \"http://{host}/{tool}\"\nhosts = [\"{host}\"]\n"
            );
            place.write(format!("work/tools/{tool}.toml"), text);
        }
        let task = json!({ "type": "object", "properties": { "task": { "type": "integer" } }, "required": ["task"] });
        let role = |more: &str| format!("---\ntools: [keyed, unkeyed]\nanthill:\n  input: item\n{more}");
        place.write("work/contracts/task.json", task.to_string());
        place.write("work/bundle.toml", "name = \"work\"\n");
        place.write("work/programs/agent", PROGRAM);
        place.write(
            "work/roles/program.md",
            role("  run: {program: [sh, programs/agent]}\n---\n"),
        );
        place.write("work/roles/model.md", role("---\nCall each tool once.\n"));
        place.write("policy.toml", "default = \"allow\"\n");
        let provider = format!("concurrency_max = 64\nheaders = {{ x-node = \"{name}\" }}\n");
        let config = format!(
            "[serve.bundles]\nwork = \"work\"\n[policy]\nfile = \"policy.toml\"\n\
             [serve.tenants.web]\nbudget.month = {{ usd = 1000.0 }}\n\
             [serve.tenants.{CAPPED}]\nbudget.month = {{ tokens_out = {cap} }}\n{}",
            self.model.config(Protocol::Openai, &provider)
        );
        (place, config)
    }
}

/// Returns a job file.
pub(super) fn job(number: u64) -> Value {
    let map = |role: &str, task: u64| json!({ "id": role, "kind": "map", "role": role, "items": [format!("task-{task}")] });
    json!({
        "name": format!("job-{number}"), "goal": "Write.", "bundle": "work", "model": "fake/m", "shape": "plan",
        "work": { "answer_tokens_max": 55 },
        "plan": { "nodes": [
            map("model", 2 * number),
            map("program", 2 * number + 1),
            { "id": "all", "kind": "join", "deps": ["model", "program"] },
        ] },
    })
}

/// Returns the writes of a job, as tool and task.
pub(super) fn effects(number: u64) -> impl Iterator<Item = (&'static str, u64)> {
    TOOLS
        .into_iter()
        .flat_map(move |tool| [(tool, 2 * number), (tool, 2 * number + 1)])
}

/// Plays the model: a model task calls each tool once, and a program gets its report.
fn complete(call: &Call, records: &mut Records) -> Response {
    let user = call.user();
    let (_, rest) = user.split_once("task-").expect("the task's item");
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    let task: u64 = digits.parse().expect("a task number");
    let node = call.header("x-node").expect("a node's name");
    *records.by_job.entry(task / 2).or_default() += 1;
    *records.by_node.entry(node.to_owned()).or_default() += 1;
    let args = &json!({ "task": task }).to_string();
    match TOOLS.get(call.tool_outcomes().len()) {
        Some(name) if task.is_multiple_of(2) => call.asks(&[ToolAsk { id: name, name, args }]),
        _ => call.says("done"),
    }
}

/// Applies a write, unless its idempotency key is known.
fn apply(call: &Call, records: &mut Records) -> Response {
    let tool = &call.target()[1..];
    let task = call.body()["task"].as_u64();
    let key = call.header("idempotency-key").filter(|_| tool == "keyed");
    let writes = records
        .writes
        .entry((tool.to_owned(), task.expect("a task number")));
    writes
        .or_default()
        .insert(key.map_or_else(|| call.number().to_string(), str::to_owned));
    Response::json(200, &json!({}))
}

fn lock(records: &Mutex<Records>) -> MutexGuard<'_, Records> {
    records.lock().unwrap_or_else(PoisonError::into_inner)
}
