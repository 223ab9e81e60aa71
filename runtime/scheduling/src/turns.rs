//! Whose turn it is where more want to begin than may be at work at once.
//!
//! A free place goes to the tenant that has had the least of all places for its weight since they became scarce. What counts
//! is the time for which places are held: one turn may last a second and another one an hour, and a tenant with short
//! turns would get next to nothing if turns were counted. While there are enough places each has what it wants, so nothing
//! is owed from before; and a tenant that comes later begins about level with the one whose turn is next. Within a tenant urgent
//! claims come first, and each step of priority is worth some minutes of waiting, so that the others come as well. A claim
//! that meets a limit of its own holds up no other one.
//!
//! A place is never taken away. So where one tenant holds all of them for hours, a few spare ones let others have one each.
//!
//! Rejected: to give each tenant a fixed number of places. They would stand empty while others wait.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Bound;
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::operations::Scope;

/// How much longer a claim waits than one whose priority is higher by one step.
const STEP_OF_PRIORITY: Duration = Duration::from_mins(10);

/// For how long each place that is held counts in advance. Without it a tenant with short turns would lose a place to one
/// with long turns whenever it is a moment ahead, and get it back only at the end of a long one.
const IN_ADVANCE: Duration = Duration::from_secs(10);

/// The most that a tenant keeps of its unused share, against one that holds places. Without it, a tenant that uses little
/// would be level at each arrival, and could be behind after a single turn.
const HEAD_START: Duration = Duration::from_secs(2);

/// How many places there are.
#[derive(Debug, Clone)]
pub struct QueueLimits {
    /// All together.
    pub places: usize,
    /// Further ones, for tenants that hold none.
    pub spare: usize,
    /// Those that claims of these scopes may hold.
    pub scopes: BTreeMap<Scope, usize>,
    /// What tenants get; one that is not named here has the usual share.
    pub tenants: BTreeMap<TenantId, Share>,
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self {
            places: usize::MAX,
            spare: 0,
            scopes: BTreeMap::new(),
            tenants: BTreeMap::new(),
        }
    }
}

impl QueueLimits {
    /// What a tenant gets.
    fn share(&self, tenant: &TenantId) -> Share {
        self.tenants.get(tenant).copied().unwrap_or_default()
    }

    /// Those of some scopes that are limited.
    fn limited(&self, scopes: &[Scope]) -> Vec<Scope> {
        let limited = scopes.iter().filter(|scope| self.scopes.contains_key(scope));
        limited.cloned().collect()
    }
}

/// What a tenant gets of the places.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    /// Its part where more is wanted than there is, in proportion to that of others.
    pub weight: u32,
    /// Most places that it may hold.
    pub places: usize,
}

impl Default for Share {
    fn default() -> Self {
        Self {
            weight: 1,
            places: usize::MAX,
        }
    }
}

/// What wants to begin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// For whom.
    pub tenant: TenantId,
    /// What it belongs to, where that may be limited.
    pub scopes: Vec<Scope>,
    /// How urgent it is: 1 comes first.
    pub priority: u8,
}

/// Where a claim waits among those of its tenant; a smaller one comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    due: Duration,
    number: u64,
}

/// What a tenant has under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TurnCounts {
    /// Places that it holds.
    pub working: u64,
    /// Claims that wait.
    pub waiting: u64,
}

/// How some claims of a tenant wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    /// How many they are.
    pub waiting: u64,
    /// How many others of the tenant come before the first of them.
    pub before: u64,
    /// For how long the one has waited that came first.
    pub waited: Duration,
    /// What leaves no room for the first of them.
    pub limit: Limit,
}

/// A limit that claims have met.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Limit {
    /// Their tenant may hold no more places than this.
    Tenant(usize),
    /// A scope to which they belong may hold no more than this.
    Scope(Scope, usize),
    /// There are no more than this.
    Places(usize),
}

