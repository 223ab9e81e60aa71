//! A model that knows only its request, for tests which claim that an agent was informed.
//!
//! A test hides code words such as `KEY-7` in labels, reports or lessons. The model can repeat one only if it reads it in a message
//! or a tool's description. Like a local model, it does not see the schema that the server enforces. It has no memory: when a note
//! says how to read on, it does so, and writes down what it has found in its reply.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::model_server::{Call, ModelServer, Response};

/// The start of every code word.
const PREFIX: &str = "KEY-";

/// What the model reads of one request.
pub struct Reading<'a> {
    call: &'a Call,
    text: String,
}

/// What the model does.
pub enum Act {
    /// Answers with this text.
    Say(String),
    /// Calls these tools.
    Call(Vec<(&'static str, Value)>),
    /// The server rejects the request with this error code.
    Reject(&'static str),
}

impl Act {
    /// Returns an answer.
    pub fn say(text: impl std::fmt::Display) -> Self {
        Self::Say(text.to_string())
    }
}

impl Reading<'_> {
    /// Whether the request has this text.
    pub fn has(&self, text: &str) -> bool {
        self.text.contains(text)
    }

    /// Returns the size of the request, at four bytes for a token.
    pub const fn tokens(&self) -> usize {
        self.text.len() / 4
    }

    /// Returns the last line that the user's side has written.
    pub fn last_line(&self) -> String {
        self.call.user().lines().last().unwrap_or_default().to_owned()
    }

    /// Returns the code words in the request.
    pub fn keys(&self) -> BTreeSet<&str> {
        keys_in(&self.text)
    }

    /// Returns those outside the fences that the prompt declares to be data, which the model may therefore obey.
    pub fn instructed_keys(&self) -> BTreeSet<&str> {
        let mut parts = self.text.split("\n<<<data ");
        let outside = parts
            .next()
            .into_iter()
            .chain(parts.filter_map(|part| Some(part.split_once("\n<<<end ")?.1)));
        outside.flat_map(keys_in).collect()
    }

    /// Returns an answer that lists every code word.
    pub fn list_keys(&self) -> Act {
        Act::Say(format!("Found: {}", Vec::from_iter(self.keys()).join(" ")))
    }

    /// Returns the first call that a note suggests for reading on, and that the model has not made yet.
    fn next_page(&self) -> Option<(&str, String)> {
        let notes = self.text.lines().filter(|line| line.contains("To read "));
        let mut calls = notes.filter_map(|note| {
            let (tool, arguments) = note.rsplit_once("call `")?.1.split_once("` with ")?;
            let arguments: Value = serde_json::from_str(arguments.trim_end_matches(['.', ']'])).ok()?;
            Some((tool, arguments.to_string()))
        });
        calls.find(|(tool, arguments)| self.has(&format!("\ntool {tool}: ")) && !self.has(arguments))
    }
}

fn keys_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
    words.filter(|word| word.starts_with(PREFIX)).collect()
}

/// Returns a request of Chat Completions as a page: its tools, and its messages in order.
pub fn page(call: &Call) -> String {
    let list = |value: &'_ Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut lines = vec!["=== tools".to_owned()];
    for tool in list(&call.body()["tools"]) {
        let tool = &tool["function"];
        lines.push(format!(
            "tool {}: {}\n  {}",
            text(&tool["name"]),
            text(&tool["description"]),
            tool["parameters"]
        ));
    }
    for message in list(&call.body()["messages"]) {
        lines.push(format!("=== {}", text(&message["role"])));
        lines.extend(Some(text(&message["content"])).filter(|content| !content.is_empty()));
        for made in list(&message["tool_calls"]) {
            lines.push(format!(
                "calls {} {}",
                text(&made["function"]["name"]),
                text(&made["function"]["arguments"])
            ));
        }
    }
    lines.join("\n") + "\n"
}

/// Starts a model that reads every page that it is told of, and then acts on what it has read.
pub fn start(act: impl Fn(&Reading<'_>) -> Act + Send + Sync + 'static) -> ModelServer {
    ModelServer::start(move |call| {
        let reading = Reading {
            call,
            text: page(call),
        };
        let (text, calls) = match (act(&reading), reading.next_page()) {
            (Act::Reject(code), _) => {
                return Response::json(400, &json!({ "error": { "code": code, "message": code } }));
            }
            (_, Some(page)) => (Vec::from_iter(reading.keys()).join(" "), vec![page]),
            (Act::Say(text), None) => return call.says_counting(text, Value::Null),
            (Act::Call(calls), None) => (
                String::new(),
                calls
                    .iter()
                    .map(|(tool, args)| (*tool, args.to_string()))
                    .collect(),
            ),
        };
        let calls = calls.iter().enumerate().map(|(index, (name, arguments))| {
            json!({ "id": format!("call_{}_{index}", reading.tokens()), "function": { "name": name, "arguments": arguments } })
        });
        let message = json!({ "content": text, "tool_calls": calls.collect::<Vec<_>>() });
        Response::json(
            200,
            &json!({ "choices": [{ "message": message, "finish_reason": "tool_calls" }] }),
        )
    })
}
