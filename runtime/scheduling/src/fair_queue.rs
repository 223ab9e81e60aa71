//! A weighted fair queue that assigns a limited number of slots to tenants.
//!
//! A free slot goes to the tenant with the least usage, relative to its weight, since slots became scarce.
//! Usage is the time for which slots are held rather than the number of grants, because one grant may last a
//! second and another an hour, so counting grants would starve tenants with short ones. A tenant that arrives
//! while slots are scarce starts with about the same usage as the next tenant in line.
//!
//! Within a tenant, urgent requests come first. Each priority level is worth a fixed waiting time, so less urgent
//! requests do not starve. A request that is blocked by its own tenant's or scope's limit does not delay others.
//!
//! Slots are never preempted. If one tenant holds all of them for hours, a few spare slots let other tenants have one
//! each.
//!
//! Tenants do not get a fixed number of slots, because those would sit idle while others wait.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Bound;
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::operations::WorkScope;

/// A request that is one priority level more urgent is ordered as if it had waited this much longer.
const PRIORITY_STEP: Duration = Duration::from_mins(10);

/// Extra usage that each held slot adds to its tenant's rank. Without it, a tenant with short grants would lose a slot to a
/// tenant with long grants whenever its usage was briefly higher, and would regain the slot only when a long grant ended.
const ADVANCE_CHARGE: Duration = Duration::from_secs(10);

/// An arriving tenant may start with this much less usage than the next tenant in line, if that tenant holds slots. Without
/// this credit, a tenant with a light load would tie on every arrival, and could fall behind after a single grant.
const HEAD_START: Duration = Duration::from_secs(2);

/// The slot limits of a queue.
#[derive(Debug, Clone)]
pub struct QueueLimits {
    /// The total number of slots.
    pub slots: usize,
    /// The number of extra slots for tenants that hold none.
    pub spare: usize,
    /// The maximum number of slots for each limited scope.
    pub scopes: BTreeMap<WorkScope, usize>,
    /// The share of each tenant. Unlisted tenants get the default.
    pub tenants: BTreeMap<TenantId, QueueShare>,
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self {
            slots: usize::MAX,
            spare: 0,
            scopes: BTreeMap::new(),
            tenants: BTreeMap::new(),
        }
    }
}

impl QueueLimits {
    fn share(&self, tenant: &TenantId) -> QueueShare {
        self.tenants.get(tenant).copied().unwrap_or_default()
    }

    /// Returns the subset of `scopes` that have a limit.
    fn limited_scopes(&self, scopes: &[WorkScope]) -> Vec<WorkScope> {
        let limited = scopes.iter().filter(|scope| self.scopes.contains_key(scope));
        limited.cloned().collect()
    }
}

/// A tenant's share of the slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueShare {
    /// The tenant's relative weight when slots are scarce.
    pub weight: u32,
    /// Maximum number of slots that the tenant may hold.
    pub slots_max: usize,
}

impl Default for QueueShare {
    fn default() -> Self {
        Self {
            weight: 1,
            slots_max: usize::MAX,
        }
    }
}

/// A request for a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotRequest {
    pub tenant: TenantId,
    /// The scopes that the request belongs to, any of which may be limited.
    pub scopes: Vec<WorkScope>,
    /// Lower values are more urgent; 1 comes first.
    pub priority: u8,
}

/// The sort key of a waiting request within its tenant. Smaller tickets come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    due: Duration,
    number: u64,
}

/// A tenant's use of the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SlotCounts {
    /// The number of slots held.
    pub working: u64,
    /// The number of waiting requests.
    pub waiting: u64,
}

/// The queue position of a subset of a tenant's waiting requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuePosition {
    /// The number of requests in the set.
    pub waiting: u64,
    /// The number of the tenant's other requests that are ahead of the first one in the set.
    pub ahead: u64,
    /// The waiting time of the oldest request in the set.
    pub waited: Duration,
    /// The limit that blocks the first request in the set.
    pub limit: BlockingLimit,
}

