//! Job metrics derived from journal frames: spending, escalation outcomes, call decisions and outcomes, and superseded
//! work.
//!
//! All of them are computed from events as they are written, so they agree with the journal, and a step that a later
//! lead replays is counted only once.

use std::collections::BTreeSet;
use std::time::Duration;

use anthill_bundle::roles::Roles;
use anthill_contracts::id::{JobId, TaskId, TenantId};
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::failures::{FailureSummary, is_clean};
use anthill_contracts::job::rows::ROWS_NODE;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::labels;
use anthill_contracts::ports::tool::ToolSpec;
use anthill_otp::child_spec::{ChildKind, Strategy};
use anthill_otp::metrics as otp_metrics;
use tracing::warn;

use crate::conversation::SUMMARY_BUNDLE;
use crate::lead::machine::{Lead, tier_outcome};
use crate::metrics::{self, workloads};
use crate::watch::JobEnd;

/// Initializes to zero every metric that a run may update. Its tenant, bundle and models may be new to this process.
pub(crate) fn init_metrics(spec: &JobSpec, roles: &Roles, tools: &[ToolSpec]) {
    metrics::init_tenant(&labels::TENANTS.of(spec.tenant.as_str()));
    let roles = &roles.bundle().roles;
    for (name, role) in roles {
        let tiers = spec.models_of(Some(role)).len().max(1);
        metrics::init_role(&spec.tenant, name, tiers);
    }
    for tool in tools {
        anthill_actors::metrics::init_tool(&labels::TOOLS.of_tenant(&spec.tenant, &tool.name));
    }
    for model in spec.models(roles.values()) {
        anthill_knowledge::metrics::init_provider(model.provider());
    }
}

/// Records the metrics for a frame. `job` must already include the frame's events.
pub(super) fn count_frame(job: &JobState, events: &[JobEvent]) {
    let Some(spec) = &job.spec else { return };
    for (role, tier, outcome) in events.iter().filter_map(|event| tier_outcome(job, event)) {
        metrics::tier_ended(&spec.tenant, role, tier, outcome);
    }
    for event in events {
        count_call(job, event);
        count_task(job, &spec.tenant, event);
        if matches!(event, JobEvent::JobSucceeded { .. })
            && !job.job_id.is_child()
            && !job.job_id.is_shadow()
            && !is_clean(job.status, job.failure_summary().as_deref(), job.calls.counts())
        {
            metrics::record_unclean_job(&spec.tenant);
        }
    }
    count_spending(job.job_id, &spec.tenant, events);
    let results = superseded_results(job, events);
    if results > 0 {
        metrics::record_superseded(&spec.tenant, results);
    }
}

/// Counts and logs the agent restarts in a frame.
pub(super) fn count_restarts(lead: &Lead, events: &[JobEvent]) {
    let job = lead.job();
    for event in events {
        let JobEvent::TaskRetried { task_id, detail, .. } = event else {
            continue;
        };
        let supervision = job
            .parent_of(*task_id)
            .and_then(|parent| lead.supervision_settings(parent));
        let strategy = supervision.unwrap_or_default().strategy.as_str();
        otp_metrics::record_restart(strategy, otp_metrics::AGENT);
        let task = job.node_of(*task_id).map(|(_, node)| node.id.as_str());
        let cause = FailureSummary::message(detail);
        warn!(job_id = %job.job_id, %task_id, task, strategy, cause, "restarting an agent");
    }
}

/// Counts and logs a restart of a job's blackboard.
pub(super) fn blackboard_restarted(job_id: JobId, cause: &str) {
    let kind = ChildKind::Worker.label();
    otp_metrics::record_crash(kind);
    otp_metrics::record_restart(Strategy::OneForOne.label(), kind);
    warn!(%job_id, cause, "restarting the blackboard");
}

/// Counts the cost of a frame's steps.
pub(crate) fn count_spending(job_id: JobId, tenant: &TenantId, events: &[JobEvent]) {
    let costs = events.iter().filter_map(|event| match event {
        JobEvent::StepRecorded { step, .. } => Some(step.cost),
        JobEvent::StepLost { cost, .. } => Some(*cost),
        _ => None,
    });
    let cost = costs.fold(Amount::ZERO, Amount::plus);
    if cost.usd_micro > 0 {
        metrics::record_spending(tenant, &cost);
        if job_id.is_call() {
            workloads::record_endpoint_spending(tenant, &cost);
        }
    }
}

