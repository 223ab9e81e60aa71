//! Caches each tenant's view, meaning its `BeliefCache`. A view expires after [`VIEW_TTL_MS`].
//!
//! Evidence is read from the facts, not from the view. A view only tracks which cell keys have evidence. New keys are added
//! to it at once, so evidence from another node counts for the next run. Trust and caps change only when the view is
//! rebuilt.

use std::collections::BTreeMap;

use super::fact_store::FactStore;
use crate::beliefs::view::BeliefCache;
use crate::facts::fact::Fact;

/// The time to live of a cached `BeliefCache`.
pub const VIEW_TTL_MS: u64 = 10_000;

/// The time to live of a `BeliefCache` that a background scan computed. A recall has to rebuild it only if no scan covers
/// its tenant within this time.
const SCANNED_VIEW_TTL_MS: u64 = 5 * 60 * 1000;

/// The `BeliefCache` of each tenant.
#[derive(Default)]
pub(super) struct ViewCache {
    /// Each tenant's beliefs, with their expiry time.
    by_tenant: BTreeMap<u128, (u64, BeliefCache)>,
    /// The evidence that arrived after the running scan started. `None` if no scan is running, or if the facts have changed
    /// too much for the scan's results to be used.
    missed: Option<Vec<Fact>>,
}

impl ViewCache {
    /// Returns a tenant's cached beliefs, even if they have expired.
    pub(super) fn get(&self, tenant: u128) -> Option<&BeliefCache> {
        self.by_tenant.get(&tenant).map(|(_, view)| view)
    }

    /// Rebuilds a tenant's beliefs if they are missing or have expired.
    pub(super) fn refresh(&mut self, held: &FactStore, tenant: u128, now: u64) {
        if self
            .by_tenant
            .get(&tenant)
            .is_none_or(|(expiry, _)| now >= *expiry)
        {
            self.rebuild(held, tenant, now);
        }
    }

    pub(super) fn rebuild(&mut self, held: &FactStore, tenant: u128, now: u64) {
        self.insert(
            tenant,
            now.saturating_add(VIEW_TTL_MS),
            held.compute_beliefs(tenant, now),
        );
    }

    /// Updates every tenant's beliefs with the cell keys and votes of newly merged facts.
    pub(super) fn apply_facts(&mut self, held: &FactStore, news: &[Fact], now: u64) {
        for (_, view) in self.by_tenant.values_mut() {
            update_view(view, held, news, now);
        }
        if let Some(missed) = &mut self.missed {
            let is_evidence = |fact: &&Fact| matches!(fact, Fact::Cell { .. } | Fact::ScopeCell { .. });
            missed.extend(news.iter().filter(is_evidence).cloned());
        }
    }

    /// Postpones the expiry of the cached beliefs until a scan replaces them. Also starts recording the evidence that
    /// arrives during the scan.
    pub(super) fn prepare_for_scan(&mut self, now: u64) {
        self.missed = Some(Vec::new());
        for (expiry, view) in self.by_tenant.values_mut() {
            *expiry = view.computed_at().min(now).saturating_add(SCANNED_VIEW_TTL_MS);
        }
    }

    /// Swaps the cached beliefs with those that a scan computed. Returns `false` and changes nothing if the scan's are
    /// outdated.
    pub(super) fn swap<'a>(
        &mut self,
        held: &FactStore,
        views: impl Iterator<Item = &'a mut BeliefCache>,
        now: u64,
    ) -> bool {
        let Some(missed) = self.missed.take() else {
            return false;
        };
        for view in views {
            update_view(view, held, &missed, now);
            let own = view.origin();
            let blank = || (0, BeliefCache::empty(own));
            let (expiry, present) = self.by_tenant.entry(own.tenant).or_insert_with(blank);
            *expiry = view.computed_at().saturating_add(SCANNED_VIEW_TTL_MS);
            std::mem::swap(present, view);
        }
        true
    }

    /// Removes and returns a tenant's beliefs and their expiry time, so that the caller can modify them while it writes
    /// facts.
    pub(super) fn take(&mut self, tenant: u128) -> Option<(u64, BeliefCache)> {
        self.by_tenant.remove(&tenant)
    }

    pub(super) fn insert(&mut self, tenant: u128, expiry: u64, view: BeliefCache) {
        self.by_tenant.insert(tenant, (expiry, view));
    }

    /// Drops all cached beliefs. Call this after a change to the facts that must take effect at once.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

fn update_view(view: &mut BeliefCache, held: &FactStore, news: &[Fact], now: u64) {
    for fact in news {
        match fact {
            Fact::Cell { key, .. } if !key.signal.is_measure() => view.register_key(key),
            Fact::ScopeCell { scope, cell, .. } if !cell.votes.is_empty() => {
                view.refresh(&held.replica, *scope, now, &held.params);
            }
            _ => {}
        }
    }
}
