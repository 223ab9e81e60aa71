//! The journaled form of model requests: the first is stored in full, and later ones as deltas.
//!
//! An agent with tools sends the whole conversation with every request. Storing each request in full would
//! make storage quadratic in the number of steps; deltas keep it linear. A request's `data` is not stored,
//! because it only repeats the prompt for providers that do not read text.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::chain::{ChainLink, split_into_links};
use crate::codes;
use crate::digest::{Blob, Digest};
use crate::fault::UserError;
use crate::id::{ModelName, TenantId};
use crate::ports::model::{
    AnswerSchema, Delivery, Message, ModelApi, ModelRequest, ModelSettings, RawRequest, ResolvedRequestData,
};
use crate::ports::tool::{ToolOutput, ToolSpec};

/// The stored form of a model request.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(untagged)]
pub enum JournaledRequest {
    /// A delta against an earlier request.
    Added(RequestDelta),
    /// A request whose large parts are stored in chains.
    Chained(Box<ChainedRequest>),
    /// A complete request.
    Whole(Box<ModelRequest>),
}

/// The difference between a request and an earlier one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RequestDelta {
    /// Digest of the earlier request's blob.
    pub after: Digest,
    /// Number of leading messages or items retained from the earlier request.
    pub kept: usize,
    /// The messages that follow the retained ones.
    pub messages: Vec<Message>,
    /// For a model endpoint call: the protocol, and the items that follow the retained ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raw: Option<(ModelApi, Vec<String>)>,
    /// Digest of the complete request, used to match a program's request on replay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub whole: Option<Digest>,
    /// References to the tool results that were removed from `raw` to avoid storing them twice, in order of removal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quotes: Vec<ToolResultRef>,
}

/// A reference to a tool result that was removed from a request item, because an earlier step of the task already stores it.
/// Records the offset at which the result is reinserted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToolResultRef {
    item: usize,
    at: usize,
    /// Digest of that result's blob.
    output: Digest,
}

/// Returns a tool's result as it would appear inside a JSON string. A result that is itself a JSON string, as
/// from an SDK worker's step, is decoded first.
fn json_escaped_text(output: &ToolOutput) -> String {
    let text = serde_json::from_str(&output.text).unwrap_or_else(|_| output.text.clone());
    let json = serde_json::Value::String(text).to_string();
    json[1..json.len() - 1].to_owned()
}

/// A request whose large parts are stored in [chains](super::chain), so that the jobs of one conversation can share them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ChainedRequest {
    /// The chain that stores the raw request's top-level fields, such as its tools, as a single text.
    pub fields: Option<Digest>,
    /// The chain of the raw request's leading items.
    pub items: Option<Digest>,
    /// The request without these parts.
    pub rest: ModelRequest,
    /// Digest of the complete request as the client sent it, used to match it on replay.
    pub whole: Digest,
}

/// A function that loads a blob by its digest.
pub type LoadBlob<'a> = dyn Fn(Digest) -> BoxFuture<'a, Result<Blob, UserError>> + Sync + 'a;

/// Reconstructs a complete request from its stored form. `known` may return a request that was already read,
/// so that a delta against it needs no further loads.
pub async fn read_request(
    body: Digest,
    load: &LoadBlob<'_>,
    mut known: impl FnMut(Digest) -> Option<ModelRequest> + Send,
) -> Result<ModelRequest, UserError> {
    let mut additions = Vec::new();
    let mut at = body;
    let first = loop {
        if let Some(request) = known(at) {
            break request;
        }
        match load_json(load, at).await? {
            JournaledRequest::Whole(request) => break *request,
            JournaledRequest::Chained(request) => break request.read(load).await?,
            JournaledRequest::Added(addition) => {
                at = addition.after;
                additions.push(addition.unquoted(load).await?);
            }
        }
    };
    let request = additions
        .into_iter()
        .try_rfold(first, |earlier, addition| addition.added_to(earlier));
    request.ok_or_else(|| corrupt_request_error(body, "it extends more messages than exist"))
}

async fn load_json<T: DeserializeOwned>(load: &LoadBlob<'_>, digest: Digest) -> Result<T, UserError> {
    serde_json::from_slice(load(digest).await?.bytes())
        .map_err(|error| corrupt_request_error(digest, &error.to_string()))
}

