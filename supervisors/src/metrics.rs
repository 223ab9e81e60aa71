//! Metrics for jobs and tenant spending. Label cardinality is limited: status, occasion, agent kind, and as many
//! tenants and roles as [`labels`] allows. IDs and model names are never labels.

use std::sync::Arc;
use std::time::Duration;

use anthill_actors::agent::AgentKind;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::call::{ApprovalVerdict, CallState, PolicyDecision};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::labels;
use anthill_contracts::ports::store::{JobStatus, TierOutcome};
use anthill_contracts::ports::tool::EffectClass;
use anthill_scheduling::periods::Period;
use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

pub mod workloads;

/// Finished job runs, by `tenant` and `status`.
pub const JOB_RUNS: &str = "anthill_supervisors_job_runs_total";
/// Agents that are not restarted because their input crashes them, by `strategy` and `kind`.
pub const QUARANTINES: &str = "anthill_supervisors_quarantines_total";
/// Runs that paused for an expected reason (a person, a hold or a shutdown), by `tenant`.
pub const PLANNED_PAUSES: &str = "anthill_supervisors_planned_pauses_total";
/// Running jobs without progress for 30 minutes, by `tenant`.
pub const STUCK_JOBS: &str = "anthill_supervisors_stuck_jobs";
/// The duration of job runs, by `tenant`.
pub const JOB_RUN_SECONDS: &str = "anthill_supervisors_job_run_seconds";
/// The cost of model calls, by `tenant`. The exporter supports only integer counters, so this is recorded as a gauge
/// and exported as a counter.
pub const SPENT_DOLLARS: &str = "anthill_supervisors_spent_dollars_total";
/// Unfinished jobs, by `tenant` and `state`: `running`, `waiting`, `paused`, `held` or `asking`.
pub const OPEN_JOBS: &str = "anthill_supervisors_open_jobs";
/// The longest time that a running job has gone without a journal write or a known reason to wait, by `tenant`.
pub const INACTIVITY_SECONDS: &str = "anthill_supervisors_still_seconds";
/// The fraction of a budget that is spent, by `tenant` and `period`. The shared budget has no tenant.
pub const BUDGET_USED_RATIO: &str = "anthill_supervisors_budget_used_ratio";
/// Jobs that succeeded without a clean result, by `tenant`.
pub const UNCLEAN_JOBS: &str = "anthill_supervisors_unclean_jobs_total";
/// Agents that finished on an outdated version of an artifact or input, by `tenant`.
pub const SUPERSEDED_RESULTS: &str = "anthill_supervisors_superseded_results_total";
/// Run reports that the knowledge actor did not accept before the deadline, by `occasion`: `run` or `opening`.
pub const REPORTS_DROPPED: &str = "anthill_supervisors_given_up_conclusions_total";
/// Run reports of an earlier process that were delivered when its data directory was reopened.
pub const REPORTS_REPLAYED: &str = "anthill_supervisors_caught_up_conclusions_total";
/// Agents that started without knowledge because their recall timed out, by `agent`.
pub const RECALL_TIMEOUTS: &str = "anthill_supervisors_recall_timeouts_total";
/// An earlier daemon's unfinished jobs that could not be resumed and need an operator.
pub const JOBS_NOT_RESUMED: &str = "anthill_supervisors_left_jobs_total";
/// Jobs that this node took over from a node whose lease had expired.
pub const FAILOVERS: &str = "anthill_supervisors_failovers_total";
/// The cluster's jobs that are due and have no owner. Every node reports the same number.
pub const JOBS_UNCLAIMED: &str = "anthill_supervisors_unclaimed_jobs";
/// Garbage collection runs that failed.
pub const COLLECTIONS_FAILED: &str = "anthill_supervisors_failed_collections_total";
/// Journal frames that leads have made durable.
pub const FRAMES: &str = "anthill_supervisors_frames_total";

/// Counts each time that a model finishes working on a task. Labels: `role`, `tier` (1 is the task's first model, 2 the one
/// that it escalated to) and `outcome` (`accepted`, `refused` or `open`).
pub const TIER_RUNS: &str = "anthill_supervisors_tier_runs_total";

/// Starts and ends of delegated tasks, by `event`.
pub const SUBTASKS: &str = "anthill_supervisors_subtasks_total";

