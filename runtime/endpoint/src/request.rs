//! Splits a client's request into parts for the journal, and reassembles it.

use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroU32;

use anthill_contracts::job::protocol::LESSONS_HEADING;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::{Delivery, ModelApi, RawRequest, ResolvedRequestData};
use anthill_text::surrogate::find_lone_surrogate;
use serde_json::value::RawValue;

use crate::ClientCall;
use crate::json::{Object, ParseResult, Raw, object, parse_field, to_raw};

/// Fields that only label a request. Clients often generate new values each time, so a replay does not compare them.
const LABEL_FIELDS: [&str; 7] = [
    "client_metadata",
    "metadata",
    "prompt_cache_key",
    "prompt_cache_retention",
    "safety_identifier",
    "stream_options",
    "user",
];

/// The field names for the output limit.
const LIMIT_FIELDS: [&str; 3] = ["max_tokens", "max_completion_tokens", "max_output_tokens"];

/// Returns the field that holds the conversation.
pub(crate) const fn conversation_field(api: ModelApi) -> &'static str {
    match api {
        ModelApi::Responses | ModelApi::Embeddings => "input",
        ModelApi::Chat | ModelApi::Messages | ModelApi::TokenCount => "messages",
    }
}

pub(crate) fn read(api: ModelApi, body: &[u8], now: Timestamp) -> ParseResult<ClientCall> {
    let mut fields: Object = serde_json::from_slice(body)
        .map_err(|error| format!("invalid request body: expected a JSON object: {error}"))?;
    // Reject lone surrogates, because anthill's checks cannot parse a name or URL that contains one, but a
    // provider might accept it.
    if find_lone_surrogate(body).is_some() {
        return Err(
            "invalid request body: it has half of a surrogate pair, such as `\\ud800`; send whole characters"
                .to_owned(),
        );
    }
    let keyed = RandomState::new();
    let prefix = match api {
        ModelApi::Chat => "chatcmpl-",
        ModelApi::Responses => "resp_",
        _ => "msg_",
    };
    let mut labels = Object::default();
    for name in LABEL_FIELDS {
        if let Some(value) = fields.remove(name) {
            labels.set(name, &value);
        }
    }
    let delivery = Delivery {
        streams: fields.take("stream")?.unwrap_or(false) && api.generates(),
        streams_usage: labels.object("stream_options").read("include_usage"),
        labels: labels.to_string(),
        id: format!("{prefix}{:016x}{:016x}", keyed.hash_one(0), keyed.hash_one(1)),
        is_receipt: false,
        model: fields.take("model")?.unwrap_or_default(),
        created: now.0 / 1000,
        own_model: None,
        addressee: String::new(),
    };
    let mut limit = (!api.generates()).then_some(1);
    for name in LIMIT_FIELDS {
        limit = fields.take::<NonZeroU32>(name)?.map(u32::from).or(limit);
    }
    let items = take_items(api, &mut fields)?;
    Ok(ClientCall {
        limit,
        lessons: false,
        request: RawRequest {
            api,
            fields: fields.to_string(),
            items,
            betas: String::new(),
            delivery,
            resolved: ResolvedRequestData::default(),
        },
    })
}

/// Removes and returns the conversation if it is a list. A prompt that is a single string stays in `fields`.
fn take_items(api: ModelApi, fields: &mut Object) -> ParseResult<Vec<String>> {
    let name = conversation_field(api);
    match fields.get(name).map(RawValue::get) {
        Some(input)
            if api == ModelApi::Embeddings || api == ModelApi::Responses && input.starts_with('"') =>
        {
            return Ok(Vec::new());
        }
        None if api == ModelApi::Responses && fields.get("previous_response_id").is_some() => {
            return Ok(Vec::new());
        }
        _ => {}
    }
    let items: Vec<Raw> = fields.take_required(name)?;
    if items.is_empty() && api != ModelApi::Responses {
        return Err(format!("invalid `{name}`: expected at least one message"));
    }
    if !items.iter().all(|item| item.get().starts_with('{')) {
        return Err(format!("invalid `{name}`: expected objects, each with a `role`"));
    }
    Ok(items
        .into_iter()
        .map(|item| Box::<str>::from(item).into())
        .collect())
}

