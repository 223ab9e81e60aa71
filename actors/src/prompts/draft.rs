//! A request under construction, and the order in which its parts are dropped if it exceeds a limit.

use std::borrow::Cow;
use std::collections::BTreeSet;

use anthill_bundle::checks::QUOTES;
use anthill_bundle::roles::NotReady;
use anthill_contracts::job::bundle::{CheckSpec, RoleInput};
use anthill_contracts::job::document::Passage;
use anthill_contracts::ports::model::{Message, ModelRequest, ModelSettings, RequestHints, estimate_tokens};
use anthill_contracts::ports::native::{PieceRanking, PromptPiece};
use anthill_text::overlap::{overlap_with, words};
use minijinja::value::Serde;
use minijinja::{Value, context};
use serde_json::Value as Json;

use super::history::ChatHistory;
use super::pages::{INPUT_STEP, Pager};
use super::turns::{self, DraftMessage};
use super::{PromptManifest, PromptPart, WorkOrder, body, fence, images, signals};
use crate::default_composer::{DOCUMENT_KEY, ROW_KEY};

/// A provider's token overhead per message.
const MESSAGE_TOKENS: u64 = 4;

/// Minimum size to which a prompt piece is truncated. A shorter piece would be useless, so it is dropped instead.
const PIECE_BYTES_MIN: usize = 64;

/// Minimum size of a tool result that may be replaced with a marker. Replacing a smaller one would save nothing.
const RESULT_BYTES_MIN: usize = 256;

/// Tells the model to start with a tool call. Without this note, a small model answers from memory and invents its sources.
const UNSEEN_DOCUMENTS: &str =
    "\n\nYou have not seen the documents yet, so do not answer yet. Start with a tool call.";

/// The prefix that all of an agent's requests share.
#[derive(Debug)]
pub(super) struct PromptPrefix {
    pub(super) order: WorkOrder,
    pub(super) system: String,
    /// The first message, with nothing omitted.
    pub(super) first_turn: String,
    /// The rendered signals.
    pub(super) signals: String,
    /// Estimated tokens of the tools that may be called.
    pub(super) tools_tokens: u64,
    pub(super) history: Option<ChatHistory>,
    pub(super) pager: Option<Pager>,
}

impl PromptPrefix {
    /// Whether later requests must retain all the input that the first request contained, because no tool can fetch it again.
    pub(super) fn pins_input(&self) -> bool {
        self.pager.is_none() && !self.order.material.pieces.is_empty() && !self.order.roles.is_v1()
    }

    /// Returns how many leading bytes of the first message are the same for other tasks. They hold the goal and, for a task
    /// of a `map` node, the instructions.
    fn shared_bytes(&self) -> usize {
        let order = &self.order;
        let Some(rest) = self.first_turn.strip_prefix(&order.goal) else {
            return 0;
        };
        let instructions = order.instructions.as_deref().filter(|_| order.is_map_task);
        let rest = instructions
            .and_then(|text| rest.trim_start().strip_prefix(text))
            .unwrap_or(rest);
        self.first_turn.len() - rest.len()
    }
}

/// A request's limits, in tokens.
#[derive(Debug, Clone, Copy)]
pub(super) struct PromptLimits {
    /// Above this, results and turns that the model has already seen are dropped.
    pub(super) seen: u64,
    /// Above this, pieces of the material are dropped too.
    pub(super) material: u64,
}