/// Places, and the claims that wait for one. Each brings a value that is handed back when it begins.
///
/// Between two calls no place is free for a claim that waits. The time that is handed in never goes back.
pub struct Queue<W> {
    room: Room,
    /// Whether a claim waits for nothing but a place.
    is_scarce: bool,
    tenants: BTreeMap<TenantId, Tenant<W>>,
    order: Order,
    /// The last number that was given to a ticket or a turn.
    number: u64,
}

/// What a tenant has had, and the number of its last turn: of equal ones the one that has waited longer comes first.
type Rank = (Duration, u64);

/// The tenants that wait and are not at a limit of their own. What they have had grows while they hold places, so a rank may
/// be too low, and is never too high.
#[derive(Default)]
struct Order(BTreeMap<Rank, TenantId>);

/// Claims that wait, with what they have brought.
type Waiting<W> = BTreeMap<Ticket, (Claim, W)>;

/// Which places are held.
struct Room {
    limits: QueueLimits,
    held: usize,
    /// By scope, whether it is limited or not: it may be soon.
    held_by_scope: BTreeMap<Scope, usize>,
}

/// What is known of a tenant that holds places or waits.
struct Tenant<W> {
    share: Share,
    held: usize,
    /// For how long it has held places, by its weight, up to `counted_at`.
    had: Duration,
    counted_at: Duration,
    last_turn: u64,
    /// Its place in the order, while it has one.
    rank: Option<Rank>,
    /// What waits, by the limited scopes that it belongs to: of one group either all may begin or none.
    groups: BTreeMap<Vec<Scope>, Waiting<W>>,
}

impl<W> Queue<W> {
    /// A queue in which nothing waits.
    pub fn new(limits: QueueLimits) -> Self {
        Self {
            room: Room {
                limits,
                held: 0,
                held_by_scope: BTreeMap::new(),
            },
            is_scarce: false,
            tenants: BTreeMap::new(),
            order: Order::default(),
            number: 0,
        }
    }

    /// Takes a place for a claim, if it may begin at once. One that may not has to [wait](Self::wait).
    pub fn begin(&mut self, claim: &Claim, now: Duration) -> bool {
        let tenant = self.tenants.get(&claim.tenant);
        let holds_none = tenant.is_none_or(|tenant| tenant.held == 0);
        let may_begin = (!self.room.is_full() || (holds_none && self.room.has_spare()))
            && self.room.is_open_for(&claim.scopes)
            && tenant.is_none_or(|tenant| !tenant.is_at_limit());
        if may_begin {
            self.take(claim, now);
        }
        may_begin
    }

    /// Takes a place for a claim, whatever the limits are.
    pub fn take(&mut self, claim: &Claim, now: Duration) {
        self.room.take(&claim.scopes);
        self.number += 1;
        let number = self.number;
        self.change(&claim.tenant, now, |tenant| {
            tenant.held += 1;
            tenant.last_turn = number;
        });
    }

    /// Counts for a tenant what it holds elsewhere by a turn that it had here, as if it were one of these places.
    pub fn charge(&mut self, tenant: &TenantId, now: Duration) {
        self.change(tenant, now, |tenant| tenant.held += 1);
    }

    /// Counts it no longer, and answers what begins now.
    pub fn discharge(&mut self, tenant: &TenantId, now: Duration) -> Vec<(Claim, W)> {
        self.change(tenant, now, |tenant| tenant.held -= 1);
        self.fill(now)
    }

    /// Lets a claim wait that may not begin.
    pub fn wait(&mut self, claim: Claim, waiter: W, now: Duration) -> Ticket {
        let known = self.tenants.get(&claim.tenant);
        let next = if known.is_some_and(|tenant| tenant.first_open(&self.room).is_some()) {
            None
        } else {
            self.next(now)
        };
        let level = next.map_or(Duration::ZERO, |(next, _)| {
            let next = &self.tenants[&next];
            next.had
                .saturating_sub(if next.held > 0 { HEAD_START } else { Duration::ZERO })
        });
        self.number += 1;
        let ticket = Ticket {
            due: now + handicap(&claim),
            number: self.number,
        };
        let group = self.room.limits.limited(&claim.scopes);
        let id = claim.tenant.clone();
        self.change(&id, now, |tenant| {
            tenant.had = tenant.had.max(level);
            let waiting = tenant.groups.entry(group).or_default();
            waiting.insert(ticket, (claim, waiter));
        });
        self.note_scarcity(now);
        ticket
    }

