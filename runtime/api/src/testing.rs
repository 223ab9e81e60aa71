//! Mock services for route tests: one configurable job, without a store or a node.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::{pending, ready};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, JobId, SignalId, TaskId, ToolCallId};
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::call::{ApprovalVerdict, CallState, Resolution};
use anthill_contracts::job::comparison::JobComparison;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::job::explanation::{JobExplanation, Reason, ReasonKind};
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::provenance::ForkRequest;
use anthill_contracts::job::run::{JobEnd, JobUpdate};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::external::{
    AcceptedLesson, Consolidation, LessonProposal, OutcomeReport, OutcomeResponse, PinRequest, RecallQuery,
    RecallResponse,
};
use anthill_contracts::knowledge::report::{
    ContributionOutcome, ImportOutcome, KnowledgeQuery, KnowledgeStats, QueryAnswer, RevocationImpact,
    RevocationRequest, SignalContribution, SignalDetails, SignalFilter, SignalRow,
};
use anthill_contracts::knowledge::verdict::{JobVerdict, VerdictResponse};
use anthill_contracts::ports::calls::{CallAudit, CallAuditQuery, CallFilter, CallView};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::erasure::{Erasure, ErasureRequest};
use anthill_contracts::ports::fleet::{
    DrainedNode, FleetControl, FleetNode, JoinToken, JoinTokenRequest, RevokedNode, RotatedAuthority,
};
use anthill_contracts::ports::idempotency::{IdempotencyStore, IdempotentResponse, KeyClaim, RequestKey};
use anthill_contracts::ports::identity::{
    Caller, CallerRole, Credential, Identities, KeyControl, KeyRequest, KeyRow, NewKey,
};
use anthill_contracts::ports::operations::{
    AuditEntry, Collection, CollectionRequest, DaemonHealth, Degradation, DegradeRequest, FinalizeOutcome,
    Hold, HoldControl, HoldRequest, MaintenanceControl, ReloadOutcome, TenantReads, TenantRow, WorkScope,
};
use anthill_contracts::ports::rollouts::{Rollout, RolloutControl, RolloutRequest, ShadowReport};
use anthill_contracts::ports::services::{
    BundleControl, BundleRow, CallerServices, JobControl, JobReads, JobUpdates, JobView, KnowledgeControl,
    KnowledgeReads, PortFuture, Resumption, ServiceProvider, Submission, Upload, Uploads,
};
use anthill_contracts::ports::store::{ArtifactRow, AuditReport, JobFilter, JobRow, StepRow, TaskRow};
use anthill_kit::jobs::job_row;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::header::AUTHORIZATION;
use http::{HeaderMap, StatusCode};
use http_body_util::BodyExt as _;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};

use crate::extract::CallerSession;

/// How long the mock takes to verify a journal if the job is `Behind::Silence`.
pub(crate) const WALK_TIME: Duration = Duration::from_mins(5);

/// The host path that the mock's disk-full error names.
pub(crate) const FULL_DISK: &str = "/srv/anthill/journal.db";

/// What a job's watchers receive after its last frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behind {
    /// The job's end, taken from its row.
    End,
    /// Nothing; the stream never ends.
    Silence,
    /// An error.
    Failing,
}

/// Mock job services that contain a single job.
pub(crate) struct OneJob {
    pub(crate) row: JobRow,
    pub(crate) frames: Vec<Frame>,
    pub(crate) calls: Vec<CallView>,
    pub(crate) body: Blob,
    pub(crate) behind: Behind,
    /// The idempotency key of each submission.
    pub(crate) keys: Mutex<Vec<Option<String>>>,
}

