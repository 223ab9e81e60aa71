//! Tests of the keyed lock.

use std::time::Duration;

use super::*;

#[tokio::test(start_paused = true)]
async fn callers_with_the_same_key_are_serialized() {
    let turns = KeyedLock::default();
    let first = turns.lock("a").await;
    drop(turns.lock("b").await);
    let waiting = tokio::time::timeout(Duration::from_secs(1), turns.lock("a"));
    assert!(waiting.await.is_err(), "the first caller still has it");
    drop(first);
    drop(turns.lock("a").await);
    let _last = turns.lock("c").await;
    let names = turns.0.lock().expect("no test panics with it");
    assert!(names.keys().eq(["c"]), "names are forgotten with their callers");
}
