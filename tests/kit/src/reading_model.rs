//! A mock model that knows only its request, for tests that check which information reached an agent.
//!
//! A test hides code words such as `KEY-7` in labels, reports or lessons. The model can repeat one only if it appears
//! in a message or a tool's description. Like a local model, it does not see the schema that the server enforces. It
//! has no memory: if a note explains how to fetch the next page, it makes that call and lists the code words found so
//! far in its reply.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::model_server::{Call, ModelServer, Response};

/// The prefix of every code word.
const PREFIX: &str = "KEY-";

/// The part of one request that is visible to the model.
pub struct Reading<'a> {
    call: &'a Call,
    text: String,
}

/// The model's reaction to a request.
pub enum Act {
    /// Replies with this text.
    Say(String),
    /// Calls these tools.
    Call(Vec<(&'static str, Value)>),
    /// The server rejects the request with this error code.
    Reject(&'static str),
}

impl Act {
    /// Creates a text reply.
    pub fn say(text: impl std::fmt::Display) -> Self {
        Self::Say(text.to_string())
    }
}

impl Reading<'_> {
    /// Whether the request contains `text`.
    pub fn has(&self, text: &str) -> bool {
        self.text.contains(text)
    }

    /// Returns the size of the request in tokens, at four bytes per token.
    pub const fn tokens(&self) -> usize {
        self.text.len() / 4
    }

    /// Returns the last line of the user messages.
    pub fn last_line(&self) -> String {
        self.call.user().lines().last().unwrap_or_default().to_owned()
    }

    /// Returns the code words in the request.
    pub fn keys(&self) -> BTreeSet<&str> {
        keys_in(&self.text)
    }

    /// Returns the code words outside the prompt's data fences, which the model may therefore treat as instructions.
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

    /// Returns the first call for a further page that a note suggests and that the model has not made yet.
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

/// Renders a Chat Completions request as text: its tools, then its messages in order.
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

/// Starts a model that fetches every page that a note points to, then responds as `act` decides.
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
