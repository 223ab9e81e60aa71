//! Chaos tests on real processes, which are killed, interrupted, deprived of disk space or models, and resumed.
//!
//! In every test, the job must end with the same bytes as an undisturbed run, with an intact journal, and without
//! paying for a step twice. Each test prints its seed; set `CHAOS_SEED` to replay the same timing.

mod big_folder;
mod cluster;
mod fixture;
mod fleet;
mod full_disk;
mod history;
mod in_use;
mod interrupted;
mod killed;
mod model_outage;
mod power_cut;
mod programs;
mod seed;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Waits until no other test runs five daemons. Ten of them on two cores miss their leases and handshakes without any fault.
fn five_daemons_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}
