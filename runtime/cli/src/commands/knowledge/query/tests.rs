//! Tests of the table of models.

use anthill_signals::base::Interval;

use super::*;

/// The success of a model that few runs know was told as 1.021, with an interval from -0.116 to 2.158.
#[test]
fn success_rate_is_clamped_between_zero_and_one() {
    let row = |mean, sd| ModelRow {
        model: "local/small".parse().expect("a model's name"),
        signal: SignalId::from_bytes([7; 16]),
        runs: 1.0,
        success: Interval::of(mean, sd),
        tokens_in: None,
        tokens_out: None,
        usd_per_run: None,
        usd_per_success: None,
        share: 0.5,
    };
    let table = models_table(&[row(1.021, 0.58), row(-0.02, 0.01), row(0.5, 0.1)]);
    let told = tables::render(&table)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");
    for part in [
        "1.000 0.000 to 1.000",
        "0.000 0.000 to 0.000",
        "0.500 0.304 to 0.696",
    ] {
        assert!(told.contains(part), "`{part}` is missing: {told}");
    }
}
