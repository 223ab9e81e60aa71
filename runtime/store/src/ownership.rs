//! Node leases, job owners and commands in memory: the pure [`CoordinatorTables`], and the [`MemoryCoordinator`] of a single daemon.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::{
    Acquisition, AcquisitionOutcome, Assignment, ClusterCommand, ClusterPollResult, CommandId, Departure,
    Heartbeat, JobClaimRequest, NodeCard, Poll, Resources, TenantQueue,
};
use anthill_contracts::ports::control::ControlSpace;
use anthill_contracts::ports::store::StoreError;

mod memory;

pub use memory::MemoryCoordinator;

/// The state behind a [`Coordinator`](anthill_contracts::ports::cluster::Coordinator). Each method is one transaction of that port.
#[derive(Debug, Clone, Default)]
pub struct CoordinatorTables {
    nodes: BTreeMap<NodeId, (Heartbeat, NodeCard)>,
    departed: BTreeSet<NodeId>,
    jobs: BTreeMap<JobId, Assignment>,
    tenants: BTreeMap<TenantId, TenantIndex>,
    versions: BTreeMap<ControlSpace, u64>,
    commands: Vec<ClusterCommand>,
}

/// An index of one tenant's jobs, so that a claim can skip a tenant that is at its limit without scanning its
/// jobs.
#[derive(Debug, Clone, Default)]
struct TenantIndex {
    owned: BTreeSet<JobId>,
    waking: BTreeSet<(Timestamp, JobId)>,
}

impl TenantIndex {
    fn slots_taken(&self) -> usize {
        self.owned
            .iter()
            .filter(|job_id| !job_id.is_call() && !job_id.is_child())
            .count()
    }

    fn due(&self, now: Timestamp) -> impl Iterator<Item = &(Timestamp, JobId)> {
        self.waking.iter().take_while(move |(wake_at, _)| *wake_at <= now)
    }
}

