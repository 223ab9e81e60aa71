//! Tests of the spans derived from synthetic journals.

use std::collections::HashSet;
use std::sync::Arc;

use anthill_contracts::id::{NodeId, ToolCallId};
use anthill_contracts::job::call::DeferredEnd;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::model::TokenCountSource;
use serde_json::json;

use super::*;

/// The submitter's span.
const ASKED_BY: TraceParent = TraceParent {
    trace_id: 7,
    span_id: 8,
};

fn job_id() -> JobId {
    JobId::new(1, 1)
}

fn task_id() -> TaskId {
    TaskId::derive(job_id(), "find", None)
}

fn submitted() -> Vec<JobEvent> {
    let spec = json!({ "name": "ants", "goal": "What do the secret papers say?" });
    let spec: JobSpec = serde_json::from_value(spec).expect("a job");
    let plan = json!({ "nodes": [{ "id": "find", "kind": "agent", "role": "finder" }] });
    let plan: Plan = serde_json::from_value(plan).expect("a plan");
    let spec = Arc::new(JobSpec {
        trace: Some(ASKED_BY),
        ..spec
    });
    let author = "spec".to_owned();
    vec![
        JobEvent::JobSubmitted { spec },
        led(1),
        JobEvent::PlanProposed { plan, author },
    ]
}

fn led(epoch: u64) -> JobEvent {
    JobEvent::LeadChanged {
        node_id: NodeId::new(1, 1),
        epoch,
    }
}

fn started(attempt: u32) -> JobEvent {
    let task_id = task_id();
    JobEvent::TaskStarted { task_id, attempt }
}

fn reserved(seq: u32) -> JobEvent {
    JobEvent::BudgetReserved {
        task_id: task_id(),
        step_id: StepId::derive(task_id(), seq),
        amount: Amount::ZERO,
    }
}

/// A step that cost 10 tokens in and 5 out, where it asked a model.
fn recorded(seq: u32, kind: StepKind) -> JobEvent {
    let tokens = u64::from(matches!(kind, StepKind::Model { .. }));
    let step = StepRecord {
        step_id: StepId::derive(task_id(), seq),
        seq,
        phase: StepPhase::Work,
        round: 0,
        kind,
        request: Digest::of(b"asked"),
        answer: Digest::of(b"answered"),
        cost: Amount {
            tokens_in: 10 * tokens,
            tokens_out: 5 * tokens,
            steps: 1,
            ..Amount::ZERO
        },
        details: None,
    };
    let task_id = task_id();
    JobEvent::StepRecorded { task_id, step }
}

fn asked_model() -> StepKind {
    StepKind::Model {
        model: "house/large-2026".to_owned(),
        counted: TokenCountSource::Provider,
        alias: Some("large".to_owned()),
    }
}

fn called_tool() -> StepKind {
    StepKind::Tool {
        call_id: ToolCallId::derive(StepId::derive(task_id(), 1), "add", "{}"),
        tool: "add".to_owned(),
        ok: false,
    }
}

fn succeeded() -> Vec<JobEvent> {
    let task_id = task_id();
    let output = None;
    let task = JobEvent::TaskSucceeded {
        task_id,
        output,
        reused: None,
        memo: None,
    };
    vec![task, JobEvent::JobSucceeded { output, wall_ms: 1 }]
}

/// The spans of a journal whose frames were appended at these milliseconds.
fn spans(content: bool, frames: Vec<(u64, Vec<JobEvent>)>) -> Vec<Span> {
    let mut spans = JobSpans::new(job_id(), content);
    let frames = frames.into_iter();
    let finished = frames.flat_map(|(at, events)| spans.apply(&events, Timestamp(at)));
    finished.map(|finished| finished.span).collect()
}

fn int_of(span: &Span, key: &str) -> i64 {
    let attribute = span.attributes.iter().find(|attribute| attribute.key == key);
    let value = attribute.and_then(|attribute| attribute.value.as_ref()?.value.as_ref());
    match value {
        Some(Value::IntValue(count)) => *count,
        _ => 0,
    }
}

/// The daemon dies over the second step, and the next one goes on with it.
fn killed_once() -> Vec<(u64, Vec<JobEvent>)> {
    vec![
        (1_000, submitted()),
        (1_200, vec![started(1)]),
        (1_300, vec![reserved(0)]),
        (1_800, vec![recorded(0, asked_model()), reserved(1)]),
        (9_000, vec![led(2), started(2)]),
        (9_500, vec![recorded(1, called_tool())]),
        (9_600, succeeded()),
    ]
}

