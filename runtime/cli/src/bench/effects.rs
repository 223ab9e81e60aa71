//! `bench effects`: the cost of the ledger, the policy and waiting for approval, on real daemons with knowledge on.
//!
//! Every task is a shell script that calls the tool named in its job's goal. The two daemons differ only in
//! their policy.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::run::JobUpdate;
use anthill_contracts::ports::services::CallerServices;
use anthill_contracts::ports::store::JobFilter;
use futures::StreamExt as _;
use serde::Serialize;
use serde_json::{Value, json};

use super::child::{ChildDaemon, submit};
use super::process::{CpuTimes, resident_bytes_of};
use super::{BenchOptions, SampleSpread, parse, require_success, write_tree};

/// Number of rules in the policy. Each is evaluated for every call, and none matches.
const RULES: usize = 100;

/// A script that makes as many sequential calls as its goal specifies.
const CALLER_SCRIPT: &str = r#"
read -r task
goal=${task#*\"goal\":\"}
set -- ${goal%%\"*}
count=0
while [ $((count += 1)) -le "$1" ]; do
    printf '{"tool":{"name":"%s","args":{"query":"order %s"}}}\n' "$2" "$count"
    read -r result
    case $result in *'"ok":true'*) ;; *) exit 1 ;; esac
done
echo '{"finish":"done"}'
"#;

/// The cost of write calls and of policy evaluation.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct EffectCost {
    /// `effects`.
    pub bench: &'static str,
    /// Calls per job.
    pub n: usize,
    /// Counted repetitions.
    pub repetitions: usize,
    /// Journal frames per read. Each frame takes at most one sync.
    pub frames_per_read: f64,
    /// Journal frames per write.
    pub frames_per_write: f64,
    /// Number of rules.
    pub rules: usize,
    /// The daemon's CPU time per call of a built-in tool, without rules.
    pub cpu_us_per_call: SampleSpread,
    /// The CPU time per call that the rules add, per repetition.
    pub policy_us_per_call: SampleSpread,
    /// The ratio of the CPU time with rules to that without.
    pub ratio_to_no_rules: SampleSpread,
    /// Tasks per job that wait for approval.
    pub waiting: usize,
    /// Growth of the daemon's resident memory per waiting task. Measured while the job still runs another
    /// task, after the store has dropped its cached copy of the job.
    pub bytes_per_waiting_task: f64,
}

/// Runs the bench.
pub async fn effects(
    options: &BenchOptions,
    program: &Path,
    waiting: usize,
) -> Result<EffectCost, UserError> {
    let folder = tempfile::Builder::new()
        .prefix("anthill-bench-")
        .tempdir_in(&options.dir)
        .map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
    write_fixture(folder.path())?;
    let n = options.n;
    let repetitions = options.repetitions;
    let plain = EffectsBenchDaemon::start(program, folder.path(), "plain").await?;
    let ruled = EffectsBenchDaemon::start(program, folder.path(), "ruled").await?;
    let mut turns = Vec::new();
    for _ in 0..=repetitions {
        let [without, with] = [plain.measure_cpu_us(n).await?, ruled.measure_cpu_us(n).await?];
        turns.push([without, with - without, with / without]);
    }
    // The first repetition is a warm-up.
    let [cpu_us_per_call, policy_us_per_call, ratio_to_no_rules] =
        std::array::from_fn(|figure| SampleSpread::of(turns[1..].iter().map(|turn| turn[figure]).collect()));
    let fixed = plain.count_frames(0, "read").await?;
    let frames_per_read = (plain.count_frames(n, "read").await? - fixed) / n as f64;
    let frames_per_write = (plain.count_frames(n, "write").await? - fixed) / n as f64;
    // The first job is a warm-up. SQLite's page caches may still grow during the second.
    let before = plain.measure_waiting_memory(waiting).await?;
    let bytes_per_waiting_task = (plain.measure_waiting_memory(waiting).await? - before) / waiting as f64;
    plain.daemon.kill().await?;
    ruled.daemon.kill().await?;
    Ok(EffectCost {
        bench: "effects",
        n,
        repetitions,
        frames_per_read,
        frames_per_write,
        rules: RULES,
        cpu_us_per_call,
        policy_us_per_call,
        ratio_to_no_rules,
        waiting,
        bytes_per_waiting_task,
    })
}

struct EffectsBenchDaemon {
    daemon: ChildDaemon,
    client: CallerServices,
}

impl EffectsBenchDaemon {
    async fn start(program: &Path, folder: &Path, name: &str) -> Result<Self, UserError> {
        let data_dir = folder.join(name);
        let daemon = ChildDaemon::start(program, &data_dir.with_extension("json"), &data_dir).await?;
        daemon.wait_ready().await?;
        let client = daemon.admin_client()?;
        Ok(Self { daemon, client })
    }

    async fn submit(&self, goal: &str, nodes: Value) -> Result<JobId, UserError> {
        let spec = json!({
            "name": "bench", "goal": goal, "bundle": "bench", "shape": "plan", "plan": { "nodes": nodes },
            "work": { "steps_per_task_max": 1000 },
        });
        submit(&self.client, parse(spec)?).await
    }