/// Normalizes the rows passed to `assign` for storage. Keeps only the last row of each job, and sorts by job ID. If a row
/// has an owner, sets the owner to `node_id` and clears the wake time.
pub fn normalize_assignments(node_id: NodeId, rows: Vec<Assignment>) -> Vec<Assignment> {
    let rows = rows.into_iter().map(|mut row| {
        if row.owner.is_some() {
            row.owner = Some(node_id);
            row.wake_at = None;
        } else if is_blank(&row) {
            row = Assignment::new(row.job_id, row.tenant);
        }
        (row.job_id, row)
    });
    rows.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Whether `row` is equivalent to having no row.
pub const fn is_blank(row: &Assignment) -> bool {
    row.owner.is_none() && row.wake_at.is_none() && row.deaths == 0
}

impl CoordinatorTables {
    /// Adds a live node.
    pub fn join(&mut self, node_id: NodeId, card: NodeCard) -> Result<(), StoreError> {
        if self.departed.contains(&node_id) {
            return Err(StoreError::LeaseLost);
        }
        let heartbeat = Heartbeat {
            node_id,
            rank: (self.nodes.len() + self.departed.len()) as u64 + 1,
            renewals: 0,
            applied: 0,
            jobs: 0,
            card_version: 1,
        };
        self.nodes.entry(node_id).or_insert((heartbeat, card));
        Ok(())
    }

    /// Replaces the `NodeCard` of a live node.
    pub fn update_card(&mut self, node_id: NodeId, card: NodeCard) -> Result<(), StoreError> {
        let (heartbeat, stored) = self.nodes.get_mut(&node_id).ok_or(StoreError::LeaseLost)?;
        heartbeat.card_version += 1;
        *stored = card;
        Ok(())
    }

    pub fn cards(&self) -> BTreeMap<NodeId, NodeCard> {
        let nodes = self.nodes.iter();
        nodes
            .map(|(node_id, (_, card))| (*node_id, card.clone()))
            .collect()
    }

    /// Fails unless a node is live.
    pub fn check_live(&self, node_id: NodeId) -> Result<(), StoreError> {
        self.nodes.get(&node_id).map(|_| ()).ok_or(StoreError::LeaseLost)
    }

    /// Increments the control version after a change in `space`, and returns the new version.
    pub fn bump_version(&mut self, space: ControlSpace) -> u64 {
        let version = self.versions.values().max().map_or(1, |last| last + 1);
        self.versions.insert(space, version);
        version
    }

    /// Renews the node's lease if requested, and returns the state of the cluster.
    pub fn poll(&mut self, poll: Poll) -> ClusterPollResult {
        if let Some(((heartbeat, _), renewal)) = self.nodes.get_mut(&poll.node_id).zip(poll.renewal) {
            heartbeat.renewals += 1;
            heartbeat.applied = renewal.applied;
            heartbeat.jobs = renewal.jobs;
        }
        let mut nodes: Vec<_> = self.nodes.values().map(|(heartbeat, _)| *heartbeat).collect();
        nodes.sort_by_key(|node| node.rank);
        let wakes = self.tenants.values().filter_map(|tenant| tenant.waking.first());
        let is_open = |command: &&ClusterCommand| command.to == poll.node_id && command.reply.is_none();
        ClusterPollResult {
            nodes,
            versions: self.versions.clone(),
            next_wake: wakes.map(|(wake_at, _)| *wake_at).min(),
            commands: self.commands.iter().filter(is_open).map(|open| open.id).collect(),
        }
    }

    /// Removes a node, and returns the jobs whose journals must be fenced. Returns `None` if the node is unknown, or if it
    /// has renewed its lease since the caller saw the lease expire.
    pub fn depart(&mut self, node_id: NodeId, departure: Departure) -> Option<Vec<JobId>> {
        let (heartbeat, _) = self.nodes.get(&node_id)?;
        let deaths = match departure {
            Departure::Left => 0,
            Departure::Expired { renewals } if renewals == heartbeat.renewals => 1,
            Departure::Expired { .. } => return None,
        };
        self.nodes.remove(&node_id);
        self.departed.insert(node_id);
        self.commands.retain(|command| command.from != node_id);
        let rows = self.owned().into_iter().filter(|row| row.owner == Some(node_id));
        let freed = rows.map(|mut row| {
            let job_id = row.job_id;
            row.owner = None;
            row.wake_at = Some(Timestamp(0));
            row.deaths += deaths;
            self.put(row);
            job_id
        });
        Some(freed.collect())
    }

    /// Makes a node the owner of a job, unless another node owns it.
    pub fn acquire(&mut self, acquisition: &Acquisition) -> Result<AcquisitionOutcome, StoreError> {
        let node_id = acquisition.node_id;
        let job_id = acquisition.job_id;
        let tenant = &acquisition.tenant;
        self.check_live(node_id)?;
        // Count lazily, only if there is a limit: a starting daemon acquires all open jobs at once.
        let running = || self.tenants.get(tenant).map_or(0, TenantIndex::slots_taken);
        let row = self.jobs.get(&job_id).cloned();
        let row = row.unwrap_or_else(|| Assignment::new(job_id, tenant.clone()));
        Ok(match row.owner {
            Some(owner) if owner == node_id => AcquisitionOutcome::Granted(row),
            Some(owner) => AcquisitionOutcome::Owned(owner),
            None if acquisition.tenant_jobs_max.is_some_and(|most| running() >= most) => {
                AcquisitionOutcome::TenantFull
            }
            None => {
                let tenant = tenant.clone();
                AcquisitionOutcome::Granted(self.grant(node_id, Assignment { tenant, ..row }))
            }
        })
    }

    /// Returns the number of due jobs, grouped by required resources.
    pub fn unclaimed(&self, now: Timestamp) -> BTreeMap<Resources, u64> {
        let mut counts = BTreeMap::<&Resources, u64>::new();
        for (_, job_id) in self.tenants.values().flat_map(|tenant| tenant.due(now)) {
            *counts.entry(&self.jobs[job_id].needs).or_default() += 1;
        }
        counts
            .into_iter()
            .map(|(needs, count)| (needs.clone(), count))
            .collect()
    }

    pub fn queue(&self, tenant: &TenantId, now: Timestamp) -> TenantQueue {
        let queue = |jobs: &TenantIndex| TenantQueue {
            running: jobs.slots_taken(),
            waiting: jobs.due(now).count(),
            first: jobs.due(now).next().map(|(_, job_id)| *job_id),
        };
        self.tenants.get(tenant).map_or_default(queue)
    }

    /// Makes a node the owner of due jobs, and returns them.
    pub fn claim(&mut self, claim: &JobClaimRequest) -> Result<Vec<Assignment>, StoreError> {
        self.check_live(claim.node_id)?;
        let mut due = Vec::new();
        for (name, tenant) in &self.tenants {
            let most = claim.tenant_jobs_max.get(name);
            let room = most.map_or(usize::MAX, |most| most.saturating_sub(tenant.slots_taken()));
            let woken = tenant.due(claim.now);
            let suitable = woken.filter(|(_, job_id)| self.jobs[job_id].needs.is_subset(&claim.offers));
            due.extend(suitable.take(room.min(claim.jobs_max)).copied());
        }
        due.sort_unstable();
        due.truncate(claim.jobs_max);
        let grant = |(_, job_id)| self.grant(claim.node_id, self.jobs[&job_id].clone());
        Ok(due.into_iter().map(grant).collect())
    }

    /// Stores these assignments, skipping the jobs that the node does not own.
    pub fn assign(&mut self, node_id: NodeId, rows: Vec<Assignment>) {
        for row in normalize_assignments(node_id, rows) {
            if self
                .row(row.job_id)
                .is_some_and(|stored| stored.owner == Some(node_id))
            {
                self.put(row);
            }
        }
    }

    pub fn row(&self, job_id: JobId) -> Option<&Assignment> {
        self.jobs.get(&job_id)
    }

    /// Returns the rows of all jobs that have an owner.
    pub fn owned(&self) -> Vec<Assignment> {
        let owned = self.tenants.values().flat_map(|tenant| &tenant.owned);
        owned.map(|job_id| self.jobs[job_id].clone()).collect()
    }

    /// Stores a command, unless one with its id exists.
    pub fn send(&mut self, command: ClusterCommand) -> Result<(), StoreError> {
        self.check_live(command.from)?;
        if self.commands.iter().all(|stored| stored.id != command.id) {
            self.commands.push(command);
        }
        Ok(())
    }

    /// Returns the stored commands with these IDs, oldest first.
    pub fn commands(&self, ids: &[CommandId]) -> Vec<ClusterCommand> {
        let found = self.commands.iter().filter(|command| ids.contains(&command.id));
        found.cloned().collect()
    }

    /// Stores the reply to a command, unless it already has one.
    pub fn reply(&mut self, id: CommandId, reply: Vec<u8>) {
        if let Some(command) = self.commands.iter_mut().find(|command| command.id == id) {
            command.reply.get_or_insert(reply);
        }
    }

    pub fn forget(&mut self, id: CommandId) {
        self.commands.retain(|command| command.id != id);
    }

    fn grant(&mut self, node_id: NodeId, mut row: Assignment) -> Assignment {
        row.owner = Some(node_id);
        row.wake_at = None;
        self.put(row.clone());
        row
    }

    /// Replaces a row and its index entries.
    fn put(&mut self, row: Assignment) {
        let job_id = row.job_id;
        if let Some(old) = self.jobs.remove(&job_id)
            && let Some(tenant) = self.tenants.get_mut(&old.tenant)
        {
            tenant.owned.remove(&job_id);
            tenant.waking.remove(&(old.wake_at.unwrap_or_default(), job_id));
        }
        if is_blank(&row) {
            return;
        }
        let tenant = self.tenants.entry(row.tenant.clone()).or_default();
        tenant.owned.extend(row.owner.map(|_| job_id));
        tenant.waking.extend(row.wake_at.map(|wake_at| (wake_at, job_id)));
        self.jobs.insert(job_id, row);
    }
}

#[cfg(test)]
mod tests;
