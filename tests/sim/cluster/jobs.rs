//! The lifecycle of a job on a node: submitted or claimed, run step by step through the gate, and released.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::{Acquisition, Assignment, JobClaimRequest, Resources};
use anthill_contracts::ports::model::WorstCase;
use anthill_scheduling::shared_budget::ReserveError;
use anthill_store::journal::JournalHead;

use super::{STORM_MS, World};

/// The most that a model call costs.
pub(super) const WORST: u64 = 100;

/// The steps of a job. Every third is a write without an idempotency key, and the others are model calls.
const STEPS: usize = 6;

/// How often work that waits at the gate looks again.
const WAIT_MS: u64 = 100;

/// A frame of a journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    Submitted,
    Asked,
    Answered { cost: u64 },
    Prepared,
    Written,
    InDoubt,
    Ended,
}

/// The state of a job's writer.
#[derive(Clone)]
pub(super) struct Run {
    pub(super) job_id: JobId,
    pub(super) head: JournalHead,
    pub(super) entries: Vec<Entry>,
}

/// Returns the number of steps whose outcome is recorded.
pub(super) fn steps_done(entries: &[Entry]) -> usize {
    let is_outcome =
        |entry: &&Entry| matches!(entry, Entry::Answered { .. } | Entry::Written | Entry::InDoubt);
    entries.iter().filter(is_outcome).count()
}

pub(super) fn usd(usd_micro: u64) -> Amount {
    Amount {
        usd_micro,
        ..Amount::ZERO
    }
}

impl World {
    /// Submits a job through a random node, and schedules the next one.
    pub(super) fn submit(&mut self) {
        if self.now >= STORM_MS {
            return;
        }
        let pause_ms = self.dice.between(1, 2_000);
        self.after(pause_ms, Self::submit);
        let Some(node) = self.any_node().filter(|node| self.is_trusted(*node)) else {
            return;
        };
        let job_id = JobId::new(self.now, 0);
        let acquisition = Acquisition {
            node_id: self.nodes[node].id,
            job_id,
            tenant: TenantId::default(),
            tenant_jobs_max: None,
        };
        let acquiring = move |world: &mut Self| drop(world.store.tables.acquire(&acquisition));
        self.insist(node, acquiring, move |world, ()| {
            world.open(node, job_id, move |world, run| {
                world.record(node, run, Entry::Submitted, move |world, run| {
                    world.oracle.acknowledged.insert(job_id);
                    world.advance(node, run);
                });
            });
        });
    }

    pub(super) fn claim(&mut self, node: usize) {
        if !self.is_trusted(node) || std::mem::replace(&mut self.nodes[node].busy.claiming, true) {
            return;
        }
        let claim = JobClaimRequest {
            node_id: self.nodes[node].id,
            now: self.wall(node),
            offers: Resources::new(),
            jobs_max: 100,
            tenant_jobs_max: BTreeMap::new(),
        };
        // The database returns the same rows for a repeated claim.
        let rows = OnceCell::new();
        let claiming = move |world: &mut Self| {
            let rows = rows.get_or_init(|| world.store.tables.claim(&claim).unwrap_or_default());
            for row in rows {
                world.oracle.orphans.remove(&row.job_id);
            }
            rows.clone()
        };
        self.insist(node, claiming, move |world, rows| {
            world.nodes[node].busy.claiming = false;
            for row in rows {
                world.open(node, row.job_id, move |world, run| world.advance(node, run));
            }
        });
    }

    fn open(&mut self, node: usize, job_id: JobId, then: impl FnOnce(&mut Self, Run) + 'static) {
        let holder = self.nodes[node].id;
        let taking = move |world: &mut Self| world.store.take_lease(job_id, holder);
        self.insist(node, taking, |world, run| {
            if let Some(run) = run {
                then(world, run);
            }
        });
    }

    /// Appends a frame. A run that is fenced ends there.
    fn record(
        &mut self,
        node: usize,
        mut run: Run,
        entry: Entry,
        then: impl FnOnce(&mut Self, Run) + 'static,
    ) {
        let before = run.clone();
        let appending = move |world: &mut Self| world.append(node, &before, entry);
        self.insist(node, appending, move |world, head| {
            if let Some(head) = head {
                run.head = head;
                run.entries.push(entry);
                then(world, run);
            }
        });
    }