/// The limit that blocks a request, with its number of slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlockingLimit {
    /// The limit of the request's tenant.
    Tenant(usize),
    /// The limit of one of the request's scopes.
    Scope(WorkScope, usize),
    /// The total number of slots.
    Total(usize),
}

/// A pool of slots and the requests that wait for them. Each request carries a value `W`, which is returned when it is
/// granted.
///
/// Invariant: after every call, no waiting request could use a free slot. The `now` argument must never
/// decrease.
pub struct FairQueue<W> {
    slots: SlotUsage,
    /// Whether some request is blocked only by the total number of slots.
    is_scarce: bool,
    tenants: BTreeMap<TenantId, FairQueueTenant<W>>,
    order: TenantOrder,
    /// The last sequence number assigned to a ticket or a grant.
    last_sequence: u64,
}

/// A tenant's usage and the sequence number of its last grant. On a tie, the tenant that has waited longer comes first.
type Rank = (Duration, u64);

/// The tenants that are waiting and below their own limit, by rank. Usage grows while slots are held, so a
/// stored rank may understate a tenant's usage, but never overstates it.
#[derive(Default)]
struct TenantOrder(BTreeMap<Rank, TenantId>);

/// Waiting requests with their values.
type WaitingRequests<W> = BTreeMap<Ticket, (SlotRequest, W)>;

/// The slots in use and their limits.
struct SlotUsage {
    limits: QueueLimits,
    held: usize,
    /// Includes unlimited scopes, because a limit may be set later.
    held_by_scope: BTreeMap<WorkScope, usize>,
}

/// The state of a tenant that holds or waits for slots.
struct FairQueueTenant<W> {
    share: QueueShare,
    held: usize,
    /// The total time for which it has held slots up to `counted_at`, divided by its weight.
    usage: Duration,
    counted_at: Duration,
    last_grant: u64,
    /// Its key in the tenant order, if it has an entry there.
    rank: Option<Rank>,
    /// Waiting requests, grouped by their limited scopes. Either all requests of a group are eligible, or none is.
    groups: BTreeMap<Vec<WorkScope>, WaitingRequests<W>>,
}

impl<W> FairQueue<W> {
    /// Creates an empty queue.
    pub fn new(limits: QueueLimits) -> Self {
        Self {
            slots: SlotUsage {
                limits,
                held: 0,
                held_by_scope: BTreeMap::new(),
            },
            is_scarce: false,
            tenants: BTreeMap::new(),
            order: TenantOrder::default(),
            last_sequence: 0,
        }
    }

    /// Acquires a slot if one is available immediately. Otherwise returns `false`, and the request must
    /// [wait](Self::enqueue).
    pub fn try_acquire(&mut self, claim: &SlotRequest, now: Duration) -> bool {
        let tenant = self.tenants.get(&claim.tenant);
        let holds_none = tenant.is_none_or(|tenant| tenant.held == 0);
        let may_begin = (!self.slots.is_full() || (holds_none && self.slots.has_spare()))
            && self.slots.has_capacity_for(&claim.scopes)
            && tenant.is_none_or(|tenant| !tenant.is_at_limit());
        if may_begin {
            self.force_acquire(claim, now);
        }
        may_begin
    }

    /// Acquires a slot regardless of the limits.
    pub fn force_acquire(&mut self, claim: &SlotRequest, now: Duration) {
        self.slots.acquire(&claim.scopes);
        self.last_sequence += 1;
        let number = self.last_sequence;
        self.update_tenant(&claim.tenant, now, |tenant| {
            tenant.held += 1;
            tenant.last_grant = number;
        });
    }

    /// Counts one more slot towards a tenant's usage without taking one from the pool. Used when a grant from
    /// this queue leads the tenant to hold a resource outside the queue.
    pub fn charge(&mut self, tenant: &TenantId, now: Duration) {
        self.update_tenant(tenant, now, |tenant| tenant.held += 1);
    }

