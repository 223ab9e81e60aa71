//! Warnings: problems with a model call that do not fail it, but that a person should know about.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::ModelName;

/// A problem with a model call that did not fail it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ModelWarning {
    /// The server reported far fewer tokens than the prompt must contain.
    PromptTruncated {
        /// The model.
        model: ModelName,
    },
    /// The model or its protocol does not accept a setting, so the request was sent without it.
    SettingDropped {
        /// The model.
        model: ModelName,
        /// The setting.
        setting: String,
    },
    /// A task used the fallback of an unavailable model.
    FellBack {
        /// The unavailable model.
        from: ModelName,
        /// Its fallback.
        to: ModelName,
    },
    /// A response was truncated by an output limit that the budget had lowered.
    LoweredLimitReached {
        /// The model.
        model: ModelName,
    },
    /// The model has no price, so its calls were recorded without a cost in dollars.
    Unpriced {
        /// The model.
        model: ModelName,
    },
}

impl fmt::Display for ModelWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PromptTruncated { model } => write!(
                f,
                "`{model}` counted far fewer tokens than were sent, so its server probably truncated the prompt; \
                 raise the server's context size (Ollama: OLLAMA_CONTEXT_LENGTH), or lower `work.chunk_bytes` \
                 and `work.context_tokens_max`"
            ),
            Self::SettingDropped { model, setting } => {
                write!(
                    f,
                    "`{model}` does not accept `{setting}`, so requests were sent without it"
                )
            }
            Self::FellBack { from, to } => {
                write!(f, "`{from}` was unavailable, so tasks used `{to}` instead")
            }
            Self::LoweredLimitReached { model } => write!(
                f,
                "a response of `{model}` was truncated because the budget had lowered its output limit; the task \
                 continues only with the full limit"
            ),
            Self::Unpriced { model } => write!(
                f,
                "`{model}` has no price, so its cost in dollars is not counted; add it under [models.prices]"
            ),
        }
    }
}
