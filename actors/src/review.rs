//! The critic agent, which reviews one version of an artifact and then stops.
//!
//! - Parent: `Lead`, temporary. A crash starts another attempt at the task.
//! - Talks to: the job's `Blackboard` and sources and, for a model's review, a `Provider` through its
//!   [`step agent`](crate::step_agent).
//! - Survives a restart: nothing. A given version always gets the same verdict.
//! - Invariants: deterministic checks run first and cannot be overruled. A model's review can only reject. A check that
//!   cannot run yields no verdict.

use std::sync::{Arc, OnceLock};

use anthill_bundle::checks::{self, QUOTES};
use anthill_bundle::roles::ReadyRole;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::ArtifactId;
use anthill_contracts::job::artifact::{ArtifactVersion, Review, Violation};
use anthill_contracts::job::bundle::{CheckSpec, RoleRunner};
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::plan::{MapItem, NodeKind, PlanNode};
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::protocol::{BeginTask, CheckInput};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::TaskCopy;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::Receipt;
use anthill_contracts::ports::model::OpinionAnswer;
use anthill_contracts::ports::native::{CheckVerdict, NativeCheck, NativeError, WorkView};
use anthill_contracts::ports::workspace::Workspace;
use cited_sources::{CitedSources, cited_pages};
use futures::future::BoxFuture;
use proposal::ProposalMerge;

use crate::agent::{AgentEvent, MergedProposal};
use crate::default_composer::composer_for_role;
use crate::prompts::{WorkOrder, v1};
use crate::step_agent::{
    AgentAnswer, AgentHistory, AgentPorts, Behavior, ComposeResult, PreparedWork, replay,
};
use crate::step_loop::RequestBuilder as _;
use crate::worker::program::{input_json, task_description};
use crate::worker::{
    StoredCoverage, TaskInputs, load_task_view, missing_component_failure, with_sources_blocking,
};
use crate::workspace::WorkspaceMerge;
use crate::{answer, metrics};

mod cited_sources;
mod program;
mod proposal;

/// The maximum score, in thousandths.
const SCORE_FULL: u32 = 1000;

/// The name of the step in which an SDK worker scores its own result.
pub const CHECK_STEP: &str = "anthill-check";

/// Maximum number of reasons forwarded from a model's review.
const REASONS_MAX: usize = 8;

/// Maximum length of one reason.
const REASON_CHARS_MAX: usize = 500;

/// A critic's assignment, derived from the journal.
#[derive(Debug, Clone)]
pub struct CriticTask {
    pub spec: Arc<JobSpec>,
    /// The plan node whose work is reviewed.
    pub node: Arc<PlanNode>,
    pub subject: ReviewSubject,
    /// The posted version with its content, if the blackboard and the store do not have them yet.
    pub unstored: Option<(Arc<ArtifactVersion>, Blob)>,
    /// The round of work and review, starting at 0.
    pub round: u32,
    /// The work's inputs: an item, or the outputs of other tasks.
    pub inputs: (Option<Arc<MapItem>>, Vec<Digest>),
    /// Which documents the job's tasks have read. Used if the work under review is not about a single document.
    pub covered: StoredCoverage,
    /// The task's copy of the job's workspace, if any.
    pub copy: TaskCopy,
    /// Whether a model reviews the work once the checks have passed.
    pub wants_opinion: bool,
    /// The receipt that lists the signals shown to the critic.
    pub receipt: Option<Receipt>,
    /// The outcome of the step in which an SDK worker scored this work.
    pub worker_check: Option<Digest>,
    /// The reasons why the task's work was rejected before, under any model.
    pub earlier_reasons: Vec<ReasonCode>,
    /// The outputs of the `web_fetch` calls that the work may quote.
    pub pages: Vec<Digest>,
    /// The steps already recorded in this round.
    pub past: AgentHistory,
}

