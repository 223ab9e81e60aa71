//! Reading the parts that both formats of a request share. Errors are messages that name the field.

use anthill_contracts::job::protocol::{BeginTool, Earlier, Question, RequestedCall};
use anthill_contracts::ports::model::{Image, ModelApi, PassedFields, ToolChoice};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

pub(crate) type Read<T> = Result<T, String>;

/// Fields that only label a request.
const IGNORED: [&str; 6] = [
    "metadata",
    "prompt_cache_key",
    "prompt_cache_retention",
    "safety_identifier",
    "store",
    "user",
];

/// Whether a field has the value that the API assumes without it.
fn is_default(name: &str, value: &Value) -> bool {
    match name {
        "n" | "top_p" => value.as_f64() == Some(1.0),
        "frequency_penalty" | "presence_penalty" | "top_logprobs" => value.as_f64() == Some(0.0),
        "background" | "logprobs" => *value == false,
        "parallel_tool_calls" => *value == true,
        "service_tier" => *value == "auto" || *value == "default",
        "truncation" => *value == "disabled",
        "modalities" => *value == json!(["text"]),
        // The reasoning stays with the daemon.
        "include" => *value == json!([]) || *value == json!(["reasoning.encrypted_content"]),
        "logit_bias" | "stop" => *value == json!([]) || *value == json!({}),
        _ => false,
    }
}

/// Returns the error for something that the endpoint does not do.
pub(crate) fn unsupported(what: &str, remedy: &str) -> String {
    let what: String = what.chars().take(100).collect();
    format!("`{what}` is not supported: {remedy}")
}

pub(crate) fn typed<T: DeserializeOwned>(name: &str, value: Value) -> Read<T> {
    serde_json::from_value(value).map_err(|error| {
        let error: String = error.to_string().chars().take(200).collect();
        format!("invalid `{name}`: {error}")
    })
}

/// Removes a field of a value that should be an object.
pub(crate) fn field<T: DeserializeOwned>(object: &mut Value, name: &str) -> Read<T> {
    typed(name, object.get_mut(name).map(Value::take).unwrap_or_default())
}

/// The fields that have not been read, and the question that the others make.
pub(crate) struct Request {
    api: ModelApi,
    fields: Map<String, Value>,
    pub(crate) question: Question,
    pub(crate) passed: PassedFields,
    /// The size of the items that it has referred to.
    pub(crate) referred_bytes: usize,
}

impl Request {
    pub(crate) fn new(api: ModelApi, body: &[u8]) -> Read<Self> {
        let fields = serde_json::from_slice(body);
        Ok(Self {
            api,
            fields: fields
                .map_err(|error| format!("invalid request body: expected a JSON object: {error}"))?,
            question: Question::default(),
            passed: PassedFields::default(),
            referred_bytes: 0,
        })
    }

    pub(crate) fn remove(&mut self, name: &str) -> Value {
        self.fields.remove(name).unwrap_or_default()
    }

    pub(crate) fn take<T: DeserializeOwned>(&mut self, name: &str) -> Read<Option<T>> {
        typed(name, self.remove(name))
    }

    /// Reads the output limit, if this field has it.
    pub(crate) fn limit(&mut self, name: &str) -> Read<()> {
        let limit = self.take::<std::num::NonZeroU32>(name)?.map(u32::from);
        self.question.answer_tokens_max = limit.or(self.question.answer_tokens_max);
        Ok(())
    }

    /// Reads the tools and the choice among them. `function` finds the description of a function in its wrapper.
    pub(crate) fn tools(&mut self, function: fn(&mut Value) -> Value) -> Read<()> {
        let checked = |mut tool: Value, name: &str| match tool["type"].as_str() {
            Some("function") => Ok(function(&mut tool)),
            kind => {
                let what = format!("{name}: {}", kind.unwrap_or("no type"));
                Err(unsupported(
                    &what,
                    "only function tools are within budgets and policy",
                ))
            }
        };
        for tool in self.take::<Vec<Value>>("tools")?.unwrap_or_default() {
            let mut tool = checked(tool, "tools")?;
            let name: String = field(&mut tool, "name")?;
            self.passed
                .strict
                .extend((tool["strict"] == true).then(|| name.clone()));
            self.question.tools.push(BeginTool {
                name,
                description: field::<Option<String>>(&mut tool, "description")?.unwrap_or_default(),
                args: field::<Option<Value>>(&mut tool, "parameters")?
                    .unwrap_or_else(|| json!({ "type": "object", "properties": {} })),
            });
        }
        self.question.tool_choice = match self.remove("tool_choice") {
            Value::Null => None,
            Value::String(word) => Some(word.into()),
            named => Some(ToolChoice::Named(field(
                &mut checked(named, "tool_choice")?,
                "name",
            )?)),
        };
        Ok(())
    }

