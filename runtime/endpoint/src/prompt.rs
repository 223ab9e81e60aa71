//! Translates a request into another protocol, through an intermediate form with the features that the
//! protocols share.
//!
//! A field that has an equivalent in the target protocol keeps its value as written. A field without an
//! equivalent is rejected, unless it is only a hint (see `HINTS`), which is dropped and reported.

use std::collections::BTreeSet;

use anthill_contracts::ports::model::{ModelApi, RawRequest};

use crate::json::{Object, ParseResult, Raw, is_empty, object, parse_field, to_raw};
use crate::stop::StopSequences;
use crate::survey::is_default;

mod chat;
mod messages;
mod responses;

/// The path of each setting in Chat Completions, Responses and Messages; empty if the protocol lacks it.
const SETTINGS: [[&str; 3]; 10] = [
    ["temperature", "temperature", "temperature"],
    ["top_p", "top_p", "top_p"],
    ["top_k", "", "top_k"],
    ["stop", "", "stop_sequences"],
    ["frequency_penalty", "frequency_penalty", ""],
    ["presence_penalty", "presence_penalty", ""],
    [
        "parallel_tool_calls",
        "parallel_tool_calls",
        "tool_choice.disable_parallel_tool_use",
    ],
    ["reasoning_effort", "reasoning.effort", "output_config.effort"],
    ["verbosity", "text.verbosity", ""],
    ["service_tier", "service_tier", ""],
];

/// Request fields that only label the request or tune the provider's bookkeeping.
const HINTS: [&str; 13] = [
    "cache_control",
    "client_metadata",
    "context_management",
    "metadata",
    "prompt_cache_key",
    "prompt_cache_options",
    "prompt_cache_retention",
    // This selects among earlier reasoning, which is never sent in another protocol.
    "reasoning.context",
    "reasoning.generate_summary",
    "reasoning.summary",
    "safety_identifier",
    "thinking",
    "user",
];

/// Fields that clients copy from a response into their next request, and that mean nothing to a model.
const ECHOED_FIELDS: [&str; 6] = ["id", "index", "parsed", "parsed_arguments", "status", "type"];

