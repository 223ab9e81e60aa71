//! Prompts: everything that a model is asked, as a pure function of the work and what has happened so far.
//!
//! The words are those of the role, whose bundle brings its templates. The same order and turns give the same bytes, so
//! a resumed task asks exactly what it asked before, and a provider's cache sees the same prefix: what stands for the
//! role comes first, then what stands for the job, then the task's own matter, then the turns. Text from files stands
//! between fences that its own hash names. The choice rejected was to build prompts where they are sent: then no two
//! of them treat a document alike, and no test can hold them all.

use std::sync::Arc;

use anthill_bundle::Contract;
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{ModelName, SignalId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::conversation::TurnContext;
use anthill_contracts::job::level::Level;
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::protocol::EarlierEffect;
use anthill_contracts::job::shape::Part as NodePart;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::knowledge::signal::{Exposure, Polarity, Receipt, SelectionReason};
use anthill_contracts::ports::model::{ModelRequest, ModelSettings, Models, ToolChoice};
use anthill_contracts::ports::native::Material;
use anthill_contracts::ports::tool::{EffectClass, ToolSpec};
use anthill_text::line::shortened;
use serde_json::{Map, Value, json};

use crate::step_loop::{Asks, Turn};

mod assemble;
mod body;
mod class;
mod compaction;
mod draft;
pub(crate) mod fence;
pub(crate) mod history;
mod pages;
mod signals;
mod turns;
pub(crate) mod v1;

pub use assemble::Prompts;
pub(crate) use body::leading_header;
pub use class::{bundle_class, model_family};
pub use fence::wrap as fenced;
pub use pages::prompt_tokens_max;
pub use signals::{lines_of, ways_of};
pub(crate) use turns::starts_new_conversation;

/// One piece of work for a model: what every request of an agent has in common.
#[derive(Debug, Clone)]
pub struct WorkOrder {
    /// The roles of the job, which hold the words.
    pub roles: Arc<Roles>,
    /// In which role the model is asked.
    pub role: Arc<ReadyRole>,
    /// The job's goal, usually a question.
    pub goal: String,
    /// The job's params.
    pub params: Map<String, Value>,
    /// What is asked of this node beyond the goal.
    pub instructions: Option<String>,
    /// Who is asked.
    pub model: ModelName,
    /// What there is to work on.
    pub material: Material,
    /// The tools that may be called.
    pub tools: Vec<ToolSpec>,
    /// What others have learned and this agent is shown.
    pub signals: Vec<Exposure>,
    /// What another model has answered and why that was refused, where this one is shown it.
    pub earlier: Vec<Turn>,
    /// Whether it may hand in what it learns itself.
    pub takes_lessons: bool,
    /// Most tokens of one prompt.
    pub context_tokens_max: u32,
    /// The largest prompt that the model's context window can take, if that is known.
    pub window_tokens: Option<u32>,
    /// Most tokens of one answer.
    pub answer_tokens_max: u32,
    /// Reasoning effort, temperature and tool choice.
    pub settings: ModelSettings,
    /// Whether it is one of a map's tasks, whose prompts begin alike.
    pub is_of_map: bool,
    /// Whether free text precedes the answer, so that no schema can be enforced.
    pub thinks_aloud: bool,
    /// The conversation of which the job is a turn.
    pub conversation: Option<Arc<TurnContext>>,
}

/// What a prompt is made of, for people and for accounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The parts in the order of the prompt.
    pub parts: Vec<Part>,
}

/// One part of a prompt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// What it is, such as `system`, `matter` or `tool:search`.
    pub name: String,
    /// Estimated tokens.
    pub tokens: u64,
    /// How many pieces of it were left out to stay within the cap.
    pub left_out: usize,
    /// For the part `signals`: which they are, in the order of the prompt.
    pub signals: Vec<Learned>,
}

/// One signal of a prompt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Learned {
    /// The signal.
    pub signal: SignalId,
    /// Why it was chosen.
    pub chosen: SelectionReason,
}

impl Manifest {
    /// Estimated tokens of the whole prompt.
    pub fn tokens(&self) -> u64 {
        self.parts.iter().map(|part| part.tokens).sum()
    }
}

impl WorkOrder {
    /// Work of a job in a role.
    pub fn new(spec: &JobSpec, roles: &Arc<Roles>, role: &Arc<ReadyRole>, material: Material) -> Self {
        Self {
            roles: Arc::clone(roles),
            role: Arc::clone(role),
            goal: spec.goal.clone(),
            params: spec.all_params(),
            instructions: None,
            model: spec.model.clone(),
            material,
            tools: Vec::new(),
            signals: Vec::new(),
            earlier: Vec::new(),
            takes_lessons: false,
            context_tokens_max: spec.work.context_tokens_max,
            window_tokens: None,
            answer_tokens_max: spec.work.answer_tokens_max,
            settings: role.spec.settings.or(spec.work.settings()),
            is_of_map: false,
            thinks_aloud: false,
            conversation: spec.conversation.clone(),
        }
    }

