//! What is counted of a job as its journal grows: money, the work of models from lists, decisions on calls and their
//! outcomes, and work on what was not the newest any more.
//!
//! All of it is read from the events that are written, so that the figures agree with the journal, and a step that a later lead
//! reads back is counted once.

use std::collections::BTreeSet;

use anthill_bundle::roles::Roles;
use anthill_contracts::id::{JobId, TaskId, TenantId};
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::trouble::{Trouble, is_clean};
use anthill_contracts::labels;
use anthill_contracts::ports::tool::ToolSpec;
use anthill_otp::child_spec::{ChildKind, Strategy};
use anthill_otp::metrics as otp_metrics;
use tracing::warn;

use crate::lead::machine::{Lead, tier_end};
use crate::metrics;

/// Has everything that a run may count begin at 0. Its tenant, its bundle and its models may be new to the process.
pub(crate) fn begin(spec: &JobSpec, roles: &Roles, tools: &[ToolSpec]) {
    metrics::tenant_known(&labels::TENANTS.of(spec.tenant.as_str()));
    let roles = &roles.bundle().roles;
    for (name, role) in roles {
        let tiers = spec.models_of(Some(role)).len().max(1);
        metrics::role_known(&spec.tenant, name, tiers);
    }
    for tool in tools {
        anthill_actors::metrics::tool_known(&labels::TOOLS.of_tenant(&spec.tenant, &tool.name));
    }
    for model in spec.models(roles.values()) {
        anthill_knowledge::metrics::provider_known(model.provider());
    }
}

/// Counts what the next frame tells of a job that has taken its events in.
pub(super) fn count(job: &JobState, events: &[JobEvent]) {
    let Some(spec) = &job.spec else { return };
    for (role, tier, outcome) in events.iter().filter_map(|event| tier_end(job, event)) {
        metrics::tier_ended(&spec.tenant, role, tier, outcome);
    }
    for event in events {
        count_call(job, event);
        count_subtask(job, event);
        if matches!(event, JobEvent::JobSucceeded { .. })
            && !job.job_id.is_child()
            && !job.job_id.is_shadow()
            && !is_clean(job.status, job.trouble().as_deref(), job.calls.counts())
        {
            metrics::unclean_job(&spec.tenant);
        }
    }
    count_spending(&spec.tenant, events);
    let results = superseded(job, events);
    if results > 0 {
        metrics::superseded(&spec.tenant, results);
    }
}

/// Counts and logs the restarts of agents in a frame.
pub(super) fn count_restarts(lead: &Lead, events: &[JobEvent]) {
    let job = lead.job();
    for event in events {
        let JobEvent::TaskRetried { task_id, detail, .. } = event else {
            continue;
        };
        let supervision = job
            .parent_of(*task_id)
            .and_then(|parent| lead.supervision_by(parent));
        let strategy = supervision.unwrap_or_default().strategy.as_str();
        otp_metrics::restarted(strategy, otp_metrics::AGENT);
        let task = job.node_of(*task_id).map(|(_, node)| node.id.as_str());
        let cause = Trouble::message(detail);
        warn!(job_id = %job.job_id, %task_id, task, strategy, cause, "restarting an agent");
    }
}

/// Counts and logs a restart of a job's blackboard.
pub(super) fn blackboard_restarted(job_id: JobId, cause: &str) {
    let kind = ChildKind::Worker.label();
    otp_metrics::crashed(kind);
    otp_metrics::restarted(Strategy::OneForOne.label(), kind);
    warn!(%job_id, cause, "restarting the blackboard");
}

/// Counts what the steps of a frame have cost.
pub(crate) fn count_spending(tenant: &TenantId, events: &[JobEvent]) {
    let costs = events.iter().filter_map(|event| match event {
        JobEvent::StepRecorded { step, .. } => Some(step.cost),
        JobEvent::StepLost { cost, .. } => Some(*cost),
        _ => None,
    });
    let cost = costs.fold(Amount::ZERO, Amount::plus);
    if cost.usd_micro > 0 {
        metrics::spent(tenant, &cost);
    }
}

fn count_subtask(job: &JobState, event: &JobEvent) {
    let (task_id, name) = match event {
        JobEvent::TaskStarted { task_id, .. } => (task_id, "started"),
        JobEvent::TaskRetried { task_id, .. } => (task_id, "restarted"),
        JobEvent::TaskSucceeded { task_id, .. } => (task_id, "succeeded"),
        JobEvent::TaskFailed { task_id, .. } => (task_id, "failed"),
        _ => return,
    };
    if job
        .node_of(*task_id)
        .is_some_and(|(_, node)| node.parent().is_some() && !node.is_relay())
    {
        metrics::subtask(name);
    }
}

/// Counts a decision on a call, its expiry, or its outcome. The job service counts approvers' answers, most of which are written
/// while no lead runs.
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
        // A resolution is no second outcome: the write was counted as in doubt.
        JobEvent::CallSettled {
            call_id,
            state,
            by: None,
            ..
        } => settled(*call_id, *state),
        JobEvent::TaskFailed {
            reason: ReasonCode::Poison,
            ..
        } => metrics::quarantined(1),
        JobEvent::EffectReplayed { call_id, .. } => settled(*call_id, CallState::Replayed),
        _ => {}
    }
}

/// How many agents have finished on something that had given way to a newer version: a proposal to an artifact that others have
/// changed meanwhile, a task whose ground is another one by now, or work on documents that have changed.
fn superseded(job: &JobState, events: &[JobEvent]) -> u64 {
    let reopened = events.iter().filter_map(|event| match event {
        JobEvent::TaskReopened { task_id, .. } => Some(*task_id),
        _ => None,
    });
    // A frame may hold the ends of thousands of tasks.
    let reopened: BTreeSet<TaskId> = reopened.collect();
    let is_superseded = |event: &&JobEvent| match event {
        JobEvent::ArtifactReviewed { task_id, review } => {
            let task = job.tasks.get(task_id);
            task.is_some_and(|task| is_behind(task, review))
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

/// Whether what was reviewed is a proposal to an older version than the one that it was merged with.
fn is_behind(task: &TaskState, review: &Review) -> bool {
    let mut versions = task.versions.iter().rev();
    let reviewed = versions.find(|version| version.version == review.version);
    let change = reviewed.and_then(|version| version.change.as_ref());
    change.is_some_and(|change| review.merged_with.is_some_and(|newest| newest != change.base))
}

#[cfg(test)]
mod tests;
