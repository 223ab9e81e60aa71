//! Tests of the metrics for rare events, which no daemon test triggers.

use anthill_kit::recorded::Recorded;

use super::*;

#[test]
fn what_is_rare_is_counted_under_its_name() {
    let recorded = Recorded::begin();
    knowledge_damaged(3);
    recorded.check("anthill_actors_knowledge_damaged_rows 3");
    knowledge_failed();
    recorded.check("anthill_actors_knowledge_write_failures_total 1");
}
