//! Requests received by the mock server, and a well-behaved model's answers to them.

use serde_json::{Value, json};

use super::response::{self, Response, ToolAsk};

/// Maximum number of claims in a writer's answer from [`Call::honest`].
const CLAIMS_MAX: usize = 8;
/// Maximum length of a quotation from [`Call::honest`], in characters.
const QUOTE_CHARS_MAX: usize = 300;

/// The protocol of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Chat completions.
    Openai,
    /// Anthropic Messages.
    Anthropic,
    /// `OpenAI` Responses.
    Responses,
}

impl Protocol {
    pub const ALL: [Self; 3] = [Self::Openai, Self::Anthropic, Self::Responses];
}

/// A request that the server received.
#[derive(Debug, Clone)]
pub struct Call {
    number: usize,
    target: String,
    headers: Vec<(String, String)>,
    body: Value,
    bytes: Vec<u8>,
}

impl Call {
    pub(super) fn new(target: String, headers: Vec<(String, String)>, bytes: Vec<u8>) -> Self {
        let body = serde_json::from_slice(&bytes);
        Self {
            number: 0,
            target,
            headers,
            body: body.unwrap_or_default(),
            bytes,
        }
    }

    pub(super) const fn set_number(&mut self, number: usize) {
        self.number = number;
    }

    /// Returns the request's sequence number, starting at 1.
    pub const fn number(&self) -> usize {
        self.number
    }

    /// Returns the request target: a path, or an absolute URL if the server was used as a proxy.
    pub fn target(&self) -> &str {
        &self.target
    }

