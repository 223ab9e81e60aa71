//! Derives the reasons why a job is not progressing from facts about it. All facts are inputs, so tests can supply
//! them.

use std::collections::BTreeMap;

use anthill_actors::gate::GateStatus;
use anthill_actors::gate::in_flight::{InFlightRequest, RequestPhase};
use anthill_actors::gate::slots::{BlockingLimit, SlotKind, SlotWait};
use anthill_actors::gate::workers::WorkerWait;
use anthill_actors::step_agent::TIMEOUT_PAUSE_SUFFIX;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, TenantId};
use anthill_contracts::job::blocker::{Blocker, Shortfall};
use anthill_contracts::job::explanation::{JobExplanation, Reason, ReasonKind};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::state::PLANNING_NODE;
use anthill_contracts::job::step::{FAILED_TRIES, TASK_AT_STEP_LIMIT};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::ModelDelay;
use anthill_contracts::ports::operations::{Hold, WorkScope};
use anthill_contracts::ports::store::{JobRow, JobStatus, TaskRow};

use crate::services::jobs::{CANNOT_RUN, truncate_text};

/// The time without a journal write after which a job is reported as silent, in milliseconds.
const SILENCE_MS: u64 = 5 * 60 * 1000;

/// Maximum number of tasks of one kind that are listed individually.
const NAMED_MAX: usize = 4;

/// The facts from which a job's `job why` response is derived.
pub(super) struct WhyFacts {
    pub(super) now: Timestamp,
    /// The caller's tenant, if it is limited to one.
    pub(super) caller: Option<TenantId>,
    pub(super) job: JobRow,
    pub(super) lead: LeadPresence,
    /// The reasons for the job's calls that wait for approval or are in doubt.
    pub(super) calls: Vec<Reason>,
    pub(super) tasks: WhyTaskSummary,
    pub(super) plan: Plan,
    /// The job's limit on concurrent agents.
    pub(super) workers_max: u64,
    /// The job's status at the gate. `None` if another process runs the job.
    pub(super) gate_status: Option<GateStatus>,
    /// The delays that block requests to the job's models.
    pub(super) delays: BTreeMap<ModelName, ModelDelay>,
}

/// Whether a job has a lead.
#[derive(Debug)]
pub(super) enum LeadPresence {
    /// A lead is running the job.
    Running,
    /// A daemon will start a lead as soon as it can.
    Pending(StartBlocker),
    /// The job has no lead. Contains the error that stopped the last one, if the journal does not record it.
    Absent(Option<UserError>),
}

/// The reason why a due job has not started yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StartBlocker {
    /// The tenant is at its job limit, with this many jobs.
    TenantLimit(usize),
    /// The daemon is resuming other jobs first.
    NodeBusy,
    /// The job is suspected of crashing the daemon, so it waits until the daemon has stayed up for a while without it.
    Suspected,
    /// No node of the cluster has claimed the job yet.
    Unclaimed,
    /// No node has these resources, which are formatted for display.
    MissingResources(String),
    /// The job is suspected of crashing nodes, and waits for a node that runs no other such job.
    Trial,
    /// The job's owner does not respond.
    OwnerUnresponsive,
}

/// A summary of a job's tasks for diagnosis. It retains only a few rows, however many tasks the job has.
#[derive(Debug, Default)]
pub(super) struct WhyTaskSummary {
    /// The summary of each plan node's tasks.
    nodes: BTreeMap<String, PlanNodeTaskSummary>,
    /// Number of tasks that have an agent.
    running: u64,
    /// The tasks that have been running longest.
    longest_running: Vec<TaskRow>,
    /// The first few tasks that wait for a person's answer.
    awaiting_answer: Vec<TaskRow>,
    /// Number of tasks whose call waits for a person.
    parked: u64,
}

/// A summary of one plan node's tasks.
#[derive(Debug, Default)]
struct PlanNodeTaskSummary {
    has_started: bool,
    pending: u64,
    open: u64,
    /// The first task that failed.
    failed: Option<TaskRow>,
}

