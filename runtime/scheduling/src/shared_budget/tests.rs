//! Nodes that share a budget through one row never exceed it, and can use all of it.

use anthill_contracts::job::budget::{BudgetLimits, Usd};
use proptest::prelude::*;

use super::*;

const HOUR_MS: u64 = 3_600_000;
const LIMIT: u64 = 1000;

fn usd(usd_micro: u64) -> Amount {
    Amount {
        usd_micro,
        ..Amount::ZERO
    }
}

fn hourly(limit: u64) -> PeriodLimits {
    let hour = BudgetLimits {
        usd: Some(Usd(limit)),
        ..BudgetLimits::default()
    };
    PeriodLimits {
        hour,
        ..PeriodLimits::default()
    }
}

struct Node {
    chunk: BudgetChunk,
    skew_ms: u64,
    /// The calls in flight: the hour in which each was sent, and its reservation.
    calls: Vec<(Timestamp, u64)>,
    /// A write that has not arrived yet, with the version that it replaces.
    write: Option<(u64, SharedAccount)>,
}

/// Three nodes, their row and their journals.
struct World {
    nodes: Vec<Node>,
    started: u128,
    row: (u64, SharedAccount),
    /// The costs of ended calls, by hour.
    journals: BTreeMap<Timestamp, u64>,
    now_ms: u64,
}

impl World {
    fn new(budget: &PeriodLimits) -> Self {
        let nodes = (0..3).map(|at| Node {
            chunk: BudgetChunk::new(NodeId::new(0, at.into()), *budget),
            skew_ms: at * 1000,
            calls: Vec::new(),
            write: None,
        });
        Self {
            nodes: nodes.collect(),
            started: 3,
            row: (0, SharedAccount::default()),
            journals: BTreeMap::new(),
            now_ms: HOUR_MS - 4000,
        }
    }

    fn now(&self, at: usize) -> Timestamp {
        Timestamp(self.now_ms + self.nodes[at].skew_ms)
    }

    fn spent(&self, is_counted: impl Fn(Timestamp) -> bool) -> u64 {
        let open = self.nodes.iter().flat_map(|node| node.calls.iter().copied());
        let all = open.chain(self.journals.clone());
        all.filter(|(hour, _)| is_counted(*hour))
            .map(|(_, cost)| cost)
            .sum()
    }

    fn try_call(&mut self, at: usize, worst: u64) -> Result<Amount, ReserveError> {
        let now = self.now(at);
        let call = WorstCase {
            amount: usd(worst),
            floor: None,
            priced: true,
        };
        let reserved = self.nodes[at].chunk.reserve(call, now)?;
        self.nodes[at].calls.push((now.start_of_hour(), worst));
        Ok(reserved)
    }

    fn end_call(&mut self, at: usize, percent: u64) {
        let now = self.now(at);
        let Some((_, worst)) = self.nodes[at].calls.pop() else {
            return;
        };
        let cost = worst * percent / 100;
        self.nodes[at].chunk.settle(usd(worst), usd(cost), now);
        *self.journals.entry(now.start_of_hour()).or_default() += cost;
    }

    fn crash(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        for (hour, worst) in node.calls.drain(..) {
            *self.journals.entry(hour).or_default() += worst;
        }
        self.started += 1;
        node.chunk = BudgetChunk::new(NodeId::new(0, self.started), node.chunk.budget);
    }

    fn propose(&mut self, at: usize) -> Option<(u64, SharedAccount)> {
        let now = self.now(at);
        let (version, mut account) = self.row.clone();
        for holder in account.holders() {
            if self.nodes.iter().all(|node| node.chunk.node_id != holder) {
                account.settle_departed(holder);
            }
        }
        let sums = Period::ALL.map(|period| usd(self.spent(|hour| hour >= period.start(now))));
        let chunk = &mut self.nodes[at].chunk;
        let journals = chunk.needs_journals(&account, now).then_some(sums);
        Some((version, chunk.propose(account, journals, now)?))
    }

    fn swap(&mut self, write: Option<(u64, SharedAccount)>) -> bool {
        let write = write.filter(|(version, _)| *version == self.row.0);
        let Some((version, account)) = write else {
            return false;
        };
        let stored = serde_json::to_vec(&account).expect("it is JSON");
        self.row = (version + 1, serde_json::from_slice(&stored).expect("it is a row"));
        true
    }

    fn exchange(&mut self, at: usize) {
        let write = self.propose(at);
        if self.swap(write) {
            self.nodes[at].chunk.confirm();
        }
    }

    fn tick(&mut self) {
        for at in 0..self.nodes.len() {
            if self.nodes[at].chunk.tick() {
                self.exchange(at);
            }
        }
    }

