//! Requests and reports for inspecting and managing the knowledge base: signal listings, histories and statistics.
//!
//! The `signals` crate computes each report on demand from the facts, for one tenant. Reports are never stored.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{ArtifactId, JobId, ModelName, ScopePath, SignalId, TaskId, TenantId, ToolCallId};
use crate::job::spec::Quality;
use crate::knowledge::benefit::Benefit;
use crate::knowledge::external::ExternalRecallStats;
pub use crate::knowledge::interval::Interval;
use crate::knowledge::signal::{
    BundleClass, FactOrigin, GuardMode, Polarity, Proposal, SignalBody, SignalState, Visibility, tenant_text,
};
use crate::ports::clock::Timestamp;
use crate::ports::model::Price;

/// Measurements shipped with a built-in signal for one task category.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Shipped")]
pub struct ShippedMeasurement {
    /// The task category.
    pub scope: ScopePath,
    /// The number of runs that the measurement counts as; at most 24.
    pub runs: u16,
    /// Outcome gain relative to the mean of all strategies, in thousandths.
    pub gain_milli: i16,
}

/// Expected token usage per run, based on earlier runs.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tokens")]
pub struct ExpectedTokenUsage {
    /// Model input tokens.
    pub input: f64,
    /// Model output tokens.
    pub output: f64,
    /// Number of runs behind the estimate, weighted and decayed.
    pub runs: f64,
}

impl ExpectedTokenUsage {
    /// Creates an estimate from `[input, output]` token counts and the number of runs that it is based on.
    pub const fn of(counts: [f64; 2], runs: f64) -> Self {
        let [input, output] = counts;
        Self { input, output, runs }
    }

    /// Returns the cost in millionths of a US dollar. A model without a price counts as free.
    pub fn cost(&self, price: Option<Price>) -> f64 {
        let Some(price) = price else { return 0.0 };
        let part = |tokens: f64, rate: u64| tokens * rate as f64 / 1e6;
        part(self.input, price.rates.input) + part(self.output, price.rates.output)
    }
}

/// Summary of a signal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SignalRow {
    /// Signal id.
    pub signal: SignalId,
    /// Lifecycle state.
    pub state: SignalState,
    /// Advice or warning.
    pub polarity: Polarity,
    /// Task category that it applies to.
    pub scope: ScopePath,
    /// Signal content.
    pub body: SignalBody,
    /// Number of observed runs; older runs have less weight.
    pub runs: f64,
    /// Estimated outcome gain. It is based on how far the runs that used the signal exceeded their expected score.
    pub gain: Interval,
    /// Number of origins (pairs of node and tenant) that observed the signal in use.
    pub origins: usize,
    /// Total number of runs that were shown it.
    pub exposures: u64,
    /// Visibility of the signal.
    pub share: Visibility,
    /// Source of the signal.
    pub source: String,
    /// Measurements that ship with anthill and were taken on anthill's own documents. They are added to the observed runs.
    #[serde(default)]
    pub shipped: Vec<ShippedMeasurement>,
    /// Whether an operator has pinned it.
    #[serde(default)]
    pub pinned: bool,
}

/// Evidence for a signal in one scope.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ExposureRow {
    /// The scope path, or the scope's numeric ID if no origin has reported the path.
    pub scope: String,
    /// Model, prompts and tools that the runs used.
    pub bundle: BundleClass,
    /// The origins (pairs of node and tenant) that reported the evidence.
    pub origins: Vec<FactOrigin>,
    /// Total number of runs.
    pub exposures: u64,
    /// Number of runs; older runs have less weight.
    pub runs: f64,
    /// Mean outcome of the runs.
    pub outcome: f64,
    /// Outcome gain, adjusted for the other signals and the task category.
    pub gain: Interval,
    /// Number of runs for which the signal was selected but withheld; older runs have less weight.
    pub withheld: f64,
    /// Difference in outcome between runs that were shown the signal and runs from which it was withheld;
    /// null if it was never withheld.
    pub against_withheld: Option<Interval>,
    /// Number of control group runs in the scope; older runs have less weight.
    pub control: f64,
    /// Outcome difference between runs that were shown it and the control group; null if there are no control runs.
    pub against_control: Option<Interval>,
    /// Number of harm incidents.
    pub harm: u32,
}

