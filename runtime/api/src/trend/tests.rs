//! Tests that periods contain each task once, in chronological order and separated by group.

use super::*;

#[test]
fn tasks_are_split_into_equal_periods() {
    let task = |at: u64| {
        let arm = if at.is_multiple_of(5) {
            Arm::Control
        } else {
            Arm::Treated
        };
        (
            Timestamp(at),
            arm,
            ArmTotals {
                tasks: 1,
                score_milli: at,
                usd_micro: 2,
                tokens: 3,
            },
        )
    };
    assert_eq!(group_into_periods(Vec::new()), []);
    let periods = group_into_periods((1..=20).rev().map(task).collect());
    assert_eq!(
        periods.iter().map(|period| period.until.0).collect::<Vec<_>>(),
        [10, 20]
    );
    assert_eq!(
        periods[1].control,
        ArmTotals {
            tasks: 2,
            score_milli: 35,
            usd_micro: 4,
            tokens: 6
        }
    );
    assert_eq!(periods[0].treated.tasks, 8);
    assert_eq!(
        group_into_periods((1..=1000).map(task).collect()).len(),
        PERIODS_MAX
    );
}
