//! The oracle: checks invariants from outside the state machines, against the durable journal and what was acknowledged
//! to others.
//!
//! It decodes every durable frame from bytes and maintains its own state. It does not use the lead's state, so it also
//! finds bugs that the lead shares with its self-check.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, JobId, StepId, TaskId};
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::NodeState;
use anthill_contracts::job::step::StepRecord;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::JobStatus;
use anthill_store::decode_events;
use anthill_store::journal::{GENESIS, frame_hash};
use anthill_supervisors::lead::budgeted_job::BudgetedJob;
use anthill_supervisors::lead::machine::PersonAnswer;

use crate::attempts::Attempts;
use crate::budgets::Books;
use crate::questions::Questions;
use crate::receipts::Receipts;
use crate::store::{SimStore, Stored, Write};

/// An invariant that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Breach {
    /// Its name, as the list of invariants has it.
    pub(crate) invariant: &'static str,
    /// What was seen.
    pub(crate) detail: String,
}

impl Breach {
    /// A violation.
    pub(crate) fn new(invariant: &'static str, detail: impl Into<String>) -> Self {
        Self {
            invariant,
            detail: detail.into(),
        }
    }
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}

/// Fails with the name of the invariant unless the condition holds.
pub(crate) fn ensure(
    holds: bool,
    invariant: &'static str,
    detail: impl FnOnce() -> String,
) -> Result<(), Breach> {
    if holds {
        Ok(())
    } else {
        Err(Breach::new(invariant, detail()))
    }
}

/// Something that somebody outside was told, and may rely on for ever.
#[derive(Debug, Clone)]
pub(crate) enum Promise {
    /// A lease with this epoch was granted.
    Lease(u64),
    /// A frame was acknowledged.
    Frame { seq: u64, hash: Digest },
    /// An agent was told that its reservation is durable.
    Granted(StepId),
    /// An agent was told that it may ask its model for a step, and has now done so this often.
    Asked(StepId, u32),
    /// An agent was told that its step with this answer is durable.
    Recorded(StepId, Digest),
    /// A call has reached the outside; its intent must be on record.
    Called(StepId),
    /// The job's end was shown.
    Ended(JobStatus, Option<Digest>),
    /// A person was told that an answer is taken in.
    Answered(PersonAnswer),
}

/// The durable journal, and what it means.
#[derive(Debug)]
pub(crate) struct Truth {
    /// The fold, made frame by frame with the production code.
    pub(crate) fold: BudgetedJob,
    /// Reservations and costs, in books of our own.
    pub(crate) books: Books,
    /// What agents were shown, and how that was credited.
    pub(crate) receipts: Receipts,
    /// How attempts end, and what follows.
    pub(crate) attempts: Attempts,
    /// What people were asked, and what they have answered.
    pub(crate) questions: Questions,
    hashes: Vec<Digest>,
    owner: u64,
    lead_epoch: u64,
    answers: BTreeMap<StepId, Digest>,
    steps: BTreeMap<TaskId, u32>,
    chains: BTreeMap<ArtifactId, (TaskId, u32, Digest)>,
    ended: BTreeMap<TaskId, Option<Digest>>,
    /// Whether the frame under way may try again what could not be read.
    may_retry: bool,
    /// Tasks whose work somebody has called wrong.
    pub(crate) called_wrong: BTreeSet<TaskId>,
    promises: Vec<Promise>,
}

impl Truth {
    /// Nothing has happened.
    pub(crate) fn new(job_id: JobId) -> Self {
        Self {
            fold: BudgetedJob::new(job_id),
            books: Books::default(),
            receipts: Receipts::default(),
            attempts: Attempts::default(),
            questions: Questions::default(),
            hashes: Vec::new(),
            owner: 0,
            lead_epoch: 0,
            answers: BTreeMap::new(),
            steps: BTreeMap::new(),
            chains: BTreeMap::new(),
            ended: BTreeMap::new(),
            may_retry: false,
            called_wrong: BTreeSet::new(),
            promises: Vec::new(),
        }
    }

    /// Number of the last durable frame.
    pub(crate) fn last_seq(&self) -> u64 {
        self.hashes.len() as u64
    }

    /// Hash of the last durable frame.
    pub(crate) fn head(&self) -> Digest {
        self.hashes.last().copied().unwrap_or(GENESIS)
    }