    /// The same as the work of a node's worker, which may call the tools of its role and hand in what it learns.
    #[must_use]
    pub fn for_worker(self, spec: &JobSpec, node: &PlanNode, tools: &[ToolSpec]) -> Self {
        // The built-in provider is a program: it learns nothing that it could tell.
        let writes_words = spec.model.provider() != ModelName::default().provider();
        // The lessons of work that nothing scores are rejected, so asking for them would only cost tokens.
        let is_scored = node.review && (self.role.spec.has_verifier() || spec.review.opinion);
        // Version 1 asks an end user's job too, so that its recorded calls still match. Those lessons are discarded.
        let may_teach = spec.may_teach() && (self.roles.is_v1() || !spec.is_personal());
        Self {
            instructions: node.instructions.clone(),
            is_of_map: node.kind == NodeKind::Map,
            thinks_aloud: node.part.as_deref() == Some(&NodePart::Collapsed),
            tools: self.role.tools(tools).map(|tool| self.offered(tool)).collect(),
            takes_lessons: spec.knowledge.used
                && may_teach
                && writes_words
                && is_scored
                && self.role.takes_lessons(),
            ..self
        }
    }

    /// Returns a tool as the model sees it. Models often call tools without a word, and approvers need one.
    fn offered(&self, tool: &ToolSpec) -> ToolSpec {
        let mut offered = tool.clone();
        if !tool.only_reads() && self.roles.own_tools().tools.contains_key(&tool.name) {
            offered.description += &self
                .roles
                .worded(" This tool has side effects: when you call it, give your reason in one sentence.");
        }
        let delegates = self.roles.bundle().delegates_of(&self.role.name);
        if tool.name == DELEGATE && (delegates.len() > 1 || !self.roles.is_v1()) {
            for role in delegates.iter().filter_map(|name| self.roles.get(name)) {
                offered
                    .description
                    .extend([" Role `", &role.name, "`: ", &role.spec.description]);
            }
        }
        if tool.name == DELEGATE && !delegates.is_empty() && !self.roles.is_v1() {
            let schema = Arc::make_mut(&mut offered.schema);
            schema["properties"]["role"] = json!({ "type": "string", "enum": delegates });
            if delegates.len() > 1 {
                schema["required"] = json!(["role", "task"]);
            }
        }
        offered
    }

    /// The same for a task whose earlier attempts have made these writes.
    #[must_use]
    pub fn having_done(self, effects: &[EarlierEffect]) -> Self {
        const EFFECTS_MAX: usize = 50;
        const CHARS_MAX: usize = 500;
        if effects.is_empty() {
            return self;
        }
        let omitted = effects.len().saturating_sub(EFFECTS_MAX);
        let lines = effects[omitted..].iter().map(|effect| {
            let [args, result] =
                [&effect.args.to_string(), &effect.result].map(|text| shortened(text, CHARS_MAX));
            format!("{} {args} returned: {result}", effect.name)
        });
        let more = (omitted > 0).then(|| format!("({omitted} earlier calls are not listed)"));
        let list = fence::wrap(&more.into_iter().chain(lines).collect::<Vec<_>>().join("\n"));
        let done = format!(
            "Earlier attempts have already made these calls, which took effect. Do not make them again:\n{list}"
        );
        let lines: Vec<String> = self.instructions.into_iter().chain([done]).collect();
        Self {
            instructions: Some(lines.join("\n")),
            ..self
        }
    }

    /// The same work, by an agent that is told what was wrong with earlier work on it.
    #[must_use]
    pub fn called_wrong(self, objections: &[Violation]) -> Self {
        let said = objections.iter().map(|flaw| match flaw.reason {
            ReasonCode::Stalled => {
                let note = self
                    .roles
                    .worded("An earlier attempt got stuck: {}. Try a different approach.");
                note.replace("{}", &flaw.detail)
            }
            _ => self.roles.worded("An earlier answer to this task was rejected: ") + &flaw.detail,
        });
        let lines: Vec<String> = self.instructions.into_iter().chain(said).collect();
        Self {
            instructions: Some(lines.join("\n")).filter(|text| !text.is_empty()),
            ..self
        }
    }

    /// The same work, by an agent whose answer takes the place of this artifact.
    #[must_use]
    pub fn changing(self, target: Option<&Blob>) -> Self {
        let told = target.map(|target| {
            let text = fence::wrap(String::from_utf8_lossy(target.bytes()).trim());
            self.roles
                .worded("Your answer replaces the text below. Return all of it, with your change:\n")
                + &text
        });
        let lines: Vec<String> = self.instructions.into_iter().chain(told).collect();
        Self {
            instructions: Some(lines.join("\n")).filter(|text| !text.is_empty()),
            ..self
        }
    }

