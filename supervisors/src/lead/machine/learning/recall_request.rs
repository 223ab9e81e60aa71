//! Builds an agent's recall request: the scope and subject of its task, and the kinds of advice that it can follow.

use std::collections::BTreeMap;

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_actors::prompts::{bundle_class, model_family};
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ModelName, ScopePath};
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::document::DocumentKind;
use anthill_contracts::job::plan::{MapItem, NodeKind, PlanNode};
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::step::StepPhase;
use anthill_contracts::knowledge::recall::{
    INPUT_END, ModelOption, RecallRequest, SIGNAL_TOKENS_SHOWN_MAX, SIGNALS_SHOWN_MAX, SnapshotRef,
};
use anthill_contracts::knowledge::signal::GUARD_SCHEMA;
use anthill_contracts::ports::model::PLAN_SHAPE_SCHEMA;
use anthill_contracts::ports::tool::{TaskProperties, ToolSpec};
use serde_json::Value;

use crate::lead::machine::plan::parts::pinned_model;
use crate::lead::machine::tasks::assignment::{
    agent_receipt_id, author_role, default_model, receipt_state, routable_models, routed_model,
    task_degradation,
};
use crate::lead::machine::tasks::task_context::{Prices, TaskContext, content_digest};

impl<'a> TaskContext<'a> {
    /// Whether an agent must wait for a recall before it starts. `is_asked` is true if this lead has already requested
    /// one.
    pub(crate) fn wants_recall(&self, key: AgentKey, is_asked: bool) -> bool {
        let Some(spec) = self.job.spec.as_ref().filter(|spec| spec.knowledge.used) else {
            return false;
        };
        if self.mutants.recall_again {
            return !is_asked && self.can_recall(key, spec);
        }
        let is_known = is_asked || receipt_state(self.job, key).is_some();
        // An agent that started without a recall must continue without one, or its later prompts would be inconsistent
        // with its first.
        !is_known && self.can_recall(key, spec) && !self.has_taken_steps(key)
    }

    /// Whether an agent of this kind and role is shown recalled knowledge.
    fn can_recall(&self, key: AgentKey, spec: &JobSpec) -> bool {
        let works = match key.kind {
            AgentKind::Planner | AgentKind::Worker => true,
            AgentKind::Critic => {
                let node = self.job.node_of(key.task_id);
                spec.review.opinion && node.is_some_and(|(_, node)| node.kind != NodeKind::Check)
            }
        };
        works && self.has_learning_role(key)
    }

    pub(crate) fn has_taken_steps(&self, key: AgentKey) -> bool {
        let Some(task) = self.job.tasks.get(&key.task_id) else {
            return false;
        };
        let (phase, steps) = match key.kind {
            AgentKind::Worker => (StepPhase::Work, task.steps_of_tier(task.refused_tiers.len())),
            AgentKind::Planner => (StepPhase::Work, &*task.steps),
            AgentKind::Critic => (StepPhase::Review, &*task.steps),
        };
        steps.iter().any(|step| step.phase == phase)
    }

