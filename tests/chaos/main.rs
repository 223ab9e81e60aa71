//! Real processes that are killed, interrupted, starved of disk and of models, and resumed.
//!
//! The measure is always the same: the job ends with the bytes of an undisturbed run, its journal is whole, and no
//! step was paid for twice. Each test prints its seed; `CHAOS_SEED` plays the same moments again.

mod big_folder;
mod cluster;
mod colony;
mod fleet;
mod full_disk;
mod history;
mod in_use;
mod interrupted;
mod killed;
mod model_away;
mod power_cut;
mod programs;
mod seed;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Waits until no other test runs five daemons. Ten of them on two cores miss their leases and handshakes without any fault.
fn five_daemons_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}
