//! Tallies scored runs, and reports the benefit of the knowledge against the control group.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use anthill_contracts::id::ScopePath;
use anthill_contracts::knowledge::benefit::{
    Benefit, GROUP_RUNS_MIN, GroupComparison, GroupScore, KindBenefit, PeriodBenefit,
};
use anthill_contracts::knowledge::signal::{
    Arm, EvidenceClass, FactOrigin, Receipt, ScoredOutcome, SignalBody,
};
use anthill_contracts::ports::clock::Timestamp;

use super::KnowledgeBase;
use super::fact_store::FactStore;
use crate::beliefs::comparison::{self, GroupSample, Stratum};
use crate::facts::fact::{ExtensionFact, Fact, ScopeId, TALLY_KIND};
use crate::facts::tally::{GroupSums, RunSums, RunTally, ScoredRun};

/// Maximum number of periods in a report.
const PERIODS_MAX: u64 = 12;

/// Maximum number of task kinds whose benefit is broken down by period.
const KINDS_WITH_PERIODS_MAX: usize = 100;

/// The suggested share of runs for the control group while the gain is unclear.
const TRIAL_CONTROL_SHARE: f64 = 0.1;

/// The sums that one node's `RunTally` holds for one period.
#[derive(Clone, Copy)]
struct TallyRow {
    node: u64,
    start: u64,
    period_ms: u64,
    sums: RunSums,
}

impl KnowledgeBase {
    /// Reports the benefit from the tallies of all tenants in this base, excluding nodes that `tenant` distrusts.
    pub fn benefit(&self, tenant: u128, now: u64) -> Benefit {
        let mut by_kind: Vec<_> = rows_by_kind(&self.store, tenant, now).into_iter().collect();
        by_kind.sort_by_cached_key(|(_, rows)| Reverse(sum(rows).runs()));
        let all: Vec<TallyRow> = by_kind.iter().flat_map(|(_, rows)| rows).copied().collect();
        let kinds = by_kind
            .into_iter()
            .enumerate()
            .map(|(rank, (kind, rows))| KindBenefit {
                kind: kind.clone(),
                total: compare_groups(&rows),
                periods: if rank < KINDS_WITH_PERIODS_MAX {
                    benefit_by_period(&rows)
                } else {
                    Vec::new()
                },
            });
        let total = compare_groups(&all);
        Benefit {
            total,
            advice: advice(&total, self.store.params.control_share),
            periods: benefit_by_period(&all),
            kinds: kinds.collect(),
        }
    }
}

/// Returns an outcome's contribution to a tally, or `None` if the agent reported the outcome itself.
pub(super) fn scored_run(receipt: &Receipt, outcome: &ScoredOutcome, counted: u64) -> Option<ScoredRun> {
    let lessons = receipt
        .exposures
        .iter()
        .filter(|shown| shown.kept && matches!(shown.body, SignalBody::Text { .. }));
    let run = GroupSums {
        runs: 1,
        score_milli: outcome.score_milli.min(1000).into(),
        tokens: lessons.map(|lesson| u64::from(lesson.tokens)).sum(),
    };
    let mut sums = RunSums::default();
    match receipt.arm {
        Arm::Treated => sums.treated = run,
        Arm::Control => sums.control = run,
    }
    (outcome.class != EvidenceClass::SelfReport).then(|| ScoredRun {
        tenant: FactOrigin::tenant_number(&receipt.tenant),
        scope: ScopeId::from_path(&receipt.scope),
        started: receipt.at.0.min(counted),
        counted,
        sums,
    })
}

/// Adds a run to this node's tally.
pub(super) fn add_run(held: &mut FactStore, run: &ScoredRun) -> Option<Fact> {
    let mut tally = local_tally(held, run).unwrap_or_else(|| RunTally::new(run.counted));
    tally.add(run.started, run.sums, run.counted);
    let (writer, replica) = held.writer_for(run.tenant);
    writer.write_extension(replica, tally.to_fact(run.scope), run.counted)
}

/// Subtracts the tally of replayed runs from this node's own.
pub(super) fn subtract_replayed(
    held: &mut FactStore,
    tenant: u128,
    replayed: &ExtensionFact,
    now: u64,
) -> Option<Fact> {
    let (writer, replica) = held.writer_for(tenant);
    let mut tally = RunTally::from_fact(replica.extension(replayed.id(), writer.origin)?)?;
    tally.subtract(&RunTally::from_fact(replayed)?);
    writer.write_extension(replica, tally.to_fact(RunTally::fact_scope(replayed)?), now)
}

fn local_tally(held: &FactStore, run: &ScoredRun) -> Option<RunTally> {
    let id = RunTally::new(0).to_fact(run.scope).id();
    RunTally::from_fact(held.replica.extension(id, held.origin(run.tenant))?)
}