/// Journaled policy decisions, by `decision`.
pub const POLICY_DECISIONS: &str = "anthill_supervisors_policy_decisions_total";
/// Outcomes of writes, by `class` and `outcome`.
pub const EFFECTS: &str = "anthill_supervisors_effects_total";
/// Outcomes of approval requests, by `answer`.
pub const APPROVALS: &str = "anthill_supervisors_approvals_total";
/// Writes in doubt, by `tenant`.
pub const EFFECTS_IN_DOUBT: &str = "anthill_supervisors_in_doubt_effects";
/// Calls waiting for approval, by `tenant`.
pub const WAITING_APPROVALS: &str = "anthill_supervisors_waiting_approvals";
/// The age of the oldest open approval request, by `tenant`.
pub const APPROVAL_AGE_SECONDS: &str = "anthill_supervisors_approval_age_seconds";
/// The waiting time of the first job in a tenant's queue, by `tenant`.
pub const QUEUE_AGE_SECONDS: &str = "anthill_supervisors_queue_age_seconds";

/// The states that count as the outcome of a write.
const EFFECT_OUTCOMES: [CallState; 5] = [
    CallState::Done,
    CallState::Failed,
    CallState::InDoubt,
    CallState::Drafted,
    CallState::Replayed,
];

/// The state of an unfinished job, as a metric label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OpenJobState {
    /// The lead or an agent is working.
    Running,
    /// The job is waiting for a job slot, or all its agents are waiting for a slot, budget or a model's rate limit.
    Waiting,
    /// The job was paused by a failure or an exhausted budget.
    Paused,
    /// The job is blocked by a hold or by its tenant's budget.
    Held,
    /// The job is waiting for a person to answer, approve or resolve something.
    Asking,
}

impl OpenJobState {
    pub const ALL: [Self; 5] = [
        Self::Running,
        Self::Waiting,
        Self::Paused,
        Self::Held,
        Self::Asking,
    ];

    const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Paused => "paused",
            Self::Held => "held",
            Self::Asking => "asking",
        }
    }
}

/// Registers the description of each metric with the recorder.
pub fn describe() {
    describe_jobs();
    describe_tenants();
    describe_calls();
    workloads::describe();
    describe_counter!(
        QUARANTINES,
        "Agents that are not restarted, by `strategy` and `kind`. Moves when a task fails because its input \
         keeps crashing its agent."
    );
    record_quarantines(0);
    describe_counter!(
        REPORTS_DROPPED,
        "Run outcomes that the knowledge service did not record, by `occasion` (run or opening). Moves when \
         it is busy, unavailable or not writable for several seconds."
    );
    describe_counter!(
        REPORTS_REPLAYED,
        "Run outcomes of an earlier process that were reported late. Moves when a data directory is opened \
         after a crash."
    );
    describe_counter!(
        RECALL_TIMEOUTS,
        "Agents started without knowledge, by `agent`. Moves when the knowledge service does not respond \
         for several seconds."
    );
    init_counters();
}