/// A parent or child of a signal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Relative")]
pub struct RelatedSignal {
    /// The related signal.
    pub signal: SignalId,
    /// Signal content; null if the signal is not stored on this node.
    pub body: Option<SignalBody>,
}

/// History and evidence of a signal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Life")]
pub struct SignalHistory {
    /// Summary of the signal.
    pub row: SignalRow,
    /// Reasons for its current state.
    pub reasons: Vec<String>,
    /// Outcome gain compared with the runs from which the signal was withheld; null if there are none.
    pub measured: Option<Interval>,
    /// The node and tenant that first proposed the signal.
    pub author: FactOrigin,
    /// The job in which it was learned.
    pub born_in: Option<JobId>,
    /// Creation time.
    pub created: Timestamp,
    /// Signals that it was derived from.
    pub parents: Vec<RelatedSignal>,
    /// Signals derived from it.
    pub children: Vec<RelatedSignal>,
    /// Signals with the same meaning.
    pub aliases: Vec<SignalId>,
    /// Evidence by scope.
    pub exposures: Vec<ExposureRow>,
    /// Expected token usage of a run that follows the signal. Set only if the signal determines a run's cost and usage is
    /// known.
    pub tokens: Option<ExpectedTokenUsage>,
}

/// The selection decision for a candidate signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Verdict")]
pub enum SelectionDecision {
    /// Selected: its sampled gain was among the highest.
    Drawn,
    /// Selected for a slot reserved for rarely shown signals.
    Probation,
    /// Selected, but withheld to measure its effect.
    Withheld,
    /// Its sampled gain was not positive.
    BelowZero,
    /// A run follows only one action of each kind, and another ranked higher.
    OtherAction,
    /// Higher-ranked signals used up the limit on signals or tokens.
    NoRoom,
    /// It was revoked, or runs that used it did worse.
    Quarantined,
    /// Its evidence has decayed.
    Retired,
    /// It is new, and is being tried on other runs first.
    TriedElsewhere,
    /// An equivalent signal was selected.
    SaidAlready,
    /// The run is in the control group.
    Control,
}

impl SelectionDecision {
    /// Returns a human-readable description.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Drawn => "selected: sampled gain among the highest",
            Self::Probation => "selected: slot for rarely shown signals",
            Self::Withheld => "withheld to measure its effect",
            Self::BelowZero => "sampled gain not positive",
            Self::OtherAction => "another action of its kind ranked higher",
            Self::NoRoom => "signal limit reached",
            Self::Quarantined => "quarantined",
            Self::Retired => "retired",
            Self::TriedElsewhere => "new, on trial in another run",
            Self::SaidAlready => "duplicate of a selected signal",
            Self::Control => "run is in the control group",
        }
    }
}

/// A candidate signal with its evidence and the selection decision.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Considered")]
pub struct ConsideredSignal {
    /// The signal.
    pub signal: SignalId,
    /// Relevance to the task, 0 to 1.
    pub relevance: f64,
    /// Lifecycle state.
    pub state: SignalState,
    /// Expected outcome gain.
    pub mean: f64,
    /// Standard deviation of the expected gain.
    pub sd: f64,
    /// Number of observed runs, weighted and decayed.
    pub runs: f64,
    /// The number of additional runs that the measurements shipped with anthill count as.
    #[serde(default)]
    pub shipped: u16,
    /// The gain sampled from that distribution.
    pub draw: f64,
    /// Size in prompt tokens.
    pub tokens: u16,
    /// The selection decision.
    pub verdict: SelectionDecision,
}