/// A request, independent of any protocol.
#[derive(Default)]
pub(crate) struct Prompt {
    pub(crate) items: Vec<PromptItem>,
    pub(crate) tools: Vec<PromptTool>,
    pub(crate) choice: Option<PromptToolChoice>,
    /// The response format, in the shape of the Responses API.
    pub(crate) format: Option<Object>,
    /// The settings in the request. Each has its path in the client's protocol, its row of [`SETTINGS`], and
    /// its value in Chat Completions form.
    settings: Vec<(&'static str, &'static [&'static str; 3], Raw)>,
    /// The fields and kinds of content that only the client's protocol has.
    pub(crate) foreign: Vec<String>,
    /// The names of the fields that are dropped in translation, such as those in `HINTS`.
    pub(crate) ignored: BTreeSet<String>,
    /// The stop sequences that are not sent to the provider.
    pub(crate) stops: StopSequences,
}

pub(crate) enum PromptItem {
    Message(MessageRole, Vec<PromptContent>),
    Call(ToolUse),
    /// The result of the call with this id.
    Result(String, Vec<PromptContent>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MessageRole {
    System,
    User,
    Assistant,
}

pub(crate) enum PromptContent {
    Text(String),
    /// A URL, usually a `data:` URL, and the level of detail.
    Image(String, Option<String>),
    /// A URL, usually a `data:` URL, and a file name.
    File(String, Option<String>),
}

/// A model's call of a tool.
#[derive(Debug, Clone)]
pub struct ToolUse {
    pub id: String,
    pub name: String,
    /// The arguments as the model wrote them.
    pub arguments: String,
    /// Whether the tool takes free text instead of JSON.
    pub is_custom: bool,
}

pub(crate) struct PromptTool {
    pub(crate) name: String,
    pub(crate) description: Option<String>,
    /// The schema of a function's arguments, or a custom tool's format in the shape of the Responses API.
    pub(crate) schema: Option<Raw>,
    pub(crate) strict: Option<bool>,
    pub(crate) is_custom: bool,
}

pub(crate) enum PromptToolChoice {
    /// `auto`, `none` or `required`.
    Mode(String),
    Named(String),
}

const fn settings_column(api: ModelApi) -> usize {
    match api {
        ModelApi::Chat => 0,
        ModelApi::Responses => 1,
        _ => 2,
    }
}

/// Removes the settings that were meant for the client's original model and that the protocol `to` lacks, and returns
/// their names. `verbosity` is removed unless `is_openai` is set, because only `OpenAI`'s models support it.
pub fn drop_model_settings(request: &mut RawRequest, to: ModelApi, is_openai: bool) -> Vec<&'static str> {
    let mut fields = Object::parse(&request.fields);
    let lacking = SETTINGS.iter().filter(|row| match row[0] {
        "verbosity" => !is_openai,
        "top_k" | "frequency_penalty" | "presence_penalty" => row[settings_column(to)].is_empty(),
        _ => false,
    });
    let dropped = lacking.filter(|row| {
        let value = fields.remove(row[settings_column(request.api)]);
        value.is_some_and(|value| !is_default(row[0], value.get()))
    });
    let names = dropped.map(|row| row[0]).collect();
    request.fields = fields.to_string();
    names
}

/// Returns the error for something that a provider's protocol cannot express.
pub(crate) fn no_equivalent_error(name: &str, api: ModelApi) -> String {
    let protocol = ["Chat Completions", "Responses", "Messages"][settings_column(api)];
    format!(
        "`{name:.100}` has no equivalent in {protocol}, which this model's provider speaks: remove it, or use another model"
    )
}

impl Prompt {
    /// Parses a request body from which the model and the output limit have been removed.
    pub(crate) fn read(api: ModelApi, mut body: Object) -> ParseResult<Self> {
        let mut prompt = Self::default();
        for row in &SETTINGS {
            let path = row[settings_column(api)];
            let value = body
                .remove(path)
                .filter(|value| !path.is_empty() && !is_empty(value));
            let value = value.map(|value| match path {
                "tool_choice.disable_parallel_tool_use" => to_raw(&(value.get() != "true")),
                _ => value,
            });
            let value = value.filter(|value| !is_default(row[0], value.get()));
            prompt.settings.extend(value.map(|value| (path, row, value)));
        }
        match api {
            ModelApi::Chat => chat::read(&mut prompt, &mut body)?,
            ModelApi::Responses => responses::read(&mut prompt, &mut body)?,
            _ => messages::read(&mut prompt, &mut body)?,
        }
        for name in HINTS {
            if body.remove(name).is_some_and(|value| !is_empty(&value)) {
                prompt.ignored.insert(name.to_owned());
            }
        }
        for (name, value) in body.fields() {
            if ["reasoning", "text", "output_config"].contains(&name) && value.get().starts_with('{') {
                let inner = Object::parse(value.get());
                prompt
                    .foreign
                    .extend(inner.fields().map(|(inner, _)| format!("{name}.{inner}")));
            } else if !["store", "stream_options"].contains(&name)
                && !is_empty(value)
                && !is_default(name, value.get())
            {
                prompt.foreign.push(name.to_owned());
            }
        }
        Ok(prompt)
    }

    /// Returns the body in another protocol.
    pub(crate) fn write(&mut self, api: ModelApi) -> ParseResult<Object> {
        if let Some(name) = self.foreign.first() {
            return Err(no_equivalent_error(name, api));
        }
        let mut body = match api {
            ModelApi::Chat => chat::write(self)?,
            ModelApi::Responses => responses::write(self),
            _ => messages::write(self)?,
        };
        for (name, row, value) in &self.settings {
            match row[settings_column(api)] {
                "" if row[0] == "stop" => self.stops = StopSequences::read(name, value.get())?,
                "" => return Err(no_equivalent_error(name, api)),
                // Providers reject this setting in a request without tools, and it has no effect there.
                _ if row[0] == "parallel_tool_calls" && self.tools.is_empty() => {}
                path @ "tool_choice.disable_parallel_tool_use" => {
                    let choice = object! { "type" => "auto" }.with_overrides(&body.object("tool_choice"));
                    if choice.text("type") != "none" {
                        body.set("tool_choice", &choice);
                        body.set_at(path, &true);
                    }
                }
                path @ "stop_sequences" if value.get().starts_with('"') => body.set(path, &[value]),
                path @ "output_config.effort" if ["\"none\"", "\"minimal\""].contains(&value.get()) => {
                    body.set_at(path, "low");
                }
                path => body.set_at(path, value),
            }
        }
        Ok(body)
    }

    /// Returns a setting by its name in Chat Completions.
    pub(crate) fn setting(&self, name: &str) -> Option<&str> {
        let found = self.settings.iter().find(|(_, row, _)| row[0] == name);
        found.map(|(.., value)| value.get())
    }

    /// Adds the fields that were left unparsed in a message, part or tool to `ignored`.
    fn ignore_rest(&mut self, object: &Object) {
        let rest = object
            .fields()
            .filter(|(name, value)| !ECHOED_FIELDS.contains(name) && !is_empty(value));
        self.ignored.extend(rest.map(|(name, _)| name.to_owned()));
    }

    /// Parses content that is a string or a list of parts. `part` parses one part by its type, and returns `None` for a
    /// type that only the client's protocol has.
    fn read_content(
        &mut self,
        content: Option<Raw>,
        part: fn(&str, &mut Object) -> ParseResult<Option<PromptContent>>,
    ) -> ParseResult<Vec<PromptContent>> {
        let Some(content) = content else {
            return Ok(Vec::new());
        };
        if !content.get().starts_with('[') {
            return Ok(vec![PromptContent::Text(parse_field("content", content.get())?)]);
        }
        let mut parts = Vec::new();
        for mut object in parse_field::<Vec<Object>>("content", content.get())? {
            let kind: String = object.take_required("type")?;
            match part(&kind, &mut object)? {
                Some(part) => parts.push(part),
                None => self.foreign.push(kind),
            }
            self.ignore_rest(&object);
        }
        Ok(parts)
    }

    /// Adds a tool in the shape of the Responses API. `schema` is the name of the field that holds its schema.
    fn add_tool(&mut self, mut tool: Object, schema: &str, is_custom: bool) -> ParseResult<()> {
        self.tools.push(PromptTool {
            name: tool.take_required("name")?,
            description: tool.take("description")?,
            schema: tool.remove(schema),
            strict: tool.take("strict")?,
            is_custom,
        });
        self.ignore_rest(&tool);
        Ok(())
    }

    /// Sets the response format, given in the shape of the Responses API.
    fn set_format(&mut self, format: Object) -> ParseResult<()> {
        match format.text("type").as_str() {
            "text" => {}
            "json_schema" if format.get("schema").is_none() => {
                return Err("invalid response format: expected a `schema`".to_owned());
            }
            "json_schema" | "json_object" => self.format = Some(format),
            kind => self.foreign.push(format!("format: {kind}")),
        }
        Ok(())
    }

    /// Adds a message. An image or a file outside a user message is marked as untranslatable.
    fn add_message(&mut self, role: MessageRole, parts: Vec<PromptContent>) {
        if role != MessageRole::User && !is_text(&parts) {
            self.foreign.push(format!(
                "an image or a file in a message of the role {}",
                role.name()
            ));
        }
        self.items.push(PromptItem::Message(role, parts));
    }

    fn is_custom_tool(&self, name: &str) -> bool {
        self.tools.iter().any(|tool| tool.is_custom && tool.name == name)
    }

    /// Returns the leading system instructions, and the items after them.
    fn split_instructions(&self) -> (String, &[PromptItem]) {
        let systems = self.items.iter().map_while(|item| match item {
            PromptItem::Message(MessageRole::System, parts) => Some(join_text(parts, "\n")),
            _ => None,
        });
        let systems: Vec<String> = systems.collect();
        (systems.join("\n\n"), &self.items[systems.len()..])
    }
}

impl MessageRole {
    fn read(object: &mut Object) -> ParseResult<Self> {
        match object.take_required::<String>("role")?.as_str() {
            "system" | "developer" => Ok(Self::System),
            "user" => Ok(Self::User),
            "assistant" => Ok(Self::Assistant),
            role => Err(format!(
                "invalid `role` `{role:.100}`: expected system, developer, user or assistant"
            )),
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::User => "user",
            Self::Assistant => "assistant",
        }
    }
}

fn is_text(parts: &[PromptContent]) -> bool {
    parts.iter().all(|part| matches!(part, PromptContent::Text(_)))
}

/// Joins the text parts with `gap`.
pub(crate) fn join_text(parts: &[PromptContent], gap: &str) -> String {
    let texts = parts.iter().filter_map(|part| match part {
        PromptContent::Text(text) => Some(text.as_str()),
        _ => None,
    });
    texts.collect::<Vec<_>>().join(gap)
}

/// Returns the media type and the data of a `data:` URL.
pub(crate) fn split_data_url(url: &str) -> Option<(&str, &str)> {
    url.strip_prefix("data:")?.split_once(";base64,")
}

impl ToolUse {
    /// Returns the arguments as the JSON object that the Messages API requires, even if the model did not
    /// write an object.
    pub(crate) fn arguments_object(arguments: &str) -> Raw {
        match serde_json::from_str::<Raw>(arguments) {
            Ok(input) if input.get().starts_with('{') => input,
            _ if arguments.trim().is_empty() => to_raw(&Object::default()),
            _ => to_raw(&object! { "invalid_arguments" => arguments }),
        }
    }

    /// Returns the call in its Chat Completions form.
    pub(crate) fn to_chat(&self) -> Object {
        let [kind, field] = if self.is_custom {
            ["custom", "input"]
        } else {
            ["function", "arguments"]
        };
        object! { "id" => self.id, "type" => kind, kind => object! { "name" => self.name, field => self.arguments } }
    }

    /// Returns the call in its Responses form.
    pub(crate) fn to_responses(&self) -> Object {
        let [kind, field] = if self.is_custom {
            ["custom_tool_call", "input"]
        } else {
            ["function_call", "arguments"]
        };
        object! { "type" => kind, "call_id" => self.id, "name" => self.name, field => self.arguments }
    }
}