/// The [`Behavior`] of a critic.
pub struct CriticBehavior {
    task: CriticTask,
    /// The critic's role and the checks' score. Set by [`Behavior::prepare`].
    role_and_score: OnceLock<(Arc<ReadyRole>, Option<u32>)>,
    /// The result of merging a proposal. Set by [`Behavior::prepare`].
    proposal: OnceLock<ProposalMerge>,
    /// The result of merging the task's copy of the workspace. Set by [`Behavior::prepare`].
    merge: OnceLock<WorkspaceMerge>,
    /// Set if the work has no quotation, or one that cannot be verified.
    warning: OnceLock<TaskWarning>,
}

/// The work under review.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReviewSubject {
    pub artifact_id: ArtifactId,
    /// The role that produced the work.
    pub role: String,
    pub work: WorkSource,
    /// The document that the work is about, if it is about a single one.
    pub document: Option<DocumentSlice>,
}

/// The source of the work under review.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkSource {
    /// The blackboard version with this number.
    Posted(u32),
    /// Work reused from an earlier job: the digest of its content and the name of its contract.
    Reused(Digest, String),
}

impl ReviewSubject {
    /// Returns the version number, or 0 for work reused from an earlier job.
    pub const fn version(&self) -> u32 {
        match self.work {
            WorkSource::Posted(number) => number,
            WorkSource::Reused(..) => 0,
        }
    }
}

impl Behavior for CriticBehavior {
    fn prepare<'a>(&'a self, ports: &'a AgentPorts) -> BoxFuture<'a, Result<PreparedWork, AgentFailure>> {
        Box::pin(async move {
            let author = ports.role(&self.task.subject.role)?;
            let work = match self.load_work(ports).await? {
                Ok(work) => work,
                Err(error) => {
                    return Ok(PreparedWork::Done(self.verdict_event(CheckVerdict {
                        violations: vec![error],
                        score_milli: None,
                    })));
                }
            };
            let node = &self.task.node;
            if self.merge.get().is_some() && !node.review && node.kind != NodeKind::Check {
                // The node needs no review; the critic was started only to merge the workspace.
                return Ok(PreparedWork::Done(self.verdict_event(CheckVerdict::default())));
            }
            let body = work.body.clone();
            let verdict = match self.run_checks(ports, &author, work).await {
                Ok(verdict) => verdict,
                Err(NativeError::Failure(failure)) => return Err(failure),
                Err(NativeError::Changed(paths)) => {
                    return Ok(PreparedWork::Done(AgentEvent::InputsChanged { paths }));
                }
            };
            let Some(critic) = author
                .spec
                .critic()
                .filter(|_| verdict.accepted() && self.task.wants_opinion)
            else {
                return Ok(PreparedWork::Done(self.verdict_event(verdict)));
            };
            let composer = composer_for_role(&ports.natives, &author.spec);
            let composer =
                composer.ok_or_else(|| missing_component_failure(&author, author.spec.compose.as_deref()))?;
            let Some(material) = composer.for_critic(body.bytes()) else {
                return Ok(PreparedWork::Done(self.verdict_event(verdict)));
            };
            let role = ports.role(critic)?;
            let spec = &self.task.spec;
            let order = WorkOrder::new(spec, &ports.roles, &role, material)
                .for_critic(spec, &self.task.node)
                .with_avoid_signals(self.task.receipt.as_ref())
                .with_window_limit(&*ports.models);
            // A critic prepares only once, and a second value would be identical.
            let _ = self.role_and_score.set((role, verdict.score_milli));
            let prompts = order.into_prompts()?;
            // If another version was merged in the meantime, a recorded review of the earlier merge does not
            // apply to this one.
            let past = if self.proposal.get().is_some() || self.merge.get().is_some() {
                self.task.past.since_request(&prompts.build_request(&[]))?
            } else {
                self.task.past.clone()
            };
            let replay = replay(self, ports, &past, prompts).await?;
            Ok(PreparedWork::CallModel { replay })
        })
    }

