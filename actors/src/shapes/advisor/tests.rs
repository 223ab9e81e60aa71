//! The advisor's choice in clear cases. `tests/lab/src/advisor.rs` measures it over many jobs.

use super::*;

fn candidate(name: &str, (successes, jobs): (f64, f64), cost: f64) -> AdvisorOption {
    let record = TrackRecord {
        jobs,
        successes,
        ..TrackRecord::default()
    };
    AdvisorOption {
        name: name.to_owned(),
        record,
        cost,
        estimate: cost,
    }
}

#[test]
fn picks_first_option_until_measured_then_cheapest_success() {
    let cases = [
        ((0.0, 2.0), (0.0, 0.0), 100.0, "one", "it is simple"),
        ((0.0, 9.0), (0.0, 0.0), 200.0, "two", "worth a try"),
        ((9.0, 9.0), (0.0, 0.0), 300.0, "one", "lowest measured"),
        ((10.0, 50.0), (45.0, 50.0), 200.0, "two", "lowest measured"),
        ((30.0, 50.0), (45.0, 50.0), 200.0, "one", "lowest measured"),
    ];
    for (one, two, cost, taken, why) in cases {
        let candidates = [candidate("one", one, 100.0), candidate("two", two, cost)];
        let advice = advise(&candidates, "it is simple");
        assert_eq!(advice.options[0].name, taken, "{advice:?}");
        assert!(
            advice.reason.contains(why) && advice.options[1].rejected.is_some(),
            "{advice:?}"
        );
    }
}
