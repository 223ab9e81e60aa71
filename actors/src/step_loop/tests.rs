//! Tests that the loop runs each step once, in order, and only after it is granted.

use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{TokenCountSource, Usage};
use serde_json::json;

use super::*;

/// Asks with nothing but the number of turns.
#[derive(Debug)]
struct Counting;

impl RequestBuilder for Counting {
    fn build_request(&self, turns: &[ConversationTurn]) -> ModelRequest {
        ModelRequest {
            model: ModelName::default(),
            system: turns.len().to_string(),
            messages: Vec::new(),
            tools: Vec::new(),
            answer_schema: None,
            answer_tokens_max: 1,
            data: Value::Null,
            ..ModelRequest::default()
        }
    }

    fn is_read_only(&self, tool: &str) -> bool {
        tool == "read"
    }
}

fn task() -> TaskId {
    TaskId::derive(JobId::new(1, 1), "read", Some(0))
}

fn step(seq: u32) -> StepId {
    StepId::derive(task(), seq)
}

fn call(number: usize, tool: &str) -> ToolCall {
    ToolCall {
        call: number.to_string(),
        tool: tool.to_owned(),
        args: json!({ "n": number, "body": "the answer" }),
    }
}

fn reply(text: &str, tool_calls: Vec<ToolCall>) -> ModelReply {
    ModelReply {
        text: text.to_owned(),
        tool_calls,
        stop: StopReason::End,
        usage: Usage::default(),
        cost: Amount::ZERO,
        model: "m".to_owned(),
        counted: TokenCountSource::Provider,
        thought_bytes: 0,
        state: None,
        ..ModelReply::default()
    }
}

fn searches(count: usize) -> ModelReply {
    reply("", (0..count).map(|number| call(number, "search")).collect())
}

fn output(ok: bool) -> ToolOutput {
    ToolOutput {
        ok,
        ..ToolOutput::failure("seen")
    }
}

/// A question after so many turns.
fn ask(turns: usize) -> StepAction {
    let turns = vec![ConversationTurn::Rejected(Vec::new()); turns];
    StepAction::CallModel(Arc::new(Counting.build_request(&turns)))
}

/// The call with this number, in the step with that one.
fn run(number: usize, seq: u32) -> StepAction {
    let call = call(number, "search");
    let call_id = ToolCallId::derive(step(seq), &call.tool, &canonical_json(&call.args));
    StepAction::CallTool(Arc::new(call), call_id)
}

fn answer(seq: u32, text: &str) -> AgentAnswer {
    AgentAnswer {
        text: text.to_owned(),
        step_id: step(seq),
        ending: ReplyEnding::Complete,
    }
}

fn resumed(recorded: Vec<RecordedEvent>, next_seq: u32) -> (StepLoop<Counting>, LoopAction) {
    let mut replay = StepReplay::new(task(), Counting);
    for recorded in recorded {
        replay.apply(recorded);
    }
    replay.resume(next_seq)
}

fn flaws() -> Vec<Violation> {
    vec![Violation {
        reason: ReasonCode::TooLong,
        detail: "too long".to_owned(),
    }]
}

/// What a step that was taken is followed by.
fn next_of(step: Option<LoopAction>) -> NextAction {
    match step {
        Some(LoopAction::Record(taken)) => taken.next,
        other => panic!("no step to record: {other:?}"),
    }
}

#[test]
fn tool_calls_run_before_the_next_model_call() {
    let (mut machine, first) = resumed(vec![], 0);
    assert_eq!(first, LoopAction::Reserve(step(0), ask(0)));
    assert_eq!(
        machine.step(LoopInput::Granted(step(0))),
        Some(LoopAction::Execute(step(0), ask(0)))
    );
    let next = next_of(machine.step(LoopInput::Replied(step(0), Arc::new(searches(1)))));
    assert_eq!(next, NextAction::Step(step(1), run(0, 1)));
    assert_eq!(machine.step(LoopInput::Durable(step(0))), None);
    assert_eq!(
        machine.step(LoopInput::Granted(step(1))),
        Some(LoopAction::Execute(step(1), run(0, 1)))
    );
    let next = next_of(machine.step(LoopInput::ToolEnded(step(1), Arc::new(output(true)))));
    assert_eq!(next, NextAction::Step(step(2), ask(2)));
    machine.step(LoopInput::Durable(step(1)));
    machine.step(LoopInput::Granted(step(2)));
    let last = Arc::new(reply("the end", vec![]));
    let recorded = machine.step(LoopInput::Replied(step(2), Arc::clone(&last)));
    let StepAction::CallModel(request) = ask(2) else {
        unreachable!()
    };
    let taken = CompletedStep {
        step_id: step(2),
        seq: 2,
        outcome: StepExchange::Model(request, last),
        next: NextAction::Conclude(answer(2, "the end")),
    };
    assert_eq!(recorded, Some(LoopAction::Record(Box::new(taken))));
    // It may be asked again before its answer is durable: the next step waits for a reservation that stands behind it.
    assert_eq!(
        machine.step(LoopInput::InvalidAnswer(flaws())),
        Some(LoopAction::Reserve(step(3), ask(4)))
    );
    assert_eq!(machine.step(LoopInput::Durable(step(2))), None);
    assert_eq!(
        machine.step(LoopInput::Granted(step(3))),
        Some(LoopAction::Execute(step(3), ask(4)))
    );
}