/// Counts the end of a run. Child jobs and shadows belong to another job, and a call of the model endpoint is not a job.
pub(crate) fn count_run(job_id: JobId, spec: &JobSpec, end: &JobEnd, took: Duration) {
    if job_id.is_call() {
        workloads::endpoint_call_ended(&spec.tenant, end.status, took);
    } else if !job_id.is_shadow() && !job_id.is_child() {
        metrics::job_ended(&spec.tenant, end.status, end.reason, took);
        let is_summary = matches!(&spec.bundle, Some(BundleRef::Kept { name, .. }) if name == SUMMARY_BUNDLE);
        if spec.conversation.is_some() && !is_summary {
            workloads::turn_run_ended(&spec.tenant, took);
        }
    }
}

fn count_task(job: &JobState, tenant: &TenantId, event: &JobEvent) {
    let (task_id, name) = match event {
        JobEvent::TaskStarted { task_id, .. } => (task_id, "started"),
        JobEvent::TaskRetried { task_id, .. } => (task_id, "restarted"),
        JobEvent::TaskSucceeded { task_id, .. } => (task_id, "succeeded"),
        JobEvent::TaskFailed { task_id, .. } => (task_id, "failed"),
        _ => return,
    };
    let Some((_, node)) = job.node_of(*task_id).filter(|(_, node)| !node.is_relay()) else {
        return;
    };
    if node.parent().is_some() {
        metrics::record_subtask(name);
    }
    if job.job_id.is_call() || job.job_id.is_shadow() {
        return;
    }
    // A table's batches count their own rows. The parent of any other child job counts its first task, but does not see its restarts.
    let kind = match job.table() {
        _ if node.parent().is_some() => Some("subtask"),
        Some(_) => (node.id == ROWS_NODE && !job.has_batches()).then_some("row"),
        None if job.job_id.is_child() => (name == "restarted").then_some("subtask"),
        None => Some("task"),
    };
    if let Some(kind) = kind {
        workloads::record_task(tenant, kind, name);
    }
    let is_new_work = matches!(
        event,
        JobEvent::TaskSucceeded { reused: None, .. } | JobEvent::TaskFailed { .. }
    );
    if let Some(score) = job.tasks.get(task_id).and_then(|task| task.score)
        && is_new_work
        && !job.children.of.contains_key(task_id)
    {
        workloads::record_score(tenant, score);
    }
}

/// Counts a call's decision, expiry or outcome. Approvers' answers are counted by the job service, because most are
/// written while no lead is running.
fn count_call(job: &JobState, event: &JobEvent) {
    let settled = |call_id, state| {
        if let Some(entry) = job.calls.get(call_id) {
            metrics::call_settled(entry.effect, state);
        }
    };
    match event {
        JobEvent::CallDecided { call, .. } => metrics::call_decided(call.decision),
        JobEvent::CallSettled {
            state: CallState::Expired,
            ..
        } => metrics::approval_expired(),
        // A person's resolution is not counted, because the write was already counted as in doubt.
        JobEvent::CallSettled {
            call_id,
            state,
            by: None,
            ..
        } => settled(*call_id, *state),
        JobEvent::TaskFailed {
            reason: ReasonCode::Poison,
            ..
        } => metrics::record_quarantines(1),
        JobEvent::EffectReplayed { call_id, .. } => settled(*call_id, CallState::Replayed),
        _ => {}
    }
}

/// Counts the results in a frame that were based on outdated data. These are proposals to an artifact that has since changed,
/// tasks whose inputs have changed, and work on changed documents.
fn superseded_results(job: &JobState, events: &[JobEvent]) -> u64 {
    let reopened = events.iter().filter_map(|event| match event {
        JobEvent::TaskReopened { task_id, .. } => Some(*task_id),
        _ => None,
    });
    // A frame may hold the ends of thousands of tasks.
    let reopened: BTreeSet<TaskId> = reopened.collect();
    let is_superseded = |event: &&JobEvent| match event {
        JobEvent::ArtifactReviewed { task_id, review } => {
            let task = job.tasks.get(task_id);
            task.is_some_and(|task| has_stale_base(task, review))
        }
        JobEvent::TaskSucceeded { task_id, .. } => {
            let task = job.tasks.get(task_id);
            task.is_some_and(|task| task.outdated) || reopened.contains(task_id)
        }
        JobEvent::InputsChanged { .. } => true,
        _ => false,
    };
    events.iter().filter(is_superseded).count() as u64
}

/// Whether the reviewed work is a proposal that was merged with a newer version of the artifact than the one it was based on.
fn has_stale_base(task: &TaskState, review: &Review) -> bool {
    let mut versions = task.versions.iter().rev();
    let reviewed = versions.find(|version| version.version == review.version);
    let change = reviewed.and_then(|version| version.change.as_ref());
    change.is_some_and(|change| review.merged_with.is_some_and(|newest| newest != change.base))
}

#[cfg(test)]
mod tests;
