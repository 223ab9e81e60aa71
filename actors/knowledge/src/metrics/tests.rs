//! What no running daemon meets within a test is counted all the same, each under its own name.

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
