//! What people and programs are told of the knowledge, and what they tell it: rows, lives, figures, requests.
//!
//! Everything here is read anew from the facts for one tenant and never stored. The readings are made in `signals`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{ArtifactId, JobId, ModelName, ScopePath, SignalId, TaskId, TenantId, ToolCallId};
use crate::job::spec::Quality;
use crate::knowledge::signal::{
    BundleClass, GuardMode, Origin, Polarity, Proposal, SignalBody, SignalState, Visibility, tenant_text,
};
use crate::ports::clock::Timestamp;
use crate::ports::model::Price;

/// Standard errors on either side of an interval that holds 95 of 100 times.
const INTERVAL_Z: f64 = 1.96;

/// An estimate with its 95 % interval.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Interval {
    /// The estimate.
    pub mean: f64,
    /// The lower end.
    pub low: f64,
    /// The upper end.
    pub high: f64,
}

impl Interval {
    /// An estimate with its standard deviation.
    pub fn of(mean: f64, sd: f64) -> Self {
        Self {
            mean,
            low: mean - INTERVAL_Z * sd,
            high: mean + INTERVAL_Z * sd,
        }
    }
}

/// What was measured of a built-in signal for one kind of task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Shipped {
    /// The kind of task.
    pub scope: ScopePath,
    /// Runs that it is worth, at most 24.
    pub runs: u16,
    /// What it added to the outcome, in thousandths, against the mean of the strategies.
    pub gain_milli: i16,
}

/// Tokens of one run, as expected from those before.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Tokens {
    /// Sent to models.
    pub input: f64,
    /// Written by models.
    pub output: f64,
    /// Runs that this is known from, weighed and decayed.
    pub runs: f64,
}

impl Tokens {
    /// Tokens sent to models and written by them, known from this many runs.
    pub const fn of(counts: [f64; 2], runs: f64) -> Self {
        let [input, output] = counts;
        Self { input, output, runs }
    }

    /// What they cost, in millionths of a US dollar. A model without a price counts as free.
    pub fn cost(&self, price: Option<Price>) -> f64 {
        let Some(price) = price else { return 0.0 };
        let part = |tokens: f64, rate: u64| tokens * rate as f64 / 1e6;
        part(self.input, price.usd_micro_per_million_in) + part(self.output, price.usd_micro_per_million_out)
    }
}

/// A signal in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SignalRow {
    /// Its id.
    pub signal: SignalId,
    /// Where it stands.
    pub state: SignalState,
    /// Advice or warning.
    pub polarity: Polarity,
    /// For which kind of task.
    pub scope: ScopePath,
    /// What it says.
    pub body: SignalBody,
    /// Runs behind it, decayed.
    pub runs: f64,
    /// What it adds to the outcome, by the advantages of its users.
    pub gain: Interval,
    /// How many origins have seen it used.
    pub origins: usize,
    /// Runs that were shown it since ever.
    pub exposures: u64,
    /// How far it may travel.
    pub share: Visibility,
    /// Where it came from.
    pub source: String,
    /// What the program ships of it, measured on documents of its own; it counts as this many runs beside those seen.
    #[serde(default)]
    pub shipped: Vec<Shipped>,
}

/// What was seen of a signal in one scope.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ExposureRow {
    /// The scope; its number where no origin has told its path.
    pub scope: String,
    /// With what the runs were made.
    pub bundle: BundleClass,
    /// Who saw it.
    pub origins: Vec<Origin>,
    /// Runs since ever.
    pub exposures: u64,
    /// Runs, decayed.
    pub runs: f64,
    /// Their mean outcome.
    pub outcome: f64,
    /// What the signal added, with the other signals and the task's kind taken into account.
    pub gain: Interval,
    /// Runs for which it was chosen and withheld, decayed.
    pub withheld: f64,
    /// Users' outcomes against those of the withheld; `None` where it was withheld from no run.
    pub against_withheld: Option<Interval>,
    /// Runs of the scope that were shown nothing, decayed.
    pub control: f64,
    /// Users' outcomes against those of the control arm; `None` where there is none.
    pub against_control: Option<Interval>,
    /// Incidents of harm.
    pub harm: u32,
}

/// A relation of a signal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Relative {
    /// The other signal.
    pub signal: SignalId,
    /// What it says; `None` where it is not here.
    pub body: Option<SignalBody>,
}