    fn workspace(&self) -> Option<Arc<dyn Workspace>> {
        Some(Arc::clone(&self.merge.get()?.files))
    }

    fn warning(&self) -> Option<TaskWarning> {
        self.warning.get().cloned()
    }

    fn compose<'a>(&'a self, ports: &'a AgentPorts, answer: &'a AgentAnswer) -> BoxFuture<'a, ComposeResult> {
        Box::pin(async move {
            let asked = self.role_and_score.get();
            let contract = asked.and_then(|(role, _)| role.contract(false));
            let Some((contract, (_, score_milli))) = contract.zip(asked) else {
                let failure = AgentFailure::defect("the critic's role has no contract for its verdict");
                return Ok(AgentEvent::Failed { failure });
            };
            if !ports.roles.is_v1()
                && let Some(list) = answer::list_violation(&answer.text, contract)
            {
                return Err(vec![list]);
            }
            let opinion = answer::parse_answer(&answer.text, contract)
                .map_err(|found| v1::reword_violations(&ports.roles, found))?;
            let opinion: OpinionAnswer = serde_json::from_value(opinion)
                .map_err(|error| vec![violation(ReasonCode::ContractViolation, error.to_string())])?;
            Ok(self.verdict_event(CheckVerdict {
                violations: opinion_violations(&opinion),
                score_milli: *score_milli,
            }))
        })
    }
}

impl CriticBehavior {
    pub const fn new(task: CriticTask) -> Self {
        Self {
            task,
            role_and_score: OnceLock::new(),
            proposal: OnceLock::new(),
            merge: OnceLock::new(),
            warning: OnceLock::new(),
        }
    }

    /// Loads the work to review. For a proposal, returns the merged result, or the violation that prevents the merge.
    async fn load_work(&self, ports: &AgentPorts) -> Result<Result<WorkView, Violation>, AgentFailure> {
        if let Some(workspace) = &ports.workspace {
            let merge = workspace.merge(&self.task.copy).await?;
            if let Some(conflict) = &self.merge.get_or_init(|| merge).conflict {
                return Ok(Err(conflict.clone()));
            }
        }
        let subject = &self.task.subject;
        let (body, contract) = match &subject.work {
            WorkSource::Reused(body, contract) => (load_blob(ports, *body).await?, contract.clone()),
            WorkSource::Posted(number)
                if let Some((version, body)) = &self.task.unstored
                    && (version.artifact_id, version.version) == (subject.artifact_id, *number) =>
            {
                (body.clone(), version.contract.clone())
            }
            WorkSource::Posted(number) => {
                let version = fetch_version(ports, subject.artifact_id, *number).await?;
                let body = match &version.change {
                    None => load_blob(ports, version.body).await?,
                    Some(change) => {
                        let proposal = proposal::merge(ports, &version, change).await?;
                        // A critic prepares only once, and a second value would be identical.
                        match &self.proposal.get_or_init(|| proposal).outcome {
                            Ok((_, body)) => body.clone(),
                            Err(violation) => return Ok(Err(violation.clone())),
                        }
                    }
                };
                (body, version.contract.clone())
            }
        };
        let coverage = if subject.document.is_some() || self.task.spec.inputs.is_empty() {
            Coverage::default()
        } else {
            self.task.covered.load(ports).await?
        };
        Ok(Ok(WorkView {
            spec: Arc::clone(&self.task.spec),
            contract,
            body,
            document: subject.document.clone(),
            coverage: Arc::new(coverage),
        }))
    }