/// Returns the items that the client sent, without resolving references. A prompt that is a single string becomes an
/// item.
pub fn client_items(request: &RawRequest) -> Vec<String> {
    let mut items = request.items.clone();
    if request.api == ModelApi::Responses
        && let Some(text) = Object::parse(&request.fields).get("input")
    {
        items.push(object! { "role" => "user", "content" => text }.to_string());
    }
    items
}

/// Returns the body that the client sent, without its model, its output limit and `stream`, and with earlier responses
/// inlined.
pub(crate) fn body(request: &RawRequest) -> ParseResult<Object> {
    let fields: Object = parse_field("request", &request.fields)?;
    let mut body = fields.with_overrides(&Object::parse(&request.delivery.labels));
    body.remove("previous_response_id");
    let name = conversation_field(request.api);
    if request.resolved.items.is_some() || body.get(name).is_none() {
        let list = format!("[{}]", request.conversation().join(","));
        let list = RawValue::from_string(list).map_err(|error| format!("invalid `{name}`: {error}"))?;
        body.set_raw(name, list);
    }
    Ok(body)
}

pub(crate) fn message_text(item: &Object) -> String {
    let parts = item.list("content");
    let texts = parts
        .iter()
        .map(|part| part.text("text"))
        .chain([item.text("content")]);
    texts
        .filter(|text| !text.is_empty())
        .collect::<Vec<_>>()
        .join("\n")
}

/// Returns the texts of a request's user messages, oldest first.
pub(crate) fn prompts(request: &RawRequest) -> impl DoubleEndedIterator<Item = String> {
    let items = request.items.iter().map(|item| Object::parse(item));
    let prompts = items
        .filter(|item| item.text("role") == "user")
        .map(|item| message_text(&item));
    let only = request
        .items
        .is_empty()
        .then(|| Object::parse(&request.fields).text("input"));
    prompts.chain(only).filter(|prompt| !prompt.is_empty())
}

pub fn latest_prompt(request: &RawRequest) -> String {
    prompts(request).next_back().unwrap_or_default()
}

/// Appends lessons, one per line, to a request's system prompt.
pub fn add_lessons(request: &mut RawRequest, lessons: &str) {
    if !lessons.is_empty() {
        add_instructions(request, &format!("{LESSONS_HEADING}{lessons}"));
    }
}

/// Appends a paragraph to a request's system prompt.
pub fn add_instructions(request: &mut RawRequest, text: &str) {
    let append = |object: &mut Object, name: &str| {
        let mut parts = object.list(name);
        if parts.is_empty() {
            let own = object.text(name);
            let gap = if own.is_empty() { "" } else { "\n\n" };
            object.set(name, &format!("{own}{gap}{text}"));
        } else {
            parts.push(object! { "type" => "text", "text" => text });
            object.set(name, &to_raw(&parts));
        }
    };
    let name = match request.api {
        ModelApi::Embeddings => return,
        ModelApi::Responses => "instructions",
        ModelApi::Messages | ModelApi::TokenCount => "system",
        ModelApi::Chat => {
            let mut first = Object::parse(request.items.first().map_or("", String::as_str));
            if !["system", "developer"].contains(&first.text("role").as_str()) {
                first = object! { "role" => "system" };
                request.items.insert(0, String::new());
            }
            append(&mut first, "content");
            request.items[0] = first.to_string();
            return;
        }
    };
    let mut fields = Object::parse(&request.fields);
    append(&mut fields, name);
    request.fields = fields.to_string();
}

/// Returns the end-user identifiers in a request.
pub fn end_users(request: &RawRequest) -> Vec<String> {
    let labels = Object::parse(&request.delivery.labels);
    let names = [
        labels.text("user"),
        labels.text("safety_identifier"),
        labels.object("metadata").text("user_id"),
    ];
    names.into_iter().filter(|name| !name.is_empty()).collect()
}
