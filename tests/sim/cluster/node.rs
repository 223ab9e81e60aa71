//! One incarnation of a node: its polls, control changes and updates of the budget row.

use std::time::Duration;

use anthill_contracts::id::NodeId;
use anthill_contracts::job::budget::{BudgetLimits, Usd};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::{ClusterPollResult, NodeCard};
use anthill_contracts::ports::operations::PeriodLimits;
use anthill_scheduling::lease::{CompletedPoll, NodeLease, control_version, is_applied_everywhere};
use anthill_scheduling::shared_budget::BudgetChunk;

use super::jobs::usd;
use super::{Bug, World};

/// Noon, so that no jump of a clock reaches another day of the budget.
const START_MS: u64 = 20_000 * 86_400_000 + 43_200_000;

/// The most that a wall clock is off.
pub(super) const SKEW_MS_MAX: u64 = 20_000;

pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) lease_ms: u64,
    pub(super) lease: NodeLease,
    pub(super) chunk: BudgetChunk,
    pub(super) is_running: bool,
    /// Whether it has applied a `kill`.
    pub(super) is_killed: bool,
    /// The control version of a `kill` that it has received and not acknowledged.
    pub(super) kill: Option<u64>,
    applied: u64,
    /// Which of its loops have a request in flight.
    pub(super) busy: Busy,
    /// The rate of its monotonic clock, in thousandths.
    rate: u64,
    /// The offset of its wall clock, plus [`SKEW_MS_MAX`].
    pub(super) skew_ms: u64,
    pub(super) frozen_until: u64,
    pub(super) cut_until: u64,
    pub(super) flaky_until: u64,
    /// The end of its last fault of any kind.
    pub(super) troubled_until: u64,
    /// When the store last counted a renewal of it.
    pub(super) renewed_at: u64,
}

#[derive(Default)]
pub(super) struct Busy {
    applying: bool,
    exchanging: bool,
    pub(super) claiming: bool,
}

impl Node {
    pub(super) fn trouble(&mut self, until: u64) {
        self.troubled_until = self.troubled_until.max(until);
    }
}

impl World {
    pub(super) fn start_node(&mut self) {
        let node = self.nodes.len();
        let lease_ms = self.dice.pick(&[2_000, 2_000, 3_000, 5_000]);
        let id = NodeId::new(0, node as u128);
        let day = BudgetLimits {
            usd: Some(Usd(self.oracle.budget)),
            ..BudgetLimits::default()
        };
        let budget = PeriodLimits {
            day,
            ..PeriodLimits::default()
        };
        self.nodes.push(Node {
            id,
            lease_ms,
            lease: NodeLease::new(id, Duration::from_millis(lease_ms)),
            chunk: BudgetChunk::new(id, budget),
            is_running: true,
            is_killed: false,
            kill: None,
            applied: 0,
            busy: Busy::default(),
            rate: self.dice.between(980, 1_020),
            skew_ms: SKEW_MS_MAX,
            frozen_until: 0,
            cut_until: 0,
            flaky_until: 0,
            troubled_until: 0,
            renewed_at: 0,
        });
        let joining = move |world: &mut Self| {
            let card = NodeCard {
                lease_ms,
                ..NodeCard::default()
            };
            world.nodes[node].renewed_at = world.now;
            // It has observed nobody yet.
            world.nodes[node].trouble(world.now);
            // A node that was expired meanwhile learns it from its first poll.
            let _ = world.store.tables.join(id, card);
        };
        self.insist(node, joining, move |world, ()| {
            world.poll(node);
            world.tick(node);
        });
    }

    pub(super) fn wall(&self, node: usize) -> Timestamp {
        Timestamp(START_MS + self.now + self.nodes[node].skew_ms)
    }

    /// Reads the clock by which a node measures leases.
    fn lease_clock(&self, node: usize) -> Duration {
        Duration::from_millis(match self.bug {
            Some(Bug::WallClockLease) => self.wall(node).0,
            _ => self.now * self.nodes[node].rate / 1_000,
        })
    }