    /// Lets a claim wait no longer. One that has begun is not touched.
    pub fn leave(&mut self, tenant: &TenantId, ticket: Ticket, now: Duration) {
        self.change(tenant, now, |tenant| {
            tenant.groups.retain(|_, waiting| {
                waiting.remove(&ticket);
                !waiting.is_empty()
            });
        });
        self.note_scarcity(now);
    }

    /// Gives the place of a claim back, and answers what begins now.
    pub fn end(&mut self, claim: &Claim, now: Duration) -> Vec<(Claim, W)> {
        self.room.give_back(&claim.scopes);
        self.discharge(&claim.tenant, now)
    }

    /// Goes by other limits, and answers what begins now. Places above a lower limit stay held until they are given back.
    pub fn set_limits(&mut self, limits: QueueLimits, now: Duration) -> Vec<(Claim, W)> {
        for (id, tenant) in &mut self.tenants {
            tenant.share = limits.share(id);
            for (ticket, waiting) in mem::take(&mut tenant.groups).into_values().flatten() {
                let group = limits.limited(&waiting.0.scopes);
                tenant.groups.entry(group).or_default().insert(ticket, waiting);
            }
        }
        self.room.limits = limits;
        self.level_all(now);
        self.fill(now)
    }

    /// Whether claims wait although no place is held. Every limit leaves room for one of them, so that is a defect.
    pub fn stands_still(&self) -> bool {
        self.room.held == 0 && self.tenants.values().any(|tenant| !tenant.groups.is_empty())
    }

    /// What a tenant has under way.
    pub fn counts(&self, tenant: &TenantId) -> TurnCounts {
        let Some(tenant) = self.tenants.get(tenant) else {
            return TurnCounts::default();
        };
        TurnCounts {
            working: tenant.held as u64,
            waiting: tenant.groups.values().map(|waiting| waiting.len() as u64).sum(),
        }
    }

    /// For how long tenants have waited for nothing but a place, each by its claim that has waited longest. One that wants no
    /// more places, by its weight, than another one holds is not among them: it waits because of that one.
    pub fn longest_waits(&self, now: Duration) -> BTreeMap<TenantId, Duration> {
        let held = self.tenants.values().map(|tenant| tenant.part(tenant.held));
        let most = held.fold(0.0, f64::max);
        let mut found = BTreeMap::new();
        for (id, tenant) in self.tenants.iter().filter(|(_, tenant)| !tenant.is_at_limit()) {
            let groups = tenant.groups.iter();
            let open = groups.filter(|(scopes, _)| self.room.is_open_for(scopes));
            let waiting = open.flat_map(|(_, waiting)| waiting);
            let moments: Vec<Duration> = waiting.map(came_at).collect();
            if let Some(first) = moments.iter().min()
                && tenant.part(tenant.held + moments.len()) > most
            {
                found.insert(id.clone(), now.saturating_sub(*first));
            }
        }
        found
    }

    /// How those claims of a tenant wait that have brought such a value; nothing where none does.
    pub fn standing(&self, id: &TenantId, is_meant: impl Fn(&W) -> bool, now: Duration) -> Option<Standing> {
        let tenant = self.tenants.get(id)?;
        let mut waiting = 0;
        let mut came = Duration::MAX;
        let mut foremost: Option<(Ticket, &Vec<Scope>)> = None;
        for (scopes, claims) in &tenant.groups {
            for meant in claims.iter().filter(|(_, (_, waiter))| is_meant(waiter)) {
                waiting += 1;
                came = came.min(came_at(meant));
                if foremost.is_none_or(|(known, _)| *meant.0 < known) {
                    foremost = Some((*meant.0, scopes));
                }
            }
        }
        let (first, scopes) = foremost?;
        let limit = self.limit_of(tenant, scopes);
        let competes = |group: &&Vec<Scope>| match &limit {
            Limit::Scope(scope, _) => group.contains(scope),
            Limit::Tenant(_) | Limit::Places(_) => self.room.is_open_for(group),
        };
        let groups = tenant.groups.iter().filter(|(group, _)| competes(group));
        let before: usize = groups.map(|(_, claims)| claims.range(..first).count()).sum();
        Some(Standing {
            waiting,
            before: before as u64,
            waited: now.saturating_sub(came),
            limit,
        })
    }