/// The grant of the next step stands in the same frame as the record of the last one; it counts once both are durable.
#[test]
fn grant_before_previous_step_is_durable_is_ignored() {
    let (mut machine, _) = resumed(vec![], 0);
    machine.step(LoopInput::Granted(step(0)));
    machine.step(LoopInput::Replied(step(0), Arc::new(searches(1))));
    assert_eq!(machine.step(LoopInput::Granted(step(1))), None);
    assert_eq!(machine.step(LoopInput::Durable(step(0))), None);
    assert_eq!(
        machine.step(LoopInput::Granted(step(1))),
        Some(LoopAction::Execute(step(1), run(0, 1)))
    );
}

#[test]
fn a_resumed_loop_continues_after_the_recorded_steps() {
    let check = |recorded: &[RecordedEvent], expected: LoopAction| {
        let next_seq = u32::try_from(recorded.len()).expect("a few steps");
        assert_eq!(resumed(recorded.to_vec(), next_seq).1, expected);
    };
    let said = |seq, reply| RecordedEvent::Reply(step(seq), Box::new(reply));
    let ran = |seq, number| RecordedEvent::Tool(step(seq), 0, call(number, "search"), output(true));
    let record = [
        said(0, searches(2)),
        ran(1, 0),
        ran(2, 1),
        said(3, reply("the end", vec![])),
    ];
    check(&record[..1], LoopAction::Reserve(step(1), run(0, 1)));
    check(&record[..2], LoopAction::Reserve(step(2), run(1, 2)));
    check(&record[..3], LoopAction::Reserve(step(3), ask(3)));
    check(&record, LoopAction::Conclude(answer(3, "the end")));
    // What a provider's failure has cost brings no turn: the same is asked again.
    let failed = ModelReply {
        stop: StopReason::Failed,
        ..reply("overloaded", vec![])
    };
    check(&[said(0, failed)], LoopAction::Reserve(step(1), ask(0)));
}

#[test]
fn an_answer_may_be_posted_through_a_tool() {
    let posts = |ok| {
        let call = call(0, POST_ARTIFACT);
        vec![
            RecordedEvent::Reply(step(0), Box::new(reply("", vec![call.clone()]))),
            RecordedEvent::Tool(step(1), 0, call, output(ok)),
        ]
    };
    let (mut machine, first) = resumed(posts(true), 2);
    assert_eq!(first, LoopAction::Conclude(answer(1, "the answer")));
    assert_eq!(
        machine.step(LoopInput::InvalidAnswer(flaws())),
        Some(LoopAction::Reserve(step(2), ask(3)))
    );
    assert_eq!(machine.invalid_answers(), 1);
    assert_eq!(
        machine.step(LoopInput::InvalidAnswer(flaws())),
        None,
        "only an answer can be tried again"
    );
    assert_eq!(resumed(posts(false), 2).1, LoopAction::Reserve(step(2), ask(2)));
}

#[test]
fn a_rejected_answer_is_requested_again() {
    let rejected = |recorded| {
        vec![
            RecordedEvent::Reply(step(0), Box::new(reply("the end", vec![]))),
            recorded,
        ]
    };
    for (recorded, misfits) in [
        (RecordedEvent::Rejected(flaws()), 0),
        (RecordedEvent::InvalidAnswer(flaws()), 1),
    ] {
        let (machine, first) = resumed(rejected(recorded), 1);
        assert_eq!(
            (first, machine.invalid_answers()),
            (LoopAction::Reserve(step(1), ask(2)), misfits)
        );
    }
}

#[test]
fn late_and_foreign_inputs_change_nothing() {
    let (mut machine, _) = resumed(vec![], 0);
    for late in [
        LoopInput::Durable(step(0)),
        LoopInput::Granted(step(7)),
        LoopInput::ToolEnded(step(0), Arc::new(output(true))),
    ] {
        assert_eq!(machine.step(late), None);
    }
    assert_eq!(
        machine.step(LoopInput::Granted(step(0))),
        Some(LoopAction::Execute(step(0), ask(0)))
    );
    assert_eq!(
        machine.step(LoopInput::Granted(step(0))),
        None,
        "a second grant takes nothing"
    );
}

#[test]
fn a_denied_reservation_ends_the_loop() {
    let (mut machine, _) = resumed(vec![], 4);
    let ended = machine.step(LoopInput::Denied(step(4), Dimension::Usd));
    assert_eq!(ended, Some(LoopAction::Exhausted(step(4), Dimension::Usd)));
    assert_eq!(machine.step(LoopInput::Granted(step(4))), None);
}

