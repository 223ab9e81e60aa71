//! Model errors. Each kind determines the runtime's reaction, and affects either one request or all of them. Only the
//! `anthill-models` crate parses providers' error messages to classify them.

use crate::codes::{self, Code};
use crate::fault::{FaultKind, UserError};
use crate::id::ModelName;

/// A failure to get a reply from a model.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ModelError {
    /// No provider or model of this name is configured.
    #[error("unknown model `{model}`; available: {known}")]
    Unknown {
        /// The requested model.
        model: String,
        /// The available models, formatted for display.
        known: String,
    },
    /// The provider requires an API key, and none is set.
    #[error(
        "the provider `{provider}` needs an API key in the environment variable {variable}, or in a UTF-8 file named by {variable}_FILE"
    )]
    KeyMissing {
        provider: String,
        /// The environment variable that is empty.
        variable: String,
    },
    /// The provider rejected the key.
    #[error("the provider `{provider}` rejected the API key: {detail}")]
    KeyRefused {
        provider: String,
        /// The provider's message, truncated and with keys redacted.
        detail: String,
    },
    /// The provider does not serve this account: its quota or credit is exhausted, or its plan or region excludes the
    /// model.
    #[error("the provider `{provider}` denied access to this account: {detail}")]
    AccountRefused {
        provider: String,
        /// The provider's message, truncated.
        detail: String,
    },
    /// The provider does not have the model.
    #[error("the provider `{provider}` does not offer the model `{model}`: {detail}")]
    ModelMissing {
        provider: String,
        /// The model's name at the provider.
        model: String,
        /// The provider's message, truncated.
        detail: String,
    },
    /// The prompt exceeds the model's context window.
    #[error("the prompt is too long for the model: {detail}")]
    PromptTooLong {
        provider: String,
        /// The provider's message, truncated.
        detail: String,
    },
    /// The provider's content filter blocked the request.
    #[error("the content filter of the provider `{provider}` blocked the request: {detail}")]
    Filtered {
        provider: String,
        /// The provider's message, truncated.
        detail: String,
    },
    /// The provider rejected this request and would reject it again.
    #[error("the provider `{provider}` rejected the request: {detail}")]
    Refused {
        provider: String,
        /// The provider's message, truncated.
        detail: String,
    },
    /// All tries failed for transient reasons.
    #[error("the provider `{provider}` failed {}: {detail}", format_attempts(*.attempts))]
    Unavailable {
        provider: String,
        /// The number of tries.
        attempts: u32,
        /// The last failure, truncated.
        detail: String,
    },
    /// The model is unavailable, and its fallback should take over the task.
    #[error("`{from}` is unavailable; its fallback is `{to}`")]
    FallBack {
        /// The unavailable model.
        from: ModelName,
        /// The fallback model.
        to: ModelName,
    },
    /// The response does not conform to the provider's protocol.
    #[error("the provider `{provider}` returned a malformed response: {detail}")]
    Malformed {
        provider: String,
        /// A description of the problem, truncated.
        detail: String,
    },
}

/// Formats the number of attempts, as the part of an error message that precedes the last error.
fn format_attempts(attempts: u32) -> String {
    match attempts {
        1 => "once".to_owned(),
        _ => format!("{attempts} times, last error"),
    }
}

impl ModelError {
    /// Returns the fault class, which determines how the runtime handles the error.
    pub const fn fault(&self) -> FaultKind {
        match self {
            Self::Unavailable { .. } | Self::FallBack { .. } | Self::Malformed { .. } => FaultKind::Transient,
            Self::Unknown { .. }
            | Self::KeyMissing { .. }
            | Self::KeyRefused { .. }
            | Self::AccountRefused { .. }
            | Self::ModelMissing { .. }
            | Self::PromptTooLong { .. }
            | Self::Filtered { .. }
            | Self::Refused { .. } => FaultKind::Refused,
        }
    }

    /// Whether every other request would fail in the same way. If so, the job waits for a person instead of failing
    /// task by task.
    pub const fn concerns_all(&self) -> bool {
        !matches!(
            self,
            Self::Refused { .. } | Self::PromptTooLong { .. } | Self::Filtered { .. } | Self::FallBack { .. }
        )
    }

    /// Returns the stable error code.
    pub const fn code(&self) -> &'static Code {
        match self {
            Self::Unknown { .. } => &codes::MODEL_UNKNOWN,
            Self::KeyMissing { .. } => &codes::KEY_MISSING,
            Self::KeyRefused { .. } => &codes::KEY_REFUSED,
            Self::AccountRefused { .. } => &codes::ACCOUNT_REFUSED,
            Self::ModelMissing { .. } => &codes::MODEL_MISSING,
            Self::PromptTooLong { .. } => &codes::PROMPT_TOO_LONG,
            Self::Filtered { .. } => &codes::MODEL_FILTERED,
            Self::Refused { .. } => &codes::MODEL_REFUSED,
            Self::Unavailable { .. } | Self::FallBack { .. } => &codes::MODEL_UNAVAILABLE,
            Self::Malformed { .. } => &codes::MODEL_MALFORMED,
        }
    }
}

impl From<ModelError> for UserError {
    fn from(error: ModelError) -> Self {
        Self::new(error.code(), &error)
    }
}
