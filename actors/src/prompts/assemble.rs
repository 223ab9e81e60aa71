//! Puts a request together and keeps it within its cap.
//!
//! A conversation only grows: providers bind reasoning and their caches to everything that precedes them. Only its first message
//! is ever shortened, and only when the conversation starts. To drop old turns, a new conversation starts whose first message
//! recounts them.

use std::borrow::Cow;
use std::collections::BTreeSet;

use anthill_bundle::Contract;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::document::Passage;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{
    Message, ModelRequest, ModelSettings, RequestHints, ToolChoice, usual_tokens,
};
use anthill_contracts::ports::native::{Piece, Ranking};
use anthill_contracts::ports::tool::{ToolSpec, json_bytes};
use anthill_text::overlap::{overlap_with, words};
use minijinja::value::Serde;
use minijinja::{Value, context};
use serde_json::Value as Json;

use super::history::History;
use super::turns::{self, Drafted, FenceNames};
use super::{Manifest, Part, WorkOrder, body, compaction, fence, signals};
use crate::plain::ROW;
use crate::step_loop::{POST_ARTIFACT, Turn};

/// Tokens that a provider adds to a message for its frame.
const MESSAGE_TOKENS: u64 = 4;

/// A piece of text cut below this many bytes says nothing any more and is left out.
const PIECE_BYTES_MIN: usize = 64;

/// A tool's result of fewer bytes than this saves nothing when a marker takes its place.
const RESULT_BYTES_MIN: usize = 256;

/// The requests of one agent. All of them begin with the same words, which are written once.
#[derive(Debug)]
pub struct Prompts {
    order: Box<WorkOrder>,
    /// The standing instructions.
    system: String,
    /// The first turn with nothing left out.
    first_turn: String,
    /// What others have learned, in words.
    signals: String,
    /// Estimated tokens of the tools that may be called.
    tools_tokens: u64,
    fence_names: FenceNames,
    history: Option<Box<History>>,
}

impl Prompts {
    /// The requests for this work; refused where the role's templates cannot be filled.
    pub(super) fn new(order: WorkOrder) -> Result<Self, AgentFailure> {
        let refused = |error: anthill_bundle::roles::NotReady| AgentFailure {
            reason: ReasonCode::ContractViolation,
            detail: error.to_string(),
            concerns_job: true,
        };
        let can_post = order.tools.iter().any(|tool| tool.name == POST_ARTIFACT);
        let words = context! {
            can_post => can_post,
            params => Value::from(Serde(&order.params)),
            lessons => order.takes_lessons,
            ..Value::from(Serde(&order.material.words))
        };
        let system = order.roles.system(&order.role, words).map_err(refused)?;
        let signals = signals::lines(&order);
        let whole = first_turn(&order, &signals, &order.material.pieces, 0);
        Ok(Self {
            first_turn: whole.map_err(refused)?,
            tools_tokens: order.tools.iter().map(tool_tokens).sum(),
            history: order
                .conversation
                .as_deref()
                .map(|context| Box::new(History::of(context))),
            order: Box::new(order),
            system,
            signals,
            fence_names: FenceNames::default(),
        })
    }

    /// The request that follows these turns, and what it is made of.
    pub fn assemble(&self, turns: &[Turn]) -> (ModelRequest, Manifest) {
        let settings = self.settings(turns);
        let turns = &*compaction::shown(turns, &self.order.roles);
        let start = turns.iter().rposition(|turn| *turn == Turn::NewConversation);
        let (folded, later) = turns.split_at(start.map_or(0, |start| start + 1));
        let words = (&*self.order.roles, &self.fence_names);
        let mut draft = Draft {
            prompts: self,
            kept: None,
            later: turns::draft(&self.order.earlier, words),
            folded: 0,
        };
        if start.is_some() {
            draft.later.extend(turns::draft(folded, words));
            draft.fold();
        }
        draft.shorten();
        draft.later.extend(turns::draft(later, words));
        let manifest = draft.manifest();
        (draft.finish(settings), manifest)
    }

    /// Whether the turns since the last summary have outgrown the role's `compact_tokens`.
    pub(super) fn needs_summary(&self, turns: &[Turn]) -> bool {
        let Some(limit) = self
            .order
            .role
            .spec
            .compact_tokens
            .filter(|_| matches!(turns.last(), Some(Turn::Tool { .. })))
        else {
            return false;
        };
        let fresh = compaction::fresh(turns);
        // The model must have seen a result before it is summarized away, so the latest reply's do not count.
        let seen = &fresh[..fresh
            .iter()
            .rposition(|turn| matches!(turn, Turn::Reply(_)))
            .unwrap_or(0)];
        let drafted = turns::draft(seen, (&self.order.roles, &self.fence_names));
        usual_tokens(drafted.iter().map(Drafted::bytes).sum()) > u64::from(limit)
    }