fn corrupt_request_error(digest: Digest, detail: &str) -> UserError {
    UserError::new(
        &codes::DEFECT,
        format!("cannot read the request {digest}: {detail}"),
    )
}

async fn read_chain(load: &LoadBlob<'_>, mut last: Option<Digest>) -> Result<Vec<String>, UserError> {
    let mut texts = Vec::new();
    while let Some(digest) = last {
        let link: ChainLink<'static> = load_json(load, digest).await?;
        texts.extend(link.texts.into_owned().into_iter().rev());
        last = link.after;
    }
    texts.reverse();
    Ok(texts)
}

impl ChainedRequest {
    /// Splits the request of a model endpoint call into chains. `raw` is the raw part of `request`. Returns the chained
    /// request and the blobs of all links.
    pub fn of(
        request: &ModelRequest,
        raw: &RawRequest,
        tenant: &TenantId,
    ) -> serde_json::Result<(Self, Vec<Blob>)> {
        let (of_fields, fields) = split_into_links(tenant, std::slice::from_ref(&raw.fields))?;
        let (of_items, items) = split_into_links(tenant, &raw.items)?;
        let rest = RawRequest {
            api: raw.api,
            fields: fields.concat(),
            items: items.to_vec(),
            betas: raw.betas.clone(),
            delivery: Delivery::default(),
            resolved: ResolvedRequestData::default(),
        };
        let chained = Self {
            fields: of_fields.last().map(Blob::digest),
            items: of_items.last().map(Blob::digest),
            rest: ModelRequest {
                raw: Some(Arc::new(rest)),
                ..request.clone()
            },
            whole: Digest::of(&JournaledRequest::encode(request, None)?),
        };
        Ok((chained, [of_fields, of_items].concat()))
    }

    /// Loads the chains and returns the complete request.
    pub async fn read(mut self, load: &LoadBlob<'_>) -> Result<ModelRequest, UserError> {
        if let Some(raw) = self.rest.raw.as_mut().map(Arc::make_mut) {
            raw.fields.extend(read_chain(load, self.fields).await?);
            raw.items.splice(..0, read_chain(load, self.items).await?);
        }
        Ok(self.rest)
    }
}

#[derive(Serialize)]
struct FullRequestRef<'a> {
    model: &'a ModelName,
    system: &'a str,
    messages: &'a [Message],
    tools: &'a [ToolSpec],
    answer_schema: Option<&'a AnswerSchema>,
    answer_tokens_max: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<&'a ModelSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    raw: Option<RawRequestRef<'a>>,
}

#[derive(Serialize)]
struct RawRequestRef<'a> {
    api: ModelApi,
    fields: &'a str,
    items: &'a [String],
    betas: &'a str,
}

impl JournaledRequest {
    /// Serializes a request to JSON for storage, as a delta against the previous request if possible. `before` holds
    /// the previous request's blob digest and the request itself.
    pub fn encode(
        request: &ModelRequest,
        before: Option<(Digest, &ModelRequest)>,
    ) -> Result<Vec<u8>, serde_json::Error> {
        if let Some(addition) = before.and_then(|before| RequestDelta::of(request, before)) {
            return serde_json::to_vec(&addition);
        }
        serde_json::to_vec(&FullRequestRef {
            model: &request.model,
            system: &request.system,
            messages: &request.messages,
            tools: &request.tools,
            answer_schema: request.answer_schema.as_ref(),
            answer_tokens_max: request.answer_tokens_max,
            settings: Some(&request.settings).filter(|settings| !settings.is_empty()),
            raw: request.raw.as_ref().map(|raw| RawRequestRef {
                api: raw.api,
                fields: &raw.fields,
                items: &raw.items,
                betas: &raw.betas,
            }),
        })
    }
}

