//! Builds model requests as a pure function of the work order and the turns so far.
//!
//! The text comes from the role's templates in its bundle. The same order and turns produce the same bytes, so a
//! resumed task repeats its requests exactly and a provider's cache sees the same prefix. The role's text comes first,
//! then the job's, then the task's input, then the turns. Text from files is enclosed in fences named after its hash.
//!
//! Prompts are built here and not at each call site, so that all of them treat documents alike and can be tested
//! together.

use std::sync::Arc;

use anthill_bundle::Contract;
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{ModelName, SignalId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::attachment::Attachment;
use anthill_contracts::job::conversation::TurnContext;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::protocol::EarlierEffect;
use anthill_contracts::job::shape::NodePurpose as NodePart;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::job::web::WEB_TOOLS;
use anthill_contracts::knowledge::signal::{Exposure, Polarity, Receipt, SelectionReason};
use anthill_contracts::ports::model::{ModelRequest, ModelSettings, Models, ToolChoice};
use anthill_contracts::ports::native::PromptMaterial;
use anthill_contracts::ports::tool::{EffectClass, ToolSpec};
use anthill_text::line::shorten;
use serde_json::{Map, Value, json};

use crate::step_loop::{ConversationTurn, RequestBuilder};

mod assemble;
mod body;
mod class;
mod compaction;
mod draft;
pub(crate) mod fence;
pub(crate) mod history;
mod images;
mod pages;
mod signals;
mod turns;
pub(crate) mod v1;

pub use assemble::Prompts;
pub(crate) use body::leading_header;
pub use class::{bundle_class, model_family};
pub use fence::wrap as fenced;
pub use pages::prompt_tokens_max;
pub use signals::{chosen_strategies, signal_lines};
pub(crate) use turns::starts_new_conversation;

/// Maximum number of delegates whose descriptions are shown in full, and the total length for any larger number.
const DESCRIBED_ROLES_MAX: usize = 8;
const DESCRIPTIONS_CHARS_MAX: usize = 8000;

/// A unit of work for a model: the data that all of an agent's requests share.
#[derive(Debug, Clone)]
pub struct WorkOrder {
    /// The job's roles, which hold the prompt templates.
    pub roles: Arc<Roles>,
    /// The role that the model plays.
    pub role: Arc<ReadyRole>,
    /// The job's goal, usually a question.
    pub goal: String,
    pub params: Map<String, Value>,
    /// The plan node's instructions, in addition to the goal.
    pub instructions: Option<String>,
    pub model: ModelName,
    /// The input to work on.
    pub material: PromptMaterial,
    /// The images and PDFs of the input, each with the text by which the input refers to it.
    pub attachments: Vec<(String, Attachment)>,
    /// The tools that may be called.
    pub tools: Vec<ToolSpec>,
    /// The signals that the agent is shown.
    pub signals: Vec<Exposure>,
    /// A previous model's answers and the reasons for their rejection, if this model is shown them.
    pub earlier_turns: Vec<ConversationTurn>,
    /// Whether the agent may submit lessons.
    pub accepts_lessons: bool,
    /// Maximum number of tokens in a prompt.
    pub context_tokens_max: u32,
    /// The largest prompt that fits the model's context window, if known.
    pub window_tokens: Option<u32>,
    /// Maximum number of tokens in an answer.
    pub answer_tokens_max: u32,
    /// Reasoning effort, temperature and tool choice.
    pub settings: ModelSettings,
    /// Whether the task belongs to a `map` node, whose tasks share a prompt prefix.
    pub is_map_task: bool,
    /// Whether free text precedes the answer, in which case no schema can be enforced.
    pub thinks_aloud: bool,
    /// The conversation's context, if the job is a conversation turn.
    pub conversation: Option<Arc<TurnContext>>,
}

/// The breakdown of a prompt into parts, for display and accounting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PromptManifest {
    /// The parts, in prompt order.
    pub parts: Vec<PromptPart>,
}

/// One part of a prompt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PromptPart {
    /// The part's name, such as `system`, `matter` or `tool:search`.
    pub name: String,
    /// Estimated tokens.
    pub tokens: u64,
    /// The number of pieces omitted to stay within the token limit.
    pub omitted: usize,
    /// The signals in prompt order, if this is the `signals` part.
    pub signals: Vec<PromptSignal>,
}

