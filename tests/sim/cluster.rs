//! The cluster simulator: three to five nodes on one store, with the production tables, lease machine, journal head and
//! budget chunks. Leads are reduced to a list of model calls and writes; `run` and `effects` simulate the real ones.
//!
//! For 40 s, nodes crash, freeze and are disconnected, their wall clocks jump, commits lose their replies, the store is
//! unavailable, and an operator uses `kill`. Then the faults stop, and every acknowledged job must end.

use std::collections::BTreeMap;

use self::node::Node;
use self::oracle::Oracle;
use self::store::Store;
use crate::oracle::Breach;
use crate::rng::Dice;

mod faults;
mod jobs;
mod node;
mod oracle;
mod seeds;
mod store;

/// The time during which faults start and jobs are submitted.
const STORM_MS: u64 = 40_000;

/// The time by which all jobs must have ended.
const END_MS: u64 = STORM_MS + 120_000;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The store accepts a frame of any epoch.
    NoFence,
    /// Leases are measured on the wall clock.
    WallClockLease,
    /// A node spends a chunk although another node's write has won.
    ChunkSpentTwice,
    /// `kill` is acknowledged once the receiving node has applied it.
    KillAcknowledgedEarly,
}

/// How often each notable thing has happened.
type Counts = BTreeMap<&'static str, u64>;

type Event = Box<dyn FnOnce(&mut World)>;

/// The nodes, their store and everything around them.
struct World {
    bug: Option<Bug>,
    dice: Dice,
    /// True time in milliseconds.
    now: u64,
    /// Events by their time and the order of their scheduling.
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    /// Every incarnation that has started. Its index is its id.
    nodes: Vec<Node>,
    store: Store,
    oracle: Oracle,
    counts: Counts,
}

impl World {
    /// Plays the history of a seed.
    fn play(seed: u64, bug: Option<Bug>) -> Result<Counts, Breach> {
        let mut dice = Dice::new(seed);
        let oracle = Oracle::new(dice.between(2_000, 12_000));
        let mut world = Self {
            bug,
            dice,
            now: 0,
            events: BTreeMap::new(),
            scheduled: 0,
            nodes: Vec::new(),
            store: Store::default(),
            oracle,
            counts: Counts::new(),
        };
        for _ in 0..world.dice.between(3, 5) {
            world.start_node();
        }
        world.after(1_000, Self::inject_fault);
        world.after(1_000, Self::kill);
        world.after(100, Self::submit);
        world.after(100, Self::check_failovers);
        while world.now < STORM_MS || (world.now < END_MS && !world.is_finished()) {
            let ((now, _), event) = world.events.pop_first().expect("nodes keep polling");
            world.now = now;
            event(&mut world);
            world.oracle.verdict()?;
        }
        world.check_end();
        world.counts.insert("events", world.scheduled);
        world.oracle.verdict().map(|()| world.counts)
    }

    fn after(&mut self, delay_ms: u64, event: impl FnOnce(&mut Self) + 'static) {
        self.scheduled += 1;
        self.events
            .insert((self.now + delay_ms, self.scheduled), Box::new(event));
    }

    /// Schedules work of a node, which waits while the node is frozen and ends with it.
    fn on_node(&mut self, node: usize, delay_ms: u64, work: impl FnOnce(&mut Self) + 'static) {
        self.after(delay_ms, move |world| world.run_on(node, Box::new(work)));
    }

    fn run_on(&mut self, node: usize, work: Event) {
        let frozen_ms = self.nodes[node].frozen_until.saturating_sub(self.now);
        if frozen_ms > 0 {
            // Timers and replies reach a process that wakes in any order.
            let delay_ms = frozen_ms + self.dice.between(0, 3);
            self.after(delay_ms, move |world| world.run_on(node, work));
        } else if self.nodes[node].is_running {
            work(self);
        }
    }

    /// Returns a random node that is running.
    fn any_node(&mut self) -> Option<usize> {
        let running: Vec<_> = (0..self.nodes.len())
            .filter(|node| self.nodes[*node].is_running)
            .collect();
        (!running.is_empty()).then(|| self.dice.pick(&running))
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }
}
