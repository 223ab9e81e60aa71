//! The coordinator port implemented on [`CoordinatorTables`]. Every call has already completed when it returns its future.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::{
    Acquisition, AcquisitionOutcome, Assignment, ClusterCommand, ClusterPollResult, CommandId, Coordinator,
    Departure, JobClaimRequest, NodeCard, Poll, Resources, StoreFuture, TenantQueue,
};

use super::CoordinatorTables;

/// The coordinator of a single daemon. It fences no journal, because the data directory's lock allows only one writer.
#[derive(Debug, Default)]
pub struct MemoryCoordinator(Mutex<CoordinatorTables>);

impl MemoryCoordinator {
    pub fn tables(&self) -> MutexGuard<'_, CoordinatorTables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn transact<T: Send + 'static>(
        &self,
        transaction: impl FnOnce(&mut CoordinatorTables) -> T,
    ) -> StoreFuture<'_, T> {
        Box::pin(ready(Ok(transaction(&mut self.tables()))))
    }
}

impl Coordinator for MemoryCoordinator {
    fn join(&self, node_id: NodeId, card: NodeCard) -> StoreFuture<'_, ()> {
        Box::pin(ready(self.tables().join(node_id, card)))
    }

    fn update_card(&self, node_id: NodeId, card: NodeCard) -> StoreFuture<'_, ()> {
        Box::pin(ready(self.tables().update_card(node_id, card)))
    }

    fn cards(&self) -> StoreFuture<'_, BTreeMap<NodeId, NodeCard>> {
        self.transact(|tables| tables.cards())
    }

    fn poll(&self, poll: Poll) -> StoreFuture<'_, ClusterPollResult> {
        self.transact(|tables| tables.poll(poll))
    }

    fn depart(&self, node_id: NodeId, departure: Departure) -> StoreFuture<'_, bool> {
        self.transact(|tables| tables.depart(node_id, departure).is_some())
    }

    fn acquire(&self, acquisition: Acquisition) -> StoreFuture<'_, AcquisitionOutcome> {
        Box::pin(ready(self.tables().acquire(&acquisition)))
    }

    fn unclaimed(&self, now: Timestamp) -> StoreFuture<'_, BTreeMap<Resources, u64>> {
        self.transact(|tables| tables.unclaimed(now))
    }

    fn queue(&self, tenant: TenantId, now: Timestamp) -> StoreFuture<'_, TenantQueue> {
        self.transact(|tables| tables.queue(&tenant, now))
    }

    fn claim(&self, claim: JobClaimRequest) -> StoreFuture<'_, Vec<Assignment>> {
        Box::pin(ready(self.tables().claim(&claim)))
    }

    fn assign(&self, node_id: NodeId, rows: Vec<Assignment>) -> StoreFuture<'_, ()> {
        self.transact(|tables| tables.assign(node_id, rows))
    }

    fn assignments(&self, jobs: Vec<JobId>) -> StoreFuture<'_, Vec<Assignment>> {
        self.transact(|tables| {
            jobs.iter()
                .filter_map(|job_id| tables.row(*job_id).cloned())
                .collect()
        })
    }

    fn owned(&self) -> StoreFuture<'_, Vec<Assignment>> {
        self.transact(|tables| tables.owned())
    }

    fn send(&self, command: ClusterCommand) -> StoreFuture<'_, ()> {
        Box::pin(ready(self.tables().send(command)))
    }

    fn commands(&self, ids: Vec<CommandId>) -> StoreFuture<'_, Vec<ClusterCommand>> {
        self.transact(|tables| tables.commands(&ids))
    }

    fn reply(&self, id: CommandId, reply: Vec<u8>) -> StoreFuture<'_, ()> {
        self.transact(|tables| tables.reply(id, reply))
    }

    fn forget(&self, id: CommandId) -> StoreFuture<'_, ()> {
        self.transact(|tables| tables.forget(id))
    }
}