impl OneJob {
    /// Creates a successful job with `frames` frames, each containing a text of `letters` characters.
    pub(crate) fn new(frames: u64, letters: usize) -> Self {
        let job_id = JobId::new(1, 1);
        let frame = |seq| Frame {
            job_id,
            seq,
            epoch: 1,
            at: Timestamp(seq),
            events: vec![JobEvent::PlanRefused {
                proposal: 1,
                reasons: vec!["x".repeat(letters)],
            }],
            hash: Digest::of(b"a frame"),
        };
        Self {
            row: JobRow {
                job_id,
                seq: frames,
                ..job_row()
            },
            frames: (1..=frames).map(frame).collect(),
            calls: Vec::new(),
            body: Blob::new(*b"a body"),
            behind: Behind::End,
            keys: Mutex::default(),
        }
    }

    /// Returns a session for a caller who can see this job.
    pub(crate) fn session(self: Arc<Self>) -> CallerSession {
        CallerSession {
            caller: Caller::owner(),
            services: colony(self),
        }
    }

    /// Returns the result of `find` if `job_id` is this job, and a not-found error otherwise.
    fn of<T: Send + 'static>(&self, job_id: JobId, find: impl FnOnce() -> T) -> PortFuture<'_, T> {
        let answer = if job_id == self.row.job_id {
            Ok(find())
        } else {
            Err(UserError::new(&codes::JOB_NOT_FOUND, "there is no such job"))
        };
        Box::pin(ready(answer))
    }

    fn view(&self) -> JobView {
        JobView {
            row: self.row.clone(),
            is_led: false,
            is_queued: false,
        }
    }

    fn end(&self) -> JobEnd {
        JobEnd {
            status: self.row.status,
            reason: None,
            detail: String::new(),
            output: None,
            problem: None,
        }
    }
}

/// Returns a `refund` call in this state. A waiting call has an approval request.
pub(crate) fn call(position: u8, state: CallState) -> CallView {
    let id = [position; 16];
    let digest = Digest::of(b"a call");
    let terms = json!({ "binding": digest, "quorum": 1, "approvers": [], "expires_at": 9 });
    let approval = json!({ "approval_id": ApprovalId::from_bytes(id), "terms": terms, "approved_by": [] });
    let call = json!({
        "call_id": ToolCallId::from_bytes(id), "job_id": JobId::new(1, 1), "position": position, "tenant": "default",
        "task_id": TaskId::from_bytes(id), "tool": "refund", "effect": "irreversible", "state": state, "detail": "",
        "decision": "ask", "approval": (state == CallState::Waiting).then_some(approval), "arguments_digest": digest,
        "sends": 0, "at": 1, "updated_at": 1, "arguments": { "amount": 80 },
    });
    serde_json::from_value(call).expect("it is a call")
}

fn colony(job: Arc<OneJob>) -> CallerServices {
    let nothing = Arc::new(Nothing);
    CallerServices {
        jobs: Arc::clone(&job) as _,
        control: job,
        knowledge: Arc::clone(&nothing) as _,
        teaching: Arc::clone(&nothing) as _,
        uploads: Arc::clone(&nothing) as _,
        bundles: Arc::clone(&nothing) as _,
        rollouts: Arc::clone(&nothing) as _,
        holds: Arc::clone(&nothing) as _,
        tenants: Arc::clone(&nothing) as _,
        upkeep: Arc::clone(&nothing) as _,
        fleet: Arc::clone(&nothing) as _,
        keys: nothing,
        private_paths: Arc::default(),
    }
}