    /// What leaves no room for claims of a tenant in a group.
    fn limit_of(&self, tenant: &Tenant<W>, scopes: &[Scope]) -> Limit {
        if tenant.is_at_limit() {
            return Limit::Tenant(tenant.share.places);
        }
        let limits = &self.room.limits;
        let is_full = |scope: &&Scope| !self.room.is_open_for(std::slice::from_ref(*scope));
        let full = scopes.iter().find(is_full);
        let limit = full.and_then(|scope| Some(Limit::Scope(scope.clone(), *limits.scopes.get(scope)?)));
        limit.unwrap_or(Limit::Places(limits.places))
    }

    /// For how long the claim has waited that has waited longest, whatever it waits for; nothing where none waits.
    pub fn longest_wait(&self, now: Duration) -> Duration {
        let groups = self.tenants.values().flat_map(|tenant| tenant.groups.values());
        let first = groups.flatten().map(came_at).min();
        first.map_or(Duration::ZERO, |first| now.saturating_sub(first))
    }

    /// The weight of a tenant.
    pub fn weight(&self, tenant: &TenantId) -> u32 {
        self.room.limits.share(tenant).weight
    }

    /// The tenants that hold places or wait.
    pub fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        let busy = self.tenants.iter().filter(|(_, tenant)| !tenant.is_idle());
        busy.map(|(id, _)| id)
    }

    /// Lets claims begin until no place is free for any that waits.
    fn fill(&mut self, now: Duration) -> Vec<(Claim, W)> {
        let mut begun = Vec::new();
        while let Some((id, group)) = self.next_with_room(now)
            && let Some((claim, waiter)) = self.change(&id, now, |tenant| tenant.pop(&group))
        {
            self.take(&claim, now);
            begun.push((claim, waiter));
        }
        self.note_scarcity(now);
        begun
    }

    /// The [next](Self::next) tenant where a place is free; else the first one that may have a spare one.
    fn next_with_room(&mut self, now: Duration) -> Option<(TenantId, Vec<Scope>)> {
        if !self.room.is_full() {
            return self.next(now);
        }
        if !self.room.has_spare() {
            return None;
        }
        self.order.0.values().find_map(|id| {
            let tenant = self.tenants.get(id).filter(|tenant| tenant.held == 0)?;
            Some((id.clone(), tenant.first_open(&self.room)?))
        })
    }

    /// Notes whether places are scarce, when all have begun that may. What tenants had before that is not owed.
    fn note_scarcity(&mut self, now: Duration) {
        let is_scarce = self.next(now).is_some();
        if is_scarce && !self.is_scarce {
            self.level_all(now);
        }
        self.is_scarce = is_scarce;
    }

    /// The tenant whose turn is next, and the group of its claim that is: the first one that meets no limit of its own.
    fn next(&mut self, now: Duration) -> Option<(TenantId, Vec<Scope>)> {
        let mut passed = Bound::Unbounded;
        loop {
            let (rank, id) = self.order.behind(passed)?;
            let tenant = self.tenants.get_mut(&id).expect("a tenant that waits is known");
            tenant.count(now);
            if tenant.rank_now() > rank {
                // It goes where it belongs by now, and is met again there if no other one comes before it.
                self.order.place(&id, tenant);
            } else if let Some(group) = tenant.first_open(&self.room) {
                return Some((id, group));
            } else {
                passed = Bound::Excluded(rank);
            }
        }
    }

    /// Forgets what tenants have had until now.
    fn level_all(&mut self, now: Duration) {
        self.tenants.retain(|id, tenant| {
            tenant.had = Duration::ZERO;
            tenant.counted_at = now;
            self.order.place(id, tenant);
            !tenant.is_idle()
        });
    }

    /// Changes what is known of a tenant, and puts it where it belongs then.
    fn change<T>(&mut self, id: &TenantId, now: Duration, change: impl FnOnce(&mut Tenant<W>) -> T) -> T {
        let known = self.tenants.entry(id.clone());
        let tenant = known.or_insert_with(|| {
            self.number += 1;
            Tenant::new(self.room.limits.share(id), now, self.number)
        });
        tenant.count(now);
        let changed = change(tenant);
        self.order.place(id, tenant);
        // While places are scarce it is remembered what each has had.
        if tenant.is_idle() && !self.is_scarce {
            self.tenants.remove(id);
        }
        changed
    }
}

