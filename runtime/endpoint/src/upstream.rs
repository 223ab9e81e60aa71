//! Builds the body that is sent to a provider for a client's request.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{ModelApi, RawRequest};
use serde_json::Value;

use crate::json::{Object, ParseResult};
use crate::prompt::Prompt;
pub use crate::prompt::drop_model_settings;
use crate::request::{add_instructions, body, conversation_field};
use crate::{StopSequences, references, responses_tools, survey};

/// Known request fields that do not change the price. They can be passed through, but not translated.
const KNOWN_FIELDS: [&str; 12] = [
    "dimensions",
    "encoding_format",
    "include",
    "input",
    "logit_bias",
    "logprobs",
    "max_tool_calls",
    "prediction",
    "reasoning.context",
    "seed",
    "top_logprobs",
    "truncation",
];

/// A request in a provider's protocol, without its model, its output limit and `stream`.
pub struct UpstreamRequest {
    pub body: Object,
    /// The client's hints that were dropped from `body`.
    pub ignored: Vec<String>,
    /// Whether recorded reasoning was restored into `body`.
    pub has_states: bool,
    /// The stop sequences that the provider's protocol cannot express.
    pub stops: StopSequences,
}

impl UpstreamRequest {
    /// Builds a request in the protocol `api`, translating it if the client used another protocol. `states`
    /// holds the provider's earlier reasoning.
    pub fn new(request: &RawRequest, api: ModelApi, states: BTreeMap<Digest, &Value>) -> ParseResult<Self> {
        let mut body = body(request)?;
        let mut ignored = Vec::new();
        let mut stops = StopSequences::default();
        if api != request.api {
            let mut prompt = Prompt::read(request.api, body)?;
            body = prompt.write(api)?;
            ignored.extend(prompt.ignored);
            stops = prompt.stops;
        }
        let mut has_states = false;
        if !states.is_empty() {
            let mut items = body.list(conversation_field(api));
            has_states = references::restore_reasoning(api, &mut items, states);
            if has_states {
                body.set(conversation_field(api), &items);
            }
        }
        Ok(Self {
            body,
            ignored,
            has_states,
            stops,
        })
    }
}

/// If the request has a response schema, returns a copy with that schema moved into the system prompt.
pub fn with_schema_in_prompt(request: &RawRequest) -> Option<RawRequest> {
    let mut fields = Object::parse(&request.fields);
    let paths = ["response_format", "text.format", "output_config.format"];
    let format = Object::parse(paths.into_iter().find_map(|path| fields.remove(path))?.get());
    let format = format.object("json_schema").with_overrides(&format);
    let schema = format.get("schema")?;
    let mut request = RawRequest {
        fields: fields.to_string(),
        ..request.clone()
    };
    add_instructions(
        &mut request,
        &format!("Your answer must be JSON that fits this schema:\n{schema}"),
    );
    Some(request)
}

/// Returns the first top-level field of a request that anthill does not know.
pub fn unknown_field(request: &RawRequest) -> Option<String> {
    let name = conversation_field(request.api);
    let mut fields = Object::parse(&request.fields).with(name, &[(); 0]);
    for known in ["previous_response_id", "tools", "tool_choice"] {
        fields.remove(known);
    }
    let foreign = match request.api {
        ModelApi::Embeddings => fields.fields().map(|(name, _)| name.to_owned()).collect(),
        api => Prompt::read(api, fields).ok()?.foreign,
    };
    let is_known = |name: &str| KNOWN_FIELDS.contains(&name) || survey::is_guarded(name);
    foreign.into_iter().find(|name| !is_known(name))
}

/// Returns the names of a request's tools that take free text.
pub fn custom_tools(request: &RawRequest) -> Vec<String> {
    let tools = responses_tools::flatten(responses_tools::declared(request));
    let custom = tools
        .iter()
        .filter(|tool| request.api != ModelApi::Messages && tool.text("type") == "custom");
    custom
        .map(|tool| tool.text("name") + &tool.object("custom").text("name"))
        .collect()
}
