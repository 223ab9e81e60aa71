//! End-to-end tests of reasoning shapes: width, debate, subtasks, role cards, the advisor, coordination and reuse.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, ToolAsk};
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::manual::{commands, follow};

mod blackboard;
mod children;
mod choices;
pub(crate) mod context;
mod coordination;
mod debate;
mod reuse;
pub(crate) mod teams;
mod width;

const RUN: [&str; 4] = ["run", "job.toml", "--config", "anthill.toml"];

/// A check that accepts only the answer `right`.
const CHECKED: &str = "checks: [{program: [grep, -qx, right], speaks: text}]";

/// A bundle and the model that its roles use.
pub(crate) struct Team {
    pub(crate) model: ModelServer,
    pub(crate) place: Workplace,
}

impl Team {
    pub(crate) fn new(answer: impl Fn(&Call) -> Response + Send + Sync + 'static) -> Self {
        let model = ModelServer::start(answer);
        let place = crate::bundles::programs::workplace();
        model.configure(&place, Protocol::Openai, "");
        place.write("bundle.toml", "name = \"team\"\n");
        Self { model, place }
    }

    /// Writes a role whose prompt is `You are NAME.`. `own` has its settings under `anthill`, as the entries of a flow mapping.
    pub(crate) fn role(&self, name: &str, tools: &str, own: &str) -> &Self {
        let usual = [("input", "none"), ("output", "text")];
        let usual = usual.iter().filter(|(key, _)| !own.contains(&format!("{key}:")));
        let usual = usual
            .map(|(key, value)| format!("{key}: {value}, "))
            .collect::<Vec<_>>()
            .concat();
        let text = format!("---\ntools: [{tools}]\nanthill: {{{usual}{own}}}\n---\nYou are {name}.\n");
        self.place.write(format!("roles/{name}.md"), text);
        self
    }

    /// Writes a job with these further keys.
    fn job(&self, more: &str) -> &Self {
        let usual = "name = \"job\"\ngoal = \"Solve it.\"\nbundle = \".\"\nmodel = \"fake/m\"\n";
        self.place.write("job.toml", [usual, more].concat());
        self
    }

    /// Writes a job whose plan is the node `work` with the role `solver` and these further keys.
    fn node(&self, keys: &str, more: &str) -> &Self {
        self.plan(
            &format!("{{ id = \"work\", kind = \"agent\", role = \"solver\", {keys} }}"),
            more,
        )
    }

    pub(crate) fn plan(&self, nodes: &str, more: &str) -> &Self {
        self.job(&format!("shape = \"plan\"\nplan.nodes = [{nodes}]\n{more}"))
    }

    fn run(&self) -> Finished {
        self.place.run(RUN)
    }

    /// Runs the job, and returns its result.
    #[track_caller]
    pub(crate) fn result(&self) -> String {
        self.run().ok();
        self.output()
    }

    fn output(&self) -> String {
        let is_json = self.place.path("anthill-out/job/job.json").exists();
        let file = if is_json { "job.json" } else { "job.md" };
        self.place
            .read(format!("anthill-out/job/{file}"))
            .trim()
            .to_owned()
    }

    /// Kills a run once the condition holds, opens the gate, and resumes the job.
    #[track_caller]
    fn result_after_kill(&self, gate: &Gate, is_time: impl Fn(&Self) -> bool) -> String {
        let running = self.place.launch(RUN);
        wait_for("the time to kill", || is_time(self).then_some(()));
        running.kill();
        gate.open();
        self.place
            .run(["job", "resume", "job_", "--config", "anthill.toml"])
            .ok();
        self.output()
    }

    /// Returns the fields of the latest job's events of one kind.
    pub(crate) fn events(&self, kind: &str) -> Vec<Value> {
        let events = self.place.run(["job", "events", "job", "--json"]).stdout();
        let events = events
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events
            .filter(|event| event["event"] == kind)
            .map(|event| event["fields"].clone())
            .collect()
    }

    fn show(&self) -> Value {
        self.place.run(["job", "show", "job", "--json"]).json()
    }

    /// Returns a node's task, as `job show` has it.
    #[track_caller]
    fn task(&self, node: &str) -> Value {
        let show = self.show();
        let task = show["tasks"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|task| task["node"] == node);
        task.unwrap_or_else(|| panic!("no `{node}` in {show}")).clone()
    }