impl RequestDelta {
    /// Returns the delta between `request` and an earlier request, or `None` if they differ in more than their
    /// conversations.
    pub fn of(request: &ModelRequest, (after, before): (Digest, &ModelRequest)) -> Option<Self> {
        let kept = shared_turns(request, before)?;
        let raw = request.raw.as_ref();
        Some(Self {
            after,
            kept,
            messages: request.messages.get(kept..).unwrap_or_default().to_vec(),
            raw: raw.map(|raw| (raw.api, raw.items[kept..].to_vec())),
            whole: None,
            quotes: Vec::new(),
        })
    }

    /// Replaces the first occurrence of `output` in the request items with a reference to `body`, the blob that stores it.
    pub fn quote(&mut self, body: Digest, output: &ToolOutput) {
        let Some((_, items)) = &mut self.raw else { return };
        let text = json_escaped_text(output);
        let mut places = items.iter().enumerate();
        if let Some((item, at)) = places.find_map(|(place, item)| Some((place, item.find(&text)?))) {
            items[item].replace_range(at..at + text.len(), "");
            self.quotes.push(ToolResultRef {
                item,
                at,
                output: body,
            });
        }
    }

    /// Restores the tool results that [`Self::quote`] removed.
    pub async fn unquoted(mut self, load: &LoadBlob<'_>) -> Result<Self, UserError> {
        while let Some(ToolResultRef { item, at, output }) = self.quotes.pop() {
            let text = json_escaped_text(&load_json(load, output).await?);
            let item = self.raw.as_mut().and_then(|(_, items)| items.get_mut(item));
            let item = item.filter(|item| item.is_char_boundary(at));
            item.ok_or_else(|| {
                corrupt_request_error(self.after, "its successor quotes a result at no valid place")
            })?
            .insert_str(at, &text);
        }
        Ok(self)
    }

    /// Converts the delta into a request that contains only the added turns.
    pub fn into_partial_request(self) -> ModelRequest {
        let raw = self.raw.map(|(api, items)| RawRequest {
            api,
            fields: "{}".to_owned(),
            items,
            betas: String::new(),
            delivery: Delivery::default(),
            resolved: ResolvedRequestData::default(),
        });
        ModelRequest {
            messages: self.messages,
            raw: raw.map(Arc::new),
            ..ModelRequest::default()
        }
    }

    /// Applies the delta to `earlier` and returns the complete request, or `None` if `earlier` has too few turns.
    pub fn added_to(self, mut earlier: ModelRequest) -> Option<ModelRequest> {
        if self.kept > earlier.turns() {
            return None;
        }
        earlier.messages.truncate(self.kept);
        earlier.messages.extend(self.messages);
        if let Some((_, items)) = self.raw {
            let raw = Arc::make_mut(earlier.raw.as_mut()?);
            raw.items.truncate(self.kept);
            raw.items.extend(items);
        }
        Some(earlier)
    }
}

/// Returns the number of leading turns that two requests share, or `None` if they differ in more than their
/// conversations.
pub fn shared_turns(one: &ModelRequest, other: &ModelRequest) -> Option<usize> {
    fn shared<T: PartialEq>(one: &[T], other: &[T]) -> usize {
        one.iter()
            .zip(other)
            .take_while(|(one, other)| one == other)
            .count()
    }
    let is_alike = one.model == other.model
        && one.system == other.system
        && one.tools == other.tools
        && one.answer_schema == other.answer_schema
        && one.answer_tokens_max == other.answer_tokens_max
        && one.settings == other.settings;
    match (&one.raw, &other.raw) {
        _ if !is_alike => None,
        (None, None) => Some(shared(&one.messages, &other.messages)),
        (Some(one), Some(other))
            if (one.api, &one.fields, &one.betas) == (other.api, &other.fields, &other.betas) =>
        {
            Some(shared(&one.items, &other.items))
        }
        _ => None,
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{JournaledRequest as KeptRequest, RequestDelta as Addition, ToolResultRef as Quote};

#[doc(hidden)]
impl JournaledRequest {
    pub fn body(
        request: &ModelRequest,
        before: Option<(Digest, &ModelRequest)>,
    ) -> Result<Vec<u8>, serde_json::Error> {
        Self::encode(request, before)
    }
}

#[doc(hidden)]
impl RequestDelta {
    pub fn alone(self) -> ModelRequest {
        self.into_partial_request()
    }
}

#[cfg(test)]
mod tests;
