//! A round is told when it is over, however often it has to be asked for.

use super::*;

/// A round that removes this many jobs, and is over when a caller has asked twice.
fn round(jobs: u64) -> impl FnOnce() -> futures::future::BoxFuture<'static, Outcome> + Send {
    move || {
        Box::pin(async move {
            time::sleep(ANSWERED_WITHIN * 3 / 2).await;
            Ok(removed(jobs))
        })
    }
}

fn removed(jobs: u64) -> Collection {
    Collection {
        jobs,
        ..Collection::default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_round_is_answered_at_once_and_told_when_it_is_over() {
    let rounds = Rounds::default();
    let ask = async |asked: Option<u64>, next: u64| {
        let request = CollectionRequest {
            dry_run: false,
            round: asked,
        };
        rounds.outcome(&request, round(next)).await
    };
    let under_way = |number| {
        Ok(Collection {
            round: Some(number),
            ..Collection::default()
        })
    };
    assert_eq!(ask(None, 7).await, under_way(1));
    assert_eq!(
        ask(None, 8).await,
        Ok(removed(7)),
        "no other one begins beside it"
    );
    assert_eq!(
        ask(Some(1), 8).await,
        Ok(removed(7)),
        "the answer may have been lost"
    );
    assert_eq!(ask(None, 8).await, under_way(2));
    assert_eq!(ask(Some(2), 9).await, Ok(removed(8)));
}