impl WhyTaskSummary {
    /// Adds a task to the summary.
    pub(super) fn add_task(&mut self, task: TaskRow) {
        let node = self.nodes.entry(task.node.clone()).or_default();
        node.has_started |= task.attempt > 0 || task.status.is_terminal();
        node.open += u64::from(!task.status.is_terminal());
        let question = task.question.as_deref();
        let asks = question.is_some_and(|question| question.answer.is_none());
        match task.status {
            TaskStatus::Pending | TaskStatus::Running if asks => {
                self.awaiting_answer.push(task);
                self.awaiting_answer.truncate(NAMED_MAX);
            }
            TaskStatus::Pending => node.pending += 1,
            TaskStatus::Running => {
                self.running += 1;
                self.longest_running.push(task);
                self.longest_running.sort_by_key(attempt_started_at);
                self.longest_running.truncate(NAMED_MAX);
            }
            TaskStatus::Failed if node.failed.is_none() => node.failed = Some(task),
            _ => {}
        }
    }

    /// Adds a task whose call waits for a person, and which is therefore neither queued nor running.
    pub(super) fn add_parked(&mut self, task: TaskRow) {
        let node = self.nodes.entry(task.node).or_default();
        (node.has_started, node.open) = (true, node.open + 1);
        self.parked += 1;
    }

    /// Returns the number of tasks that wait only for an agent.
    fn ready_count(&self, plan: &Plan) -> u64 {
        let has_ended = |dep: &String| self.nodes.get(dep).is_some_and(|node| node.open == 0);
        let is_ready = |(name, node): &(&String, &PlanNodeTaskSummary)| {
            let deps = plan.node(name).map(|node| node.deps.as_slice());
            node.has_started || deps.is_some_and(|deps| deps.iter().all(has_ended))
        };
        let ready = self.nodes.iter().filter(is_ready);
        ready.map(|(_, node)| node.pending).sum()
    }
}

impl WhyFacts {
    /// Derives the `job why` response.
    pub(super) fn explain(&self) -> JobExplanation {
        let mut reasons = if self.job.status.is_terminal() {
            vec![self.end_reason()]
        } else {
            self.open_job_reasons()
        };
        reasons.extend_from_slice(&self.calls);
        if reasons.is_empty() {
            // The cause of the wait has just disappeared, so fall back to the job's recorded detail.
            reasons.push(new_reason(ReasonKind::Fault, self.detail()));
        }
        reasons.sort_by_key(|reason| reason.kind);
        let moves = reasons.iter().any(|reason| reason.kind == ReasonKind::Work);
        reasons.truncate(JobExplanation::REASONS_MAX);
        JobExplanation {
            job_id: self.job.job_id,
            moves,
            reasons,
            trouble: self.job.trouble.clone(),
        }
    }

    fn end_reason(&self) -> Reason {
        let text = match self.job.status {
            JobStatus::Succeeded => "the job succeeded".to_owned(),
            JobStatus::Cancelled if self.job.job_id.is_call() && self.job.detail.is_some() => {
                format!("the call was refused: {}", self.detail())
            }
            JobStatus::Cancelled => "the job was cancelled".to_owned(),
            _ => format!("the job failed: {}", self.detail()),
        };
        Reason {
            since: Some(self.job.updated_at),
            // The client of a model call has already received the error.
            remedy: self.code_remedy().filter(|_| !self.job.job_id.is_call()),
            ..new_reason(ReasonKind::Ended, text)
        }
    }

    fn open_job_reasons(&self) -> Vec<Reason> {
        if let Some(parent) = self
            .job
            .parent()
            .filter(|_| !matches!(self.lead, LeadPresence::Running))
        {
            let remedy = Some(format!("`anthill job why {parent}`"));
            return vec![Reason {
                remedy,
                ..new_reason(
                    ReasonKind::Work,
                    format!("it is a child job, and waits for {parent} to resume it"),
                )
            }];
        }
        let hold = self
            .gate_status
            .as_ref()
            .and_then(|outlook| outlook.hold.as_ref());
        let mut reasons: Vec<Reason> = hold.map(|hold| self.hold_reason(hold)).into_iter().collect();
        match &self.lead {
            LeadPresence::Running if self.job.status == JobStatus::Paused => {
                reasons.push(new_reason(ReasonKind::Work, "the job is about to resume"));
            }
            LeadPresence::Running => reasons.extend(self.run_reasons()),
            LeadPresence::Pending(room) => reasons.push(self.start_blocker_reason(room)),
            LeadPresence::Absent(problem) => {
                reasons.extend(problem.as_ref().map(|problem| self.problem_reason(problem)));
                if self.job.status == JobStatus::Paused {
                    reasons.extend(self.pause_reasons());
                } else if problem.is_none() {
                    let last = self.job.updated_at.to_minute();
                    reasons.push(self.abandoned_reason(&format!(
                        "the process that ran the job is gone; it last wrote at {last}"
                    )));
                }
            }
        }
        reasons
    }

