//! Limits on the number of tracked streams.

use anthill_contracts::knowledge::signal::FactOrigin;

use super::*;

fn stream(number: usize) -> OriginStream {
    let node = number as u64;
    OriginStream {
        origin: FactOrigin { tenant: 1, node },
        inc: 1,
    }
}

#[test]
fn stream_over_the_limit_is_not_interned() {
    let mut logs = StreamLogs::default();
    for number in 0..STREAMS_MAX {
        assert!(logs.intern(stream(number)).is_some(), "{number}");
    }
    assert_eq!(logs.intern(stream(STREAMS_MAX)), None);
    assert_eq!(logs.intern(stream(0)), Some(0), "it has one already");
}

#[test]
fn idle_streams_are_capped_and_evicted() {
    let seen = 1;
    let later = 2;
    let mut logs = StreamLogs::default();
    for number in 0..IDLE_STREAMS_MAX {
        assert!(
            logs.find_or_insert_idle(stream(number), seen).is_some(),
            "{number}"
        );
    }
    let one_more = stream(IDLE_STREAMS_MAX);
    assert!(logs.find_or_insert_idle(one_more, seen).is_none());
    logs.prune_idle(later);
    assert_eq!(logs.iter().count(), IDLE_STREAMS_MAX);
    // A fact of it makes room for itself all the same.
    assert!(logs.intern(one_more).is_some());
    logs.prune_idle(later);
    assert_eq!(logs.iter().count(), 0);
}
