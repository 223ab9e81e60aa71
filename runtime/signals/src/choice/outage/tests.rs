//! Detection and expiry of tool outages.

use super::*;

const NOW: u64 = 1_790_000_000_000;

fn tool(number: usize) -> (u128, Digest) {
    (1, Digest::of(&number.to_le_bytes()))
}

#[test]
fn calls_without_an_answer_count_only_one_after_the_other() {
    let mut health = ToolHealth::default();
    let mut lost = |times: u32| (0..times).map(|_| health.lost(tool(1), NOW)).collect::<Vec<_>>();
    assert_eq!(lost(2), [false, false]);
    health.answered(tool(1), NOW);
    assert!(!health.lost(tool(2), NOW), "another tool");
    let mut lost = |times: u32| (0..times).map(|_| health.lost(tool(1), NOW)).collect::<Vec<_>>();
    // One that lasts is found again.
    assert_eq!(lost(6), [false, false, true, false, false, true]);
}

#[test]
fn a_tool_works_until_a_call_is_lost_or_the_answer_is_old() {
    let mut health = ToolHealth::default();
    assert!(!health.works(tool(1), NOW), "it was never called");
    health.answered(tool(1), NOW);
    assert!(health.works(tool(1), NOW + ANSWER_MS - 1) && !health.works(tool(1), NOW + ANSWER_MS));
    health.lost(tool(1), NOW);
    assert!(!health.works(tool(1), NOW));
}

#[test]
fn of_as_many_tools_as_the_bound_allows_the_stalest_gives_way() {
    let mut health = ToolHealth::default();
    for number in 0..=TOOLS_MAX {
        health.answered(tool(number), NOW + number as u64);
    }
    let works = |number: usize| health.works(tool(number), NOW + TOOLS_MAX as u64);
    assert!(!works(0) && works(1) && works(TOOLS_MAX));
}

#[test]
fn an_outage_holds_for_an_hour_or_two() {
    let outage = Outage::found("rates".to_owned(), Digest::of(b"rates"), NOW);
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