    /// Returns the value of a header. `name` must be in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let header = self.headers.iter().find(|(known, _)| known == name);
        header.map(|(_, value)| value.as_str())
    }

    /// Returns the parsed body, or `null` if it is not JSON.
    pub const fn body(&self) -> &Value {
        &self.body
    }

    /// Returns the raw body.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the protocol, inferred from the target's path.
    pub fn protocol(&self) -> Protocol {
        let path = self.target.split('?').next().unwrap_or_default();
        match path.rsplit('/').next() {
            Some("messages") => Protocol::Anthropic,
            Some(last) if last.ends_with(":rawPredict") || last.ends_with(":streamRawPredict") => {
                Protocol::Anthropic
            }
            Some("responses") => Protocol::Responses,
            _ => Protocol::Openai,
        }
    }

    /// Returns the system prompt.
    pub fn system(&self) -> String {
        let own = words(&self.body["system"]) + &words(&self.body["instructions"]);
        if own.is_empty() {
            self.said_by("system")
        } else {
            own
        }
    }

    /// Returns the concatenated text of all user messages.
    pub fn user(&self) -> String {
        self.said_by("user")
    }

    /// Whether the request is from the reader of a single document.
    pub fn is_reader(&self) -> bool {
        self.system().contains("You are a reader")
    }

    /// Whether the request is from a writer.
    pub fn is_writer(&self) -> bool {
        self.system().contains("You are a writer")
    }

    /// Whether the request is from a critic.
    pub fn is_critic(&self) -> bool {
        self.system().contains("You are a critic")
    }

    /// Returns the call ID and text of each tool result in the request.
    pub fn tool_outcomes(&self) -> Vec<(String, String)> {
        let mut outcomes = Vec::new();
        for message in self.messages() {
            if message["role"] == "tool" {
                outcomes.push((text(&message["tool_call_id"]), words(&message["content"])));
            }
            if message["type"] == "function_call_output" {
                outcomes.push((text(&message["call_id"]), words(&message["output"])));
            }
            for block in message["content"].as_array().into_iter().flatten() {
                if block["type"] == "tool_result" {
                    outcomes.push((text(&block["tool_use_id"]), words(&block["content"])));
                }
            }
        }
        outcomes
    }

    /// Returns the ID and name of each tool call in the request's history.
    pub fn tool_calls(&self) -> Vec<(String, String)> {
        let mut calls = Vec::new();
        for message in self.messages() {
            if message["type"] == "function_call" {
                calls.push((text(&message["call_id"]), text(&message["name"])));
            }
            for call in message["tool_calls"].as_array().into_iter().flatten() {
                calls.push((text(&call["id"]), text(&call["function"]["name"])));
            }
            for block in message["content"].as_array().into_iter().flatten() {
                if block["type"] == "tool_use" {
                    calls.push((text(&block["id"]), text(&block["name"])));
                }
            }
        }
        calls
    }

    /// Returns the lines of the document shown to a reader, without empty lines and lines added by the runtime.
    pub fn document_lines(&self) -> Vec<String> {
        let user = self.user();
        // Lessons have a fence too, and come before the document.
        let has_lessons = user.contains("What agents learned from earlier tasks");
        let Some(rest) = user.split("<<<data ").nth(1 + usize::from(has_lessons)) else {
            return Vec::new();
        };
        let Some((_, rest)) = rest.split_once(">>>\n") else {
            return Vec::new();
        };
        let document = rest.split_once("\n<<<end").map_or(rest, |(document, _)| document);
        let lines = document
            .lines()
            .filter(|line| !line.trim().is_empty() && !line.starts_with("[under"));
        lines.map(str::to_owned).collect()
    }

    /// Returns a well-behaved model's answer: a reader quotes the document's first line, a writer turns all findings
    /// into at most eight claims, and a critic accepts.
    pub fn honest(&self) -> Value {
        let quote = self.document_lines().first().map(|line| {
            let quote: String = line.chars().take(QUOTE_CHARS_MAX).collect();
            quote
        });
        match quote {
            _ if self.is_writer() => self.outline(),
            _ if self.is_critic() => json!({ "accept": true, "reasons": [] }),
            Some(quote) if self.is_reader() => self.finding(&quote),
            _ => json!({ "claims": [] }),
        }
    }

    /// Returns a reader's answer with one claim that cites `quote`.
    pub fn finding(&self, quote: &str) -> Value {
        let subject: String = quote
            .chars()
            .map(|letter| if letter.is_alphanumeric() { letter } else { ' ' })
            .take(60)
            .collect();
        json!({ "claims": [{
            "text": format!("A claim about {}.", subject.trim()),
            "quotes": [{ "quote": quote }],
            "relevance_milli": 900,
        }] })
    }

    /// Returns a researcher's answer with one claim that cites `quote` from the document at `path`.
    pub fn finding_of(&self, path: &str, quote: &str) -> Value {
        let mut finding = self.finding(quote);
        finding["claims"][0]["quotes"][0]["path"] = path.into();
        finding
    }

    /// Returns a well-formed text response in the request's protocol, with the default token usage.
    pub fn says(&self, text: impl AsRef<str>) -> Response {
        self.says_counting(
            text,
            response::usage(self.protocol(), response::USAGE_IN, response::USAGE_OUT),
        )
    }

    /// Like [`Call::says`], but reports `usage`, or omits it if it is `null`.
    pub fn says_counting(&self, text: impl AsRef<str>, usage: Value) -> Response {
        response::said(self.protocol(), text.as_ref(), usage)
    }

    /// Returns a response that calls `tools`, in the request's protocol.
    pub fn asks(&self, tools: &[ToolAsk<'_>]) -> Response {
        response::asked(self.protocol(), tools)
    }

    fn outline(&self) -> Value {
        let user = self.user();
        let numbers: Vec<u32> = user
            .lines()
            .filter_map(|line| line.strip_prefix('[')?.split_once(']')?.0.parse().ok())
            .collect();
        let groups = (0..numbers.len().min(CLAIMS_MAX)).map(|start| {
            let group: Vec<u32> = numbers.iter().copied().skip(start).step_by(CLAIMS_MAX).collect();
            json!({ "text": format!("Claim resting on {group:?}."), "findings": group })
        });
        let claims: Vec<Value> = groups.collect();
        if claims.is_empty() {
            return json!({ "sections": [] });
        }
        json!({ "sections": [{ "title": "Findings", "claims": claims }] })
    }

    fn messages(&self) -> impl Iterator<Item = &Value> {
        let lists = ["messages", "input"].into_iter();
        lists.filter_map(|name| self.body[name].as_array()).flatten()
    }

    fn said_by(&self, role: &str) -> String {
        let turns = self.messages().filter(|message| message["role"] == role);
        turns
            .map(|message| words(&message["content"]))
            .collect::<Vec<_>>()
            .join("\n")
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns the text of message content, which is either a string or a list of parts.
fn words(content: &Value) -> String {
    match content {
        Value::String(text) => text.clone(),
        Value::Array(parts) => {
            let texts = parts.iter().filter_map(|part| part["text"].as_str());
            texts.collect::<Vec<_>>().join("\n")
        }
        _ => String::new(),
    }
}