    /// The same work, by a model that takes it over from another one and is shown these turns of it.
    #[must_use]
    pub fn after(self, earlier: Vec<Turn>) -> Self {
        Self { earlier, ..self }
    }

    /// The same as the work of a critic that is asked for its opinion on a node's output.
    #[must_use]
    pub fn for_critic(self, spec: &JobSpec, node: &PlanNode) -> Self {
        Self {
            instructions: node.instructions.clone(),
            is_of_map: node.kind == NodeKind::Map,
            model: spec.review.model.clone().unwrap_or_else(|| spec.model.clone()),
            ..self
        }
    }

    /// The same work, by an agent that is shown what a receipt has kept.
    #[must_use]
    pub fn shown(self, receipt: Option<&Receipt>) -> Self {
        let exposures = receipt.into_iter().flat_map(|receipt| &receipt.exposures);
        Self {
            signals: exposures.filter(|exposure| exposure.kept).cloned().collect(),
            ..self
        }
    }

    /// The same work, shown warnings alone.
    #[must_use]
    pub fn warned(self, receipt: Option<&Receipt>) -> Self {
        let mut warned = self.shown(receipt);
        warned
            .signals
            .retain(|exposure| exposure.polarity == Polarity::Avoid);
        warned
    }

    /// Fits the work to its model's context window.
    #[must_use]
    pub fn within_window(mut self, models: &dyn Models) -> Self {
        if !self.roles.is_v1() {
            self.window_tokens = prompt_tokens_max(models, &self.model, self.answer_tokens_max);
        }
        self
    }

    /// The same work with less, as its level says. Only workers have less: a verdict on a part of the work would be worth nothing.
    #[must_use]
    pub fn degraded(mut self, level: Level) -> Self {
        if level >= Level::ShortPrompts {
            self.context_tokens_max /= 2;
            self.window_tokens = self
                .window_tokens
                .map(|window| window.min(self.context_tokens_max));
        }
        if level >= Level::OwnSources {
            let brought = &self.roles.own_tools().tools;
            let stays = |tool: &ToolSpec| {
                let own = brought.get(&tool.name);
                own.is_none_or(|own| !own.reaches_network())
            };
            self.tools.retain(stays);
        }
        self
    }

    /// The tools that may be called. Some servers ignore `tool_choice`, so `none` is enforced here.
    fn callable_tools(&self) -> &[ToolSpec] {
        if self.settings.tool_choice == Some(ToolChoice::None) {
            return &[];
        }
        &self.tools
    }

    /// Whether the first request asks for lessons. Otherwise only a rejection does, so that other work costs no tokens for them.
    fn asks_for_lessons_at_once(&self) -> bool {
        let role = &self.role.spec;
        let mut templates = role.user.iter().chain([&role.system]);
        self.takes_lessons && (self.roles.is_v1() || templates.any(|template| template.contains("lessons")))
    }

    /// Returns the contract of an answer, with the field `lessons` if they were asked for.
    fn contract(&self, is_revising: bool) -> Option<&Contract> {
        self.role
            .contract(self.asks_for_lessons_at_once() || self.takes_lessons && is_revising)
    }

    /// The requests for this work; refused where the role's templates cannot be filled.
    pub fn prompts(self) -> Result<Prompts, AgentFailure> {
        Prompts::new(self)
    }
}

impl Asks for Prompts {
    fn question(&self, turns: &[Turn]) -> ModelRequest {
        self.assemble(turns).0
    }

    fn continuation(&self, turns: &[Turn]) -> Option<ModelRequest> {
        let (request, manifest) = self.assemble(turns);
        if self.needs_summary(turns) && !self.needs_new_conversation(turns, manifest.tokens()) {
            return Some(compaction::summary_request(request));
        }
        (!self.needs_new_conversation(turns, manifest.tokens())).then_some(request)
    }

    fn lower_limit(&self, turns: &[Turn]) -> Option<u64> {
        let tokens = self.assemble(turns).1.tokens();
        let limit = tokens * 2 / 3;
        let (_, shorter) = self.assemble(&[turns, &[Turn::TooLong(limit), Turn::NewConversation]].concat());
        (shorter.tokens() <= tokens - tokens / 10).then_some(limit)
    }

    fn only_reads(&self, tool: &str) -> bool {
        let mut offered = self.tools().iter();
        offered.any(|known| known.name == tool && known.effect == EffectClass::Read)
    }
}

#[cfg(test)]
mod tests;
