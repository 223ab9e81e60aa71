//! Curation: pinning lessons and consolidating near duplicates.

use std::collections::BTreeSet;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{
    EXAMPLE_PREFIX, Polarity, Proposal, Signal, SignalBody, SignalState, TOOL_SOURCE,
};

use super::{Contribution, ContributionResult, KnowledgeBase, SignalRejection};
use crate::beliefs::lifecycle;
use crate::beliefs::pins::{self, PinDecision};
use crate::choice::sanitize;
use crate::facts::codec::PARENTS_MAX;
use crate::facts::dedup::near::is_near_duplicate;
use crate::facts::fact::{Alias, Fact};
use crate::facts::lineage;

/// The source of consolidated lessons.
const SOURCE: &str = "consolidation";

/// A group of near-duplicate lessons that can be consolidated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DuplicateGroup {
    pub scope: ScopePath,
    pub polarity: Polarity,
    /// The lessons and their texts, sorted by ID.
    pub lessons: Vec<(SignalId, String)>,
}

impl KnowledgeBase {
    /// Pins or unpins a lesson for a tenant, and returns the facts to store.
    pub fn pin_lesson(
        &mut self,
        tenant: u128,
        signal: SignalId,
        is_pinned: bool,
        now: u64,
    ) -> Result<Vec<Fact>, SignalRejection> {
        let replica = &self.store.replica;
        if replica
            .signal(signal)
            .and_then(|signal| signal.body.text())
            .is_none()
        {
            return Err(SignalRejection::new(
                "only a lesson can be pinned, not a strategy or a guard",
            ));
        }
        if is_pinned && replica.is_signal_revoked(signal) {
            return Err(SignalRejection::new("a revoked lesson cannot be pinned"));
        }
        let earlier = pins::latest_decision(replica, tenant, signal);
        let at = earlier.map_or(now, |(decision, _)| now.max(decision.at + 1));
        let (writer, replica) = self.store.writer_for(tenant);
        Ok(Vec::from_iter(writer.write_extension(
            replica,
            PinDecision { at, is_pinned }.into_fact(signal),
            at,
        )))
    }

    /// Rewrites a tenant's pins that are older than one half-life, so that they do not expire.
    pub(super) fn renew_pins(&mut self, tenant: u128, now: u64) -> Vec<Fact> {
        let age_max = self.store.params.slow_half_life_ms;
        let mut facts = Vec::new();
        for signal in pins::pinned_signals(&self.store.replica, tenant) {
            if let Some((decision, written)) = pins::latest_decision(&self.store.replica, tenant, signal)
                && age_max > 0
                && now.saturating_sub(written) > age_max
            {
                let (writer, replica) = self.store.writer_for(tenant);
                facts.extend(writer.write_extension(replica, decision.into_fact(signal), now));
            }
        }
        facts
    }

    /// Returns groups of a tenant's own lessons that are near duplicates. A lesson is consolidated at most once, and a
    /// consolidated lesson is never consolidated again.
    pub fn duplicate_groups(&self, tenant: u128, now: u64) -> Vec<DuplicateGroup> {
        let replica = &self.store.replica;
        let view = self.store.compute_beliefs(tenant, now);
        let mut done: BTreeSet<SignalId> = replica
            .signals()
            .flat_map(|signal| signal.parents.clone())
            .collect();
        let is_open = |signal: &Signal| {
            let state =
                || lifecycle::compute_status(replica, &view, signal.id, now, &self.store.params).state;
            signal.author.tenant == tenant
                && ![SOURCE, TOOL_SOURCE].contains(&signal.source.as_str())
                && !signal
                    .body
                    .text()
                    .is_some_and(|text| text.starts_with(EXAMPLE_PREFIX))
                && !pins::is_pinned(replica, tenant, signal.id)
                && state() <= SignalState::Active
        };
        let mut groups = Vec::new();
        for first in replica.signals() {
            let has_aliases = replica.linked_signals(first.id).next().is_some();
            if !has_aliases || done.contains(&first.id) || !is_open(first) {
                continue;
            }
            let aliases = lineage::aliases(replica, first.id).into_iter();
            let alike = aliases.filter_map(|id| replica.signal(id)).filter(|other| {
                (&other.trigger, other.share) == (&first.trigger, first.share)
                    && is_near_duplicate(first, other)
                    && !done.contains(&other.id)
                    && is_open(other)
            });
            let members = [first].into_iter().chain(alike).take(PARENTS_MAX);
            let mut lessons: Vec<_> = members
                .filter_map(|signal| Some((signal.id, signal.body.text()?.to_owned())))
                .collect();
            if lessons.len() > 1 {
                lessons.sort();
                done.extend(lessons.iter().map(|(id, _)| *id));
                groups.push(DuplicateGroup {
                    scope: first.scope.clone(),
                    polarity: first.polarity,
                    lessons,
                });
            }
        }
        groups
    }

    /// Adds a lesson that restates its `parents` more briefly. The new lesson inherits no evidence. No run is
    /// shown both the new lesson and a parent, so it displaces the parents only if it scores better.
    pub fn consolidate(
        &mut self,
        tenant: u128,
        parents: &[SignalId],
        text: &str,
        now: u64,
    ) -> Result<ContributionResult, SignalRejection> {
        let replica = &self.store.replica;
        let text = sanitize::clean_lesson(text)?;
        let alive = parents.iter().filter(|id| !replica.is_signal_revoked(**id));
        let alive: Vec<&Signal> = alive.filter_map(|id| Some(&**replica.signal(*id)?)).collect();
        let Some(first) = alive.first().filter(|_| alive.len() == parents.len()) else {
            return Err(SignalRejection::new("one of the original lessons was revoked"));
        };
        if text.len()
            >= alive
                .iter()
                .filter_map(|signal| signal.body.text())
                .map(str::len)
                .sum()
        {
            return Err(SignalRejection::new("the rewritten lesson is not shorter"));
        }
        let contribution = Contribution {
            scope: first.scope.clone(),
            proposal: Proposal {
                polarity: first.polarity,
                body: SignalBody::Text { text },
                trigger: first.trigger.clone(),
                parents: parents.to_vec(),
                source: SOURCE.to_owned(),
            },
            tenant,
            share: first.share,
            born_in: None,
            bundle: first.bundle,
        };
        let mut merged = self.contribute(&contribution, now)?;
        let (writer, replica) = self.store.writer_for(tenant);
        for parent in parents.iter().filter(|_| merged.is_new) {
            let alias = Alias {
                stands: merged.signal.min(*parent),
                follows: merged.signal.max(*parent),
            };
            merged.facts.extend(writer.write_alias(replica, alias));
        }
        for parent in parents.iter().filter(|_| merged.is_new) {
            merged
                .facts
                .extend(self.inherit_tasks(*parent, merged.signal, tenant, now));
        }
        Ok(merged)
    }
}
