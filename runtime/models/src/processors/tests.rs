//! Tests of the limit on concurrently computed answers.

use super::{CONCURRENCY_MAX, at_once};

#[test]
fn processors_above_the_bound_bring_no_more_answers_at_once() {
    for (processors, answers) in [
        (1, 1),
        (CONCURRENCY_MAX, CONCURRENCY_MAX),
        (CONCURRENCY_MAX + 1, CONCURRENCY_MAX),
    ] {
        assert_eq!(at_once(processors), answers, "{processors} processors");
    }
}
