//! The scenario of one seed: the job, its budget and the intensity of each fault.
//!
//! Intensities are sampled per seed instead of being fixed, because uniform average rates never reach a bug that needs
//! few faults of one kind and many of another.

use std::sync::{Arc, OnceLock};

use anthill::bundles;
use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::job::budget::{Amount, BudgetLimits, Millis, Usd};
use anthill_contracts::job::bundle::{Bundle, RoleRunner, RoleSpec, TEXT, tool_role_name};
use anthill_contracts::job::document::{DocumentKind, Encoding};
use anthill_contracts::job::plan::{NodeKind, Plan, PlanCondition, PlanNode};
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::ports::sources::Document;

use crate::rng::Dice;

/// The most that one model call may cost; what agents reserve lies below.
pub(crate) const ASK_WORST: Amount = Amount {
    tokens_in: 100,
    tokens_out: 50,
    usd_micro: 1_000,
    tool_calls: 0,
    steps: 1,
    wall_ms: 0,
    agents: 0,
    search_steps: 0,
};

/// The tool that a node of a plan calls.
pub(crate) const RATES: &str = "rates";

/// Models that workers may be routed between, small to large.
const MODELS: [&str; 3] = ["sim/small", "sim/medium", "sim/large"];

/// What one tool call costs.
pub(crate) const TOOL_COST: Amount = Amount {
    tool_calls: 1,
    steps: 1,
    ..Amount::ZERO
};

/// The most that any step may cost, in each dimension.
pub(crate) const STEP_WORST: Amount = Amount {
    tool_calls: 1,
    search_steps: 1,
    ..ASK_WORST
};

/// The roles of every simulated job: those of the program, and the one that calls a tool.
pub(crate) fn roles() -> &'static Arc<Roles> {
    static ROLES: OnceLock<Arc<Roles>> = OnceLock::new();
    ROLES.get_or_init(|| {
        let mut bundle = Bundle::clone(bundles::default_bundle().bundle());
        let caller = RoleSpec {
            run: RoleRunner::Tool(RATES.to_owned()),
            output: TEXT.to_owned(),
            ..RoleSpec::default()
        };
        bundle.roles.insert(tool_role_name(RATES), Arc::new(caller));
        let roles = Roles::new(Arc::new(bundle));
        Arc::new(roles.expect("a role without words makes no bundle unready"))
    })
}

/// The job of a seed.
#[derive(Debug, Clone)]
pub(crate) struct JobPlan {
    /// What is asked for.
    pub(crate) spec: JobSpec,
    /// The plan that its planner will make.
    pub(crate) plan: Plan,
    /// What there is to read.
    pub(crate) documents: Vec<Document>,
    /// Whether the budget may run out.
    pub(crate) is_tight: bool,
    /// Whether a model writes the plan.
    pub(crate) by_model: bool,
}

/// How rare something is: once in so many chances, never where zero.
pub(crate) type Rarity = u32;

/// How hard faults strike in this seed.
#[derive(Debug, Clone)]
pub(crate) struct Weather {
    /// A node crashes at a site of its own.
    pub(crate) node_crash: Rarity,
    /// The store crashes at a site of its own.
    pub(crate) store_crash: Rarity,
    /// An agent crashes at a site of its own.
    pub(crate) agent_crash: Rarity,
    /// A crash of a node or the store is a power cut for all of them.
    pub(crate) power_cut: Rarity,
    /// A message takes very long.
    pub(crate) straggler: Rarity,
    /// Another node takes the job over, or a node freezes: mean milliseconds between two such events, 0 for never.
    pub(crate) unrest_ms: u64,
    /// Faults stop at this time.
    pub(crate) calm_at_ms: u64,
}