/// The life of a signal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Life {
    /// The row of it.
    pub row: SignalRow,
    /// Why it stands where it stands.
    pub reasons: Vec<String>,
    /// What it adds, from the runs that it was withheld from; `None` where there are none.
    pub measured: Option<Interval>,
    /// Who has proposed it first.
    pub author: Origin,
    /// In which job it was born.
    pub born_in: Option<JobId>,
    /// When.
    pub created: Timestamp,
    /// What it was made of.
    pub parents: Vec<Relative>,
    /// What was made of it.
    pub children: Vec<Relative>,
    /// Signals that say the same.
    pub aliases: Vec<SignalId>,
    /// What was seen of it, by scope.
    pub exposures: Vec<ExposureRow>,
    /// Tokens of a run that follows it, where it decides what a run costs and one is known.
    pub tokens: Option<Tokens>,
}

/// What became of a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Its draw was among the best.
    Drawn,
    /// It got a slot that is kept for little-shown signals.
    Probation,
    /// Chosen, and withheld to measure it.
    Withheld,
    /// Its draw promises no gain.
    BelowZero,
    /// A run follows one action of a kind, and another one promised more.
    OtherAction,
    /// Others promised more, and the room for signals is used up.
    NoRoom,
    /// It was revoked, or its users did worse.
    Quarantined,
    /// Its evidence has faded.
    Retired,
    /// It is new, and a run that tries it out is still under way.
    TriedElsewhere,
    /// Another signal that says the same was taken.
    SaidAlready,
    /// The run is one of those that are shown nothing.
    Control,
}

impl Verdict {
    /// The verdict in words.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Drawn => "taken: its draw was among the best",
            Self::Probation => "taken: a slot for little-shown signals",
            Self::Withheld => "withheld, to measure it",
            Self::BelowZero => "its draw promises no gain",
            Self::OtherAction => "another action of its kind promised more",
            Self::NoRoom => "no room was left",
            Self::Quarantined => "quarantined",
            Self::Retired => "retired",
            Self::TriedElsewhere => "new, and another run is trying it out",
            Self::SaidAlready => "another signal says the same",
            Self::Control => "the run is shown nothing, to compare with",
        }
    }
}

/// One candidate, what was known of it, and what became of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Considered {
    /// The signal.
    pub signal: SignalId,
    /// How well it fits the task, 0 to 1.
    pub relevance: f64,
    /// Where it stands.
    pub state: SignalState,
    /// Expected gain of the outcome.
    pub mean: f64,
    /// Standard deviation of that expectation.
    pub sd: f64,
    /// Runs behind it, weighed and decayed.
    pub runs: f64,
    /// Runs that what the program ships of it counts for, beside them.
    #[serde(default)]
    pub shipped: u16,
    /// The draw from that expectation.
    pub draw: f64,
    /// Tokens that it takes.
    pub tokens: u16,
    /// What became of it.
    pub verdict: Verdict,
}

/// What is known of one model in a scope.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ModelRow {
    /// The model.
    pub model: ModelName,
    /// The signal that is its choice.
    pub signal: SignalId,
    /// Runs behind it, weighed and decayed.
    pub runs: f64,
    /// The expected success.
    pub success: Interval,
    /// Tokens sent to models per run; `None` where no run is known.
    pub tokens_in: Option<f64>,
    /// Tokens written by models per run.
    pub tokens_out: Option<f64>,
    /// What a run is expected to cost, in US dollars; `None` where tokens or price are not known.
    pub usd_per_run: Option<f64>,
    /// What a success is expected to cost, in US dollars.
    pub usd_per_success: Option<f64>,
    /// The share of runs that it would be given now.
    pub share: f64,
}

/// The answer to a query, and everything that was thought of.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QueryAnswer {
    /// The rows of those that would be taken, in order.
    pub taken: Vec<SignalRow>,
    /// Every candidate, the best first.
    pub considered: Vec<Considered>,
    /// What is known of the models, in the order of the query.
    pub models: Vec<ModelRow>,
}

/// What one tenant's origins have given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct TenantView {
    /// The tenant's number.
    #[serde(with = "tenant_text")]
    #[schemars(with = "String")]
    pub tenant: u128,
    /// Its origins.
    pub origins: usize,
    /// Its signals.
    pub signals: usize,
}