    /// Undoes [`Self::charge`], and returns the requests that are granted as a result.
    pub fn discharge(&mut self, tenant: &TenantId, now: Duration) -> Vec<(SlotRequest, W)> {
        self.update_tenant(tenant, now, |tenant| tenant.held -= 1);
        self.grant_waiting(now)
    }

    /// Queues a request that could not acquire a slot.
    pub fn enqueue(&mut self, claim: SlotRequest, waiter: W, now: Duration) -> Ticket {
        let known = self.tenants.get(&claim.tenant);
        let next = if known.is_some_and(|tenant| tenant.first_eligible(&self.slots).is_some()) {
            None
        } else {
            self.next_tenant(now)
        };
        let level = next.map_or(Duration::ZERO, |(next, _)| {
            let next = &self.tenants[&next];
            next.usage
                .saturating_sub(if next.held > 0 { HEAD_START } else { Duration::ZERO })
        });
        self.last_sequence += 1;
        let ticket = Ticket {
            due: now + priority_delay(&claim),
            number: self.last_sequence,
        };
        let group = self.slots.limits.limited_scopes(&claim.scopes);
        let id = claim.tenant.clone();
        self.update_tenant(&id, now, |tenant| {
            tenant.usage = tenant.usage.max(level);
            let waiting = tenant.groups.entry(group).or_default();
            waiting.insert(ticket, (claim, waiter));
        });
        self.update_scarcity(now);
        ticket
    }

    /// Removes a waiting request. Does nothing if it has already been granted.
    pub fn cancel(&mut self, tenant: &TenantId, ticket: Ticket, now: Duration) {
        self.update_tenant(tenant, now, |tenant| {
            tenant.groups.retain(|_, waiting| {
                waiting.remove(&ticket);
                !waiting.is_empty()
            });
        });
        self.update_scarcity(now);
    }

    /// Releases a request's slot, and returns the requests that are granted as a result.
    pub fn release(&mut self, claim: &SlotRequest, now: Duration) -> Vec<(SlotRequest, W)> {
        self.slots.release(&claim.scopes);
        self.discharge(&claim.tenant, now)
    }

    /// Replaces the limits, and returns the requests that are granted as a result. Slots above a lowered limit stay
    /// held until they are released.
    pub fn set_limits(&mut self, limits: QueueLimits, now: Duration) -> Vec<(SlotRequest, W)> {
        for (id, tenant) in &mut self.tenants {
            tenant.share = limits.share(id);
            for (ticket, waiting) in mem::take(&mut tenant.groups).into_values().flatten() {
                let group = limits.limited_scopes(&waiting.0.scopes);
                tenant.groups.entry(group).or_default().insert(ticket, waiting);
            }
        }
        self.slots.limits = limits;
        self.reset_usage(now);
        self.grant_waiting(now)
    }

    /// Whether requests are waiting although no slot is held. Every limit allows at least one, so this indicates a bug.
    pub fn is_stuck(&self) -> bool {
        self.slots.held == 0 && self.tenants.values().any(|tenant| !tenant.groups.is_empty())
    }

    /// Returns a tenant's numbers of held slots and waiting requests.
    pub fn counts(&self, tenant: &TenantId) -> SlotCounts {
        let Some(tenant) = self.tenants.get(tenant) else {
            return SlotCounts::default();
        };
        SlotCounts {
            working: tenant.held as u64,
            waiting: tenant.groups.values().map(|waiting| waiting.len() as u64).sum(),
        }
    }

