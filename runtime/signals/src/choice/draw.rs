//! Deterministic sampling from posteriors: the same task, knowledge and signal give the same sample on every replay.
//!
//! A signal is chosen with the probability that it is the best (Thompson 1933), so uncertain signals are explored
//! without reserving a share of tasks. Randomness comes from a hash of the task's content, the knowledge and the
//! signal, not from a stateful generator. The same job on the same knowledge thus makes the same choices in any task
//! order, and different tasks sample independently. The task's ID is not hashed, because it differs on every run and
//! results would not be reproducible. With a constant seed, every job would try the same signals.
//!
//! Exact Thompson sampling explores too much: it ignores the remaining value of information, and nodes that decide
//! before they receive each other's results all try the same signals. So samples come from a narrowed posterior
//! (posterior reshaping, Chapelle and Li 2011); see [`PosteriorReshaping`]. The posterior itself is not narrowed, because it would
//! then overstate the certainty that a signal is harmful.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{SignalId, TaskId};
use anthill_contracts::knowledge::signal::FactOrigin;

use crate::beliefs::posterior::Posterior;
use crate::beliefs::view::EvidenceReader;
use crate::facts::fact::ScopeId;
use crate::facts::fixed;

/// The floor on the factor that narrows the sampling distribution, however many runs other origins have in
/// flight.
const WIDTH_FACTOR_MIN: f64 = 0.2;

/// Minimum decayed runs of an origin in a scope, in Q16.16, for it to count as active there.
const ACTIVE_RUNS: i64 = fixed::ONE / 2;

/// A posterior counts as borrowing evidence from other scopes if its precision is more than this many times the precision
/// that the prior and the scope's own runs explain.
const BORROWING_TOLERANCE: f64 = 1.0 + 1e-6;

/// The seed for the samples of one agent in one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SamplingSeed([u8; 16]);

impl SamplingSeed {
    /// Derives the seed from the digests of the task and of the knowledge, so that neither alone determines a sample.
    pub fn from_digests(seed: &Digest, known: Option<&Digest>) -> Self {
        let known = known.map_or(&[][..], |known| known.as_bytes());
        let hashed = Digest::of_parts([b"lot v1".as_slice(), seed.as_bytes(), known]);
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&hashed.as_bytes()[..16]);
        Self(bytes)
    }

    /// Returns the seed's bytes, for callers that hash them with inputs other than a signal ID.
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

/// Derives the sampling seed from a task's ID, for a task that has no content to derive it from.
impl From<TaskId> for SamplingSeed {
    fn from(task: TaskId) -> Self {
        Self(*task.as_bytes())
    }
}

/// The narrowing that is applied to a posterior before sampling.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PosteriorReshaping {
    prior_precision: f64,
    /// The weight of each of the scope's own runs.
    run_weight: f64,
    /// The factor by which the standard deviation is multiplied.
    width_factor: f64,
}

impl PosteriorReshaping {
    /// Computes the narrowing for a scope. Samples get narrower if there is little evidence compared with the runs that
    /// other origins may have in flight, because those origins explore too and will share their results. An origin that
    /// works alone samples at full width.
    pub fn for_scope(reader: &EvidenceReader<'_>, scope: ScopeId) -> Self {
        let params = reader.context.params;
        let mut others = 0.0;
        let mut runs = 0.0;
        for (origin, cell) in reader.replica.scope_cells(scope) {
            let here = i64::from(cell.slow_at(reader.context.now, params).n);
            if here >= ACTIVE_RUNS && reader.context.view.is_trusted(*origin) {
                runs += fixed::to_f64(here);
                others += f64::from(u8::from(!is_own(*origin, reader)));
            }
        }
        // After a drift the scope's run count still includes the outdated runs, so count only the signals'
        // current evidence.
        if !reader.context.view.is_stable(scope) {
            let signals = reader.context.view.signals(scope);
            let of_today: f64 = signals.map(|signal| reader.slow_evidence(signal, scope).n).sum();
            runs = of_today.min(runs);
        }
        let unheard = others * params.draw_unheard_runs;
        let known = (runs + 1.0) / (runs + 1.0 + unheard);
        Self {
            prior_precision: params.prior_sd.powi(2).recip(),
            run_weight: params.draw_runs_weight,
            width_factor: WIDTH_FACTOR_MIN + (1.0 - WIDTH_FACTOR_MIN) * known,
        }
    }

