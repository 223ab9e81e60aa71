//! Assembles a model request and keeps it within its token limit.
//!
//! A conversation is append-only, because providers tie reasoning state and caches to the whole preceding prefix. Only
//! the first message is ever shortened, and only when the conversation starts. To drop old turns, a new conversation is
//! started whose first message recaps them.

use anthill_bundle::roles::NotReady;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::bundle::RoleInput;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{ModelRequest, ModelSettings, ToolChoice, estimate_tokens};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, ToolSpec, json_bytes};
use minijinja::value::Serde;
use minijinja::{Value, context};

use super::draft::{PromptLimits, PromptPrefix, RequestDraft, first_turn};
use super::history::ChatHistory;
use super::pages::{INPUT_STEP, Pager, is_truncated_result, lowered_limit};
use super::turns::{self, DraftMessage, FenceNames, TurnWriter};
use super::{PromptManifest, WorkOrder, compaction, signals};
use crate::step_loop::{ConversationTurn, POST_ARTIFACT};

/// Builds an agent's requests. They all share one prefix, which is rendered once.
#[derive(Debug)]
pub struct Prompts {
    prefix: Box<PromptPrefix>,
    /// Estimated tokens of the prefix with nothing omitted.
    prefix_tokens: u64,
    fence_names: FenceNames,
}

impl Prompts {
    /// Renders the prefix. Fails if the role's templates cannot be rendered.
    pub(super) fn new(mut order: WorkOrder) -> Result<Self, AgentFailure> {
        let rejected = |error: NotReady| AgentFailure {
            reason: ReasonCode::ContractViolation,
            detail: error.to_string(),
            concerns_job: true,
        };
        let signals = signals::render(&order);
        let first_turn = first_turn(&order, &signals, &order.material.pieces, 0).map_err(rejected)?;
        let system = system_prompt(&order, &first_turn).map_err(rejected)?;
        let may_page = !order.roles.is_v1() && order.settings.tool_choice != Some(ToolChoice::None);
        let pager = (may_page && Pager::is_needed(&order)).then(|| Pager::offer(&mut order));
        let prefix = Box::new(PromptPrefix {
            tools_tokens: order.tools.iter().map(tool_tokens).sum(),
            history: (order.conversation.as_deref())
                .map(|context| ChatHistory::new(context, &order.roles, 0)),
            order,
            system,
            first_turn,
            signals,
            pager,
        });
        let mut prompts = Self {
            prefix_tokens: RequestDraft::new(&prefix).manifest().tokens(),
            prefix,
            fence_names: FenceNames::default(),
        };
        if may_page && prompts.can_read_omitted_input() && prompts.omits_input() {
            prompts.enable_input_paging();
        }
        Ok(prompts)
    }

    /// Whether the agent may page through input that was omitted from its prompt. Always true for a role without a composer.
    /// A composer's input is ranked and can hold the findings of thousands of documents, so reading it all would exhaust the
    /// task's steps. Such input is therefore paged only if it is at most twice the token limit, and never for the built-in
    /// model, which cannot read pages.
    fn can_read_omitted_input(&self) -> bool {
        let order = &self.prefix.order;
        order.role.spec.compose.is_none()
            || order.model.provider() != ModelName::default().provider()
                && self.prefix_tokens <= 2 * self.limits(&[], 0).material
    }

    fn omits_input(&self) -> bool {
        self.prefix_tokens > self.limits(&[], 0).material && !self.draft(&[]).omitted_input().is_empty()
    }

    /// Offers the paging tool for the input that does not fit in the first message.
    fn enable_input_paging(&mut self) {
        let opening = &mut *self.prefix;
        let mut pager = opening
            .pager
            .take()
            .unwrap_or_else(|| Pager::offer(&mut opening.order));
        opening.tools_tokens = opening.order.tools.iter().map(tool_tokens).sum();
        // The note about the tool also takes space, and appears only for non-empty input, so measure with a
        // placeholder.
        pager.input.push('…');
        opening.pager = Some(pager);
        let input = self.draft(&[]).omitted_input();
        if let Some(pager) = &mut self.prefix.pager {
            pager.input = input;
        }
    }

    /// Returns the token limit up to which a prompt may grow to deliver content that the model has not read yet.
    fn prompt_tokens_ceiling(&self, lowered: Option<u64>) -> u64 {
        let order = &self.prefix.order;
        u64::from(order.window_tokens.unwrap_or(order.context_tokens_max)).min(lowered.unwrap_or(u64::MAX))
    }

