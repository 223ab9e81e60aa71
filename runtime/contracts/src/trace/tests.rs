//! Tests of parsing a `traceparent` and of deriving span ids.

use super::*;

#[test]
fn traceparent_parsing_follows_the_standard() {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const SPAN: &str = "00f067aa0ba902b7";
    let known = format!("00-{TRACE}-{SPAN}-01");
    let read: TraceParent = known.parse().expect("the standard's own example");
    assert_eq!(read.to_string(), known);
    for (text, is_valid) in [
        (format!("00-{TRACE}-{SPAN}-00"), true),
        (format!("cc-{TRACE}-{SPAN}-01"), true),
        (format!("cc-{TRACE}-{SPAN}-01-what-comes-later"), true),
        (format!("cc-{TRACE}-{SPAN}-01.what-comes-later"), false),
        (format!("00-{TRACE}-{SPAN}-01-what-comes-later"), false),
        (format!("ff-{TRACE}-{SPAN}-01"), false),
        (format!("00-{}-{SPAN}-01", TRACE.to_uppercase()), false),
        (format!("00-{}-{SPAN}-01", "0".repeat(32)), false),
        (format!("00-{TRACE}-{}-01", "0".repeat(16)), false),
        (format!("00-{TRACE}0-{}-01", &SPAN[1..]), false),
        (format!("00-{TRACE}-{SPAN}-0é"), false),
        (format!(" {known}"), false),
        (String::new(), false),
    ] {
        assert_eq!(text.parse::<TraceParent>().is_ok(), is_valid, "{text}");
    }
}

#[test]
fn job_joins_its_submitters_trace_or_starts_one() {
    let [one, other] = [1, 2].map(|number| JobId::new(1_000, number));
    let asked_by = TraceParent {
        trace_id: 7,
        span_id: 8,
    };
    let own = JobTrace::new(one, None);
    assert_eq!(own, JobTrace::new(one, None));
    assert_ne!(own, JobTrace::new(other, None));
    let joined = JobTrace::new(one, Some(&asked_by));
    assert_eq!(joined.job(one, 0).trace_id, 7);
    // Jobs of one trace share no span, and neither do the parts of one job.
    let task_id = TaskId::derive(one, "read", None);
    let mut spans = vec![
        joined.job(one, 0),
        joined.job(one, 1),
        joined.job(other, 0),
        joined.task(task_id, 0),
        joined.task(task_id, 1),
        joined.step(StepId::derive(task_id, 0)),
    ];
    spans.sort_by_key(|span| span.span_id);
    spans.dedup();
    assert_eq!(spans.len(), 6);
}