    fn hold_reason(&self, hold: &Hold) -> Reason {
        let (who, option) = match (&self.caller, &hold.tenant) {
            // A caller that is limited to one tenant cannot release a hold on all tenants.
            (Some(_), None) => (" an operator of all tenants runs", String::new()),
            (None, Some(tenant)) => ("", format!(" --tenant {tenant}")),
            _ => ("", String::new()),
        };
        Reason {
            since: Some(hold.since),
            remedy: Some(format!(
                "the job resumes after{who} `anthill resume {}{option}`",
                hold.scope
            )),
            ..new_reason(ReasonKind::Held, Blocker::Hold(hold.clone()).to_string())
        }
    }

    fn start_blocker_reason(&self, blocker: &StartBlocker) -> Reason {
        let (text, remedy) = match blocker {
            StartBlocker::TenantLimit(jobs) => (
                format!(
                    "queued for a job slot: the tenant has reached its limit of {} at once",
                    format_count(*jobs as u64, "job")
                ),
                speed_up_remedy(&format!("serve.tenants.{}.jobs_max", self.job.tenant)),
            ),
            StartBlocker::NodeBusy => (
                "queued for a job slot: the daemon is resuming other open jobs first".to_owned(),
                self.with_job_id("`anthill job resume JOB` uses one of the slots reserved for callers"),
            ),
            StartBlocker::Suspected => (
                "the daemon crashed repeatedly, and will resume this job once it has stayed up without it"
                    .to_owned(),
                self.with_job_id("`anthill job resume JOB` resumes it now"),
            ),
            StartBlocker::Unclaimed => (
                "queued for a job slot on any node".to_owned(),
                "the job resumes when a node has a free slot; add a node or raise `serve.jobs_max`".to_owned(),
            ),
            StartBlocker::MissingResources(needs) => (
                format!("no node that accepts jobs has {needs}"),
                codes::NO_NODE.remedy.to_owned(),
            ),
            StartBlocker::Trial => (
                "two nodes died while they ran this job and others, so these jobs resume one per node, and not on the \
                 cluster's last node"
                    .to_owned(),
                self.with_job_id("start another node, or resume it now with `anthill job resume JOB`"),
            ),
            StartBlocker::OwnerUnresponsive => (
                "the node that owns the job does not respond".to_owned(),
                "another node continues the job when that node's lease expires".to_owned(),
            ),
        };
        Reason {
            // A job that has never started has only the frame of its submission.
            since: self
                .paused_at()
                .or((self.job.seq == 1).then_some(self.job.submitted_at)),
            remedy: Some(remedy),
            ..new_reason(ReasonKind::Place, text)
        }
    }

    fn problem_reason(&self, problem: &UserError) -> Reason {
        Reason {
            since: self.paused_at(),
            remedy: Some(self.with_job_id(problem.code.remedy)),
            ..new_reason(
                ReasonKind::Broken,
                format!("{}: {}", problem.code.id, problem.message),
            )
        }
    }

    fn abandoned_reason(&self, text: &str) -> Reason {
        Reason {
            since: self.paused_at(),
            remedy: Some(self.with_job_id("resume the job with `anthill job resume JOB`")),
            ..new_reason(ReasonKind::Left, text)
        }
    }

    /// Returns when the job paused, if that was journaled. A killed process records no pause.
    fn paused_at(&self) -> Option<Timestamp> {
        (self.job.status == JobStatus::Paused).then_some(self.job.updated_at)
    }

    /// Returns the part of a pause's detail that names the provider's error.
    fn provider_error_detail(&self) -> Option<String> {
        let detail = self.job.detail.as_deref()?;
        detail.find(FAILED_TRIES).map(|at| format!("; {}", &detail[at..]))
    }