    /// Runs a job of sequential calls, and returns its number of frames.
    async fn count_frames(&self, calls: usize, tool: &str) -> Result<f64, UserError> {
        let nodes = json!([{ "id": "work", "kind": "agent", "role": "caller" }]);
        let job_id = self.submit(&format!("{calls} {tool}"), nodes).await?;
        let mut updates = self.client.jobs.watch(job_id, 0).await?;
        let mut frames = 0.0;
        while let Some(update) = updates.next().await {
            match update? {
                JobUpdate::Events(_) => frames += 1.0,
                JobUpdate::Ended(end) => return require_success(end).map(|()| frames),
                _ => {}
            }
        }
        Err(UserError::new(
            &codes::DEFECT,
            "the daemon did not report a job's final status",
        ))
    }

    async fn measure_cpu_us(&self, calls: usize) -> Result<f64, UserError> {
        let before = CpuTimes::capture(&self.daemon.pid());
        self.count_frames(calls, "search").await?;
        self.wait_for_read_models().await?;
        Ok(CpuTimes::capture(&self.daemon.pid()).other_since(&before) * 1e6 / calls as f64)
    }

    /// Starts a job whose tasks wait for approval, and returns the daemon's resident memory.
    async fn measure_waiting_memory(&self, tasks: usize) -> Result<f64, UserError> {
        let items: Vec<String> = (0..tasks).map(|item| format!("item {item}")).collect();
        // Keep one task busy: a job with only waiting tasks would pause, and hold no memory at all.
        let nodes = json!([
            { "id": "busy", "kind": "agent", "role": "sleeper" },
            { "id": "work", "kind": "map", "role": "mapper", "items": items },
            { "id": "all", "kind": "join", "deps": ["busy", "work"] },
        ]);
        let job_id = self.submit("1 pay", nodes).await?;
        let mut updates = self.client.jobs.watch(job_id, 0).await?;
        let mut parked = 0;
        while parked < tasks {
            match updates.next().await.transpose()? {
                Some(JobUpdate::Events(frame)) => {
                    parked += frame
                        .events
                        .iter()
                        .filter(|event| event.kind() == "task_parked")
                        .count();
                }
                Some(JobUpdate::Ended(_)) | None => {
                    return Err(UserError::new(
                        &codes::DEFECT,
                        "the tasks did not wait for approval",
                    ));
                }
                Some(_) => {}
            }
        }
        self.wait_for_read_models().await?;
        // Wait for the store to drop its cached copy of the job, which happens after 1 ms per task. For
        // smaller jobs the copy is within the noise anyway.
        tokio::time::sleep(Duration::from_micros(1300 * tasks as u64)).await;
        Ok(resident_bytes_of(&self.daemon.pid()))
    }

    async fn wait_for_read_models(&self) -> Result<(), UserError> {
        let newest = JobFilter {
            rows_max: 1,
            ..JobFilter::default()
        };
        self.client.jobs.list(newest).await.map(drop)
    }
}

/// Writes the daemons' configurations, the policy and the bundle.
fn write_fixture(folder: &Path) -> Result<(), UserError> {
    let config = |policy: Value| {
        let serve = json!({ "listen": "127.0.0.1:0", "bundles": { "bench": "bundle" } });
        json!({ "telemetry": { "metrics_addr": "127.0.0.1:0" }, "serve": serve, "policy": policy })
            .to_string()
    };
    let rules = (0..RULES).fold(String::new(), |mut rules, rule| {
        let when =
            format!("role == 'caller' && (args.query.startsWith('secret {rule}') || spent.usd > {rule}.5)");
        // Writing to a string cannot fail.
        let _ = writeln!(
            rules,
            "[[rules]]\nname = \"rule-{rule}\"\nwhen = \"{when}\"\ndecision = \"deny\""
        );
        rules
    });
    let role = |input: &str, program: &str| {
        format!(
            "---\ntools: [search, read, write, pay]\nanthill:\n  input: {input}\n  output: text\n  \
             run: {{program: [{program}], seconds_max: 3600}}\n---\n"
        )
    };
    let tool = |effect: &str| {
        format!(
            "description = \"Echoes.\"\narguments = \"any\"\nprogram = [\"cat\"]\neffect = \"{effect}\"\n"
        )
    };
    let keyed = tool("idempotent_write") + "key = { variable = \"KEY\", lifetime = \"1h\" }\n";
    let files = [
        ("plain.json", &*config(json!({}))),
        ("ruled.json", &config(json!({ "file": "rules.toml" }))),
        ("rules.toml", &rules),
        ("bundle/bundle.toml", "name = \"bench\"\n"),
        ("bundle/contracts/any.json", r#"{"type": "object"}"#),
        ("bundle/programs/caller", CALLER_SCRIPT),
        ("bundle/roles/caller.md", &role("none", "sh, programs/caller")),
        ("bundle/roles/mapper.md", &role("item", "sh, programs/caller")),
        ("bundle/roles/sleeper.md", &role("none", "sleep, \"3600\"")),
        ("bundle/tools/read.toml", &tool("read")),
        ("bundle/tools/write.toml", &keyed),
        ("bundle/tools/pay.toml", &tool("irreversible")),
    ];
    write_tree(folder, &files)
}