fn describe_jobs() {
    describe_counter!(
        JOB_RUNS,
        "Finished job runs, without child jobs and calls of the model endpoint, by `tenant` and `status`. Moves when a job succeeds, fails, pauses or is cancelled."
    );
    describe_counter!(
        PLANNED_PAUSES,
        "Paused runs that do not count against the success rate, by `tenant`. Moves when a job pauses for a \
         person, a hold, a tenant budget or a shutdown."
    );
    describe_gauge!(
        STUCK_JOBS,
        "Running jobs without a journal write or a known reason to wait for 30 minutes, by `tenant`. Moves \
         when a model, a program or the daemon hangs."
    );
    describe_histogram!(
        JOB_RUN_SECONDS,
        Unit::Seconds,
        "Duration of job runs, by `tenant`. Moves when a job succeeds, fails, pauses or is cancelled."
    );
    describe_gauge!(
        OPEN_JOBS,
        "Unfinished jobs, by `tenant` and `state` (running, waiting, paused, held or asking). Moves when a \
         job starts, ends or changes state."
    );
    describe_gauge!(
        INACTIVITY_SECONDS,
        Unit::Seconds,
        "Longest time that a running job has gone without a journal write or a known reason to wait, by \
         `tenant`. Moves when a model, a program or the daemon hangs."
    );
    describe_counter!(
        UNCLEAN_JOBS,
        "Jobs that succeeded without a clean result, by `tenant`. Moves when a job succeeds with a failed task, a failed tool call or a drafted write."
    );
    describe_counter!(
        SUPERSEDED_RESULTS,
        "Agents that finished on an outdated version of an artifact or input, by `tenant`. Moves when an \
         agent's input changes while it runs."
    );
    describe_counter!(
        JOBS_NOT_RESUMED,
        "Unfinished jobs that cannot resume without an operator. Moves when a daemon starts and a model or \
         an input of such a job is missing."
    );
    describe_counter!(
        FAILOVERS,
        "Jobs that this node took over from a node whose lease had expired. Moves when a node of a cluster dies."
    );
    describe_gauge!(
        JOBS_UNCLAIMED,
        "Jobs that are due and that no node has claimed; every node reports the same number. Moves when no node \
         has a free slot or the resources that a job needs."
    );
    describe_counter!(
        COLLECTIONS_FAILED,
        "Garbage collection runs that failed to remove old jobs. Moves when the disk fails during a \
         collection, which runs every six hours."
    );
    describe_counter!(
        FRAMES,
        "Journal frames written by leads. Moves when a job makes progress."
    );
    describe_counter!(
        TIER_RUNS,
        "Finished model assignments, by `role`, `tier` (1 is the task's first model) and `outcome`. Moves \
         when a task ends or escalates to a larger model."
    );
}

fn describe_tenants() {
    describe_counter!(
        SPENT_DOLLARS,
        "Cost of model calls, by `tenant`. Moves when a model with a price responds."
    );
    describe_gauge!(
        BUDGET_USED_RATIO,
        "Fraction spent of a budget's most used dimension, by `tenant` (none for the shared budget) and \
         `period`. Moves when models are called, and when an hour, day or month starts."
    );
}

fn describe_calls() {
    describe_counter!(
        POLICY_DECISIONS,
        "Journaled policy decisions, by `decision` (allow, ask or deny). Moves when a write, or another call \
         that a rule applies to, is about to be sent."
    );
    describe_counter!(
        EFFECTS,
        "Outcomes of writes, by `class` and `outcome` (done, failed, in_doubt, drafted or replayed). Moves when \
         a running job settles a write."
    );
    describe_counter!(
        APPROVALS,
        "Answers to requests for approval, by `answer` (approved, edited, denied or expired). Moves when an \
         approver answers or a request expires."
    );
    describe_gauge!(
        EFFECTS_IN_DOUBT,
        "Writes whose outcome is unknown, by `tenant`. Moves when a response is lost, a job is stopped during a \
         write, or a person resolves one."
    );
    describe_gauge!(
        WAITING_APPROVALS,
        "Calls waiting for approval, by `tenant`. Moves when policy asks for approval, and when the request is \
         answered or expires."
    );
    describe_gauge!(
        APPROVAL_AGE_SECONDS,
        Unit::Seconds,
        "Time for which the oldest call has waited for approval, by `tenant`. Moves when a call is waiting."
    );
    describe_gauge!(
        QUEUE_AGE_SECONDS,
        Unit::Seconds,
        "Time for which the first job in a tenant's queue has waited, by `tenant`. Moves when a tenant with \
         `queue_max` has more jobs than it may run."
    );
    describe_counter!(
        SUBTASKS,
        "Delegated tasks, by `event` (started, restarted, succeeded or failed). Moves when the agents of a team work."
    );
}

/// Initializes the counters to zero. A counter that first appears with an event shows no increase, so its alert would
/// not fire.
fn init_counters() {
    for name in [
        JOBS_NOT_RESUMED,
        FAILOVERS,
        COLLECTIONS_FAILED,
        REPORTS_REPLAYED,
        FRAMES,
    ] {
        counter!(name).increment(0);
    }
    set_jobs_unclaimed(0);
    for event in ["started", "restarted", "succeeded", "failed"] {
        counter!(SUBTASKS, "event" => event).increment(0);
    }
    for occasion in ["run", "opening"] {
        counter!(REPORTS_DROPPED, "occasion" => occasion).increment(0);
    }
    for kind in [AgentKind::Planner, AgentKind::Worker, AgentKind::Critic] {
        counter!(RECALL_TIMEOUTS, "agent" => kind.as_str()).increment(0);
    }
    for decision in [PolicyDecision::Allow, PolicyDecision::Ask, PolicyDecision::Deny] {
        counter!(POLICY_DECISIONS, "decision" => decision.as_str()).increment(0);
    }
    for class in [
        EffectClass::IdempotentWrite,
        EffectClass::ProbeableWrite,
        EffectClass::Irreversible,
    ] {
        for outcome in EFFECT_OUTCOMES {
            counter!(EFFECTS, "class" => class.as_str(), "outcome" => outcome.as_str()).increment(0);
        }
    }
    for answer in ["approved", "edited", "denied", "expired"] {
        counter!(APPROVALS, "answer" => answer).increment(0);
    }
}