    pub(super) fn is_trusted(&self, node: usize) -> bool {
        self.lease_clock(node) < self.nodes[node].lease.trusted_until()
    }

    fn poll(&mut self, node: usize) {
        let sent = self.lease_clock(node);
        let poll = self.nodes[node].lease.next_poll(sent, 0);
        let polling = move |world: &mut Self| {
            if poll.renewal.is_some() {
                world.nodes[node].renewed_at = world.now;
            }
            (world.store.tables.poll(poll), world.store.tables.cards())
        };
        self.request(node, polling, move |world, outcome| {
            let pause = u64::try_from(world.nodes[node].lease.interval().as_millis());
            world.on_node(node, pause.expect("it is short"), move |world| world.poll(node));
            let Some((polled, cards)) = outcome else {
                return world.nodes[node].lease.on_failure();
            };
            let contact = CompletedPoll {
                poll,
                sent,
                received: world.lease_clock(node),
                polled: &polled,
                cards: &cards,
            };
            for (node_id, departure) in world.nodes[node].lease.on_poll(contact) {
                world.request(node, move |world| world.depart(node_id, departure), |_, _| ());
            }
            world.follow(node, &polled);
        });
    }

    fn follow(&mut self, node: usize, polled: &ClusterPollResult) {
        if self.nodes[node].lease.is_over() {
            self.count("leases lost");
            self.nodes[node].is_running = false;
            return self.start_node();
        }
        let state = &mut self.nodes[node];
        let version = control_version(polled);
        let is_confirmed = |kill: &mut u64| match self.bug {
            Some(Bug::KillAcknowledgedEarly) => state.applied >= *kill,
            _ => is_applied_everywhere(polled, *kill),
        };
        if let Some(version) = state.kill.take_if(is_confirmed) {
            self.acknowledge_kill(version);
        }
        let state = &mut self.nodes[node];
        if version != state.applied && !std::mem::replace(&mut state.busy.applying, true) {
            let apply = move |world: &mut Self, is_killed| {
                let state = &mut world.nodes[node];
                state.is_killed = is_killed;
                state.applied = version;
                state.busy.applying = false;
                state.lease.on_applied(version);
            };
            self.insist(node, |world| world.store.is_killed, apply);
        }
        if polled.next_wake.is_some_and(|wake_at| wake_at <= self.wall(node)) {
            self.claim(node);
        }
    }

    fn tick(&mut self, node: usize) {
        if self.nodes[node].chunk.tick() {
            self.exchange(node);
        }
        self.on_node(node, 250, move |world| world.tick(node));
    }

    /// Reads the budget's row, the live nodes and the journals, and swaps the row.
    pub(super) fn exchange(&mut self, node: usize) {
        if std::mem::replace(&mut self.nodes[node].busy.exchanging, true) {
            return;
        }
        let reading = |world: &mut Self| {
            let (version, mut account) = world.store.account.clone();
            for holder in account.holders() {
                if world.store.tables.check_live(holder).is_err() {
                    account.settle_departed(holder);
                }
            }
            (version, account, usd(world.store.spent()))
        };
        self.insist(node, reading, move |world, (version, account, spent)| {
            let now = world.wall(node);
            let state = &mut world.nodes[node];
            let journals = state.chunk.needs_journals(&account, now).then_some([spent; 3]);
            let Some(row) = state.chunk.propose(account, journals, now) else {
                state.busy.exchanging = false;
                return;
            };
            let swapping = move |world: &mut Self| {
                let is_unchanged = world.store.account.0 == version;
                if is_unchanged {
                    world.store.account = (version + 1, row);
                }
                is_unchanged
            };
            world.request(node, swapping, move |world, is_stored| {
                world.nodes[node].busy.exchanging = false;
                if is_stored == Some(true) || world.bug == Some(Bug::ChunkSpentTwice) {
                    world.nodes[node].chunk.confirm();
                }
            });
        });
    }
}
