//! Puts a request together and keeps it within its cap.
//!
//! A conversation only grows: providers bind reasoning and their caches to everything that precedes them. Only its first message
//! is ever shortened, and only when the conversation starts. To drop old turns, a new conversation starts whose first message
//! recounts them.

use anthill_bundle::roles::NotReady;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::bundle::RoleInput;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{ModelRequest, ModelSettings, ToolChoice, usual_tokens};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, ToolSpec, json_bytes};
use minijinja::value::Serde;
use minijinja::{Value, context};

use super::draft::{Draft, Limits, Opening, first_turn};
use super::history::History;
use super::pages::{INPUT_STEP, Pager, is_cut_result, lowered_limit};
use super::turns::{self, Drafted, FenceNames, TurnWriter};
use super::{Manifest, WorkOrder, compaction, signals};
use crate::step_loop::{POST_ARTIFACT, Turn};

/// The requests of one agent. All of them begin with the same words, which are written once.
#[derive(Debug)]
pub struct Prompts {
    opening: Box<Opening>,
    /// Estimated tokens of the opening with nothing left out.
    opening_tokens: u64,
    fence_names: FenceNames,
}

impl Prompts {
    /// The requests for this work; refused where the role's templates cannot be filled.
    pub(super) fn new(mut order: WorkOrder) -> Result<Self, AgentFailure> {
        let refused = |error: NotReady| AgentFailure {
            reason: ReasonCode::ContractViolation,
            detail: error.to_string(),
            concerns_job: true,
        };
        let signals = signals::lines(&order);
        let first_turn = first_turn(&order, &signals, &order.material.pieces, 0).map_err(refused)?;
        let system = system(&order, &first_turn).map_err(refused)?;
        let may_page = !order.roles.is_v1() && order.settings.tool_choice != Some(ToolChoice::None);
        let pager = (may_page && Pager::is_needed(&order)).then(|| Pager::offer(&mut order));
        let opening = Box::new(Opening {
            tools_tokens: order.tools.iter().map(tool_tokens).sum(),
            history: (order.conversation.as_deref()).map(|context| History::of(context, &order.roles, 0)),
            order,
            system,
            first_turn,
            signals,
            pager,
        });
        let mut prompts = Self {
            opening_tokens: Draft::new(&opening).manifest().tokens(),
            opening,
            fence_names: FenceNames::default(),
        };
        if may_page && prompts.can_read_omitted_input() && prompts.omits_input() {
            prompts.page_input();
        }
        Ok(prompts)
    }

    /// A composer ranks its input, which may have the findings of thousands of documents. Reading all of those would only run the
    /// task out of steps. The offline extractor reads no pages.
    fn can_read_omitted_input(&self) -> bool {
        let order = &self.opening.order;
        order.role.spec.compose.is_none()
            || order.model.provider() != ModelName::default().provider()
                && self.opening_tokens <= 2 * self.limits(&[], 0).material
    }

    fn omits_input(&self) -> bool {
        self.opening_tokens > self.limits(&[], 0).material && !self.draft(&[]).omitted_input().is_empty()
    }

    /// Lets the agent read the input that its first message has no room for.
    fn page_input(&mut self) {
        let opening = &mut *self.opening;
        let mut pager = opening
            .pager
            .take()
            .unwrap_or_else(|| Pager::offer(&mut opening.order));
        opening.tools_tokens = opening.order.tools.iter().map(tool_tokens).sum();
        // The note that names the tool takes room too, and is written for any input.
        pager.input.push('…');
        opening.pager = Some(pager);
        let input = self.draft(&[]).omitted_input();
        if let Some(pager) = &mut self.opening.pager {
            pager.input = input;
        }
    }

    /// Returns the size up to which a prompt may grow to deliver what the model has not read yet.
    fn delivery_tokens(&self, lowered: Option<u64>) -> u64 {
        let order = &self.opening.order;
        u64::from(order.window_tokens.unwrap_or(order.context_tokens_max)).min(lowered.unwrap_or(u64::MAX))
    }

