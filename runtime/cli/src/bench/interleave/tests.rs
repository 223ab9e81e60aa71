//! Tests that the order of measurements favors neither variant.

use std::cell::Cell;

use super::*;

/// Each measurement takes a second more than the one before it, as on a machine that gets busier.
#[tokio::test]
async fn linear_drift_favors_neither_variant() {
    let measured = Cell::new(0.0);
    let measure = |extra: f64| {
        measured.set(measured.get() + 1.0);
        let seconds = measured.get() + extra;
        std::future::ready(Ok(RunTimings {
            cpu: seconds,
            harness_cpu: 0.0,
            wall: seconds,
        }))
    };
    let turns = measure_interleaved(1, [0.0, 0.5], measure)
        .await
        .expect("nothing fails");
    assert_eq!(turns.len(), ROUNDS_PER_REPETITION, "the first one is not counted");
    for [one, other] in turns {
        assert!((other.cpu - one.cpu - 0.5).abs() < 1e-9, "{one:?} {other:?}");
        assert!((other.wall - one.wall - 0.5).abs() < 1e-9, "{one:?} {other:?}");
    }
}