    /// Builds an agent's recall request against the snapshot `snapshot_ref`. Returns `None` if the agent has no role that uses
    /// knowledge.
    pub(crate) fn recall_request(&self, key: AgentKey, snapshot_ref: SnapshotRef) -> Option<RecallRequest> {
        let agent = self.profile(key)?;
        let model = agent.model();
        let role = agent.role()?;
        let task = self.job.tasks.get(&key.task_id);
        let item = task.and_then(|task| task.item.as_ref());
        // The goal and instructions are the same for all of a node's tasks, so they must not make those tasks look
        // similar.
        let input = item.map(|item| item_text(item) + INPUT_END);
        let words = [
            input.as_deref(),
            Some(agent.spec.short_goal()),
            agent.node.and_then(|node| node.instructions.as_deref()),
        ];
        let own_tools = role
            .tools(self.tools)
            .filter(|tool| self.roles.own_tools().tools.contains_key(&tool.name));
        let mut state = agent.attributes(role);
        state.extend(own_tools.map(ToolSpec::attribute));
        Some(RecallRequest {
            receipt_id: agent_receipt_id(self.job, key),
            job_id: self.job.job_id,
            task_id: key.task_id,
            seed: self.seed(key),
            cut: (!self.mutants.ignores_snapshot && self.job.table().is_none()).then_some(snapshot_ref),
            peers: peer_count(self.job, key),
            tenant: agent.spec.tenant.clone(),
            scope: agent.scope(role)?,
            bundle: bundle_class(model, role, agent.tools),
            text: words.into_iter().flatten().collect::<Vec<_>>().join("\n"),
            state,
            schemas: agent.schemas(role),
            reads_text: agent.follows_lessons(role),
            ways: agent.strategy_options(role),
            // These are upper limits. The node's configuration decides how much is actually shown.
            tokens_max: SIGNAL_TOKENS_SHOWN_MAX,
            slots_max: SIGNALS_SHOWN_MAX,
            models: agent.model_options(role, self.prices),
            quality_min: agent.spec.routing.quality_min,
            judge: agent.spec.evidence_class(task.and_then(TaskState::path)),
        })
    }

    /// Returns the tenant, scope and attributes that guards are matched against when this agent calls a tool. They are built
    /// in the same way as in the agent's recall request.
    pub(crate) fn task_properties(&self, key: AgentKey) -> TaskProperties {
        let agent = self.profile(key);
        let known = agent.and_then(|agent| Some((agent, agent.role()?)));
        let setting = known.and_then(|(agent, role)| {
            Some(TaskProperties {
                tenant: agent.spec.tenant.clone(),
                scope: Some(agent.scope(role)?),
                state: agent.attributes(role),
            })
        });
        // An agent that does not use knowledge still makes its calls for a tenant.
        setting.unwrap_or_else(|| TaskProperties {
            tenant: self.job.spec.as_ref().map_or_default(|spec| spec.tenant.clone()),
            ..TaskProperties::default()
        })
    }

    /// Whether an agent has a role that uses knowledge.
    fn has_learning_role(&self, key: AgentKey) -> bool {
        self.profile(key).is_some_and(|agent| agent.role().is_some())
    }

    fn profile(&self, key: AgentKey) -> Option<AgentProfile<'a>> {
        let task = self.job.tasks.get(&key.task_id);
        let item = task.and_then(|task| task.item.as_ref());
        Some(AgentProfile {
            kind: key.kind,
            spec: self.job.spec.as_deref()?,
            node: self.job.node_of(key.task_id).map(|(_, node)| &**node),
            author: author_role(self.job, key.task_id),
            roles: self.roles,
            document_kind: item
                .and_then(|item| item.kind)
                .filter(|_| !self.mutants.recalls_for_other_kind)
                .map(DocumentKind::as_str),
            documents: self.initial_document_count(),
            tools: self.tools,
            routed_model: routed_model(self.job, key),
            rejected_model: task
                .and_then(|task| task.refused_tiers.last())
                .map(|rejected| &rejected.escalation.from),
            level: task_degradation(self.job, key.task_id),
        })
    }

    /// Returns the number of input documents when the job first started.
    pub(crate) fn initial_document_count(&self) -> usize {
        let known = self.job.beginning.map(|beginning| beginning.documents as usize);
        known.unwrap_or(self.document_count)
    }

    /// Returns the random seed for an agent's task. It depends only on the task's content, not on any ID.
    pub(crate) fn seed(&self, key: AgentKey) -> Digest {
        if self.mutants.seed_by_task_id {
            return Digest::of(key.task_id.as_bytes());
        }
        let spec = self.job.spec.as_ref();
        let node = self.job.node_of(key.task_id).map(|(_, node)| node);
        let item = self
            .job
            .tasks
            .get(&key.task_id)
            .and_then(|task| task.item.as_ref());
        let content = match item {
            Some(item) => content_digest(item),
            // A task without an item works on all inputs.
            None => self.inputs_digest(),
        };
        let parts = [
            Some("task seed v1"),
            spec.map(|spec| spec.goal.as_str()),
            node.map(|node| node.id.as_str()),
            node.and_then(|node| node.instructions.as_deref()),
            Some(key.kind.as_str()),
        ];
        let parts = parts.iter().map(|part| part.unwrap_or_default().as_bytes());
        Digest::of_parts(parts.chain([content.as_bytes().as_slice()]))
    }

    /// Returns a digest of the content of the job's inputs, independent of their names and paths.
    pub(crate) fn inputs_digest(&self) -> Digest {
        if let Some(beginning) = &self.job.beginning {
            return beginning.inputs;
        }
        let items = self.listing.iter().flat_map(|listed| &listed.items);
        let mut contents: Vec<Digest> = items.map(|item| content_digest(item)).collect();
        contents.sort_unstable();
        Digest::of_parts(contents.iter().map(|content| content.as_bytes().as_slice()))
    }
}