    /// Returns each tenant's longest wait among requests that are blocked only by the total number of slots.
    ///
    /// A tenant is omitted if another tenant is the cause of its wait. That is the case if the other tenant holds at
    /// least as many slots as this one holds and requests together. Both counts are divided by their tenant's weight.
    pub fn longest_waits(&self, now: Duration) -> BTreeMap<TenantId, Duration> {
        let held = self
            .tenants
            .values()
            .map(|tenant| tenant.weighted_slots(tenant.held));
        let most = held.fold(0.0, f64::max);
        let mut found = BTreeMap::new();
        for (id, tenant) in self.tenants.iter().filter(|(_, tenant)| !tenant.is_at_limit()) {
            let groups = tenant.groups.iter();
            let open = groups.filter(|(scopes, _)| self.slots.has_capacity_for(scopes));
            let waiting = open.flat_map(|(_, waiting)| waiting);
            let moments: Vec<Duration> = waiting.map(queued_at).collect();
            if let Some(first) = moments.iter().min()
                && tenant.weighted_slots(tenant.held + moments.len()) > most
            {
                found.insert(id.clone(), now.saturating_sub(*first));
            }
        }
        found
    }

    /// Returns the queue position of those waiting requests of a tenant for which `is_meant` returns true, or
    /// `None` if there are none.
    pub fn position(
        &self,
        id: &TenantId,
        is_meant: impl Fn(&W) -> bool,
        now: Duration,
    ) -> Option<QueuePosition> {
        let tenant = self.tenants.get(id)?;
        let mut waiting = 0;
        let mut came = Duration::MAX;
        let mut foremost: Option<(Ticket, &Vec<WorkScope>)> = None;
        for (scopes, claims) in &tenant.groups {
            for meant in claims.iter().filter(|(_, (_, waiter))| is_meant(waiter)) {
                waiting += 1;
                came = came.min(queued_at(meant));
                if foremost.is_none_or(|(known, _)| *meant.0 < known) {
                    foremost = Some((*meant.0, scopes));
                }
            }
        }
        let (first, scopes) = foremost?;
        let limit = self.blocking_limit(tenant, scopes);
        let competes = |group: &&Vec<WorkScope>| match &limit {
            BlockingLimit::Scope(scope, _) => group.contains(scope),
            BlockingLimit::Tenant(_) | BlockingLimit::Total(_) => self.slots.has_capacity_for(group),
        };
        let groups = tenant.groups.iter().filter(|(group, _)| competes(group));
        let before: usize = groups.map(|(_, claims)| claims.range(..first).count()).sum();
        Some(QueuePosition {
            waiting,
            ahead: before as u64,
            waited: now.saturating_sub(came),
            limit,
        })
    }

    /// Returns the limit that blocks a tenant's requests in the given scopes.
    fn blocking_limit(&self, tenant: &FairQueueTenant<W>, scopes: &[WorkScope]) -> BlockingLimit {
        if tenant.is_at_limit() {
            return BlockingLimit::Tenant(tenant.share.slots_max);
        }
        let limits = &self.slots.limits;
        let is_full = |scope: &&WorkScope| !self.slots.has_capacity_for(std::slice::from_ref(*scope));
        let full = scopes.iter().find(is_full);
        let limit =
            full.and_then(|scope| Some(BlockingLimit::Scope(scope.clone(), *limits.scopes.get(scope)?)));
        limit.unwrap_or(BlockingLimit::Total(limits.slots))
    }

    /// Returns the longest wait of any request, whatever blocks it, or zero if none is waiting.
    pub fn longest_wait(&self, now: Duration) -> Duration {
        let groups = self.tenants.values().flat_map(|tenant| tenant.groups.values());
        let first = groups.flatten().map(queued_at).min();
        first.map_or(Duration::ZERO, |first| now.saturating_sub(first))
    }

    pub fn weight(&self, tenant: &TenantId) -> u32 {
        self.slots.limits.share(tenant).weight
    }