/// How the outside behaves in this seed.
#[derive(Debug, Clone)]
pub(crate) struct Manners {
    /// Longest ordinary delay of a message.
    pub(crate) net_ms_max: u64,
    /// Longest wait of a group before it is synced.
    pub(crate) sync_ms_max: u64,
    /// Longest time of a model call.
    pub(crate) model_ms_max: u64,
    /// Most tool calls that one reply asks for.
    pub(crate) calls_max: u64,
    /// An answer does not fit its contract.
    pub(crate) misfit: Rarity,
    /// A critic rejects.
    pub(crate) rejection: Rarity,
    /// The provider fails.
    pub(crate) provider_failure: Rarity,
    /// A document changes under those who write about it.
    pub(crate) change: Rarity,
    /// A plan does not pass validation.
    pub(crate) bad_plan: Rarity,
    /// Earlier work is found.
    pub(crate) memo: Rarity,
    /// The knowledge does not answer in time.
    pub(crate) knowledge_away: Rarity,
    /// When somebody cancels the job, if ever.
    pub(crate) cancel_at_ms: Option<u64>,
    /// When the node is told to stop, if ever.
    pub(crate) interrupt_at_ms: Option<u64>,
    /// When the node is about to stop and lets calls end first, if ever.
    pub(crate) drain_at_ms: Option<u64>,
    /// How often the operator raises a limit that was reached.
    pub(crate) topups: u32,
    /// A worker makes the same call again and again.
    pub(crate) circles: Rarity,
    /// A call of a worker is a search.
    pub(crate) looks: Rarity,
    /// A filter withholds the answer of a worker's model.
    pub(crate) withheld: Rarity,
    /// The outcome of a call that a plan makes is unknown.
    pub(crate) lost_calls: Rarity,
    /// When a person begins to look at what the job asks, if ever.
    pub(crate) look_at_ms: Option<u64>,
}

/// Everything that a seed fixes before it begins.
#[derive(Debug, Clone)]
pub(crate) struct Swarm {
    /// How many nodes there are.
    pub(crate) nodes: usize,
    /// The job.
    pub(crate) job: JobPlan,
    /// The faults.
    pub(crate) weather: Weather,
    /// The outside.
    pub(crate) manners: Manners,
}

impl Swarm {
    /// Draws a swarm.
    pub(crate) fn draw(dice: &mut Dice) -> Self {
        Self {
            nodes: 1 + dice.index(2),
            job: draw_job(dice),
            weather: draw_weather(dice),
            manners: draw_manners(dice),
        }
    }
}

impl Swarm {
    /// The same with agents that go round in circles or search, with models that take over from smaller ones, and with a
    /// call in the plan.
    pub(crate) fn enriched(mut self, dice: &mut Dice) -> Self {
        let job = &mut self.job;
        let manners = &mut self.manners;
        manners.circles = dice.pick(&[0, 0, 6]);
        manners.looks = dice.pick(&[0, 1, 3]);
        manners.withheld = dice.pick(&[0, 0, 50]);
        manners.lost_calls = dice.pick(&[0, 3]);
        if dice.one_in(2) {
            let models = MODELS.iter().take(2 + dice.index(2));
            let models = models.map(|name| name.parse().expect("a model's name"));
            job.spec.routing.models = models.collect();
            job.spec.routing.show_failed = dice.one_in(2);
        }
        if !job.is_tight && job.spec.budget != BudgetLimits::default() {
            // Circles and larger models take steps as well.
            job.spec.budget = enough_for(10_000);
        }
        if job.is_tight && dice.one_in(4) {
            job.spec.budget = BudgetLimits {
                search_steps: Some(dice.between(1, 4)),
                ..BudgetLimits::default()
            };
            manners.looks = 1;
        }
        if dice.one_in(16) {
            let nodes = job.plan.nodes.iter_mut().map(Arc::make_mut);
            for work in nodes.filter(|node| node.role.is_some()) {
                work.budget.search_steps = Some(3);
            }
        }
        if dice.one_in(4) {
            add_call(&mut job.plan, dice);
        }
        self
    }

    /// The same job with a question to a person, who may be asked for long.
    pub(crate) fn asking(mut self, dice: &mut Dice) -> Self {
        add_question(&mut self.job.plan, dice);
        let latest_ms = dice.pick(&[100, 3_000, 40_000]);
        self.manners.look_at_ms = Some(dice.between(1, latest_ms));
        self
    }

