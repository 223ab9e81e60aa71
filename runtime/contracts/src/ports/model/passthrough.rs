//! Passthrough fields of a request to one of `OpenAI`'s APIs. They are forwarded unchanged to a provider with the same API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// An API of the model endpoint or of a provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ModelApi {
    /// Chat completions.
    Chat,
    /// Responses.
    Responses,
    /// Anthropic's Messages.
    Messages,
    /// Token counting for a Messages request.
    TokenCount,
    /// `OpenAI`'s embeddings.
    Embeddings,
}

/// The fields that have the same meaning in the Chat Completions and Responses APIs.
const COMMON: [&str; 2] = ["parallel_tool_calls", "top_p"];

const CHAT_ONLY: [&str; 11] = [
    "chat_template_kwargs",
    "frequency_penalty",
    "logit_bias",
    "min_p",
    "presence_penalty",
    "repetition_penalty",
    "response_format",
    "seed",
    "stop",
    "top_k",
    "verbosity",
];

const RESPONSES_ONLY: [&str; 2] = ["text", "truncation"];

impl ModelApi {
    /// Whether a field may be passed through. This is an allowlist, because an unknown field could raise the price or
    /// run a hosted tool.
    pub fn passes(self, field: &str) -> bool {
        match self {
            Self::Chat => COMMON.contains(&field) || CHAT_ONLY.contains(&field),
            Self::Responses => COMMON.contains(&field) || RESPONSES_ONLY.contains(&field),
            Self::Messages | Self::TokenCount | Self::Embeddings => false,
        }
    }

    /// Whether a model generates the response. False for token counts and embeddings.
    pub const fn generates(self) -> bool {
        matches!(self, Self::Chat | Self::Responses | Self::Messages)
    }
}

/// Fields of a request that are sent to the provider unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PassedFields {
    /// Top-level fields, such as `top_p`. The request is rejected if the provider's API does not support one of them.
    pub fields: Map<String, Value>,
    /// The tools that have `strict` set.
    pub strict: Vec<String>,
}

impl PassedFields {
    /// Returns the first field that would not be passed through to a provider with this API.
    pub fn lost(&self, api: Option<ModelApi>) -> Option<&str> {
        let mut names = self.fields.keys().map(String::as_str);
        names.find(|name| !api.is_some_and(|api| api.passes(name)))
    }

    /// Adds the fields to a request body. An object is merged into the body's existing object of the same name.
    pub fn add_to(&self, api: ModelApi, body: &mut Value) {
        for (name, value) in self.fields.iter().filter(|(name, _)| api.passes(name)) {
            match (&mut body[name], value) {
                (Value::Object(own), Value::Object(more)) => own.extend(more.clone()),
                (place, _) => *place = value.clone(),
            }
        }
        let tools = body.get_mut("tools").and_then(Value::as_array_mut);
        for tool in tools.into_iter().flatten() {
            let function = match api {
                ModelApi::Chat => &mut tool["function"],
                ModelApi::Responses => tool,
                _ => continue,
            };
            if self.strict.iter().any(|name| function["name"] == *name) {
                function["strict"] = true.into();
            }
        }
    }
}