    fn hash_of(&self, seq: u64) -> Option<Digest> {
        let position = usize::try_from(seq).ok()?.checked_sub(1)?;
        self.hashes.get(position).copied()
    }

    /// Remembers a promise.
    pub(crate) fn promise(&mut self, promise: Promise) {
        self.promises.push(promise);
    }

    /// Whether a promise is kept by what is durable.
    pub(crate) fn keeps(&self, promise: &Promise) -> Result<(), Breach> {
        let kept = match promise {
            Promise::Lease(epoch) => self.owner >= *epoch,
            Promise::Frame { seq, hash } => self.hash_of(*seq) == Some(*hash),
            Promise::Granted(step_id) => self.books.was_reserved(*step_id),
            Promise::Asked(step_id, times) => self.books.times_asked(*step_id) >= *times,
            Promise::Recorded(step_id, answer) => self.answers.get(step_id) == Some(answer),
            Promise::Called(step_id) => {
                return ensure(self.books.was_reserved(*step_id), "I3 intent first", || {
                    format!("{step_id} reached the outside and is not on record")
                });
            }
            Promise::Ended(status, output) => self.fold.status == *status && self.fold.output == *output,
            Promise::Answered(answer) => self.questions.holds(answer),
        };
        ensure(kept, "I2 durable ack", || {
            format!("{promise:?} was acknowledged and is not in the journal")
        })
    }

    /// Checks every promise that was made since the last time. What is durable stays, so once is enough.
    pub(crate) fn keeps_all(&mut self) -> Result<(), Breach> {
        let promises = std::mem::take(&mut self.promises);
        promises.iter().try_for_each(|promise| self.keeps(promise))
    }

    /// Takes in what became durable.
    pub(crate) fn take(&mut self, writes: &[Write], store: &SimStore) -> Result<(), Breach> {
        for write in writes {
            match write {
                Write::Grant { epoch } => {
                    ensure(*epoch > self.owner, "I6 one owner per epoch", || {
                        format!("{epoch} was granted twice")
                    })?;
                    self.owner = *epoch;
                }
                Write::Frame(frame, _) => self.take_frame(frame, store)?,
            }
        }
        Ok(())
    }

    fn take_frame(&mut self, frame: &Stored, store: &SimStore) -> Result<(), Breach> {
        let header = &frame.header;
        let owner = self.owner;
        ensure(header.epoch == owner, "I7 fence", || {
            format!(
                "frame {} of epoch {} was written under epoch {owner}",
                header.seq, header.epoch
            )
        })?;
        ensure(header.seq == self.last_seq() + 1, "I11 audit", || {
            format!("frame {} leaves a gap", header.seq)
        })?;
        ensure(
            frame_hash(self.head(), header, &frame.body) == frame.hash,
            "I11 audit",
            || format!("the chain breaks at frame {}", header.seq),
        )?;
        self.hashes.push(frame.hash);
        let events =
            decode_events(&frame.body).map_err(|error| Breach::new("I11 audit", error.to_string()))?;
        self.may_retry = self.fold.retry_due;
        for event in &events {
            self.before(event, header.epoch, store)?;
            self.receipts.before(event, &self.fold)?;
            self.attempts.before(event, &self.fold, header.epoch)?;
            self.questions
                .before(event, &self.fold, header.at, &mut self.attempts.met)?;
            self.books.take(event, &self.fold)?;
            self.fold.apply(event);
            if matches!(
                event,
                JobEvent::NodeExpanded { .. } | JobEvent::NodeSkipped { .. }
            ) {
                // What is on the list again begins again.
                let fold = &self.fold;
                let has_ended = |task_id: &TaskId| {
                    fold.tasks
                        .get(task_id)
                        .is_some_and(|task| task.status.is_terminal())
                };
                self.ended.retain(|task_id, _| has_ended(task_id));
            }
        }
        self.fold
            .check()
            .map_err(|flaw| Breach::new("I11 audit", format!("the fold is unsound: {flaw}")))
    }

