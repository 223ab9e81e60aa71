//! Trust in the API keys that report outcomes to one node.
//!
//! Other nodes judge a node as a whole, and a node always trusts its own evidence, so it must screen its
//! reporters before it writes their evidence. It compares the advantages that each key reports for a signal
//! with the reports of the other keys in the scope tree. As with nodes, this needs a majority: with fewer
//! than three established keys, all are trusted. When a key loses trust, its recent reports are retracted.
//! The tallies are not persisted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use anthill_contracts::id::{ReceiptId, ScopePath, SignalId};
use anthill_contracts::knowledge::signal::EvidenceClass;

use super::credit::{CreditedSignal, debias_outcome};
use crate::facts::fact::ScopeId;

/// Half-life of the tallies.
const HALF_LIFE_MS: f64 = 24.0 * 60.0 * 60.0 * 1000.0;

/// The number of reports that make an API key established. A majority needs `ESTABLISHED_MIN` such keys.
const ESTABLISHED_RUNS: f64 = 4.0;
const ESTABLISHED_MIN: usize = 3;

/// An API key's mean for a signal covers about this many reports, so sending more gives the key no more influence.
const WINDOW_RUNS: f64 = 30.0;

/// The tolerated difference between the advantages that honest API keys report, because their tasks differ.
const TOLERANCE: f64 = 0.15;

/// The maximum variance of one outcome.
const OUTCOME_VARIANCE_MAX: f64 = 0.25;

/// The z-score of disagreement above which an API key is distrusted.
const DISTRUST_Z: f64 = 3.0;

/// If other API keys also report on a signal, at most `VOLUME_RUNS * (1 + others)` of one key's reports count. `others` is
/// the number of reports that were counted from the other keys.
const VOLUME_RUNS: f64 = 8.0;

/// Maximum number of pools, and of tallies per pool. At the limit, the least recently used half is dropped.
const POOLS_MAX: usize = 256;
const TALLIES_MAX: usize = 2048;

/// The number of counted reports per pool that can still be retracted.
const RECENT_MAX: usize = 512;

/// A reported outcome, in the form in which it is credited.
pub struct ReportedOutcome {
    pub receipt_id: ReceiptId,
    /// The kind of task.
    pub scope: ScopePath,
    /// The outcome as it was reported.
    pub y: f64,
    /// The baseline of the scope.
    pub baseline: f64,
    /// The signals that were selected.
    pub signals: Vec<CreditedSignal>,
    pub class: EvidenceClass,
    /// The Unix time of the report, in milliseconds.
    pub at: u64,
    /// The report's contribution to the benefit tally.
    pub scored: Option<crate::facts::tally::ScoredRun>,
}

impl ReportedOutcome {
    /// Returns the outcome minus the expected gains of the shown signals.
    fn residual(&self) -> f64 {
        debias_outcome(self.y, self.class)
            - self
                .signals
                .iter()
                .map(CreditedSignal::expected_gain)
                .sum::<f64>()
    }

    /// Returns the advantage that the report implies for each shown signal.
    fn advantages(&self) -> impl Iterator<Item = (SignalId, f64)> {
        let surprise = self.residual() - self.baseline;
        self.signals
            .iter()
            .filter(|shown| shown.is_shown)
            .map(move |shown| (shown.signal, surprise + shown.expected_gain()))
    }

    /// Returns the advantages, plus one entry for the scope and for each of its ancestors. Scopes get entries because a
    /// report moves their baselines even if no signal was shown.
    fn claims(&self) -> Vec<(SignalId, f64)> {
        let scopes = self
            .scope
            .lineage()
            .map(|scope| SignalId::of_parts(&[scope.as_str().as_bytes()]));
        let baselines = scopes.map(|scope| (scope, self.residual() - self.baseline));
        self.advantages().chain(baselines).collect()
    }
}