    /// The same job where documents change all the time and the budget ends while they are read again.
    pub(crate) fn restless(mut self, dice: &mut Dice) -> Self {
        let manners = &mut self.manners;
        manners.change = 3;
        // One step a task, so that the first reading is paid for and the second is not.
        manners.calls_max = 0;
        manners.misfit = 0;
        manners.rejection = 0;
        manners.memo = 0;
        manners.topups = 0;
        self.weather.calm_at_ms = 20_000;
        self.job.spec.review.opinion = false;
        self.job.spec.knowledge.used = false;
        let readers = PlanNode {
            optional: true,
            ..read()
        };
        self.job.plan = Plan::from_iter([listing(), readers, brief(&["read"]), verify("brief")]);
        self.job.documents = (0..4).map(|index| document(index, dice)).collect();
        self.job.is_tight = true;
        self.job.spec.budget = BudgetLimits {
            steps: Some(dice.between(6, 9)),
            ..BudgetLimits::default()
        };
        self
    }
}

fn draw_weather(dice: &mut Dice) -> Weather {
    const RARITIES: [Rarity; 5] = [0, 300, 100, 40, 15];
    Weather {
        node_crash: dice.pick(&RARITIES),
        store_crash: dice.pick(&RARITIES),
        agent_crash: dice.pick(&RARITIES),
        power_cut: dice.pick(&[0, 8, 2]),
        straggler: dice.pick(&[0, 60, 12]),
        unrest_ms: dice.pick(&[0, 0, 2_000, 500, 150]),
        calm_at_ms: dice.between(500, 8_000),
    }
}

fn draw_manners(dice: &mut Dice) -> Manners {
    let cancelled = dice.one_in(12);
    let interrupted = dice.one_in(8);
    let drained = dice.one_in(8);
    Manners {
        net_ms_max: dice.pick(&[2, 10, 60]),
        sync_ms_max: dice.pick(&[1, 8, 40]),
        model_ms_max: dice.pick(&[5, 100, 600]),
        calls_max: dice.between(0, 4),
        misfit: dice.pick(&[0, 12, 5]),
        rejection: dice.pick(&[0, 10, 4]),
        provider_failure: dice.pick(&[0, 0, 40]),
        bad_plan: dice.pick(&[0, 0, 4]),
        memo: dice.pick(&[0, 0, 4]),
        knowledge_away: dice.pick(&[0, 0, 8, 2]),
        cancel_at_ms: cancelled.then(|| dice.between(1, 3_000)),
        interrupt_at_ms: interrupted.then(|| dice.between(1, 3_000)),
        drain_at_ms: drained.then(|| dice.between(1, 3_000)),
        topups: u32::try_from(dice.between(0, 3)).unwrap_or(0),
        change: dice.pick(&[0, 0, 8, 3]),
        circles: 0,
        looks: 0,
        withheld: 0,
        lost_calls: 0,
        look_at_ms: None,
    }
}

fn draw_job(dice: &mut Dice) -> JobPlan {
    let documents = (0..dice.between(1, 4))
        .map(|index| document(index, dice))
        .collect();
    let plan = draw_plan(dice);
    let has_tight_nodes = dice.one_in(8);
    let text = serde_json::json!({"name": "sim", "goal": "why?"});
    let mut spec: JobSpec = serde_json::from_value(text).expect("the smallest spec is valid");
    spec.review.rounds = dice.pick(&[0, 1, 2, 4]);
    spec.review.opinion = dice.one_in(3);
    spec.knowledge.used = !dice.one_in(6);
    spec.work.workers_max = dice.pick(&[1, 2, 8]);
    spec.work.attempts_max = dice.pick(&[2, 3, 6]);
    spec.work.steps_per_task_max = if has_tight_nodes { 3 } else { 64 };
    let by_model = dice.one_in(6);
    let is_tight = dice.one_in(4);
    if by_model {
        spec.shape = Shape::Model;
    }
    spec.budget = if is_tight {
        draw_tight_budget(dice)
    } else {
        draw_budget(dice)
    };
    JobPlan {
        spec,
        plan,
        documents,
        is_tight,
        by_model,
    }
}

