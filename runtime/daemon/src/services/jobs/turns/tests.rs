//! Tests of the keyed lock.

use std::time::Duration;

use super::*;

#[tokio::test(start_paused = true)]
async fn callers_of_one_name_go_one_after_the_other() {
    let turns = Turns::default();
    let first = turns.take("a").await;
    drop(turns.take("b").await);
    let waiting = tokio::time::timeout(Duration::from_secs(1), turns.take("a"));
    assert!(waiting.await.is_err(), "the first caller still has it");
    drop(first);
    drop(turns.take("a").await);
    let _last = turns.take("c").await;
    let names = turns.0.lock().expect("no test panics with it");
    assert!(names.keys().eq(["c"]), "names are forgotten with their callers");
}
