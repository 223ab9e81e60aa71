//! Deterministic checks of finished work, which run before any model review.
//!
//! No artifact is trusted. Every quotation is reread from its source file and compared byte for byte, and
//! numbers, lengths and contracts are verified again. The score is the share of verified claims, multiplied
//! by their coverage of the `ScoringTarget`. Each violation names its location, because it goes back to the
//! worker that must fix it.

use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::CheckVerdict;

mod brief;
mod findings;
mod quality;
mod quotes;

pub use brief::check_brief;
pub use findings::{FindingsRequirements, check_findings};
pub use quality::ScoringTarget;

/// Maximum number of violations reported per review. Work with more violations has to be redone from scratch anyway.
pub const VIOLATIONS_MAX: usize = 32;

pub const CLAIM_BYTES_MAX: usize = 2_000;

/// Multiplies a verdict's score by `share`, which is clamped to 0..=1. A verdict that has no score gets `share` as its
/// score. If `share` is `None`, the score is removed.
fn scale_score(verdict: CheckVerdict, share: Option<f64>) -> CheckVerdict {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a share of a number that fits"
    )]
    let weigh =
        |share: f64| (f64::from(verdict.score_milli.unwrap_or(1000)) * share.clamp(0.0, 1.0)).round() as u32;
    let score_milli = share.map(weigh);
    CheckVerdict {
        score_milli,
        ..verdict
    }
}

/// Collects violations up to [`VIOLATIONS_MAX`], and counts the rest.
#[derive(Default)]
struct ViolationCollector {
    violations: Vec<Violation>,
    omitted: usize,
}

impl ViolationCollector {
    fn add(&mut self, reason: ReasonCode, detail: impl Into<String>) {
        if self.violations.len() < VIOLATIONS_MAX {
            let detail = detail.into();
            self.violations.push(Violation { reason, detail });
        } else {
            self.omitted += 1;
        }
    }

    /// Records a violation if `count` exceeds `max`.
    fn check_limit(&mut self, what: &str, count: usize, max: u32) {
        if count > usize::try_from(max).unwrap_or(usize::MAX) {
            self.add(
                ReasonCode::TooLong,
                format!("{what}: {count}, at most {max} are allowed"),
            );
        }
    }

    /// Checks that a claim's text is neither blank nor too long.
    fn check_claim_text(&mut self, place: &str, text: &str) {
        if text.trim().is_empty() {
            self.add(ReasonCode::ContractViolation, format!("{place} says nothing"));
        }
        if text.len() > CLAIM_BYTES_MAX {
            let detail = format!(
                "{place} has {} bytes; at most {CLAIM_BYTES_MAX} are allowed",
                text.len()
            );
            self.add(ReasonCode::TooLong, detail);
        }
    }

    fn into_verdict(mut self, claims: usize, verified: usize) -> CheckVerdict {
        if let Some(last) = self.violations.last_mut().filter(|_| self.omitted > 0) {
            last.detail = format!("{} (and {} more flaws)", last.detail, self.omitted);
        }
        let score = (verified * 1000).checked_div(claims);
        CheckVerdict {
            violations: self.violations,
            score_milli: score.map(|score| u32::try_from(score).unwrap_or(1000)),
        }
    }
}

#[cfg(test)]
mod tests;