/// Statistics for one model in a scope.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ModelRow {
    /// The model.
    pub model: ModelName,
    /// The signal that represents choosing this model.
    pub signal: SignalId,
    /// Number of observed runs, weighted and decayed.
    pub runs: f64,
    /// Expected success rate.
    pub success: Interval,
    /// Input tokens per run; null if there are no runs.
    pub tokens_in: Option<f64>,
    /// Output tokens per run.
    pub tokens_out: Option<f64>,
    /// Expected cost per run in US dollars; null if token usage or price is unknown.
    pub usd_per_run: Option<f64>,
    /// Expected cost per success in US dollars.
    pub usd_per_success: Option<f64>,
    /// Fraction of runs that would currently be routed to it.
    pub share: f64,
}

/// The result of a query, with every candidate considered.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QueryAnswer {
    /// The signals that would be selected, in order.
    pub taken: Vec<SignalRow>,
    /// All candidates, best first.
    pub considered: Vec<ConsideredSignal>,
    /// Model statistics, in query order.
    pub models: Vec<ModelRow>,
}

/// One tenant's contributions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct TenantView {
    /// The tenant's numeric ID (a hash of its name).
    #[serde(with = "tenant_text")]
    #[schemars(with = "String")]
    pub tenant: u128,
    /// Number of origins (pairs of node and tenant).
    pub origins: usize,
    /// Number of signals.
    pub signals: usize,
}

/// Event counters since the knowledge service started; they cannot be derived from the stored facts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Counts")]
pub struct KnowledgeCounters {
    /// Runs that requested signals.
    pub recalls: u64,
    /// Recalls that were assigned to the control group.
    pub control: u64,
    /// Signals that were shown.
    pub shown: u64,
    /// Shown signals that had few observed runs.
    pub novel: u64,
    /// Signals that were selected but withheld.
    pub withheld: u64,
    /// Runs that ended with an outcome.
    pub concluded: u64,
    /// Proposals that became signals.
    pub proposed: u64,
    /// Proposals that were rejected.
    pub refused: u64,
    /// Votes for a regime change, which is a shift in outcomes that makes older evidence unreliable.
    pub votes: u64,
    /// The number of received facts that were rejected, plus the number of received signals that are never shown because
    /// their content is invalid.
    pub poisoned: u64,
}

/// Knowledge statistics.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Stats")]
pub struct KnowledgeBaseStats {
    /// Signals by state.
    pub signals: BTreeMap<String, u64>,
    /// Total exposures: one per signal shown to a run.
    pub exposures: u64,
    /// Number of runs in the treatment group; older runs have less weight.
    pub treated: f64,
    /// Number of runs in the control group; older runs have less weight.
    pub control: f64,
    /// Outcome gain per run against the control group, from decayed evidence; null if a group has no runs.
    pub gain: Option<Interval>,
    /// The mean of `gain`, divided by the mean outcome without knowledge.
    pub lift: Option<f64>,
    /// Equal to `gain`.
    pub against_control: Option<Interval>,
    /// Gain measured by withholding individual signals. It is biased, because uncertain signals are withheld
    /// more often.
    pub against_withheld: Option<Interval>,
    /// Fraction of recently shown signals that had few observed runs; null if none were shown.
    pub novelty: Option<f64>,
    /// Age of the newest evidence from another node, in milliseconds; null if there is none.
    pub lag_ms: Option<u64>,
    /// Number of regime changes.
    pub regime_bumps: u64,
    /// Number of stored facts.
    pub facts: u64,
    /// Statistics by tenant.
    pub tenants: Vec<TenantView>,
    /// Event counters since the node started.
    pub counts: KnowledgeCounters,
    /// Number of facts written by newer versions, which this node stores and forwards but does not read.
    pub newer: u64,
}

