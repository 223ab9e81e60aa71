//! Jobs that wait for a person's answer, and requests from people while a lead is running.

use std::collections::BTreeMap;

use anthill_contracts::job::plan::REPLY_BYTES_MAX;
use anthill_contracts::ports::clock::Timestamp;

use super::*;

/// A question that waits for a second.
fn question() -> PlanNode {
    PlanNode {
        role: None,
        instructions: Some("Publish it?".to_owned()),
        choices: vec!["yes".to_owned(), "no".to_owned()],
        wait: Some(Millis(1_000)),
        ..node("approve", NodeKind::Ask, &[])
    }
}

/// A job at second 5, with an agent at work beside the question.
fn asked(question: PlanNode) -> Told {
    let mut told = Told::over(&[]);
    told.cx.now = Timestamp(5_000);
    told.begin(BudgetLimits::default(), None);
    told.hear(templated(vec![
        node("write", NodeKind::Agent, &[]),
        question,
        node("publish", NodeKind::Agent, &["write", "approve"]),
    ]));
    told
}

/// The same when nothing is left but the question.
fn parked(question: PlanNode) -> Told {
    let mut told = asked(question);
    assert_eq!(told.status(), JobStatus::Running);
    told.report(worker("write"), AgentEvent::Finished);
    told
}

fn begin(epoch: u64, answer: Option<PersonAnswer>) -> LeadInput {
    LeadInput::Start(RunStart {
        node_id: NodeId::new(1, 1),
        epoch,
        spec: None,
        bundle: Vec::new(),
        topup: None,
        invalid: None,
        request: answer.map(JobRequest::Answer),
    })
}

/// Another lead of the job, some milliseconds after its beginning.
fn resumed(earlier: &Told, after_ms: u64, answer: Option<PersonAnswer>) -> Told {
    let mut told = Told::over(&earlier.events);
    told.cx.now = Timestamp(5_000 + after_ms);
    told.hear(begin(earlier.lead.job().epoch + 1, answer));
    told
}

fn answer(text: &str) -> PersonAnswer {
    PersonAnswer {
        task_id: worker("approve").task_id,
        text: text.to_owned(),
        by: "ann".to_owned(),
        asked_by: 1,
    }
}

/// What a person is told who answers.
fn reply(told: &mut Told, text: &str) -> Result<(), String> {
    told.hear(LeadInput::Request(JobRequest::Answer(answer(text))));
    match told.steps.last() {
        Some(LeadAction::Reply(outcome)) => outcome.clone().map_err(|error| error.message),
        other => panic!("a reply is expected, not {other:?}"),
    }
}

fn kinds(told: &Told) -> Vec<&'static str> {
    told.events.iter().map(JobEvent::kind).collect()
}

#[test]
fn a_job_waits_for_an_answer_without_a_lead() {
    let first = parked(question());
    let job = first.lead.job();
    assert_eq!(
        (job.reason, job.detail.as_str(), job.until),
        (
            Some(ReasonCode::Unanswered),
            "`approve` asks: Publish it? (yes, no)",
            Some(Timestamp(6_000))
        )
    );
    assert!(matches!(first.steps.last(), Some(LeadAction::End)));
    let again = resumed(&first, 500, None);
    assert_eq!(kinds(&again), ["lead_changed", "job_paused"]);
    let until = again.lead.job().until;
    assert_eq!(until, Some(Timestamp(6_000)), "a restart prolongs nothing");
}