    /// Explains what a paused job is waiting for.
    fn pause_reasons(&self) -> Vec<Reason> {
        let since = Some(self.job.updated_at);
        match self.job.reason {
            Some(ReasonCode::Held) => self.blocker_reason().into_iter().collect(),
            Some(reason) if waits_for_person(reason) => self.question_reasons(),
            Some(ReasonCode::BudgetExhausted(dimension)) => {
                let spent = dimension.format_count(self.job.spent.get(dimension));
                let tries = self.provider_error_detail();
                let first = if tries.is_some() {
                    "once the provider works again, "
                } else {
                    ""
                };
                let remedy = format!(
                    "{first}resume with a higher limit: `anthill job resume JOB --budget {dimension}=LIMIT`"
                );
                let text = if self.detail().starts_with(TASK_AT_STEP_LIMIT) {
                    self.detail()
                } else {
                    let detail = self.job.detail.as_deref().unwrap_or_default();
                    let need = detail.find("the next call must reserve").map(|at| format!(", and {}", &detail[at..]));
                    format!("the job reached its {dimension} limit: it has spent {spent}{}", need.or(tries).unwrap_or_default())
                };
                vec![Reason {
                    since,
                    remedy: Some(self.with_job_id(&remedy)),
                    ..new_reason(ReasonKind::JobBudget, text)
                }]
            }
            Some(ReasonCode::ProgramFailed) if self.detail().contains(TIMEOUT_PAUSE_SUFFIX) => vec![Reason {
                since,
                remedy: Some(self.with_job_id("run `anthill job resume JOB`")),
                ..new_reason(ReasonKind::Fault, self.detail())
            }],
            Some(ReasonCode::Diverged) => vec![Reason {
                since,
                remedy: Some(self.with_job_id(
                    "restore what has changed and run `anthill job resume JOB`, or else `anthill job cancel JOB`",
                )),
                ..new_reason(ReasonKind::Fault, self.detail())
            }],
            Some(ReasonCode::Poison) => vec![Reason {
                since,
                remedy: Some(self.with_job_id("retry with `anthill job resume JOB`")),
                ..new_reason(ReasonKind::SetAside, self.detail())
            }],
            Some(ReasonCode::Interrupted) if self.detail().starts_with(CANNOT_RUN) => vec![self.abandoned_reason(&self.detail())],
            Some(ReasonCode::ModelError) if self.job.until.is_some() => vec![self.outage_reason()],
            Some(ReasonCode::Interrupted) | None => vec![self.abandoned_reason("the node that ran the job has stopped")],
            Some(_) => vec![Reason {
                since,
                remedy: self.fault_remedy(),
                ..new_reason(ReasonKind::Fault, self.detail())
            }],
        }
    }

    /// Explains a job that waits to retry its provider.
    fn outage_reason(&self) -> Reason {
        let subject = match &self.job.provider {
            Some(name) => format!("`anthill resume provider:{name}`"),
            None => self.with_job_id("`anthill job resume JOB`"),
        };
        Reason {
            since: Some(self.job.updated_at),
            until: self.job.until,
            remedy: Some(format!("the job resumes automatically; {subject} resumes it now")),
            ..new_reason(ReasonKind::Provider, self.detail())
        }
    }