    /// Whether a request of this many tokens exceeds the cap, and a new conversation would be clearly shorter.
    pub(super) fn needs_new_conversation(&self, turns: &[Turn], tokens: u64) -> bool {
        let cap = u64::from(self.order.context_tokens_max);
        if tokens <= cap || matches!(turns.last(), None | Some(Turn::NewConversation)) {
            return false;
        }
        let (_, anew) = self.assemble(&[turns, &[Turn::NewConversation]].concat());
        anew.tokens() <= cap.max(tokens - tokens / 10)
    }

    /// Returns the settings of the request after these turns. A forced call applies to the first one only, or the loop would
    /// never end.
    fn settings(&self, turns: &[Turn]) -> ModelSettings {
        let last = turns.iter().rfind(|turn| **turn != Turn::NewConversation);
        let is_offered = |name: &str| self.tools().iter().any(|tool| tool.name == name);
        let tool_choice = match (last, &self.order.settings.tool_choice) {
            _ if self.order.tools.is_empty() => None,
            (Some(Turn::Enough), _) | (_, Some(ToolChoice::None)) => Some(ToolChoice::None),
            (None, Some(ToolChoice::Named(name))) if !is_offered(name) => None,
            (None, choice) => choice.clone(),
            (Some(_), _) => None,
        };
        ModelSettings {
            tool_choice,
            ..self.order.settings.clone()
        }
    }

    /// Returns how many bytes at the start of the first message are the same for all tasks of a map.
    fn shared_bytes(&self) -> usize {
        let order = &self.order;
        let Some(rest) = self.first_turn.strip_prefix(&order.goal) else {
            return 0;
        };
        let instructions = order.instructions.as_deref();
        let rest = instructions
            .and_then(|text| rest.trim_start().strip_prefix(text))
            .unwrap_or(rest);
        self.first_turn.len() - rest.len()
    }

    /// The tools that may be called. Some servers ignore `tool_choice`, so `none` is enforced here.
    pub(crate) fn tools(&self) -> &[ToolSpec] {
        if self.order.settings.tool_choice == Some(ToolChoice::None) {
            return &[];
        }
        &self.order.tools
    }

    fn contract(&self) -> Option<&Contract> {
        self.order.role.contract(self.order.takes_lessons)
    }
}

fn first_turn(
    order: &WorkOrder,
    signals: &str,
    pieces: &[Piece],
    left_out: usize,
) -> Result<String, anthill_bundle::roles::NotReady> {
    let row = order.material.data.get(ROW).and_then(Json::as_object);
    let body = row.map_or_else(|| body::of(pieces, order.material.ranking), fence::cells);
    let contract = order.role.contract(order.takes_lessons);
    let common = context! {
        goal => order.goal.as_str(),
        params => Value::from(Serde(&order.params)),
        instructions => order.instructions.as_deref(),
        fence => fence::name(&body),
        body => body.as_str(),
        left_out => left_out,
        signals => signals,
        signals_fence => fence::name(signals),
        lessons => order.takes_lessons,
        schema => contract.map(|contract| contract.schema.schema.to_string()),
        about => "What there is to work on",
    };
    let words = context! { ..Value::from(Serde(&order.material.words)), ..common };
    match row {
        Some(_) => order.roles.row(&order.role, words),
        None => order.roles.user(&order.role, words),
    }
}

/// A request under construction.
struct Draft<'a> {
    prompts: &'a Prompts,
    /// What is left of the pieces; all of them, until the first one must go.
    kept: Option<Kept>,
    later: Vec<Drafted>,
    /// How many of `later` belong to earlier conversations, and are recounted in the first message.
    folded: usize,
}

/// Pieces of which some were left out.
struct Kept {
    pieces: Vec<Option<Piece>>,
    /// Those that are still in, the most important first.
    ranking: Vec<usize>,
}

impl Kept {
    fn of(order: &WorkOrder) -> Self {
        Self {
            pieces: order.material.pieces.iter().cloned().map(Some).collect(),
            ranking: ranking(order),
        }
    }

    fn left(&self) -> Vec<Piece> {
        self.pieces.iter().flatten().cloned().collect()
    }
}