pub(super) fn first_turn(
    order: &WorkOrder,
    signals: &str,
    pieces: &[PromptPiece],
    left_out: usize,
) -> Result<String, NotReady> {
    let row = order.material.data.get(ROW_KEY).and_then(Json::as_object);
    let body = row.map_or_else(
        || body::render(pieces, order.material.ranking),
        fence::render_cells,
    );
    let contract = order.contract(false);
    let about = match order.material.words.get(DOCUMENT_KEY) {
        Some(name) if !order.roles.is_v1() => format!("The document {name}"),
        _ => order.roles.versioned_text("Input to work on"),
    };
    let common = context! {
        goal => order.goal.as_str(),
        params => Value::from(Serde(&order.params)),
        instructions => order.instructions.as_deref(),
        fence => fence::name(&body),
        body => body.as_str(),
        left_out => left_out,
        signals => signals,
        signals_fence => if order.roles.is_v1() { fence::name(signals) } else { fence::short_name(signals) },
        lessons => order.requests_lessons_upfront(),
        schema => contract.map(|contract| contract.schema.schema.to_string()),
        about => about,
    };
    let words = context! { ..Value::from(Serde(&order.material.words)), ..common };
    match row {
        Some(_) => order.roles.row(&order.role, words),
        None if must_find_quotations(order) => Ok(order.roles.user(&order.role, words)? + UNSEEN_DOCUMENTS),
        None => order.roles.user(&order.role, words),
    }
}

fn must_find_quotations(order: &WorkOrder) -> bool {
    let role = &order.role.spec;
    let is_quotes = |check: &CheckSpec| matches!(check, CheckSpec::Native(name) if name == QUOTES);
    role.input == RoleInput::Inputs
        && role.checks.iter().any(is_quotes)
        && !order.callable_tools().is_empty()
        && !order.roles.is_v1()
}

/// A request under construction.
pub(super) struct RequestDraft<'a> {
    prefix: &'a PromptPrefix,
    /// The remaining pieces, or `None` until the first one is dropped.
    retained: Option<RetainedPieces>,
    /// The remaining earlier turns of a chat.
    history: Option<Cow<'a, ChatHistory>>,
    pub(super) later: Vec<DraftMessage>,
    /// Whether a check has rejected an answer.
    pub(super) is_revising: bool,
    /// The number of messages at the start of `later` that predate the last conversation restart. The request includes them
    /// only as a recap in its first message.
    folded: usize,
}

/// The material's pieces, with dropped ones set to `None`.
struct RetainedPieces {
    pieces: Vec<Option<PromptPiece>>,
    /// The indices of the remaining pieces, most important first.
    ranking: Vec<usize>,
}

impl RetainedPieces {
    fn new(order: &WorkOrder) -> Self {
        Self {
            pieces: order.material.pieces.iter().cloned().map(Some).collect(),
            ranking: rank_pieces(order),
        }
    }

    fn remaining(&self) -> Vec<PromptPiece> {
        self.pieces.iter().flatten().cloned().collect()
    }
}

impl<'a> RequestDraft<'a> {
    pub(super) fn new(prefix: &'a PromptPrefix) -> Self {
        Self {
            prefix,
            retained: None,
            history: prefix.history.as_ref().map(Cow::Borrowed),
            later: Vec::new(),
            is_revising: false,
            folded: 0,
        }
    }

    /// Starts a new conversation: the messages so far become a recap in the first message.
    ///
    /// To leave space for the new conversation, old tool results are dropped until the draft is at half its
    /// limit. If the agent has tools, old chat turns and material are then dropped until it is at three
    /// quarters.
    pub(super) fn fold_into_recap(&mut self, limits: PromptLimits) {
        self.folded = self.later.len();
        self.later.iter_mut().for_each(DraftMessage::drop_provider_state);
        let target = limits.seen / 2;
        let mut excess = self.manifest().tokens().saturating_sub(target);
        while excess > 0 {
            match self.drop_old_result() {
                0 => break,
                saved => excess = excess.saturating_sub(saved),
            }
        }
        if self.folded == 0 || self.prefix.order.callable_tools().is_empty() {
            return;
        }
        excess = excess.saturating_sub(target / 2 + limits.material - limits.seen);
        while excess > 0 {
            let saved = match self.drop_oldest_turn() {
                0 => self.drop_piece(excess),
                saved => saved,
            };
            if saved == 0 {
                break;
            }
            excess = excess.saturating_sub(saved);
        }
    }