    pub(crate) fn calls_of(&self, role: &str) -> Vec<Call> {
        self.model
            .calls()
            .into_iter()
            .filter(|call| is(call, role))
            .collect()
    }
}

/// Holds model calls back until a test opens it.
#[derive(Clone, Default)]
pub(crate) struct Gate(Arc<AtomicBool>);

impl Gate {
    pub(crate) fn open(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    pub(crate) fn pass(&self) {
        wait_for("the gate", || self.0.load(Ordering::SeqCst).then_some(()));
    }
}

pub(crate) fn is(call: &Call, role: &str) -> bool {
    call.system().starts_with(&format!("You are {role}."))
}

/// A model that gives these answers in turn, and then repeats the last.
fn in_turn(answers: &'static [&str]) -> impl Fn(&Call) -> Response + Send + Sync + use<> {
    let asked = AtomicUsize::new(0);
    move |call| call.says(answers[asked.fetch_add(1, Ordering::SeqCst).min(answers.len() - 1)])
}

fn ask(call: &Call, name: &str, args: &Value) -> Response {
    let id = &format!("call_{}", call.number());
    let args = &args.to_string();
    call.asks(&[ToolAsk { id, name, args }])
}

/// Calls these tools one after the other, and then answers with their results on one line.
pub(crate) fn script(call: &Call, steps: &[(&str, Value)]) -> Response {
    let outcomes = call.tool_outcomes();
    if let Some((name, args)) = steps.get(outcomes.len()) {
        return ask(call, name, args);
    }
    let lines = outcomes.iter().flat_map(|(_, text)| text.lines());
    let lines: Vec<&str> = lines
        .filter(|line| !line.is_empty() && !line.starts_with("<<<"))
        .collect();
    call.says(lines.join(" "))
}

#[test]
fn the_guide_and_its_example_run_offline() {
    let place = crate::bundles::programs::workplace();
    let told = follow(&place, &commands("docs/guides/shapes.md"));
    for part in [
        "3 of 4 attempts gave this answer",
        "all 2 speakers agreed in round 2",
        "role of `letter`: `german@1`",
        "letter-sub1",
        "shape: `single`, because the work is sequential",
    ] {
        assert!(told.contains(part), "no `{part}` in {told}");
    }
    assert!(
        place
            .read("anthill-out/shipment/shipment.md")
            .contains("27 Paletten")
    );
}

#[test]
fn invalid_shape_is_rejected_before_any_call() {
    let team = Team::new(in_turn(&["unused"]));
    team.role("solver", "", "")
        .role("other", "", "output: json")
        .role("payer", "pay", "");
    team.place.write(
        "tools/pay.toml",
        "description = \"Pays.\"\neffect = \"irreversible\"\nprogram = [\"true\"]\n",
    );
    let cases = [
        (r#"width = { n = 1, select = "all" }"#, "expected 2 to 32"),
        (r#"width = { n = 3, select = "best" }"#, "first_valid"),
        ("width = 3", "a table such as"),
        (
            r#"width = { n = 3, select = "check" }"#,
            "add `checks` to the role",
        ),
        (r#"width = { n = 3, select = "all", wave = 4 }"#, "invalid `wave`"),
        (
            r#"width = { n = 3, select = "all", compare = "/a" }"#,
            "use `last_line` for text",
        ),
        (r#"debate = { with = ["solvr"] }"#, "did you mean `solver`"),
        (r#"debate = { with = ["other"] }"#, "does not produce `text`"),
        (
            r#"debate = { with = ["payer"] }"#,
            "its tool `pay` changes things",
        ),
        (r#"debate = { with = ["solver"], rounds = 9 }"#, "choose 1 to 8"),
        (
            r#"needs = { sensitivity = "restricted", about = "tax" }"#,
            "does not meet its `needs`",
        ),
        (r#"part = "judge""#, "`part`"),
    ];
    for (keys, expected) in cases {
        let refused = team.node(keys, "").run();
        assert_eq!(refused.exit(), Some(2), "{keys}: {}", refused.stderr());
        assert!(
            refused.stderr().contains(expected),
            "{keys}: {}",
            refused.stderr()
        );
    }
    assert!(team.model.calls().is_empty());
}