    fn conclude(&mut self, node: usize, run: Run, entry: Entry) {
        self.record(node, run, entry, move |world, run| world.advance(node, run));
    }

    /// Takes the step that follows from the journal.
    fn advance(&mut self, node: usize, run: Run) {
        let done = steps_done(&run.entries);
        match run.entries.last() {
            None | Some(Entry::Ended) => self.release(node, run.job_id, None),
            Some(Entry::Prepared) => {
                self.count("writes in doubt");
                self.conclude(node, run, Entry::InDoubt);
            }
            _ if done == STEPS => self.conclude(node, run, Entry::Ended),
            _ if self.dice.one_in(8) => {
                let wake_at = Timestamp(self.wall(node).0 + self.dice.between(0, 1_000));
                self.release(node, run.job_id, Some(wake_at));
            }
            _ if done % 3 == 2 => self.at_gate(node, Box::new(move |world| world.write(node, run))),
            _ => self.at_gate(node, Box::new(move |world| world.ask(node, run))),
        }
    }

    /// Waits until the node trusts its lease and has no `kill`.
    fn at_gate(&mut self, node: usize, then: super::Event) {
        if self.is_trusted(node) && !self.nodes[node].is_killed {
            self.check_gate(node);
            then(self);
        } else {
            self.on_node(node, WAIT_MS, move |world| world.at_gate(node, then));
        }
    }

    fn ask(&mut self, node: usize, run: Run) {
        let worst = WorstCase {
            amount: usd(WORST),
            floor: None,
            priced: true,
        };
        let now = self.wall(node);
        match self.nodes[node].chunk.reserve(worst, now) {
            Ok(_) => self.record(node, run, Entry::Asked, move |world, run| {
                world.at_gate(node, Box::new(move |world| world.send_request(node, run)));
            }),
            Err(ReserveError::Wait) => {
                if self.nodes[node].chunk.needs_sync_now() {
                    self.exchange(node);
                }
                let again = move |world: &mut Self| world.ask(node, run);
                self.on_node(node, WAIT_MS, move |world| world.at_gate(node, Box::new(again)));
            }
            Err(ReserveError::Rejected(..)) => {
                self.count("calls over budget");
                self.conclude(node, run, Entry::Ended);
            }
        }
    }

    fn send_request(&mut self, node: usize, run: Run) {
        let cost = self.dice.between(WORST / 2, WORST);
        let takes_ms = self.dice.between(50, 1_500);
        self.check_request(&run);
        self.after(takes_ms, move |world| world.oracle.billed -= WORST - cost);
        self.on_node(node, takes_ms, move |world| {
            let now = world.wall(node);
            world.nodes[node].chunk.settle(usd(WORST), usd(cost), now);
            world.conclude(node, run, Entry::Answered { cost });
        });
    }

    fn write(&mut self, node: usize, run: Run) {
        self.record(node, run, Entry::Prepared, move |world, run| {
            let send = move |world: &mut Self| {
                world.check_effect(&run);
                let takes_ms = world.dice.between(10, 500);
                world.on_node(node, takes_ms, move |world| {
                    world.conclude(node, run, Entry::Written);
                });
            };
            world.at_gate(node, Box::new(send));
        });
    }

    fn release(&mut self, node: usize, job_id: JobId, wake_at: Option<Timestamp>) {
        let row = Assignment {
            wake_at,
            ..Assignment::new(job_id, TenantId::default())
        };
        let node_id = self.nodes[node].id;
        let releasing = move |world: &mut Self| world.store.tables.assign(node_id, vec![row.clone()]);
        // A repeat must not release a job that the node has claimed again, so it claims nothing meanwhile.
        if std::mem::replace(&mut self.nodes[node].busy.claiming, true) {
            return self.on_node(node, 20, move |world| world.release(node, job_id, wake_at));
        }
        self.insist(node, releasing, move |world, ()| {
            world.nodes[node].busy.claiming = false;
        });
    }
}