/// Knowledge statistics, with the number of unreadable rows.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct KnowledgeStats {
    /// The statistics.
    pub stats: KnowledgeBaseStats,
    /// Number of corrupt rows that were skipped.
    pub damaged_rows: usize,
    /// Recalls of external agents on this node, and how many of them were reported.
    #[serde(default)]
    pub external: ExternalRecallStats,
    /// Gain against the control group and added tokens, by kind and over time.
    #[serde(default)]
    pub benefit: Benefit,
}

/// Filter for listing signals; those with the strongest evidence come first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SignalFilter {
    /// Only signals in this state.
    pub state: Option<SignalState>,
    /// Only signals in this scope or its subscopes.
    pub scope: Option<ScopePath>,
    /// Only signals whose id starts with this prefix, such as `signal_01J`.
    pub id: Option<String>,
    /// Maximum number of rows, 1 to 100000; defaults to 50.
    pub limit: Option<u32>,
    /// Number of rows to skip: `next` from the previous page. The order may change between pages.
    pub from: Option<u32>,
}

/// History and evidence of a signal, with its status if it is an active guard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SignalLife")]
pub struct SignalDetails {
    /// History and evidence.
    pub life: SignalHistory,
    /// Effect of the guard on tool calls on this node.
    pub guard: Option<GuardEnforcement>,
}

/// Enforcement status of a guard on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GuardStanding")]
pub struct GuardEnforcement {
    /// Action taken on a matching call.
    pub mode: GuardMode,
    /// Circuit breaker state: `closed`, `half-open` or `lifted`.
    pub breaker: String,
    /// Time at which it started blocking; null if it has not blocked a call yet.
    pub blocked_since: Option<Timestamp>,
    /// Consecutive successful probes.
    pub probes_ok: u32,
    /// Failed probes.
    pub probes_failed: u32,
}

/// A query for the signals that a run in a task category would currently be shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KnowledgeQuery {
    /// The task category, such as `read/markdown`.
    pub scope: ScopePath,
    /// Description of the task.
    #[serde(default)]
    pub text: String,
    /// Task attributes, such as `document_kind = html`.
    #[serde(default)]
    pub state: BTreeMap<String, String>,
    /// The model that would run the task; evidence from other models has less weight.
    #[serde(default)]
    pub model: ModelName,
    /// Required success rate. Among the models that reach it, the choice is made by cost.
    #[serde(default)]
    pub quality_min: Quality,
    /// Sampling seed; a different number simulates a different run.
    #[serde(default)]
    pub run: u64,
}

/// A signal added by a person or a program. It needs evidence like any other signal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SignalContribution {
    /// Task category that it applies to.
    pub scope: ScopePath,
    /// Signal content.
    pub proposal: Proposal,
    /// Visibility of the signal.
    #[serde(default)]
    pub share: Visibility,
}

/// The result of adding a signal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ContributionOutcome {
    /// The new signal, or the existing one that it was merged with.
    pub signal: SignalId,
    /// Whether the signal is new.
    #[serde(rename = "new")]
    pub is_new: bool,
    /// Whether the signal was revoked earlier and remains unused.
    #[serde(rename = "revoked", default)]
    pub is_revoked: bool,
    /// Near-duplicate signals.
    pub near: Vec<SignalId>,
    /// The scope under which the signal was stored. Set only if the request gave a role's name as the scope.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<ScopePath>,
    /// A warning if the signal may never be shown to any agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The target of a revocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Revoked")]
pub enum RevocationTarget {
    /// One signal.
    Signal(SignalId),
    /// All signals from this source.
    Source(String),
    /// All signals of this tenant; admins only.
    Tenant(TenantId),
    /// All signals and evidence from the node with this hexadecimal ID. Applies to the caller's tenant, or to all tenants if
    /// the caller has access to all.
    Node(String),
}

/// A request to revoke signals and everything derived from them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevocationRequest {
    /// The signals to revoke.
    pub what: RevocationTarget,
    /// Whether to erase their content as well; this cannot be undone.
    #[serde(default)]
    pub erase: bool,
}

