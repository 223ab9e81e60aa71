//! `[knowledge]`: how many signals an agent is shown, how new signals are tested, and how fast evidence decays.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::{BudgetLimits, Millis};
use anthill_contracts::knowledge::recall::{SIGNAL_TOKENS_SHOWN_MAX, SIGNALS_SHOWN_MAX};
use anthill_contracts::knowledge::signal::GuardMode;
use anthill_models::EmbeddingsConfig;
use anthill_signals::facts::redact::MaskPattern;
use anthill_signals::params::Params;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Minimum half-life of evidence.
const HALF_LIFE_MS_MIN: u64 = 60_000;

/// Minimum retention period of receipts. It is a day because a job may wait overnight for a person, and nothing is learned
/// from an agent run whose receipt has expired.
const RECEIPT_RETENTION_MS_MIN: u64 = 24 * 60 * 60 * 1000;

/// Settings for learning and using knowledge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct KnowledgeConfig {
    /// Maximum total tokens of the signals shown to one agent run. Since 0.1.
    pub tokens_max: u32,
    /// Maximum number of signals shown to one agent run. Since 0.1.
    pub slots_max: u32,
    /// Time after which evidence has half its weight. Since 0.1.
    pub half_life: Millis,
    /// Retention period of receipts, which record the signals shown to each run. Since 0.1.
    pub keep_receipts: Millis,
    /// Maximum number of unreported receipts of one API key; the oldest expire first. Since 0.1.
    pub open_receipts_max: usize,
    /// Fraction of slots given to signals that have rarely been shown. Since 0.1.
    pub probation_share: f64,
    /// Fraction of selected signals that are withheld to measure their effect. Since 0.1.
    pub audit_share: f64,
    /// Fraction of runs in the control group, which gets no signals, to measure the effect of the knowledge. Since 0.1.
    pub control_share: f64,
    /// Whether to use the shipped measurements of the built-in strategies, as a prior of limited weight. Since 0.1.
    pub shipped: bool,
    /// Tenant groups whose shared signals this node uses. Since 0.1.
    pub groups: Vec<u32>,
    /// Regular expressions for text that is masked in learned lessons and stored tasks, such as customer numbers. Since 0.1.
    pub mask: Vec<String>,
    /// Strongest action that a learned guard may take on a tool call. Since 0.1.
    pub guards: GuardMode,
    /// Embedding model, used to find signals with similar meaning but different wording. Signals and task texts are
    /// sent to its provider, if it has one. None by default. Since 0.1.
    pub embeddings: Option<EmbeddingsConfig>,
    /// Enables jobs that write lessons from reported outcomes and merge near-duplicate lessons. Off by default. Since 0.1.
    pub reflection: Option<ReflectionConfig>,
}

/// Settings of the jobs that write lessons.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReflectionConfig {
    /// The model. It receives redacted excerpts of tasks, attempts, transcripts and lessons. Since 0.1.
    pub model: ModelName,
    /// The budget of each job. `tokens_out` defaults to 4000 and `steps` to 2: one answer, and one that a crash loses. Since 0.1.
    #[serde(default)]
    pub budget: BudgetLimits,
    /// Maximum number of jobs per hour, for each tenant on each node. Since 0.1.
    #[serde(default = "jobs_per_hour")]
    pub jobs_per_hour: usize,
    /// Time between two rounds of consolidation. Since 0.1.
    #[serde(default = "consolidate_every")]
    pub consolidate_every: Millis,
}

const fn jobs_per_hour() -> usize {
    60
}

const fn consolidate_every() -> Millis {
    Millis(60 * 60 * 1000)
}

impl ReflectionConfig {
    const ANSWER_TOKENS: u64 = 2000;

    /// Returns the budget of each job, with defaults applied.
    pub fn budget(&self) -> BudgetLimits {
        BudgetLimits {
            tokens_out: self.budget.tokens_out.or(Some(2 * Self::ANSWER_TOKENS)),
            steps: self.budget.steps.or(Some(2)),
            ..self.budget
        }
    }

    /// Returns the output limit of a job's model call, which is what a lost call is charged.
    pub fn answer_tokens_max(&self) -> u64 {
        self.budget.tokens_out.unwrap_or(Self::ANSWER_TOKENS)
    }
}

