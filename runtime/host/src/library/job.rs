//! The handle through which an application observes and controls a job.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::call::{ApprovalVerdict, CallState};
use anthill_contracts::job::run::{JobEnd, JobUpdate};
use anthill_contracts::ports::calls::{CallFilter, CallView};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::{JobReads, JobUpdates};
use futures::TryStreamExt as _;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::outcome::{self, OUTPUT};
use crate::services::jobs::JobService;

/// A handle to a job. Dropping it leaves the job running.
#[derive(Clone)]
pub struct Job {
    id: JobId,
    service: JobService,
}

impl Job {
    pub(super) const fn new(id: JobId, service: JobService) -> Self {
        Self { id, service }
    }

    pub const fn id(&self) -> JobId {
        self.id
    }

    /// Streams the job's past events, then live events until it ends or pauses.
    pub async fn events(&self) -> Result<JobUpdates, UserError> {
        self.reads().watch(self.id, 1).await
    }

    /// Waits until the job ends or pauses, and returns its output. If it did not succeed, the error code gives the
    /// reason.
    pub async fn output<T: DeserializeOwned>(&self) -> Result<T, UserError> {
        let end = self.wait_for_end().await?;
        let reads = self.reads();
        if let Some(code) = reads.show(self.id).await?.row.code() {
            let reason = end.reason.map_or_default(|reason| format!(" ({reason})"));
            return Err(UserError::new(
                code,
                format!("{}{reason}: {}", self.id, end.detail),
            ));
        }
        let missing = || {
            UserError::new(
                &codes::JOB_FAILED,
                format!("{} has no output: {}", self.id, end.detail),
            )
        };
        let body = reads.body(self.id, end.output.ok_or_else(missing)?).await?;
        let output = match serde_json::from_slice::<Map<String, Value>>(body.bytes()) {
            Ok(mut fields) if fields.len() == 1 && fields.contains_key(OUTPUT) => {
                serde_json::from_value(fields[OUTPUT].take())
            }
            _ => outcome::decode(&String::from_utf8_lossy(body.bytes())),
        };
        output.map_err(|error| {
            UserError::new(
                &codes::SPEC_VALUE,
                format!("the output of {} does not fit its type: {error}", self.id),
            )
        })
    }

    /// Waits until the job ends or pauses, and returns a call that is waiting for approval, if any.
    pub async fn next_approval(&self) -> Result<Option<CallView>, UserError> {
        self.wait_for_end().await?;
        let filter = CallFilter {
            job_id: Some(self.id),
            state: Some(CallState::Waiting),
            rows_max: 1,
            ..CallFilter::default()
        };
        Ok(self.reads().calls(filter).await?.pop())
    }

    /// Approves, edits or denies a waiting call on behalf of the person `by`. The job then continues.
    pub async fn decide(&self, call: &CallView, verdict: ApprovalVerdict, by: &str) -> Result<(), UserError> {
        let unasked = || {
            UserError::new(
                &codes::REQUEST_INVALID,
                format!("{} needs no approval", call.row.call_id),
            )
        };
        let approval = call.row.approval.as_ref().ok_or_else(unasked)?;
        let approver = Caller {
            name: by.to_owned(),
            ..Caller::owner()
        };
        let control = self.service.control(&approver);
        control.approve(approval.approval_id, verdict).await.map(drop)
    }

    /// Cancels the job. Its agents are dropped, and any in-flight write is left in doubt.
    pub async fn cancel(&self) -> Result<(), UserError> {
        self.service
            .control(&Caller::owner())
            .cancel(self.id)
            .await
            .map(drop)
    }

    async fn wait_for_end(&self) -> Result<JobEnd, UserError> {
        let reads = self.reads();
        let seq = reads.show(self.id).await?.row.seq;
        let mut updates = reads.watch(self.id, seq + 1).await?;
        while let Some(update) = updates.try_next().await? {
            if let JobUpdate::Ended(mut end) = update {
                return end.problem.take().map_or(Ok(end), Err);
            }
        }
        Err(UserError::new(
            &codes::DEFECT,
            "the job's lead exited without a result",
        ))
    }

    fn reads(&self) -> Arc<dyn JobReads> {
        self.service.reads(&Caller::owner())
    }
}
