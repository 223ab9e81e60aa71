//! Tests of program replay: each request runs once, in whatever order it is repeated, and a program that diverges from
//! its journal repeats no write.

use anthill_contracts::id::JobId;
use serde_json::json;

use super::*;

fn task_id() -> TaskId {
    TaskId::planning(JobId::new(1, 1))
}

fn model(prompt: &str) -> ProgramRequest {
    ProgramRequest::Model(Arc::new(ModelRequest {
        system: prompt.to_owned(),
        ..ModelRequest::default()
    }))
}

fn tool(label: &str, argument: &str, writes: bool) -> ProgramRequest {
    let call = Arc::new(ToolCall {
        call: label.to_owned(),
        tool: if writes { "refund" } else { "search" }.to_owned(),
        args: json!({ "of": argument }),
    });
    ProgramRequest::Tool { call, writes }
}

fn digest(wanted: &ProgramRequest) -> Digest {
    Digest::of(format!("{wanted:?}").as_bytes())
}

fn said(seq: u32) -> RuntimeMessage {
    RuntimeMessage::Result {
        ok: true,
        text: seq.to_string(),
        unknown: false,
        note: None,
    }
}

fn want(machine: &mut ProgramLoop, wanted: &ProgramRequest) -> ReplayDecision {
    machine.match_request(wanted, digest(wanted))
}

/// Runs these requests, and returns what a restart finds.
fn record(requests: &[ProgramRequest]) -> ReplayLog {
    let mut machine = ProgramLoop::new(task_id(), 0, ReplayLog::default());
    let mut record = ReplayLog::default();
    for wanted in requests {
        let ReplayDecision::RunLive(action) = want(&mut machine, wanted) else {
            panic!("nothing is on record");
        };
        let step_id = machine.start_step(action);
        let (seq, action) = machine.finish_step(step_id).expect("it is under way");
        let call = match action {
            StepAction::CallModel(_) => None,
            StepAction::CallTool(call, id) => Some(RecordedCall {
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
        record.answers.push(ReplayEntry {
            seq,
            request: digest(wanted),
            body: digest(wanted),
            answer: said(seq),
            call,
        });
    }
    record
}

fn restarted(record: ReplayLog) -> ProgramLoop {
    ProgramLoop::new(
        task_id(),
        u32::try_from(record.answers.len()).expect("a few"),
        record,
    )
}

fn stops(reaction: &ReplayDecision) -> bool {
    matches!(
        reaction,
        ReplayDecision::Mismatch(Mismatch { write: Some(_), .. })
    )
}

#[test]
fn a_step_is_reserved_run_and_counted() {
    let mut machine = restarted(ReplayLog::default());
    let ReplayDecision::RunLive(action) = want(&mut machine, &tool("", "a", false)) else {
        panic!("nothing is on record");
    };
    let step_id = machine.start_step(action.clone());
    assert_eq!(machine.on_granted(StepId::derive(task_id(), 7)), None);
    assert_eq!(machine.on_granted(step_id), Some(action.clone()));
    assert_eq!(machine.finish_step(step_id), Some((0, action)));
    assert_eq!(machine.finish_step(step_id), None, "a late word changes nothing");
    assert_ne!(machine.next_step_id(), step_id);
}

#[test]
fn only_equal_requests_replay_in_recorded_order() {
    let requests = [
        model("a"),
        tool("step:1", "x", true),
        tool("", "x", false),
        model("a"),
    ];
    let mut machine = restarted(record(&requests));
    for (place, seq) in [(2, 2), (3, 0), (1, 1), (0, 3)] {
        assert_eq!(
            want(&mut machine, &requests[place]),
            ReplayDecision::Replay(said(seq))
        );
    }
    assert!(matches!(
        want(&mut machine, &model("a")),
        ReplayDecision::RunLive(_)
    ));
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
        ReplayDecision::Mismatch(mismatch)
    );
    for prompt in ["at 10:05", "c"] {
        assert!(matches!(
            want(&mut machine, &model(prompt)),
            ReplayDecision::RunLive(_)
        ));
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
    assert!(matches!(parallel_read, ReplayDecision::RunLive(_)));
    assert_eq!(want(&mut machine, &write), ReplayDecision::Replay(said(1)));
    for other in &others {
        assert!(!stops(&want(&mut machine, other)), "{other:?}");
    }
}

/// A write that was approved, or resolved by a person, has no step yet.
#[test]
fn write_without_a_step_keeps_its_id_on_replay() {
    let write = tool("step:1", "x", true);
    let mut known = record(&[model("a"), write.clone()]);
    let id = known.answers.pop().and_then(|last| last.call).expect("a call").id;
    known.answers = record(&[model("a"), tool("step:2", "x", false)]).answers;
    let mut machine = restarted(known.clone());
    let mut other = restarted(known);
    assert!(stops(&want(&mut machine, &tool("step:1", "y", true))));
    let id_of = |reaction| match reaction {
        ReplayDecision::RunLive(StepAction::CallTool(_, id)) => id,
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
    assert!(matches!(
        want(&mut other, &model("b")),
        ReplayDecision::Mismatch(_)
    ));
    assert_eq!(
        id_of(want(&mut other, &renamed)),
        id,
        "the model has renamed its call"
    );
    assert_ne!(id_of(want(&mut other, &write)), id);
}

#[test]
fn repeatedly_rejected_work_ends_a_program() {
    let mut machine = restarted(ReplayLog::default());
    let refused = [(); 3].map(|()| {
        machine
            .record_rejection(Digest::of(b"work"), "too long")
            .is_some()
    });
    assert_eq!(refused, [false, false, true]);
}