impl Default for KnowledgeConfig {
    fn default() -> Self {
        let params = Params::default();
        Self {
            tokens_max: params.tokens_max,
            slots_max: params.slots_max,
            half_life: Millis(params.slow_half_life_ms),
            keep_receipts: Millis(30 * RECEIPT_RETENTION_MS_MIN),
            open_receipts_max: params.open_receipts_max,
            probation_share: params.probation_share,
            audit_share: params.audit_share,
            control_share: params.control_share,
            shipped: true,
            groups: Vec::new(),
            mask: Vec::new(),
            guards: GuardMode::default(),
            embeddings: None,
            reflection: None,
        }
    }
}

impl KnowledgeConfig {
    /// Rejects out-of-range and inconsistent values.
    pub(super) fn check(&self) -> Result<(), UserError> {
        let refused = |message: String| Err(UserError::new(&codes::SPEC_VALUE, message));
        if self.slots_max > SIGNALS_SHOWN_MAX {
            return refused(format!(
                "`knowledge.slots_max` must be at most {SIGNALS_SHOWN_MAX}"
            ));
        }
        if self.tokens_max > SIGNAL_TOKENS_SHOWN_MAX {
            return refused(format!(
                "`knowledge.tokens_max` must be at most {SIGNAL_TOKENS_SHOWN_MAX}"
            ));
        }
        if self.half_life.0 < HALF_LIFE_MS_MIN {
            return refused("`knowledge.half_life` must be at least a minute".to_owned());
        }
        if self.keep_receipts.0 < RECEIPT_RETENTION_MS_MIN {
            return refused("`knowledge.keep_receipts` must be at least a day".to_owned());
        }
        if self.open_receipts_max == 0 {
            return refused("`knowledge.open_receipts_max` must be at least 1".to_owned());
        }
        if self
            .reflection
            .as_ref()
            .is_some_and(|jobs| jobs.consolidate_every.0 < 1000)
        {
            return refused("`knowledge.reflection.consolidate_every` must be at least a second".to_owned());
        }
        for (name, share) in [
            ("probation_share", self.probation_share),
            ("audit_share", self.audit_share),
            ("control_share", self.control_share),
        ] {
            if !(0.0..=0.5).contains(&share) {
                return refused(format!("`knowledge.{name}` must be from 0 to 0.5"));
            }
        }
        let similarity_min = self.embeddings.as_ref().and_then(|made| made.similarity_min);
        if similarity_min.is_some_and(|least| !(0.0..=1.0).contains(&least)) {
            return refused("`knowledge.embeddings.similarity_min` must be from 0 to 1".to_owned());
        }
        if let Some(embeddings) = &self.embeddings
            && embeddings.provider.is_none()
            && embeddings.dimensions.is_some()
        {
            return refused(
                "`knowledge.embeddings.dimensions` needs a `provider`; omit it for a static model".to_owned(),
            );
        }
        self.compile_masks().map(drop)
    }

    /// Compiles `mask`.
    pub(crate) fn compile_masks(&self) -> Result<Vec<MaskPattern>, UserError> {
        let compile = |pattern: &String| {
            MaskPattern::new(pattern).map_err(|why| {
                UserError::new(
                    &codes::SPEC_VALUE,
                    format!("invalid `knowledge.mask` `{pattern}`: {why}"),
                )
            })
        };
        self.mask.iter().map(compile).collect()
    }

    /// Returns the knowledge layer's default parameters, overridden by these settings.
    pub fn params(&self) -> Params {
        let default = Params::default();
        Params {
            tokens_max: self.tokens_max,
            slots_max: self.slots_max,
            slow_half_life_ms: self.half_life.0,
            fast_half_life_ms: self.half_life.0 / (default.slow_half_life_ms / default.fast_half_life_ms),
            probation_share: self.probation_share,
            audit_share: self.audit_share,
            control_share: self.control_share,
            similarity_min: self
                .embeddings
                .as_ref()
                .and_then(|made| made.similarity_min)
                .unwrap_or(default.similarity_min),
            open_receipts_max: self.open_receipts_max,
            receipt_life_ms: self.keep_receipts.0,
            ..default
        }
    }
}

#[cfg(test)]
mod tests;
