//! Finds the earlier responses that a request refers to, and restores their reasoning in the request to the provider.
//!
//! A lookup key is the hash of an id. A step records the keys of its response, and a tenant can find only the
//! keys of its own jobs.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{Delivery, ModelApi, ModelReply, RawRequest, ResolvedRequestData};
use anthill_contracts::ports::tool::{ToolCall, canonical_json};
use serde_json::Value;

use crate::json::{Object, Raw};

/// A reference from one item of a request to an item of an earlier response.
pub struct Reference {
    /// The id of the referenced item.
    pub id: String,
    /// Whether the request is still valid without the item, which is the case for reasoning.
    pub is_optional: bool,
}

/// Returns the key of a response or an item.
pub fn id_key(id: &str) -> Digest {
    Digest::of_parts([b"response".as_slice(), id.as_bytes()])
}

/// Returns the lookup key of a tool call. The key includes the arguments, because some servers number their calls from 0.
pub fn tool_call_key(id: &str, tool: &str, arguments: &Value) -> Digest {
    Digest::of_parts([
        b"call".as_slice(),
        id.as_bytes(),
        tool.as_bytes(),
        canonical_json(arguments).as_bytes(),
    ])
}

/// Parses a call's arguments as a JSON object, or else returns the text as a string.
pub fn parse_arguments(text: &str) -> Value {
    let object = serde_json::from_str(text).ok().filter(Value::is_object);
    object.unwrap_or_else(|| text.into())
}

/// Returns the lookup keys for the ids of a reply and of its output items. Empty except in the Responses protocol.
pub fn reply_keys(request: &RawRequest, reply: &ModelReply) -> Vec<Digest> {
    let mut names = Vec::new();
    if let Some(raw) = reply
        .raw
        .as_ref()
        .filter(|raw| request.api == ModelApi::Responses && raw.refusal.is_none())
    {
        let response = Object::parse(&raw.body);
        let ids = response
            .list("output")
            .into_iter()
            .chain([response])
            .map(|holder| holder.text("id"));
        names.extend(ids.filter(|id| !id.is_empty()).map(|id| id_key(&id)));
    }
    names.sort();
    names.dedup();
    names
}

/// Returns the id of the response that a request continues.
pub fn previous_response(request: &RawRequest) -> Option<String> {
    let fields = (request.api == ModelApi::Responses).then(|| Object::parse(&request.fields))?;
    fields
        .read::<Option<String>>("previous_response_id")
        .filter(|id| !id.is_empty())
}

/// Returns the request with its references replaced by the items they refer to, or `None` if it has no resolved
/// references.
pub fn with_references_inlined(request: &RawRequest) -> Option<RawRequest> {
    let items = request.resolved.items.clone()?;
    let mut fields = Object::parse(&request.fields);
    fields.remove("previous_response_id");
    fields.remove("input");
    Some(RawRequest {
        api: request.api,
        fields: fields.to_string(),
        items,
        betas: request.betas.clone(),
        delivery: Delivery::default(),
        resolved: ResolvedRequestData::default(),
    })
}

/// Returns the items of a recorded response, each with its id.
pub fn output_items(reply: &ModelReply) -> Vec<(String, String)> {
    let response = Object::parse(reply.raw.as_ref().map_or("", |raw| &raw.body));
    let items = response.read::<Vec<Raw>>("output").into_iter();
    items
        .map(|item| (Object::parse(item.get()).text("id"), item.get().to_owned()))
        .collect()
}

/// Parses an item of a Responses request as a reference. Returns `None` if the item has content of its own.
pub fn parse_reference(item: &str) -> Option<Reference> {
    let item = Object::parse(item);
    let id = item.read::<Option<String>>("id")?;
    let is_optional = match item.text("type").as_str() {
        "item_reference" => false,
        "" if item.get("role").is_none() => false,
        "reasoning" if item.text("encrypted_content").is_empty() && item.list("content").is_empty() => true,
        _ => return None,
    };
    Some(Reference { id, is_optional })
}

/// Returns the key of the first tool call in an item.
pub(crate) fn first_call_key(api: ModelApi, item: &Object) -> Option<Digest> {
    first_call(api, item).map(|call| tool_call_key(&call.call, &call.tool, &call.args))
}

pub(crate) fn first_call(api: ModelApi, item: &Object) -> Option<ToolCall> {
    let (id, call) = match api {
        ModelApi::Chat => {
            let call = item.list("tool_calls").into_iter().next()?;
            (
                call.text("id"),
                call.object("function").with_overrides(&call.object("custom")),
            )
        }
        ModelApi::Responses => (item.get("name").map(|_| item.text("call_id"))?, item.clone()),
        _ => {
            let blocks = (item.text("role") == "assistant").then(|| item.list("content"))?;
            let call = blocks
                .into_iter()
                .find(|block| block.text("type") == "tool_use")?;
            return Some(ToolCall {
                call: call.text("id"),
                tool: call.text("name"),
                args: call.read("input"),
            });
        }
    };
    let text = call.text("arguments") + &call.text("input");
    Some(ToolCall {
        call: id,
        tool: call.text("name"),
        args: parse_arguments(&text),
    })
}

fn has_reasoning(item: &Object) -> bool {
    let is_signed = |block: &Object| ["thinking", "redacted_thinking"].contains(&block.text("type").as_str());
    item.text("type") == "reasoning"
        || item.text("role") == "assistant" && item.list("content").iter().any(is_signed)
}

/// Whether the client sends the model's reasoning back itself, so that none has to be looked up.
pub fn returns_reasoning(request: &RawRequest) -> bool {
    request
        .conversation()
        .iter()
        .any(|item| has_reasoning(&Object::parse(item)))
}

/// Restores recorded reasoning into the items for the provider, and returns whether there was any.
pub(crate) fn restore_reasoning(
    api: ModelApi,
    items: &mut Vec<Object>,
    mut states: BTreeMap<Digest, &Value>,
) -> bool {
    let count = states.len();
    let mut place = items.len();
    while place > 0 {
        place -= 1;
        // Each state is used only once, or else a small request could repeat a large state without limit.
        let Some(state) = first_call_key(api, &items[place]).and_then(|name| states.remove(&name)) else {
            continue;
        };
        let blocks = |kinds: &[&str]| -> Vec<Object> {
            let all = state.as_array().into_iter().flatten();
            let own = all.filter(|block| kinds.iter().any(|kind| block["type"] == *kind));
            own.map(|block| Object::parse(&block.to_string())).collect()
        };
        let item = &mut items[place];
        match api {
            ModelApi::Chat => {
                let filled =
                    |own: &Object, kept: &Value| Object::parse(&kept.to_string()).with_overrides(own);
                let calls = item.list("tool_calls");
                let calls = calls
                    .iter()
                    .enumerate()
                    .map(|(index, call)| filled(call, &state["calls"][index]));
                *item = filled(item, &state["message"]).with("tool_calls", &calls.collect::<Vec<_>>());
            }
            ModelApi::Responses => {
                while place > 0 && items[place - 1].text("role") == "assistant" {
                    place -= 1;
                }
                items.splice(place..place, blocks(&["reasoning"]));
            }
            _ => item.set(
                "content",
                &[blocks(&["thinking", "redacted_thinking"]), item.list("content")].concat(),
            ),
        }
    }
    states.len() < count
}
