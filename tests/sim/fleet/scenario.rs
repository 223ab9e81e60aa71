//! The faults that are enabled in a history. Each history gets only a subset, so that one fault does not mask another.

use crate::rng::Dice;

/// The tenants of a fleet.
pub(super) const TENANTS: [&str; 2] = ["one", "two"];

/// What may happen in a history.
#[derive(Debug, Clone, Copy)]
pub(super) struct Climate {
    /// How many nodes there are.
    pub(super) nodes: usize,
    /// How many of them, the last ones, come while the others are at work.
    pub(super) joiners: usize,
    /// How long faults go on.
    pub(super) storm_ms: u64,
    /// Longest time that a disk takes for a batch.
    pub(super) write_ms_max: u64,
    /// Rounds between two checks of hashes.
    pub(super) tree_rounds: u64,
    /// Whether clocks are wrong by minutes, and not by seconds only.
    pub(super) is_skewed: bool,
    /// Whether the last node is revoked.
    pub(super) has_revocation: bool,
    /// Whether the second node lies.
    pub(super) has_liar: bool,
}

impl Climate {
    /// The node that lies, where one does.
    pub(super) const LIAR: usize = 1;

    /// The node that says that it works for all tenants, and may work for one. Where another one lies it keeps to the
    /// truth: then it has to refuse what it is sent.
    const CLAIMANT: usize = 2;

    /// Milliseconds that a clock is ahead of the slowest one where it is right.
    pub(super) const CLOCK_MS: u64 = 600_000;

    /// Draws one.
    pub(super) fn draw(dice: &mut Dice) -> Self {
        let [is_skewed, has_revocation, has_liar] = [4, 4, 4].map(|rarity| dice.one_in(rarity));
        // Versions hide what a relay has left out, what has waited for its time in a process that died, and what a node that
        // is gone has written behind a gap. Elsewhere they must suffice, so no hashes are compared before the end.
        let is_hidden = is_skewed || has_revocation || has_liar;
        Self {
            // Small fleets have short histories.
            nodes: 3 + dice.index(7).min(dice.index(7)),
            joiners: dice.index(2),
            storm_ms: dice.between(2_000, 6_000),
            write_ms_max: dice.pick(&[20, 2_000]),
            tree_rounds: if is_hidden { 4 } else { 240 },
            is_skewed,
            has_revocation,
            has_liar,
        }
    }

    /// The tenants that a node works for. One node has no right to the first.
    pub(super) fn tenants(place: usize, dice: &mut Dice) -> Vec<&'static str> {
        match place {
            0 | Self::LIAR => TENANTS.to_vec(),
            Self::CLAIMANT => TENANTS[1..].to_vec(),
            _ if dice.one_in(2) => TENANTS.to_vec(),
            _ => vec![dice.pick(&TENANTS)],
        }
    }

    /// The tenants for which a node says that it works.
    pub(super) fn claimed(&self, place: usize, tenants: &[&'static str]) -> Vec<&'static str> {
        if place == Self::CLAIMANT && !self.has_liar {
            return TENANTS.to_vec();
        }
        tenants.to_vec()
    }

    /// What a clock may show when it is set.
    pub(super) fn clock_ms(&self, dice: &mut Dice) -> u64 {
        let most = if self.is_skewed { Self::CLOCK_MS } else { 20_000 };
        dice.between(Self::CLOCK_MS - most, Self::CLOCK_MS + most)
    }

    /// Whether a node says what no other one has written.
    pub(super) const fn is_liar(&self, place: usize) -> bool {
        self.has_liar && place == Self::LIAR
    }
}