/// The recent reports of all API keys, pooled by tenant and scope tree.
#[derive(Default)]
pub struct ReporterScreen(BTreeMap<(u128, ScopeId), ReporterPool>);

#[derive(Default)]
struct ReporterPool {
    tallies: BTreeMap<SignalId, BTreeMap<u64, ReporterTally>>,
    size: usize,
    recent: VecDeque<(u64, ReportedOutcome)>,
    distrusted: BTreeSet<u64>,
    has_majority: bool,
    /// The number of reports until the API keys are judged again.
    due_in: usize,
    at: u64,
}

/// One API key's reports on one signal.
#[derive(Debug, Clone, Copy, Default)]
struct ReporterTally {
    runs: f64,
    mean: f64,
    counted: f64,
    at: u64,
}

impl ReporterTally {
    fn decayed_to(self, now: u64) -> Self {
        let kept = (-(now.saturating_sub(self.at) as f64) / HALF_LIFE_MS).exp2();
        Self {
            runs: self.runs * kept,
            counted: self.counted * kept,
            at: now,
            ..self
        }
    }
}

impl ReporterScreen {
    /// Returns whether an API key's reports in a scope are trusted.
    pub fn trusts(&self, tenant: u128, scope: &ScopePath, reporter: &str) -> bool {
        let pool = self.0.get(&(tenant, ScopeId::for_tree(scope)));
        pool.is_none_or(|pool| !pool.distrusted.contains(&reporter_hash(reporter)))
    }

    /// Forgets a report that a verdict has replaced, so that it is not retracted twice.
    pub fn forget(&mut self, tenant: u128, scope: &ScopePath, receipt_id: ReceiptId) {
        if let Some(pool) = self.0.get_mut(&(tenant, ScopeId::for_tree(scope))) {
            pool.recent.retain(|(_, report)| report.receipt_id != receipt_id);
        }
    }

    /// Records a report. Returns whether it may count, and the earlier reports to retract. A rejected report is
    /// recorded too, so that a key can regain trust.
    pub fn admit(
        &mut self,
        tenant: u128,
        reporter: &str,
        report: ReportedOutcome,
    ) -> (bool, Vec<ReportedOutcome>) {
        if self.0.len() >= POOLS_MAX {
            let since = median(self.0.values().map(|pool| pool.at));
            self.0.retain(|_, pool| pool.at > since);
        }
        let pool = self
            .0
            .entry((tenant, ScopeId::for_tree(&report.scope)))
            .or_default();
        let key = reporter_hash(reporter);
        let claims = report.claims();
        let now = report.at;
        let retracted = pool.record(key, &claims, now);
        let exceeds_volume = pool.has_majority
            && claims
                .iter()
                .any(|(signal, _)| pool.exceeds_volume(key, *signal, now));
        if exceeds_volume || pool.distrusted.contains(&key) {
            return (false, retracted);
        }
        for (signal, _) in &claims {
            if let Some(tally) = pool.tallies.get_mut(signal).and_then(|keys| keys.get_mut(&key)) {
                tally.counted += 1.0;
            }
        }
        pool.recent.push_front((key, report));
        pool.recent.truncate(RECENT_MAX);
        (true, retracted)
    }
}