    /// Runs the deterministic checks: first the contract, then each check of the author's role until one rejects the
    /// work. The score comes from the first check that reports one.
    async fn run_checks(
        &self,
        ports: &AgentPorts,
        author: &Arc<ReadyRole>,
        work: WorkView,
    ) -> Result<CheckVerdict, NativeError> {
        let looking = Arc::clone(author);
        let read = work.body.clone();
        let violations = with_sources_blocking(ports, move |_| looking.violations(read.bytes())).await?;
        let mut verdict = CheckVerdict {
            violations,
            score_milli: None,
        };
        let mut has_passed = false;
        for check in &author.spec.checks {
            if !verdict.accepted() {
                break;
            }
            let found = match check {
                CheckSpec::Native(name) => {
                    let check = ports.natives.check_named(name).cloned();
                    let check = check.ok_or_else(|| missing_component_failure(author, Some(name)))?;
                    let work = work.clone();
                    if name == QUOTES {
                        self.check_quotes(ports, author, check, work).await?
                    } else {
                        with_sources_blocking(ports, move |sources| check.check(&work, sources)).await??
                    }
                }
                CheckSpec::Program(program) => {
                    let input = self.check_input(ports, author, &work).await?;
                    let found = program::check(ports, author, program, &input, self.workspace()).await?;
                    has_passed |= found.accepted();
                    found
                }
                CheckSpec::Opinion(_) => continue,
            };
            verdict = CheckVerdict {
                score_milli: verdict.score_milli.or(found.score_milli),
                ..found
            };
        }
        if let (Some(outcome), RoleRunner::Worker(_), None) =
            (self.task.worker_check, &author.spec.run, verdict.score_milli)
        {
            verdict.score_milli = Some(program::worker_score(&load_blob(ports, outcome).await?)?);
        }
        if verdict.accepted() && has_passed {
            // Passing a program's pass/fail check counts as a full score.
            verdict.score_milli.get_or_insert(SCORE_FULL);
        }
        verdict.violations = v1::reword_violations(&ports.roles, verdict.violations);
        Ok(verdict)
    }

    async fn check_quotes(
        &self,
        ports: &AgentPorts,
        author: &ReadyRole,
        check: Arc<dyn NativeCheck>,
        work: WorkView,
    ) -> Result<CheckVerdict, NativeError> {
        let body = work.body.clone();
        let pages = cited_pages(ports, &self.task.pages, body.bytes()).await?;
        let checking = with_sources_blocking(ports, move |documents| {
            let sources = CitedSources {
                documents,
                spec: &work.spec,
                pages: &pages,
                unverified: OnceLock::new(),
            };
            check
                .check(&work, &sources)
                .map(|verdict| (verdict, sources.unverified.into_inner()))
        });
        Ok(match checking.await?? {
            (verdict, Some(path)) if verdict.accepted() => {
                let _ = self.warning.set(TaskWarning::QuotationUnverified(path));
                // An unread quotation is no evidence for a lesson.
                CheckVerdict::default()
            }
            (verdict, _) if verdict == CheckVerdict::default() && !ports.roles.is_v1() => {
                self.judge_unquoted(author, &body)
            }
            (verdict, _) => verdict,
        })
    }

    /// Decides the `quotes` check for work that contains no quotation. If an earlier round failed that check, the work may be
    /// rejected for dropping its evidence. Otherwise it passes with a warning.
    fn judge_unquoted(&self, author: &ReadyRole, body: &Blob) -> CheckVerdict {
        let mut earlier = self.task.earlier_reasons.iter();
        if earlier.any(|reason| *reason == ReasonCode::QuoteNotFound)
            && let Some(verdict) = checks::reject_dropped_evidence(body.bytes(), author.contract(false))
        {
            return verdict;
        }
        // A `check` node adds no warning, because the task that produced the work already has it.
        if self.task.node.kind != NodeKind::Check {
            let _ = self.warning.set(TaskWarning::NoQuotation);
        }
        CheckVerdict::default()
    }

