//! Tests of stretching samples in time.

use std::slice;

use super::*;

/// A look at a series of each kind.
fn seen(at: f64, [counter, gauge, age]: [f64; 3]) -> Look {
    let names = ["served_total", "size", AGES[0][1]].map(|name| format!("{name}{{instance=\"one\"}}"));
    Look {
        at,
        values: names.into_iter().zip([counter, gauge, age]).collect(),
    }
}

#[test]
fn counters_interpolate_gauges_hold_and_ages_grow() {
    let minutes = 75;
    let episode = Episode {
        well: seen(0.0, [1.0, 5.0, 0.0]),
        faulty: vec![
            seen(100.0, [3.0, 6.0, 2.0]),
            seen(137.0, [40.0, 7.0, 39.0]),
            seen(174.0, [0.0, 8.0, 76.0]),
        ],
        minutes,
        alerts: Vec::new(),
    };
    let mended = seen(200.0, [1.0, 5.0, 0.0]);
    let check = |name: &str, expected: [&str; 6]| {
        let name = format!("{name}{{instance=\"one\"}}");
        let values = values(&name, slice::from_ref(&episode), &mended);
        let values: Vec<&str> = values.split(' ').collect();
        assert_eq!(values.len(), (WELL + minutes + MENDED) as usize);
        // The second look lies in the middle, and the others at the ends.
        let first = WELL;
        let last = WELL + minutes - 1;
        let minutes = [first - 1, first, first + 18, first + 37, last, last + 1];
        let values = minutes.map(|minute| values[minute as usize]);
        assert_eq!(values, expected, "{name}");
    };
    check("served_total", ["1", "3", "21", "40", "0", "1"]);
    check("size", ["5", "6", "6", "7", "8", "5"]);
    check(AGES[0][1], ["0", "2", "1082", "2222", "4442", "0"]);
}

#[test]
fn alerts_that_outlast_their_cause_are_detected() {
    let known = ["AnthillDown", "AnthillKeepsStarting", "AnthillStoreSlow"].map(looks_back);
    assert_eq!(known, [false, true, true]);
}
