//! An operator's policy that changes during a history. It is a function of time, so the oracle can evaluate it for any dispatch.

use std::sync::atomic::{AtomicU64, Ordering};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::job::call::PolicyDecision;
use anthill_contracts::ports::policy::{CallFacts, PolicyRuling, Rules};
use anthill_contracts::ports::tool::EffectClass;
use serde_json::Value;

use crate::rng::Dice;

/// The largest `amount` in a call's arguments.
pub(super) const AMOUNT_MAX: u64 = 10;

/// One version of the policy.
#[derive(Debug)]
struct Version {
    from_ms: u64,
    ask_above: u64,
    deny_above: u64,
    /// The ruling on amounts between the two limits. The name of its rule is unique to this version.
    ask: PolicyRuling,
    /// Whether the tenant is in draft mode.
    is_draft: bool,
}

/// All versions of the policy, oldest first.
#[derive(Debug)]
pub(super) struct ChangingPolicy {
    versions: Vec<Version>,
    now_ms: AtomicU64,
}

impl ChangingPolicy {
    /// Draws a policy that stops changing at `calm_at_ms`.
    pub(super) fn draw(dice: &mut Dice, calm_at_ms: u64) -> Self {
        let lasts_ms_max = dice.pick(&[1_500, 6_000, 100_000]);
        let mut versions = Vec::new();
        let mut from_ms = 0;
        while from_ms < calm_at_ms {
            let next_ms = from_ms + dice.between(1, lasts_ms_max);
            let rule = format!("large-{}", versions.len());
            let named = dice.pick(&[&[][..], &["ann", "bob"], &["bob", "cy", "sam"]]);
            let ask = PolicyRuling {
                digest: Digest::of(rule.as_bytes()),
                rule: Some(rule),
                quorum: dice.pick(&[1, 1, 2]),
                approvers: named.iter().map(|name| (*name).to_owned()).collect(),
                expires: Millis(dice.pick(&[800, 5_000, 60_000])),
                ..PolicyRuling::without_rule(PolicyDecision::Ask, "")
            };
            versions.push(Version {
                from_ms,
                ask_above: dice.pick(&[3, 7, AMOUNT_MAX]),
                deny_above: dice.pick(&[8, AMOUNT_MAX, AMOUNT_MAX]),
                ask,
                is_draft: next_ms < calm_at_ms && dice.one_in(15),
            });
            from_ms = next_ms;
        }
        Self {
            versions,
            now_ms: AtomicU64::new(0),
        }
    }

    pub(super) fn set_time(&self, now_ms: u64) {
        self.now_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(super) fn ruling_at(&self, at_ms: u64, effect: EffectClass, args: &Value) -> PolicyRuling {
        let version = self.version_at(at_ms);
        let amount = args["amount"].as_u64().unwrap_or(u64::MAX);
        if amount > version.deny_above {
            PolicyRuling::without_rule(PolicyDecision::Deny, "too large")
        } else if amount > version.ask_above {
            version.ask.clone()
        } else {
            PolicyRuling::default_for(effect)
        }
    }

    pub(super) fn is_draft_at(&self, at_ms: u64) -> bool {
        self.version_at(at_ms).is_draft
    }

    fn version_at(&self, at_ms: u64) -> &Version {
        &self.versions[self.versions.partition_point(|version| version.from_ms <= at_ms) - 1]
    }
}

impl Rules for ChangingPolicy {
    fn decide(&self, facts: &CallFacts<'_>) -> PolicyRuling {
        self.ruling_at(self.now_ms.load(Ordering::Relaxed), facts.effect, facts.args)
    }

    fn may_apply(&self, _: &str) -> bool {
        true
    }

    fn is_draft(&self, _: &TenantId) -> bool {
        self.is_draft_at(self.now_ms.load(Ordering::Relaxed))
    }

    fn is_safe_in_draft(&self, _: &str) -> bool {
        false
    }
}
