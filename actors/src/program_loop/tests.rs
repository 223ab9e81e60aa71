//! Tests of program replay: each request runs once, in whatever order it is repeated, and a program that diverges from
//! its journal repeats no write.

use anthill_contracts::id::JobId;
use serde_json::json;

use super::*;

fn task_id() -> TaskId {
    TaskId::planning(JobId::new(1, 1))
}

fn model(prompt: &str) -> Wanted {
    Wanted::Model(Arc::new(ModelRequest {
        system: prompt.to_owned(),
        ..ModelRequest::default()
    }))
}

fn tool(label: &str, argument: &str, writes: bool) -> Wanted {
    let call = Arc::new(ToolCall {
        call: label.to_owned(),
        tool: if writes { "refund" } else { "search" }.to_owned(),
        args: json!({ "of": argument }),
    });
    Wanted::Tool { call, writes }
}

fn digest(wanted: &Wanted) -> Digest {
    Digest::of(format!("{wanted:?}").as_bytes())
}

fn said(seq: u32) -> Answer {
    Answer::Result {
        ok: true,
        text: seq.to_string(),
        unknown: false,
        note: None,
    }
}

fn want(machine: &mut ProgramLoop, wanted: &Wanted) -> Reaction {
    machine.want(wanted, digest(wanted))
}

/// Runs these requests, and returns what a restart finds.
fn record(requests: &[Wanted]) -> Record {
    let mut machine = ProgramLoop::new(task_id(), 0, Record::default());
    let mut record = Record::default();
    for wanted in requests {
        let Reaction::Take(action) = want(&mut machine, wanted) else {
            panic!("nothing is on record");
        };
        let step_id = machine.begin(action);
        let (seq, action) = machine.ended(step_id).expect("it is under way");
        let call = match action {
            Action::Ask(_) => None,
            Action::Run(call, id) => Some(RecordedCall {
                id,
                tool: call.tool.clone(),
                label: call.call.clone(),
            }),
        };
        let write = call.iter().filter(|call| call.tool == "refund");
        record.writes.extend(write.map(|call| {
            (
                call.id,
                (call.tool.clone(), arguments_blob(&json!({ "of": "x" })).digest()),
            )
        }));
        record.first_seq = Some(0);
        record.answers.push(Answered {
            seq,
            request: digest(wanted),
            body: digest(wanted),
            answer: said(seq),
            call,
        });
    }
    record
}

fn restarted(record: Record) -> ProgramLoop {
    ProgramLoop::new(
        task_id(),
        u32::try_from(record.answers.len()).expect("a few"),
        record,
    )
}

fn stops(reaction: &Reaction) -> bool {
    matches!(reaction, Reaction::Mismatch(Mismatch { write: Some(_), .. }))
}

#[test]
fn a_step_is_reserved_taken_and_counted() {
    let mut machine = restarted(Record::default());
    let Reaction::Take(action) = want(&mut machine, &tool("", "a", false)) else {
        panic!("nothing is on record");
    };
    let step_id = machine.begin(action.clone());
    assert_eq!(machine.granted(StepId::derive(task_id(), 7)), None);
    assert_eq!(machine.granted(step_id), Some(action.clone()));
    assert_eq!(machine.ended(step_id), Some((0, action)));
    assert_eq!(machine.ended(step_id), None, "a late word changes nothing");
    assert_ne!(machine.next_id(), step_id);
}

#[test]
fn requests_replay_in_any_order_and_equal_ones_in_theirs() {
    let requests = [
        model("a"),
        tool("step:1", "x", true),
        tool("", "x", false),
        model("a"),
    ];
    let mut machine = restarted(record(&requests));
    for (place, seq) in [(2, 2), (3, 0), (1, 1), (0, 3)] {
        assert_eq!(want(&mut machine, &requests[place]), Reaction::Tell(said(seq)));
    }
    assert!(matches!(want(&mut machine, &model("a")), Reaction::Take(_)));
}

#[test]
fn a_mismatch_is_reported_once_and_runs_live() {
    let mut machine = restarted(record(&[tool("", "x", false), model("at 10:00"), model("b")]));
    let mismatch = Mismatch {
        expected: Some((1, digest(&model("at 10:00")))),
        write: None,
    };
    assert_eq!(
        want(&mut machine, &model("at 10:05")),
        Reaction::Mismatch(mismatch)
    );
    for prompt in ["at 10:05", "c"] {
        assert!(matches!(want(&mut machine, &model(prompt)), Reaction::Take(_)));
    }
}

#[test]
fn a_mismatch_stops_the_task_until_its_writes_are_replayed() {
    let write = tool("step:1", "x", true);
    let mut machine = restarted(record(&[model("a"), write.clone()]));
    let others = [
        model("b"),
        tool("step:1", "y", true),
        tool("step:2", "x", true),
        tool("", "x", false),
    ];
    for other in &others {
        assert!(stops(&want(&mut machine, other)), "{other:?}");
    }
    let parallel_read = want(&mut machine, &tool("step:3", "x", false));
    assert!(matches!(parallel_read, Reaction::Take(_)));
    assert_eq!(want(&mut machine, &write), Reaction::Tell(said(1)));
    for other in &others {
        assert!(!stops(&want(&mut machine, other)), "{other:?}");
    }
}

/// A write that was approved, or resolved by a person, has no step yet.
#[test]
fn a_write_without_a_step_keeps_its_id_wherever_it_is_asked_for() {
    let write = tool("step:1", "x", true);
    let mut known = record(&[model("a"), write.clone()]);
    let id = known.answers.pop().and_then(|last| last.call).expect("a call").id;
    known.answers = record(&[model("a"), tool("step:2", "x", false)]).answers;
    let mut machine = restarted(known.clone());
    let mut other = restarted(known);
    assert!(stops(&want(&mut machine, &tool("step:1", "y", true))));
    let id_of = |reaction| match reaction {
        Reaction::Take(Action::Run(_, id)) => id,
        other => panic!("{other:?}"),
    };
    assert_eq!(id_of(want(&mut machine, &write)), id);
    assert_ne!(
        id_of(want(&mut machine, &write)),
        id,
        "a second one is another write"
    );

    let renamed = tool("step:9", "x", true);
    assert!(stops(&want(&mut other, &renamed)), "it may be a parallel one");
    assert!(matches!(want(&mut other, &model("b")), Reaction::Mismatch(_)));
    assert_eq!(
        id_of(want(&mut other, &renamed)),
        id,
        "the model has renamed its call"
    );
    assert_ne!(id_of(want(&mut other, &write)), id);
}

#[test]
fn work_that_is_refused_again_and_again_ends_a_program() {
    let mut machine = restarted(Record::default());
    let refused = [(); 3].map(|()| machine.refused(Digest::of(b"work"), "too long").is_some());
    assert_eq!(refused, [false, false, true]);
}
