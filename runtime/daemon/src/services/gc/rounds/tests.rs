//! Tests that the result of a long collection round can be polled until it finishes.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_long_round_is_polled_until_it_finishes() {
    let rounds = BackgroundRounds::new();
    // It is over when a caller has asked twice.
    let ask = async |asked: Option<u64>, result: &'static str| {
        let work = || async move {
            time::sleep(OUTCOME_WAIT * 3 / 2).await;
            Ok(result)
        };
        rounds.wait_for_outcome((), asked, work).await
    };
    assert_eq!(ask(None, "a").await, Ok(Err(1)));
    assert_eq!(ask(None, "b").await, Ok(Ok("a")), "no other one begins beside it");
    assert_eq!(
        ask(Some(1), "b").await,
        Ok(Ok("a")),
        "the answer may have been lost"
    );
    assert_eq!(ask(None, "b").await, Ok(Err(2)));
    assert_eq!(ask(Some(2), "c").await, Ok(Ok("b")));
}