/// Counts of what happened since the knowledge was opened; the facts themselves do not tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Counts {
    /// Runs that asked.
    pub recalls: u64,
    /// Of these, runs of the control arm.
    pub control: u64,
    /// Signals that were shown.
    pub shown: u64,
    /// Of these, signals with few runs behind them.
    pub novel: u64,
    /// Signals that were chosen and withheld.
    pub withheld: u64,
    /// Runs that ended with an outcome.
    pub concluded: u64,
    /// Proposals that became signals.
    pub proposed: u64,
    /// Proposals that were refused.
    pub refused: u64,
    /// Votes for a new regime.
    pub votes: u64,
    /// Facts from elsewhere that were refused, and signals among them that no run is shown, because of what they say.
    pub poisoned: u64,
}

/// The layer in figures.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Stats {
    /// Signals by state.
    pub signals: BTreeMap<String, u64>,
    /// Runs that were shown a signal, times signals, since ever.
    pub exposures: u64,
    /// Runs that were shown what the knowledge holds, decayed.
    pub treated: f64,
    /// Runs that were shown nothing, decayed.
    pub control: f64,
    /// What the layer adds to the outcome of a run, from both experiments; `None` where neither has runs.
    pub gain: Option<Interval>,
    /// The same relative to the outcome without the layer.
    pub lift: Option<f64>,
    /// What the layer adds, from the runs that were shown nothing.
    pub against_control: Option<Interval>,
    /// What it adds, from the signals that were withheld one by one.
    pub against_withheld: Option<Interval>,
    /// Share of what was shown of late that had few runs behind it; `None` where nothing was shown.
    pub novelty: Option<f64>,
    /// Age of the newest evidence from another node, in milliseconds; `None` where there is none.
    pub lag_ms: Option<u64>,
    /// Bumped regimes.
    pub regime_bumps: u64,
    /// Facts that are held.
    pub facts: u64,
    /// By tenant.
    pub tenants: Vec<TenantView>,
    /// What happened since the node started.
    pub counts: Counts,
    /// Of the facts, those of newer programs: kept and passed on, and not read here.
    pub newer: u64,
}

/// The layer in figures, with what could not be read.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct KnowledgeStats {
    /// The figures.
    pub stats: Stats,
    /// Rows of the store that are damaged, and left out.
    pub damaged_rows: usize,
}

/// Which signals are listed, the best proven first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SignalFilter {
    /// Only signals in this state.
    pub state: Option<SignalState>,
    /// Only signals of this scope and those below it.
    pub scope: Option<ScopePath>,
    /// Only signals whose printed id begins like this, such as `signal_01J`.
    pub id: Option<String>,
    /// Most rows of the answer, 1 to 100 000; 50 where it is left out.
    pub limit: Option<u32>,
    /// How many rows are passed over: `next` of the page before. The order may have changed since.
    pub from: Option<u32>,
}

/// The life of a signal, and what it does as a guard where it is one in force.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SignalLife {
    /// The life.
    pub life: Life,
    /// What it does to tool calls on this node.
    pub guard: Option<GuardStanding>,
}

/// How far a guard goes on a node, and what it has seen there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GuardStanding {
    /// What happens to a call that it matches.
    pub mode: GuardMode,
    /// Where its breaker stands: `closed`, `half-open` or `lifted`.
    pub breaker: String,
    /// Since when it blocks; `None` where it has not blocked a call yet.
    pub blocked_since: Option<Timestamp>,
    /// Probes in a row that have succeeded.
    pub probes_ok: u32,
    /// Probes that have failed.
    pub probes_failed: u32,
}

/// What a run of a kind of task would be shown now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KnowledgeQuery {
    /// The kind of task, such as `read/markdown`.
    pub scope: ScopePath,
    /// What the task is about.
    #[serde(default)]
    pub text: String,
    /// Values of the task, such as `document_kind = html`.
    #[serde(default)]
    pub state: BTreeMap<String, String>,
    /// Who would work on it: evidence of another model counts less.
    #[serde(default)]
    pub model: ModelName,
    /// The share of success from which a model is taken for its cost.
    #[serde(default)]
    pub quality_min: Quality,
    /// Another number draws anew, as for another run.
    #[serde(default)]
    pub run: u64,
}