    /// Returns the limits after these turns, for a request with this many tokens of unread results.
    fn limits(&self, turns: &[Turn], unread_tokens: u64) -> Limits {
        let order = &self.opening.order;
        let mut usual = u64::from(order.context_tokens_max);
        if order.role.spec.input == RoleInput::Outputs && order.role.spec.compose.is_none() {
            // Its material is the unread results of other tasks.
            usual = usual.max(self.opening_tokens + usual / 2);
        }
        let lowered = lowered_limit(turns);
        // A provider's rejection never costs input that the model has not seen: the task fails instead, and names the remedy.
        let is_seen = turns.iter().any(|turn| matches!(turn, Turn::Reply(_)));
        Limits {
            seen: usual.min(self.delivery_tokens(lowered)),
            material: (usual + unread_tokens).min(self.delivery_tokens(lowered.filter(|_| is_seen))),
        }
    }

    fn writer(&self, turns: &[Turn]) -> TurnWriter<'_> {
        let Opening { order, pager, .. } = &*self.opening;
        let room = |lowered| {
            let limit = self.delivery_tokens(lowered);
            // Three quarters of what is free, at four bytes for a token. Where little is free, the opening is shortened.
            usize::try_from((limit.saturating_sub(self.opening_tokens) * 3).max(limit)).unwrap_or(usize::MAX)
        };
        TurnWriter {
            roles: &order.roles,
            asks_for_lessons: order.takes_lessons && !order.asks_for_lessons_at_once(),
            names: &self.fence_names,
            pager: pager.as_ref(),
            pages: pager
                .as_ref()
                .map(|pager| pager.pages(order, turns, room))
                .unwrap_or_default(),
        }
    }

    fn draft(&self, turns: &[Turn]) -> Draft<'_> {
        let order = &self.opening.order;
        let writer = self.writer(turns);
        let shown = &*compaction::shown(turns, &order.roles);
        let start = shown.iter().rposition(|turn| *turn == Turn::NewConversation);
        let (folded, later) = shown.split_at(start.map_or(0, |start| start + 1));
        let mut draft = Draft::new(&self.opening);
        draft.is_revising = order
            .earlier
            .iter()
            .chain(turns)
            .any(|turn| matches!(turn, Turn::Rejected(violations) if turns::can_teach(violations)));
        draft.later = turns::draft(&order.earlier, &writer);
        if start.is_some() && self.opening.pins_input() {
            draft.shorten(self.limits(&[], 0));
        }
        draft.later.extend(turns::draft(folded, &writer));
        let unread = draft.later.iter().filter(|drafted| drafted.is_unread);
        let limits = self.limits(
            &turns[..turns.len() - later.len()],
            usual_tokens(unread.map(Drafted::bytes).sum()),
        );
        if start.is_some() {
            draft.fold(limits);
        }
        draft.shorten(limits);
        draft.later.extend(turns::draft(later, &writer));
        draft
    }

    /// The request that follows these turns, and what it is made of.
    pub fn assemble(&self, turns: &[Turn]) -> (ModelRequest, Manifest) {
        let draft = self.draft(turns);
        let manifest = draft.manifest();
        (draft.finish(self.settings(turns)), manifest)
    }

    /// Returns the page that a call asks for, if it is a call for one.
    pub(crate) fn read_on(&self, turns: &[Turn], call: &ToolCall) -> Option<ToolOutput> {
        self.opening.pager.as_ref()?.read(turns, call)
    }

    /// Returns what the user must know about the prompts that led to the answer after these turns.
    pub(crate) fn warnings(&self, turns: &[Turn]) -> Vec<TaskWarning> {
        let pager = self.opening.pager.as_ref();
        let unread = pager
            .map(|pager| pager.unread(&self.writer(turns).pages))
            .unwrap_or_default();
        let lacks_input = match pager.filter(|pager| !pager.input.is_empty()) {
            Some(pager) => unread.contains(&INPUT_STEP) || self.draft(turns).has_lost_page(pager),
            None => self.omits_input(),
        };
        let may_be_shortened =
            self.opening_tokens > self.limits(turns, 0).seen || turns.contains(&Turn::NewConversation);
        let warnings = [
            (TaskWarning::InputUnread, lacks_input),
            (
                TaskWarning::ResultUnread,
                unread.iter().any(|step| *step != INPUT_STEP) || turns.iter().any(is_cut_result),
            ),
            (
                TaskWarning::ContextShortened,
                may_be_shortened && self.draft(turns).is_shortened(),
            ),
        ];
        warnings
            .into_iter()
            .filter_map(|(warning, applies)| applies.then_some(warning))
            .collect()
    }

    /// Whether the turns since the last summary have outgrown the role's `compact_tokens`.
    pub(super) fn needs_summary(&self, turns: &[Turn]) -> bool {
        let Some(limit) = self
            .opening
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
        let drafted = turns::draft(seen, &self.writer(turns));
        usual_tokens(drafted.iter().map(Drafted::bytes).sum()) > u64::from(limit)
    }

    /// Whether a request of this many tokens exceeds the cap, and a new conversation would be clearly shorter.
    pub(super) fn needs_new_conversation(&self, turns: &[Turn], tokens: u64) -> bool {
        let cap = self.limits(turns, 0).seen;
        if tokens <= cap || matches!(turns.last(), None | Some(Turn::NewConversation)) {
            return false;
        }
        let (_, anew) = self.assemble(&[turns, &[Turn::NewConversation]].concat());
        anew.tokens() <= cap.max(tokens - tokens / 10)
    }

    /// Returns the settings of the request after these turns. A forced call applies to the first one only, or the loop would
    /// never end.
    fn settings(&self, turns: &[Turn]) -> ModelSettings {
        let order = &self.opening.order;
        let last = turns
            .iter()
            .rfind(|turn| !matches!(turn, Turn::NewConversation | Turn::TooLong(_)));
        let is_offered = |name: &str| self.tools().iter().any(|tool| tool.name == name);
        let tool_choice = match (last, &order.settings.tool_choice) {
            _ if order.tools.is_empty() => None,
            (Some(Turn::Enough), _) | (_, Some(ToolChoice::None)) => Some(ToolChoice::None),
            (None, Some(ToolChoice::Named(name))) if !is_offered(name) => None,
            (None, choice) => choice.clone(),
            (Some(_), _) => None,
        };
        ModelSettings {
            tool_choice,
            ..order.settings.clone()
        }
    }

    /// Returns the tools that may be called.
    pub(crate) fn tools(&self) -> &[ToolSpec] {
        self.opening.order.callable_tools()
    }
}