    /// Returns the tenants that hold or wait for slots.
    pub fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        let busy = self.tenants.iter().filter(|(_, tenant)| !tenant.is_idle());
        busy.map(|(id, _)| id)
    }

    /// Grants waiting requests until no more can use a free slot.
    fn grant_waiting(&mut self, now: Duration) -> Vec<(SlotRequest, W)> {
        let mut started = Vec::new();
        while let Some((id, group)) = self.next_grantable(now)
            && let Some((claim, waiter)) = self.update_tenant(&id, now, |tenant| tenant.pop(&group))
        {
            self.force_acquire(&claim, now);
            started.push((claim, waiter));
        }
        self.update_scarcity(now);
        started
    }

    /// Returns the tenant to serve. If a slot is free, it is the [next](Self::next_tenant) tenant in line.
    /// Otherwise it is the first tenant that may use a spare slot.
    fn next_grantable(&mut self, now: Duration) -> Option<(TenantId, Vec<WorkScope>)> {
        if !self.slots.is_full() {
            return self.next_tenant(now);
        }
        if !self.slots.has_spare() {
            return None;
        }
        self.order.0.values().find_map(|id| {
            let tenant = self.tenants.get(id).filter(|tenant| tenant.held == 0)?;
            Some((id.clone(), tenant.first_eligible(&self.slots)?))
        })
    }

    /// Updates `is_scarce` after all eligible requests have been granted. Usage is reset when slots become scarce.
    fn update_scarcity(&mut self, now: Duration) {
        let is_scarce = self.next_tenant(now).is_some();
        if is_scarce && !self.is_scarce {
            self.reset_usage(now);
        }
        self.is_scarce = is_scarce;
    }

    /// Returns the next tenant in line, and the key in `groups` of its first request that is not blocked by a
    /// tenant or scope limit.
    fn next_tenant(&mut self, now: Duration) -> Option<(TenantId, Vec<WorkScope>)> {
        let mut passed = Bound::Unbounded;
        loop {
            let (rank, id) = self.order.first_after(passed)?;
            let tenant = self.tenants.get_mut(&id).expect("a tenant that waits is known");
            tenant.accrue_usage(now);
            if tenant.rank_now() > rank {
                // The stored rank is stale. Reinsert the tenant; the loop reaches it again unless another one now comes
                // first.
                self.order.reinsert(&id, tenant);
            } else if let Some(group) = tenant.first_eligible(&self.slots) {
                return Some((id, group));
            } else {
                passed = Bound::Excluded(rank);
            }
        }
    }

    fn reset_usage(&mut self, now: Duration) {
        self.tenants.retain(|id, tenant| {
            tenant.usage = Duration::ZERO;
            tenant.counted_at = now;
            self.order.reinsert(id, tenant);
            !tenant.is_idle()
        });
    }

    /// Applies `change` to a tenant's state, and updates its rank.
    fn update_tenant<T>(
        &mut self,
        id: &TenantId,
        now: Duration,
        change: impl FnOnce(&mut FairQueueTenant<W>) -> T,
    ) -> T {
        let known = self.tenants.entry(id.clone());
        let tenant = known.or_insert_with(|| {
            self.last_sequence += 1;
            FairQueueTenant::new(self.slots.limits.share(id), now, self.last_sequence)
        });
        tenant.accrue_usage(now);
        let changed = change(tenant);
        self.order.reinsert(id, tenant);
        // While slots are scarce, idle tenants are retained so that their usage is not forgotten.
        if tenant.is_idle() && !self.is_scarce {
            self.tenants.remove(id);
        }
        changed
    }
}

/// Returns the delay that a request's priority adds to its arrival time for ordering the queue.
fn priority_delay(claim: &SlotRequest) -> Duration {
    PRIORITY_STEP * u32::from(claim.priority)
}

/// Returns the time at which a request was queued.
fn queued_at<W>((ticket, (claim, _)): (&Ticket, &(SlotRequest, W))) -> Duration {
    ticket.due.saturating_sub(priority_delay(claim))
}

impl TenantOrder {
    /// Returns the first tenant after the given rank.
    fn first_after(&self, passed: Bound<Rank>) -> Option<(Rank, TenantId)> {
        let mut rest = self.0.range::<Rank, _>((passed, Bound::Unbounded));
        rest.next().map(|(rank, id)| (*rank, id.clone()))
    }