    /// Returns the token limits for the request that follows `turns`. `unread_tokens` is the size of its unread tool results.
    fn limits(&self, turns: &[ConversationTurn], unread_tokens: u64) -> PromptLimits {
        let order = &self.prefix.order;
        let mut default = u64::from(order.context_tokens_max);
        if order.role.spec.input == RoleInput::Outputs && order.role.spec.compose.is_none() {
            // The material consists of other tasks' results, which the model has not read yet.
            default = default.max(self.prefix_tokens + default / 2);
        }
        let lowered = lowered_limit(turns);
        // If the provider rejects the first request as too long, do not drop input that the model has never
        // seen. The task fails instead, with an error that suggests a fix.
        let is_seen = turns
            .iter()
            .any(|turn| matches!(turn, ConversationTurn::Reply(_)));
        PromptLimits {
            seen: default.min(self.prompt_tokens_ceiling(lowered)),
            material: (default + unread_tokens).min(self.prompt_tokens_ceiling(lowered.filter(|_| is_seen))),
        }
    }

    fn turn_writer(&self, turns: &[ConversationTurn]) -> TurnWriter<'_> {
        let PromptPrefix { order, pager, .. } = &*self.prefix;
        let room = |lowered| {
            let limit = self.prompt_tokens_ceiling(lowered);
            // Use three quarters of the free tokens, at four bytes each. If few are free, the prefix is shortened to
            // make space.
            usize::try_from((limit.saturating_sub(self.prefix_tokens) * 3).max(limit)).unwrap_or(usize::MAX)
        };
        TurnWriter {
            roles: &order.roles,
            asks_for_lessons: order.accepts_lessons && !order.requests_lessons_upfront(),
            names: &self.fence_names,
            pager: pager.as_ref(),
            pages: pager
                .as_ref()
                .map_or_default(|pager| pager.pages(order, turns, room)),
        }
    }

    fn draft(&self, turns: &[ConversationTurn]) -> RequestDraft<'_> {
        let order = &self.prefix.order;
        let writer = self.turn_writer(turns);
        let shown = &*compaction::visible_turns(turns, &order.roles);
        let start = shown
            .iter()
            .rposition(|turn| *turn == ConversationTurn::NewConversation);
        let (folded, later) = shown.split_at(start.map_or(0, |start| start + 1));
        let mut draft = RequestDraft::new(&self.prefix);
        draft.is_revising = order.earlier_turns.iter().chain(turns).any(
            |turn| matches!(turn, ConversationTurn::Rejected(violations) if turns::is_content_rejection(violations)),
        );
        draft.later = turns::draft_messages(&order.earlier_turns, &writer);
        if start.is_some() && self.prefix.pins_input() {
            draft.shorten(self.limits(&[], 0));
        }
        draft.later.extend(turns::draft_messages(folded, &writer));
        let unread = draft.later.iter().filter(|drafted| drafted.is_unread);
        let limits = self.limits(
            &turns[..turns.len() - later.len()],
            estimate_tokens(unread.map(DraftMessage::bytes).sum()),
        );
        if start.is_some() {
            draft.fold_into_recap(limits);
        }
        draft.shorten(limits);
        draft.later.extend(turns::draft_messages(later, &writer));
        draft
    }

    /// Returns the request that follows these turns, and its manifest.
    pub fn assemble(&self, turns: &[ConversationTurn]) -> (ModelRequest, PromptManifest) {
        let draft = self.draft(turns);
        let manifest = draft.manifest();
        (draft.finish(self.settings(turns)), manifest)
    }

    /// Returns the requested page if `call` is a call of the paging tool.
    pub(crate) fn read_page(&self, turns: &[ConversationTurn], call: &ToolCall) -> Option<ToolOutput> {
        self.prefix.pager.as_ref()?.read(turns, call)
    }

    /// Returns warnings for the user about input or results that the model did not see during these turns.
    pub(crate) fn warnings(&self, turns: &[ConversationTurn]) -> Vec<TaskWarning> {
        let pager = self.prefix.pager.as_ref();
        let unread = pager.map_or_default(|pager| pager.unread_steps(&self.turn_writer(turns).pages));
        let lacks_input = match pager.filter(|pager| !pager.input.is_empty()) {
            Some(pager) => unread.contains(&INPUT_STEP) || self.draft(turns).has_lost_page(pager),
            None => self.omits_input(),
        };
        let may_be_shortened = self.prefix_tokens > self.limits(turns, 0).seen
            || turns.contains(&ConversationTurn::NewConversation);
        let warnings = [
            (TaskWarning::InputUnread, lacks_input),
            (
                TaskWarning::ResultUnread,
                unread.iter().any(|step| *step != INPUT_STEP) || turns.iter().any(is_truncated_result),
            ),
            (
                TaskWarning::ContextShortened,
                may_be_shortened && self.draft(turns).is_shortened(),
            ),
        ];
        warnings
            .into_iter()
            .filter_map(|(warning, applies)| applies.then_some(warning))
            .chain(turns.iter().find_map(turns::unseen_image))
            .collect()
    }

    /// Whether the turns since the last summary have outgrown the role's `compact_tokens`.
    pub(super) fn needs_summary(&self, turns: &[ConversationTurn]) -> bool {
        let Some(limit) = self
            .prefix
            .order
            .role
            .spec
            .compact_tokens
            .filter(|_| matches!(turns.last(), Some(ConversationTurn::Tool { .. })))
        else {
            return false;
        };
        let fresh = compaction::turns_since_summary(turns);
        // The model must see a result before it is summarized, so the results of the latest reply do not count.
        let seen = &fresh[..fresh
            .iter()
            .rposition(|turn| matches!(turn, ConversationTurn::Reply(_)))
            .unwrap_or(0)];
        let drafted = turns::draft_messages(seen, &self.turn_writer(turns));
        estimate_tokens(drafted.iter().map(DraftMessage::bytes).sum()) > u64::from(limit)
    }

    /// Whether to start a new conversation. True if a request of `tokens` tokens exceeds the limit, and the first request of
    /// a new conversation would either fit or be at least 10% shorter.
    pub(super) fn needs_new_conversation(&self, turns: &[ConversationTurn], tokens: u64) -> bool {
        let cap = self.limits(turns, 0).seen;
        if tokens <= cap || matches!(turns.last(), None | Some(ConversationTurn::NewConversation)) {
            return false;
        }
        let (_, again) = self.assemble(&[turns, &[ConversationTurn::NewConversation]].concat());
        again.tokens() <= cap.max(tokens - tokens / 10)
    }

    /// Returns the settings for the request after these turns. A forced tool call applies only to the first request, or
    /// the loop would never end.
    fn settings(&self, turns: &[ConversationTurn]) -> ModelSettings {
        let order = &self.prefix.order;
        let last = turns.iter().rfind(|turn| {
            !matches!(
                turn,
                ConversationTurn::NewConversation | ConversationTurn::TooLong(_)
            )
        });
        let is_offered = |name: &str| self.tools().iter().any(|tool| tool.name == name);
        let tool_choice = match (last, &order.settings.tool_choice) {
            _ if order.tools.is_empty() => None,
            (Some(ConversationTurn::AnswerNow), _) | (_, Some(ToolChoice::None)) => Some(ToolChoice::None),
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
        self.prefix.order.callable_tools()
    }
}

/// Returns the role's system prompt, followed by the runtime's instructions that its templates do not already include.
fn system_prompt(order: &WorkOrder, first_turn: &str) -> Result<String, NotReady> {
    let roles = &order.roles;
    let words = context! {
        can_post => order.tools.iter().any(|tool| tool.name == POST_ARTIFACT),
        params => Value::from(Serde(&order.params)),
        lessons => order.requests_lessons_upfront(),
        ..Value::from(Serde(&order.material.words))
    };
    let mut system = roles.system(&order.role, words)?;
    if roles.is_v1() {
        return Ok(system);
    }
    let has_data =
        Pager::is_needed(order) || !order.material.pieces.is_empty() || !order.attachments.is_empty();
    let sections = [
        has_data.then(|| roles.fragment("rules")).transpose()?,
        order
            .role
            .contract(false)
            .map(|contract| contract.schema.describe()),
        order
            .requests_lessons_upfront()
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
    estimate_tokens(tool.name.len())
        + estimate_tokens(tool.description.len())
        + estimate_tokens(json_bytes(&tool.schema))
}