    /// Whether an event may happen in the state before it.
    fn before(&mut self, event: &JobEvent, epoch: u64, store: &SimStore) -> Result<(), Breach> {
        ensure(!self.fold.status.is_terminal(), "I10 one end", || {
            format!("{} follows the end of the job", event.kind())
        })?;
        match event {
            JobEvent::LeadChanged { epoch: named, .. } => {
                ensure(
                    *named == epoch && epoch > self.lead_epoch,
                    "I6 one owner per epoch",
                    || format!("lead {named} follows lead {} in epoch {epoch}", self.lead_epoch),
                )?;
                self.lead_epoch = *named;
            }
            JobEvent::TaskStarted { task_id, .. } => self.may_begin(*task_id)?,
            JobEvent::BudgetReleased { task_id, step_id } => self.gives_back(epoch, *task_id, *step_id)?,
            JobEvent::StepRecorded { task_id, step } => self.on_step(*task_id, step, store)?,
            JobEvent::ArtifactPosted { task_id, version } => self.on_version(*task_id, version, store)?,
            JobEvent::ArtifactReviewed { task_id, .. } => self.is_open(*task_id)?,
            JobEvent::TaskRetried {
                task_id,
                reason: Some(_),
                ..
            }
            | JobEvent::TaskEscalated { task_id, .. } => {
                self.is_open(*task_id)?;
                self.holds_nothing_for(*task_id, "begins afresh")?;
            }
            JobEvent::TaskSucceeded { task_id, output, .. } => {
                // A part that a document no longer has ends without having begun.
                if output.is_some() {
                    self.may_begin(*task_id)?;
                }
                self.end(*task_id, *output)?;
                self.holds_nothing_for(*task_id, "succeeded")?;
            }
            JobEvent::TaskFailed { task_id, .. } | JobEvent::TaskCancelled { task_id, .. } => {
                self.end(*task_id, None)?;
            }
            JobEvent::TaskReopened { task_id, .. } => self.reopen(*task_id)?,
            JobEvent::JobPaused {
                reason: ReasonCode::DocumentsUnread,
                partial,
                ..
            } => {
                ensure(
                    (0..self.fold.nodes.len()).all(|node| self.is_sound(node)),
                    "I10 DAG",
                    || "the job ended in part over a node that did not end well".to_owned(),
                )?;
                self.all_ended()?;
                self.stands_on_what_is_there()?;
                ensure(
                    !self.fold.unread().is_empty() && partial.is_some(),
                    "I15 nothing lost",
                    || "the job ended in part and misses nothing, or has nothing to show".to_owned(),
                )?;
            }
            JobEvent::JobSucceeded { .. } => {
                let unread = self.fold.unread();
                ensure(unread.is_empty(), "I15 nothing lost", || {
                    format!("the job succeeded without {unread:?}")
                })?;
                self.stands_on_what_is_there()?;
                ensure(
                    (0..self.fold.nodes.len()).all(|node| self.is_sound(node)),
                    "I10 DAG",
                    || "the job succeeded over a node that did not".to_owned(),
                )?;
                self.all_ended()?;
            }
            JobEvent::JobFailed { .. } | JobEvent::JobCancelled { .. } => self.all_ended()?,
            _ => {}
        }
        Ok(())
    }

    /// What is set aside for a model that was asked comes back only where its agent has said how that ended.
    fn gives_back(&self, epoch: u64, task_id: TaskId, step_id: StepId) -> Result<(), Breach> {
        let is_known = !self.books.is_open(step_id) || self.attempts.has_failed(epoch, task_id);
        ensure(is_known, "I8 budget", || {
            format!("{step_id} gives back what its model may have cost")
        })
    }

    fn is_open(&self, task_id: TaskId) -> Result<(), Breach> {
        ensure(!self.ended.contains_key(&task_id), "I1 single outcome", || {
            format!("{task_id} goes on after its end")
        })
    }

    fn end(&mut self, task_id: TaskId, output: Option<Digest>) -> Result<(), Breach> {
        self.is_open(task_id)?;
        self.ended.insert(task_id, output);
        Ok(())
    }

    /// A task begins anew only where somebody wants it tried again, where what it builds on has changed, or where its
    /// document has.
    fn reopen(&mut self, task_id: TaskId) -> Result<(), Breach> {
        let task = self.fold.tasks.get(&task_id);
        let is_outdated = task.is_some_and(|task| task.outdated);
        let is_aside = task
            .and_then(|task| task.path())
            .is_some_and(|path| self.fold.set_aside.contains(path));
        // After a failure a planner may change its plan.
        let is_planning = task_id == TaskId::planning(self.fold.job_id);
        ensure(
            self.may_retry || is_outdated || is_aside || is_planning || self.called_wrong.contains(&task_id),
            "I1 single outcome",
            || format!("{task_id} begins anew for no reason"),
        )?;
        self.holds_nothing_for(task_id, "begins anew")?;
        self.ended.remove(&task_id);
        Ok(())
    }