/// Returns an item's text. Field names are omitted, because all items share them.
fn item_text(item: &MapItem) -> String {
    item.value
        .as_ref()
        .map_or_else(|| item.label.clone(), values_text)
}

fn values_text(value: &Value) -> String {
    let parts: Vec<String> = match value {
        Value::String(text) => return text.clone(),
        Value::Number(number) => return number.to_string(),
        Value::Null | Value::Bool(_) => Vec::new(),
        Value::Array(values) => values.iter().map(values_text).collect(),
        Value::Object(fields) => fields.values().map(values_text).collect(),
    };
    parts.join("\n")
}

/// Returns the number of tasks in the plan node of this agent's task.
fn peer_count(job: &JobState, key: AgentKey) -> u32 {
    let node = job
        .node_of(key.task_id)
        .and_then(|(index, _)| job.nodes.get(index));
    node.map_or(1, |node| u32::try_from(node.tasks.len()).unwrap_or(u32::MAX))
}

/// The properties of an agent that determine which knowledge it may be shown.
#[derive(Clone, Copy)]
struct AgentProfile<'a> {
    kind: AgentKind,
    spec: &'a JobSpec,
    node: Option<&'a PlanNode>,
    /// The role whose work the agent produces or reviews.
    author: Option<&'a str>,
    roles: &'a Roles,
    document_kind: Option<&'static str>,
    documents: usize,
    tools: &'a [ToolSpec],
    /// The model chosen for the agent.
    routed_model: Option<&'a ModelName>,
    /// The largest model whose work on the task was rejected.
    rejected_model: Option<&'a ModelName>,
    level: DegradationLevel,
}

impl<'a> AgentProfile<'a> {
    fn model(&self) -> &ModelName {
        match self.kind {
            AgentKind::Critic => self.spec.review.model.as_ref().unwrap_or(&self.spec.model),
            AgentKind::Planner => &self.spec.model,
            AgentKind::Worker => {
                let role = self.author.and_then(|author| self.roles.get(author));
                let default = || default_model(self.spec, role.map(|role| &*role.spec), self.level);
                self.routed_model.unwrap_or_else(default)
            }
        }
    }

    /// Returns the models that the agent may be routed to, each with its model-specific attributes. Empty for critics and
    /// planners, and for an ensemble member that has a fixed model.
    fn model_options(&self, role: &ReadyRole, prices: &Prices) -> Vec<ModelOption> {
        if self.kind != AgentKind::Worker || self.node.and_then(pinned_model).is_some() {
            return Vec::new();
        }
        // An escalated task is not limited to the smallest model, whatever its degradation level was at the start.
        let level = self
            .rejected_model
            .map_or(self.level, |_| DegradationLevel::Usual);
        let models = routable_models(self.spec, Some(&role.spec), level);
        let option = |model: &ModelName| {
            let agent = AgentProfile {
                routed_model: Some(model),
                ..*self
            };
            ModelOption {
                model: model.clone(),
                bundle: bundle_class(model, role, agent.tools),
                price: prices.get(model).copied(),
                state: agent.attributes(role),
                schemas: agent.schemas(role),
                reads_text: agent.follows_lessons(role),
                refused: false,
            }
        };
        let mut options: Vec<ModelOption> = models.iter().map(option).collect();
        if let Some(rejected) = self.rejected_model {
            ModelOption::refuse(&mut options, rejected);
        }
        options
    }