#[test]
fn a_parked_task_is_one_span_and_a_compensation_has_its_own() {
    let task_id = task_id();
    let undo = TaskId::derive(job_id(), "#undo", None);
    let then = Box::new(DeferredEnd {
        status: JobStatus::Succeeded,
        reason: None,
        detail: String::new(),
        output: None,
    });
    let by = Some("key ci".to_owned());
    let undoing = JobEvent::TaskStarted {
        task_id: undo,
        attempt: 1,
    };
    let undone = JobEvent::TaskSucceeded {
        task_id: undo,
        output: None,
        reused: None,
        memo: None,
    };
    let frames = vec![
        (1, submitted()),
        (2, vec![started(1)]),
        (3, vec![JobEvent::TaskParked { task_id }]),
        (4, vec![led(2), JobEvent::TaskResumed { task_id }]),
        (5, succeeded()),
        (
            7,
            vec![led(3), JobEvent::CompensationStarted { by, then }, undoing],
        ),
        (8, vec![undone, succeeded().remove(1)]),
    ];
    let spans = spans(false, frames);
    let summary = |span: &Span| {
        let [start, end] = [span.start_time_unix_nano, span.end_time_unix_nano].map(|time| time / 1_000_000);
        let events: Vec<&str> = span.events.iter().map(|event| event.name.as_str()).collect();
        format!("{} {start}..{end} {}", span.name, events.join(","))
    };
    assert_eq!(
        spans.iter().map(summary).collect::<Vec<_>>(),
        [
            "invoke_agent finder 2..5 parked,resumed",
            "invoke_workflow ants 1..5 ",
            "compensate 7..8 ",
            "invoke_workflow ants 7..8 ",
        ]
    );
    assert_eq!(spans[2].parent_span_id, spans[3].span_id);
    assert_ne!(spans[1].span_id, spans[3].span_id);
}

#[test]
fn journal_becomes_one_span_tree_with_times_and_tokens() {
    let spans = spans(false, killed_once());
    let told: Vec<_> = spans
        .iter()
        .map(|span| {
            assert_eq!(span.trace_id, ASKED_BY.trace_id.to_be_bytes(), "{}", span.name);
            let parent = spans.iter().find(|other| other.span_id == span.parent_span_id);
            let parent = parent.map_or("", |parent| parent.name.as_str());
            let times = [span.start_time_unix_nano, span.end_time_unix_nano].map(|time| time / 1_000_000);
            let tokens = ["gen_ai.usage.input_tokens", "gen_ai.usage.output_tokens"];
            (
                span.name.as_str(),
                parent,
                times,
                tokens.map(|key| int_of(span, key)),
            )
        })
        .collect();
    let agent = "invoke_agent finder";
    let job = "invoke_workflow ants";
    assert_eq!(
        told,
        [
            ("chat large", agent, [1_300, 1_800], [10, 5]),
            ("execute_tool add", agent, [9_000, 9_500], [0, 0]),
            (agent, job, [1_200, 9_600], [0, 0]),
            (job, "", [1_000, 9_600], [0, 0]),
        ]
    );
    for (key, model) in [
        ("gen_ai.request.model", "large"),
        ("gen_ai.response.model", "large-2026"),
    ] {
        assert!(
            spans[0].attributes.contains(&string_attribute(key, model)),
            "{:?}",
            spans[0]
        );
    }
    for span in &spans[2..] {
        assert_eq!(
            TOTAL_TOKENS.map(|key| int_of(span, key)),
            [10, 5],
            "{}",
            span.name
        );
        assert_eq!(span.kind(), SpanKind::Internal);
    }
    assert!(spans[2].attributes.contains(&provider_name("builtin")));
    let root = spans.last().expect("it has ended");
    assert_eq!(root.parent_span_id, ASKED_BY.span_id.to_be_bytes());
    assert_eq!(int_of(&spans[2], "anthill.attempts"), 2);
}

#[test]
fn unanswered_requests_are_failed_spans_only_if_sent() {
    let task_id = task_id();
    let step_id = StepId::derive(task_id, 0);
    let asked = || JobEvent::StepAsked { task_id, step_id };
    let released = || JobEvent::BudgetReleased { task_id, step_id };
    let frames = vec![
        (1, submitted()),
        (2, vec![started(1), reserved(0), asked()]),
        (3, vec![released(), started(2), reserved(0)]),
        (4, vec![released(), started(3), reserved(0)]),
        (5, vec![asked()]),
        (6, vec![released(), started(4), reserved(0), asked()]),
        (7, vec![recorded(0, asked_model()), released()]),
    ];
    let spans = spans(false, frames);
    let told = spans.iter().map(|span| {
        let times = [span.start_time_unix_nano, span.end_time_unix_nano].map(|time| time / 1_000_000);
        (span.name.as_str(), times, span.status.is_some())
    });
    let expected = [
        ("chat extract", [2, 3], true),
        ("chat extract", [5, 6], true),
        ("chat large", [6, 7], false),
    ];
    assert_eq!(told.collect::<Vec<_>>(), expected);
    assert!(spans[0].attributes.contains(&provider_name("builtin")));
    let ids: HashSet<_> = spans.iter().map(|span| &span.span_id).collect();
    assert_eq!(ids.len(), 3);
}

