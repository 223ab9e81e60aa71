//! Jobs in which a model writes lessons, either by reflecting on an outcome or by merging near-duplicates (consolidation).
//!
//! They are ordinary jobs of the tenant, so its budgets, holds and allowed models apply. A job's parameters record
//! where its lesson belongs, so the lesson is added even after a restart.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ReceiptId, ScopePath, SignalId, TenantId};
use anthill_contracts::job::budget::Millis;
use anthill_contracts::knowledge::external::{OutcomeReport, RecalledTask};
use anthill_contracts::knowledge::signal::EXAMPLE_PREFIX;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::services::Submission;
use anthill_contracts::ports::store::{JobFilter, JobStatus};
use anthill_knowledge::{DerivedLesson, KnowledgeHandle};
use anthill_signals::base::DuplicateGroup;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Notify;
use tracing::{debug, warn};

use self::texts::{excerpt, parse_lesson, split_replacement};
use crate::bundles;
use crate::config::ReflectionConfig;
use crate::services::jobs::JobService;

mod runs;
mod texts;

/// The submitter of these jobs. No key or token has this name.
const SUBMITTER: &str = "reflection";

/// The minimum score that counts as a success.
const SUCCESS_MIN: f64 = 0.5;

/// Maximum number of failures that are remembered for pairing with a later success at the same task.
const FAILURES_MAX: usize = 1024;

/// Maximum number of jobs in one round of consolidation, which leaves capacity for reflection.
const ROUND_JOBS_MAX: usize = 16;

/// The window of `jobs_per_hour`, and the default time after which a job is cancelled.
const HOUR_MS: u64 = 60 * 60 * 1000;

/// The interval between checks of a paused job.
const PAUSED_POLL: Duration = Duration::from_secs(10);

/// The number of recent jobs that a starting daemon searches for lessons that were not added yet.
const RECOVERED_JOBS: usize = 1000;

/// The service that submits reflection jobs and adds their lessons.
pub struct ReflectionService {
    config: ReflectionConfig,
    jobs: JobService,
    knowledge: KnowledgeHandle,
    clock: Arc<dyn Clock>,
    state: Mutex<ReflectionState>,
    submitted: Notify,
}

#[derive(Default)]
struct ReflectionState {
    /// The start time and tenant of each job of the last hour.
    started: VecDeque<(u64, TenantId)>,
    /// Jobs that are not being watched yet.
    unwatched: Vec<JobId>,
    failures: VecDeque<(Digest, ReceiptId, ReflectionJobParams)>,
    /// The groups of near-duplicate lessons that were already submitted for merging, even if the job produced no lesson.
    consolidated: BTreeSet<Vec<SignalId>>,
}

/// The parameters of a reflection job.
#[derive(Clone, Default, Serialize, Deserialize)]
struct ReflectionJobParams {
    kind: Option<ScopePath>,
    task: String,
    tried: String,
    why: String,
    /// The text of a later attempt at the same task that succeeded.
    success: String,
    /// Whether `tried` is the transcript of a job's task. Such a task may have succeeded.
    #[serde(default)]
    is_record: bool,
    /// The texts of lessons. In a consolidation, these are the lessons to merge, whose ids are in `parents`. Otherwise they
    /// are the lessons that the task was shown, whose ids are in `shown`.
    lessons: Vec<String>,
    parents: Vec<SignalId>,
    #[serde(default)]
    shown: Vec<SignalId>,
    /// The jobs and recalls whose text this job contains. Erasure reads this list, because the provenance
    /// links are saved only after the job has started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    sources: Vec<JobId>,
}