    /// Explains what blocks a job that a daemon will resume automatically. Returns `None` if the cause is a hold that was
    /// already reported.
    fn blocker_reason(&self) -> Option<Reason> {
        let now = self.gate_status.as_ref();
        let is_gone = match self.job.obstacle.as_deref() {
            Some(Blocker::Hold(_)) if now.is_some_and(|now| now.hold.is_some()) => return None,
            Some(Blocker::Hold(_)) => now.is_some(),
            Some(Blocker::Budget(_)) => now.is_some_and(|now| !now.is_blocked_by_budget),
            Some(Blocker::Other(_)) | None => false,
        };
        if is_gone {
            let text = match self.job.submitter {
                Some(_) => "the job is no longer blocked, and the daemon will resume it within the hour",
                None => {
                    "the job is no longer blocked, but the daemon does not resume a job that was started without it"
                }
            };
            return Some(Reason {
                remedy: Some(self.with_job_id("`anthill job resume JOB` resumes it now")),
                ..new_reason(ReasonKind::Place, text)
            });
        }
        Some(match self.job.obstacle.as_deref() {
            Some(Blocker::Hold(hold)) => self.hold_reason(hold),
            Some(Blocker::Budget(shortfall)) => Reason {
                since: Some(self.job.updated_at),
                until: shortfall.until,
                remedy: Some(budget_remedy(shortfall)),
                ..new_reason(
                    ReasonKind::TenantBudget,
                    format!("{shortfall}{}", self.provider_error_detail().unwrap_or_default()),
                )
            },
            Some(Blocker::Other(_)) | None => {
                Reason {
                    since: Some(self.job.updated_at),
                    remedy: Some(self.with_job_id(
                        "the daemon retries every hour; retry now with `anthill job resume JOB`",
                    )),
                    ..new_reason(ReasonKind::Held, self.detail())
                }
            }
        })
    }

    fn question_reasons(&self) -> Vec<Reason> {
        let asked = self.tasks.awaiting_answer.iter().filter_map(|task| {
            let question = task.question.as_deref()?;
            let choices = match question.choices.as_slice() {
                [] => String::new(),
                choices => format!(" ({})", choices.join(", ")),
            };
            let answering = format!("`anthill job answer JOB {} ANSWER`", task.node);
            let text = format!(
                "`{}` is waiting for an answer: {}{choices}",
                task.node,
                truncate_text(&question.text)
            );
            Some(Reason {
                since: task.started_at,
                until: question.until,
                remedy: Some(self.with_job_id(&answering)),
                ..new_reason(ReasonKind::Question, text)
            })
        });
        asked.collect()
    }

    /// Explains what a job with a lead is doing and waiting for.
    fn run_reasons(&self) -> Vec<Reason> {
        let mut reasons = self.question_reasons();
        let mut waiting = 0;
        if let Some(outlook) = &self.gate_status {
            let (of_requests, requests) = self.request_reasons(&outlook.requests);
            let others = outlook
                .waits
                .iter()
                .filter(|wait| !self.is_already_reported(wait));
            reasons.extend(of_requests);
            waiting += requests;
            for wait in &outlook.workers {
                waiting += wait.tasks;
                reasons.push(worker_wait_reason(wait));
            }
            for wait in others {
                waiting += wait.position.waiting;
                reasons.push(self.slot_wait_reason(wait));
            }
        }
        reasons.extend(self.agent_limit_reason());
        reasons.extend(self.failure_reasons());
        let at_work = self.tasks.running.saturating_sub(waiting);
        let is_idle = self.tasks.running + self.tasks.parked == 0 && self.tasks.awaiting_answer.is_empty();
        if at_work > 0 || is_idle {
            let quiet_ms = self.now.0.saturating_sub(self.job.updated_at.0);
            reasons.push(if quiet_ms > SILENCE_MS {
                self.silence_reason()
            } else {
                self.work_reason(at_work)
            });
        }
        reasons
    }

    /// Explains the model requests that wait for a provider or for budget, and returns their number.
    fn request_reasons(&self, requests: &[InFlightRequest]) -> (Vec<Reason>, u64) {
        let mut reasons = Vec::new();
        let mut waiting = 0;
        let mut tell = |kind: ReasonKind, why: String, held: &[&InFlightRequest]| {
            waiting += held.len() as u64;
            let count = format_count(held.len() as u64, "request");
            Reason {
                since: held.iter().map(|request| request.since).min(),
                ..new_reason(kind, format!("{why}; waiting: {count}"))
            }
        };
        for (model, delay) in &self.delays {
            let is_held = |request: &&InFlightRequest| {
                request.phase == RequestPhase::AwaitingProvider && request.model == *model
            };
            let held: Vec<&InFlightRequest> = requests.iter().filter(is_held).collect();
            if !held.is_empty() {
                let remedy = match delay.outage {
                    Some(_) => {
                        "the job continues when the provider responds; `anthill doctor --server` shows \
                         how the provider is reached"
                    }
                    None => "the job continues automatically",
                };
                reasons.push(Reason {
                    until: delay.until,
                    remedy: Some(remedy.to_owned()),
                    ..tell(ReasonKind::Provider, describe_delay(model, delay), &held)
                });
            }
        }
        let unpaid = requests
            .iter()
            .filter(|request| request.phase == RequestPhase::AwaitingBudget);
        let unpaid: Vec<&InFlightRequest> = unpaid.collect();
        if !unpaid.is_empty() {
            let why = "requests in flight may use up the rest of a budget".to_owned();
            reasons.push(tell(ReasonKind::TenantBudget, why, &unpaid));
        }
        (reasons, waiting)
    }