/// A signal that a person or a program adds. It has to prove itself like any other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SignalContribution {
    /// The kind of task that it is for.
    pub scope: ScopePath,
    /// What it says.
    pub proposal: Proposal,
    /// How far it may travel.
    #[serde(default)]
    pub share: Visibility,
}

/// What became of a contribution.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ContributionOutcome {
    /// The signal that it is, or with which it counts.
    pub signal: SignalId,
    /// Whether it was not known before.
    #[serde(rename = "new")]
    pub is_new: bool,
    /// Whether it was revoked, and stays out of use.
    #[serde(rename = "revoked", default)]
    pub is_revoked: bool,
    /// Signals that say nearly the same.
    pub near: Vec<SignalId>,
}

/// What is taken out of use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Revoked {
    /// One signal.
    Signal(SignalId),
    /// Everything that came from this source.
    Source(String),
    /// Everything of this tenant; for admins alone.
    Tenant(TenantId),
    /// Everything that this node has taught, and its evidence, by its number in hexadecimal digits: for the caller's tenant, or for
    /// all where the caller answers for all.
    Node(String),
}

/// Signals to take out of use, with everything that was made of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevocationRequest {
    /// Which ones.
    pub what: Revoked,
    /// Whether their content is removed, too; it cannot come back.
    #[serde(default)]
    pub erase: bool,
}

/// What a revocation reaches: signals, the runs that were shown them, and what those runs made and did.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Reach {
    /// The signals that were named.
    pub named: Vec<SignalId>,
    /// These and everything that was made of them; no agent is shown them any more.
    pub revoked: Vec<SignalId>,
    /// Tasks whose agents were shown one of them.
    pub tasks: Vec<ReachedTask>,
    /// Artifacts of these tasks.
    pub artifacts: Vec<ReachedArtifact>,
    /// Tool calls of these tasks.
    pub tool_calls: Vec<ReachedCall>,
    /// What it reaches on the other nodes of the fleet, where there are any and the caller may see the runs of all tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elsewhere: Option<ReachElsewhere>,
}

/// What a revocation reaches on other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReachElsewhere {
    /// How many nodes have answered.
    pub nodes: u64,
    /// Their runs that were shown one of the signals as far back as they keep receipts; more than 4096 signals are asked about
    /// in parts, and a run counts for each part of which it was shown one.
    pub runs: u64,
    /// Jobs of these runs.
    pub jobs: u64,
    /// Names of the nodes that have not answered: what was reached there is not known.
    pub unanswered: Vec<String>,
}

/// A task whose agents were shown a revoked signal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReachedTask {
    /// The job.
    pub job_id: JobId,
    /// The task.
    pub task_id: TaskId,
    /// Which signals.
    pub signals: Vec<SignalId>,
}

/// An artifact of such a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReachedArtifact {
    /// The job.
    pub job_id: JobId,
    /// The task.
    pub task_id: TaskId,
    /// The artifact.
    pub artifact_id: ArtifactId,
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: u32,
}

/// A tool call of such a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReachedCall {
    /// The job.
    pub job_id: JobId,
    /// The task.
    pub task_id: TaskId,
    /// The call.
    pub call_id: ToolCallId,
    /// The tool.
    pub tool: String,
    /// Whether the tool did what it was asked.
    pub ok: bool,
}

/// What became of the facts of an export that were handed in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ImportOutcome {
    /// New ones.
    pub taken: usize,
    /// Known ones.
    pub known: usize,
    /// Those that were revoked here.
    pub revoked: usize,
    /// Those that lie in the future; they are kept aside until then.
    pub parked: usize,
    /// Those that a rule refuses.
    pub refused: usize,
}

/// What a person thinks of the work of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Rating {
    /// It is of use.
    Good,
    /// It is not.
    Bad,
    /// It has done harm: what its agent was shown is taken out of use when this is said of a second run.
    Harmful,
}

impl Rating {
    /// The score of such work, in thousandths.
    pub const fn score_milli(self) -> u16 {
        match self {
            Self::Good => 1000,
            Self::Bad | Self::Harmful => 0,
        }
    }

    /// The word of the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Bad => "bad",
            Self::Harmful => "harmful",
        }
    }
}
