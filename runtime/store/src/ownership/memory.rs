//! The coordinator port implemented on [`Tables`]. Every call has already completed when it returns its future.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::{
    Acquired, Acquisition, Assignment, Claim, Command, CommandId, Coordinator, Departure, NodeCard, Poll,
    Polled, Resources, Stored, TenantQueue,
};

use super::Tables;

/// The coordinator of a single daemon. It fences no journal, because the data directory's lock allows only one writer.
#[derive(Debug, Default)]
pub struct MemoryCoordinator(Mutex<Tables>);

impl MemoryCoordinator {
    pub fn tables(&self) -> MutexGuard<'_, Tables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn infallibly<T: Send + 'static>(&self, transaction: impl FnOnce(&mut Tables) -> T) -> Stored<'_, T> {
        Box::pin(ready(Ok(transaction(&mut self.tables()))))
    }
}

impl Coordinator for MemoryCoordinator {
    fn join(&self, node_id: NodeId, card: NodeCard) -> Stored<'_, ()> {
        Box::pin(ready(self.tables().join(node_id, card)))
    }

    fn update_card(&self, node_id: NodeId, card: NodeCard) -> Stored<'_, ()> {
        Box::pin(ready(self.tables().update_card(node_id, card)))
    }

    fn cards(&self) -> Stored<'_, BTreeMap<NodeId, NodeCard>> {
        self.infallibly(|tables| tables.cards())
    }

    fn poll(&self, poll: Poll) -> Stored<'_, Polled> {
        self.infallibly(|tables| tables.poll(poll))
    }

    fn depart(&self, node_id: NodeId, departure: Departure) -> Stored<'_, bool> {
        self.infallibly(|tables| tables.depart(node_id, departure).is_some())
    }

    fn acquire(&self, acquisition: Acquisition) -> Stored<'_, Acquired> {
        Box::pin(ready(self.tables().acquire(&acquisition)))
    }

    fn unclaimed(&self, now: Timestamp) -> Stored<'_, BTreeMap<Resources, u64>> {
        self.infallibly(|tables| tables.unclaimed(now))
    }

    fn queue(&self, tenant: TenantId, now: Timestamp) -> Stored<'_, TenantQueue> {
        self.infallibly(|tables| tables.queue(&tenant, now))
    }

    fn claim(&self, claim: Claim) -> Stored<'_, Vec<Assignment>> {
        Box::pin(ready(self.tables().claim(&claim)))
    }

    fn assign(&self, node_id: NodeId, rows: Vec<Assignment>) -> Stored<'_, ()> {
        self.infallibly(|tables| tables.assign(node_id, rows))
    }

    fn assignments(&self, jobs: Vec<JobId>) -> Stored<'_, Vec<Assignment>> {
        self.infallibly(|tables| {
            jobs.iter()
                .filter_map(|job_id| tables.row(*job_id).cloned())
                .collect()
        })
    }

    fn owned(&self) -> Stored<'_, Vec<Assignment>> {
        self.infallibly(|tables| tables.owned())
    }

    fn send(&self, command: Command) -> Stored<'_, ()> {
        Box::pin(ready(self.tables().send(command)))
    }

    fn commands(&self, ids: Vec<CommandId>) -> Stored<'_, Vec<Command>> {
        self.infallibly(|tables| tables.commands(&ids))
    }

    fn reply(&self, id: CommandId, reply: Vec<u8>) -> Stored<'_, ()> {
        self.infallibly(|tables| tables.reply(id, reply))
    }

    fn forget(&self, id: CommandId) -> Stored<'_, ()> {
        self.infallibly(|tables| tables.forget(id))
    }
}