    fn holds_nothing_for(&self, task_id: TaskId, does: &str) -> Result<(), Breach> {
        ensure(!self.books.holds_for(task_id), "I8 budget", || {
            format!("{task_id} {does} and still has money set aside")
        })
    }

    /// No result is built on work that no longer counts.
    fn stands_on_what_is_there(&self) -> Result<(), Breach> {
        let outdated = self.fold.nodes.iter().position(NodeState::is_outdated);
        ensure(outdated.is_none(), "I15 nothing lost", || {
            format!("the result is built on what node {outdated:?} no longer stands on")
        })
    }

    fn all_ended(&self) -> Result<(), Breach> {
        let open = self
            .fold
            .tasks
            .iter()
            .find(|(_, task)| !task.status.is_terminal());
        ensure(open.is_none(), "I10 DAG", || {
            format!("the job ended and {open:?} did not")
        })
    }

    /// A task begins only on ground that stands.
    fn may_begin(&self, task_id: TaskId) -> Result<(), Breach> {
        self.is_open(task_id)?;
        let Some((node, _)) = self.fold.node_of(task_id) else {
            return Ok(());
        };
        ensure(
            self.deps(node).iter().all(|dep| self.is_sound(*dep)),
            "I10 DAG",
            || format!("{task_id} began before what it needs had succeeded"),
        )
    }

    fn deps(&self, node: usize) -> Vec<usize> {
        let node = self.fold.plan.as_ref().and_then(|plan| plan.nodes.get(node));
        let deps = node.map_or_default(|node| node.deps.as_slice());
        deps.iter().filter_map(|dep| self.fold.node_index(dep)).collect()
    }

    fn is_sound(&self, index: usize) -> bool {
        let node = self.fold.plan.as_ref().and_then(|plan| plan.nodes.get(index));
        let (Some(node), Some(state)) = (node, self.fold.nodes.get(index)) else {
            return false;
        };
        let own = state.failed == 0 || (node.optional && state.succeeded > 0);
        state.is_dropped()
            || own && state.is_complete() && self.deps(index).iter().all(|dep| self.is_sound(*dep))
    }

    fn on_step(&mut self, task_id: TaskId, step: &StepRecord, store: &SimStore) -> Result<(), Breach> {
        self.is_open(task_id)?;
        let next = self.steps.entry(task_id).or_default();
        let fits = step.seq == *next && step.step_id == StepId::derive(task_id, step.seq);
        *next += 1;
        ensure(fits, "I11 audit", || {
            format!("step {} of {task_id} is out of order", step.seq)
        })?;
        for body in [step.request, step.answer] {
            ensure(store.blob(body).is_some(), "I2 durable ack", || {
                format!("{body} of {} is gone", step.step_id)
            })?;
        }
        let earlier = self.answers.insert(step.step_id, step.answer);
        ensure(earlier.is_none(), "I11 audit", || {
            format!("{} is recorded twice", step.step_id)
        })
    }

    fn on_version(
        &mut self,
        task_id: TaskId,
        version: &ArtifactVersion,
        store: &SimStore,
    ) -> Result<(), Breach> {
        self.is_open(task_id)?;
        let before = self.chains.get(&version.artifact_id);
        let (owner, number, parent) = match before {
            None => (task_id, 0, None),
            Some((owner, number, body)) => (*owner, *number, Some(*body)),
        };
        let fits = version.owner == owner
            && owner == task_id
            && version.version == number + 1
            && version.parent == parent
            && store.blob(version.body).is_some();
        ensure(fits, "I9 artifacts", || {
            let has_body = store.blob(version.body).is_some();
            format!(
                "version {} does not follow {before:?}; its body is kept: {has_body}",
                version.version
            )
        })?;
        self.chains
            .insert(version.artifact_id, (owner, version.version, version.body));
        Ok(())
    }

    /// Whether a job that cannot fail for want of anything did so.
    pub(crate) fn failure(&self) -> Option<ReasonCode> {
        self.fold.reason.filter(|_| self.fold.status == JobStatus::Failed)
    }
}
