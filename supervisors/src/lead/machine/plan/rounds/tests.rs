//! The feedback that a subplan receives from its earlier rounds.

use super::*;

#[test]
fn long_reason_is_truncated() {
    let whole = "ä".repeat(REFLECTION_CHARS_MAX);
    let mut subplan = PlanNode::new("trip", NodeKind::Subplan);
    for reason in [whole.clone(), format!("{whole}ä")] {
        subplan.instructions = Some(with_reflection(&subplan, &reason));
    }
    let told: Vec<&str> = reflections(&subplan, "trip").collect();
    assert_eq!(told, [whole.as_str(); 2]);
}