    /// Returns the posterior to sample from. The mean is unchanged. The standard deviation is recomputed with the scope's
    /// own runs weighted by `run_weight`, and is then multiplied by `width_factor`.
    ///
    /// Evidence borrowed from other scopes may be wrong for this one, so it must not stop exploration. It gets no extra
    /// weight, and `width_factor` is skipped for a posterior that includes such evidence.
    #[must_use]
    pub fn reshaped(self, posterior: Posterior) -> Posterior {
        let precision = posterior.sd.powi(2).recip();
        let leans = precision > (self.prior_precision + posterior.data_precision) * BORROWING_TOLERANCE;
        let breadth = if leans { 1.0 } else { self.width_factor };
        Posterior {
            sd: breadth / (precision + (self.run_weight - 1.0) * posterior.data_precision).sqrt(),
            ..posterior
        }
    }
}

fn is_own(origin: FactOrigin, reader: &EvidenceReader<'_>) -> bool {
    origin == reader.context.view.origin()
}

/// Samples from a normal posterior.
pub fn sample_normal(lot: impl Into<SamplingSeed>, signal: SignalId, posterior: &Posterior) -> f64 {
    posterior.mean + posterior.sd * standard_normal(lot, signal)
}

/// Returns a standard normal sample that is determined by the seed and the signal (Box and Muller 1958).
pub fn standard_normal(lot: impl Into<SamplingSeed>, signal: SignalId) -> f64 {
    let [first, second] = uniform_pair(*b"draw", lot.into(), signal);
    (-2.0 * first.ln()).sqrt() * (std::f64::consts::TAU * second).cos()
}

/// Returns a uniform sample in (0, 1] that is determined by the purpose, the seed and the signal.
pub fn sample_uniform(purpose: [u8; 4], lot: impl Into<SamplingSeed>, signal: SignalId) -> f64 {
    uniform_pair(purpose, lot.into(), signal)[0]
}

/// Samples mutually exclusive actions, and returns the index and value of the largest sample. Returns `None` if there
/// are no actions.
pub fn largest_sample(
    lot: impl Into<SamplingSeed>,
    actions: impl IntoIterator<Item = (SignalId, Posterior)>,
) -> Option<(usize, f64)> {
    let lot = lot.into();
    actions
        .into_iter()
        .map(|(signal, posterior)| sample_normal(lot, signal, &posterior))
        .enumerate()
        .max_by(|(_, left), (_, right)| left.total_cmp(right))
}

/// Returns two independent uniform samples in (0, 1].
fn uniform_pair(purpose: [u8; 4], lot: SamplingSeed, signal: SignalId) -> [f64; 2] {
    let mut input = [0; 36];
    input[..4].copy_from_slice(&purpose);
    input[4..20].copy_from_slice(lot.as_bytes());
    input[20..].copy_from_slice(signal.as_bytes());
    let mut hashed = [[0; 8]; 2];
    let mut output = blake3::Hasher::new().update(&input).finalize_xof();
    for bytes in &mut hashed {
        output.fill(bytes);
    }
    hashed.map(|bytes| {
        // 53 bits fit an f64 exactly. Adding one excludes zero, whose logarithm is infinite.
        let bits = u64::from_le_bytes(bytes) >> 11;
        (bits + 1) as f64 / (1_u64 << 53) as f64
    })
}

/// Hashes `parts` to a uniform sample in [0, 1).
pub fn hash_uniform(parts: &[&[u8]]) -> f64 {
    let mut hasher = blake3::Hasher::new_derive_key("anthill 2026 chance");
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    let mut bytes = [0; 8];
    hasher.finalize_xof().fill(&mut bytes);
    (u64::from_le_bytes(bytes) >> 11) as f64 / (1_u64 << 53) as f64
}

#[cfg(test)]
mod tests;
