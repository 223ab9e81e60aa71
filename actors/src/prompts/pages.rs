//! Paging of long tool results: how much of each a prompt shows, and the tool that reads the rest.
//!
//! A step records the whole result. The part shown depends only on the other results of the same response and on the
//! limit at that time, so it is identical in every later request, after a restart, and in a fork.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use anthill_contracts::id::ModelName;
use anthill_contracts::job::bundle::CLAIM_TOOL;
use anthill_contracts::job::conversation::CONVERSATION_TOOLS;
use anthill_contracts::job::wait::EXPAND;
use anthill_contracts::job::web::WEB_FETCH;
use anthill_contracts::job::workspace::BASH;
use anthill_contracts::ports::model::Models;
use anthill_contracts::ports::tool::{EffectClass, ToolCall, ToolOutput, ToolSpec};
use anthill_text::share::fair_share;
use serde_json::json;

use super::{WorkOrder, body};
use crate::step_loop::{ConversationTurn, POST_ARTIFACT};

/// Maximum size of a page. It does not apply to a subtask's report, which was written for the delegating agent to read.
const PAGE_BYTES_MAX: usize = 24 * 1024;

/// Minimum size of a page. In a shorter page, the paging markers would be longer than the content.
const PAGE_BYTES_MIN: usize = 512;

/// The pseudo step number of the input that did not fit in the first message.
pub(super) const INPUT_STEP: u64 = 0;

/// Tells the model to take notes, which stay in the prompt when pages are dropped. Appended to a paged tool result, before
/// the hint on how to read the next page.
pub(super) const TAKE_NOTES: &str =
    "\n[This page may be removed as you read on, so write down what you need from it.]";

/// Returns the largest prompt that fits a model's context window, allowing for the answer and for token estimation
/// error.
pub fn prompt_tokens_max(models: &dyn Models, model: &ModelName, answer_tokens_max: u32) -> Option<u32> {
    let window = models.provider(model).ok()?.context_tokens(model)?;
    Some((window - answer_tokens_max.min(window / 4)) / 5 * 4)
}

/// The tool with which an agent reads further pages.
#[derive(Debug)]
pub(super) struct Pager {
    pub(super) name: &'static str,
    /// Whether the role itself lists `expand`, and so may also read its subtasks' steps.
    is_listed: bool,
    /// The input that did not fit in the first message.
    pub(super) input: String,
    /// The complete input, so that the agent can reread parts that were dropped from the prompt during a long tool loop. The
    /// paging tool addresses this text with offsets that start at `input.len()`.
    whole_input: String,
}

impl Pager {
    /// Whether any of the order's tools can return a long result.
    pub(super) fn is_needed(order: &WorkOrder) -> bool {
        let is_short =
            |name: &str| CONVERSATION_TOOLS.contains(&name) || [CLAIM_TOOL, POST_ARTIFACT].contains(&name);
        let own = &order.roles.own_tools().tools;
        (order.tools.iter()).any(|tool| own.contains_key(&tool.name) || !is_short(&tool.name))
    }

    /// Adds the paging tool to the order. It is offered from the first request, because changing the tools invalidates
    /// the provider's cache.
    pub(super) fn offer(order: &mut WorkOrder) -> Self {
        let is_taken = order.roles.own_tools().tools.contains_key(EXPAND);
        let name = if is_taken { "expand_result" } else { EXPAND };
        let offset =
            json!({ "type": "integer", "description": "The byte of the step's result to continue from." });
        let listed = order.tools.iter_mut().find(|tool| !is_taken && tool.name == name);
        let is_listed = listed.is_some();
        match listed {
            Some(tool) => Arc::make_mut(&mut tool.schema)["properties"]["offset"] = offset,
            None => order.tools.push(ToolSpec {
                name: name.to_owned(),
                description: "Reads more of a shortened result. Use it only as a note in that result says."
                    .to_owned(),
                schema: Arc::new(json!({
                    "type": "object",
                    "properties": { "step": { "type": "integer" }, "offset": { "type": "integer" } },
                    "required": ["step", "offset"],
                })),
                effect: EffectClass::Pure,
            }),
        }
        Self {
            name,
            is_listed,
            input: String::new(),
            whole_input: body::render(&order.material.pieces, order.material.ranking),
        }
    }

    /// Returns the prompt text that describes the call to read a step's result from `offset`.
    pub(super) fn call_hint(&self, step: u64, offset: usize) -> String {
        format!(
            r#"call `{}` with {{"step": {step}, "offset": {offset}}}"#,
            self.name
        )
    }

    /// Returns the step and offset that a call requests, if it is a paging call.
    fn parse_call(&self, call: &ToolCall) -> Option<(Option<u64>, usize)> {
        // Small models put numbers in quotes.
        let number = |name: &str| {
            call.args[name]
                .as_u64()
                .or_else(|| call.args[name].as_str()?.parse().ok())
        };
        let is_for_lead = self.is_listed && (number("offset").is_none() || call.args["subtask"].is_string());
        let offset = usize::try_from(number("offset").unwrap_or(0)).unwrap_or(usize::MAX);
        (call.tool == self.name && !is_for_lead).then(|| (number("step"), offset))
    }

