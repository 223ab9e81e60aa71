//! Tests of each reason that can block a job, with its message and suggested command.

use std::time::Duration;

use anthill_actors::gate::slots::QueuePosition;
use anthill_contracts::codes;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::ports::model::ModelError;
use anthill_contracts::ports::operations::Period;
use anthill_contracts::ports::store::QuestionRow;
use anthill_kit::jobs::job_row;

use super::*;
use crate::services::jobs::TEXT_CHARS_MAX;

const NOW: Timestamp = Timestamp(36_000_000);

/// A kind, and what its text and its remedy say among other things.
type Expected<'a> = (ReasonKind, &'a str, &'a str);

/// A job of which nothing else is known; its journal grew a second ago.
fn facts(status: JobStatus, reason: Option<ReasonCode>, lead: LeadPresence) -> WhyFacts {
    WhyFacts {
        now: NOW,
        caller: None,
        job: JobRow {
            status,
            reason,
            detail: reason.map(|_| "it says why".to_owned()),
            updated_at: Timestamp(NOW.0 - 1_000),
            ..job_row()
        },
        lead,
        calls: Vec::new(),
        tasks: WhyTaskSummary::default(),
        plan: ["read", "write"].map(node).into_iter().collect(),
        workers_max: 8,
        gate_status: None,
        delays: BTreeMap::new(),
    }
}

fn paused(reason: ReasonCode) -> WhyFacts {
    facts(JobStatus::Paused, Some(reason), LeadPresence::Absent(None))
}

/// A job that a lead works on, in this process.
fn running(tasks: impl IntoIterator<Item = TaskRow>) -> WhyFacts {
    let mut facts = facts(JobStatus::Running, None, LeadPresence::Running);
    for task in tasks {
        facts.tasks.add_task(task);
    }
    facts.gate_status = Some(GateStatus {
        hold: None,
        is_blocked_by_budget: false,
        workers: Vec::new(),
        waits: Vec::new(),
        requests: Vec::new(),
    });
    facts
}

/// `write` builds on `read`.
fn node(id: &str) -> PlanNode {
    let deps = if id == "write" {
        vec!["read".to_owned()]
    } else {
        Vec::new()
    };
    PlanNode {
        deps,
        ..PlanNode::new(id, NodeKind::Agent)
    }
}

fn task(node: &str, status: TaskStatus) -> TaskRow {
    let job_id = job_row().job_id;
    TaskRow {
        task_id: TaskId::derive(job_id, node, None),
        node: node.to_owned(),
        label: None,
        status,
        attempt: u32::from(status != TaskStatus::Pending),
        reason: None,
        detail: None,
        spent: Amount::ZERO,
        reused: None,
        output: None,
        started_at: Some(Timestamp(NOW.0 - 60_000)),
        ended_at: None,
        model: None,
        score: None,
        estimated: false,
        role: None,
        tiers: Vec::new(),
        question: None,
        level: DegradationLevel::Usual,
        child: None,
        attempt_at: None,
        dropped: false,
    }
}

fn asking(text: &str) -> TaskRow {
    let question = QuestionRow {
        text: text.to_owned(),
        choices: vec!["north".to_owned(), "south".to_owned()],
        until: Some(Timestamp(NOW.0 + 5)),
        answer: None,
        about: BTreeMap::new(),
    };
    TaskRow {
        question: Some(Box::new(question)),
        ..task("read", TaskStatus::Running)
    }
}

fn hold(tenant: Option<TenantId>) -> Hold {
    Hold {
        scope: WorkScope::Role("reader".to_owned()),
        tenant,
        by: "ops".to_owned(),
        because: "it reads too much".to_owned(),
        since: Timestamp(7),
        warning: None,
    }
}

fn model() -> ModelName {
    "cloud/large".parse().expect("it is a name")
}

fn request(phase: RequestPhase) -> InFlightRequest {
    InFlightRequest {
        model: model(),
        since: Timestamp(NOW.0 - 9_000),
        phase,
    }
}

