//! The journal of a plain call, which has three frames unless a try fails.

use std::sync::Arc;
use std::time::Duration;

use anthill_actors::step_agent::POST_ARTIFACT;
use anthill_actors::step_agent::plain_call::CallJournal;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ArtifactId, JobId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::protocol::AskReply;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::JobState;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::model::StopReason;
use anthill_contracts::ports::store::{Append, Store};
use futures::future::BoxFuture;

use crate::lead::journal::append_with_retry;
use crate::lead::shell::{LeadServices, frame_metrics};
use crate::metrics;
use crate::watch::{JobEnd, JobProgress};

/// The name of the plan's only node and of its role.
pub(super) const NODE: &str = "call";

/// The name and the contract of the job's result.
const TEXT: &str = "text";

/// Maximum length of a failure's detail.
const DETAIL_CHARS_MAX: usize = 2000;

pub(super) struct PlainCallJournal {
    pub(super) job_id: JobId,
    pub(super) task_id: TaskId,
    pub(super) spec: Arc<JobSpec>,
    pub(super) progress: JobProgress,
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    started_at: Duration,
    epoch: u64,
    seq: u64,
    events: Vec<JobEvent>,
    blobs: Vec<Blob>,
}

impl CallJournal for PlainCallJournal {
    fn add(&mut self, event: JobEvent, bodies: Vec<Blob>) {
        self.events.push(event);
        self.blobs.extend(bodies);
    }

    fn flush(&mut self) -> BoxFuture<'_, Result<(), UserError>> {
        Box::pin(async {
            frame_metrics::count_spending(self.job_id, &self.spec.tenant, &self.events);
            self.seq += 1;
            let append = Append {
                job_id: self.job_id,
                epoch: self.epoch,
                seq: self.seq,
                at: self.clock.now(),
                events: std::mem::take(&mut self.events).into(),
                blobs: std::mem::take(&mut self.blobs),
            };
            append_with_retry(&*self.store, append).await?;
            metrics::frame_appended();
            self.progress.mark_durable(self.seq);
            Ok(())
        })
    }
}

impl PlainCallJournal {
    /// Writes the first frame, which starts the task. `bodies` are the blobs of the job's bundle.
    pub(super) async fn open(
        job_id: JobId,
        spec: Arc<JobSpec>,
        ((plan, author), blobs): ((Plan, String), Vec<Blob>),
        services: &LeadServices,
        progress: JobProgress,
    ) -> Result<Self, UserError> {
        let node_id = services.node_id;
        let lease = services.store.take_lease(job_id, node_id).await?;
        let task_id = TaskId::derive(job_id, NODE, None);
        let mut journal = Self {
            events: vec![
                JobEvent::JobSubmitted {
                    spec: Arc::clone(&spec),
                },
                JobEvent::LeadChanged {
                    node_id,
                    epoch: lease.epoch,
                },
                JobEvent::PlanProposed { plan, author },
                JobEvent::TaskStarted { task_id, attempt: 1 },
            ],
            blobs,
            job_id,
            task_id,
            spec,
            progress,
            store: Arc::clone(&services.store),
            clock: Arc::clone(&services.clock),
            started_at: services.clock.mono(),
            epoch: lease.epoch,
            seq: 0,
        };
        journal.flush().await?;
        Ok(journal)
    }

    /// Ends the job with the reply's text as its result, or fails it if the reply is a failure.
    pub(super) async fn finish(&mut self, reply: &AskReply) -> Result<(), UserError> {
        if reply.stop == StopReason::Failed {
            return self.fail(ReasonCode::ModelError, reply.text.clone()).await;
        }
        let task_id = self.task_id;
        let body = Blob::new(reply.text.clone().into_bytes());
        let output = Some(body.digest());
        let version = Arc::new(ArtifactVersion {
            artifact_id: ArtifactId::derive(task_id, TEXT),
            name: TEXT.to_owned(),
            version: 1,
            parent: None,
            body: body.digest(),
            bytes: body.bytes().len() as u64,
            owner: task_id,
            key: ToolCallId::derive(
                StepId::derive(task_id, 1),
                POST_ARTIFACT,
                &body.digest().to_string(),
            ),
            contract: TEXT.to_owned(),
            model: "program".to_owned(),
            trust: ContentTrust::External,
            change: None,
        });
        self.add(JobEvent::ArtifactPosted { task_id, version }, vec![body]);
        self.events.push(JobEvent::TaskSucceeded {
            task_id,
            output,
            reused: None,
            memo: None,
        });
        self.end(|wall_ms| JobEvent::JobSucceeded { output, wall_ms })
            .await
    }

    pub(super) async fn fail(&mut self, reason: ReasonCode, detail: String) -> Result<(), UserError> {
        let detail: String = detail.chars().take(DETAIL_CHARS_MAX).collect();
        self.events.push(JobEvent::TaskFailed {
            task_id: self.task_id,
            reason,
            detail: detail.clone(),
        });
        self.end(|wall_ms| JobEvent::JobFailed {
            reason,
            detail,
            wall_ms,
        })
        .await
    }

    /// Cancels the job. If a blocker is the cause, a pause event in the same frame records it.
    pub(super) async fn cancel(&mut self, blocker: Option<Box<Blocker>>) -> Result<(), UserError> {
        self.events.extend(blocker.map(|blocker| JobEvent::JobPaused {
            reason: ReasonCode::Held,
            partial: None,
            wall_ms: 0,
            detail: blocker.to_string(),
            until: None,
            obstacle: Some(blocker),
            provider: None,
        }));
        self.events.push(JobEvent::TaskCancelled {
            task_id: self.task_id,
            reason: ReasonCode::Cancelled,
        });
        self.end(|wall_ms| JobEvent::JobCancelled { wall_ms }).await
    }

    /// Writes the last frame and publishes the outcome. `last` builds the final event from the job's duration.
    async fn end(&mut self, last: impl FnOnce(u64) -> JobEvent) -> Result<(), UserError> {
        let took = self.clock.mono().saturating_sub(self.started_at);
        self.events
            .push(last(u64::try_from(took.as_millis()).unwrap_or(u64::MAX)));
        // The outcome can be derived from the last frame alone.
        let mut job = JobState::new(self.job_id);
        for event in &self.events {
            job.apply(event);
        }
        let end = JobEnd::from_state(&job);
        let flushed = self.flush().await;
        match &flushed {
            Ok(()) => {
                frame_metrics::count_run(self.job_id, &self.spec, &end, took);
                self.progress.mark_ended(end);
            }
            Err(problem) => self.progress.mark_ended(JobEnd::from_error(problem.clone())),
        }
        flushed
    }
}