/// A signal included in a prompt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PromptSignal {
    pub signal: SignalId,
    pub selection_reason: SelectionReason,
}

impl PromptManifest {
    /// Returns the estimated tokens of the whole prompt.
    pub fn tokens(&self) -> u64 {
        self.parts.iter().map(|part| part.tokens).sum()
    }
}

impl WorkOrder {
    /// Creates the order for a role of a job.
    pub fn new(spec: &JobSpec, roles: &Arc<Roles>, role: &Arc<ReadyRole>, material: PromptMaterial) -> Self {
        Self {
            roles: Arc::clone(roles),
            role: Arc::clone(role),
            goal: spec.goal.clone(),
            params: spec.all_params(),
            instructions: None,
            model: spec.model.clone(),
            material,
            attachments: Vec::new(),
            tools: Vec::new(),
            signals: Vec::new(),
            earlier_turns: Vec::new(),
            accepts_lessons: false,
            context_tokens_max: spec.work.context_tokens_max,
            window_tokens: None,
            answer_tokens_max: spec.work.answer_tokens_max,
            settings: role.spec.settings.or(spec.work.settings()),
            is_map_task: false,
            thinks_aloud: false,
            conversation: spec.conversation.clone(),
        }
    }

    /// Adapts the order for a plan node's worker, which may call its role's tools and submit lessons.
    #[must_use]
    pub fn for_worker(self, spec: &JobSpec, node: &PlanNode, tools: &[ToolSpec]) -> Self {
        // The built-in provider is not a language model, so it cannot write lessons.
        let writes_words = spec.model.provider() != ModelName::default().provider();
        // Lessons from unscored work are rejected, so requesting them would only waste tokens.
        let is_scored = node.review && (self.role.spec.has_verifier() || spec.review.opinion);
        // Prompt version 1 requests lessons even in an end user's job, so that calls recorded with that
        // version still match. Those lessons are discarded.
        let may_teach = spec.may_teach() && (self.roles.is_v1() || !spec.is_personal());
        Self {
            instructions: node.instructions.clone(),
            is_map_task: node.kind == NodeKind::Map,
            thinks_aloud: node.part.as_deref() == Some(&NodePart::Collapsed),
            tools: self
                .role
                .tools(tools)
                .map(|tool| self.offered_spec(tool))
                .map(|mut tool| {
                    if spec.uses_images() && tool.name == "read_file" {
                        tool.description += " It also shows you an image or a scanned PDF.";
                    }
                    tool
                })
                .collect(),
            accepts_lessons: spec.knowledge.used
                && may_teach
                && writes_words
                && is_scored
                && self.role.takes_lessons(),
            ..self
        }
    }

    /// Returns a tool's specification as the model sees it. Tools with side effects ask for a reason, which approvers
    /// need and models often omit.
    fn offered_spec(&self, tool: &ToolSpec) -> ToolSpec {
        let mut offered = tool.clone();
        if !tool.only_reads() && self.roles.own_tools().tools.contains_key(&tool.name) {
            offered.description += &self.roles.versioned_text(
                " This tool has side effects: when you call it, give your reason in one sentence.",
            );
        }
        let delegates = self.roles.bundle().delegates_of(&self.role.name);
        if tool.name == DELEGATE && (delegates.len() > 1 || !self.roles.is_v1()) {
            // The descriptions of a large collection must leave room for the task.
            let is_large = delegates.len() > DESCRIBED_ROLES_MAX && !self.roles.is_v1();
            let chars_max = if is_large {
                (DESCRIPTIONS_CHARS_MAX / delegates.len()).max(40)
            } else {
                usize::MAX
            };
            for role in delegates.iter().filter_map(|name| self.roles.get(name)) {
                let description = match &role.spec.description {
                    long if long.len() > chars_max => &shorten(long, chars_max),
                    short => short,
                };
                offered
                    .description
                    .extend([" Role `", &role.name, "`: ", description]);
            }
        }
        if tool.name == DELEGATE && !delegates.is_empty() && !self.roles.is_v1() {
            let schema = Arc::make_mut(&mut offered.schema);
            schema["properties"]["role"] = json!({ "type": "string", "enum": delegates });
            if delegates.len() > 1 {
                schema["required"] = json!(["role", "task"]);
            }
            // With full descriptions, the model chooses better than a comparison of texts.
            if delegates.len() > DESCRIBED_ROLES_MAX {
                let description = "Instead of `role`: the skill that the subtask needs, in a few words. The best role is then chosen for you.";
                schema["properties"]["needs"] = json!({ "type": "string", "description": description });
                schema["required"] = json!(["task"]);
            }
        }
        offered
    }