/// A conversation in which the same tool is called again and again, as it is on record.
fn circle(tool: &str, times: u32) -> Vec<RecordedEvent> {
    let steps = (0..times).flat_map(|time| {
        let said = RecordedEvent::Reply(step(2 * time), Box::new(reply("", vec![call(0, tool)])));
        [
            said,
            RecordedEvent::Tool(step(2 * time + 1), 0, call(0, tool), output(true)),
        ]
    });
    steps.collect()
}

#[test]
fn stalled_agent_stops_and_records_its_last_step() {
    let (mut machine, _) = resumed(circle("run", 3), 6);
    machine.step(LoopInput::Granted(step(6)));
    machine.step(LoopInput::Replied(
        step(6),
        Arc::new(reply("", vec![call(0, "run")])),
    ));
    machine.step(LoopInput::Durable(step(6)));
    machine.step(LoopInput::Granted(step(7)));
    let next = next_of(machine.step(LoopInput::ToolEnded(step(7), Arc::new(output(true)))));
    let NextAction::Stalled(seen) = next else {
        panic!("it goes on: {next:?}");
    };
    assert!(seen.contains("`run"), "{seen}");
    assert_eq!(machine.step(LoopInput::Durable(step(7))), None);
    // It died before its lead heard of it: the next one reads the same steps, and comes to the same.
    assert_eq!(resumed(circle("run", 4), 8).1, LoopAction::Stalled(seen));
}

/// A table of five rows needs the same rate in each, and the model asks for all of them before it has seen one.
#[test]
fn equal_calls_in_one_reply_count_once() {
    let rows: u32 = 5;
    let asked = |time: u32| {
        let first = time * (rows + 1);
        let calls = vec![call(0, "run"); rows as usize];
        let said = RecordedEvent::Reply(step(first), Box::new(reply("", calls)));
        let ran = (1..=rows)
            .map(move |row| RecordedEvent::Tool(step(first + row), 0, call(0, "run"), output(true)));
        std::iter::once(said).chain(ran)
    };
    let once: Vec<RecordedEvent> = asked(0).collect();
    assert_eq!(
        resumed(once, rows + 1).1,
        LoopAction::Reserve(step(rows + 1), ask(6))
    );
    // One that goes on asking for what it was told is ended all the same.
    let again: Vec<RecordedEvent> = (0..4).flat_map(asked).collect();
    let ended = resumed(again, 4 * (rows + 1)).1;
    assert!(matches!(ended, LoopAction::Stalled(_)), "{ended:?}");
}

#[test]
fn a_repeatedly_rejected_answer_stalls_the_loop() {
    let refusal = |misfit: bool, seq: u32| {
        let said = RecordedEvent::Reply(step(seq), Box::new(reply("the end", vec![])));
        let refused = if misfit {
            RecordedEvent::InvalidAnswer(flaws())
        } else {
            RecordedEvent::Rejected(flaws())
        };
        [said, refused]
    };
    let recorded = [refusal(true, 0), refusal(false, 1), refusal(true, 2)].concat();
    let twice = recorded[..4].to_vec();
    assert_eq!(resumed(twice.clone(), 2).1, LoopAction::Reserve(step(2), ask(4)));
    let LoopAction::Stalled(seen) = resumed(recorded, 3).1 else {
        panic!("it is asked again");
    };
    assert!(seen.ends_with("too_long: too long"), "{seen}");
    // The same where it is refused now.
    let third = RecordedEvent::Reply(step(2), Box::new(reply("the end", vec![])));
    let (mut machine, _) = resumed([twice, vec![third]].concat(), 3);
    assert_eq!(
        machine.step(LoopInput::InvalidAnswer(flaws())),
        Some(LoopAction::Stalled(seen))
    );
}

/// Three searches that bring nothing new after the first one: the next question says so, and the same question
/// follows from the record.
#[test]
fn agent_is_prompted_to_answer_before_it_stalls() {
    let times = FRUITLESS_SEARCHES_MAX + 1;
    let asked = |turns: usize, seq: u32| LoopAction::Reserve(step(seq), ask(turns));
    let searched = circle("read", times);
    // Two turns a search, and the word that it has enough.
    let turns = 2 * times as usize;
    assert_eq!(
        resumed(searched.clone(), 2 * times).1,
        asked(turns + 1, 2 * times)
    );
    let (mut machine, _) = resumed(searched.clone(), 2 * times);
    machine.step(LoopInput::Granted(step(2 * times)));
    let again = Arc::new(reply("", vec![call(0, "read")]));
    let next = next_of(machine.step(LoopInput::Replied(step(2 * times), Arc::clone(&again))));
    assert!(
        matches!(next, NextAction::Step(_, StepAction::CallTool(..))),
        "{next:?}"
    );
    let went_on = [
        searched,
        vec![
            RecordedEvent::Reply(step(2 * times), Box::new(reply("", vec![call(0, "read")]))),
            RecordedEvent::Tool(step(2 * times + 1), 0, call(0, "read"), output(true)),
        ],
    ];
    let ended = resumed(went_on.concat(), 2 * times + 2).1;
    assert!(matches!(ended, LoopAction::Stalled(_)), "{ended:?}");
}