    /// Drops old tool results, then old chat turns, then pieces of the material, until the draft fits its limits.
    pub(super) fn shorten(&mut self, limits: PromptLimits) {
        loop {
            let tokens = self.manifest().tokens();
            let mut saved = 0;
            while tokens.saturating_sub(saved) > limits.seen {
                let before = saved;
                let material_excess = (tokens - saved).saturating_sub(limits.material);
                saved += self.drop_old_result();
                if saved == before && (material_excess > 0 || self.folded == 0) {
                    saved += self.drop_oldest_turn();
                }
                if saved == before && material_excess > 0 {
                    saved += self.drop_piece(material_excess);
                }
                if saved == before {
                    saved += self.drop_last_result();
                }
                if saved == before {
                    break;
                }
            }
            if saved == 0 {
                return;
            }
        }
    }

    /// Drops the oldest tool result, unless it is unread or the only one left. Returns the tokens saved.
    fn drop_old_result(&mut self) -> u64 {
        let mut results = self.later.iter_mut().filter(|drafted| is_worth_dropping(drafted));
        let oldest = results.next().filter(|oldest| !oldest.is_unread);
        match (oldest, results.next()) {
            (Some(oldest), Some(_)) => replace_with_marker(oldest),
            _ => 0,
        }
    }

    fn drop_last_result(&mut self) -> u64 {
        let mut results = self.later.iter_mut();
        let last = results.find(|drafted| is_worth_dropping(drafted) && !drafted.is_unread);
        last.map_or(0, replace_with_marker)
    }

    /// Drops the oldest chat turn. Returns the tokens saved.
    fn drop_oldest_turn(&mut self) -> u64 {
        let order = &self.prefix.order;
        let (Some(history), Some(context)) = (&mut self.history, &order.conversation) else {
            return 0;
        };
        if history.messages.is_empty() || order.roles.is_v1() {
            return 0;
        }
        let shorter = ChatHistory::new(context, &order.roles, history.skipped + 1);
        let saved = estimate_tokens(history.bytes.saturating_sub(shorter.bytes)).max(1);
        *history = Cow::Owned(shorter);
        saved
    }

    /// Returns the text of the omitted material.
    pub(super) fn omitted_input(&self) -> String {
        let material = &self.prefix.order.material;
        let kept = self.retained.iter().flat_map(|kept| &kept.pieces);
        let rests = material.pieces.iter().zip(kept).filter_map(|(piece, kept)| {
            let rest = &piece.text[kept.as_ref().map_or(0, |kept| kept.text.len())..];
            (!rest.is_empty()).then(|| PromptPiece {
                text: rest.to_owned(),
                ..piece.clone()
            })
        });
        body::render(&rests.collect::<Vec<_>>(), material.ranking)
    }

    /// Whether the draft has dropped a tool result, a chat turn, or any input that the first request contained.
    pub(super) fn is_shortened(&self) -> bool {
        let never_shown = self.prefix.pager.as_ref().map_or(0, |pager| pager.input.len());
        self.later.iter().any(|drafted| drafted.is_dropped)
            || self.folded > 0 && self.omitted_input().len() > never_shown
            || self.history.as_ref().is_some_and(|history| history.skipped > 0)
    }

    /// Whether a page was dropped before the model wrote any notes about it.
    pub(super) fn has_lost_page(&self, pager: &Pager) -> bool {
        let is_page = |drafted: &DraftMessage| matches!(&drafted.message, Message::Tool { tool, .. } if tool == pager.name);
        let is_note = |drafted: &DraftMessage| matches!(&drafted.message, Message::Assistant { text, tool_calls, .. } if !text.trim().is_empty() && !tool_calls.is_empty());
        let mut unnoted = self.later.iter().rev().take_while(|drafted| !is_note(drafted));
        unnoted.any(|drafted| drafted.is_dropped && is_page(drafted))
    }