impl<'a> Draft<'a> {
    /// Moves the messages so far into the first one. So that the new conversation has room to grow, old tool results are
    /// left out down to half the cap, and in a tool loop the material down to three quarters.
    fn fold(&mut self) {
        self.folded = self.later.len();
        self.later.iter_mut().for_each(Drafted::fold);
        let target = u64::from(self.prompts.order.context_tokens_max / 2);
        let mut excess = self.manifest().tokens().saturating_sub(target);
        while excess > 0 {
            match self.leave_out_old_result() {
                0 => break,
                saved => excess = excess.saturating_sub(saved),
            }
        }
        excess = excess.saturating_sub(target / 2);
        while excess > 0 && !self.prompts.tools().is_empty() {
            match self.leave_out_piece(excess) {
                0 => break,
                saved => excess = excess.saturating_sub(saved),
            }
        }
    }

    /// Leaves out old tool results, then pieces of the matter, then the newest result, until the draft is within the cap.
    fn shorten(&mut self) {
        let cap = u64::from(self.prompts.order.context_tokens_max);
        loop {
            let excess = self.manifest().tokens().saturating_sub(cap);
            if excess == 0 || !self.leave_out(excess) {
                return;
            }
        }
    }

    /// Leaves out what matters least, until about `excess` tokens are saved. False when nothing is left to leave out.
    fn leave_out(&mut self, excess: u64) -> bool {
        let mut saved = 0;
        while saved < excess {
            let before = saved;
            saved += self.leave_out_old_result();
            if saved == before {
                saved += self.leave_out_piece(excess - saved);
            }
            if saved == before {
                saved += self.leave_out_last_result();
            }
            if saved == before {
                break;
            }
        }
        saved > 0
    }

    /// The oldest result of a tool, but never the newest.
    fn leave_out_old_result(&mut self) -> u64 {
        let mut results = self
            .later
            .iter_mut()
            .filter(|drafted| is_worth_leaving_out(drafted));
        let oldest = results.next();
        match (oldest, results.next()) {
            (Some(oldest), Some(_)) => marked(oldest),
            _ => 0,
        }
    }

    fn leave_out_last_result(&mut self) -> u64 {
        let mut results = self
            .later
            .iter_mut()
            .filter(|drafted| is_worth_leaving_out(drafted));
        results.next().map_or(0, marked)
    }

    /// The least important piece; the most important one is cut before it goes too.
    fn leave_out_piece(&mut self, excess: u64) -> u64 {
        let order = &self.prompts.order;
        let kept = self.kept.get_or_insert_with(|| Kept::of(order));
        let Some(least) = kept.ranking.pop() else {
            return 0;
        };
        let Some(piece) = &mut kept.pieces[least] else {
            return 0;
        };
        let tokens = usual_tokens(piece.text.len()).max(1);
        let keep = usize::try_from(tokens.saturating_sub(excess + 1)).unwrap_or(0) * 4;
        let is_cuttable = order.material.ranking == Ranking::ByQuestion;
        if kept.ranking.is_empty() && is_cuttable && keep >= PIECE_BYTES_MIN {
            piece.text.truncate(piece.text.floor_char_boundary(keep));
            if let Some(text) = piece.data.get_mut("text") {
                *text = piece.text.as_str().into();
            }
            let left = usual_tokens(piece.text.len());
            kept.ranking.push(least);
            return tokens - left;
        }
        kept.pieces[least] = None;
        tokens
    }

    fn manifest(&self) -> Manifest {
        let prompts = self.prompts;
        let learned = usual_tokens(prompts.signals.len());
        let matter = usual_tokens(self.first_turn().len()) + MESSAGE_TOKENS;
        let schema = prompts.contract().map_or(0, |contract| contract.tokens);
        let mut parts = vec![
            part("system", usual_tokens(prompts.system.len()) + MESSAGE_TOKENS, 0),
            part("tools", prompts.tools_tokens, 0),
            part("answer_schema", schema, 0),
            part("matter", matter - learned.min(matter), self.left_out()),
        ];
        parts.extend(prompts.history.iter().map(|history| {
            part(
                "history",
                usual_tokens(history.bytes) + MESSAGE_TOKENS * history.messages.len() as u64,
                0,
            )
        }));
        if self.folded > 0 {
            parts.push(part("recap", usual_tokens(turns::RECAP.len()), 0));
        }
        if !prompts.order.signals.is_empty() {
            parts.push(Part {
                signals: signals::learned(&prompts.order.signals),
                ..part("signals", learned, 0)
            });
        }
        parts.extend(self.later.iter().map(|drafted| {
            let tokens = usual_tokens(drafted.bytes()) + MESSAGE_TOKENS;
            part(&drafted.name, tokens, usize::from(drafted.left_out))
        }));
        Manifest { parts }
    }

    fn left_out(&self) -> usize {
        let pieces = self.kept.iter().flat_map(|kept| &kept.pieces);
        pieces.filter(|piece| piece.is_none()).count()
    }