    /// Whether a wait is for a model whose delay was already reported.
    fn is_already_reported(&self, wait: &SlotWait) -> bool {
        matches!(&wait.target, SlotKind::Model(model) if self.delays.contains_key(model))
    }

    fn slot_wait_reason(&self, SlotWait { target, position }: &SlotWait) -> Reason {
        let noun = match target {
            SlotKind::Agent => "agent",
            SlotKind::Model(_) => "request",
            SlotKind::Callee(_) | SlotKind::Executor => "call",
        };
        let at_most = |most: &usize| format!("at most {}", format_count(*most as u64, noun));
        // The second value is the configuration key that sets the limit.
        let (limit, key) = match (&position.limit, target) {
            (BlockingLimit::Tenant(most), _) => (
                format!("the tenant may run {} at once", at_most(most)),
                Some(format!("serve.tenants.{}.agents_max", self.job.tenant)),
            ),
            (BlockingLimit::Scope(scope, most), _) => (
                format!("`{scope}` may run {} at once", at_most(most)),
                Some(format!("serve.at_once.\"{scope}\"")),
            ),
            (BlockingLimit::Total(most), SlotKind::Agent) => (
                format!("the node may run {} at once", at_most(most)),
                Some("serve.agents_max".to_owned()),
            ),
            (BlockingLimit::Total(most), SlotKind::Callee(callee)) => (
                format!("`{callee}` accepts {} at once", at_most(most)),
                Some(match callee {
                    WorkScope::Provider(name) => format!("models.providers.{name}.concurrency_max"),
                    callee => format!("serve.at_once.\"{callee}\""),
                }),
            ),
            (BlockingLimit::Total(_), SlotKind::Model(model)) => {
                (format!("requests to `{model}` are sent one at a time"), None)
            }
            (BlockingLimit::Total(most), SlotKind::Executor) => (
                format!("the node may run {} to tools at once", at_most(most)),
                None,
            ),
        };
        let before = match position.ahead {
            0 => "the job is next in its tenant's queue".to_owned(),
            before => format!("the tenant has {before} ahead in the queue"),
        };
        let waited = u64::try_from(position.waited.as_millis()).unwrap_or(u64::MAX);
        let count = format_count(position.waiting, noun);
        Reason {
            since: Some(Timestamp(self.now.0.saturating_sub(waited))),
            remedy: key.map(|key| speed_up_remedy(&key)),
            ..new_reason(
                ReasonKind::Turn,
                format!("queued: {limit}, and {before}; waiting: {count}"),
            )
        }
    }

    /// Reports the job's own agent limit, if tasks are waiting only for that.
    fn agent_limit_reason(&self) -> Option<Reason> {
        let ready = self.tasks.ready_count(&self.plan);
        let most = self.workers_max;
        if ready == 0 || self.tasks.running < most {
            return None;
        }
        let most = format_count(most, "agent");
        let count = format_count(ready, "task");
        Some(Reason {
            remedy: Some("for future jobs, raise `work.workers_max` in the job file".to_owned()),
            ..new_reason(
                ReasonKind::Turn,
                format!("the job may run at most {most} at once; waiting: {count}"),
            )
        })
    }

    fn failure_reasons(&self) -> Vec<Reason> {
        let is_needed = |task: &&TaskRow| self.plan.node(&task.node).is_some_and(|node| !node.optional);
        let failed = self.tasks.nodes.values().filter_map(|node| node.failed.as_ref());
        let failed = failed.filter(is_needed).take(NAMED_MAX);
        let mut reasons: Vec<Reason> = failed.map(|task| self.failure_reason(task)).collect();
        let planner = self
            .tasks
            .longest_running
            .iter()
            .find(|task| task.node == PLANNING_NODE);
        if let Some(planner) = planner.filter(|_| !self.plan.nodes.is_empty()) {
            reasons.push(Reason {
                since: attempt_started_at(planner),
                ..new_reason(
                    ReasonKind::Repair,
                    "a planner is revising the plan after a failure",
                )
            });
        }
        reasons
    }