#[test]
fn answer_resumes_the_job_and_counts_once() {
    let first = parked(question());
    let mut told = resumed(&first, 500, Some(answer("yes")));
    assert_eq!(told.started().len(), 1, "`publish` begins");
    let task = &told.lead.job().tasks[&answer("").task_id];
    assert_eq!(task.output, Some(Digest::of(br#""yes""#)));
    assert_eq!(reply(&mut told, "yes"), Ok(()));
    assert!(reply(&mut told, "no").is_err_and(|why| why.ends_with("a different answer")));
    let answers = kinds(&told)
        .into_iter()
        .filter(|kind| *kind == "question_answered");
    assert_eq!(answers.count(), 1);
    let job = told.lead.job();
    assert_eq!(job.questions.open(&job.tasks).count(), 0);
}

/// A lead died before it had replied. The next one asked anew, was told the answer again, and took it for one to its own
/// question.
#[test]
fn answer_to_a_superseded_question_is_rejected() {
    let answered = PersonAnswer {
        asked_by: 2,
        ..answer("no")
    };
    let refused = answered.is_new_to(parked(question()).lead.job());
    assert!(refused.is_err_and(|why| why.message.ends_with("has since asked a new question")));
}

/// What the question is about was due to be done anew when the job was resumed with the answer. That was let go of, though its
/// person was told that it had been taken in.
#[test]
fn answer_is_journaled_even_if_the_question_repeats() {
    let mut first = Told::over(&[]);
    first.cx.now = Timestamp(5_000);
    first.begin(BudgetLimits::default(), None);
    let about_draft = PlanNode {
        deps: vec!["draft".to_owned()],
        ..question()
    };
    first.hear(templated(vec![
        node("facts", NodeKind::Agent, &[]),
        node("draft", NodeKind::Agent, &["facts"]),
        about_draft,
    ]));
    for agent in ["facts", "draft"] {
        first.report(worker(agent), AgentEvent::Finished);
    }
    let reading = first.steps.iter().find_map(|step| match step {
        LeadAction::QueryInputs(reading) => Some(reading.clone()),
        _ => None,
    });
    let reading = reading.expect("the question shows the draft");
    let found = Ok(reading.evaluate(&BTreeMap::new()));
    first.hear(LeadInput::InputsQueried { reading, found });
    let made = Some(Digest::of(b"made"));
    for event in &mut first.events {
        if let JobEvent::TaskSucceeded { output, .. } = event {
            *output = made;
        }
    }
    let task_id = worker("facts").task_id;
    first.events.extend([
        JobEvent::TaskReopened { task_id, item: None },
        JobEvent::TaskSucceeded {
            task_id,
            output: made,
            reused: None,
            memo: None,
        },
    ]);
    let told = resumed(&first, 500, Some(answer("yes")));
    assert!(kinds(&told).contains(&"question_answered"));
    assert_eq!(told.started().len(), 1, "`draft` begins anew");
}

#[test]
fn invalid_answers_are_rejected() {
    let mut chosen = asked(question());
    let refused = reply(&mut chosen, "maybe");
    assert!(refused.is_err_and(|why| why.ends_with("expected `yes` or `no`")));
    let mut free = asked(PlanNode {
        choices: Vec::new(),
        ..question()
    });
    for (bytes, is_answer) in [(0, false), (REPLY_BYTES_MAX + 1, false), (REPLY_BYTES_MAX, true)] {
        assert_eq!(reply(&mut free, &"x".repeat(bytes)).is_ok(), is_answer, "{bytes}");
    }
    let astray = PersonAnswer {
        task_id: worker("write").task_id,
        ..answer("yes")
    };
    assert!(astray.is_new_to(free.lead.job()).is_err(), "it asks nothing");
}

#[test]
fn question_times_out_with_or_without_a_lead() {
    let otherwise = PlanNode {
        otherwise: Some("no".to_owned()),
        ..question()
    };
    let task_id = answer("").task_id;
    let mut told = asked(otherwise.clone());
    let armed = |told: &Told| {
        let last = told.steps.iter().rev().find_map(|step| match step {
            LeadAction::ArmBackoff { wait_ms, .. } => Some(*wait_ms),
            _ => None,
        });
        last.expect("a timer is armed")
    };
    assert_eq!(armed(&told), 1_000);
    // The clock was set back by a moment.
    told.cx.now = Timestamp(5_990);
    told.hear(LeadInput::BackoffOver { task_id });
    assert_eq!(armed(&told), 10);
    told.cx.now = Timestamp(6_000);
    told.hear(LeadInput::BackoffOver { task_id });
    let by_plan = JobEvent::QuestionAnswered {
        task_id,
        text: "no".to_owned(),
        by: None,
    };
    assert!(told.events.contains(&by_plan));
    assert!(resumed(&parked(otherwise), 1_000, None).events.contains(&by_plan));
    let failed = resumed(&parked(question()), 1_000, None);
    let job = failed.lead.job();
    assert_eq!(
        (job.status, job.reason),
        (JobStatus::Failed, Some(ReasonCode::Unanswered))
    );
}

/// It is cancelled by a lead that hears of it before its first frame is durable.
#[test]
fn a_job_that_waits_for_an_answer_can_be_cancelled() {
    let mut told = Told::over(&parked(question()).events);
    let mut out = Vec::new();
    for input in [begin(2, None), LeadInput::Cancel] {
        told.lead.step(told.cx, input, &mut out);
    }
    assert_eq!(told.status(), JobStatus::Cancelled);
}

/// The steps that agents were let take.
fn granted(told: &Told) -> usize {
    let is_grant = |step: &&LeadAction| matches!(step, LeadAction::SendCommand(_, AgentCommand::Granted(_)));
    told.steps.iter().filter(is_grant).count()
}

#[test]
fn top_up_resumes_agents_waiting_for_budget() {
    let limits = |tokens, seconds: u64| BudgetLimits {
        tokens_out: Some(tokens),
        wall: Some(Millis(seconds * 1_000)),
        ..BudgetLimits::default()
    };
    let mut told = Told::over(&[]);
    told.begin(limits(100, 1), None);
    let agents = ["first", "second"];
    told.hear(templated(
        agents.map(|id| node(id, NodeKind::Agent, &[])).to_vec(),
    ));
    for agent in agents {
        let amount = Amount {
            tokens_out: 90,
            ..ONE_STEP
        };
        reserved(&mut told, worker(agent), amount);
    }
    assert_eq!(granted(&told), 1);
    told.hear(LeadInput::Request(JobRequest::TopUp(limits(200, 60))));
    assert_eq!(granted(&told), 2);
    let has_replied = told
        .steps
        .iter()
        .any(|step| matches!(step, LeadAction::Reply(Ok(()))));
    assert!(has_replied);
    // The first timer was armed for a second.
    told.hear(LeadInput::WallTimeExhausted);
    assert!(
        !told
            .steps
            .iter()
            .any(|step| matches!(step, LeadAction::StopAgents))
    );
    told.hear(LeadInput::WallTimeExhausted);
    assert!(matches!(told.steps.last(), Some(LeadAction::StopAgents)));
}
