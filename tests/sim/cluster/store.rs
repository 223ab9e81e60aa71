//! The simulated database and the unreliable connection to it.

use std::collections::BTreeMap;
use std::rc::Rc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::Departure;
use anthill_scheduling::shared_budget::SharedAccount;
use anthill_store::journal::{FrameHeader, JournalHead, frame_hash};
use anthill_store::ownership::CoordinatorTables;

use super::jobs::{Entry, Run, WORST};
use super::{Bug, World};

#[derive(Default)]
pub(super) struct Store {
    pub(super) tables: CoordinatorTables,
    pub(super) journals: BTreeMap<JobId, Journal>,
    /// The row of the budget, with its version.
    pub(super) account: (u64, SharedAccount),
    /// The row of the hold that `kill` sets.
    pub(super) is_killed: bool,
    pub(super) down_until: u64,
    /// Whether requests hang during the outage instead of failing.
    pub(super) hangs: bool,
}

pub(super) struct Journal {
    head: JournalHead,
    pub(super) entries: Vec<Entry>,
    hashes: Vec<Digest>,
}

impl Store {
    /// Returns the cost in all journals. A call without a recorded reply counts at its worst case.
    pub(super) fn spent(&self) -> u64 {
        let entries = self.journals.values().flat_map(|journal| &journal.entries);
        entries.fold(0, |sum, entry| match entry {
            Entry::Asked => sum + WORST,
            Entry::Answered { cost } => sum - WORST + cost,
            _ => sum,
        })
    }

    /// Gives a job's journal to its owner, and returns the writer's state.
    pub(super) fn take_lease(&mut self, job_id: JobId, holder: NodeId) -> Option<Run> {
        self.tables.row(job_id).filter(|row| row.owner == Some(holder))?;
        let journal = self.journals.entry(job_id).or_insert(Journal {
            head: JournalHead::EMPTY,
            entries: Vec::new(),
            hashes: Vec::new(),
        });
        journal.head.grant();
        Some(Run {
            job_id,
            head: journal.head,
            entries: journal.entries.clone(),
        })
    }
}

impl World {
    /// Sends a transaction. `then` gets `None` if the outcome is unknown, and may run before the store does.
    pub(super) fn request<T: 'static>(
        &mut self,
        node: usize,
        transaction: impl FnOnce(&mut Self) -> T + 'static,
        then: impl FnOnce(&mut Self, Option<T>) + 'static,
    ) {
        let is_flaky = self.now < self.nodes[node].flaky_until;
        let is_late = is_flaky && self.dice.one_in(8);
        let mut delay_ms = self.dice.between(1, if is_late { 5_000 } else { 15 });
        if self.store.hangs {
            delay_ms += self.store.down_until.saturating_sub(self.now);
        }
        if is_late {
            self.nodes[node].trouble(self.now + delay_ms);
        }
        self.after(delay_ms, move |world| {
            let is_away = world.now < world.store.down_until.max(world.nodes[node].cut_until);
            let mut outcome = (!is_away).then(|| transaction(world));
            if is_flaky && world.dice.one_in(3) && outcome.take().is_some() {
                world.count("unknown commits");
            }
            let delay_ms = world.dice.between(1, 15);
            world.on_node(node, delay_ms, move |world| then(world, outcome));
        });
    }

    /// Sends a transaction until its outcome is known.
    pub(super) fn insist<T: 'static>(
        &mut self,
        node: usize,
        transaction: impl Fn(&mut Self) -> T + 'static,
        then: impl FnOnce(&mut Self, T) + 'static,
    ) {
        self.retry(node, Rc::new(transaction), Box::new(then));
    }

    fn retry<T: 'static>(&mut self, node: usize, transaction: Transaction<T>, then: Continuation<T>) {
        let again = Rc::clone(&transaction);
        let settle = move |world: &mut Self, outcome| match outcome {
            Some(outcome) => then(world, outcome),
            None => world.on_node(node, 200, move |world| world.retry(node, again, then)),
        };
        self.request(node, move |world| transaction(world), settle);
    }

    /// Appends the next frame of a writer, and returns its new head. A frame that is stored already is recognized by its hash.
    pub(super) fn append(&mut self, node: usize, run: &Run, entry: Entry) -> Option<JournalHead> {
        let header = FrameHeader {
            job_id: run.job_id,
            seq: run.head.last_seq + 1,
            epoch: run.head.epoch,
            at: Timestamp(0),
        };
        let hash = frame_hash(run.head.head, &header, format!("{entry:?}").as_bytes());
        let mut head = run.head;
        head.advance(&header, hash);
        let journal = self.store.journals.get_mut(&run.job_id)?;
        if journal.hashes.get(run.entries.len()) == Some(&hash) {
            self.count("frames read back");
            return Some(head);
        }
        let epoch = match self.bug {
            Some(Bug::NoFence) => journal.head.epoch,
            _ => header.epoch,
        };
        if journal.head.admit(epoch, header.seq).is_err() {
            self.count("frames fenced");
            return None;
        }
        journal.head.advance(&header, hash);
        journal.entries.push(entry);
        journal.hashes.push(hash);
        self.check_append(node, run.job_id);
        Some(head)
    }

    /// Removes a node and fences its jobs.
    pub(super) fn depart(&mut self, node_id: NodeId, departure: Departure) {
        let Some(freed) = self.store.tables.depart(node_id, departure) else {
            return;
        };
        for job_id in &freed {
            if let Some(journal) = self.store.journals.get_mut(job_id) {
                journal.head.grant();
            }
        }
        self.check_expiry(node_id, &freed);
    }
}

type Transaction<T> = Rc<dyn Fn(&mut World) -> T>;
type Continuation<T> = Box<dyn FnOnce(&mut World, T)>;
