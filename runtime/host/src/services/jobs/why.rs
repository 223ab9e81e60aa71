//! The `job why` diagnosis. This module gathers facts about a job, on this node or on the one that runs the job. [`reasons`]
//! then derives from those facts why the job is not progressing.
//!
//! A job may have a hundred thousand tasks, so they are read only if relevant, page by page, and only a few are
//! retained.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::WorkSpec;
use anthill_contracts::ports::cluster::Assignment;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::{JobRow, StoreError};
use open_calls::OpenCallReasons;
use reasons::{LeadPresence, StartBlocker, WhyFacts, WhyTaskSummary, waits_for_person};

use super::leads::{self, LeadProcess};
use super::tenant_scope::{TenantScope, VisibleJob};
use super::{JobServiceInner, peers, suspects};

mod open_calls;
mod reasons;

/// Number of tasks in one read. While another process writes, each read may cost a scan of the journal.
const PAGE_ROWS: u64 = 10_000;

/// The timeout for the explanation from a job's owner.
const OWNER_TIMEOUT: Duration = Duration::from_secs(3);

/// Explains why a caller's job is not progressing. Prefers the explanation of the job's owner, if that node responds.
pub(super) async fn explain(scope: &TenantScope, job_id: JobId) -> Result<JobExplanation, UserError> {
    if let LeadProcess::Local(shared) = scope.authorize(job_id).await?.leads()
        && let Some(owner) = shared.remote_owner(job_id).await?
        && shared.cluster.is_responsive(owner)
    {
        let asking = shared.forward(owner, peers::WHY, scope.caller(), &job_id);
        if let Ok(peers::ForwardOutcome::Replied(why)) = tokio::time::timeout(OWNER_TIMEOUT, asking).await {
            return why;
        }
    }
    explain_locally(scope, job_id).await
}

/// Explains a job using only this process's information.
pub(super) async fn explain_locally(scope: &TenantScope, job_id: JobId) -> Result<JobExplanation, UserError> {
    let mut job = scope.row(job_id).await?;
    let visible = scope.authorize(job_id).await?;
    let leads = visible.leads();
    let mut lead = lead_presence(scope, leads, &job).await?;
    if matches!(lead, LeadPresence::Absent(_)) && !job.status.is_terminal() {
        // Read again: since the first read, the run may have ended and recorded how, or another may have started.
        job = visible.row().await?;
        lead = lead_presence(scope, leads, &job).await?;
    }
    let clock = match leads {
        LeadProcess::Local(shared) => &shared.clock,
        LeadProcess::External(_, clock) => clock,
    };
    let open = OpenCallReasons::read(&visible, &job).await?;
    let mut facts = WhyFacts {
        now: clock.now(),
        caller: scope.caller().tenant.clone(),
        job,
        lead,
        calls: open.reasons,
        gate_status: None,
        tasks: WhyTaskSummary::default(),
        plan: Plan::default(),
        workers_max: 0,
        delays: BTreeMap::new(),
    };
    if matches!(facts.lead, LeadPresence::Running) || facts.job.reason.is_some_and(waits_for_person) {
        facts.tasks = summarize_tasks(&visible, &open.tasks).await?;
        facts.plan = visible.plan().await?;
        facts.workers_max = workers_max(&visible).await?;
    }
    if let LeadProcess::Local(shared) = leads {
        facts.gate_status = shared.node.gate_status(&facts.job);
        let requests = facts.gate_status.iter().flat_map(|outlook| &outlook.requests);
        let models = requests.map(|request| &request.model);
        let delays = models.filter_map(|model| Some((model.clone(), shared.node.delay(model)?)));
        facts.delays = delays.collect();
    }
    Ok(facts.explain())
}

/// Determines whether a job has a lead.
async fn lead_presence(
    scope: &TenantScope,
    leads: &LeadProcess,
    job: &JobRow,
) -> Result<LeadPresence, UserError> {
    let LeadProcess::Local(shared) = leads else {
        let is_led = scope.view(job.job_id).await?.is_led;
        return Ok(if is_led {
            LeadPresence::Running
        } else {
            LeadPresence::Absent(None)
        });
    };
    if shared.node.is_leading(job.job_id) {
        return Ok(LeadPresence::Running);
    }
    if shared.is_due(job)
        && let Some(row) = leads::active_assignments(shared, vec![job.job_id]).await?.pop()
    {
        return Ok(LeadPresence::Pending(
            start_blocker(shared, row, scope.caller()).await?,
        ));
    }
    let problem = leads.unrecorded_end(job.job_id).and_then(|end| end.problem);
    // Only the machine's owner sees the details of a local fault.
    Ok(LeadPresence::Absent(if scope.caller().is_owner {
        problem
    } else {
        problem.map(UserError::for_callers)
    }))
}

/// Determines why a due job has not started yet.
async fn start_blocker(
    inner: &JobServiceInner,
    row: Assignment,
    caller: &Caller,
) -> Result<StartBlocker, UserError> {
    let cluster = &inner.cluster;
    let tenant = &row.tenant;
    if row.owner.is_some_and(|owner| owner != cluster.node_id()) {
        return Ok(StartBlocker::OwnerUnresponsive);
    }
    let (markers, needs) = row.needs.into_iter().partition(|need| suspects::is_marker(need));
    let lacking = inner.needs_missing_in_cluster(&needs).await?;
    if !lacking.is_empty() {
        return Ok(StartBlocker::MissingResources(peers::format_needs(
            &lacking, caller,
        )));
    }
    if !inner.crash_loop.offers().is_superset(&markers) {
        return Ok(if cluster.is_shared() {
            StartBlocker::Trial
        } else {
            StartBlocker::Suspected
        });
    }
    if let Some(most) = inner.admission.jobs_max(tenant) {
        let owned = cluster.coordinator().owned().await?;
        let others = owned
            .iter()
            .filter(|other| other.tenant == *tenant && other.job_id != row.job_id && !other.job_id.is_call());
        let jobs = others.count();
        if jobs >= most {
            return Ok(StartBlocker::TenantLimit(jobs));
        }
    }
    Ok(if cluster.is_shared() {
        StartBlocker::Unclaimed
    } else {
        StartBlocker::NodeBusy
    })
}

/// Summarizes a job's tasks. `blocked` contains the tasks with a call that waits for a person.
async fn summarize_tasks(job: &VisibleJob, blocked: &BTreeSet<TaskId>) -> Result<WhyTaskSummary, StoreError> {
    let mut seen = WhyTaskSummary::default();
    let mut from = 0;
    loop {
        let page = job.tasks_at(from..from + PAGE_ROWS).await?;
        let is_last = (page.len() as u64) < PAGE_ROWS;
        for task in page {
            if blocked.contains(&task.task_id) && !task.status.is_terminal() {
                seen.add_parked(task);
            } else {
                seen.add_task(task);
            }
        }
        if is_last {
            return Ok(seen);
        }
        from += PAGE_ROWS;
    }
}

/// Returns the job's limit on concurrent agents.
async fn workers_max(job: &VisibleJob) -> Result<u64, StoreError> {
    let spec = job.spec().await?;
    let most = spec.map_or_else(|| WorkSpec::default().workers_max, |spec| spec.work.workers_max);
    Ok(u64::from(most))
}
