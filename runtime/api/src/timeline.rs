//! The start and end of each step of a job, read from its journal.

use std::collections::HashMap;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::services::JobReads;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of frames that a timeline covers.
const FRAMES_MAX: u64 = 2000;

/// Number of frames that are in memory at once.
pub(crate) const READ_FRAMES: usize = 512;

/// The recorded steps of a job, without those of its child jobs.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Timeline {
    /// The steps, in the order in which they ended.
    pub steps: Vec<StepSpan>,
    /// Whether the job is too long, so that its later steps are missing.
    pub is_partial: bool,
}

/// The time that one step took.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StepSpan {
    /// The task.
    pub task_id: TaskId,
    /// The step.
    pub step_id: StepId,
    /// The model or the tool.
    pub kind: StepKind,
    /// The start of its last try; equal to `ended_at` if that is unknown.
    pub started_at: Timestamp,
    /// The time at which it was recorded.
    pub ended_at: Timestamp,
}

/// Pairs the steps of a journal with the events that started them.
#[derive(Default)]
pub(crate) struct StepTimer {
    steps: HashMap<StepId, Timestamp>,
    /// A write starts when it is sent. A call that the lead answers, such as a delegation, outlives its first reservation.
    calls: HashMap<ToolCallId, Timestamp>,
}

impl StepTimer {
    /// Applies an event that was written at `at`. Returns a span if the event records a step.
    pub(crate) fn apply(&mut self, event: &JobEvent, at: Timestamp) -> Option<StepSpan> {
        match event {
            JobEvent::BudgetReserved { step_id, .. } | JobEvent::StepAsked { step_id, .. } => {
                self.steps.insert(*step_id, at);
            }
            JobEvent::EffectPrepared { call_id, .. } => {
                self.calls.insert(*call_id, at);
            }
            JobEvent::WaitStarted { wait } => {
                self.calls.insert(wait.call_id, at);
            }
            JobEvent::StepRecorded { task_id, step } => {
                let reserved = self.steps.remove(&step.step_id);
                let called = match &step.kind {
                    StepKind::Tool { call_id, .. } => self.calls.remove(call_id),
                    StepKind::Model { .. } => None,
                };
                return Some(StepSpan {
                    task_id: *task_id,
                    step_id: step.step_id,
                    kind: step.kind.clone(),
                    started_at: called.or(reserved).unwrap_or(at).min(at),
                    ended_at: at,
                });
            }
            _ => {}
        }
        None
    }
}

pub(crate) async fn read(jobs: &dyn JobReads, job_id: JobId) -> Result<Timeline, UserError> {
    let mut timeline = Timeline::default();
    let mut timer = StepTimer::default();
    let mut seq = 1;
    loop {
        let frames = jobs.frames(job_id, seq, READ_FRAMES).await?;
        if frames.is_empty() {
            return Ok(timeline);
        }
        for frame in frames {
            if frame.seq > FRAMES_MAX {
                timeline.is_partial = true;
                return Ok(timeline);
            }
            seq = frame.seq + 1;
            let spans = frame
                .events
                .iter()
                .filter_map(|event| timer.apply(event, frame.at));
            timeline.steps.extend(spans);
        }
    }
}
