//! The `builtin/extract` model, which serves requests from their structured data by ranking passages, without a
//! language model, a network or any cost.
//!
//! Every claim is an excerpt of a source, so its quotations always verify, and equal requests get equal responses.
//!
//! A reader splits its document into `pieces`, completes each to an `excerpt`, matches that against the `question`
//! (`relevance`), and reports the best ones with their `evidence`. Before the writer starts, `corpus` ranks the claims
//! of all readers by the rarity of the terms in all documents. `write` puts the remaining ones into sections.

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

use anthill_contracts::ports::model::{Draft, Message, ModelRequest, StopReason, usual_tokens};
use serde::Serialize;
use strategy::Strategy;

use crate::answer::FindingsAnswer;
use crate::asked::Asked;

pub use strategy::STRATEGIES;

pub(crate) use corpus::rank;
pub(crate) use evidence::Report;

const SUMMARY_SENTENCES: usize = 3;

/// Responds to a request from its structured data. Without recognized data, summarizes the last user message.
pub fn answer(request: &ModelRequest) -> Draft {
    let tokens_max = request.answer_tokens_max;
    let asked = Asked::of(request);
    match &asked {
        Asked::Prompt => said(summary(last_user_text(&request.messages)), tokens_max),
        Asked::Read {
            question,
            passages,
            claims_max,
            strategy,
            ..
        } => {
            let strategy = Strategy::of(strategy.as_deref());
            fit(
                read::report(question, passages, *claims_max as usize, strategy),
                tokens_max,
                shrink,
            )
        }
        Asked::Write {
            findings,
            sections_max,
            claims_max,
            words_max,
            ..
        } => {
            let room = write::Room {
                sections: *sections_max as usize,
                claims: *claims_max as usize,
                words: *words_max as usize,
            };
            fit(write::outline(findings, room), tokens_max, write::drop_last)
        }
        Asked::Answer {
            question,
            found,
            claims_max,
        } => {
            let tool_calls = search::next_calls(request, question, found);
            if !tool_calls.is_empty() {
                return Draft {
                    text: String::new(),
                    tool_calls,
                    stop: StopReason::ToolCalls,
                };
            }
            let report = read::report(
                question,
                &search::in_order(found),
                *claims_max as usize,
                Strategy::default(),
            );
            fit(report, tokens_max, shrink)
        }
        Asked::Judge { claims, .. } => fit(judge::opinion(claims), tokens_max, |opinion| {
            opinion.reasons.pop().is_some()
        }),
        Asked::Plan { example, .. } => fit(example.clone(), tokens_max, |_| false),
    }
}

/// Drops the last claim of a report, and returns whether anything was dropped. The evidence is dropped before the best
/// claim.
fn shrink(report: &mut Report<FindingsAnswer>) -> bool {
    if report.body.claims.len() <= 1 && report.evidence.take().is_some() {
        return true;
    }
    if let Some(evidence) = &mut report.evidence {
        evidence.matches.pop();
    }
    report.body.claims.pop().is_some()
}

/// Serializes a response as JSON, applying `shrink` until it fits the token limit.
fn fit<T: Serialize>(mut answer: T, tokens_max: u32, shrink: impl Fn(&mut T) -> bool) -> Draft {
    loop {
        let text = serde_json::to_string(&answer).unwrap_or_default();
        if usual_tokens(text.len()) <= u64::from(tokens_max) || !shrink(&mut answer) {
            return said(text, tokens_max);
        }
    }
}

/// Wraps a text in a response, and truncates it if it exceeds the token limit.
fn said(text: String, tokens_max: u32) -> Draft {
    let fits = usual_tokens(text.len()) <= u64::from(tokens_max);
    let bytes_max = (tokens_max as usize).saturating_mul(4);
    Draft {
        text: if fits {
            text
        } else {
            words::head(&text, bytes_max).to_owned()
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
fn summary(text: &str) -> String {
    read::most_central(text, SUMMARY_SENTENCES).join(" ")
}

#[cfg(test)]
mod tests;
