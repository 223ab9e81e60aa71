//! Lookup keys by which a request finds the response that it continues, so that a conversation keeps its lessons.
//!
//! Chat Completions and Messages have no conversation id. A key therefore combines the conversation's end user
//! and first prompt with one feature of the response: the signature of its reasoning, a tool call, or its text.

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{ModelReply, RawRequest};

use crate::json::Object;
use crate::references::{first_call_key, id_key, previous_response, tool_call_key};
use crate::request::{end_users, message_text, prompts};

fn lookup_key(request: &RawRequest, mark: &[u8]) -> Digest {
    let opening = prompts(request).next().unwrap_or_default();
    let user = end_users(request).concat();
    Digest::of_parts([b"lessons".as_slice(), user.as_bytes(), opening.as_bytes(), mark])
}

/// Strips all whitespace, because clients join and trim the parts of a text differently.
fn without_spaces(text: &str) -> String {
    text.split_whitespace().collect()
}

/// Returns the keys by which later requests can find this reply. Empty unless the request has lessons.
pub fn reply_keys(request: &RawRequest, reply: &ModelReply) -> Vec<Digest> {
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
        .map(|call| tool_call_key(&call.call, &call.tool, &call.args));
    let texts = signature
        .map(str::to_owned)
        .chain(reply.tool_calls.is_empty().then(|| without_spaces(&reply.text)));
    let texts = texts.map(|text| lookup_key(request, text.as_bytes()));
    texts
        .chain(calls.map(|call| lookup_key(request, call.as_bytes())))
        .collect()
}

/// Returns the key of the response that a request continues: the one that it names by id, or the last one in its messages.
pub fn continued_response_key(request: &RawRequest) -> Option<Digest> {
    if let Some(id) = previous_response(request) {
        return Some(id_key(&id));
    }
    request.items.iter().rev().find_map(|item| {
        let item = Object::parse(item);
        let is_reply = item.text("role") == "assistant";
        let mut signatures = item
            .list("content")
            .into_iter()
            .map(|block| block.text("signature"));
        if let Some(signature) = signatures.find(|signature| is_reply && !signature.is_empty()) {
            return Some(lookup_key(request, signature.as_bytes()));
        }
        match first_call_key(request.api, &item) {
            Some(call) => Some(lookup_key(request, call.as_bytes())),
            None => is_reply.then(|| lookup_key(request, without_spaces(&message_text(&item)).as_bytes())),
        }
    })
}
