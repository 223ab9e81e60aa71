//! The demo's mock model: a few rules that map one request to one response.
//!
//! It is stateless and knows nothing about the project's check. Like a real model, it follows an instruction
//! only if the request contains it.

use anthill_contracts::job::wait::{DELEGATE, SUBTASK_HEADING};
use serde_json::{Value, json};

/// The only instruction that the mock understands. It may appear anywhere in a request. The quoted text after it is the
/// line with which a reply must end.
const CLOSING_RULE: &str = "must end with the line ";

#[derive(Debug)]
pub(super) enum DemoModelResponse {
    Calls(Vec<(&'static str, Value)>),
    /// The report of an agent that delegated the tickets.
    Text(String),
    /// A reply to a ticket.
    Reply {
        text: String,
        ticket: String,
        /// Whether the request contains an earlier reply that was rejected.
        is_revision: bool,
    },
}

/// A Chat Completions request.
struct DemoModelRequest<'a> {
    messages: &'a [Value],
    tools: &'a [Value],
}

pub(super) fn answer(request: &Value) -> DemoModelResponse {
    let list = |key: &str| request[key].as_array().map_or(&[][..], Vec::as_slice);
    let conversation = DemoModelRequest {
        messages: list("messages"),
        tools: list("tools"),
    };
    if conversation.tool(DELEGATE).is_some() {
        conversation.respond_as_lead()
    } else {
        conversation.respond_as_clerk()
    }
}

impl DemoModelRequest<'_> {
    /// Acts as a delegating agent: takes the assigned tickets (by default, those in the file), delegates them, and reports.
    fn respond_as_lead(&self) -> DemoModelResponse {
        let reports = self.tool_results(DELEGATE);
        if !reports.is_empty() {
            return DemoModelResponse::Text(reports.join("\n\n"));
        }
        if let Some(tickets) = self.assignment() {
            return DemoModelResponse::Calls(
                tickets
                    .lines()
                    .map(|ticket| (DELEGATE, json!({ "task": ticket })))
                    .collect(),
            );
        }
        let Some(file) = self.tool_results("read_file").pop() else {
            return DemoModelResponse::Calls(vec![("read_file", json!({ "path": "tickets.txt" }))]);
        };
        // Skip the first line, which is the file's name.
        let (refunds, questions): (Vec<&str>, Vec<&str>) =
            file.lines().skip(1).partition(|ticket| wants_refund(ticket));
        let groups = [("refunds", refunds), ("questions", questions)]
            .into_iter()
            .filter(|(_, tickets)| !tickets.is_empty());
        DemoModelResponse::Calls(
            groups
                .map(|(role, tickets)| (DELEGATE, json!({ "role": role, "task": tickets.join("\n") })))
                .collect(),
        )
    }

    /// Looks up a ticket's order, refunds it on request, logs the ticket, and replies.
    fn respond_as_clerk(&self) -> DemoModelResponse {
        let ticket = self.assignment().unwrap_or_default();
        let mut numbers = ticket.split(|character: char| !character.is_ascii_digit());
        let order: Option<u32> = numbers
            .find(|digits| digits.len() >= 4)
            .and_then(|digits| digits.parse().ok());
        let found = self.tool_results("order").pop().unwrap_or_default();
        let price = found
            .split_once("price ")
            .and_then(|(_, rest)| rest.split(',').next()?.parse::<f64>().ok());
        let steps = [
            ("order", order.map(|order| json!({ "order": order }))),
            (
                "refund",
                price
                    .filter(|_| wants_refund(&ticket))
                    .map(|price| json!({ "order": order, "amount": price })),
            ),
            (
                "append_artifact",
                Some(json!({ "name": "shift-log", "text": ticket })),
            ),
        ];
        for (tool, arguments) in steps {
            if let Some(arguments) =
                arguments.filter(|_| self.tool(tool).is_some() && self.tool_results(tool).is_empty())
            {
                return DemoModelResponse::Calls(vec![(tool, arguments)]);
            }
        }
        let mut text = match (price, self.tool_results("refund").pop()) {
            (None, _) => "We could not find your order. Please send us its number.".to_owned(),
            (Some(price), Some(result)) if result.starts_with("refunded") => {
                format!("We are sorry, and have refunded ${price}.")
            }
            (Some(_), Some(_)) => "We are sorry, but we could not refund your order.".to_owned(),
            (Some(_), None) => format!("We have looked up your {found}."),
        };
        if let Some(line) = self
            .messages
            .iter()
            .rev()
            .find_map(|message| required_closing_line(&message_text(message)))
        {
            text = format!("{text}\n{line}");
        }
        let is_reply = |message: &Value| message["role"] == "assistant" && message["tool_calls"].is_null();
        DemoModelResponse::Reply {
            text,
            ticket,
            is_revision: self.messages.iter().any(is_reply),
        }
    }

    fn tool(&self, name: &str) -> Option<&Value> {
        self.tools.iter().find(|tool| tool["function"]["name"] == name)
    }

    /// Returns the subtask in the request, if there is one.
    fn assignment(&self) -> Option<String> {
        let first = message_text(self.messages.iter().find(|message| message["role"] == "user")?);
        let (_, task) = first.split_once(SUBTASK_HEADING)?;
        Some(task.split("\n\n").next()?.trim().to_owned())
    }

    /// Returns the results of earlier calls of `tool`.
    fn tool_results(&self, tool: &str) -> Vec<String> {
        let calls = self
            .messages
            .iter()
            .filter_map(|message| message["tool_calls"].as_array())
            .flatten();
        let results = calls
            .filter(|call| call["function"]["name"] == tool)
            .filter_map(|call| {
                self.messages
                    .iter()
                    .find(|message| message["tool_call_id"] == call["id"])
            });
        results
            .map(|message| strip_tags(&message_text(message)))
            .collect()
    }
}

fn wants_refund(ticket: &str) -> bool {
    ticket.to_lowercase().contains("refund")
}

fn message_text(message: &Value) -> String {
    match &message["content"] {
        Value::Array(parts) => parts
            .iter()
            .filter_map(|part| part["text"].as_str())
            .collect::<Vec<_>>()
            .join("\n"),
        content => content.as_str().unwrap_or_default().to_owned(),
    }
}

/// Strips the tags around a tool's result.
fn strip_tags(result: &str) -> String {
    let lines = result
        .lines()
        .filter(|line| !(line.starts_with('<') && line.ends_with('>')));
    lines.collect::<Vec<_>>().join("\n").trim().to_owned()
}

fn required_closing_line(text: &str) -> Option<String> {
    let (_, rest) = text.split_once(CLOSING_RULE)?;
    Some(rest.split('"').nth(1)?.trim_end_matches('\\').to_owned())
}