    fn failure_reason(&self, task: &TaskRow) -> Reason {
        let builders = self.plan.iter().filter(|node| node.deps.contains(&task.node));
        let builders: Vec<String> = builders.map(|node| format!("`{}`", node.id)).collect();
        let follows = match builders.as_slice() {
            [] => String::new(),
            builders => format!("; this blocks {}", format_names(builders, builders.len() as u64)),
        };
        let reason = task
            .reason
            .map_or_else(String::new, |reason| format!(" ({reason})"));
        let detail = truncate_text(task.detail.as_deref().unwrap_or("no reason given"));
        let looking = format!(
            "see what happened with `anthill job transcript JOB {}`",
            task.task_id
        );
        Reason {
            since: task.ended_at,
            remedy: Some(self.with_job_id(&looking)),
            ..new_reason(
                ReasonKind::Failure,
                format!("{} failed{reason}: {detail}{follows}", task_name(task)),
            )
        }
    }

    fn silence_reason(&self) -> Reason {
        let agents = match self.running_task_names().as_str() {
            "" => "no agent is running".to_owned(),
            names => format!("running: {names}"),
        };
        let requests = self.gate_status.iter().flat_map(|outlook| &outlook.requests);
        let out = requests.filter(|request| request.phase == RequestPhase::Sent);
        let asked = out
            .min_by_key(|request| request.since)
            .map_or_else(String::new, |request| {
                let since = request.since.to_minute();
                format!(
                    "; a request to `{}` has been in flight since {since}",
                    request.model
                )
            });
        let remedy = if self.gate_status.is_some() {
            "stop the job's agents with `anthill kill job:JOB`, then restart them with `anthill resume job:JOB`"
        } else {
            "stop the command that is running the job; `anthill job resume JOB` resumes it after its last step"
        };
        Reason {
            since: Some(self.job.updated_at),
            remedy: Some(self.with_job_id(remedy)),
            ..new_reason(
                ReasonKind::Silent,
                format!("the job has written nothing for a long time; {agents}{asked}"),
            )
        }
    }

    fn work_reason(&self, at_work: u64) -> Reason {
        let text = match (at_work, self.plan.nodes.is_empty()) {
            (0, true) => "the job is being planned".to_owned(),
            (0, false) => "the next tasks are about to start".to_owned(),
            _ if at_work == self.tasks.running => format!("working on {}", self.running_task_names()),
            _ => format!("{at_work} of {} agents are working", self.tasks.running),
        };
        let first = self.tasks.longest_running.first();
        Reason {
            since: first.and_then(attempt_started_at),
            ..new_reason(ReasonKind::Work, text)
        }
    }

    /// Lists the names of the longest-running tasks.
    fn running_task_names(&self) -> String {
        let names: Vec<String> = self.tasks.longest_running.iter().map(task_name).collect();
        format_names(&names, self.tasks.running)
    }

    /// Formats the job's recorded detail and reason code.
    fn detail(&self) -> String {
        let detail = self.job.detail.as_deref().map(truncate_text);
        let reason = self.job.reason.map(|reason| reason.to_string());
        match (detail, reason) {
            (Some(detail), Some(reason)) => format!("{detail} ({reason})"),
            (detail, reason) => detail.or(reason).unwrap_or_else(|| "no reason given".to_owned()),
        }
    }

    /// Returns the remedy for the job's error code, with a pointer to `anthill explain`.
    fn code_remedy(&self) -> Option<String> {
        let code = self.job.code()?;
        let remedy = format!("{}; see `anthill explain {}` for details", code.remedy, code.id);
        Some(self.with_job_id(&remedy))
    }