fn document(index: u64, dice: &mut Dice) -> Document {
    let path = format!("d{index}");
    Document {
        digest: Digest::of(path.as_bytes()),
        path,
        bytes: 1,
        encoding: Encoding::Utf8,
        kind: dice.pick(&[DocumentKind::Markdown, DocumentKind::Html, DocumentKind::Text]),
        cuts: Vec::new(),
        extracted: None,
    }
}

/// No limit, or enough for every step that the job can take, and for those that each crash costs it.
fn draw_budget(dice: &mut Dice) -> BudgetLimits {
    if dice.one_in(3) {
        return BudgetLimits::default();
    }
    enough_for(10_000)
}

/// Limits that leave room for this many steps.
fn enough_for(steps: u64) -> BudgetLimits {
    BudgetLimits {
        tokens_in: Some(ASK_WORST.tokens_in * steps),
        tokens_out: Some(ASK_WORST.tokens_out * steps),
        usd: Some(Usd(ASK_WORST.usd_micro * steps)),
        tool_calls: Some(steps),
        steps: Some(steps),
        search_steps: Some(steps),
        ..BudgetLimits::default()
    }
}

fn draw_tight_budget(dice: &mut Dice) -> BudgetLimits {
    let calls = dice.between(1, 14);
    let mut limits = BudgetLimits::default();
    match dice.index(7) {
        0 => limits.tokens_in = Some(calls * ASK_WORST.tokens_in),
        1 => limits.tokens_out = Some(calls * ASK_WORST.tokens_out),
        2 => limits.usd = Some(Usd(calls * ASK_WORST.usd_micro)),
        3 => limits.tool_calls = Some(calls),
        4 => limits.steps = Some(calls),
        5 => limits.agents = Some(calls),
        _ => limits.wall = Some(Millis(calls * 300)),
    }
    limits
}

fn node(id: &str, kind: NodeKind, role: Option<&str>, deps: &[&str]) -> PlanNode {
    PlanNode {
        role: role.map(str::to_owned),
        deps: deps.iter().map(|dep| (*dep).to_owned()).collect(),
        review: role.is_some(),
        ..PlanNode::new(id, kind)
    }
}

fn listing() -> PlanNode {
    node("documents", NodeKind::List, None, &[])
}

fn read() -> PlanNode {
    let over = Some("documents".to_owned());
    PlanNode {
        over,
        ..node("read", NodeKind::Map, Some("reader"), &["documents"])
    }
}

fn answer() -> PlanNode {
    node("answer", NodeKind::Agent, Some("generalist"), &[])
}

fn noops(id: &str, count: u64, dep: &str) -> PlanNode {
    let items = (0..count).map(|index| format!("n{index}")).collect();
    PlanNode {
        items,
        ..node(id, NodeKind::Map, None, &[dep])
    }
}

/// One reader for each element of a list in what another agent makes.
fn each(dep: &str) -> PlanNode {
    PlanNode {
        over: Some(dep.to_owned()),
        ..node("each", NodeKind::Map, Some("reader"), &[dep])
    }
}

/// Another plan in the place of a node.
fn part(dice: &mut Dice) -> PlanNode {
    PlanNode {
        plan: Some("single".to_owned()),
        until: dice.one_in(2).then(PlanCondition::default),
        rounds_max: Some(dice.pick(&[1, 2, 4])),
        ..node("part", NodeKind::Subplan, None, &[])
    }
}

