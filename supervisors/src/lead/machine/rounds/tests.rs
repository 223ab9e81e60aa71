//! The feedback that a subplan receives from its earlier rounds.

use super::*;

#[test]
fn a_long_reason_is_cut_at_the_bound() {
    let whole = "ä".repeat(REFLECTION_CHARS_MAX);
    let mut subplan = PlanNode::new("trip", NodeKind::Subplan);
    for reason in [whole.clone(), format!("{whole}ä")] {
        subplan.instructions = Some(reflect(&subplan, &reason));
    }
    let told: Vec<&str> = reflections(&subplan, "trip").collect();
    assert_eq!(told, [whole.as_str(); 2]);
}