/// Where a call is made, only the journal's ids are known.
#[test]
fn propagated_span_ids_match_the_exported_ones() {
    let spans = spans(false, killed_once());
    let trace = JobTrace::new(job_id(), Some(&ASKED_BY));
    let expected = [
        trace.step(StepId::derive(task_id(), 0)),
        trace.step(StepId::derive(task_id(), 1)),
        trace.task(task_id(), 0),
    ];
    for (span, expected) in spans.iter().zip(expected) {
        assert_eq!(span.span_id, expected.span_id.to_be_bytes(), "{}", span.name);
    }
}

#[test]
fn work_reopened_after_the_end_gets_new_spans() {
    let task_id = task_id();
    let reopened = JobEvent::TaskReopened { task_id, item: None };
    let mut frames = killed_once();
    frames.extend([
        (20_000, vec![led(3), reopened, started(3)]),
        (21_000, succeeded()),
    ]);
    let spans = spans(false, frames);
    let [.., first, task, second] = &spans[..] else {
        panic!("{spans:?}");
    };
    assert_ne!(first.span_id, second.span_id);
    assert_eq!(second.start_time_unix_nano, 20_000 * 1_000_000);
    assert_eq!(task.parent_span_id, second.span_id);
    for span in [task, second] {
        let tokens = int_of(span, TOTAL_TOKENS[0]);
        assert_eq!(tokens, 0, "{} has asked nothing since", span.name);
    }
}

#[test]
fn clock_rollback_gives_no_negative_durations() {
    let frames = vec![(5, submitted()), (5, vec![started(1)]), (4, succeeded())];
    let spans = spans(false, frames);
    let times = spans
        .iter()
        .map(|span| [span.start_time_unix_nano, span.end_time_unix_nano]);
    assert_eq!(times.collect::<Vec<_>>(), [[4_000_000; 2]; 2]);
}

#[test]
fn content_is_exported_only_if_enabled() {
    let task_id = task_id();
    let failed = JobEvent::TaskFailed {
        task_id,
        reason: ReasonCode::ContractViolation,
        detail: "the secret papers are not JSON".to_owned(),
    };
    let frames = || {
        vec![
            (1, submitted()),
            (2, vec![started(1), failed.clone()]),
            (3, succeeded()),
        ]
    };
    for content in [false, true] {
        let told = format!("{:?}", spans(content, frames()));
        assert_eq!(told.contains("secret papers"), content, "{told}");
        assert!(told.contains("contract_violation"), "{told}");
    }
}

#[test]
fn turns_of_a_conversation_share_an_id_that_hides_its_key() {
    let id_of = |job: u64, tenant: &str, key: Option<&str>| {
        let conversation = key.map(|key| json!({ "key": key }));
        let spec = json!({ "name": "chat", "tenant": tenant, "conversation": conversation });
        let spec = Arc::new(serde_json::from_value::<JobSpec>(spec).expect("a job"));
        let mut spans = JobSpans::new(JobId::new(job, 1), false);
        spans.apply(&[JobEvent::JobSubmitted { spec }], Timestamp(1));
        spans.conversation_id()
    };
    let first = id_of(1, "shop", Some("help/zoe/1"));
    assert_eq!(first, id_of(2, "shop", Some("help/zoe/1")));
    assert_ne!(first, id_of(2, "shop", Some("help/zoe/2")));
    assert_ne!(first, id_of(2, "bank", Some("help/zoe/1")));
    assert!(!first.contains("zoe"), "{first}");
    assert_eq!(id_of(1, "shop", None), job_id().to_string());
}

#[test]
fn providers_have_the_names_of_the_conventions() {
    for (provider, name) in [
        ("azure", "azure.ai.openai"),
        ("bedrock", "aws.bedrock"),
        ("vertex", "gcp.vertex_ai"),
        ("local", "local"),
    ] {
        assert_eq!(
            provider_name(provider),
            string_attribute("gen_ai.provider.name", name)
        );
    }
}
