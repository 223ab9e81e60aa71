//! The keys under which a response's reasoning is stored, so that it is restored only in the conversation that produced
//! it.
//!
//! A key covers the end user and the response's first tool call. That is enough if the call's ID is random,
//! because only the client that received the response knows it. For servers with sequential IDs, the key also
//! covers all of the model's input.

use std::collections::BTreeSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{ModelReply, RawRequest};
use anthill_contracts::ports::tool::ToolCall;
use serde_json::Value;

use crate::json::Object;
use crate::references::{first_call, tool_call_key};
use crate::request::{client_items, end_users};

/// Fields that clients move or rewrite between the requests of one conversation.
const UNSTABLE_FIELDS: [&str; 5] = ["cache_control", "prompt_cache_breakpoint", "type", "id", "status"];

/// Returns the key of a reply's reasoning, if it has any.
pub fn reply_key(request: &RawRequest, reply: &ModelReply) -> Option<Digest> {
    let call = reply.tool_calls.first().filter(|_| reply.state.is_some())?;
    Some(ReasoningKeys::new(request).key(call, usize::MAX))
}

/// Returns the first tool call of each item that has one, with the item's position, newest first.
pub fn turns_with_calls(request: &RawRequest) -> impl Iterator<Item = (usize, ToolCall)> + Send {
    let items = request
        .conversation()
        .iter()
        .enumerate()
        .rev()
        .filter(|_| request.api.generates());
    items.filter_map(|(position, item)| Some((position, first_call(request.api, &Object::parse(item))?)))
}

/// Computes the keys under which the reasoning of each model turn in a request is stored.
pub struct ReasoningKeys<'a> {
    request: &'a RawRequest,
    /// For each position, the hash of the conversation before it, excluding any model output that directly precedes it.
    prefixes: Option<Vec<Digest>>,
}

impl<'a> ReasoningKeys<'a> {
    pub const fn new(request: &'a RawRequest) -> Self {
        Self {
            request,
            prefixes: None,
        }
    }

    /// Returns the key of the tool call at `position` in the conversation. A position past the end denotes the new response.
    pub fn key(&mut self, call: &ToolCall, position: usize) -> Digest {
        let mut key = tool_call_key(&call.call, &call.tool, &call.args);
        for user in end_users(self.request) {
            key = extend_hash(key, user.as_bytes());
        }
        if has_random_id(call) {
            return key;
        }
        let prefixes = self.prefixes.get_or_insert_with(|| prefix_hashes(self.request));
        extend_hash(key, prefixes[position.min(prefixes.len() - 1)].as_bytes())
    }
}

/// Whether a call's ID looks random enough that no other conversation can have it.
pub fn has_random_id(call: &ToolCall) -> bool {
    let id = call.call.replace(&call.tool, "");
    let mut words = id.split(|letter: char| !letter.is_ascii_alphanumeric());
    words.any(|word| word.len() >= 16 && word.bytes().collect::<BTreeSet<_>>().len() >= 6)
}

fn prefix_hashes(request: &RawRequest) -> Vec<Digest> {
    let fields = Object::parse(&request.fields);
    let mut hash = ["system", "instructions"]
        .into_iter()
        .fold(Digest::of(&[]), |hash, name| {
            hash_values(hash, &fields.read(name))
        });
    let mut prefixes = vec![hash];
    for text in request
        .resolved
        .items
        .clone()
        .unwrap_or_else(|| client_items(request))
    {
        let item = serde_json::from_str(&text).unwrap_or(Value::String(text));
        // Hash only the content of a system message, so that the hash is the same in every protocol.
        hash = hash_values(
            hash,
            if item["role"] == "system" {
                &item["content"]
            } else {
                &item
            },
        );
        let is_output = item["role"] == "assistant"
            || item["type"]
                .as_str()
                .is_some_and(|kind| kind == "reasoning" || kind.ends_with("_call"));
        prefixes.push(if is_output {
            prefixes[prefixes.len() - 1]
        } else {
            hash
        });
    }
    prefixes
}

/// Adds only the leaf values to a hash, so that a string and a list with one text part hash the same.
fn hash_values(hash: Digest, value: &Value) -> Digest {
    match value {
        Value::Null => hash,
        Value::Array(items) => items.iter().fold(hash, hash_values),
        Value::Object(fields) => fields
            .iter()
            .filter(|(name, _)| !UNSTABLE_FIELDS.contains(&name.as_str()))
            .fold(hash, |hash, (_, field)| hash_values(hash, field)),
        scalar => extend_hash(hash, scalar.to_string().as_bytes()),
    }
}

fn extend_hash(hash: Digest, bytes: &[u8]) -> Digest {
    Digest::of_parts([hash.as_bytes().as_slice(), bytes])
}