    /// Adds instructions that list the writes that earlier attempts have already made.
    #[must_use]
    pub fn with_earlier_effects(self, effects: &[EarlierEffect]) -> Self {
        let Some(done) = describe_effects(effects) else {
            return self;
        };
        let lines: Vec<String> = self.instructions.into_iter().chain([done]).collect();
        Self {
            instructions: Some(lines.join("\n")),
            ..self
        }
    }

    /// Adds instructions that explain why earlier work on the task was rejected.
    #[must_use]
    pub fn with_objections(self, objections: &[Violation]) -> Self {
        let said = objections.iter().map(|violation| match violation.reason {
            ReasonCode::Stalled => {
                let note = self
                    .roles
                    .versioned_text("An earlier attempt got stuck: {}. Try a different approach.");
                note.replace("{}", &violation.detail)
            }
            _ => {
                self.roles
                    .versioned_text("An earlier answer to this task was rejected: ")
                    + &violation.detail
            }
        });
        let lines: Vec<String> = self.instructions.into_iter().chain(said).collect();
        Self {
            instructions: Some(lines.join("\n")).filter(|text| !text.is_empty()),
            ..self
        }
    }

    /// Adds instructions to rewrite `target`, the artifact that the answer replaces.
    #[must_use]
    pub fn with_target(self, target: Option<&Blob>) -> Self {
        let told = target.map(|target| {
            let text = fence::wrap(String::from_utf8_lossy(target.bytes()).trim());
            self.roles
                .versioned_text("Your answer replaces the text below. Return all of it, with your change:\n")
                + &text
        });
        let lines: Vec<String> = self.instructions.into_iter().chain(told).collect();
        Self {
            instructions: Some(lines.join("\n")).filter(|text| !text.is_empty()),
            ..self
        }
    }

    /// Adds the turns of the previous model, from which this model takes over the task.
    #[must_use]
    pub fn with_earlier_turns(self, earlier_turns: Vec<ConversationTurn>) -> Self {
        Self {
            earlier_turns,
            ..self
        }
    }

    #[must_use]
    pub fn with_attachments(self, attachments: Vec<(String, Attachment)>) -> Self {
        Self { attachments, ..self }
    }

    /// Adapts the order for a critic that reviews a plan node's output.
    #[must_use]
    pub fn for_critic(self, spec: &JobSpec, node: &PlanNode) -> Self {
        Self {
            instructions: node.instructions.clone(),
            is_map_task: node.kind == NodeKind::Map,
            model: spec.review.model.clone().unwrap_or_else(|| spec.model.clone()),
            ..self
        }
    }

    /// Shows the signals that `receipt` selected.
    #[must_use]
    pub fn with_signals(self, receipt: Option<&Receipt>) -> Self {
        let exposures = receipt.into_iter().flat_map(|receipt| &receipt.exposures);
        Self {
            signals: exposures.filter(|exposure| exposure.kept).cloned().collect(),
            ..self
        }
    }

    /// Like [`Self::with_signals`], but shows only `avoid` signals.
    #[must_use]
    pub fn with_avoid_signals(self, receipt: Option<&Receipt>) -> Self {
        let mut warned = self.with_signals(receipt);
        warned
            .signals
            .retain(|exposure| exposure.polarity == Polarity::Avoid);
        warned
    }

    /// Limits the prompts to the model's context window.
    #[must_use]
    pub fn with_window_limit(mut self, models: &dyn Models) -> Self {
        if !self.roles.is_v1() {
            self.window_tokens = prompt_tokens_max(models, &self.model, self.answer_tokens_max);
        }
        self
    }