    /// Drops the least important piece, and returns the tokens saved. The last remaining piece is truncated first, if
    /// possible.
    fn drop_piece(&mut self, excess: u64) -> u64 {
        if self.folded > 0 && self.prefix.pins_input() {
            return 0;
        }
        let order = &self.prefix.order;
        let kept = self.retained.get_or_insert_with(|| RetainedPieces::new(order));
        let Some(least) = kept.ranking.pop() else {
            return 0;
        };
        let Some(piece) = &mut kept.pieces[least] else {
            return 0;
        };
        let tokens = estimate_tokens(piece.text.len()).max(1);
        let keep = usize::try_from(tokens.saturating_sub(excess + 1)).unwrap_or(0) * 4;
        let is_cuttable = order.material.ranking == PieceRanking::ByQuestion;
        if kept.ranking.is_empty() && is_cuttable && keep >= PIECE_BYTES_MIN {
            piece.text.truncate(piece.text.floor_char_boundary(keep));
            if let Some(text) = piece.data.get_mut("text") {
                *text = piece.text.as_str().into();
            }
            let left = estimate_tokens(piece.text.len());
            kept.ranking.push(least);
            return tokens - left;
        }
        kept.pieces[least] = None;
        tokens
    }

    pub(super) fn manifest(&self) -> PromptManifest {
        let opening = self.prefix;
        let learned = estimate_tokens(opening.signals.len());
        let matter = estimate_tokens(self.first_turn().len()) + MESSAGE_TOKENS;
        let schema = opening
            .order
            .contract(self.is_revising)
            .map_or(0, |contract| contract.tokens);
        let mut parts = vec![
            part(
                "system",
                estimate_tokens(opening.system.len()) + MESSAGE_TOKENS,
                0,
            ),
            part("tools", opening.tools_tokens, 0),
            part("answer_schema", schema, 0),
            part("matter", matter - learned.min(matter), self.omitted_count()),
        ];
        parts.extend(self.history.iter().map(|history| {
            part(
                "history",
                estimate_tokens(history.bytes) + MESSAGE_TOKENS * history.messages.len() as u64,
                0,
            )
        }));
        if self.folded > 0 {
            parts.push(part("recap", estimate_tokens(turns::RECAP.len()), 0));
        }
        if !opening.order.signals.is_empty() {
            parts.push(PromptPart {
                signals: signals::manifest_signals(&opening.order.signals),
                ..part("signals", learned, 0)
            });
        }
        parts.extend(self.later.iter().map(|drafted| {
            let tokens = estimate_tokens(drafted.bytes()) + MESSAGE_TOKENS;
            part(&drafted.name, tokens, usize::from(drafted.is_dropped))
        }));
        PromptManifest { parts }
    }

    fn omitted_count(&self) -> usize {
        let pieces = self.retained.iter().flat_map(|kept| &kept.pieces);
        pieces.filter(|piece| piece.is_none()).count()
    }

    pub(super) fn finish(self, settings: ModelSettings) -> ModelRequest {
        let mut first = self.first_turn().into_owned();
        let data = self.data();
        let opening = self.prefix;
        let order = &opening.order;
        if self.folded > 0 {
            first.truncate(first.trim_end_matches(UNSEEN_DOCUMENTS).len());
            first.push_str(turns::RECAP);
        }
        let history = self.history.map(Cow::into_owned);
        let shared_bytes = history
            .as_ref()
            .map_or_else(|| opening.shared_bytes(), ChatHistory::shared_bytes);
        let history = history.unwrap_or_default();
        first.insert_str(0, &history.preface);
        let mut later = self.later.into_iter();
        let mut files = order.attachments.clone();
        for drafted in later.by_ref().take(self.folded) {
            turns::append_recap(&drafted.message, &mut first);
            files.extend(
                drafted
                    .attachments
                    .into_iter()
                    .map(|file| (format!("the file {:.11}", file.digest.to_string()), file)),
            );
        }
        let mut messages = history.messages;
        messages.push(Message::user(first));
        images::attach_input(&mut messages, &files);
        messages.extend(images::with_result_files(later));
        ModelRequest {
            raw: None,
            model: order.model.clone(),
            system: opening.system.clone(),
            messages,
            tools: order.tools.clone(),
            answer_schema: order
                .contract(self.is_revising)
                .filter(|_| !order.thinks_aloud)
                .map(|contract| contract.schema.clone()),
            answer_tokens_max: order.answer_tokens_max,
            data,
            settings,
            hints: RequestHints {
                continues: !order.tools.is_empty(),
                shared_bytes: Some(shared_bytes),
                folded_messages: self.folded,
                ..RequestHints::default()
            },
        }
    }

