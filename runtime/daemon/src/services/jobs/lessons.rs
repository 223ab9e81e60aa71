//! Finds the lessons that a job and its child jobs have learned and used.

use std::collections::BTreeSet;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::knowledge::usage::JobLessons;

use super::leads::Leads;
use super::wall::Wall;

/// The frames that are read at once, and for one answer.
const PAGE_FRAMES: usize = 512;
const FRAMES_MAX: usize = 32 * PAGE_FRAMES;

pub(super) async fn of_job(wall: &Wall, root: JobId) -> Result<JobLessons, UserError> {
    let job = wall.pass(root).await?;
    let Leads::Own(shared) = job.leads() else {
        return Ok(JobLessons::default());
    };
    let mut jobs = BTreeSet::from([root]);
    let mut used = BTreeSet::new();
    let mut unread = vec![(root, 1)];
    let mut frames_read = 0;
    while frames_read < FRAMES_MAX
        && let Some((job_id, from_seq)) = unread.pop()
    {
        let frames = wall.pass(job_id).await?.frames(from_seq, PAGE_FRAMES).await?;
        frames_read += frames.len();
        unread.extend(frames.last().map(|last| (job_id, last.seq + 1)));
        for event in frames.iter().flat_map(|frame| &frame.events) {
            match event {
                JobEvent::SignalExposed { receipt, .. } => {
                    let shown = receipt
                        .exposures
                        .iter()
                        .filter(|one| one.kept && one.body.text().is_some());
                    used.extend(shown.map(|one| one.signal));
                }
                // A child may not have been created yet.
                JobEvent::ChildChanged { child, .. } if child.seq > 0 && jobs.insert(child.job_id) => {
                    unread.push((child.job_id, 1));
                }
                _ => {}
            }
        }
    }
    let knowledge = shared.node.knowledge();
    // Other nodes may have run its children.
    knowledge.catch_up().await?;
    let mut lessons = knowledge.lessons_of(jobs, used).await?;
    lessons.partial = !unread.is_empty();
    Ok(lessons)
}
