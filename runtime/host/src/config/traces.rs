//! `[telemetry.traces]`: the collector that receives the spans of jobs, tasks and steps.
//!
//! The standard OpenTelemetry variables override the file; see [`variables`]. Headers usually contain the collector's
//! API key, so they are read only from the environment.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::trace::{TRACEPARENT_VARIABLE, TraceParent};
use reqwest::Url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::key_from_environment;

mod variables;

use variables::{Destination, OtelVariables};
pub use variables::{ExportOptions, Sampler};

/// The path of the traces endpoint, relative to a collector's base URL.
const PATH: &str = "/v1/traces";

/// Destination and content of exported traces.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TracesConfig {
    /// URL of an OTLP/HTTP collector, such as `http://127.0.0.1:4318`. Off by default. Since 0.1.
    pub endpoint: Option<String>,
    /// Whether traces include prompts, responses and the problems found in them. Since 0.1.
    pub content: bool,
    /// Settings that only the environment provides.
    #[serde(skip)]
    pub options: ExportOptions,
}

impl TracesConfig {
    /// Applies this process's environment variables.
    pub(super) fn apply_environment(&mut self) {
        self.apply(&key_from_environment);
    }

    fn apply(&mut self, lookup: &dyn Fn(&str) -> Option<String>) {
        let mut variables = OtelVariables::new(lookup);
        let destination = variables.destination(self.endpoint.as_deref());
        let is_exact = matches!(destination, Destination::Exact(_));
        self.endpoint = match destination {
            Destination::Base(endpoint) | Destination::Exact(endpoint) => Some(endpoint),
            Destination::Off => None,
        };
        if self.endpoint.is_some() {
            self.options = variables.options();
        }
        self.options.is_exact_url = is_exact;
        self.options.warnings = variables.into_warnings();
    }

    /// Returns the URL that traces are sent to, or `None` if they are off.
    pub fn url(&self) -> Result<Option<Url>, UserError> {
        let Some(endpoint) = &self.endpoint else {
            return Ok(None);
        };
        let mut url = variables::http_url(endpoint).ok_or_else(|| {
            // Omit the address from the message, because it may contain a password.
            let message =
                "invalid `telemetry.traces.endpoint`: expected a collector such as `http://127.0.0.1:4318`";
            UserError::new(&codes::SPEC_VALUE, message)
        })?;
        if !self.options.is_exact_url {
            // Many guides give the full URL although the standard expects a base URL.
            let base = url.path().trim_end_matches('/');
            url.set_path(&format!("{}{PATH}", base.strip_suffix(PATH).unwrap_or(base)));
        }
        Ok(Some(url))
    }
}

/// Returns this process's parent span, if the environment specifies one in W3C Trace Context format.
pub fn traceparent() -> Option<TraceParent> {
    key_from_environment(TRACEPARENT_VARIABLE)?.parse().ok()
}

#[cfg(test)]
mod tests;