impl JobReads for OneJob {
    fn list(&self, filter: JobFilter) -> PortFuture<'_, Vec<JobView>> {
        Box::pin(ready(Ok(vec![self.view(); filter.rows_max])))
    }

    fn show(&self, job_id: JobId) -> PortFuture<'_, JobView> {
        self.of(job_id, || self.view())
    }

    fn why(&self, job_id: JobId) -> PortFuture<'_, JobExplanation> {
        let ended = Reason {
            kind: ReasonKind::Ended,
            text: "it has ended".to_owned(),
            since: None,
            until: None,
            remedy: None,
        };
        self.of(job_id, || JobExplanation {
            job_id,
            moves: false,
            reasons: vec![ended],
            trouble: None,
        })
    }

    fn compare(&self, [from, to]: [JobId; 2]) -> PortFuture<'_, JobComparison> {
        let other = if from == self.row.job_id { to } else { from };
        self.of(other, || JobComparison {
            jobs: [self.row.clone(), self.row.clone()],
            equal: Vec::new(),
            different: Vec::new(),
            more: 0,
        })
    }

    fn plan(&self, job_id: JobId) -> PortFuture<'_, Plan> {
        self.of(job_id, Plan::default)
    }

    fn tasks_at(&self, job_id: JobId, _: Range<u64>) -> PortFuture<'_, Vec<TaskRow>> {
        self.of(job_id, Vec::new)
    }

    fn steps_at(&self, job_id: JobId, _: Range<u64>) -> PortFuture<'_, Vec<StepRow>> {
        self.of(job_id, Vec::new)
    }

    fn artifacts_at(&self, job_id: JobId, _: Range<u64>) -> PortFuture<'_, Vec<ArtifactRow>> {
        self.of(job_id, Vec::new)
    }

    /// Returns at most three calls.
    fn calls(&self, filter: CallFilter) -> PortFuture<'_, Vec<CallView>> {
        let calls = self.calls.iter().filter(|call| {
            filter.state.is_none_or(|state| state == call.row.state)
                && filter
                    .after
                    .is_none_or(|after| call.row.position > after.position)
        });
        Box::pin(ready(Ok(calls.take(filter.rows_max.min(3)).cloned().collect())))
    }

    fn audit_calls(&self, _: CallAuditQuery) -> PortFuture<'_, CallAudit> {
        nothing()
    }

    fn frames(&self, job_id: JobId, from_seq: u64, frames_max: usize) -> PortFuture<'_, Vec<Frame>> {
        let rest = self.frames.iter().filter(move |frame| frame.seq >= from_seq);
        self.of(job_id, || rest.take(frames_max).cloned().collect())
    }

    fn body(&self, job_id: JobId, digest: Digest) -> PortFuture<'_, Blob> {
        if digest == self.body.digest() {
            return self.of(job_id, || self.body.clone());
        }
        let missing = UserError::new(&codes::BLOB_NOT_FOUND, "there is no such body");
        Box::pin(ready(Err(missing)))
    }

    /// Takes `WALK_TIME` if the job is `Behind::Silence`.
    fn verify(&self, _: Option<JobId>) -> PortFuture<'_, AuditReport> {
        let report = AuditReport {
            jobs: 1,
            ..AuditReport::default()
        };
        Box::pin(async move {
            if self.behind == Behind::Silence {
                tokio::time::sleep(WALK_TIME).await;
            }
            Ok(report)
        })
    }

    fn watch(&self, job_id: JobId, from_seq: u64) -> PortFuture<'_, JobUpdates> {
        let rest = self.frames.iter().filter(move |frame| frame.seq >= from_seq);
        let frames: Vec<_> = rest
            .map(|frame| Ok(JobUpdate::Events(Arc::new(frame.clone().into()))))
            .collect();
        let behind: BoxStream<'static, _> = match self.behind {
            Behind::End => stream::iter([Ok(JobUpdate::Ended(self.end()))]).boxed(),
            Behind::Silence => stream::pending().boxed(),
            Behind::Failing => {
                let problem = UserError::new(&codes::STORE_BUSY, "the store is busy");
                stream::iter([Err(problem)]).boxed()
            }
        };
        self.of(job_id, || stream::iter(frames).chain(behind).boxed())
    }
}

