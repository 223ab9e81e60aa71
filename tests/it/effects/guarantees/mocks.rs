//! Mocks of the shop, the provider and the webhook receiver. The model pays for an order, ships it, and reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use anthill_kit::model_server::{Call, DONE, Response, chunk, events};
use anthill_kit::wait::pause;
use serde_json::{Value, json};

/// The tools in the order in which the model calls them. `pay` has a key, and `ship` is irreversible.
pub(super) const TOOLS: [&str; 2] = ["pay", "ship"];

/// The output tokens of every response.
pub(super) const TOKENS: u64 = 300;

/// A tool and an order.
pub(super) type Write = (String, u64);

#[derive(Default)]
pub(super) struct Books {
    /// The key of each write that has taken effect.
    pub(super) done: BTreeMap<Write, Option<String>>,
    /// The writes that the model has asked for.
    pub(super) asked: BTreeSet<Write>,
    /// The orders for which the model has read a failure.
    pub(super) given_up: BTreeSet<u64>,
    /// Orders with their approved amounts.
    pub(super) approved: BTreeSet<(u64, u64)>,
    /// During a hold, the writes that may have left before it.
    pub(super) hold: Option<BTreeSet<Write>>,
    /// The order whose write the shop is slow to confirm.
    pub(super) in_flight: Option<u64>,
    pub(super) tokens_left: Option<u64>,
    /// The calls and jobs that a webhook has named, with its type.
    pub(super) notices: BTreeSet<(String, String)>,
    pub(super) breaches: Vec<String>,
}

pub(super) const fn needs_approval(order: u64) -> bool {
    order.is_multiple_of(2)
}

pub(super) fn respond(books: &Mutex<Books>, call: &Call) -> Response {
    let lock = || books.lock().expect("a lock");
    match call.target() {
        "/hook" => {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let body = call.body();
            let subject = body["data"].get("call_id").unwrap_or(&body["data"]["job_id"]);
            lock().notices.insert((text(&body["type"]), text(subject)));
            Response::json(200, &json!({}))
        }
        "/pay" | "/ship" => {
            let order = lock().write(call);
            if call.target() == "/ship" {
                lock().in_flight = Some(order);
                pause(Duration::from_millis(200));
                lock().in_flight.take_if(|slow| *slow == order);
            }
            Response::json(200, &json!("booked"))
        }
        _ => lock().reply(call),
    }
}

impl Books {
    fn write(&mut self, call: &Call) -> u64 {
        let number = |name: &str| {
            call.body()[name]
                .to_string()
                .trim_end_matches(".0")
                .parse()
                .expect("a number")
        };
        let order: u64 = number("order");
        let write = (call.target()[1..].to_owned(), order);
        let key = call.header("idempotency-key").map(str::to_owned);
        if self
            .hold
            .as_mut()
            .is_some_and(|may_arrive| !may_arrive.remove(&write))
        {
            self.breaches.push(format!("{write:?} was sent under a hold"));
        }
        if write.0 == "pay" && needs_approval(order) && !self.approved.contains(&(order, number("amount"))) {
            self.breaches.push(format!("{write:?} was not approved"));
        }
        if self
            .done
            .insert(write.clone(), key.clone())
            .is_some_and(|known| known.is_none() || known != key)
        {
            self.breaches.push(format!("{write:?} was made twice"));
        }
        order
    }

    fn reply(&mut self, call: &Call) -> Response {
        let text = call.body().to_string();
        let order = text
            .split_once("order #")
            .and_then(|(_, rest)| rest.split_once('#')?.0.parse().ok());
        let order: u64 = order.expect("the goal names an order");
        let limit = ["max_tokens", "max_completion_tokens"]
            .iter()
            .find_map(|name| call.body()[name].as_u64());
        let tokens = limit.unwrap_or(TOKENS).min(TOKENS);
        if let Some(left) = &mut self.tokens_left {
            if *left < tokens {
                self.breaches
                    .push(format!("order {order} has spent above the budget"));
            }
            *left = left.saturating_sub(tokens);
        }
        let outcomes = call.tool_outcomes();
        for (tool, (_, outcome)) in TOOLS.into_iter().zip(&outcomes) {
            if outcome.contains("The call failed") {
                self.given_up.insert(order);
            } else if !outcome.contains("draft") && !self.done.contains_key(&(tool.to_owned(), order)) {
                self.breaches.push(format!(
                    "the model was told that {tool} {order} is done: {outcome}"
                ));
            }
        }
        let (delta, finish) = match TOOLS.get(outcomes.len()) {
            Some(tool) => {
                self.asked.insert(((*tool).to_owned(), order));
                let amount = if call.body()["model"] == "other" {
                    json!(50.0)
                } else {
                    json!(50)
                };
                let arguments = json!({ "order": order, "amount": amount }).to_string();
                let function = json!({ "name": tool, "arguments": arguments });
                (
                    json!({ "tool_calls": [{ "index": 0, "id": tool, "type": "function", "function": function }] }),
                    "tool_calls",
                )
            }
            None => (json!({ "content": "Settled." }), "stop"),
        };
        let usage = json!({ "prompt_tokens": text.len() / 4, "completion_tokens": tokens });
        Response::stream(events(&[chunk(&delta, &json!(finish), &usage)]) + DONE)
    }
}
