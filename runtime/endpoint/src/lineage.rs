//! Lookup keys by which a request finds the response that it continues, so that a conversation keeps its lessons.
//!
//! Chat Completions and Messages have no conversation id. A response is recognized by the signature of its reasoning,
//! by a tool call, or else by its text, together with the conversation's end user and first prompt.

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{ModelReply, RawRequest};

use crate::json::Object;
use crate::references::{call_in, name_of, name_of_call, previous_response};
use crate::request::{end_users, prompts, text_of};

fn name(request: &RawRequest, mark: &[u8]) -> Digest {
    let opening = prompts(request).next().unwrap_or_default();
    let user = end_users(request).concat();
    Digest::of_parts([b"lessons".as_slice(), user.as_bytes(), opening.as_bytes(), mark])
}

/// Strips all whitespace, because clients join and trim the parts of a text differently.
fn without_spaces(text: &str) -> String {
    text.split_whitespace().collect()
}

/// Returns the keys under which a reply is recorded, if its request has lessons.
pub fn names_of(request: &RawRequest, reply: &ModelReply) -> Vec<Digest> {
    if !request.delivery.is_receipt {
        return Vec::new();
    }
    let blocks = reply
        .state
        .iter()
        .filter_map(|state| state.value.as_array())
        .flatten();
    let signature = blocks.filter_map(|block| block["signature"].as_str()).take(1);
    let calls = reply
        .tool_calls
        .iter()
        .map(|call| name_of_call(&call.call, &call.tool, &call.args));
    let texts = signature
        .map(str::to_owned)
        .chain(reply.tool_calls.is_empty().then(|| without_spaces(&reply.text)));
    let texts = texts.map(|text| name(request, text.as_bytes()));
    texts
        .chain(calls.map(|call| name(request, call.as_bytes())))
        .collect()
}

/// Returns the key of the latest response that a request repeats or refers to.
pub fn continued(request: &RawRequest) -> Option<Digest> {
    if let Some(id) = previous_response(request) {
        return Some(name_of(&id));
    }
    request.items.iter().rev().find_map(|item| {
        let item = Object::of(item);
        let is_reply = item.text("role") == "assistant";
        let mut signatures = item
            .list("content")
            .into_iter()
            .map(|block| block.text("signature"));
        if let Some(signature) = signatures.find(|signature| is_reply && !signature.is_empty()) {
            return Some(name(request, signature.as_bytes()));
        }
        match call_in(request.api, &item) {
            Some(call) => Some(name(request, call.as_bytes())),
            None => is_reply.then(|| name(request, without_spaces(&text_of(&item)).as_bytes())),
        }
    })
}