/// Adds a call without an agent, whose result the last writer needs. It takes an argument from what an agent has made,
/// where there is one.
fn add_call(plan: &mut Plan, dice: &mut Dice) {
    let maker = plan.node("answer").map(|node| node.id.clone());
    let Some(writer) = plan.nodes.iter_mut().find(|node| node.id == "brief") else {
        return;
    };
    Arc::make_mut(writer).deps.push(RATES.to_owned());
    let call = PlanNode {
        tool: Some(RATES.to_owned()),
        take: maker
            .iter()
            .map(|maker| ("of".to_owned(), maker.clone()))
            .collect(),
        deps: maker.into_iter().collect(),
        ..PlanNode::new(RATES, NodeKind::Tool)
    };
    let place = dice.index(plan.nodes.len() + 1);
    plan.nodes.insert(place, Arc::new(call));
}

/// Adds a question to a person, whose answer the last writer needs. It is about what an agent has made, where there is one.
fn add_question(plan: &mut Plan, dice: &mut Dice) {
    const APPROVE: &str = "approve";
    let maker = plan.node("answer").map(|node| node.id.clone());
    let Some(writer) = plan.nodes.iter_mut().find(|node| node.id == "brief") else {
        return;
    };
    Arc::make_mut(writer).deps.push(APPROVE.to_owned());
    let has_choices = dice.one_in(2);
    let is_limited = dice.one_in(2);
    let has_default = !dice.one_in(4);
    let question = PlanNode {
        instructions: Some("Is it good?".to_owned()),
        choices: ["yes", "no"]
            .iter()
            .filter(|_| has_choices)
            .map(|choice| (*choice).to_owned())
            .collect(),
        wait: is_limited.then(|| Millis(dice.between(1, 8_000))),
        otherwise: (is_limited && has_default).then(|| "no".to_owned()),
        deps: maker.into_iter().collect(),
        ..PlanNode::new(APPROVE, NodeKind::Ask)
    };
    let place = dice.index(plan.nodes.len() + 1);
    plan.nodes.insert(place, Arc::new(question));
}

/// An agent that works only where another one's output says so.
fn maybe(id: &str, dep: &str) -> PlanNode {
    let when = PlanCondition {
        of: dep.to_owned(),
        ..PlanCondition::default()
    };
    PlanNode {
        when: Some(when),
        ..node(id, NodeKind::Agent, Some("generalist"), &[dep])
    }
}

fn brief(deps: &[&str]) -> PlanNode {
    node("brief", NodeKind::Reduce, Some("writer"), deps)
}

fn verify(dep: &str) -> PlanNode {
    node("verify", NodeKind::Check, None, &[dep])
}

fn draw_plan(dice: &mut Dice) -> Plan {
    let noop_count = dice.between(0, 5);
    let pass = node("pass", NodeKind::Join, None, &["noop"]);
    let mut nodes = match dice.index(10) {
        0 | 1 => vec![listing(), read(), brief(&["read"]), verify("brief")],
        2 => vec![answer(), verify("answer")],
        3 => vec![
            listing(),
            answer(),
            read(),
            brief(&["read", "answer"]),
            verify("brief"),
        ],
        4 => vec![
            answer(),
            noops("noop", noop_count, "answer"),
            pass,
            brief(&["pass"]),
            verify("brief"),
        ],
        // A list that an agent makes, and work that depends on what it says.
        5 => vec![answer(), each("answer"), brief(&["each"]), verify("brief")],
        // A part of its own that is worked on until it is good.
        8 => vec![part(dice), brief(&["part"]), verify("brief")],
        6 | 7 => vec![
            listing(),
            read(),
            answer(),
            each("answer"),
            maybe("more", "answer"),
            maybe("rest", "more"),
            brief(&["read", "each", "rest"]),
            verify("brief"),
        ],
        // Two branches, so that one can break while the other is at work.
        _ => vec![
            listing(),
            read(),
            answer(),
            noops("noop", noop_count, "answer"),
            noops("again", noop_count, "noop"),
            brief(&["read", "again"]),
            verify("brief"),
        ],
    };
    for work in nodes.iter_mut().filter(|node| node.review) {
        work.review = !dice.one_in(5);
        work.optional = dice.one_in(6);
    }
    if dice.one_in(3) {
        // The order in which nodes are shown decides nothing.
        dice.shuffle(&mut nodes);
    }
    Plan::from_iter(nodes)
}