    fn first_turn(&self) -> Cow<'a, str> {
        let PromptPrefix {
            order,
            first_turn: whole,
            signals,
            ..
        } = self.prefix;
        let Some(kept) = &self.retained else {
            return Cow::Borrowed(whole);
        };
        // This should not fail, because the template has already rendered with the same variables.
        let shorter = first_turn(order, signals, &kept.remaining(), self.omitted_count());
        let Ok(mut shorter) = shorter else {
            return Cow::Borrowed(whole);
        };
        if !order.roles.is_v1() && !order.material.pieces.is_empty() {
            shorter += "\n\n[Part of the input did not fit here.";
            if let Some(pager) = &self.prefix.pager {
                if !pager.input.is_empty() {
                    shorter.extend([" To read it, ", &pager.call_hint(INPUT_STEP, 0), "."]);
                }
                if self.folded > 0 {
                    shorter.extend([
                        "\nTo see all of the input again, ",
                        &pager.call_hint(INPUT_STEP, pager.input.len()),
                        ".",
                    ]);
                }
            }
            shorter += "]";
        }
        Cow::Owned(shorter)
    }

    /// Returns the prompt's content as structured data, with the same omissions as the text.
    fn data(&self) -> Json {
        let material = &self.prefix.order.material;
        let mut data = material.data.clone();
        if data.is_empty() {
            return Json::Null;
        }
        data.insert("question".to_owned(), question(&self.prefix.order).into());
        if !material.list.is_empty() {
            let pieces = match &self.retained {
                Some(kept) => kept.remaining().into_iter().map(|piece| piece.data).collect(),
                None => material.pieces.iter().map(|piece| piece.data.clone()).collect(),
            };
            data.insert(material.list.to_owned(), Json::Array(pieces));
        }
        if !self.prefix.order.tools.is_empty() {
            data.insert("found".to_owned(), serde_json::json!(self.found_passages()));
        }
        let strategies = &self.prefix.order.role.spec.strategies;
        if let Some(strategy) = signals::action_arguments(&self.prefix.order.signals, strategies) {
            data.insert("strategy".to_owned(), strategy.into());
        }
        Json::Object(data)
    }

    /// Returns the distinct passages that tools have returned, in order of arrival.
    fn found_passages(&self) -> Vec<&Passage> {
        let mut found: Vec<&Passage> = Vec::new();
        for passage in self.later.iter().flat_map(|drafted| &drafted.passages) {
            if !found.contains(&passage) {
                found.push(passage);
            }
        }
        found
    }
}

/// Returns the indices of the pieces, most important first. With `PieceRanking::ByQuestion`, pieces are sorted by word
/// overlap with the question, and ties keep their order. Otherwise the original order is used.
fn rank_pieces(order: &WorkOrder) -> Vec<usize> {
    let pieces = &order.material.pieces;
    let mut ranking: Vec<usize> = (0..pieces.len()).collect();
    if order.material.ranking == PieceRanking::ByQuestion {
        let question: BTreeSet<String> = words(&question(order));
        ranking.sort_by_cached_key(|index| {
            let overlap = overlap_with(&question, &body::text_with_header(&pieces[*index]));
            (std::cmp::Reverse(overlap), *index)
        });
    }
    ranking
}

/// Returns the goal, followed by the plan node's instructions.
fn question(order: &WorkOrder) -> String {
    match &order.instructions {
        Some(instructions) => format!("{}\n{instructions}", order.goal),
        None => order.goal.clone(),
    }
}

fn is_worth_dropping(message: &DraftMessage) -> bool {
    message.is_result && !message.is_dropped && message.bytes() >= RESULT_BYTES_MIN
}

fn replace_with_marker(message: &mut DraftMessage) -> u64 {
    let before = message.bytes();
    message.drop_content();
    estimate_tokens(before.saturating_sub(message.bytes())).max(1)
}

fn part(name: &str, tokens: u64, omitted: usize) -> PromptPart {
    PromptPart {
        name: name.to_owned(),
        tokens,
        omitted,
        signals: Vec::new(),
    }
}