    fn finish(self, settings: ModelSettings) -> ModelRequest {
        let (mut first, data) = (self.first_turn().into_owned(), self.data());
        let prompts = self.prompts;
        let order = &prompts.order;
        if self.folded > 0 {
            first.push_str(turns::RECAP);
        }
        let history = prompts.history.as_deref().cloned().unwrap_or_default();
        first.insert_str(0, &history.preface);
        let mut later = self.later.into_iter().map(|drafted| drafted.message);
        for message in later.by_ref().take(self.folded) {
            turns::recount(&message, &mut first);
        }
        ModelRequest {
            raw: None,
            model: order.model.clone(),
            system: prompts.system.clone(),
            messages: history
                .messages
                .into_iter()
                .chain([Message::user(first)])
                .chain(later)
                .collect(),
            tools: order.tools.clone(),
            answer_schema: prompts
                .contract()
                .filter(|_| !order.thinks_aloud)
                .map(|contract| contract.schema.clone()),
            answer_tokens_max: order.answer_tokens_max,
            data,
            settings,
            hints: RequestHints {
                continues: !order.tools.is_empty(),
                shared_bytes: (order.is_of_map && prompts.history.is_none()).then(|| prompts.shared_bytes()),
                folded_messages: self.folded,
                ..RequestHints::default()
            },
        }
    }

    fn first_turn(&self) -> Cow<'a, str> {
        let Prompts {
            order,
            first_turn: whole,
            signals,
            ..
        } = self.prompts;
        let Some(kept) = &self.kept else {
            return Cow::Borrowed(whole);
        };
        // The same template was filled with the same names before.
        let shorter = first_turn(order, signals, &kept.left(), self.left_out());
        shorter.map_or(Cow::Borrowed(whole.as_str()), Cow::Owned)
    }

    /// The same as data: what the prompt leaves out is left out here too.
    fn data(&self) -> Json {
        let material = &self.prompts.order.material;
        let mut data = material.data.clone();
        if data.is_empty() {
            return Json::Null;
        }
        data.insert("question".to_owned(), question(&self.prompts.order).into());
        if !material.list.is_empty() {
            let pieces = match &self.kept {
                Some(kept) => kept.left().into_iter().map(|piece| piece.data).collect(),
                None => material.pieces.iter().map(|piece| piece.data.clone()).collect(),
            };
            data.insert(material.list.to_owned(), Json::Array(pieces));
        }
        if !self.prompts.order.tools.is_empty() {
            data.insert("found".to_owned(), serde_json::json!(self.found()));
        }
        let strategies = &self.prompts.order.role.spec.strategies;
        if let Some(strategy) = signals::action(&self.prompts.order.signals, strategies) {
            data.insert("strategy".to_owned(), strategy.into());
        }
        Json::Object(data)
    }

    /// Passages that tools have returned, each once, in the order in which they came.
    fn found(&self) -> Vec<&Passage> {
        let mut found: Vec<&Passage> = Vec::new();
        for passage in self.later.iter().flat_map(|drafted| &drafted.passages) {
            if !found.contains(&passage) {
                found.push(passage);
            }
        }
        found
    }
}

/// Pieces in the order in which they matter: by what they share with the question, earlier ones first among equals, or as
/// they are listed.
fn ranking(order: &WorkOrder) -> Vec<usize> {
    let pieces = &order.material.pieces;
    let mut ranking: Vec<usize> = (0..pieces.len()).collect();
    if order.material.ranking == Ranking::ByQuestion {
        let question: BTreeSet<String> = words(&question(order));
        ranking.sort_by_cached_key(|index| {
            let overlap = overlap_with(&question, &body::with_header(&pieces[*index]));
            (std::cmp::Reverse(overlap), *index)
        });
    }
    ranking
}

/// The goal, and what is asked of the node beyond it.
fn question(order: &WorkOrder) -> String {
    match &order.instructions {
        Some(instructions) => format!("{}\n{instructions}", order.goal),
        None => order.goal.clone(),
    }
}

fn tool_tokens(tool: &ToolSpec) -> u64 {
    usual_tokens(tool.name.len())
        + usual_tokens(tool.description.len())
        + usual_tokens(json_bytes(&tool.schema))
}

fn is_worth_leaving_out(drafted: &Drafted) -> bool {
    drafted.is_result && !drafted.left_out && drafted.bytes() >= RESULT_BYTES_MIN
}

fn marked(drafted: &mut Drafted) -> u64 {
    let before = drafted.bytes();
    drafted.leave_out();
    usual_tokens(before.saturating_sub(drafted.bytes())).max(1)
}

fn part(name: &str, tokens: u64, left_out: usize) -> Part {
    Part {
        name: name.to_owned(),
        tokens,
        left_out,
        signals: Vec::new(),
    }
}