/// Initializes a tenant's metrics to zero, so that its first events show as an increase.
pub fn init_tenant(tenant: &Arc<str>) {
    for status in JobStatus::ALL
        .iter()
        .filter(|status| **status != JobStatus::Running)
    {
        counter!(JOB_RUNS, "tenant" => Arc::clone(tenant), "status" => status.as_str()).increment(0);
    }
    counter!(PLANNED_PAUSES, "tenant" => Arc::clone(tenant)).increment(0);
    counter!(SUPERSEDED_RESULTS, "tenant" => Arc::clone(tenant)).increment(0);
    counter!(UNCLEAN_JOBS, "tenant" => Arc::clone(tenant)).increment(0);
    drop(histogram!(JOB_RUN_SECONDS, "tenant" => Arc::clone(tenant)));
    gauge!(SPENT_DOLLARS, "tenant" => Arc::clone(tenant)).increment(0.0);
    workloads::init_tenant(tenant);
    anthill_actors::metrics::init_tenant(tenant);
}

/// Like [`init_tenant`], but for a role whose tasks may use up to `tiers` models.
pub(crate) fn init_role(tenant: &TenantId, name: &str, tiers: usize) {
    let role = labels::ROLES.of_tenant(tenant, name);
    for tier in (1..=tiers).map(|tier| tier.to_string()) {
        for outcome in [TierOutcome::Accepted, TierOutcome::Refused, TierOutcome::Open] {
            let role = Arc::clone(&role);
            let tier = tier.clone();
            counter!(TIER_RUNS, "role" => role, "tier" => tier, "outcome" => outcome.as_str()).increment(0);
        }
    }
}

pub(crate) fn report_dropped(occasion: &'static str) {
    counter!(REPORTS_DROPPED, "occasion" => occasion).increment(1);
}

/// Counts a failed garbage collection run.
pub fn collection_failed() {
    counter!(COLLECTIONS_FAILED).increment(1);
}

pub(crate) fn report_replayed() {
    counter!(REPORTS_REPLAYED).increment(1);
}

pub(crate) fn recall_timed_out(agent: &'static str) {
    counter!(RECALL_TIMEOUTS, "agent" => agent).increment(1);
}

pub(crate) fn tier_ended(tenant: &TenantId, role: &str, tier: usize, outcome: TierOutcome) {
    let role = labels::ROLES.of_tenant(tenant, role);
    let tier = tier.to_string();
    counter!(TIER_RUNS, "role" => role, "tier" => tier, "outcome" => outcome.as_str()).increment(1);
}

pub(crate) fn record_subtask(event: &'static str) {
    counter!(SUBTASKS, "event" => event).increment(1);
}

pub(crate) fn job_ended(tenant: &TenantId, status: JobStatus, reason: Option<ReasonCode>, took: Duration) {
    use ReasonCode::{AwaitingApproval, Held, Interrupted, Unanswered};
    let tenant = labels::TENANTS.of(tenant.as_str());
    counter!(JOB_RUNS, "tenant" => Arc::clone(&tenant), "status" => status.as_str()).increment(1);
    if status == JobStatus::Paused
        && matches!(reason, Some(AwaitingApproval | Held | Interrupted | Unanswered))
    {
        counter!(PLANNED_PAUSES, "tenant" => Arc::clone(&tenant)).increment(1);
    }
    histogram!(JOB_RUN_SECONDS, "tenant" => tenant).record(took);
}

pub(crate) fn record_quarantines(agents: u64) {
    counter!(QUARANTINES, "strategy" => "one_for_one", "kind" => "worker").increment(agents);
}