/// Adds what waits for its turn: one thing, behind three of its tenant.
fn waits(mut facts: WhyFacts, target: SlotKind, limit: BlockingLimit) -> WhyFacts {
    let position = QueuePosition {
        waiting: 1,
        ahead: 3,
        waited: Duration::from_secs(20),
        limit,
    };
    let outlook = facts.gate_status.as_mut().expect("its daemon is asked");
    outlook.waits.push(SlotWait { target, position });
    facts
}

/// Adds a request to a model that is delayed.
fn delayed(mut facts: WhyFacts, outage: Option<&str>) -> WhyFacts {
    let delay = ModelDelay {
        outage: outage.map(|why| (Timestamp(60_000), why.to_owned())),
        until: Some(Timestamp(NOW.0 + 1_000)),
    };
    facts.delays.insert(model(), delay);
    let outlook = facts.gate_status.as_mut().expect("its daemon is asked");
    outlook.requests.push(request(RequestPhase::AwaitingProvider));
    facts
}

fn check(facts: &WhyFacts, expected: &[Expected<'_>]) {
    let why = facts.explain();
    let kinds: Vec<ReasonKind> = why.reasons.iter().map(|reason| reason.kind).collect();
    let expected_kinds: Vec<ReasonKind> = expected.iter().map(|(kind, ..)| *kind).collect();
    assert_eq!(kinds, expected_kinds, "{why:?}");
    for (reason, (_, text, remedy)) in why.reasons.iter().zip(expected) {
        assert!(reason.text.contains(text), "`{text}`: {reason:?}");
        let told = reason.remedy.as_deref().unwrap_or_default();
        let remedy = remedy.replace("JOB", &job_row().job_id.to_string());
        assert!(told.contains(&remedy), "`{remedy}`: {reason:?}");
    }
    let moves = expected_kinds.contains(&ReasonKind::Work);
    assert_eq!(why.moves, moves, "{why:?}");
}

#[test]
fn a_parked_task_is_neither_queued_nor_silent() {
    let parked = |mut facts: WhyFacts| {
        facts.tasks.add_parked(task("read", TaskStatus::Pending));
        facts.calls = vec![new_reason(ReasonKind::Approval, "a call waits")];
        facts
    };
    let waits = (ReasonKind::Approval, "a call waits", "");
    let mut quiet = parked(running([]));
    quiet.job.updated_at = Timestamp(0);
    check(&quiet, &[waits]);
    let mut full = parked(running([task("read", TaskStatus::Running)]));
    full.workers_max = 1;
    check(&full, &[waits, (ReasonKind::Work, "working on `read`", "")]);
    let mut both = parked(paused(ReasonCode::AwaitingApproval));
    both.tasks.add_task(asking("Where to?"));
    check(&both, &[waits, (ReasonKind::Question, "Where to?", "")]);
}

#[test]
fn an_ended_job_reports_its_outcome() {
    let ended = |status, reason| facts(status, reason, LeadPresence::Absent(None));
    check(
        &ended(JobStatus::Succeeded, None),
        &[(ReasonKind::Ended, "the job succeeded", "")],
    );
    check(
        &ended(JobStatus::Failed, Some(ReasonCode::PlanInvalid)),
        &[(
            ReasonKind::Ended,
            "the job failed: it says why (plan_invalid)",
            "`anthill explain ",
        )],
    );
}

#[test]
fn provider_pause_suggests_resuming_the_whole_provider() {
    let provider = "cloud".to_owned();
    let detail = "HTTP 500".to_owned();
    for error in [
        ModelError::KeyRefused {
            provider: provider.clone(),
            detail: detail.clone(),
        },
        ModelError::Unavailable {
            provider,
            attempts: 5,
            detail,
        },
    ] {
        let mut facts = paused(ReasonCode::ModelError);
        facts.job.detail = Some(format!("{}: {error}", error.code().id));
        facts.job.provider = Some("cloud".to_owned());
        facts.job.submitter = Some("key ci".to_owned());
        check(
            &facts,
            &[(ReasonKind::Fault, "HTTP 500", "`anthill resume provider:cloud`")],
        );
    }
}

#[test]
fn a_paused_job_reports_its_reason_and_remedy() {
    check(
        &paused(ReasonCode::BudgetExhausted(Dimension::Usd)),
        &[(
            ReasonKind::JobBudget,
            "the job reached its usd limit",
            "`anthill job resume JOB --budget usd=LIMIT`",
        )],
    );
    check(
        &paused(ReasonCode::Poison),
        &[(ReasonKind::SetAside, "it says why", "`anthill job resume JOB`")],
    );
    check(
        &paused(ReasonCode::SecretMissing),
        &[(
            ReasonKind::Fault,
            "it says why (secret_missing)",
            "`anthill explain ",
        )],
    );
    check(
        &paused(ReasonCode::Interrupted),
        &[(ReasonKind::Left, "has stopped", "`anthill job resume JOB`")],
    );
    let mut asks = paused(ReasonCode::Unanswered);
    asks.tasks.add_task(asking("Where to?"));
    check(
        &asks,
        &[(
            ReasonKind::Question,
            "`read` is waiting for an answer: Where to? (north, south)",
            "`anthill job answer JOB read ANSWER`",
        )],
    );
    assert_eq!(asks.explain().reasons[0].until, Some(Timestamp(NOW.0 + 5)));
}

#[test]
fn a_blocker_is_reported_until_it_clears() {
    let tenant: TenantId = "red".parse().expect("it is a name");
    let met = |obstacle: Blocker| {
        let mut facts = paused(ReasonCode::Held);
        facts.job.obstacle = Some(Box::new(obstacle));
        facts
    };
    let mut held = met(Blocker::Hold(hold(Some(tenant.clone()))));
    let text = "`role:reader` is paused by ops: it reads too much";
    check(
        &held,
        &[(
            ReasonKind::Held,
            text,
            "`anthill resume role:reader --tenant red`",
        )],
    );
    held.caller = Some(tenant.clone());
    check(&held, &[(ReasonKind::Held, text, "`anthill resume role:reader`")]);
    let outlook = |hold: Option<Hold>, is_blocked_by_budget: bool| GateStatus {
        hold,
        is_blocked_by_budget,
        workers: Vec::new(),
        waits: Vec::new(),
        requests: Vec::new(),
    };
    held.gate_status = Some(outlook(Some(hold(None)), false));
    let by_others = "an operator of all tenants runs `anthill resume role:reader`";
    check(&held, &[(ReasonKind::Held, text, by_others)]);
    held.gate_status = Some(outlook(None, false));
    let gone = (ReasonKind::Place, "no longer blocked", "`anthill job resume JOB`");
    check(&held, &[gone]);

    let until = Some(Timestamp(NOW.0 + 9));
    let mut short = met(Blocker::Budget(Shortfall {
        whose: Some(tenant),
        period: Period::Day,
        dimension: Dimension::Usd,
        limit: 5_000_000,
        cost: 70_000,
        until,
        spent: Some(4_951_000),
    }));
    let used_up = (
        ReasonKind::TenantBudget,
        "the budget of tenant `red` for this day is exhausted: $4.951 of $5.00 spent, the next call may cost $0.07",
        "raises `serve.tenants.red.budget.day`",
    );
    check(&short, &[used_up]);
    assert_eq!(short.explain().reasons[0].until, until);
    short.gate_status = Some(outlook(None, true));
    check(&short, &[used_up]);
    short.gate_status = Some(outlook(None, false));
    check(&short, &[gone]);
}

#[test]
fn a_job_without_a_lead_reports_the_cause() {
    let full = UserError::new(&codes::DISK_FULL, "no space is left");
    check(
        &facts(JobStatus::Running, None, LeadPresence::Absent(Some(full))),
        &[(
            ReasonKind::Broken,
            "AH0203: no space is left",
            "`anthill job resume JOB`",
        )],
    );
    // When it was killed is not known, only when it has last written.
    let killed = facts(JobStatus::Running, None, LeadPresence::Absent(None));
    let text = "is gone; it last wrote at 1970-01-01T09:59Z";
    check(&killed, &[(ReasonKind::Left, text, "`anthill job resume JOB`")]);
    assert_eq!(killed.explain().reasons[0].since, None);
    for (room, text, remedy) in [
        (
            StartBlocker::TenantLimit(3),
            "the tenant has reached its limit of 3 jobs",
            ".jobs_max`",
        ),
        (
            StartBlocker::NodeBusy,
            "other open jobs first",
            "`anthill job resume JOB`",
        ),
        (
            StartBlocker::Suspected,
            "crashed repeatedly",
            "`anthill job resume JOB`",
        ),
        (StartBlocker::Unclaimed, "on any node", "`serve.jobs_max`"),
        (
            StartBlocker::MissingResources("`folder:docs`".to_owned()),
            "has `folder:docs`",
            "missing folder",
        ),
        (StartBlocker::Trial, "one per node", "start another node"),
        (
            StartBlocker::OwnerUnresponsive,
            "does not respond",
            "lease expires",
        ),
    ] {
        let waiting = facts(
            JobStatus::Paused,
            Some(ReasonCode::Interrupted),
            LeadPresence::Pending(room),
        );
        check(&waiting, &[(ReasonKind::Place, text, remedy)]);
    }
}

#[test]
fn queued_job_names_its_limit_but_no_other_tenant() {
    let one = || running([task("read", TaskStatus::Running)]);
    let tool = WorkScope::Tool("web_fetch".to_owned());
    let provider = WorkScope::Provider("cloud".to_owned());
    for (of, limit, text, remedy) in [
        (
            SlotKind::Agent,
            BlockingLimit::Tenant(2),
            "the tenant may run at most 2 agents at once",
            ".agents_max`",
        ),
        (
            SlotKind::Agent,
            BlockingLimit::Scope(WorkScope::Role("reader".to_owned()), 1),
            "`role:reader` may run at most 1 agent at once",
            "`serve.at_once.\"role:reader\"`",
        ),
        (
            SlotKind::Agent,
            BlockingLimit::Total(4),
            "the node may run at most 4 agents at once",
            "`serve.agents_max`",
        ),
        (
            SlotKind::Callee(tool),
            BlockingLimit::Total(1),
            "`tool:web_fetch` accepts at most 1 call at once",
            "`serve.at_once.\"tool:web_fetch\"`",
        ),
        (
            SlotKind::Callee(provider),
            BlockingLimit::Total(6),
            "`provider:cloud` accepts at most 6 calls at once",
            "`models.providers.cloud.concurrency_max`",
        ),
    ] {
        let facts = waits(one(), of, limit);
        let told = format!("{text}, and the tenant has 3 ahead in the queue; waiting: 1 ");
        check(&facts, &[(ReasonKind::Turn, told.as_str(), remedy)]);
        let since = facts.explain().reasons[0].since;
        assert_eq!(since, Some(Timestamp(NOW.0 - 20_000)));
    }
    // Its own limit: both tasks of `read` could begin.
    let mut full = running([
        task("read", TaskStatus::Running),
        task("read", TaskStatus::Pending),
        task("write", TaskStatus::Pending),
    ]);
    full.workers_max = 1;
    let own = "the job may run at most 1 agent at once; waiting: 1 task";
    check(
        &full,
        &[
            (ReasonKind::Turn, own, "`work.workers_max`"),
            (ReasonKind::Work, "working on `read`", ""),
        ],
    );
}

#[test]
fn requests_that_wait_name_their_provider_or_the_budget() {
    let one = || running([task("read", TaskStatus::Running)]);
    check(
        &delayed(one(), Some("HTTP 503")),
        &[(
            ReasonKind::Provider,
            "the provider `cloud` has been unavailable since 1970-01-01T00:01Z",
            "`anthill doctor --server`",
        )],
    );
    // That requests wait behind each other says no more.
    let behind = waits(
        delayed(one(), None),
        SlotKind::Model(model()),
        BlockingLimit::Total(1),
    );
    check(
        &behind,
        &[(
            ReasonKind::Provider,
            "`cloud/large` is rate limited",
            "automatically",
        )],
    );
    let mut unpaid = one();
    let outlook = unpaid.gate_status.as_mut().expect("its daemon is asked");
    outlook.requests.push(request(RequestPhase::AwaitingBudget));
    check(&unpaid, &[(ReasonKind::TenantBudget, "waiting: 1 request", "")]);
}

#[test]
fn working_job_is_reported_silent_after_long_inactivity() {
    let attempt_at = Some(Timestamp(NOW.0 - 5));
    let again = TaskRow {
        attempt: 5,
        attempt_at,
        ..task("read", TaskStatus::Running)
    };
    let fifth = running([again]);
    check(&fifth, &[(ReasonKind::Work, "working on `read`, attempt 5", "")]);
    assert_eq!(fifth.explain().reasons[0].since, attempt_at);
    let mut working = running([task("read", TaskStatus::Running)]);
    check(&working, &[(ReasonKind::Work, "working on `read`", "")]);
    working.job.updated_at = Timestamp(NOW.0 - SILENCE_MS);
    check(&working, &[(ReasonKind::Work, "working on `read`", "")]);
    working.job.updated_at = Timestamp(NOW.0 - SILENCE_MS - 1);
    let outlook = working.gate_status.as_mut().expect("its daemon is asked");
    outlook.requests.push(request(RequestPhase::Sent));
    let silent = "running: `read`; a request to `cloud/large` has been in flight since";
    check(
        &working,
        &[(ReasonKind::Silent, silent, "`anthill kill job:JOB`")],
    );
}

/// The deepest comes first: a job that is held back has no use for an answer or a mended plan before that.
#[test]
fn all_reasons_are_listed_root_cause_first() {
    let failed = TaskRow {
        detail: Some("no such page".to_owned()),
        ..task("read", TaskStatus::Failed)
    };
    // Nodes that a planner has taken out of the plan.
    let gone = (0..=NAMED_MAX).map(|number| task(&format!("gone-{number}"), TaskStatus::Failed));
    let others = [
        failed,
        task(PLANNING_NODE, TaskStatus::Running),
        asking("Where to?"),
    ];
    let mut facts = running(gone.chain(others));
    let outlook = facts.gate_status.as_mut().expect("its daemon is asked");
    outlook.hold = Some(hold(None));
    check(
        &facts,
        &[
            (
                ReasonKind::Held,
                "`role:reader` is paused",
                "`anthill resume role:reader`",
            ),
            (
                ReasonKind::Question,
                "Where to?",
                "`anthill job answer JOB read ANSWER`",
            ),
            (
                ReasonKind::Failure,
                "`read` failed: no such page; this blocks `write`",
                "`anthill job transcript JOB ",
            ),
            (ReasonKind::Repair, "a planner is revising the plan", ""),
            (ReasonKind::Work, "working on `#plan`", ""),
        ],
    );
}

#[test]
fn reasons_are_limited_for_large_jobs() {
    let many = 10_000;
    let statuses = [TaskStatus::Running, TaskStatus::Failed, TaskStatus::Pending];
    let tasks = (0..many).flat_map(|_| statuses.map(|status| task("read", status)));
    let questions = (0..many).map(|_| asking(&"why ".repeat(TEXT_CHARS_MAX)));
    let mut facts = running(tasks.chain(questions));
    for number in 0..100 {
        let tool = WorkScope::Tool(format!("t{number}"));
        facts = waits(facts, SlotKind::Callee(tool), BlockingLimit::Total(1));
    }
    let why = facts.explain();
    assert_eq!(why.reasons.len(), JobExplanation::REASONS_MAX);
    assert!(why.moves, "more are at work than wait");
    let of_kind = |kind: ReasonKind| why.reasons.iter().filter(|reason| reason.kind == kind).count();
    assert_eq!(of_kind(ReasonKind::Question), NAMED_MAX);
    let longest = why.reasons.iter().map(|reason| reason.text.chars().count()).max();
    assert!(longest < Some(2 * TEXT_CHARS_MAX), "{longest:?}");
}