/// The impact of a revocation: the signals, the runs that were shown them, and those runs' artifacts and tool calls.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Reach")]
pub struct RevocationImpact {
    /// The signals matched by the request.
    pub named: Vec<SignalId>,
    /// The signals in `named` and all signals derived from them. They are no longer shown to any agent.
    pub revoked: Vec<SignalId>,
    /// Tasks whose agents were shown one of them.
    pub tasks: Vec<AffectedTask>,
    /// Artifacts of these tasks.
    pub artifacts: Vec<AffectedArtifact>,
    /// Tool calls of these tasks.
    pub tool_calls: Vec<AffectedCall>,
    /// Number of recalls by external agents on this node that returned one of them.
    #[serde(default)]
    pub recalls: u64,
    /// Impact on the fleet's other nodes. Set only if there are other nodes and the caller may see the runs of all tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elsewhere: Option<RemoteRevocationImpact>,
}

/// The impact of a revocation on other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ReachElsewhere")]
pub struct RemoteRevocationImpact {
    /// Number of nodes that responded.
    pub nodes: u64,
    /// Runs on those nodes that were shown one of the signals and whose receipts are still stored. Signals
    /// are queried in batches of 4096, and a run is counted once per matching batch.
    pub runs: u64,
    /// Number of jobs that these runs belong to.
    pub jobs: u64,
    /// Names of the nodes that did not respond; the impact there is unknown.
    pub unanswered: Vec<String>,
}

/// A task whose agents were shown a revoked signal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ReachedTask")]
pub struct AffectedTask {
    /// The job.
    pub job_id: JobId,
    /// The task.
    pub task_id: TaskId,
    /// The revoked signals that were shown.
    pub signals: Vec<SignalId>,
}

/// An artifact of a task that was shown a revoked signal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ReachedArtifact")]
pub struct AffectedArtifact {
    /// The job.
    pub job_id: JobId,
    /// The task.
    pub task_id: TaskId,
    /// The artifact.
    pub artifact_id: ArtifactId,
    /// Artifact name.
    pub name: String,
    /// Artifact version.
    pub version: u32,
}

/// A tool call of a task that was shown a revoked signal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ReachedCall")]
pub struct AffectedCall {
    /// The job.
    pub job_id: JobId,
    /// The task.
    pub task_id: TaskId,
    /// The call.
    pub call_id: ToolCallId,
    /// The tool.
    pub tool: String,
    /// Whether the call succeeded.
    pub ok: bool,
}

/// The result of importing facts from an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ImportOutcome {
    /// Facts that were new.
    pub taken: usize,
    /// Facts that were already known.
    pub known: usize,
    /// Facts that were revoked on this node.
    pub revoked: usize,
    /// Facts with a future timestamp, deferred until that time.
    pub parked: usize,
    /// Facts rejected by a rule.
    pub refused: usize,
}

/// A person's rating of a task's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Rating {
    /// The work is useful.
    Good,
    /// The work is not useful.
    Bad,
    /// The work caused harm. The signals that its agent was shown are quarantined once a second run gets this rating.
    Harmful,
}

impl Rating {
    /// Returns the score for this rating, in thousandths.
    pub const fn score_milli(self) -> u16 {
        match self {
            Self::Good => 1000,
            Self::Bad | Self::Harmful => 0,
        }
    }

    /// Returns the name used on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Bad => "bad",
            Self::Harmful => "harmful",
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    AffectedArtifact as ReachedArtifact, AffectedCall as ReachedCall, AffectedTask as ReachedTask,
    ConsideredSignal as Considered, ExpectedTokenUsage as Tokens, GuardEnforcement as GuardStanding,
    KnowledgeBaseStats as Stats, KnowledgeCounters as Counts, RelatedSignal as Relative,
    RemoteRevocationImpact as ReachElsewhere, RevocationImpact as Reach, RevocationTarget as Revoked,
    SelectionDecision as Verdict, ShippedMeasurement as Shipped, SignalDetails as SignalLife,
    SignalHistory as Life,
};
