//! The scenario that a seed determines up front: the job, its tools and the fault rates.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use anthill_bundle::roles::Roles;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::job::bundle::{Bundle, RoleRunner, RoleSpec, TEXT, tool_role_name};
use anthill_contracts::job::plan::{NodeKind, OnFailure, Plan, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::program::Program;
use anthill_contracts::ports::tool::{BundleTool, EffectClass, Repeats, ToolKey, ToolRun, Undo, WriteProbe};
use serde_json::json;

use crate::rng::Dice;
use crate::scenario::Rarity;

/// The tools that agents call: one of each class.
pub(super) const WRITES: [&str; 3] = ["charge", "book", "mail"];

/// The caller who submits every job.
pub(super) const SUBMITTER: &str = "sam";

/// How long the keyed receiver remembers a key.
pub(super) const LIFETIME_MS: u64 = 5_000;

/// The longest time that a probeable write takes to become visible.
pub(super) const SETTLE_MS: u64 = 1_500;

/// The time limit of every tool.
pub(super) const TIMEOUT_MS: u64 = 1_000;

/// The job and the faults of one history.
#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) spec: Arc<JobSpec>,
    pub(super) plan: Plan,
    pub(super) allows_self_approval: bool,
    /// Faults stop at this time.
    pub(super) calm_at_ms: u64,
    /// Longest delay of a message within the node, and of a sync.
    pub(super) delay_ms_max: u64,
    /// Longest time between two looks of people at the job.
    pub(super) look_ms_max: u64,
    pub(super) node_crash: Rarity,
    pub(super) agent_crash: Rarity,
    /// A send or probe fails.
    pub(super) receiver_fault: Rarity,
    /// An agent stalls, fails or deviates, or a critic rejects.
    pub(super) mischief: Rarity,
    /// An operator cancels, kills or interrupts.
    pub(super) intervention: Rarity,
}

impl Scenario {
    pub(super) fn draw(dice: &mut Dice) -> Self {
        let mut spec = spec();
        spec.draft = dice.one_in(15);
        spec.review.rounds = 2;
        spec.work.workers_max = dice.pick(&[1, 2, 8]);
        spec.work.attempts_max = dice.pick(&[2, 6, 6]);
        if dice.one_in(2) {
            let models = ["sim/small", "sim/large"].map(|name| name.parse().expect("a model's name"));
            spec.routing.models = models.into();
        }
        Self {
            spec: Arc::new(spec),
            plan: draw_plan(dice),
            allows_self_approval: dice.one_in(4),
            calm_at_ms: dice.between(1_000, 20_000),
            delay_ms_max: dice.pick(&[2, 10, 40]),
            look_ms_max: dice.pick(&[100, 600, 2_000]),
            node_crash: dice.pick(&[0, 150, 40]),
            agent_crash: dice.pick(&[0, 40, 12]),
            receiver_fault: dice.pick(&[0, 4, 2]),
            mischief: dice.pick(&[0, 10, 3]),
            intervention: dice.pick(&[0, 0, 40, 10]),
        }
    }
}

/// Returns the specification that every job starts from.
pub(super) fn spec() -> JobSpec {
    let text = json!({"name": "sim", "goal": "act"});
    let mut spec: JobSpec = serde_json::from_value(text).expect("the smallest spec is valid");
    spec.submitter = Some(SUBMITTER.to_owned());
    spec.knowledge.used = false;
    spec.work.steps_per_task_max = 500;
    spec
}

fn draw_plan(dice: &mut Dice) -> Plan {
    let mut nodes: Vec<PlanNode> = Vec::new();
    for index in 0..dice.between(1, 4) {
        let kind = dice.pick(&[NodeKind::Agent, NodeKind::Agent, NodeKind::Map, NodeKind::Tool]);
        let mut node = PlanNode::new(format!("n{index}"), kind);
        if kind == NodeKind::Tool {
            let tool = dice.pick(&WRITES);
            node.role = Some(tool_role_name(tool));
            node.tool = Some(tool.to_owned());
        } else {
            node.role = Some(dice.pick(&["model", "program"]).to_owned());
            node.review = dice.one_in(2);
        }
        if kind == NodeKind::Map {
            node.items = vec!["a".to_owned(), "b".to_owned()];
        }
        node.optional = dice.one_in(6);
        node.after.extend(
            nodes
                .last()
                .filter(|_| !dice.one_in(3))
                .map(|last| last.id.clone()),
        );
        node.deps.clone_from(&node.after);
        nodes.push(node);
    }
    Plan {
        on_failure: dice.one_in(2).then_some(OnFailure::Compensate),
        ..Plan::from_iter(nodes)
    }
}

/// Returns the bundle of every job.
pub(super) fn roles() -> &'static Arc<Roles> {
    static ROLES: OnceLock<Arc<Roles>> = OnceLock::new();
    ROLES.get_or_init(|| {
        let tools = [
            ("charge", tool(EffectClass::IdempotentWrite, Some("refund"))),
            ("refund", tool(EffectClass::IdempotentWrite, None)),
            ("book", tool(EffectClass::ProbeableWrite, Some("unbook"))),
            ("unbook", tool(EffectClass::ProbeableWrite, None)),
            ("mail", tool(EffectClass::Irreversible, None)),
        ];
        let tools = BTreeMap::from(tools.map(|(name, tool)| (name.to_owned(), Arc::new(tool))));
        let callers = tools
            .keys()
            .map(|name| (tool_role_name(name), RoleRunner::Tool(name.clone())));
        let agents = [
            ("model".to_owned(), RoleRunner::Model),
            ("program".to_owned(), RoleRunner::Program(program())),
        ];
        let roles = callers.chain(agents).map(|(name, run)| {
            let role = RoleSpec {
                run,
                output: TEXT.to_owned(),
                ..RoleSpec::default()
            };
            (name, Arc::new(role))
        });
        let bundle = Bundle {
            roles: roles.collect(),
            tools,
            ..Bundle::default()
        };
        Arc::new(Roles::new(Arc::new(bundle)).expect("the bundle is valid"))
    })
}

/// Returns a tool of the bundle.
pub(super) fn tool_named(name: &str) -> &'static BundleTool {
    &roles().own_tools().tools[name]
}

fn program() -> Program {
    let text = json!({"program": ["simulated"], "seconds_max": TIMEOUT_MS / 1000});
    serde_json::from_value(text).expect("the smallest program is valid")
}

fn tool(effect: EffectClass, undo: Option<&str>) -> BundleTool {
    let run = ToolRun::Program(program());
    BundleTool {
        description: String::new(),
        version: String::new(),
        effect,
        arguments: Arc::new(json!({"type": "object"})),
        result: None,
        key: Some(ToolKey {
            name: "KEY".to_owned(),
            lifetime: (effect == EffectClass::IdempotentWrite).then_some(Millis(LIFETIME_MS)),
        }),
        probe: (effect == EffectClass::ProbeableWrite).then(|| WriteProbe {
            run: run.clone(),
            at: String::new(),
            settle: Millis(SETTLE_MS),
        }),
        undo: undo.map(|tool| Undo {
            tool: tool.to_owned(),
            take: BTreeMap::new(),
        }),
        run,
        repeats: Repeats::Equal,
        success: None,
    }
}