    /// Adds a message. Instructions go to the system prompt, wherever they stand.
    pub(crate) fn message(&mut self, role: &str, content: Value) -> Read<()> {
        let (text, images) = content_of(content)?;
        match role {
            "user" if !images.is_empty() => self.question.before.push(Earlier::Shown { text, images }),
            _ if !images.is_empty() => return Err(unsupported(role, "only a user message can have images")),
            "user" => self.question.before.push(Earlier::Asked(text)),
            "assistant" => match self.question.before.last_mut() {
                Some(Earlier::Called { text: own, .. }) => own.push_str(&text),
                _ => self.question.before.push(Earlier::Replied(text)),
            },
            "system" | "developer" => {
                let system = &mut self.question.system;
                system.push_str(if system.is_empty() { "" } else { "\n\n" });
                system.push_str(&text);
            }
            _ => {
                return Err(unsupported(
                    &format!("role: {role}"),
                    "expected system, developer, user or assistant",
                ));
            }
        }
        Ok(())
    }

    /// Adds a call, which has `name` and `arguments`, to the model's latest turn.
    pub(crate) fn call(&mut self, id: String, function: &mut Value) -> Read<()> {
        let written: String = field(function, "arguments")?;
        let args = serde_json::from_str(&written).ok().filter(Value::is_object);
        let call = RequestedCall {
            id,
            name: field(function, "name")?,
            args: args.unwrap_or_else(|| written.into()),
        };
        let (text, mut calls) = match self.question.before.pop() {
            Some(Earlier::Replied(text)) => (text, Vec::new()),
            Some(Earlier::Called { text, calls, .. }) => (text, calls),
            other => {
                self.question.before.extend(other);
                (String::new(), Vec::new())
            }
        };
        calls.push(call);
        self.question.before.push(Earlier::Called {
            text,
            calls,
            state: None,
        });
        Ok(())
    }

    /// Adds the result of a call.
    pub(crate) fn result(&mut self, id: String, content: Value) -> Read<()> {
        let (text, images) = content_of(content)?;
        if !images.is_empty() {
            return Err(unsupported(
                "image",
                "a tool's result can only be text; send the image in a user message",
            ));
        }
        self.question.before.push(Earlier::Returned { id, text });
        Ok(())
    }

    /// Reads the format of the response, and returns it if it has to be passed on.
    pub(crate) fn format(&mut self, format: &Value, schema: &str) -> Read<Option<Value>> {
        match format["type"].as_str() {
            Some("json_object") => return Ok(Some(json!({ "type": "json_object" }))),
            Some("json_schema") => {
                let schema = format.pointer(schema).filter(|schema| schema.is_object());
                self.question.schema = Some(
                    schema
                        .ok_or("invalid response format: expected a `schema`")?
                        .clone(),
                );
            }
            Some("text") => {}
            _ if format.is_null() => {}
            _ => {
                return Err(unsupported(
                    &format.to_string(),
                    "expected the format text, json_object or json_schema",
                ));
            }
        }
        Ok(None)
    }

    /// Passes on or rejects the remaining fields.
    pub(crate) fn finish(mut self) -> Read<Question> {
        self.question.temperature = self.take("temperature")?;
        for (name, value) in self.fields {
            match name.as_str() {
                name if IGNORED.contains(&name) || value.is_null() || is_default(name, &value) => {}
                _ if self.api.passes(&name) => drop(self.passed.fields.insert(name, value)),
                "previous_response_id" | "conversation" => {
                    return Err(unsupported(&name, "send the whole conversation"));
                }
                name => {
                    return Err(unsupported(
                        name,
                        "it would be lost, or escape the budget; remove it",
                    ));
                }
            }
        }
        if self.question.before.is_empty() {
            return Err("invalid request: expected at least one message that is no instruction".to_owned());
        }
        self.question.passed = (self.passed != PassedFields::default()).then(|| Box::new(self.passed));
        Ok(self.question)
    }
}

fn content_of(content: Value) -> Read<(String, Vec<Image>)> {
    let Value::Array(parts) = content else {
        return Ok((
            typed::<Option<String>>("content", content)?.unwrap_or_default(),
            Vec::new(),
        ));
    };
    let (mut texts, mut images) = (Vec::<String>::new(), Vec::new());
    for mut part in parts {
        match field::<String>(&mut part, "type")?.as_str() {
            "text" | "input_text" | "output_text" => texts.push(field(&mut part, "text")?),
            "refusal" => texts.push(field(&mut part, "refusal")?),
            "image_url" | "input_image" => images.push(image_of(&part["image_url"])?),
            kind => return Err(unsupported(kind, "a message can have text and images")),
        }
    }
    Ok((texts.join("\n"), images))
}

fn image_of(url: &Value) -> Read<Image> {
    let url = url.as_str().or_else(|| url["url"].as_str());
    let parts = url.and_then(|url| url.strip_prefix("data:")?.split_once(";base64,"));
    let (kind, data) =
        parts.ok_or("invalid `image_url`: expected a `data:` URL in base64, because no image is fetched")?;
    Ok(Image {
        media_type: typed("image_url", kind.into())?,
        data: data.to_owned(),
    })
}