impl ReporterPool {
    /// Adds a report's claims to an API key's tallies, and periodically judges all keys again. Returns the reports to
    /// retract: those that were accepted earlier from keys that are now distrusted.
    fn record(&mut self, key: u64, claims: &[(SignalId, f64)], now: u64) -> Vec<ReportedOutcome> {
        self.at = now;
        if self.size >= TALLIES_MAX {
            let since = median(
                self.tallies
                    .values()
                    .flat_map(|keys| keys.values().map(|tally| tally.at)),
            );
            self.tallies.retain(|_, keys| {
                keys.retain(|_, tally| tally.at > since);
                !keys.is_empty()
            });
            self.size = self.tallies.values().map(BTreeMap::len).sum();
        }
        for (signal, advantage) in claims {
            let keys = self.tallies.entry(*signal).or_default();
            self.size += usize::from(!keys.contains_key(&key));
            let tally = keys.entry(key).or_default();
            *tally = tally.decayed_to(now);
            tally.runs = (tally.runs + 1.0).min(WINDOW_RUNS);
            tally.mean += (advantage - tally.mean) / tally.runs;
        }
        if self.due_in > 0 {
            self.due_in -= 1;
            return Vec::new();
        }
        // Judging takes time linear in the pool's size, so amortize it.
        self.due_in = self.size / 32;
        self.judge(now);
        if self.distrusted.is_empty() {
            return Vec::new();
        }
        let (retracted, kept): (VecDeque<_>, _) = self
            .recent
            .drain(..)
            .partition(|(key, _)| self.distrusted.contains(key));
        self.recent = kept;
        retracted.into_iter().map(|(_, report)| report).collect()
    }

    fn exceeds_volume(&self, key: u64, signal: SignalId, now: u64) -> bool {
        let mut own = 0.0;
        let mut others = 0.0;
        for (of, tally) in self.tallies.get(&signal).into_iter().flatten() {
            *if *of == key { &mut own } else { &mut others } += tally.decayed_to(now).counted;
        }
        others >= 0.5 && own >= VOLUME_RUNS * (1.0 + others)
    }

    /// Distrusts the API keys that disagree most, one at a time, up to a third of the established keys.
    fn judge(&mut self, now: u64) {
        let mut runs = BTreeMap::<u64, f64>::new();
        for (key, tally) in self.tallies.values().flatten() {
            *runs.entry(*key).or_default() += tally.decayed_to(now).runs;
        }
        let established = runs.values().filter(|runs| **runs >= ESTABLISHED_RUNS).count();
        self.has_majority = established >= ESTABLISHED_MIN;
        self.distrusted.clear();
        for _ in 0..established / ESTABLISHED_MIN {
            match self.disagreements(now).max_by(|(_, a), (_, b)| a.total_cmp(b)) {
                Some((key, z)) if z > DISTRUST_Z => self.distrusted.insert(key),
                _ => break,
            };
        }
    }

    /// Returns a z-score for each trusted API key: its disagreement with the other trusted keys, from a chi-square test.
    fn disagreements(&self, now: u64) -> impl Iterator<Item = (u64, f64)> + use<> {
        let mut squares = BTreeMap::<u64, (f64, f64)>::new();
        for keys in self.tallies.values() {
            let trusted = keys.iter().filter(|(key, _)| !self.distrusted.contains(key));
            let trusted = trusted.map(|(key, tally)| (*key, tally.decayed_to(now)));
            let (runs, sum) = trusted.clone().fold((0.0, 0.0), |(runs, sum), (_, tally)| {
                (runs + tally.runs, sum + tally.runs * tally.mean)
            });
            for (key, own) in trusted.filter(|(_, own)| own.runs >= 0.5 && runs - own.runs >= 1.5) {
                let others = runs - own.runs;
                let difference = (own.mean - (sum - own.runs * own.mean) / others).abs();
                let (square, signals) = squares.entry(key).or_default();
                *square += (difference - TOLERANCE).max(0.0).powi(2)
                    / (OUTCOME_VARIANCE_MAX / own.runs + OUTCOME_VARIANCE_MAX / others);
                *signals += 1.0;
            }
        }
        let z = |(square, signals): (f64, f64)| (square - signals / 2.0) / (2.0 * signals).sqrt();
        squares.into_iter().map(move |(key, sums)| (key, z(sums)))
    }
}

fn reporter_hash(reporter: &str) -> u64 {
    let hash = blake3::hash(reporter.as_bytes());
    u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

fn median(times: impl Iterator<Item = u64>) -> u64 {
    let mut times: Vec<u64> = times.collect();
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}
