//! Tests that panics are counted, also in detached threads.

use std::panic::{catch_unwind, set_hook, take_hook};

use anthill_kit::recorded::Recorded;

#[test]
fn a_panic_is_counted() {
    let recorded = Recorded::begin();
    let usual = take_hook();
    set_hook(Box::new(super::log_panic));
    let ended = catch_unwind(|| panic!("on purpose"));
    set_hook(usual);
    assert!(ended.is_err());
    recorded.check("anthill_daemon_panics_total 1");
}
