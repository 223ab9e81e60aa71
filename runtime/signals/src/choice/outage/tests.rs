//! Detection and expiry of tool outages.

use super::*;

const NOW: u64 = 1_790_000_000_000;

fn tool(number: usize) -> (u128, Digest) {
    (1, Digest::of(&number.to_le_bytes()))
}

#[test]
fn only_consecutive_lost_calls_count() {
    let mut health = ToolHealth::default();
    let mut lost = |times: u32| {
        (0..times)
            .map(|_| health.record_unanswered(tool(1), NOW))
            .collect::<Vec<_>>()
    };
    assert_eq!(lost(2), [false, false]);
    health.record_success(tool(1), NOW);
    assert!(!health.record_unanswered(tool(2), NOW), "another tool");
    let mut lost = |times: u32| {
        (0..times)
            .map(|_| health.record_unanswered(tool(1), NOW))
            .collect::<Vec<_>>()
    };
    // One that lasts is found again.
    assert_eq!(lost(6), [false, false, true, false, false, true]);
}

#[test]
fn healthy_status_ends_on_a_lost_call_or_expiry() {
    let mut health = ToolHealth::default();
    assert!(!health.is_healthy(tool(1), NOW), "it was never called");
    health.record_success(tool(1), NOW);
    assert!(
        health.is_healthy(tool(1), NOW + HEALTHY_MS - 1) && !health.is_healthy(tool(1), NOW + HEALTHY_MS)
    );
    health.record_unanswered(tool(1), NOW);
    assert!(!health.is_healthy(tool(1), NOW));
}

#[test]
fn stalest_tool_is_evicted_at_the_limit() {
    let mut health = ToolHealth::default();
    for number in 0..=TOOLS_MAX {
        health.record_success(tool(number), NOW + number as u64);
    }
    let works = |number: usize| health.is_healthy(tool(number), NOW + TOOLS_MAX as u64);
    assert!(!works(0) && works(1) && works(TOOLS_MAX));
}

#[test]
fn outage_lasts_one_to_two_hours() {
    let outage = Outage::new("rates".to_owned(), Digest::of(b"rates"), NOW);
    let begun = outage.hour * HOUR_MS;
    for (now, expected) in [
        (begun - 1, true),
        (begun, true),
        (begun + 2 * HOUR_MS - 1, true),
        (begun + 2 * HOUR_MS, false),
        (begun - HOUR_MS - 1, false),
    ] {
        assert_eq!(outage.is_recent(now), expected, "{now}");
    }
}
