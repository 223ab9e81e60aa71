//! The client's implementation of the job ports.

use std::ops::Range;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, JobId, TaskId, TenantId, ToolCallId};
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::call::{ApprovalVerdict, Resolution};
use anthill_contracts::job::comparison::JobComparison;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::provenance::ForkRequest;
use anthill_contracts::job::rows::BatchResults;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::supervision::JobRestarts;
use anthill_contracts::knowledge::usage::JobLessons;
use anthill_contracts::knowledge::verdict::{JobVerdict, VerdictResponse};
use anthill_contracts::ports::actor_tree::{ActorRow, ActorTree};
use anthill_contracts::ports::calls::{CallAudit, CallAuditQuery, CallFilter, CallView};
use anthill_contracts::ports::services::{
    JobControl, JobReads, JobUpdates, JobView, PortFuture, Resumption, Submission,
};
use anthill_contracts::ports::store::{ArtifactRow, AuditReport, JobFilter, StepRow, TaskRow};
use anthill_contracts::trace::TRACEPARENT;
use reqwest::{Method, RequestBuilder};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::transport::DaemonTransport;
use super::watch;
use crate::actors::{ActorChoice, ActorsQuery};
use crate::problem::UNCERTAIN_CODES;
use crate::wire::{
    ApproveBody, CallsQuery, ComparisonQuery, Denial, IDEMPOTENCY_KEY, JobsQuery, REDACTED_HEADER, RowsQuery,
    SubmitResponse, TaskReplyBody, VerifyJournalsQuery,
};

/// The number of jobs listed if no limit is given.
const DEFAULT_JOB_ROWS: usize = 100;

/// The delays between retries of a submission whose connection failed or whose outcome is uncertain.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_millis(200),
    Duration::from_secs(1),
    Duration::from_secs(4),
];

/// The jobs that a key can access.
pub(super) struct JobsClient(pub(super) DaemonTransport);

impl JobsClient {
    /// Fetches the rows of an append-only list, starting at `from`.
    async fn fetch_rows<T: DeserializeOwned>(
        &self,
        path: String,
        from: Option<u64>,
        rows_max: usize,
    ) -> Result<Vec<T>, UserError> {
        let page = |next: Option<&str>, limit| {
            let from = match next {
                Some(place) => Some(self.parse_cursor(place)?),
                None => from,
            };
            let limit = Some(limit);
            self.0.get(&path, &RowsQuery { from, limit })
        };
        self.0.fetch_pages(rows_max, page).await
    }

    /// Fetches the rows at `positions` in one of a job's lists.
    async fn fetch_rows_at<T: DeserializeOwned>(
        &self,
        job_id: JobId,
        list: &str,
        positions: Range<u64>,
    ) -> Result<Vec<T>, UserError> {
        let rows_max = positions.end.saturating_sub(positions.start);
        let rows_max = usize::try_from(rows_max).unwrap_or(usize::MAX);
        let path = format!("/v1/jobs/{job_id}/{list}");
        self.fetch_rows(path, Some(positions.start), rows_max).await
    }

    /// Fetches a list, restricted to a tenant if one is given. The list is empty for a tenant that the key cannot
    /// access.
    async fn list_for_tenant<T: DeserializeOwned>(
        &self,
        tenant: Option<&TenantId>,
        rows_max: usize,
        page: impl Fn(&DaemonTransport, Option<&str>, u32) -> Result<RequestBuilder, UserError> + Send + Sync,
    ) -> Result<Vec<T>, UserError> {
        if self
            .0
            .tenant()
            .zip(tenant)
            .is_some_and(|(own, asked)| own != asked)
        {
            return Ok(Vec::new());
        }
        let exchange = self.0.for_tenant(tenant.or(self.0.tenant()).cloned());
        let rows = exchange.fetch_pages(rows_max, |next, limit| page(&exchange, next, limit));
        match rows.await {
            Err(problem) if problem.code == &codes::CALLER_REFUSED && tenant.is_some() => Ok(Vec::new()),
            rows => rows,
        }
    }

