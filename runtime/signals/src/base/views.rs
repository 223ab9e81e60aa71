//! What each tenant's node thinks of the facts, kept for [`VIEW_MS`].
//!
//! Evidence is read from the facts and not from here, so what another node sends counts for the next run, where the view
//! knows that there is any: that it is told at once. Trust and caps are taken anew with the next view.

use std::collections::BTreeMap;

use super::holdings::Holdings;
use crate::beliefs::view::BeliefCache;
use crate::facts::fact::Fact;

/// How long a view of the facts is good for.
pub const VIEW_MS: u64 = 10_000;

/// How long a view is good for that a survey has computed. Only a tenant whose turn does not come in time pays for a new one.
const SURVEYED_VIEW_MS: u64 = 5 * 60 * 1000;

/// The views of the tenants.
#[derive(Default)]
pub(super) struct Views {
    /// Each with the time at which it expires.
    by_tenant: BTreeMap<u128, (u64, BeliefCache)>,
    /// What the running survey has missed. `None` without a survey, or if the facts have changed too much for its views.
    missed: Option<Vec<Fact>>,
}

impl Views {
    /// The view of a tenant's node, where there is one.
    pub(super) fn get(&self, tenant: u128) -> Option<&BeliefCache> {
        self.by_tenant.get(&tenant).map(|(_, view)| view)
    }

    /// Looks at the facts again where the last look is too old.
    pub(super) fn refresh(&mut self, held: &Holdings, tenant: u128, now: u64) {
        if self
            .by_tenant
            .get(&tenant)
            .is_none_or(|(expiry, _)| now >= *expiry)
        {
            self.renew(held, tenant, now);
        }
    }

    /// Looks at the facts again.
    pub(super) fn renew(&mut self, held: &Holdings, tenant: u128, now: u64) {
        self.put(tenant, now.saturating_add(VIEW_MS), held.view(tenant, now));
    }

    /// Shows every view where there is new evidence, and what was voted for.
    pub(super) fn note(&mut self, held: &Holdings, news: &[Fact], now: u64) {
        for (_, view) in self.by_tenant.values_mut() {
            note(view, held, news, now);
        }
        if let Some(missed) = &mut self.missed {
            let is_evidence = |fact: &&Fact| matches!(fact, Fact::Cell { .. } | Fact::ScopeCell { .. });
            missed.extend(news.iter().filter(is_evidence).cloned());
        }
    }

    /// Keeps the present views until a survey replaces them, and starts to record what it misses.
    pub(super) fn await_survey(&mut self, now: u64) {
        self.missed = Some(Vec::new());
        for (expiry, view) in self.by_tenant.values_mut() {
            *expiry = view.at().min(now).saturating_add(SURVEYED_VIEW_MS);
        }
    }

    /// Swaps the views of a survey with the present ones. Returns `false` and changes nothing if they are out of date.
    pub(super) fn swap<'a>(
        &mut self,
        held: &Holdings,
        views: impl Iterator<Item = &'a mut BeliefCache>,
        now: u64,
    ) -> bool {
        let Some(missed) = self.missed.take() else {
            return false;
        };
        for view in views {
            note(view, held, &missed, now);
            let own = view.own();
            let blank = || (0, BeliefCache::blank(own));
            let (expiry, present) = self.by_tenant.entry(own.tenant).or_insert_with(blank);
            *expiry = view.at().saturating_add(SURVEYED_VIEW_MS);
            std::mem::swap(present, view);
        }
        true
    }

    /// Takes a view out, to be changed while the facts are written.
    pub(super) fn take(&mut self, tenant: u128) -> Option<(u64, BeliefCache)> {
        self.by_tenant.remove(&tenant)
    }

    /// Puts a view in.
    pub(super) fn put(&mut self, tenant: u128, expiry: u64, view: BeliefCache) {
        self.by_tenant.insert(tenant, (expiry, view));
    }

    /// Forgets every view: the facts have changed in a way that must be seen at once.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

fn note(view: &mut BeliefCache, held: &Holdings, news: &[Fact], now: u64) {
    for fact in news {
        match fact {
            Fact::Cell { key, .. } if !key.signal.is_measure() => view.note(key),
            Fact::ScopeCell { scope, cell, .. } if !cell.votes.is_empty() => {
                view.refresh(&held.replica, *scope, now, &held.params);
            }
            _ => {}
        }
    }
}
