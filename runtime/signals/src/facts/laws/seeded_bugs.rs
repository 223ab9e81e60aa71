//! The known bugs of the learning layer, each with a randomized search that must detect it.
//!
//! A search that never fails proves nothing, so each runs random histories with and without its bug. The oracle is a
//! second, simpler model of the same history, not a copy of the code under test.

use std::collections::BTreeMap;
use std::ops::Range;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{Arm, BundleClass, EvidenceClass, FactOrigin};

use super::{Dice, SCOPES, START_MS, key, scope_path, signal_id};
use crate::beliefs::credit::{self, CreditedRun, CreditedSignal, SeededBug};
use crate::beliefs::regime::{Electorate, ScopeRegimes};
use crate::facts::fact::ScopeId;
use crate::facts::fixed;
use crate::facts::replica::{MergeMutants, Replica};
use crate::facts::writer::FactWriter;
use crate::params::Params;

/// A known bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Planted {
    /// The value with the later clock wins, whatever its stamp.
    MergeByWallClock,
    /// Merged values are decayed to their arrival time.
    DecayInsideMerge,
    /// A run counts as evidence for the signals that it proposed.
    SelfCredit,
    /// A run is evidence for signals that its receipt does not show.
    WithoutExposure,
    /// Two votes are a quorum for a new regime, regardless of the number of voters.
    QuorumOfTwo,
    /// A fact written after a tombstone brings back what it covers.
    TombResurrection,
}

impl Planted {
    /// Every known bug.
    pub const ALL: [Self; 6] = [
        Self::MergeByWallClock,
        Self::DecayInsideMerge,
        Self::SelfCredit,
        Self::WithoutExposure,
        Self::QuorumOfTwo,
        Self::TombResurrection,
    ];

    /// Returns the first of `seeds` whose history fails the check when the bug is injected.
    pub fn hunt(self, seeds: Range<u64>) -> Option<u64> {
        self.first_wrong(true, seeds)
    }

    /// Like `hunt`, but without injecting the bug.
    pub fn hunt_without(self, seeds: Range<u64>) -> Option<u64> {
        self.first_wrong(false, seeds)
    }

    fn first_wrong(self, is_planted: bool, mut seeds: Range<u64>) -> Option<u64> {
        let credit = |bug| is_planted.then_some(bug);
        match self {
            Self::MergeByWallClock | Self::DecayInsideMerge | Self::TombResurrection => {
                super::hunt(self.merging(is_planted), seeds)
            }
            Self::SelfCredit => seeds.find(|seed| !credits_fairly(credit(SeededBug::SelfCredit), *seed)),
            Self::WithoutExposure => {
                seeds.find(|seed| !credits_fairly(credit(SeededBug::WithoutExposure), *seed))
            }
            Self::QuorumOfTwo => seeds.find(|seed| !votes_fairly(is_planted, *seed)),
        }
    }

    fn merging(self, is_planted: bool) -> MergeMutants {
        MergeMutants {
            merge_by_wall_clock: is_planted && self == Self::MergeByWallClock,
            decay_inside_merge: is_planted && self == Self::DecayInsideMerge,
            tomb_resurrection: is_planted && self == Self::TombResurrection,
        }
    }
}

/// The expected credit for each signal: the number of runs that were shown it, and the number from which it was withheld.
type Account = BTreeMap<SignalId, (u32, u32)>;

/// Whether random runs produce exactly the evidence that their receipts imply. Decay is off, so that runs can be counted.
fn credits_fairly(bug: Option<SeededBug>, seed: u64) -> bool {
    let params = Params {
        slow_half_life_ms: 0,
        fast_half_life_ms: 0,
        ..Params::default()
    };
    let mut dice = Dice(seed);
    let mut replica = Replica::new(&params);
    let mut writer = FactWriter::resume(&replica, FactOrigin { tenant: 1, node: 1 }, 1);
    for scope in SCOPES {
        writer.write_scope_if_new(&mut replica, &scope_path(scope));
    }
    let mut account = Account::new();
    for number in 0..20 {
        let shown = chosen(&mut dice);
        let arm = if dice.below(8) == 0 {
            Arm::Control
        } else {
            Arm::Treated
        };
        if arm == Arm::Treated {
            enter(&mut account, &shown);
        }
        let run = CreditedRun {
            scope: ScopeId::from_path(&scope_path("read/text")),
            bundle: BundleClass::default(),
            y: dice.below(1_001) as f64 / 1_000.0,
            class: EvidenceClass::Verifier,
            arm,
            signals: &shown,
            harm: false,
            now: START_MS + number,
        };
        match bug {
            Some(bug) => credit::credit_with_bug(&mut replica, &mut writer, &params, &run, bug),
            None => credit::credit_run(&mut replica, &mut writer, &params, &run),
        };
    }
    ["read/text", "read"].iter().all(|scope| {
        (0..6).all(|number| {
            let cell = replica
                .cell(&key(number, scope), writer.origin)
                .unwrap_or_default();
            let (runs, held) = account.get(&signal_id(number)).copied().unwrap_or_default();
            (cell.slow.n, cell.fast.n, cell.held_n) == (runs << 16, runs << 16, held << 16)
                && cell.total == runs
        })
    })
}

/// Picks some of six signals for a receipt. Each is shown or withheld, and a few were proposed by the run itself.
fn chosen(dice: &mut Dice) -> Vec<CreditedSignal> {
    let picked = (0..6).filter(|_| dice.below(2) == 0).collect::<Vec<u64>>();
    let shown = picked.into_iter().map(|number| CreditedSignal {
        lesson: None,
        signal: signal_id(number),
        mean: dice.below(200) as f64 / 1_000.0 - 0.1,
        is_shown: dice.below(4) > 0,
        is_self_proposed: dice.below(10) == 0,
    });
    shown.collect()
}

fn enter(account: &mut Account, shown: &[CreditedSignal]) {
    for one in shown.iter().filter(|one| !one.is_self_proposed) {
        let (runs, held) = account.entry(one.signal).or_default();
        *(if one.is_shown { runs } else { held }) += 1;
    }
}

/// Whether a new regime needs the votes of more than a third of the origins, and passes with them.
fn votes_fairly(is_of_two: bool, seed: u64) -> bool {
    let params = Params::default();
    let mut dice = Dice(seed);
    let mut replica = Replica::new(&params);
    let scope = ScopeId::from_path(&scope_path("plan"));
    let active = 1 + dice.below(60);
    let voters = dice.below(active + 1);
    for node in 1..=active {
        let mut writer = FactWriter::resume(&replica, FactOrigin { tenant: 1, node }, 1);
        writer.update_scope_cell(&mut replica, scope, START_MS, |cell| {
            cell.slow = cell.slow.with_run(fixed::ONE / 2, 0);
            if node <= voters {
                cell.votes.push((signal_id(1), 1));
            }
        });
    }
    let regimes = if is_of_two {
        ScopeRegimes::with_quorum_of_two(&replica, scope, START_MS, &params, |_| true)
    } else {
        ScopeRegimes::compute(
            &replica,
            scope,
            START_MS,
            &params,
            &Electorate {
                tenant: 1,
                trusted: |_| true,
            },
        )
    };
    regimes.is_stable() == (voters * 3 <= active)
}
