//! The faults and operator actions of a history.

use anthill_contracts::ports::control::ControlSpace;

use super::node::SKEW_MS_MAX;
use super::{STORM_MS, World};

impl World {
    /// Starts one fault and schedules the next.
    pub(super) fn inject_fault(&mut self) {
        if self.now >= STORM_MS {
            return;
        }
        let pause_ms = self.dice.between(1, 6_000);
        self.after(pause_ms, Self::inject_fault);
        let Some(node) = self.any_node() else { return };
        let longest_ms = self.dice.pick(&[1_500, 8_000]);
        let length_ms = self.dice.between(1, longest_ms);
        let state = &mut self.nodes[node];
        let until = self.now + length_ms;
        match self.dice.index(6) {
            0 => {
                state.is_running = false;
                state.trouble(u64::MAX);
                self.after(length_ms, Self::start_node);
            }
            1 => {
                state.frozen_until = state.frozen_until.max(until);
                state.trouble(until);
                // The wall clock of a paused virtual machine lags until it is corrected.
                if self.dice.one_in(2) {
                    state.skew_ms = state.skew_ms.saturating_sub(length_ms);
                }
            }
            2 => {
                state.cut_until = state.cut_until.max(until);
                state.trouble(until);
            }
            3 => {
                state.flaky_until = state.flaky_until.max(until);
                state.trouble(until);
            }
            4 => state.skew_ms = self.dice.between(0, 2 * SKEW_MS_MAX),
            _ => {
                self.store.down_until = self.store.down_until.max(until);
                self.store.hangs = self.dice.one_in(2);
                self.count("outages");
            }
        }
    }

    /// Stores a `kill` through a random node, and lifts it later.
    pub(super) fn kill(&mut self) {
        if self.now >= STORM_MS {
            return;
        }
        self.store.is_killed = true;
        let version = self.store.tables.bump_version(ControlSpace::Holds);
        self.oracle.kill = Some((version, false));
        if let Some(node) = self.any_node() {
            self.nodes[node].kill = Some(version);
        }
        let length_ms = self.dice.between(500, 6_000);
        let pause_ms = self.dice.between(3_000, 25_000);
        self.after(length_ms, |world| {
            world.store.is_killed = false;
            world.oracle.kill = None;
            world.store.tables.bump_version(ControlSpace::Holds);
        });
        self.after(length_ms + pause_ms, Self::kill);
    }

    pub(super) fn acknowledge_kill(&mut self, version: u64) {
        if self.oracle.kill == Some((version, false)) {
            self.oracle.kill = Some((version, true));
            self.count("kills acknowledged");
        }
    }
}
