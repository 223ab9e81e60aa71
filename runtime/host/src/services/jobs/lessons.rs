//! Query for the lessons that a job and its child jobs learned and used.

use std::collections::BTreeSet;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::knowledge::usage::JobLessons;
use anthill_contracts::ports::knowledge::Knowledge as _;
use anthill_contracts::ports::store::ALL_ROWS;

use super::leads::LeadProcess;
use super::tenant_scope::TenantScope;

/// Number of frames in one read. One response reads at most [`FRAMES_MAX`].
const PAGE_FRAMES: usize = 512;
const FRAMES_MAX: usize = 32 * PAGE_FRAMES;

pub(super) async fn job_lessons(scope: &TenantScope, root: JobId) -> Result<JobLessons, UserError> {
    let job = scope.authorize(root).await?;
    let LeadProcess::Local(shared) = job.leads() else {
        return Ok(JobLessons::default());
    };
    let mut used = BTreeSet::new();
    let note = |event: &JobEvent| {
        if let JobEvent::SignalExposed { receipt, .. } = event {
            let shown = receipt
                .exposures
                .iter()
                .filter(|one| one.kept && one.body.text().is_some());
            used.extend(shown.map(|one| one.signal));
        }
    };
    let (jobs, is_partial) = read_events(scope, root, note).await?;
    let knowledge = shared.node.knowledge();
    // Other nodes may have run the job's children.
    knowledge.catch_up().await?;
    let mut lessons = knowledge.job_lessons(jobs, used).await?;
    lessons.partial = is_partial;
    Ok(lessons)
}

/// Returns the answer that a person gave for a task of the job.
pub(super) async fn correction(
    scope: &TenantScope,
    job_id: JobId,
    task_id: TaskId,
) -> Result<Option<String>, UserError> {
    let job = scope.authorize(job_id).await?;
    // The knowledge actor accepts any task id, even another tenant's.
    let is_own = job
        .tasks_at(ALL_ROWS)
        .await?
        .iter()
        .any(|task| task.task_id == task_id);
    let (true, LeadProcess::Local(shared)) = (is_own, job.leads()) else {
        return Ok(None);
    };
    let knowledge = shared.node.knowledge();
    knowledge.catch_up().await?;
    Ok(knowledge.correction(&job.row().await?.tenant, task_id).await)
}

/// Visits the events of a job and its child jobs. Returns those jobs, and whether some events were left out.
pub(super) async fn read_events(
    scope: &TenantScope,
    root: JobId,
    mut visit: impl FnMut(&JobEvent) + Send,
) -> Result<(BTreeSet<JobId>, bool), UserError> {
    let mut jobs = BTreeSet::from([root]);
    let mut unread = vec![(root, 1)];
    let mut frames_read = 0;
    while frames_read < FRAMES_MAX
        && let Some((job_id, from_seq)) = unread.pop()
    {
        let frames = scope
            .authorize(job_id)
            .await?
            .frames(from_seq, PAGE_FRAMES)
            .await?;
        frames_read += frames.len();
        unread.extend(frames.last().map(|last| (job_id, last.seq + 1)));
        for event in frames.iter().flat_map(|frame| &frame.events) {
            visit(event);
            // A child may not have been created yet.
            if let JobEvent::ChildChanged { child, .. } = event
                && child.seq > 0
                && jobs.insert(child.job_id)
            {
                unread.push((child.job_id, 1));
            }
        }
    }
    Ok((jobs, !unread.is_empty()))
}
