//! `[serve.degrade]`: the thresholds for automatic degradation.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::budget::Millis;
use anthill_scheduling::degrade::DegradeRule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Thresholds for automatic degradation. Without a threshold, the daemon never degrades automatically.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DegradeConfig {
    /// Threshold for the time that an agent waits in the queue. Since 0.1.
    pub queue_age: Option<Millis>,
    /// Threshold for the fraction of model and tool calls that fail, above 0 and at most 1. Since 0.1.
    pub error_rate: Option<f64>,
    /// Time for which a threshold must be reached before the next degradation level applies. Since 0.1.
    #[serde(rename = "for")]
    pub lasting: Millis,
}

impl Default for DegradeConfig {
    fn default() -> Self {
        Self {
            queue_age: None,
            error_rate: None,
            lasting: Millis(60_000),
        }
    }
}

impl DegradeConfig {
    /// Converts the settings to a degradation rule.
    pub fn rule(&self) -> DegradeRule {
        DegradeRule {
            queue_age: self.queue_age.map(Millis::duration),
            error_rate: self.error_rate,
            lasting: self.lasting.duration(),
        }
    }

    /// Rejects thresholds that would always or never be reached.
    pub(super) fn check(&self) -> Result<(), UserError> {
        let refused = |message: String| Err(UserError::new(&codes::SPEC_VALUE, message));
        if self.queue_age == Some(Millis(0)) {
            return refused("invalid `serve.degrade.queue_age`: expected a duration above 0".to_owned());
        }
        match self.error_rate {
            Some(share) if share <= 0.0 || share > 1.0 || share.is_nan() => refused(format!(
                "invalid `serve.degrade.error_rate` {share}: expected a fraction above 0 and at most 1"
            )),
            _ => Ok(()),
        }
    }
}