impl ReflectionService {
    pub(crate) fn new(
        config: ReflectionConfig,
        jobs: JobService,
        knowledge: KnowledgeHandle,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            config,
            jobs,
            knowledge,
            clock,
            state: Mutex::default(),
            submitted: Notify::new(),
        }
    }

    pub(super) fn consolidation_interval(&self) -> Duration {
        self.config.consolidate_every.duration()
    }

    /// Starts a reflection job if `report` describes a failure, or a success at a task that failed before. Returns the job's
    /// id, and the receipts of the reports that the job quotes.
    pub(super) async fn reflect(
        &self,
        task: RecalledTask,
        report: &OutcomeReport,
    ) -> Result<Option<(JobId, Vec<ReceiptId>)>, UserError> {
        let [tried, why] =
            [&report.tried, &report.why].map(|text| excerpt(text.as_deref().unwrap_or_default()));
        let is_failure = report.score < SUCCESS_MIN;
        if tried.is_empty() && (why.is_empty() || !is_failure) {
            return Ok(None);
        }
        let (same_task, text) = task.excerpt.map(|task| (task.digest, task.text)).unzip();
        let mut receipts = vec![report.receipt.id];
        let mut params = {
            let failures = &mut self.state().failures;
            let place = failures
                .iter()
                .position(|(digest, ..)| Some(*digest) == same_task);
            match place.and_then(|place| failures.remove(place)) {
                _ if is_failure => {
                    let params = ReflectionJobParams {
                        kind: Some(task.scope),
                        task: excerpt(&text.unwrap_or_default()),
                        tried,
                        why,
                        ..ReflectionJobParams::default()
                    };
                    if let Some(digest) = same_task {
                        failures.push_front((digest, report.receipt.id, params.clone()));
                    }
                    failures.truncate(FAILURES_MAX);
                    params
                }
                Some((_, receipt, failure)) => {
                    receipts.push(receipt);
                    ReflectionJobParams {
                        success: tried,
                        ..failure
                    }
                }
                None => return Ok(None),
            }
        };
        // The failure may have been erased since.
        if let Some(failed) = receipts
            .get(1)
            .filter(|_| report.receipt.node == self.knowledge.node() || self.knowledge.shares_receipts())
            && !self.knowledge.has_receipt(*failed).await?
        {
            return Ok(None);
        }
        self.add_shown_lessons(&mut params, report.receipt.id).await?;
        params.sources = receipts.iter().copied().map(JobId::external).collect();
        let key = report.receipt.id.to_string();
        self.submit(&task.tenant, "reflect", &params, key)
            .await
            .map(|job_id| Some((job_id, receipts)))
    }

    /// Adds to `params` the lessons that an agent was shown, so that the model can replace one. Examples are not offered for
    /// replacement, because they are not rules.
    async fn add_shown_lessons(
        &self,
        params: &mut ReflectionJobParams,
        receipt: ReceiptId,
    ) -> Result<(), UserError> {
        let shown = self.knowledge.shown_lessons(receipt).await?.into_iter();
        let (examples, rules): (Vec<_>, Vec<_>) =
            shown.partition(|(_, text)| text.starts_with(EXAMPLE_PREFIX));
        (params.shown, params.lessons) = rules.into_iter().map(|(id, text)| (id, excerpt(&text))).unzip();
        // The transcript contains the examples too, so list them for erasure to find this job.
        params.shown.extend(examples.into_iter().map(|(id, _)| id));
        Ok(())
    }

    /// Starts a job to merge each group of near-duplicate lessons that has not had one yet, within `ROUND_JOBS_MAX` and the
    /// hourly limit.
    pub(super) async fn consolidate(
        &self,
        tenant: &TenantId,
        groups: Vec<DuplicateGroup>,
    ) -> Result<Vec<JobId>, UserError> {
        let mut jobs = Vec::new();
        for group in groups {
            let (parents, lessons): (Vec<_>, Vec<_>) = group.lessons.into_iter().unzip();
            if jobs.len() == ROUND_JOBS_MAX || self.state().consolidated.contains(&parents) {
                continue;
            }
            // This idempotency key makes the nodes of a cluster share one job.
            let key = Digest::of_parts(parents.iter().map(|id| &id.as_bytes()[..])).to_string();
            let params = ReflectionJobParams {
                kind: Some(group.scope),
                lessons: lessons.iter().map(|text| excerpt(text)).collect(),
                parents,
                ..ReflectionJobParams::default()
            };
            match self.submit(tenant, "consolidate", &params, key).await {
                Ok(job_id) => jobs.push(job_id),
                // The group already had a job under a different configuration.
                Err(problem) if problem.code == &codes::SUBMISSION_DIFFERS => {}
                Err(problem) if jobs.is_empty() => return Err(problem),
                Err(_) => break,
            }
            self.state().consolidated.insert(params.parents);
        }
        Ok(jobs)
    }

    async fn submit(
        &self,
        tenant: &TenantId,
        shape: &str,
        params: &ReflectionJobParams,
        key: String,
    ) -> Result<JobId, UserError> {
        self.charge_hourly_limit(tenant)?;
        let spec = json!({
            "name": shape,
            "goal": "Write one lesson.",
            "bundle": bundles::LESSONS,
            "shape": shape,
            "model": self.config.model,
            "params": params,
            "budget": self.config.budget(),
            "knowledge": { "use": false },
            "work": { "priority": 5, "answer_tokens_max": self.config.answer_tokens_max() },
        });
        let submission = Submission {
            spec: serde_json::from_value(spec).map_err(|error| UserError::new(&codes::SPEC_VALUE, error))?,
            key: Some(format!("{shape}:{key}")),
        };
        let job_id = self
            .jobs
            .control(&submitter(Some(tenant)))
            .submit(submission)
            .await?;
        self.state().unwatched.push(job_id);
        self.submitted.notify_one();
        Ok(job_id)
    }

    /// Counts a job against the tenant's hourly limit.
    fn charge_hourly_limit(&self, tenant: &TenantId) -> Result<(), UserError> {
        let now = self.clock.now().0;
        let started = &mut self.state().started;
        started.retain(|(at, _)| now.saturating_sub(*at) < HOUR_MS);
        if started.iter().filter(|(_, of)| of == tenant).count() >= self.config.jobs_per_hour {
            let message = "the tenant has reached `knowledge.reflection.jobs_per_hour`";
            return Err(UserError::new(&codes::TENANT_LIMIT, message));
        }
        started.push_back((now, tenant.clone()));
        Ok(())
    }

    /// Adds each job's lesson when the job ends. Runs for as long as it is polled.
    pub(super) async fn collect_lessons(&self) {
        let filter = JobFilter {
            skips_calls: true,
            rows_max: RECOVERED_JOBS,
            ..JobFilter::default()
        };
        match self.jobs.reads(&submitter(None)).list(filter).await {
            Ok(jobs) => {
                let own = jobs
                    .iter()
                    .filter(|job| job.row.submitter.as_deref() == Some(SUBMITTER));
                let useful = own.filter(|job| job.row.output.is_some() || !job.row.status.is_terminal());
                self.state().unwatched.extend(useful.map(|job| job.row.job_id));
            }
            Err(problem) => warn!(%problem, "cannot list earlier reflection jobs"),
        }
        let mut following = FuturesUnordered::new();
        loop {
            let new = std::mem::take(&mut self.state().unwatched);
            following.extend(
                new.into_iter()
                    .map(|job_id| async move { (job_id, self.await_lesson(job_id).await) }),
            );
            tokio::select! {
                () = self.submitted.notified() => {}
                Some((job_id, followed)) = following.next() => match followed {
                    Ok(signal) => debug!(%job_id, ?signal, "a reflection job has ended"),
                    Err(problem) => warn!(%job_id, %problem, "a reflection job yielded no lesson"),
                },
            }
        }
    }

    async fn await_lesson(&self, job_id: JobId) -> Result<Option<SignalId>, UserError> {
        let caller = submitter(None);
        let jobs = self.jobs.reads(&caller);
        let ending = async {
            let mut paused_by = None;
            loop {
                jobs.watch(job_id, 1).await?.count().await;
                let job = jobs.show(job_id).await?.row;
                if job.status.is_terminal() {
                    return Ok::<_, UserError>(job);
                }
                if std::mem::replace(&mut paused_by, job.reason) != job.reason {
                    warn!(%job_id, reason = ?job.reason, detail = job.detail, "a reflection job has paused");
                }
                tokio::time::sleep(PAUSED_POLL).await;
            }
        };
        // A job that pauses, for example at its budget, would wait for a person forever.
        let patience = self.config.budget.wall.unwrap_or(Millis(HOUR_MS)).duration();
        let Ok(ended) = tokio::time::timeout(patience, ending).await else {
            warn!(%job_id, "cancelling a reflection job that did not finish in time");
            return self.jobs.control(&caller).cancel(job_id).await.map(|_| None);
        };
        let job = ended?;
        let Some(output) = job.output.filter(|_| job.status == JobStatus::Succeeded) else {
            return Ok(None);
        };
        let spec = jobs.spec(job_id).await?;
        let params = spec.and_then(|spec| ReflectionJobParams::deserialize(json!(spec.params)).ok());
        let answer = jobs.body(job_id, output).await?;
        let answer = String::from_utf8_lossy(answer.bytes());
        let (replaced, answer) = split_replacement(&answer);
        let (
            Some(ReflectionJobParams {
                kind: Some(scope),
                task,
                parents,
                shown,
                ..
            }),
            Some((polarity, text)),
        ) = (params, parse_lesson(answer))
        else {
            return Ok(None);
        };
        let lesson = DerivedLesson {
            job_id,
            tenant: job.tenant,
            scope,
            polarity,
            text,
            parents,
            supersedes: replaced.and_then(|position| shown.get(position).copied()),
            task,
        };
        Ok(Some(self.knowledge.learn(lesson).await?))
    }

    fn state(&self) -> MutexGuard<'_, ReflectionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn submitter(tenant: Option<&TenantId>) -> Caller {
    Caller {
        name: SUBMITTER.to_owned(),
        role: CallerRole::Developer,
        tenant: tenant.cloned(),
        is_owner: false,
        is_approver: false,
        ..Caller::owner()
    }
}