/// How much later a claim is due for its priority.
fn handicap(claim: &Claim) -> Duration {
    STEP_OF_PRIORITY * u32::from(claim.priority)
}

/// Since when a claim waits.
fn came_at<W>((ticket, (claim, _)): (&Ticket, &(Claim, W))) -> Duration {
    ticket.due.saturating_sub(handicap(claim))
}

impl Order {
    /// The first tenant behind a rank.
    fn behind(&self, passed: Bound<Rank>) -> Option<(Rank, TenantId)> {
        let mut rest = self.0.range::<Rank, _>((passed, Bound::Unbounded));
        rest.next().map(|(rank, id)| (*rank, id.clone()))
    }

    /// Puts a tenant where it belongs now.
    fn place<W>(&mut self, id: &TenantId, tenant: &mut Tenant<W>) {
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

impl Room {
    fn is_full(&self) -> bool {
        self.held >= self.limits.places
    }

    fn has_spare(&self) -> bool {
        self.held < self.limits.places.saturating_add(self.limits.spare)
    }

    /// Whether none of these scopes is at its limit.
    fn is_open_for(&self, scopes: &[Scope]) -> bool {
        scopes.iter().all(|scope| {
            let held = self.held_by_scope.get(scope).copied().unwrap_or_default();
            self.limits.scopes.get(scope).is_none_or(|most| held < *most)
        })
    }

    fn take(&mut self, scopes: &[Scope]) {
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

    fn give_back(&mut self, scopes: &[Scope]) {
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

impl<W> Tenant<W> {
    fn new(share: Share, now: Duration, last_turn: u64) -> Self {
        Self {
            share,
            held: 0,
            had: Duration::ZERO,
            counted_at: now,
            last_turn,
            rank: None,
            groups: BTreeMap::new(),
        }
    }

    fn is_idle(&self) -> bool {
        self.held == 0 && self.groups.is_empty()
    }

    fn is_at_limit(&self) -> bool {
        self.held >= self.share.places
    }

    /// This number of places, by its weight.
    fn part(&self, places: usize) -> f64 {
        places as f64 / f64::from(self.share.weight.max(1))
    }

    /// Adds up what it has had until now.
    fn count(&mut self, now: Duration) {
        self.had += self.weighed(now.saturating_sub(self.counted_at));
        self.counted_at = now;
    }

    fn rank_now(&self) -> Rank {
        (self.had + self.weighed(IN_ADVANCE), self.last_turn)
    }

    /// This time for each place that it holds, by its weight.
    fn weighed(&self, time: Duration) -> Duration {
        let held = u32::try_from(self.held).unwrap_or(u32::MAX);
        time.saturating_mul(held) / self.share.weight.max(1)
    }

    /// The group of its first claim that meets no limit.
    fn first_open(&self, room: &Room) -> Option<Vec<Scope>> {
        if self.is_at_limit() {
            return None;
        }
        let open = self.groups.iter().filter(|(scopes, _)| room.is_open_for(scopes));
        let first = open.min_by_key(|(_, waiting)| waiting.keys().next().copied());
        first.map(|(scopes, _)| scopes.clone())
    }

    /// Takes the first claim out of a group.
    fn pop(&mut self, group: &[Scope]) -> Option<(Claim, W)> {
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
