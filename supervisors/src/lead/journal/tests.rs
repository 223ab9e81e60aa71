//! A store whose queue is full.

use std::cell::Cell;

use super::*;

#[tokio::test(start_paused = true)]
async fn busy_store_is_retried_up_to_the_limit() {
    let busy = || StoreError::Busy { queue_max: 1 };
    for refusals in [TRIES_MAX - 1, TRIES_MAX] {
        let tries = Cell::new(0);
        let outcome = retry_transient(|| {
            tries.set(tries.get() + 1);
            let is_refused = tries.get() <= refusals;
            let answer = if is_refused { Err(busy()) } else { Ok(()) };
            Box::pin(std::future::ready(answer))
        });
        assert_eq!(outcome.await.is_ok(), refusals < TRIES_MAX);
        assert_eq!(tries.get(), TRIES_MAX);
    }
}
