//! Limits on the number of tracked streams.

use anthill_contracts::knowledge::signal::Origin;

use super::*;

fn stream(number: usize) -> Stream {
    let node = number as u64;
    Stream {
        origin: Origin { tenant: 1, node },
        inc: 1,
    }
}

#[test]
fn a_stream_above_the_bound_gets_no_number() {
    let mut logs = Logs::default();
    for number in 0..STREAMS_MAX {
        assert!(logs.intern(stream(number)).is_some(), "{number}");
    }
    assert_eq!(logs.intern(stream(STREAMS_MAX)), None);
    assert_eq!(logs.intern(stream(0)), Some(0), "it has one already");
}

#[test]
fn idle_streams_are_made_up_to_their_bound_and_forgotten_above_it() {
    let seen = 1;
    let later = 2;
    let mut logs = Logs::default();
    for number in 0..IDLE_STREAMS_MAX {
        assert!(logs.find_or_idle(stream(number), seen).is_some(), "{number}");
    }
    let one_more = stream(IDLE_STREAMS_MAX);
    assert!(logs.find_or_idle(one_more, seen).is_none());
    logs.forget_silent(later);
    assert_eq!(logs.iter().count(), IDLE_STREAMS_MAX);
    // A fact of it makes room for itself all the same.
    assert!(logs.intern(one_more).is_some());
    logs.forget_silent(later);
    assert_eq!(logs.iter().count(), 0);
}