impl JobControl for OneJob {
    fn submit(&self, submission: Submission) -> PortFuture<'_, JobId> {
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        keys.push(submission.key);
        Box::pin(ready(Ok(self.row.job_id)))
    }

    fn fork(&self, parent: JobId, _: ForkRequest) -> PortFuture<'_, JobId> {
        self.of(parent, || parent)
    }

    fn forecast(&self, _: JobSpec) -> PortFuture<'_, Forecast> {
        nothing()
    }

    fn resume(&self, job_id: JobId, _: Resumption) -> PortFuture<'_, ()> {
        self.of(job_id, || ())
    }

    /// Never answers.
    fn cancel(&self, _: JobId) -> PortFuture<'_, JobEnd> {
        Box::pin(pending())
    }

    /// Panics.
    fn judge(&self, _: JobId, verdict: JobVerdict) -> PortFuture<'_, VerdictResponse> {
        panic!("a part that is broken was told {verdict:?}")
    }

    fn answer(&self, job_id: JobId, _: TaskId, _: String) -> PortFuture<'_, ()> {
        self.of(job_id, || ())
    }

    /// Returns a call with the arguments that the verdict approves.
    fn approve(&self, _: ApprovalId, verdict: ApprovalVerdict) -> PortFuture<'_, CallView> {
        let mut approved = call(0, CallState::Allowed);
        if let ApprovalVerdict::Edit(arguments) = verdict {
            approved.arguments = Arc::unwrap_or_clone(arguments);
        }
        Box::pin(ready(Ok(approved)))
    }

    fn resolve(&self, _: ToolCallId, _: Resolution) -> PortFuture<'_, CallView> {
        nothing()
    }

    fn compensate(&self, job_id: JobId) -> PortFuture<'_, ()> {
        self.of(job_id, || ())
    }

    fn top_up(&self, job_id: JobId, _: BudgetLimits) -> PortFuture<'_, ()> {
        self.of(job_id, || ())
    }
}

/// A stub for all the services that the job tests do not use.
struct Nothing;

fn nothing<T: Send + 'static>() -> BoxFuture<'static, Result<T, UserError>> {
    let refused = UserError::new(&codes::REQUEST_INVALID, "there is nothing but a job");
    Box::pin(ready(Err(refused)))
}

impl KnowledgeReads for Nothing {
    fn signals(&self, _: SignalFilter) -> PortFuture<'_, Vec<SignalRow>> {
        nothing()
    }

    fn signal(&self, _: SignalId) -> PortFuture<'_, SignalDetails> {
        nothing()
    }

    fn query(&self, _: KnowledgeQuery) -> PortFuture<'_, QueryAnswer> {
        nothing()
    }

    fn stats(&self) -> PortFuture<'_, KnowledgeStats> {
        nothing()
    }

    fn export(&self, _: Vec<u8>) -> PortFuture<'_, Vec<u8>> {
        nothing()
    }
}

impl KnowledgeControl for Nothing {
    fn recall(&self, _: RecallQuery) -> PortFuture<'_, RecallResponse> {
        nothing()
    }

    fn outcome(&self, _: OutcomeReport) -> PortFuture<'_, OutcomeResponse> {
        nothing()
    }

    fn propose(&self, _: LessonProposal) -> PortFuture<'_, AcceptedLesson> {
        nothing()
    }

    fn pin(&self, _: PinRequest) -> PortFuture<'_, ()> {
        nothing()
    }

    fn consolidate(&self) -> PortFuture<'_, Consolidation> {
        nothing()
    }

    fn contribute(&self, _: SignalContribution) -> PortFuture<'_, ContributionOutcome> {
        nothing()
    }

    fn revoke(&self, _: RevocationRequest) -> PortFuture<'_, RevocationImpact> {
        nothing()
    }

    fn import(&self, _: Vec<u8>) -> PortFuture<'_, ImportOutcome> {
        nothing()
    }
}

impl HoldControl for Nothing {
    fn list(&self) -> PortFuture<'_, Vec<Hold>> {
        nothing()
    }

    fn hold(&self, _: HoldRequest) -> PortFuture<'_, Hold> {
        nothing()
    }

    fn lift(&self, _: WorkScope) -> PortFuture<'_, ()> {
        nothing()
    }

    fn degraded(&self) -> PortFuture<'_, Vec<Degradation>> {
        nothing()
    }

    fn degrade(&self, _: DegradeRequest) -> PortFuture<'_, Degradation> {
        nothing()
    }
}