    /// Parses the daemon's cursor for the next page.
    fn parse_cursor<T: std::str::FromStr>(&self, text: &str) -> Result<T, UserError> {
        let place = text.parse();
        place.map_err(|_| {
            self.0
                .invalid_response(&format!("invalid next-page cursor `{text}`"))
        })
    }
}

impl JobReads for JobsClient {
    fn list(&self, filter: JobFilter) -> PortFuture<'_, Vec<JobView>> {
        Box::pin(async move {
            let rows_max = match filter.rows_max {
                0 => DEFAULT_JOB_ROWS,
                rows_max => rows_max,
            };
            let page = |exchange: &DaemonTransport, next: Option<&str>, limit| {
                let before = match next {
                    Some(place) => Some(self.parse_cursor(place)?),
                    None => filter.before,
                };
                let query = JobsQuery {
                    state: filter.state,
                    search: None,
                    since: None,
                    until: None,
                    trouble: None,
                    bundle: None,
                    user: filter.user.clone(),
                    label: filter.label.clone(),
                    calls: filter.skips_calls.then_some(false),
                    before,
                    limit: Some(limit),
                };
                exchange.get("/v1/jobs", &query)
            };
            let jobs: Vec<JobView> = self
                .list_for_tenant(filter.tenant.as_ref(), rows_max, page)
                .await?;
            jobs.iter().try_for_each(|job| self.0.check_name(&job.row.name))?;
            Ok(jobs)
        })
    }

    fn show(&self, job_id: JobId) -> PortFuture<'_, JobView> {
        Box::pin(async move {
            let request = self.0.request(Method::GET, &format!("/v1/jobs/{job_id}"));
            let job: JobView = self.0.fetch_json(request).await?;
            self.0.check_name(&job.row.name)?;
            Ok(job)
        })
    }

    fn why(&self, job_id: JobId) -> PortFuture<'_, JobExplanation> {
        let request = self.0.request(Method::GET, &format!("/v1/jobs/{job_id}/why"));
        Box::pin(self.0.fetch_json::<JobExplanation>(request))
    }

    fn compare(&self, [from, to]: [JobId; 2]) -> PortFuture<'_, JobComparison> {
        Box::pin(async move {
            let request = self
                .0
                .get(&format!("/v1/jobs/{to}/diff"), &ComparisonQuery { from })?;
            self.0.fetch_json::<JobComparison>(request).await
        })
    }

    fn restarts(&self, job_id: JobId) -> PortFuture<'_, JobRestarts> {
        let request = self
            .0
            .request(Method::GET, &format!("/v1/jobs/{job_id}/restarts"));
        Box::pin(self.0.fetch_json(request))
    }

    fn actor_tree(&self, job: Option<JobId>) -> PortFuture<'_, ActorTree> {
        Box::pin(async move {
            self.0
                .fetch_json(self.0.get("/v1/tree", &ActorsQuery { job })?)
                .await
        })
    }

    fn lessons(&self, job_id: JobId) -> PortFuture<'_, JobLessons> {
        let request = self.0.request(Method::GET, &format!("/v1/jobs/{job_id}/lessons"));
        Box::pin(self.0.fetch_json(request))
    }

    fn batch(&self, job_id: JobId, batch: usize) -> PortFuture<'_, BatchResults> {
        let request = self.0.get(
            &format!("/v1/jobs/{job_id}/rows"),
            &serde_json::json!({ "batch": batch }),
        );
        Box::pin(async { self.0.fetch_json(request?).await })
    }

    fn plan(&self, job_id: JobId) -> PortFuture<'_, Plan> {
        let request = self.0.request(Method::GET, &format!("/v1/jobs/{job_id}/plan"));
        Box::pin(self.0.fetch_json::<Plan>(request))
    }

    fn tasks_at(&self, job_id: JobId, positions: Range<u64>) -> PortFuture<'_, Vec<TaskRow>> {
        Box::pin(self.fetch_rows_at::<TaskRow>(job_id, "tasks", positions))
    }

    fn steps_at(&self, job_id: JobId, positions: Range<u64>) -> PortFuture<'_, Vec<StepRow>> {
        Box::pin(self.fetch_rows_at::<StepRow>(job_id, "steps", positions))
    }

    fn artifacts_at(&self, job_id: JobId, positions: Range<u64>) -> PortFuture<'_, Vec<ArtifactRow>> {
        Box::pin(self.fetch_rows_at::<ArtifactRow>(job_id, "artifacts", positions))
    }

    fn calls(&self, filter: CallFilter) -> PortFuture<'_, Vec<CallView>> {
        Box::pin(async move {
            let page = |exchange: &DaemonTransport, next: Option<&str>, limit| {
                let first = || filter.after.map(|cursor| cursor.to_string());
                let query = CallsQuery {
                    job_id: filter.job_id,
                    state: filter.state,
                    id: filter.id_prefix.clone(),
                    after: next.map(str::to_owned).or_else(first),
                    limit: Some(limit),
                };
                exchange.get("/v1/effects", &query)
            };
            self.list_for_tenant(filter.tenant.as_ref(), filter.rows_max, page)
                .await
        })
    }

    fn audit_calls(&self, query: CallAuditQuery) -> PortFuture<'_, CallAudit> {
        Box::pin(async move {
            let request = self.0.get("/v1/audit/calls", &query)?;
            self.0.fetch_json::<CallAudit>(request).await
        })
    }

    fn frames(&self, job_id: JobId, from_seq: u64, frames_max: usize) -> PortFuture<'_, Vec<Frame>> {
        Box::pin(async move {
            let path = format!("/v1/jobs/{job_id}/frames");
            let frames: Vec<Frame> = self.fetch_rows(path, Some(from_seq), frames_max).await?;
            for event in frames.iter().flat_map(|frame| &frame.events) {
                if let JobEvent::JobSubmitted { spec } = event {
                    self.0.check_name(&spec.name)?;
                }
            }
            Ok(frames)
        })
    }

    fn body(&self, job_id: JobId, digest: Digest) -> PortFuture<'_, Blob> {
        Box::pin(async move {
            let path = format!("/v1/jobs/{job_id}/bodies/{digest}");
            let response = self.0.send(self.0.request(Method::GET, &path)).await?;
            let is_redacted = response.headers().contains_key(REDACTED_HEADER);
            let blob = Blob::new(self.0.read_bytes(response).await?);
            if is_redacted || blob.digest() == digest {
                Ok(blob)
            } else {
                Err(self
                    .0
                    .invalid_response(&format!("the body does not match the hash {digest}")))
            }
        })
    }

    fn verify(&self, job_id: Option<JobId>) -> PortFuture<'_, AuditReport> {
        Box::pin(async move {
            let request = self
                .0
                .get("/v1/audit/journals", &VerifyJournalsQuery { job_id })?;
            self.0.fetch_json::<AuditReport>(request).await
        })
    }

    fn watch(&self, job_id: JobId, from_seq: u64) -> PortFuture<'_, JobUpdates> {
        Box::pin(watch::watch_job(self.0.clone(), job_id, from_seq))
    }
}

