//! Tests of dividing a rate limit between nodes by their demand.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{FleetDemand, RequestRateMeter, round_rate};

#[test]
fn a_rate_is_shared_by_demand() {
    // Of 60 a minute: what each node asks for, and what it gets.
    let check = |wanted: &[f64], expected: &[f64]| {
        let part = |place: usize| {
            let mut others = wanted.to_vec();
            let local = others.remove(place);
            60.0 * FleetDemand { local, others }.share(60.0)
        };
        let parts: Vec<f64> = (0..wanted.len()).map(part).collect();
        let is_near = |(part, expected): (&f64, &f64)| (part - expected).abs() < 1e-6;
        assert!(parts.iter().zip(expected).all(is_near), "{wanted:?}: {parts:?}");
        assert!((parts.iter().sum::<f64>() - 60.0).abs() < 1e-6, "{wanted:?}");
    };
    check(&[6.0], &[60.0]);
    check(&[100.0, 100.0, 100.0], &[20.0, 20.0, 20.0]);
    check(&[10.0, 100.0, 40.0], &[10.0, 25.0, 25.0]);
    check(&[10.0, 20.0], &[25.0, 35.0]);
    // One that asks for everything gets no more than an equal part.
    check(&[f64::from(u32::MAX), 50.0], &[30.0, 30.0]);
}

#[test]
fn an_idle_nodes_demand_decays_to_zero() {
    let mut sent = RequestRateMeter::default();
    for second in 0..60 {
        sent.record(Duration::from_secs(second));
    }
    let check = |second: u64, waiting: f64, expected: RangeInclusive<u32>| {
        let wanted = round_rate(sent.per_minute(Duration::from_secs(second), waiting));
        assert!(expected.contains(&wanted), "{second}: {wanted}");
    };
    check(59, 0.0, 57..=66);
    check(59, 10.0, 117..=126);
    check(69, 0.0, 20..=25);
    check(109, 0.0, 0..=0);
}