impl TenantReads for Nothing {
    /// Always fails with a disk-full error.
    fn tenants(&self) -> PortFuture<'_, Vec<TenantRow>> {
        let message = format!("`{FULL_DISK}`: no space left");
        Box::pin(ready(Err(UserError::new(&codes::DISK_FULL, message))))
    }
}

impl FleetControl for Nothing {
    fn nodes(&self) -> PortFuture<'_, Vec<FleetNode>> {
        nothing()
    }

    fn create_token(&self, _: JoinTokenRequest) -> PortFuture<'_, JoinToken> {
        nothing()
    }

    fn revoke(&self, _: String) -> PortFuture<'_, RevokedNode> {
        nothing()
    }

    fn drain(&self, _: Option<String>) -> PortFuture<'_, DrainedNode> {
        nothing()
    }

    fn rotate_authority(&self) -> PortFuture<'_, RotatedAuthority> {
        nothing()
    }
}

impl MaintenanceControl for Nothing {
    fn health(&self) -> PortFuture<'_, DaemonHealth> {
        nothing()
    }

    fn reload(&self) -> PortFuture<'_, ReloadOutcome> {
        nothing()
    }

    fn collect(&self, _: CollectionRequest) -> PortFuture<'_, Collection> {
        nothing()
    }

    fn erase(&self, _: ErasureRequest) -> PortFuture<'_, Erasure> {
        nothing()
    }

    fn finalize(&self) -> PortFuture<'_, FinalizeOutcome> {
        nothing()
    }

    fn keep(&self, _: JobId, _: bool) -> PortFuture<'_, ()> {
        nothing()
    }

    fn audit(&self, _: Option<u64>, _: usize) -> PortFuture<'_, Vec<AuditEntry>> {
        nothing()
    }
}

impl Uploads for Nothing {
    fn take(&self, _: BoxStream<'static, std::io::Result<Vec<u8>>>) -> PortFuture<'_, Upload> {
        nothing()
    }
}

impl RolloutControl for Nothing {
    fn list(&self) -> PortFuture<'_, Vec<Rollout>> {
        nothing()
    }

    fn start(&self, _: String, _: RolloutRequest) -> PortFuture<'_, Rollout> {
        nothing()
    }

    fn advance(&self, _: String) -> PortFuture<'_, Rollout> {
        nothing()
    }

    fn abort(&self, _: String, _: String) -> PortFuture<'_, Rollout> {
        nothing()
    }

    fn shadow_report(&self, _: String) -> PortFuture<'_, ShadowReport> {
        nothing()
    }
}

impl BundleControl for Nothing {
    fn list(&self) -> PortFuture<'_, Vec<BundleRow>> {
        nothing()
    }

    fn show(&self, _: String) -> PortFuture<'_, Bundle> {
        nothing()
    }

    fn push(&self, _: Vec<u8>) -> PortFuture<'_, BundleRow> {
        nothing()
    }

    fn promote(&self, _: String, _: Digest) -> PortFuture<'_, BundleRow> {
        nothing()
    }

    fn rollback(&self, _: String) -> PortFuture<'_, BundleRow> {
        nothing()
    }

    fn remove(&self, _: String) -> PortFuture<'_, ()> {
        nothing()
    }
}

impl KeyControl for Nothing {
    /// Returns a dummy key that grants no access.
    fn create(&self, request: KeyRequest) -> BoxFuture<'_, Result<NewKey, UserError>> {
        let row = KeyRow {
            id: "none".to_owned(),
            name: request.name,
            role: request.role,
            tenant: request.tenant,
            created_at: Timestamp(1),
            expires_at: None,
            used_at: None,
            approver: request.approver,
            evidence: anthill_contracts::knowledge::signal::EvidenceClass::SelfReport,
        };
        let key = "a secret".to_owned();
        Box::pin(ready(Ok(NewKey { key, row })))
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<KeyRow>, UserError>> {
        nothing()
    }

