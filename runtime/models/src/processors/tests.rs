//! Tests of the limit on concurrently computed answers.

use super::{CONCURRENCY_MAX, limit_for_processors};

#[test]
fn concurrency_follows_the_cpu_count_up_to_a_limit() {
    for (processors, answers) in [
        (1, 1),
        (CONCURRENCY_MAX, CONCURRENCY_MAX),
        (CONCURRENCY_MAX + 1, CONCURRENCY_MAX),
    ] {
        assert_eq!(
            limit_for_processors(processors),
            answers,
            "{processors} processors"
        );
    }
}