    /// Starts a call once it has room, and returns whether it was admitted.
    fn call(&mut self, at: usize, worst: u64) -> bool {
        for _ in 0..10 {
            match self.try_call(at, worst) {
                Err(ReserveError::Wait) => self.tick(),
                outcome => return outcome.is_ok(),
            }
        }
        panic!("the call waits although nothing is in flight: {:?}", self.row)
    }

    /// Spends on one node until a call of 1 is refused.
    fn exhaust(&mut self, at: usize) {
        for worst in [100, 10, 1] {
            while self.call(at, worst) {
                self.end_call(at, 100);
            }
        }
    }
}

#[test]
fn chunk_serves_many_calls_and_is_returned_when_idle() {
    let mut world = World::new(&hourly(LIMIT));
    for _ in 0..50 {
        assert!(world.call(0, 1));
        world.end_call(0, 100);
    }
    assert_eq!(world.row.0, 1);
    world.tick();
    world.tick();
    assert!(world.nodes.iter().all(|node| node.chunk.is_synced()));
    assert!(world.call(1, LIMIT - 50));
}

#[test]
fn node_without_a_budget_never_writes_the_row() {
    let mut world = World::new(&PeriodLimits::default());
    assert!(world.try_call(0, LIMIT).is_ok());
    assert!(world.nodes[0].chunk.is_synced());
    world.end_call(0, 100);
    world.tick();
    assert_eq!(world.row.0, 0);
}

#[test]
fn a_new_or_lowered_budget_counts_earlier_spending() {
    let mut world = World::new(&PeriodLimits::default());
    assert!(world.call(0, 300));
    world.end_call(0, 100);
    world.nodes[1].chunk.set_budget(hourly(LIMIT));
    assert!(!world.call(1, 701));
    assert!(world.call(1, 100));
    world.end_call(1, 100);
    world.nodes[1].chunk.set_budget(hourly(410));
    world.exhaust(1);
    assert_eq!(world.spent(|_| true), 410);
}

#[test]
fn reservation_shrinks_to_the_remaining_shared_budget() {
    let mut world = World::new(&hourly(LIMIT));
    assert!(world.call(0, 500));
    world.end_call(0, 100);
    let cost = |count| Amount {
        tokens_out: count,
        ..usd(count)
    };
    let call = WorstCase {
        amount: cost(900),
        floor: Some(cost(100)),
        priced: true,
    };
    let reserved = (0..10).find_map(|_| {
        world.tick();
        world.nodes[1].chunk.reserve(call, Timestamp(world.now_ms)).ok()
    });
    assert_eq!(reserved, Some(cost(500)));
}

proptest! {
    /// Crashes, lost, late and unconfirmed writes, and clocks that cross the hour at different times.
    #[test]
    fn no_hour_exceeds_the_limit_and_the_rest_can_be_spent(
        steps in prop::collection::vec((0..3_usize, 0..24_u8, 1..=100_u64), 0..400),
    ) {
        let mut world = World::new(&hourly(LIMIT));
        for (at, step, size) in steps {
            match step {
                0..=7 => drop(world.try_call(at, size * 3)),
                8..=11 => world.end_call(at, size),
                12..=15 => world.exchange(at),
                16 | 17 => world.nodes[at].write = world.propose(at),
                18 | 19 => {
                    let write = world.nodes[at].write.take();
                    world.swap(write);
                }
                20 => world.tick(),
                21 if size < 30 => world.crash(at),
                _ => world.now_ms += size * 5,
            }
            for hour in [0, HOUR_MS] {
                prop_assert!(world.spent(|at| at.0 == hour) <= LIMIT);
            }
        }
        world.now_ms = world.now_ms.max(HOUR_MS);
        for at in 0..3 {
            while !world.nodes[at].calls.is_empty() {
                world.end_call(at, 50);
            }
        }
        world.exhaust(0);
        prop_assert_eq!(world.spent(|at| at.0 == HOUR_MS), LIMIT);
    }
}

#[test]
fn joining_node_reads_journals_once_despite_concurrent_writes() {
    let now = Timestamp(HOUR_MS);
    let row = |spent| SharedAccount {
        spent: Period::ALL.map(|period| [(period.start(now), usd(spent))].into()),
        ..SharedAccount::default()
    };
    // The journals hold 30 that the row lacks, and other nodes then book 200 more.
    let count = JournalTotals {
        account: row(100),
        at: now,
        sums: [usd(130); 3],
    };
    let mut chunk = BudgetChunk::new(NodeId::new(0, 1), hourly(LIMIT));
    let proposed = chunk.propose(row(300), count.adjusted_for(&row(300), now), now);
    assert_eq!(
        proposed.expect("a row").spent_at(Period::Hour, now),
        Some(usd(330))
    );
    assert_eq!(count.adjusted_for(&row(300), Timestamp(2 * HOUR_MS)), None);
    assert_eq!(count.adjusted_for(&SharedAccount::default(), now), None);
}
