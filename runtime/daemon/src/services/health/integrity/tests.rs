//! Checks are prompt on a small store, and take a bounded share of the time on a large one.

use super::*;

#[test]
fn the_pause_grows_with_the_duration_of_the_last_check() {
    let due = |took: u64, is_suspect: bool, now: u64| {
        let run = CheckTiming {
            ended: Duration::ZERO,
            took: Duration::from_secs(took),
        };
        let schedule = IntegritySchedule {
            pages: run,
            full: run,
            is_suspect,
        };
        schedule.due_stage(Duration::from_secs(now))
    };
    let pages = Some(CheckStage::Pages);
    let full = Some(CheckStage::Contents);
    assert_eq!([59, 60, 3600].map(|now| due(0, false, now)), [None, pages, full]);
    assert_eq!([1, 2].map(|now| due(0, true, now)), [None, full]);
    assert_eq!([5999, 6000].map(|now| due(30, false, now)), [None, full]);
    assert_eq!([299, 300].map(|now| due(30, true, now)), [None, full]);
}