/// Returns the role's system prompt, followed by the runtime's instructions that its templates do not already include.
fn system(order: &WorkOrder, first_turn: &str) -> Result<String, NotReady> {
    let roles = &order.roles;
    let words = context! {
        can_post => order.tools.iter().any(|tool| tool.name == POST_ARTIFACT),
        params => Value::from(Serde(&order.params)),
        lessons => order.asks_for_lessons_at_once(),
        ..Value::from(Serde(&order.material.words))
    };
    let mut system = roles.system(&order.role, words)?;
    if roles.is_v1() {
        return Ok(system);
    }
    let has_data = Pager::is_needed(order) || !order.material.pieces.is_empty();
    let sections = [
        has_data.then(|| roles.fragment("rules")).transpose()?,
        order
            .role
            .contract(false)
            .map(|contract| contract.schema.describe()),
        order
            .asks_for_lessons_at_once()
            .then(|| roles.fragment("lessons"))
            .transpose()?,
        signals::standing_notes(order),
        signals::quotation_label(order, first_turn),
    ];
    for section in sections.into_iter().flatten() {
        if !system.contains(&section) && !first_turn.contains(&section) {
            let gap = if system.is_empty() { "" } else { "\n\n" };
            system.extend([gap, &section]);
        }
    }
    Ok(system)
}

fn tool_tokens(tool: &ToolSpec) -> u64 {
    usual_tokens(tool.name.len())
        + usual_tokens(tool.description.len())
        + usual_tokens(json_bytes(&tool.schema))
}
