//! A request to a model as a step's record keeps it: whole once, and then what each further one adds.
//!
//! An agent with tools asks again and again, each time with the whole conversation. Kept as it stands, a loop of n steps
//! would write n conversations; kept like this it writes one. The matter of a request is not kept: it says the same as
//! the prompt, for providers that read no words.

use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::ModelName;
use crate::ports::model::{AnswerSchema, Message, ModelRequest, ModelSettings};
use crate::ports::tool::ToolSpec;

/// The body of a recorded request.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(untagged)]
pub enum KeptRequest {
    /// What it adds to an earlier one.
    Added {
        /// The body of that one.
        after: Digest,
        /// How many of its messages stand, from the first on.
        kept: usize,
        /// What follows them.
        messages: Vec<Message>,
    },
    /// All of it.
    Whole(Box<ModelRequest>),
}

#[derive(Serialize)]
struct Added<'a> {
    after: Digest,
    kept: usize,
    messages: &'a [Message],
}

#[derive(Serialize)]
struct Whole<'a> {
    model: &'a ModelName,
    system: &'a str,
    messages: &'a [Message],
    tools: &'a [ToolSpec],
    answer_schema: Option<&'a AnswerSchema>,
    answer_tokens_max: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<&'a ModelSettings>,
}

impl KeptRequest {
    /// The JSON that is kept of a request; `before` is the request before it with its own body's address.
    pub fn body(
        request: &ModelRequest,
        before: Option<(Digest, &ModelRequest)>,
    ) -> Result<Vec<u8>, serde_json::Error> {
        if let Some((after, before)) = before.filter(|(_, before)| differs_in_messages_only(request, before))
        {
            let pairs = request.messages.iter().zip(&before.messages);
            let kept = pairs.take_while(|(now, then)| now == then).count();
            return serde_json::to_vec(&Added {
                after,
                kept,
                messages: &request.messages[kept..],
            });
        }
        serde_json::to_vec(&Whole {
            model: &request.model,
            system: &request.system,
            messages: &request.messages,
            tools: &request.tools,
            answer_schema: request.answer_schema.as_ref(),
            answer_tokens_max: request.answer_tokens_max,
            settings: Some(&request.settings).filter(|settings| !settings.is_empty()),
        })
    }

    /// The request behind [`Self::Added`], from the one that it adds to; nothing where that has too few messages.
    pub fn added_to(
        mut earlier: ModelRequest,
        (kept, messages): (usize, Vec<Message>),
    ) -> Option<ModelRequest> {
        if kept > earlier.messages.len() {
            return None;
        }
        earlier.messages.truncate(kept);
        earlier.messages.extend(messages);
        Some(earlier)
    }
}

fn differs_in_messages_only(one: &ModelRequest, other: &ModelRequest) -> bool {
    one.model == other.model
        && one.system == other.system
        && one.tools == other.tools
        && one.answer_schema == other.answer_schema
        && one.answer_tokens_max == other.answer_tokens_max
        && one.settings == other.settings
}

#[cfg(test)]
mod tests;
