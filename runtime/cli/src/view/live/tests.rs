//! Tests of the progress bars for large plans.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::job::plan::PlanNode;
use anthill_contracts::ports::clock::Timestamp;

use super::*;

fn node(id: &str) -> PlanNode {
    let node = serde_json::json!({ "id": id, "kind": "map" });
    serde_json::from_value(node).expect("a node")
}

/// The bars of a plan with these nodes.
fn live(nodes: impl IntoIterator<Item = PlanNode>) -> JobProgressBars {
    let mut progress = ProgressTracker::default();
    let event = JobEvent::PlanProposed {
        plan: nodes.into_iter().collect(),
        author: "spec".to_owned(),
    };
    let told = progress.apply(&Frame {
        job_id: JobId::new(1, 1),
        seq: 1,
        epoch: 1,
        at: Timestamp(0),
        events: vec![event],
        hash: Digest::of(b""),
    });
    let mut live = JobProgressBars::new(MultiProgress::with_draw_target(ProgressDrawTarget::hidden()));
    live.replay(&progress, &told);
    live
}

/// How many bars a plan with this many nodes gets, and what stands below them.
fn drawn(nodes: usize) -> (usize, String) {
    let live = live((0..nodes).map(|number| node(&format!("n{number}"))));
    let drawn = (live.nodes.len(), live.footer.message());
    live.close();
    drawn
}

#[test]
fn nodes_over_the_limit_are_only_counted() {
    let (bars, foot) = drawn(BARS_MAX);
    assert_eq!((bars, foot.contains("more")), (BARS_MAX, false), "{foot}");
    let (bars, foot) = drawn(BARS_MAX + 1);
    assert_eq!(
        (bars, foot.ends_with("; 1 node more")),
        (BARS_MAX, true),
        "{foot}"
    );
}

#[test]
fn a_long_name_is_truncated() {
    let beside = |chars: usize| {
        let live = live([node(&"n".repeat(chars))]);
        let name = live.nodes[0].prefix();
        live.close();
        (name.chars().count(), name.ends_with('…'))
    };
    assert_eq!(beside(NAME_CHARS_MAX), (NAME_CHARS_MAX, false));
    assert_eq!(beside(NAME_CHARS_MAX + 1), (NAME_CHARS_MAX, true));
}
