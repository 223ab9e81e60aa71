//! Tests of the metrics for rare events, which no daemon test triggers.

use anthill_kit::recorded::Recorded;

use super::*;

#[test]
fn rare_events_are_recorded_under_their_names() {
    let recorded = Recorded::begin();
    record_damaged_rows(3);
    recorded.check("anthill_actors_knowledge_damaged_rows 3");
    record_write_failure();
    recorded.check("anthill_actors_knowledge_write_failures_total 1");
}