pub(crate) fn record_spending(tenant: &TenantId, cost: &Amount) {
    let tenant = labels::TENANTS.of(tenant.as_str());
    gauge!(SPENT_DOLLARS, "tenant" => tenant).increment(cost.usd_micro as f64 / 1e6);
}

pub(crate) fn record_superseded(tenant: &TenantId, results: u64) {
    let tenant = labels::TENANTS.of(tenant.as_str());
    counter!(SUPERSEDED_RESULTS, "tenant" => tenant).increment(results);
}

pub(crate) fn record_unclean_job(tenant: &TenantId) {
    counter!(UNCLEAN_JOBS, "tenant" => labels::TENANTS.of(tenant.as_str())).increment(1);
}

pub(crate) fn call_decided(decision: PolicyDecision) {
    counter!(POLICY_DECISIONS, "decision" => decision.as_str()).increment(1);
}

/// Counts a call's new state, if it is the outcome of a write.
pub(crate) fn call_settled(class: EffectClass, state: CallState) {
    if class.writes() && EFFECT_OUTCOMES.contains(&state) {
        counter!(EFFECTS, "class" => class.as_str(), "outcome" => state.as_str()).increment(1);
    }
}

pub(crate) fn approval_expired() {
    counter!(APPROVALS, "answer" => "expired").increment(1);
}

/// Counts an approver's answer.
pub fn approval_answered(verdict: &ApprovalVerdict) {
    let answer = match verdict {
        ApprovalVerdict::Approve => "approved",
        ApprovalVerdict::Edit(_) => "edited",
        ApprovalVerdict::Deny(_) => "denied",
    };
    counter!(APPROVALS, "answer" => answer).increment(1);
}

/// Sets the number of a tenant's writes in doubt.
pub fn set_effects_in_doubt(tenant: &Arc<str>, effects: u64) {
    gauge!(EFFECTS_IN_DOUBT, "tenant" => Arc::clone(tenant)).set(effects as f64);
}

/// Sets the number of a tenant's calls that are waiting for approval, and the age of the oldest.
pub fn set_waiting_approvals(tenant: &Arc<str>, calls: u64, oldest: Duration) {
    gauge!(WAITING_APPROVALS, "tenant" => Arc::clone(tenant)).set(calls as f64);
    gauge!(APPROVAL_AGE_SECONDS, "tenant" => Arc::clone(tenant)).set(oldest);
}

/// Sets the waiting time of the first job in a tenant's queue.
pub fn set_queue_age(tenant: &Arc<str>, age: Duration) {
    gauge!(QUEUE_AGE_SECONDS, "tenant" => Arc::clone(tenant)).set(age);
}

/// Sets the number of a tenant's open jobs in one state.
pub fn set_open_jobs(tenant: &Arc<str>, state: OpenJobState, jobs: u64) {
    gauge!(OPEN_JOBS, "tenant" => Arc::clone(tenant), "state" => state.as_str()).set(jobs as f64);
}

/// Sets the longest time for which one of a tenant's jobs has made no progress, and the number of stuck jobs.
pub fn set_job_inactivity(tenant: &Arc<str>, time: Duration, stuck: u64) {
    gauge!(STUCK_JOBS, "tenant" => Arc::clone(tenant)).set(stuck as f64);
    gauge!(INACTIVITY_SECONDS, "tenant" => Arc::clone(tenant)).set(time);
}

/// Sets the spent fraction of a budget. An empty tenant name means the budget shared by all tenants.
pub fn set_budget_used(tenant: &Arc<str>, period: Period, share: f64) {
    gauge!(BUDGET_USED_RATIO, "tenant" => Arc::clone(tenant), "period" => period.as_str()).set(share);
}

/// Counts an open job that the daemon could not resume.
pub fn job_not_resumed() {
    counter!(JOBS_NOT_RESUMED).increment(1);
}

/// Counts a job taken over from a node whose lease had expired.
pub fn job_failed_over() {
    counter!(FAILOVERS).increment(1);
}

/// Sets the number of jobs that are due and have no owner.
pub fn set_jobs_unclaimed(jobs: u64) {
    gauge!(JOBS_UNCLAIMED).set(u32::try_from(jobs).unwrap_or(u32::MAX));
}

pub(crate) fn frame_appended() {
    counter!(FRAMES).increment(1);
}

#[cfg(test)]
mod tests;
