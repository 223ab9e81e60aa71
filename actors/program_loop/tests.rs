//! What a program asks is answered once, and what is on record only to the same question.

use anthill_contracts::id::JobId;
use serde_json::json;

use super::*;

fn machine(past: Vec<Answered>) -> ProgramLoop {
    let next_seq = u32::try_from(past.len()).expect("a few");
    let task_id = TaskId::planning(JobId::new(1, 1));
    ProgramLoop::new(task_id, next_seq, past.into())
}

fn call(path: &str) -> Wanted {
    Wanted::Tool(Arc::new(ToolCall {
        call: String::new(),
        tool: "read_file".to_owned(),
        args: json!({ "path": path }),
    }))
}

fn said(text: &str) -> Answer {
    Answer::Result {
        ok: true,
        text: text.to_owned(),
        unknown: false,
        note: None,
    }
}

fn address(question: &str) -> Digest {
    Digest::of(question.as_bytes())
}

#[test]
fn a_step_is_reserved_taken_and_counted() {
    let mut machine = machine(Vec::new());
    let Reaction::Reserve(step_id, action) = machine.want(call("a"), address("a")) else {
        panic!("nothing is on record");
    };
    assert_eq!(
        machine.granted(StepId::derive(TaskId::planning(JobId::new(1, 1)), 7)),
        None
    );
    assert_eq!(machine.granted(step_id), Some(action.clone()));
    assert_eq!(machine.ended(step_id), Some((0, action)));
    assert_eq!(machine.ended(step_id), None, "a late word changes nothing");
    assert_ne!(machine.next_id(), step_id);
}

#[test]
fn what_is_on_record_answers_the_same_question_alone() {
    let answered = |seq, question: &str| Answered {
        seq,
        request: address(question),
        answer: said(question),
    };
    let past = || vec![answered(0, "a"), answered(1, "b")];
    let mut same = machine(past());
    assert_eq!(same.want(call("a"), address("a")), Reaction::Tell(said("a")));
    assert_eq!(same.want(call("b"), address("b")), Reaction::Tell(said("b")));
    assert!(matches!(
        same.want(call("c"), address("c")),
        Reaction::Reserve(..)
    ));
    let mut other = machine(past());
    assert_eq!(other.want(call("a"), address("a")), Reaction::Tell(said("a")));
    assert_eq!(other.want(call("c"), address("c")), Reaction::Diverged(1));
}

/// Five rows of a table needed the rate of the same currency, and the program was ended at the fourth one.
#[test]
fn a_program_may_look_the_same_up_for_each_row() {
    const ROWS: u32 = 100;
    let answered = |seq| Answered {
        seq,
        request: address("a"),
        answer: said("1.08"),
    };
    // Half of the rows are on record: it was started anew.
    let mut machine = machine((0..ROWS / 2).map(answered).collect());
    for row in 0..ROWS {
        match machine.want(call("a"), address("a")) {
            Reaction::Tell(answer) => assert_eq!((answer, row < ROWS / 2), (said("1.08"), true)),
            Reaction::Reserve(step_id, _) => assert!(machine.ended(step_id).is_some(), "row {row}"),
            Reaction::Diverged(seq) => panic!("row {row} is asked at the place of {seq}"),
        }
    }
}

#[test]
fn work_that_is_refused_again_and_again_ends_a_program() {
    let mut machine = machine(Vec::new());
    let refused: Vec<bool> = (0..3)
        .map(|_| machine.refused(address("work"), "too long").is_some())
        .collect();
    assert_eq!(refused, [false, false, true]);
}
