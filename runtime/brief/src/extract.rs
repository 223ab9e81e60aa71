//! The `builtin/extract` model, which serves requests from their structured data by ranking passages, without a
//! language model, a network or any cost.
//!
//! Every claim is an excerpt of a source, so its quotations always verify, and equal requests get equal responses.
//!
//! A reader splits its document into quotable units (`pieces`), extends each with its neighbors (`excerpt`),
//! matches it against the question (`question`, `relevance`), and reports the best ones with their term
//! statistics (`evidence`). `corpus` then ranks the claims of all readers, weighting terms by their rarity
//! across all documents. `write` arranges the remaining claims into sections.

mod corpus;
mod evidence;
mod excerpt;
mod judge;
mod markup;
mod pieces;
mod question;
mod read;
mod relevance;
mod search;
mod sentences;
mod similarity;
mod strategy;
mod titles;
mod words;
mod write;

use anthill_contracts::ports::model::{Message, ModelRequest, SimulatedReply, StopReason, estimate_tokens};
use serde::Serialize;
use strategy::ReadingStrategy;

use crate::answer::FindingsAnswer;
use crate::request_data::RequestData;

pub use strategy::STRATEGIES;

pub(crate) use corpus::rank;
pub(crate) use evidence::ReaderReport;

const SUMMARY_SENTENCES: usize = 3;

/// Responds to a request from its structured data. Without recognized data, summarizes the last user message.
pub fn answer(request: &ModelRequest) -> SimulatedReply {
    let tokens_max = request.answer_tokens_max;
    let asked = RequestData::from_request(request);
    match &asked {
        RequestData::Prompt => text_response(summarize(last_user_text(&request.messages)), tokens_max),
        RequestData::Read {
            question,
            passages,
            claims_max,
            strategy,
            ..
        } => {
            let strategy = ReadingStrategy::parse_or_default(strategy.as_deref());
            fit_to_tokens(
                read::read_document(question, passages, *claims_max as usize, strategy),
                tokens_max,
                shrink,
            )
        }
        RequestData::Write {
            findings,
            sections_max,
            claims_max,
            words_max,
            ..
        } => {
            let room = write::OutlineLimits {
                sections: *sections_max as usize,
                claims: *claims_max as usize,
                words: *words_max as usize,
            };
            fit_to_tokens(
                write::build_outline(findings, room),
                tokens_max,
                write::drop_last_claim,
            )
        }
        RequestData::Answer {
            question,
            found,
            claims_max,
        } => {
            let tool_calls = search::next_calls(request, question, found);
            if !tool_calls.is_empty() {
                return SimulatedReply {
                    text: String::new(),
                    tool_calls,
                    stop: StopReason::ToolCalls,
                };
            }
            let report = read::read_document(
                question,
                &search::sorted_passages(found),
                *claims_max as usize,
                ReadingStrategy::default(),
            );
            fit_to_tokens(report, tokens_max, shrink)
        }
        RequestData::Judge { claims, .. } => {
            fit_to_tokens(judge::review_claims(claims), tokens_max, |opinion| {
                opinion.reasons.pop().is_some()
            })
        }
        RequestData::Plan { example, .. } => fit_to_tokens(example.clone(), tokens_max, |_| false),
    }
}

/// Drops a report's last claim. If at most one claim is left, drops the ranking evidence first. Returns whether
/// anything was dropped.
fn shrink(report: &mut ReaderReport<FindingsAnswer>) -> bool {
    if report.body.claims.len() <= 1 && report.evidence.take().is_some() {
        return true;
    }
    if let Some(evidence) = &mut report.evidence {
        evidence.matches.pop();
    }
    report.body.claims.pop().is_some()
}

/// Serializes a response as JSON, applying `shrink` until it fits the token limit.
fn fit_to_tokens<T: Serialize>(
    mut answer: T,
    tokens_max: u32,
    shrink: impl Fn(&mut T) -> bool,
) -> SimulatedReply {
    loop {
        let text = serde_json::to_string(&answer).unwrap_or_default();
        if estimate_tokens(text.len()) <= u64::from(tokens_max) || !shrink(&mut answer) {
            return text_response(text, tokens_max);
        }
    }
}

/// Wraps a text in a response, and truncates it if it exceeds the token limit.
fn text_response(text: String, tokens_max: u32) -> SimulatedReply {
    let fits = estimate_tokens(text.len()) <= u64::from(tokens_max);
    let bytes_max = (tokens_max as usize).saturating_mul(4);
    SimulatedReply {
        text: if fits {
            text
        } else {
            words::truncate_bytes(&text, bytes_max).to_owned()
        },
        tool_calls: Vec::new(),
        stop: if fits { StopReason::End } else { StopReason::Length },
    }
}

fn last_user_text(messages: &[Message]) -> &str {
    messages
        .iter()
        .rev()
        .find_map(|message| match message {
            Message::User { text, .. } => Some(text.as_str()),
            _ => None,
        })
        .unwrap_or_default()
}

/// Returns the most central sentences of a text, in their original order.
fn summarize(text: &str) -> String {
    read::most_central_sentences(text, SUMMARY_SENTENCES).join(" ")
}

#[cfg(test)]
mod tests;
