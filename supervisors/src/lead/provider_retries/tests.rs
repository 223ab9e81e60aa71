//! Provider retries back off and are limited, with a lower limit if they cost money.

use super::*;

/// Returns the waits in seconds of a job that pauses with these steps and tokens.
fn waits(pauses: impl IntoIterator<Item = [u64; 2]>) -> Vec<Option<u64>> {
    let mut retries = ProviderRetries::default();
    let wait = |[steps, tokens_in]: [u64; 2]| {
        retries = retries.after_pause(Amount {
            steps,
            tokens_in,
            ..Amount::ZERO
        });
        retries.wait_ms().map(|wait_ms| wait_ms / 1000)
    };
    pauses.into_iter().map(wait).collect()
}

#[test]
fn free_retries_stop_after_100_and_reset_on_resume() {
    let waits = waits([[3, 50]; 102]);
    assert_eq!(waits[..3], [Some(2), Some(4), Some(8)]);
    assert_eq!(waits[99..], [Some(300), None, Some(2)]);
}

#[test]
fn paid_retries_end_after_two_unless_the_job_makes_progress() {
    assert_eq!(waits([[0, 10], [0, 20], [0, 30]]), [Some(2), Some(4), None]);
    assert_eq!(waits([[0, 10], [0, 20], [1, 30]]), [Some(2), Some(4), Some(2)]);
}