    /// Reinserts a tenant at its current rank, or removes it if it is not waiting or is at its limit.
    fn reinsert<W>(&mut self, id: &TenantId, tenant: &mut FairQueueTenant<W>) {
        if let Some(rank) = tenant.rank.take() {
            self.0.remove(&rank);
        }
        if !tenant.groups.is_empty() && !tenant.is_at_limit() {
            let rank = tenant.rank_now();
            tenant.rank = Some(rank);
            self.0.insert(rank, id.clone());
        }
    }
}

impl SlotUsage {
    fn is_full(&self) -> bool {
        self.held >= self.limits.slots
    }

    fn has_spare(&self) -> bool {
        self.held < self.limits.slots.saturating_add(self.limits.spare)
    }

    /// Whether none of these scopes is at its limit.
    fn has_capacity_for(&self, scopes: &[WorkScope]) -> bool {
        scopes.iter().all(|scope| {
            let held = self.held_by_scope.get(scope).copied().unwrap_or_default();
            self.limits.scopes.get(scope).is_none_or(|most| held < *most)
        })
    }

    fn acquire(&mut self, scopes: &[WorkScope]) {
        self.held += 1;
        for scope in scopes {
            match self.held_by_scope.get_mut(scope) {
                Some(held) => *held += 1,
                None => {
                    self.held_by_scope.insert(scope.clone(), 1);
                }
            }
        }
    }

    fn release(&mut self, scopes: &[WorkScope]) {
        self.held -= 1;
        for scope in scopes {
            match self.held_by_scope.get_mut(scope) {
                Some(held) if *held > 1 => *held -= 1,
                _ => {
                    self.held_by_scope.remove(scope);
                }
            }
        }
    }
}

impl<W> FairQueueTenant<W> {
    fn new(share: QueueShare, now: Duration, last_grant: u64) -> Self {
        Self {
            share,
            held: 0,
            usage: Duration::ZERO,
            counted_at: now,
            last_grant,
            rank: None,
            groups: BTreeMap::new(),
        }
    }

    fn is_idle(&self) -> bool {
        self.held == 0 && self.groups.is_empty()
    }

    fn is_at_limit(&self) -> bool {
        self.held >= self.share.slots_max
    }

    /// Returns a number of slots divided by the tenant's weight.
    fn weighted_slots(&self, places: usize) -> f64 {
        places as f64 / f64::from(self.share.weight.max(1))
    }

    /// Adds the usage accrued up to `now`.
    fn accrue_usage(&mut self, now: Duration) {
        self.usage += self.weighted_time(now.saturating_sub(self.counted_at));
        self.counted_at = now;
    }

    fn rank_now(&self) -> Rank {
        (self.usage + self.weighted_time(ADVANCE_CHARGE), self.last_grant)
    }

    /// Returns `time` multiplied by the number of held slots and divided by the weight.
    fn weighted_time(&self, time: Duration) -> Duration {
        let held = u32::try_from(self.held).unwrap_or(u32::MAX);
        time.saturating_mul(held) / self.share.weight.max(1)
    }

    /// Returns the key in `groups` of the tenant's first request that is not blocked by a tenant or scope limit.
    fn first_eligible(&self, usage: &SlotUsage) -> Option<Vec<WorkScope>> {
        if self.is_at_limit() {
            return None;
        }
        let open = self
            .groups
            .iter()
            .filter(|(scopes, _)| usage.has_capacity_for(scopes));
        let first = open.min_by_key(|(_, waiting)| waiting.keys().next().copied());
        first.map(|(scopes, _)| scopes.clone())
    }

    /// Removes and returns the first request of a group.
    fn pop(&mut self, group: &[WorkScope]) -> Option<(SlotRequest, W)> {
        let waiting = self.groups.get_mut(group)?;
        let (_, first) = waiting.pop_first()?;
        if waiting.is_empty() {
            self.groups.remove(group);
        }
        Some(first)
    }
}

#[cfg(test)]
mod tests;
