//! Tests that the bytes sent on all links are summed, excluding received bytes.

use super::{BYTES, sent_bytes};

#[test]
fn sent_bytes_are_summed_over_the_classes() {
    let line = |labels: &str, bytes: u32| format!("{BYTES}{{{labels}}} {bytes}\n");
    let scrape = [
        format!("# TYPE {BYTES} counter\n"),
        line("class=\"control\",direction=\"out\"", 40),
        line("class=\"facts\",direction=\"out\"", 2),
        line("class=\"facts\",direction=\"in\"", 500),
    ];
    assert!((sent_bytes(&scrape.concat()) - 42.0).abs() < f64::EPSILON);
}