    fn revoke(&self, _: String) -> BoxFuture<'_, Result<(), UserError>> {
        nothing()
    }
}

/// A service provider that gives each caller one job, whose submitter and tenant are the caller's. The job's update stream
/// never ends.
pub(crate) struct Gate;

impl ServiceProvider for Gate {
    fn enter(&self, caller: &Caller) -> Result<CallerServices, UserError> {
        let mut job = OneJob::new(3, 1);
        job.row.submitter = Some(caller.name.clone());
        job.row.tenant = caller.acting_tenant();
        job.behind = Behind::Silence;
        Ok(colony(Arc::new(job)))
    }
}

/// A mock authenticator in which a caller's key is the name of its role.
pub(crate) struct Roles;

impl Identities for Roles {
    fn identify(&self, credential: Credential) -> BoxFuture<'_, Result<Caller, UserError>> {
        let caller = match credential {
            Credential::User(user) => Some(Caller {
                name: format!("user {user}"),
                ..Caller::owner()
            }),
            Credential::Key(key) | Credential::SignIn { token: key, .. } => {
                let role = CallerRole::ALL.into_iter().find(|role| role.as_str() == key);
                role.map(|role| Caller {
                    name: format!("key of the {key}"),
                    role,
                    tenant: None,
                    is_owner: false,
                    is_approver: false,
                    evidence: anthill_contracts::knowledge::signal::EvidenceClass::SelfReport,
                })
            }
        };
        let unknown = || UserError::new(&codes::CALLER_UNKNOWN, "the key does not hold");
        Box::pin(ready(caller.ok_or_else(unknown)))
    }
}

/// An in-memory store of idempotent responses.
#[derive(Default)]
pub(crate) struct Kept(pub(crate) Mutex<BTreeMap<RequestKey, IdempotentResponse>>);

impl IdempotencyStore for Kept {
    fn claim(&self, key: RequestKey, interrupted: Option<IdempotentResponse>) -> PortFuture<'_, KeyClaim> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let given = kept.get(&key).cloned();
        if given.is_none() {
            kept.extend(interrupted.map(|interrupted| (key, interrupted)));
        }
        Box::pin(ready(Ok(given.map_or(KeyClaim::Granted, KeyClaim::Answered))))
    }

    fn keep(&self, key: RequestKey, given: IdempotentResponse) -> PortFuture<'_, ()> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.insert(key, given);
        Box::pin(ready(Ok(())))
    }

    fn forget(&self, key: RequestKey) -> PortFuture<'_, ()> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&key);
        Box::pin(ready(Ok(())))
    }
}

/// A response whose body has been read in full.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl Answered {
    /// Reads a response to its end.
    pub(crate) async fn of(response: Response) -> Self {
        let (parts, body) = response.into_parts();
        let body = body.collect().await.expect("the body can be read");
        Self {
            status: parts.status,
            headers: parts.headers,
            body: body.to_bytes().to_vec(),
        }
    }

    /// The body as JSON.
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("the body is JSON")
    }
}

/// Builds a request with this API key and body.
pub(crate) fn request((method, path): (&str, &str), key: &str, body: impl Into<Body>) -> Request {
    let builder = Request::builder().method(method).uri(path);
    let builder = builder.header(AUTHORIZATION, format!("Bearer {key}"));
    builder.body(body.into()).expect("the request is good")
}

/// Sends a request to a router in process, and returns the response.
pub(crate) async fn ask(routes: &Router, request: Request) -> Answered {
    let answering = TowerToHyperService::new(routes.clone()).call(request);
    let Ok::<_, Infallible>(response) = answering.await;
    Answered::of(response).await
}
