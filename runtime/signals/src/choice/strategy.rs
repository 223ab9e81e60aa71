//! Samples the success rate of each strategy that a bundle lists. A run uses the strategy with the largest sample.
//!
//! Strategies are mutually exclusive, and the one that a task gets depends only on its kind and on chance.
//! Within a kind their raw outcomes are therefore comparable, and each strategy is sampled from its own
//! results in that kind (Thompson 1933). The other kinds form a prior worth two runs, in which each kind has
//! equal weight regardless of its run count. A mean over all runs would be biased, because a strategy runs
//! most in the kinds that it suits.
//!
//! Unlike advice, strategies are not sampled by their gain. A gain is measured against a baseline that moves
//! while strategies are tried, and for an atypical kind the other kinds would outweigh its own runs for a
//! long time. On recorded outcomes of real models, sampling by gain lost a tenth more successes than ignoring
//! the other kinds. The prior's weight is not learned either: that helps if the kinds are alike, but the
//! benefit is lost if one kind differs.

use std::f64::consts::FRAC_PI_2;

use anthill_contracts::id::{ScopePath, SignalId};

use crate::beliefs::view::EvidenceReader;
use crate::choice::draw::{self, SamplingSeed};
use crate::facts::fact::ScopeId;

/// The prior success rate.
const PRIOR_SUCCESS: f64 = 0.5;

/// The weight, in runs, of the prior from the other kinds.
const PRIOR_RUNS: f64 = 2.0;

/// The weight of each run in a scope where nothing has ever drifted (posterior reshaping, Chapelle and Li 2011). Values from
/// 2 to 4 performed nearly the same. With a higher weight, a good strategy that starts unluckily is rarely retried. After a
/// drift each run counts once, because the evidence may be stale.
const RUNS_WEIGHT: f64 = 3.0;

/// The estimated success of the runs that follow a strategy.
#[derive(Debug, Clone, Copy, PartialEq)]
struct SuccessEstimate {
    /// The success rate.
    mean: f64,
    /// The effective sample size.
    runs: f64,
}

/// Samples the success rate, from 0 to 1, of a strategy in a scope.
pub fn sample_success(
    reader: &EvidenceReader<'_>,
    lot: SamplingSeed,
    way: SignalId,
    scope: &ScopePath,
) -> f64 {
    rate_at(
        estimate_success(reader, way, scope),
        draw::standard_normal(lot, way),
    )
}

/// Estimates a strategy's success in a scope, with a prior from the siblings of the scope and of its ancestors.
fn estimate_success(reader: &EvidenceReader<'_>, way: SignalId, scope: &ScopePath) -> SuccessEstimate {
    let mut scopes: Vec<ScopeId> = scope.lineage().map(|path| ScopeId::from_path(&path)).collect();
    scopes.reverse();
    let view = reader.context.view;
    let bundle = reader.context.bundle;
    let elsewhere = scopes.windows(2).fold(PRIOR_SUCCESS, |above, pair| {
        view.shrinkage()
            .expected_success(way, bundle, pair[1], pair[0], above)
    });
    let here = ScopeId::from_path(scope);
    let own = reader.slow_evidence(way, here);
    let runs = own.n + PRIOR_RUNS;
    SuccessEstimate {
        mean: ((own.y + PRIOR_RUNS * elsewhere) / runs).clamp(0.0, 1.0),
        runs: if view.is_stable(here) {
            RUNS_WEIGHT * runs
        } else {
            runs
        },
    }
}

/// Returns the rate that is `deviations` standard deviations from the estimate on the arcsine square root scale. On
/// that scale the sampling variance is 1 / (4 × runs) at any rate, even near 0 and 1 (Anscombe 1948).
fn rate_at(expected: SuccessEstimate, deviations: f64) -> f64 {
    let angle = expected.mean.sqrt().asin() + deviations / (4.0 * expected.runs).sqrt();
    angle.clamp(0.0, FRAC_PI_2).sin().powi(2)
}

#[cfg(test)]
mod tests;
