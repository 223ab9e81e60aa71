//! Ways: the success that is drawn for each way of working that a bundle lists; a run works in that of the largest draw.
//!
//! Ways exclude each other, and which one a task gets hangs on nothing but its kind and chance. So within a kind their
//! outcomes compare as they are, and each way is drawn from what it has come to there (Thompson 1933). What the other kinds
//! say of it is worth two runs, and each kind has one voice, however many runs it has seen: a way is run most where it is
//! good, and its mean over all runs speaks for those kinds alone.
//!
//! Rejected: to draw their gains as those of advice. A gain is measured against a baseline that moves while ways are
//! tried, and where a kind is unlike the others, their word outweighs its own runs for long: on recorded outcomes of real
//! models a tenth more successes were lost than by choosing without any other kind. Rejected as well: to learn from the
//! outcomes how much the other kinds are worth. That wins where kinds are alike, and loses it where one is not.

use std::f64::consts::FRAC_PI_2;

use anthill_contracts::id::{ScopePath, SignalId};

use crate::beliefs::view::Reading;
use crate::choice::draw::{self, Lot};
use crate::facts::fact::ScopeId;

/// Success before anything is known.
const EVEN: f64 = 0.5;

/// Runs that the word of the other kinds is worth.
const LEANING: f64 = 2.0;

/// How often each run counts while nothing has ever broken in a scope (posterior reshaping, Chapelle and Li 2011). Values
/// from 2 to 4 came to nearly the same; with more, a good way that begins unluckily is hardly tried again. After a break runs
/// count once, for what is known may be of yesterday.
const RUNS_WEIGHT: f64 = 3.0;

/// What runs that follow a way are expected to come to.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Success {
    /// The share of successes.
    mean: f64,
    /// Runs that it is taken to be known from.
    runs: f64,
}

/// A share of successes, 0 to 1, drawn for runs of a scope that follow this way.
pub fn success(reading: &Reading<'_>, lot: Lot, way: SignalId, scope: &ScopePath) -> f64 {
    drawn(expected(reading, way, scope), draw::standard(lot, way))
}

/// What is known of a way in a scope, leaning on the scopes beside it and beside those above.
fn expected(reading: &Reading<'_>, way: SignalId, scope: &ScopePath) -> Success {
    let mut scopes: Vec<ScopeId> = scope.lineage().map(|path| ScopeId::of(&path)).collect();
    scopes.reverse();
    let view = reading.by.view;
    let bundle = reading.by.bundle;
    let elsewhere = scopes.windows(2).fold(EVEN, |above, pair| {
        view.shrinkage().success(way, bundle, pair[1], pair[0], above)
    });
    let here = ScopeId::of(scope);
    let own = reading.slow(way, here);
    let runs = own.n + LEANING;
    Success {
        mean: ((own.y + LEANING * elsewhere) / runs).clamp(0.0, 1.0),
        runs: if view.is_calm(here) {
            RUNS_WEIGHT * runs
        } else {
            runs
        },
    }
}

/// The share at this many standard deviations from what is expected. They are those of the angle whose squared sine the share
/// is: by chance it varies as much near none and all as between them, by a quarter of the inverse of the runs (Anscombe 1948).
fn drawn(expected: Success, deviations: f64) -> f64 {
    let angle = expected.mean.sqrt().asin() + deviations / (4.0 * expected.runs).sqrt();
    angle.clamp(0.0, FRAC_PI_2).sin().powi(2)
}

#[cfg(test)]
mod tests;