    /// Like [`Self::code_remedy`], for a paused job. A provider's failure may have paused other jobs too, so
    /// for a daemon's job this adds the command that resumes all of them.
    fn fault_remedy(&self) -> Option<String> {
        let remedy = self.code_remedy()?;
        let provider = self
            .job
            .provider
            .as_deref()
            .filter(|_| self.job.submitter.is_some());
        Some(match provider {
            Some(name) => {
                format!(
                    "{remedy}; `anthill resume provider:{name}` resumes all jobs paused by this provider's failure"
                )
            }
            None => remedy,
        })
    }

    /// Replaces `JOB` in `text` with the job's id.
    fn with_job_id(&self, text: &str) -> String {
        text.replace("JOB", &self.job.job_id.to_string())
    }
}

/// Whether a job that paused for this reason waits for an answer, an approval or a resolution.
pub(super) const fn waits_for_person(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::Unanswered | ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt
    )
}

/// Returns the remedy for an exhausted budget.
fn budget_remedy(Shortfall { whose, period, .. }: &Shortfall) -> String {
    let place = match whose {
        Some(tenant) => format!("serve.tenants.{tenant}.budget.{}", period.as_str()),
        None => format!("serve.budget.{}", period.as_str()),
    };
    raise_limit_remedy(&place)
}

/// Returns the remedy for a job that is blocked until the configuration key `key` is raised.
fn raise_limit_remedy(key: &str) -> String {
    format!(
        "the job resumes as soon as an operator raises `{key}` in the configuration and runs `anthill reload`"
    )
}

/// Returns the remedy for a job that continues in any case, but sooner if `key` is raised.
fn speed_up_remedy(key: &str) -> String {
    format!(
        "the job continues automatically, or sooner if an operator raises `{key}` and runs `anthill reload`"
    )
}

/// Explains tasks that wait for an SDK worker.
fn worker_wait_reason(wait: &WorkerWait) -> Reason {
    let of_version = |version: &Option<String>| match version {
        Some(version) => format!("version `{version}`"),
        None => "no version".to_owned(),
    };
    let mut text = format!("waiting for a worker of the role `{}`", wait.demand.role);
    if wait.demand.version.is_some() {
        text = format!("{text} with {}", of_version(&wait.demand.version));
    }
    if !wait.polling.is_empty() {
        let versions: Vec<String> = wait.polling.iter().map(of_version).collect();
        text = format!(
            "{text}; the connected workers have {}",
            format_names(&versions, versions.len() as u64)
        );
    }
    Reason {
        since: Some(wait.since),
        remedy: Some(format!(
            "start such a worker with a key of tenant `{}`, or give one more slots",
            wait.demand.tenant
        )),
        ..new_reason(
            ReasonKind::Worker,
            format!("{text}; waiting: {}", format_count(wait.tasks, "task")),
        )
    }
}

/// Describes why requests to a model are waiting for its provider.
fn describe_delay(model: &ModelName, delay: &ModelDelay) -> String {
    match &delay.outage {
        Some((from, why)) => format!(
            "the provider `{}` has been unavailable since {}, and gets one request at a time until it responds: {}",
            model.provider(),
            from.to_minute(),
            truncate_text(why)
        ),
        None => format!("`{model}` is rate limited and accepts no more requests yet"),
    }
}

/// Creates a reason with no times and no remedy.
fn new_reason(kind: ReasonKind, text: impl Into<String>) -> Reason {
    Reason {
        kind,
        text: text.into(),
        since: None,
        until: None,
        remedy: None,
    }
}

/// Returns when a task's current attempt started.
fn attempt_started_at(task: &TaskRow) -> Option<Timestamp> {
    task.attempt_at.or(task.started_at)
}

/// Formats a task as its plan node, label and attempt.
fn task_name(task: &TaskRow) -> String {
    let item = task
        .label
        .as_ref()
        .map_or_else(String::new, |label| format!(" ({label})"));
    let attempt = match task.attempt {
        0 | 1 => String::new(),
        attempt => format!(", attempt {attempt}"),
    };
    format!("`{}`{item}{attempt}", task.node)
}

fn format_count(number: u64, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// Lists the first few `names`, and how many of `all` are left out.
fn format_names(names: &[String], all: u64) -> String {
    let shown = &names[..names.len().min(NAMED_MAX)];
    match all - shown.len() as u64 {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests;