    /// Returns the text that `offset` points into for this step, and the offset at which that text starts.
    fn text_at<'a>(
        &'a self,
        turns: &'a [ConversationTurn],
        step: u64,
        offset: usize,
    ) -> Option<(&'a str, usize)> {
        match step {
            INPUT_STEP if offset < self.input.len() => Some((&self.input, 0)),
            INPUT_STEP => (!self.whole_input.is_empty()).then_some((&self.whole_input, self.input.len())),
            _ => turns.iter().find_map(|turn| match turn {
                ConversationTurn::Tool { seq, output, .. } if step_number(*seq) == step => {
                    Some((output.text.as_str(), 0))
                }
                _ => None,
            }),
        }
    }

    /// Serves a paging call. It only reads what the agent has already been given, so no policy check is needed.
    pub(super) fn read(&self, turns: &[ConversationTurn], call: &ToolCall) -> Option<ToolOutput> {
        let (step, offset) = self.parse_call(call)?;
        Some(match step.and_then(|step| self.text_at(turns, step, offset)) {
            None => ToolOutput::failure(
                "there is no such result; use the `step` and `offset` from the note in a shortened result",
            ),
            Some((text, base)) if offset - base >= text.len() => {
                ToolOutput::failure(format!("the result ends at offset {}", base + text.len()))
            }
            Some((text, base)) => {
                let rest = &text[text.floor_char_boundary(offset - base)..];
                ToolOutput::success(&rest[..rest.floor_char_boundary(PAGE_BYTES_MAX)])
            }
        })
    }

    /// Returns the part of each tool result that prompts show. The closure `room` receives the lowered token limit, if any,
    /// and returns the bytes available for all tool results of one model response.
    pub(super) fn pages(
        &self,
        order: &WorkOrder,
        turns: &[ConversationTurn],
        room: impl Fn(Option<u64>) -> usize,
    ) -> Pages {
        let own = &order.roles.own_tools().tools;
        let mut pages = Pages::new();
        let mut lowered = None;
        for batch in turns.split(|turn| matches!(turn, ConversationTurn::Reply(_))) {
            lowered = lowered_limit(batch).or(lowered);
            let results = || {
                batch.iter().filter_map(|turn| match turn {
                    ConversationTurn::Tool { seq, call, output } => {
                        let bytes_max = if own.contains_key(&call.tool) || call.tool == WEB_FETCH {
                            PAGE_BYTES_MAX
                        } else {
                            usize::MAX
                        };
                        Some((*seq, call, output, output.text.len().min(bytes_max)))
                    }
                    _ => None,
                })
            };
            let share = fair_share(results().map(|(.., bytes)| bytes), room(lowered)).max(PAGE_BYTES_MIN);
            for (seq, call, output, bytes) in results() {
                let continued = self.parse_call(call).filter(|_| output.ok);
                let continued = continued
                    .and_then(|(step, offset)| Some((step?, self.text_at(turns, step?, offset)?, offset)));
                let (step, (text, base), offset) =
                    continued.unwrap_or((step_number(seq), (&output.text, 0), 0));
                let start = base + text.floor_char_boundary(offset - base);
                let page = ResultPage {
                    step,
                    shown: start..start + output.text.floor_char_boundary(bytes.min(share)),
                    total: base + text.len(),
                };
                pages.insert(seq, page);
            }
        }
        pages
    }

    /// Returns the steps whose results the agent has not seen in full.
    pub(super) fn unread_steps(&self, pages: &Pages) -> Vec<u64> {
        let mut pages: Vec<&ResultPage> = pages.values().collect();
        pages.sort_by_key(|page| page.shown.start);
        let mut progress = BTreeMap::from([(INPUT_STEP, (0, self.input.len()))]);
        for page in pages {
            let (read, _) = progress.entry(page.step).or_insert((0, page.total));
            if page.shown.start <= *read {
                *read = page.shown.end.max(*read);
            }
        }
        let unread = progress.into_iter().filter(|(_, (read, total))| read < total);
        unread.map(|(step, _)| step).collect()
    }
}

/// The shown part of each result, by the `seq` of its step.
pub(super) type Pages = BTreeMap<u32, ResultPage>;

/// The part of a step's result that a prompt shows.
#[derive(Debug)]
pub(super) struct ResultPage {
    pub(super) step: u64,
    pub(super) shown: Range<usize>,
    /// The length of the whole result.
    pub(super) total: usize,
}

/// Whether a turn is a result that was truncated before it was recorded, so that paging cannot recover the rest.
pub(super) fn is_truncated_result(turn: &ConversationTurn) -> bool {
    matches!(turn, ConversationTurn::Tool { call, output, .. }
        if output.text.ends_with("is too long to keep]") || call.tool == BASH && output.text.contains("\n[cut: "))
}

/// Returns the token limit that was set the last time a provider rejected a prompt as too long.
pub(super) fn lowered_limit(turns: &[ConversationTurn]) -> Option<u64> {
    turns.iter().rev().find_map(|turn| match turn {
        ConversationTurn::TooLong(limit) => Some(*limit),
        _ => None,
    })
}

/// Converts a sequence number to the 1-based step number that models and transcripts use.
fn step_number(seq: u32) -> u64 {
    u64::from(seq) + 1
}