    /// Builds a check program's input: the work and the inputs that it was made from.
    async fn check_input(
        &self,
        ports: &AgentPorts,
        author: &ReadyRole,
        work: &WorkView,
    ) -> Result<CheckInput, NativeError> {
        let CriticTask {
            spec, node, inputs, ..
        } = &self.task;
        let context = TaskInputs {
            item: inputs.0.clone(),
            inputs: &inputs.1,
            coverage: &self.task.covered,
            target: self.proposal.get().map(|proposal| proposal.merged_with),
        };
        let view = load_task_view(ports, spec, node, &author.spec.input, context).await?;
        let composer = composer_for_role(&ports.natives, &author.spec);
        let composer =
            composer.ok_or_else(|| missing_component_failure(author, author.spec.compose.as_deref()))?;
        let started = with_sources_blocking(ports, move |sources| composer.begin(&view, sources)).await??;
        Ok(CheckInput {
            task: BeginTask {
                id: self.task.past.task_id.to_string(),
                round: self.task.round,
                ..task_description(spec, node, author)
            },
            input: input_json(&started.material()),
            work: author
                .has_json_output()
                .then(|| work.body.bytes())
                .and_then(|body| serde_json::from_slice(body).ok())
                .unwrap_or_else(|| String::from_utf8_lossy(work.body.bytes()).into()),
        })
    }

    fn verdict_event(&self, verdict: CheckVerdict) -> AgentEvent {
        metrics::record_review(if verdict.accepted() {
            "accepted"
        } else {
            "rejected"
        });
        let proposal = self.proposal.get();
        let review = Review {
            artifact_id: self.task.subject.artifact_id,
            version: self.task.subject.version(),
            round: self.task.round,
            violations: verdict.violations,
            score_milli: verdict.score_milli,
            merged_with: proposal.map(|proposal| proposal.merged_with),
        };
        let merged = proposal.and_then(|proposal| proposal.outcome.as_ref().ok());
        let verdict = match merged.filter(|_| review.accepted()) {
            None => AgentEvent::Reviewed { review },
            Some((version, body)) => AgentEvent::Merged(Box::new(MergedProposal {
                review,
                version: Arc::clone(version),
                body: body.clone(),
            })),
        };
        match self.merge.get() {
            None => verdict,
            Some(merge) => AgentEvent::Rebased {
                copy: merge.copy.clone(),
                verdict: Box::new(verdict),
            },
        }
    }
}

/// Fetches a version from the blackboard by artifact and number.
async fn fetch_version(
    ports: &AgentPorts,
    artifact_id: ArtifactId,
    number: u32,
) -> Result<Arc<ArtifactVersion>, AgentFailure> {
    let history = ports.blackboard.history(artifact_id).await;
    let history = history.map_err(|error| AgentFailure::defect(error.to_string()))?;
    let version = history.into_iter().find(|version| version.version == number);
    version.ok_or_else(|| {
        AgentFailure::defect(format!("the blackboard has no version {number} of {artifact_id}"))
    })
}

async fn load_blob(ports: &AgentPorts, digest: Digest) -> Result<Blob, AgentFailure> {
    let body = ports.store.blob(digest).await;
    body.map_err(|error| AgentFailure::defect(error.to_string()))
}

/// Converts a model's review to violations: none if it accepts, and at least one otherwise.
fn opinion_violations(opinion: &OpinionAnswer) -> Vec<Violation> {
    if opinion.accept {
        return Vec::new();
    }
    let reasons = opinion
        .reasons
        .iter()
        .map(|reason| reason.trim())
        .filter(|reason| !reason.is_empty());
    let rejected = |reason: &str| violation(ReasonCode::OpinionRejected, reason.to_owned());
    let mut objections: Vec<Violation> = reasons
        .take(REASONS_MAX)
        .map(|reason| rejected(&reason.chars().take(REASON_CHARS_MAX).collect::<String>()))
        .collect();
    if objections.is_empty() {
        objections.push(rejected(
            "the reviewer did not accept the work and gave no reason",
        ));
    }
    objections
}

const fn violation(reason: ReasonCode, detail: String) -> Violation {
    Violation { reason, detail }
}

#[cfg(test)]
mod tests;