fn rows_by_kind(held: &FactStore, tenant: u128, now: u64) -> BTreeMap<&ScopePath, Vec<TallyRow>> {
    let view = LazyCell::new(|| held.compute_beliefs(tenant, now));
    let mut by_kind: BTreeMap<_, Vec<TallyRow>> = BTreeMap::new();
    for (origin, fact) in held.replica.extensions(TALLY_KIND) {
        if !held.replica.is_revoked(origin)
            && (origin.node == held.node || view.is_trusted(origin))
            && let Some(kind) = RunTally::fact_scope(fact).and_then(|scope| held.replica.scope_path(scope))
            && let Some(mut tally) = RunTally::from_fact(fact)
        {
            tally.expire(now);
            for (start, sums) in tally.periods {
                by_kind.entry(kind).or_default().push(TallyRow {
                    node: origin.node,
                    start,
                    period_ms: tally.period_ms,
                    sums,
                });
            }
        }
    }
    by_kind
}

fn sum(rows: &[TallyRow]) -> RunSums {
    let mut sums = RunSums::default();
    for row in rows {
        sums.add(row.sums);
    }
    sums
}

/// Returns the longest period length among the rows, which is the finest resolution that all rows support.
fn common_period_ms(rows: &[TallyRow]) -> u64 {
    rows.iter().map(|row| row.period_ms).max().unwrap_or(1)
}

fn benefit_by_period(rows: &[TallyRow]) -> Vec<PeriodBenefit> {
    let unit = common_period_ms(rows);
    let starts = || rows.iter().map(|row| row.start - row.start % unit);
    let first = starts().min().unwrap_or(0);
    let last = starts().max().unwrap_or(0);
    let length = ((last - first) / unit + 1).div_ceil(PERIODS_MAX) * unit;
    let mut by_start: BTreeMap<u64, Vec<TallyRow>> = BTreeMap::new();
    for row in rows {
        by_start
            .entry(row.start - (row.start - first) % length)
            .or_default()
            .push(*row);
    }
    let periods = by_start.into_iter().map(|(start, rows)| PeriodBenefit {
        from: Timestamp(start),
        until: Timestamp(start + length),
        total: compare_groups(&rows),
    });
    periods.collect()
}

fn compare_groups(rows: &[TallyRow]) -> GroupComparison {
    let sums = sum(rows);
    // The control share is a setting of each node, and can change over time.
    let unit = common_period_ms(rows);
    let mut by_setting: BTreeMap<_, RunSums> = BTreeMap::new();
    for row in rows {
        by_setting
            .entry((row.node, row.start / unit))
            .or_default()
            .add(row.sums);
    }
    let mut strata: Vec<Stratum> = by_setting.into_values().map(stratum).collect();
    if !comparison::is_unbalanced(&strata) {
        strata = vec![stratum(sums)];
    }
    let mean = |amount: u64, runs: u64| (runs > 0).then(|| amount as f64 / runs as f64);
    let score = |group: GroupSums| GroupScore {
        runs: group.runs,
        score: mean(group.score_milli, group.runs).map(|milli| milli / 1000.0),
    };
    GroupComparison {
        treated: score(sums.treated),
        control: score(sums.control),
        gain: comparison::difference(&strata)
            .filter(|_| sums.treated.runs.min(sums.control.runs) >= GROUP_RUNS_MIN),
        added_tokens: mean(sums.treated.tokens, sums.treated.runs),
    }
}

fn stratum(sums: RunSums) -> Stratum {
    let sample = |group: GroupSums| GroupSample {
        runs: group.runs as f64,
        score: group.score_milli as f64 / 1000.0,
    };
    Stratum {
        treated: sample(sums.treated),
        control: sample(sums.control),
    }
}

fn advice(total: &GroupComparison, control_share: f64) -> String {
    let remedy = |wait: &str| {
        if control_share <= 0.0 {
            "The control group is off: set `knowledge.control_share` above 0.".to_owned()
        } else if control_share < TRIAL_CONTROL_SHARE {
            format!(
                "{wait}, or raise `knowledge.control_share` from {control_share} to {TRIAL_CONTROL_SHARE} for a while."
            )
        } else {
            format!("{wait}.")
        }
    };
    match total.gain {
        Some(gain) if gain.low > 0.0 => {
            "Lessons help: runs score higher with them than in the control group.".to_owned()
        }
        Some(gain) if gain.high < 0.0 => {
            "Lessons harm: runs score lower with them than in the control group. \
            Find the kinds that lose, and revoke their wrong lessons."
                .to_owned()
        }
        Some(_) => format!(
            "No clear difference: the interval includes 0. {}",
            remedy("To narrow it, score more runs")
        ),
        None if total.treated.runs == 0 && total.control.runs == 0 => "No scored runs in the last 30 days. \
            Add checks to a role, give verdicts, or report outcomes with a checker's key."
            .to_owned(),
        None => {
            let missing = |group: GroupScore| GROUP_RUNS_MIN.saturating_sub(group.runs) as f64;
            let runs = f64::max(
                missing(total.control) / control_share,
                missing(total.treated) / (1.0 - control_share),
            );
            let wait = format!("Score about {:.0} more runs", runs.max(2.0));
            format!(
                "Too little data: each group needs {GROUP_RUNS_MIN} scored runs. {}",
                remedy(&wait)
            )
        }
    }
}

#[cfg(test)]
mod tests;
