//! Why there is no answer: each kind of trouble with what the runtime does about it, and whether it concerns one request or
//! all of them. What a provider writes decides the kind in the crate `anthill-models`; no other crate reads its words.

use crate::codes::{self, Code};
use crate::fault::{Fault, UserError};
use crate::id::ModelName;

/// Failed to get an answer from a model.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ModelError {
    /// No provider or model of this name is configured.
    #[error("unknown model `{model}`; available: {known}")]
    Unknown {
        /// What was asked for.
        model: String,
        /// What there is, for people.
        known: String,
    },
    /// The provider needs a key and there is none.
    #[error(
        "the provider `{provider}` needs an API key in the environment variable {variable}, or in a UTF-8 file named by {variable}_FILE"
    )]
    KeyMissing {
        /// The provider.
        provider: String,
        /// The environment variable that is empty.
        variable: String,
    },
    /// The provider refused the key.
    #[error("the provider `{provider}` rejected the API key: {detail}")]
    KeyRefused {
        /// The provider.
        provider: String,
        /// What it said, shortened and without keys.
        detail: String,
    },
    /// The provider does not serve this account: no quota, no money, a plan or a region without the model.
    #[error("the provider `{provider}` denied access to this account: {detail}")]
    AccountRefused {
        /// The provider.
        provider: String,
        /// What it said, shortened.
        detail: String,
    },
    /// The provider does not have the model.
    #[error("the provider `{provider}` does not offer the model `{model}`: {detail}")]
    ModelMissing {
        /// The provider.
        provider: String,
        /// The model's name there.
        model: String,
        /// What it said, shortened.
        detail: String,
    },
    /// The prompt is longer than the model can take.
    #[error("the prompt is too long for the model: {detail}")]
    PromptTooLong {
        /// The provider.
        provider: String,
        /// What it said, shortened.
        detail: String,
    },
    /// A content filter of the provider does not let the request through.
    #[error("the content filter of the provider `{provider}` blocked the request: {detail}")]
    Filtered {
        /// The provider.
        provider: String,
        /// What it said, shortened.
        detail: String,
    },
    /// The provider refused this request and would refuse it again.
    #[error("the provider `{provider}` rejected the request: {detail}")]
    Refused {
        /// The provider.
        provider: String,
        /// What it said, shortened.
        detail: String,
    },
    /// All tries failed for reasons that may pass.
    #[error("the provider `{provider}` failed {}: {detail}", times(*.attempts))]
    Unavailable {
        /// The provider.
        provider: String,
        /// How often it was asked.
        attempts: u32,
        /// The last failure, shortened.
        detail: String,
    },
    /// The model is unavailable, and its fallback is to take the task over.
    #[error("`{from}` is unavailable; its fallback is `{to}`")]
    FallBack {
        /// The model.
        from: ModelName,
        /// Its fallback.
        to: ModelName,
    },
    /// The answer could not be understood as the protocol demands.
    #[error("the provider `{provider}` returned a malformed response: {detail}")]
    Malformed {
        /// The provider.
        provider: String,
        /// What was wrong, shortened.
        detail: String,
    },
}

/// How often a provider has failed, before the words of its last failure.
fn times(attempts: u32) -> String {
    match attempts {
        1 => "once".to_owned(),
        _ => format!("{attempts} times, last error"),
    }
}

impl ModelError {
    /// What the runtime does about it.
    pub const fn fault(&self) -> Fault {
        match self {
            Self::Unavailable { .. } | Self::FallBack { .. } | Self::Malformed { .. } => Fault::Transient,
            Self::Unknown { .. }
            | Self::KeyMissing { .. }
            | Self::KeyRefused { .. }
            | Self::AccountRefused { .. }
            | Self::ModelMissing { .. }
            | Self::PromptTooLong { .. }
            | Self::Filtered { .. }
            | Self::Refused { .. } => Fault::Refused,
        }
    }

    /// Whether every other request would meet the same: then the job waits for a person instead of failing task by task.
    pub const fn concerns_all(&self) -> bool {
        !matches!(
            self,
            Self::Refused { .. } | Self::PromptTooLong { .. } | Self::Filtered { .. } | Self::FallBack { .. }
        )
    }

    /// The stable code.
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
