//! A naive reference queue that lists held and waiting requests, and recounts them for each query.

use proptest::sample::Index;

use super::*;

/// One call on the queue; what it concerns is chosen among few, so that calls meet.
#[derive(Debug, Clone)]
pub(super) enum Act {
    /// A claim of a tenant comes, in some of the scopes, with a priority.
    Come(usize, Vec<WorkScope>, u8),
    /// One that holds a place gives it back.
    End(Index),
    /// One that waits gives up.
    Leave(Index),
    /// Seconds go by.
    Pass(u64),
    /// Places for all, for the first scope and for the first tenant change.
    Limit(usize, usize, usize),
}

fn scope(index: usize) -> WorkScope {
    WorkScope::Role(format!("r{index}"))
}

pub(super) fn act() -> impl Strategy<Value = Act> {
    let scopes = prop::sample::subsequence(vec![scope(0), scope(1)], 0..=2);
    prop_oneof![
        8 => (0..3_usize, scopes, 1..=5_u8).prop_map(|(tenant, scopes, priority)| Act::Come(tenant, scopes, priority)),
        5 => any::<Index>().prop_map(Act::End),
        1 => any::<Index>().prop_map(Act::Leave),
        2 => (0..2_000_u64).prop_map(Act::Pass),
        1 => (1..6_usize, 1..4_usize, 1..4_usize).prop_map(|(all, scope, tenant)| Act::Limit(all, scope, tenant)),
    ]
}

/// What there is, as plain lists.
struct Recount {
    limits: QueueLimits,
    held: Vec<SlotRequest>,
    waiting: Vec<(Ticket, SlotRequest)>,
    now: Duration,
}

impl Recount {
    /// Whether no limit is in the way of a claim.
    fn may_begin(&self, claim: &SlotRequest) -> bool {
        let held = |fits: &dyn Fn(&SlotRequest) -> bool| self.held.iter().filter(|held| fits(held)).count();
        let is_open = |scope: &WorkScope| {
            let most = self.limits.scopes.get(scope).copied().unwrap_or(usize::MAX);
            held(&|held| held.scopes.contains(scope)) < most
        };
        let share = self
            .limits
            .tenants
            .get(&claim.tenant)
            .copied()
            .unwrap_or_default();
        self.held.len() < self.limits.slots
            && held(&|held| held.tenant == claim.tenant) < share.slots_max
            && claim.scopes.iter().all(is_open)
    }

    /// Takes over what has begun: each was allowed to, and was the first one of its tenant that was.
    fn begin(&mut self, begun: Vec<(SlotRequest, ())>) -> Result<(), TestCaseError> {
        for (claim, ()) in begun {
            let open = self
                .waiting
                .iter()
                .enumerate()
                .filter(|(_, (_, other))| other.tenant == claim.tenant && self.may_begin(other));
            let first = open
                .min_by_key(|(_, (ticket, _))| *ticket)
                .map(|(position, _)| position);
            prop_assert!(first.is_some(), "{claim:?} began beyond a limit");
            let (_, first) = self.waiting.remove(first.unwrap_or_default());
            prop_assert_eq!(&first, &claim);
            self.held.push(first);
        }
        Ok(())
    }

    /// Does one act on both.
    fn perform(&mut self, queue: &mut FairQueue<()>, act: &Act) -> Result<(), TestCaseError> {
        match act {
            Act::Come(tenant, scopes, priority) => {
                let claim = claim(*tenant, scopes, *priority);
                let may_begin = self.may_begin(&claim);
                prop_assert_eq!(queue.try_acquire(&claim, self.now), may_begin);
                if may_begin {
                    self.held.push(claim);
                } else {
                    let ticket = queue.enqueue(claim.clone(), (), self.now);
                    self.waiting.push((ticket, claim));
                }
            }
            Act::End(index) if !self.held.is_empty() => {
                let claim = self.held.swap_remove(index.index(self.held.len()));
                self.begin(queue.release(&claim, self.now))?;
            }
            Act::Leave(index) if !self.waiting.is_empty() => {
                let (ticket, claim) = self.waiting.swap_remove(index.index(self.waiting.len()));
                queue.cancel(&claim.tenant, ticket, self.now);
            }
            Act::End(_) | Act::Leave(_) => {}
            Act::Pass(passed) => self.now += seconds(*passed),
            Act::Limit(all, of_scope, of_tenant) => {
                let share = QueueShare {
                    weight: 2,
                    slots_max: *of_tenant,
                };
                self.limits = QueueLimits {
                    slots: *all,
                    spare: 0,
                    scopes: BTreeMap::from([(scope(0), *of_scope)]),
                    tenants: BTreeMap::from([(tenant(0), share)]),
                };
                self.begin(queue.set_limits(self.limits.clone(), self.now))?;
            }
        }
        Ok(())
    }

    /// No place is free for a claim that waits, and none is lost.
    fn compare(&self, queue: &FairQueue<()>) -> Result<(), TestCaseError> {
        let idle = self.waiting.iter().find(|(_, claim)| self.may_begin(claim));
        prop_assert!(idle.is_none(), "{idle:?} waits beside a free place");
        for index in 0..3 {
            let id = tenant(index);
            let expected = SlotCounts {
                working: self.held.iter().filter(|claim| claim.tenant == id).count() as u64,
                waiting: self
                    .waiting
                    .iter()
                    .filter(|(_, claim)| claim.tenant == id)
                    .count() as u64,
            };
            prop_assert_eq!(queue.counts(&id), expected);
        }
        Ok(())
    }
}

/// Runs a history on both, and then lets all that is left come to its end.
pub(super) fn check(acts: &[Act]) -> Result<(), TestCaseError> {
    let limits = QueueLimits {
        slots: 3,
        scopes: BTreeMap::from([(scope(1), 1)]),
        ..QueueLimits::default()
    };
    let mut queue = FairQueue::new(limits.clone());
    let mut recount = Recount {
        limits,
        held: Vec::new(),
        waiting: Vec::new(),
        now: Duration::ZERO,
    };
    for act in acts {
        recount.perform(&mut queue, act)?;
        recount.compare(&queue)?;
    }
    while let Some(claim) = recount.held.pop() {
        recount.begin(queue.release(&claim, recount.now))?;
    }
    prop_assert!(
        recount.waiting.is_empty(),
        "these never began: {:?}",
        recount.waiting
    );
    prop_assert_eq!(queue.tenants().count(), 0);
    Ok(())
}
