//! The size limits of a brief, from the job's params.

use anthill_contracts::job::spec::JobSpec;
use serde::Serialize;
use serde_json::Value;

/// The size limits of a brief. The bundle's contract `params` defines the allowed values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct BriefLimits {
    pub sections_max: u32,
    /// Maximum number of claims across all sections.
    pub claims_max: u32,
    pub claims_per_document_max: u32,
    /// Maximum number of words across all claims.
    pub words_max: u32,
}

impl BriefLimits {
    /// Reads the limits from a job's params, with defaults for missing ones.
    pub fn from_spec(spec: &JobSpec) -> Self {
        let params = spec.all_params();
        let default = Self::default();
        let limit = |name: &str, default: u32| {
            let limit = params.get(name).and_then(Value::as_u64);
            limit
                .and_then(|limit| u32::try_from(limit).ok())
                .unwrap_or(default)
        };
        Self {
            sections_max: limit("sections_max", default.sections_max),
            claims_max: limit("claims_max", default.claims_max),
            claims_per_document_max: limit("claims_per_document_max", default.claims_per_document_max),
            words_max: limit("words_max", default.words_max),
        }
    }
}

impl Default for BriefLimits {
    fn default() -> Self {
        Self {
            sections_max: 8,
            claims_max: 24,
            claims_per_document_max: 4,
            words_max: 1200,
        }
    }
}
