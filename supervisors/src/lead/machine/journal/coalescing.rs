//! The two stretches of a job in which several stages share one frame, because nothing that they do leaves the node.
//!
//! The **opening** of a new job without inputs lasts until its first model call. The job pins its knowledge, makes its plan and
//! recalls signals without waiting for a frame. All of that follows from the job's spec and from receipts that the knowledge actor
//! returns again, so a lead that crashes meanwhile arrives at the same tasks. Listed inputs could change in between.
//!
//! The **end of a turn** takes the model's last reply, the posted answer and its built-in checks in one frame.
//!
//! The shell's flush timer limits how long either stretch stays unwritten.

use std::sync::Arc;

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_contracts::digest::Blob;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_contracts::job::bundle::CheckSpec;

use super::buffer::DeferredAction;
use crate::lead::machine::messages::LeadAction;
use crate::lead::machine::{Lead, MutantConfig};

/// A job with more unwritten events than this has left its opening.
const OPENING_EVENTS_MAX: usize = 32;

impl<B: MutantConfig> Lead<B> {
    /// Starts the opening of a job that this lead has just submitted, if it has one.
    pub(crate) fn begin_opening(&mut self) {
        let job = &self.journal.job;
        self.journal.outbox.is_opening = job.spec.as_ref().is_some_and(|spec| spec.inputs.is_empty())
            && job.table().is_none()
            && !job.has_workspace()
            && !job.job_id.is_child();
    }

    /// During the opening, makes the actions that only prepare work ready, and defers the start of any other agent.
    pub(super) fn run_ahead(&mut self) {
        if !self.journal.outbox.is_opening {
            return;
        }
        let deferred = std::mem::take(&mut self.journal.outbox.deferred);
        let (mut ready, mut deferred): (Vec<_>, Vec<_>) = deferred
            .into_iter()
            .partition(|action| self.only_prepares(action));
        let earlier = std::mem::take(&mut self.journal.outbox.ready);
        let is_held = |action: &DeferredAction| {
            matches!(action, DeferredAction::Start(_)) && !self.only_prepares(action)
        };
        let (held, earlier): (Vec<_>, Vec<_>) = earlier.into_iter().partition(is_held);
        deferred.extend(held);
        ready.splice(..0, earlier);
        self.journal.outbox.ready = ready;
        self.journal.outbox.deferred = deferred;
    }

    /// Lets the events of the opening wait, or ends the opening if something needs them.
    pub(super) fn postpone_opening(&mut self) {
        // A client is waiting for a job's first frame. A turn's client has its acknowledgement already, and the conversation can wait.
        let is_awaited = self.journal.seq == 0 && !self.is_turn();
        let outbox = &mut self.journal.outbox;
        outbox.is_opening &= outbox.deferred.is_empty() && outbox.events.len() <= OPENING_EVENTS_MAX;
        if outbox.is_opening && !is_awaited {
            outbox.postpone();
        }
    }

    fn only_prepares(&self, action: &DeferredAction) -> bool {
        match action {
            DeferredAction::Ready(
                LeadAction::ListInputs | LeadAction::PinSnapshot { .. } | LeadAction::ArmWallTimer { .. },
            )
            | DeferredAction::MakePlan
            | DeferredAction::Recall(..) => true,
            DeferredAction::LookUpMemo(task_id) => self.has_no_dependencies(*task_id),
            // An agent that runs a model sends nothing before its request is journaled.
            DeferredAction::Start(key) => {
                key.kind == AgentKind::Worker
                    && self.runs_model(key.task_id)
                    && self.has_no_dependencies(key.task_id)
            }
            _ => false,
        }
    }

    fn has_no_dependencies(&self, task_id: TaskId) -> bool {
        self.journal
            .job
            .node_of(task_id)
            .is_some_and(|(_, node)| node.deps.is_empty())
    }

    fn is_turn(&self) -> bool {
        self.journal
            .job
            .spec
            .as_ref()
            .is_some_and(|spec| spec.conversation.is_some())
    }

    /// Whether an agent's last step may wait for its answer and the review: the agent writes a turn's reply, which needs only
    /// built-in checks, and nothing else requires a frame.
    pub(crate) fn may_end_in_one_frame(&self, key: AgentKey) -> bool {
        let job = &self.journal.job;
        self.journal.outbox.can_wait()
            && self.writes_reply(key)
            && !job.has_workspace()
            && job
                .spec
                .as_ref()
                .is_some_and(|spec| spec.inputs.is_empty() && !spec.review.opinion)
            && self.role_of(key.task_id).is_some_and(|role| {
                role.is_model()
                    && !role
                        .spec
                        .checks
                        .iter()
                        .any(|check| matches!(check, CheckSpec::Program(_)))
            })
    }

    /// Starts the critic of an answer that was just posted, without waiting for a frame.
    pub(crate) fn review_ahead(&mut self) {
        let outbox = &mut self.journal.outbox;
        let is_critic = |action: &mut DeferredAction| matches!(action, DeferredAction::Start(key) if key.kind == AgentKind::Critic);
        if let Some(start) = outbox.deferred.pop_if(is_critic) {
            outbox.ready.push(start);
            outbox.postpone();
        }
    }

    /// Returns a task's newest version with its content, if that is not in a frame yet.
    pub(crate) fn unstored_work(&self, task_id: TaskId) -> Option<(Arc<ArtifactVersion>, Blob)> {
        let outbox = &self.journal.outbox;
        let version = self
            .journal
            .job
            .tasks
            .get(&task_id)?
            .versions
            .last()
            .filter(|_| outbox.patient > 0)?;
        let body = outbox.blobs.iter().rfind(|blob| blob.digest() == version.body)?;
        Some((Arc::clone(version), body.clone()))
    }
}