    /// Reduces the prompt size and the tools according to a degradation level. Only workers are degraded, because a
    /// verdict on part of the work would be worthless.
    #[must_use]
    pub fn with_degradation(mut self, level: DegradationLevel) -> Self {
        if level >= DegradationLevel::ShortPrompts {
            self.context_tokens_max /= 2;
            self.window_tokens = self
                .window_tokens
                .map(|window| window.min(self.context_tokens_max));
        }
        if level >= DegradationLevel::OwnSources {
            let brought = &self.roles.own_tools().tools;
            let stays = |tool: &ToolSpec| {
                let own = brought.get(&tool.name);
                own.map_or(!WEB_TOOLS.contains(&&*tool.name), |own| !own.reaches_network())
            };
            self.tools.retain(stays);
        }
        self
    }

    /// Returns the tools that may be called. Some servers ignore `tool_choice`, so `none` is enforced here.
    fn callable_tools(&self) -> &[ToolSpec] {
        if self.settings.tool_choice == Some(ToolChoice::None) {
            return &[];
        }
        &self.tools
    }

    /// Whether the first request asks the model for lessons. If not, lessons are requested only after a rejection, so that
    /// work that is accepted at once spends no tokens on them.
    fn requests_lessons_upfront(&self) -> bool {
        let role = &self.role.spec;
        let mut templates = role.user.iter().chain([&role.system]);
        self.accepts_lessons && (self.roles.is_v1() || templates.any(|template| template.contains("lessons")))
    }

    /// Returns the answer's contract, including the `lessons` field if lessons are requested.
    fn contract(&self, is_revising: bool) -> Option<&Contract> {
        self.role
            .contract(self.requests_lessons_upfront() || self.accepts_lessons && is_revising)
    }

    /// Creates the request builder for this order. Fails if the role's templates cannot be rendered.
    pub fn into_prompts(self) -> Result<Prompts, AgentFailure> {
        Prompts::new(self)
    }
}

/// Lists the writes that earlier attempts have already made, for a prompt.
pub(crate) fn describe_effects(effects: &[EarlierEffect]) -> Option<String> {
    const EFFECTS_MAX: usize = 50;
    const CHARS_MAX: usize = 500;
    if effects.is_empty() {
        return None;
    }
    let omitted = effects.len().saturating_sub(EFFECTS_MAX);
    let lines = effects[omitted..].iter().map(|effect| {
        let [args, result] = [&effect.args.to_string(), &effect.result].map(|text| shorten(text, CHARS_MAX));
        format!("{} {args} returned: {result}", effect.name)
    });
    let more = (omitted > 0).then(|| format!("({omitted} earlier calls are not listed)"));
    let list = fence::wrap(&more.into_iter().chain(lines).collect::<Vec<_>>().join("\n"));
    Some(format!(
        "Earlier attempts have already made these calls, which took effect. Do not make them again:\n{list}"
    ))
}

impl RequestBuilder for Prompts {
    fn build_request(&self, turns: &[ConversationTurn]) -> ModelRequest {
        self.assemble(turns).0
    }

    fn try_build_request(&self, turns: &[ConversationTurn]) -> Option<ModelRequest> {
        let (request, manifest) = self.assemble(turns);
        if self.needs_summary(turns) && !self.needs_new_conversation(turns, manifest.tokens()) {
            return Some(compaction::summary_request(request));
        }
        (!self.needs_new_conversation(turns, manifest.tokens())).then_some(request)
    }

    fn lower_limit(&self, turns: &[ConversationTurn]) -> Option<u64> {
        let tokens = self.assemble(turns).1.tokens();
        let limit = tokens * 2 / 3;
        let (_, shorter) = self.assemble(
            &[
                turns,
                &[
                    ConversationTurn::TooLong(limit),
                    ConversationTurn::NewConversation,
                ],
            ]
            .concat(),
        );
        (shorter.tokens() <= tokens - tokens / 10).then_some(limit)
    }

    fn is_read_only(&self, tool: &str) -> bool {
        let mut offered = self.tools().iter();
        offered.any(|known| known.name == tool && known.effect == EffectClass::Read)
    }
}

#[cfg(test)]
mod tests;