    /// Returns the role that the agent runs in, or `None` if that role does not use knowledge.
    fn role(&self) -> Option<&'a ReadyRole> {
        let author = || Some(&**self.roles.get(self.author?)?);
        match self.kind {
            AgentKind::Planner => Some(self.roles.planner()),
            AgentKind::Worker => author().filter(|role| role.learns()),
            AgentKind::Critic => Some(&**self.roles.get(author()?.spec.critic()?)?),
        }
    }

    /// Returns the task's scope: the kind of work and the kind of input.
    fn scope(&self, role: &ReadyRole) -> Option<ScopePath> {
        match self.kind {
            AgentKind::Worker => self.roles.scope(role, &self.attributes(role)),
            AgentKind::Critic => {
                let author = self.roles.get(self.author?)?;
                format!("review/{}", author.spec.output).parse().ok()
            }
            AgentKind::Planner if self.spec.shape == Shape::Auto => "plan/auto".parse().ok(),
            AgentKind::Planner => "plan/model".parse().ok(),
        }
    }

    /// Whether the agent can follow textual lessons. This requires a role that receives lessons, and that is run by a program
    /// or by a model that understands language.
    fn follows_lessons(&self, role: &ReadyRole) -> bool {
        role.receives_signals() && self.understands_language(role)
    }

    fn understands_language(&self, role: &ReadyRole) -> bool {
        !role.is_model() || self.model().provider() != ModelName::default().provider()
    }

    /// Returns the schemas of the action signals that the agent can follow.
    fn schemas(&self, role: &ReadyRole) -> Vec<String> {
        let bundle = self.roles.bundle();
        let reads_text = self.follows_lessons(role);
        // Strategies whose values the bundle lists are given to the agent as text. The others come from a
        // composer, and apply only to the default provider's models, which do not understand language.
        let follows = |strategy: &&String| match bundle.strategy_values(strategy) {
            Some(_) => reads_text,
            None => !self.understands_language(role),
        };
        let strategies = role.spec.strategies.iter().filter(follows);
        let mut schemas: Vec<String> = strategies
            .map(|strategy| bundle.strategy_schema_name(strategy))
            .collect();
        if self.kind == AgentKind::Planner && self.spec.shape == Shape::Auto {
            schemas.push(PLAN_SHAPE_SCHEMA.to_owned());
        }
        if role.tools(self.tools).next().is_some() {
            schemas.push(GUARD_SCHEMA.to_owned());
        }
        schemas
    }

    /// Returns the alternatives that the bundle lists for each of the role's strategies, by schema.
    fn strategy_options(&self, role: &ReadyRole) -> BTreeMap<String, Vec<String>> {
        let bundle = self.roles.bundle();
        let listed = role.spec.strategies.iter().filter_map(|strategy| {
            let ways = bundle.strategy_values(strategy)?.iter().map(ToString::to_string);
            Some((bundle.strategy_schema_name(strategy), ways.collect()))
        });
        listed.collect()
    }

    /// Returns the attributes that signal triggers and the task's scope may depend on.
    fn attributes(&self, role: &ReadyRole) -> BTreeMap<String, String> {
        let documents = match self.documents {
            0 | 1 => "one",
            2..=8 => "few",
            _ => "many",
        };
        let mut tools: Vec<&str> = role.tools(self.tools).map(|tool| tool.name.as_str()).collect();
        tools.sort_unstable();
        let name = match self.kind {
            AgentKind::Planner => AgentKind::Planner.as_str(),
            AgentKind::Worker | AgentKind::Critic => &role.name,
        };
        let values = [
            ("document_kind", self.document_kind.unwrap_or_default().to_owned()),
            ("model_family", model_family(self.model())),
            ("role", name.to_owned()),
            ("tools", tools.join(",")),
            ("documents", documents.to_owned()),
        ];
        let known = values.into_iter().filter(|(_, value)| !value.is_empty());
        known.map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

#[cfg(test)]
mod tests;