impl JobControl for JobsClient {
    fn crash(&self, actor: String) -> PortFuture<'_, ActorRow> {
        Box::pin(async move {
            self.0
                .fetch_json(self.0.post("/v1/tree/crash", &ActorChoice { actor })?)
                .await
        })
    }

    fn submit(&self, submission: Submission) -> PortFuture<'_, JobId> {
        Box::pin(async move {
            let Submission { mut spec, key } = submission;
            let trace = spec.trace.take();
            // Without an idempotency key, a retry would create a second job.
            let repeats = if key.is_some() { &RETRY_DELAYS[..] } else { &[] };
            let mut waits = repeats.iter();
            let mut first = None;
            loop {
                let mut request = self.0.post("/v1/jobs", &spec)?;
                if let Some(key) = &key {
                    request = request.header(IDEMPOTENCY_KEY, key);
                }
                if let Some(trace) = trace {
                    request = request.header(TRACEPARENT, trace.to_string());
                }
                match (self.0.fetch_json::<SubmitResponse>(request).await, waits.next()) {
                    (Err(problem), Some(wait)) if problem.code == &codes::SERVER_AWAY => {
                        tokio::time::sleep(*wait).await;
                    }
                    (Err(problem), wait) if UNCERTAIN_CODES.contains(&problem.code) => {
                        // Report the first error, which may be the only one to warn that the job might exist.
                        let first = first.get_or_insert(problem);
                        tokio::time::sleep(*wait.ok_or_else(|| first.clone())?).await;
                    }
                    (answer, _) => return Ok(answer?.job_id),
                }
            }
        })
    }

    fn forecast(&self, spec: JobSpec) -> PortFuture<'_, Forecast> {
        Box::pin(async move {
            let request = self.0.post("/v1/forecasts", &spec)?;
            self.0.fetch_json::<Forecast>(request).await
        })
    }

    fn fork(&self, parent: JobId, request: ForkRequest) -> PortFuture<'_, JobId> {
        Box::pin(async move {
            let request = self.0.post(&format!("/v1/jobs/{parent}/fork"), &request)?;
            Ok(self.0.fetch_json::<SubmitResponse>(request).await?.job_id)
        })
    }

    fn resume(&self, job_id: JobId, how: Resumption) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let request = self.0.post(&format!("/v1/jobs/{job_id}/resume"), &how)?;
            self.0.fetch_json::<()>(request).await
        })
    }

    fn cancel(&self, job_id: JobId) -> PortFuture<'_, JobEnd> {
        let path = format!("/v1/jobs/{job_id}/cancel");
        Box::pin(self.0.fetch_json::<JobEnd>(self.0.request(Method::POST, &path)))
    }

    fn judge(&self, job_id: JobId, verdict: JobVerdict) -> PortFuture<'_, VerdictResponse> {
        Box::pin(async move {
            let request = self.0.post(&format!("/v1/jobs/{job_id}/verdict"), &verdict)?;
            self.0.fetch_json::<VerdictResponse>(request).await
        })
    }

    fn answer(&self, job_id: JobId, task_id: TaskId, text: String) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let path = format!("/v1/jobs/{job_id}/tasks/{task_id}/answer");
            let request = self.0.post(&path, &TaskReplyBody { text })?;
            self.0.fetch_json::<()>(request).await
        })
    }

    fn approve(&self, approval_id: ApprovalId, verdict: ApprovalVerdict) -> PortFuture<'_, CallView> {
        Box::pin(async move {
            let path = |action| format!("/v1/approvals/{approval_id}/{action}");
            let request = match verdict {
                ApprovalVerdict::Approve => self.0.post(&path("approve"), &ApproveBody { arguments: None }),
                ApprovalVerdict::Edit(arguments) => {
                    self.0.post(&path("approve"), &json!({ "arguments": arguments }))
                }
                ApprovalVerdict::Deny(because) => self.0.post(&path("deny"), &Denial { because }),
            };
            self.0.fetch_json::<CallView>(request?).await
        })
    }

    fn resolve(&self, call_id: ToolCallId, resolution: Resolution) -> PortFuture<'_, CallView> {
        Box::pin(async move {
            let request = self
                .0
                .post(&format!("/v1/effects/{call_id}/resolve"), &resolution)?;
            self.0.fetch_json::<CallView>(request).await
        })
    }

    fn compensate(&self, job_id: JobId) -> PortFuture<'_, ()> {
        let path = format!("/v1/jobs/{job_id}/compensate");
        Box::pin(self.0.fetch_json::<()>(self.0.request(Method::POST, &path)))
    }

    fn top_up(&self, job_id: JobId, budget: BudgetLimits) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let request = self.0.post(&format!("/v1/jobs/{job_id}/budget"), &budget)?;
            self.0.fetch_json::<()>(request).await
        })
    }
}
