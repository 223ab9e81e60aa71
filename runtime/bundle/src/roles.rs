//! The roles of a job, ready to work: templates parsed, contracts compiled.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::ScopePath;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::bundle::{
    Bundle, CLAIM_TOOL, EVERY_TOOL, JSON, PARAMS, RoleInput, RoleSpec, Run, TEXT, role_of_tool,
};
use anthill_contracts::job::call::ARGUMENTS_BYTES_MAX;
use anthill_contracts::job::conversation::CONVERSATION_TOOLS;
use anthill_contracts::job::plan::{Plan, PlanNode, leave_out_calls, leave_out_questions, refuse_questions};
use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::job::shape::{SELECTION, SelectionAnswer};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::LEAD_TOOLS;
use anthill_contracts::job::workspace::TOOLS;
use anthill_contracts::ports::model::OpinionAnswer;
use anthill_contracts::ports::program::{ProgramFiles, Speech};
use anthill_contracts::ports::tool::{OwnTools, ToolRun, ToolSpec, json_bytes};
use minijinja::value::Serde;
use minijinja::{Environment, Value};
use serde_json::json;

use crate::contract::{Contract, schema_of};
use crate::templates::{self, BuiltIn, Slot};
use crate::v1;

/// The role of a model that writes plans, which no bundle brings.
const PLANNER: &str = "#planner";

/// Maximum number of violations reported for one call's arguments.
const MISFITS_MAX: usize = 4;

/// The contract of a critic's opinion, which every bundle has.
pub const OPINION: &str = "opinion";

/// The built-in tools for source code. Bundles written before them must not change: the wildcard does not grant them, plans do
/// not call them, and a bundle's own tool may have the same name.
pub const CODE_TOOLS: [&str; 6] = ["glob", "grep", TOOLS[0], TOOLS[1], TOOLS[2], TOOLS[3]];

/// Failed to make a bundle ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotReady(String);

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NotReady {}

/// A bundle whose roles are ready.
#[derive(Debug)]
pub struct Roles {
    version: PromptVersion,
    /// The same roles with the first version of the prompts, built on first use.
    first_version: OnceLock<Arc<Self>>,
    bundle: Arc<Bundle>,
    files: Arc<ProgramFiles>,
    own_tools: Arc<OwnTools>,
    /// The tools that agents of the job may be offered, by name.
    tools: BTreeMap<String, ToolSpec>,
    environment: Environment<'static>,
    ready: BTreeMap<String, Arc<ReadyRole>>,
    /// Built on first use: few jobs have a model write their plan.
    planner: OnceLock<Arc<ReadyRole>>,
    params: Option<Contract>,
    /// Contracts of the arguments of the bundle's tools.
    arguments: BTreeMap<String, Contract>,
}

/// One role, ready to work.
#[derive(Debug)]
pub struct ReadyRole {
    /// Its name.
    pub name: String,
    /// What it is.
    pub spec: Arc<RoleSpec>,
    /// The address of its words and rules: another role, another address.
    pub digest: Digest,
    /// What its model's answer must fit; nothing where that is plain text.
    contract: Option<Contract>,
    /// The same for an answer that may hold lessons.
    teaching: Option<Contract>,
    is_told: bool,
    /// The tools that the wildcard does not grant.
    named_only: Vec<String>,
}

/// Whether a role makes something that a plan can use by naming it: a critic gives an opinion, and a tool is named by
/// itself.
pub fn works(role: &RoleSpec) -> bool {
    role.output != OPINION && !role.is_of_tool()
}

/// Whether who does the work of a role is told in words what was learned: a program is that speaks the protocol, and a model
/// whose first turn has room for it.
pub(crate) fn is_told(role: &RoleSpec) -> bool {
    match &role.run {
        Run::Native(_) | Run::Tool(_) => false,
        Run::Worker(_) => true,
        Run::Program(program) => program.speaks == Speech::Json,
        Run::Model => role.user.as_deref().is_none_or(templates::shows_signals),
    }
}

impl ReadyRole {
    /// What an answer must fit; nothing where it is plain text.
    pub fn contract(&self, takes_lessons: bool) -> Option<&Contract> {
        let teaching = self.teaching.as_ref().filter(|_| takes_lessons);
        teaching.or(self.contract.as_ref())
    }

    /// The tools that it may call, of those that there are.
    pub fn tools<'a>(&'a self, there: &'a [ToolSpec]) -> impl Iterator<Item = &'a ToolSpec> {
        let names = &self.spec.tools;
        there.iter().filter(move |tool| {
            let is_named_only = self.named_only.contains(&tool.name);
            let means = |name: &String| *name == tool.name || (name == EVERY_TOOL && !is_named_only);
            names.iter().any(means)
        })
    }

    /// Why the body of an output does not fit the contract of this role; none where it does, or where a composer answers for
    /// the form.
    pub fn violations(&self, body: &[u8]) -> Vec<Violation> {
        let is_answer = self.spec.compose.is_none() && self.spec.answer.is_none();
        let Some(contract) = self.contract.as_ref().filter(|_| is_answer) else {
            return Vec::new();
        };
        match serde_json::from_slice(body) {
            Ok(value) => contract.violations(&value),
            Err(error) => vec![Violation {
                reason: ReasonCode::ContractViolation,
                detail: format!("invalid artifact: expected JSON ({error})"),
            }],
        }
    }

    /// Whether its work is JSON, and no text that may look like it.
    pub fn makes_data(&self) -> bool {
        self.spec.output != TEXT
    }

    /// Whether its answers have room for what was learned.
    pub const fn takes_lessons(&self) -> bool {
        self.teaching.is_some()
    }

    /// Whether who does its work is told in words what was learned.
    pub const fn is_told(&self) -> bool {
        self.is_told
    }

    /// Whether a model does its work.
    pub fn is_model(&self) -> bool {
        self.spec.run == Run::Model
    }

    /// Whether the knowledge has anything to do with its work: with the words that it is told, or with the model that
    /// is chosen.
    pub fn learns(&self) -> bool {
        self.is_model() || self.is_told
    }
}

impl Roles {
    /// Makes a bundle ready. One that was read by [`crate::folder`] always can be.
    pub fn new(bundle: Arc<Bundle>) -> Result<Self, NotReady> {
        Self::with_prompts(bundle, PromptVersion::CURRENT)
    }

    fn with_prompts(bundle: Arc<Bundle>, version: PromptVersion) -> Result<Self, NotReady> {
        let mut environment = match version {
            PromptVersion::CURRENT => templates::environment(),
            older => templates::parse_parts(older),
        };
        let mut ready = BTreeMap::new();
        for (name, role) in &bundle.roles {
            let contract = contract_of(&bundle, role, version)
                .map_err(|error| NotReady(format!("the contract of the role `{name}`: {error}")))?;
            add(&mut environment, name, role)?;
            ready.insert(
                name.clone(),
                Arc::new(ReadyRole::new(name, role, contract, &bundle, version)),
            );
        }
        add(&mut environment, PLANNER, &planner(version))?;
        let params = bundle.contracts.get(PARAMS);
        let own_tools = OwnTools {
            tools: bundle.tools.clone(),
            files: Arc::default(),
        };
        let tools = bundle.tools.iter();
        Ok(Self {
            version,
            first_version: OnceLock::new(),
            files: Arc::default(),
            own_tools: Arc::new(own_tools),
            tools: tools
                .map(|(name, tool)| (name.clone(), tool.spec(name)))
                .collect(),
            planner: OnceLock::new(),
            arguments: (bundle.tools.iter())
                .map(|(name, tool)| (name.clone(), Contract::lazy(name, Arc::clone(&tool.arguments))))
                .collect(),
            params: params.map(|schema| Contract::lazy(PARAMS, Arc::clone(schema))),
            bundle,
            environment,
            ready,
        })
    }

    /// Returns the roles of a changed copy of the bundle, with the same files and the same tools of the node.
    pub fn with_bundle(&self, bundle: Bundle) -> Result<Self, NotReady> {
        self.rebuilt(Arc::new(bundle), self.version)
    }

    fn rebuilt(&self, bundle: Arc<Bundle>, version: PromptVersion) -> Result<Self, NotReady> {
        let tools = self.tools.values().cloned();
        let tools: Vec<ToolSpec> = tools.map(|tool| v1::tool(version, tool)).collect();
        Ok(Self::with_prompts(bundle, version)?
            .with_files(ProgramFiles::clone(&self.files))
            .with_node_tools(&tools))
    }

    /// Returns the version of its built-in prompts.
    pub const fn version(&self) -> PromptVersion {
        self.version
    }

    /// Whether it has the first version of the prompts, whose requests must never change.
    pub fn is_v1(&self) -> bool {
        self.version == PromptVersion::V1
    }

    /// Returns the roles for a job that runs on this version of the prompts.
    #[must_use]
    pub fn as_of(self: &Arc<Self>, version: PromptVersion) -> Arc<Self> {
        if version >= self.version {
            return Arc::clone(self);
        }
        let older = self.first_version.get_or_init(|| {
            let roles = self.rebuilt(Arc::clone(&self.bundle), version);
            Arc::new(roles.expect("the bundle's own templates and contracts were accepted before"))
        });
        Arc::clone(older)
    }

    /// Returns a text of the runtime as its version of the prompts words it.
    pub fn worded(&self, text: impl Into<String>) -> String {
        v1::text(self.version, text.into())
    }

    /// The same with the files that programs of the bundle need.
    #[must_use]
    pub fn with_files(self, files: ProgramFiles) -> Self {
        let files = Arc::new(files);
        let own_tools = OwnTools {
            tools: self.bundle.tools.clone(),
            files: Arc::clone(&files),
        };
        Self {
            files,
            own_tools: Arc::new(own_tools),
            ..self
        }
    }

    /// The same on a node that has these tools beside those of the bundle. Each that only reads has a role in which nodes
    /// of a plan call it; a bundle holds none for it, so that its address does not depend on the node.
    #[must_use]
    pub fn with_node_tools(mut self, there: &[ToolSpec]) -> Self {
        // A job that began with a tool of its bundle goes on with it, also where the node has got one of that name since.
        let others = there
            .iter()
            .filter(|tool| !self.bundle.tools.contains_key(&tool.name));
        for tool in others {
            if tool.only_reads() {
                let name = role_of_tool(&tool.name);
                let role = Arc::new(calling(tool));
                let ready = ReadyRole::new(&name, &role, None, &self.bundle, self.version);
                self.ready.insert(name, Arc::new(ready));
            }
            self.tools.insert(tool.name.clone(), tool.clone());
        }
        self
    }

    /// No roles: for those who look at a job and let no agent work on it.
    pub fn none() -> Arc<Self> {
        static NONE: OnceLock<Arc<Roles>> = OnceLock::new();
        let none = || Self::new(Arc::default()).expect("the planner is compiled in, and filled by a test");
        Arc::clone(NONE.get_or_init(|| Arc::new(none())))
    }

    /// The bundle.
    pub const fn bundle(&self) -> &Arc<Bundle> {
        &self.bundle
    }

    /// The files that programs of the bundle need.
    pub const fn files(&self) -> &Arc<ProgramFiles> {
        &self.files
    }

    /// The tools that the bundle brings.
    pub const fn own_tools(&self) -> &Arc<OwnTools> {
        &self.own_tools
    }

    /// The tool with this name: the bundle's own, or one that the node has.
    pub fn tool(&self, name: &str) -> Option<&ToolSpec> {
        self.tools.get(name)
    }

    /// The tools that nodes of a plan may call.
    pub fn callable(&self) -> impl Iterator<Item = &ToolSpec> {
        let tools = self.tools.values();
        let is_shared = |tool: &ToolSpec| {
            tool.only_reads()
                && !CODE_TOOLS.contains(&tool.name.as_str())
                && !CONVERSATION_TOOLS.contains(&tool.name.as_str())
        };
        tools.filter(move |tool| is_shared(tool) || self.bundle.tools.contains_key(&tool.name))
    }

    /// Returns what is wrong with arguments for a tool of the bundle, if anything.
    pub fn misfit(&self, tool: &str, args: &serde_json::Value) -> Option<String> {
        if json_bytes(args) > ARGUMENTS_BYTES_MAX {
            return Some(format!("the arguments exceed {ARGUMENTS_BYTES_MAX} bytes"));
        }
        let violations = self
            .arguments
            .get(tool)?
            .violations(&self.bundle.tools.get(tool)?.declared(args));
        let details = violations.iter().take(MISFITS_MAX);
        let details: Vec<&str> = details
            .map(|flaw| flaw.detail.trim_start_matches("the answer: "))
            .collect();
        (!details.is_empty())
            .then(|| self.worded("the arguments do not match the schema: ") + &details.join("; "))
    }

    /// All tools that agents of the job may be offered: those that the node has, and the bundle's own.
    pub fn tools_beside(&self, there: &Arc<[ToolSpec]>) -> Arc<[ToolSpec]> {
        if self.own_tools.tools.is_empty() && !self.is_v1() {
            return Arc::clone(there);
        }
        let tools = &self.own_tools.tools;
        let own = tools.iter().map(|(name, tool)| tool.spec(name));
        // A job that began with a tool goes on with it, also where the node has got one of that name since.
        let others = there.iter().filter(|tool| !tools.contains_key(&tool.name));
        let others = others.map(|tool| v1::tool(self.version, tool.clone()));
        others.chain(own).collect()
    }

    /// The role with this name.
    pub fn get(&self, name: &str) -> Option<&Arc<ReadyRole>> {
        self.ready.get(name)
    }

    /// The role of a model that writes plans.
    pub fn planner(&self) -> &Arc<ReadyRole> {
        self.planner.get_or_init(|| {
            let contract = Some(contract_of_plans(&self.bundle));
            Arc::new(ReadyRole::new(
                PLANNER,
                &Arc::new(planner(self.version)),
                contract,
                &self.bundle,
                self.version,
            ))
        })
    }

    /// The contract for a job's `params`, if the bundle has one.
    pub const fn params(&self) -> Option<&Contract> {
        self.params.as_ref()
    }

    /// The node whose work the role of another one proposes to change: the nearest before it that makes something of the
    /// same contract. Nothing for a role that proposes no change.
    pub fn changed_by<'a>(&self, plan: &'a Plan, node: &'a PlanNode) -> Option<&'a PlanNode> {
        self.changed_below(plan, node, node.role.as_ref()?)
    }

    /// Returns the same for a role that works on a subtask of a node.
    pub fn changed_below<'a>(&self, plan: &'a Plan, node: &'a PlanNode, role: &str) -> Option<&'a PlanNode> {
        let role_of = |node: &PlanNode| self.bundle.role(node.role.as_ref()?);
        let own = self.bundle.role(role).filter(|role| role.proposes)?;
        let is_maker = |maker: &&PlanNode| {
            let role = role_of(maker);
            role.is_some_and(|role| role.output == own.output && !role.proposes)
        };
        plan.before(node).into_iter().find(is_maker)
    }

    /// The standing instructions of a role.
    pub fn system(&self, role: &ReadyRole, words: Value) -> Result<String, NotReady> {
        if role.spec.verbatim {
            return Ok(role.spec.system.clone());
        }
        self.filled(&Slot::System.of(&role.name), words)
    }

    /// Returns the standing instructions of a role for a model that plays it, or its description if they need more values.
    pub fn persona(&self, role: &ReadyRole, params: &serde_json::Map<String, serde_json::Value>) -> String {
        let words =
            minijinja::context! { params => Value::from(Serde(params)), can_post => false, lessons => false };
        let system = self.system(role, words).ok().filter(|text| !text.is_empty());
        system.unwrap_or_else(|| role.spec.description.clone())
    }

    /// Whether a role answers with the number of the statement that it selects.
    pub fn selects(&self, role: &str) -> bool {
        let output = self.get(role).map(|role| role.spec.output.as_str());
        output == Some(SELECTION) && !self.bundle.contracts.contains_key(SELECTION)
    }

    /// The first turn of a role.
    pub fn user(&self, role: &ReadyRole, words: Value) -> Result<String, NotReady> {
        match role.spec.user {
            Some(_) => self.filled(&Slot::User.of(&role.name), words),
            None => self.filled("user", words),
        }
    }

    /// Returns the first message for a row of a table.
    pub fn row(&self, role: &ReadyRole, words: Value) -> Result<String, NotReady> {
        match role.spec.user {
            Some(_) => self.user(role, words),
            None => self.filled(templates::ROW, words),
        }
    }

    /// Returns a built-in fragment that has no variables.
    pub fn fragment(&self, name: &str) -> Result<String, NotReady> {
        self.filled(name, minijinja::context! {})
    }

    /// The turn that tells a model what was wrong with its answer.
    pub fn rejected(&self, words: Value) -> Result<String, NotReady> {
        self.filled("rejected", words)
    }

    /// The kind of a task of a role, by values of the task; nothing where that is no name of a kind.
    pub fn scope(&self, role: &ReadyRole, values: &BTreeMap<String, String>) -> Option<ScopePath> {
        if role.spec.scope.is_none() {
            return format!("work/{}", role.name).parse().ok();
        }
        // A value that a task does not have counts as none, and templates may say what to take instead.
        let mut words: BTreeMap<&str, Option<&str>> = Slot::scope_words().map(|word| (word, None)).collect();
        words.extend(
            values
                .iter()
                .map(|(name, value)| (name.as_str(), Some(value.as_str()))),
        );
        let scope = self.filled(&Slot::Scope.of(&role.name), Value::from(Serde(words)));
        scope.ok()?.parse().ok()
    }

    /// The role whose tasks are of this kind, as far as the beginning of the kind tells; else the one that plans.
    pub fn working_on(&self, scope: &ScopePath) -> &ReadyRole {
        let first = |path: &str| path.split('/').next().unwrap_or_default().to_owned();
        let wanted = first(scope.as_str());
        let mut roles = self.ready.values();
        let found = roles.find(|role| match role.spec.scope.as_deref() {
            Some(own) => first(own) == wanted,
            // Critics work on what others have made, under its name.
            None => role.spec.output == OPINION && wanted == "review",
        });
        found.unwrap_or_else(|| self.planner())
    }

    fn filled(&self, name: &str, words: Value) -> Result<String, NotReady> {
        let template = self.environment.get_template(name);
        let filled = template.and_then(|template| templates::fill(&template, words));
        let text = filled.map_err(|error| NotReady(format!("the template `{name}`: {error}")))?;
        Ok(text.trim_end().to_owned())
    }
}

impl ReadyRole {
    fn new(
        name: &str,
        role: &Arc<RoleSpec>,
        contract: Option<Contract>,
        bundle: &Bundle,
        version: PromptVersion,
    ) -> Self {
        let words = serde_json::to_vec(&**role).unwrap_or_default();
        let ways = role
            .strategies
            .iter()
            .filter_map(|strategy| bundle.ways(strategy));
        let ways: Vec<String> = ways.flatten().map(ToString::to_string).collect();
        let schema = contract
            .as_ref()
            .map(|contract| contract.schema.schema.to_string());
        let schema = schema.unwrap_or_default();
        let mut said: Vec<&[u8]> = vec![&words, schema.as_bytes()];
        // Only models read the templates, so the work of other roles stays reusable when those change.
        let read = if role.run == Run::Model {
            version
        } else {
            PromptVersion::V1
        };
        said.extend(BuiltIn::of(read).parts.map(|(_, text)| text.as_bytes()));
        said.extend(ways.iter().map(String::as_bytes));
        let digest = Digest::of_parts(said);
        // The endpoint adds the lessons to the calls of a text filter, which cannot read them itself.
        let calls_endpoint = matches!(&role.run, Run::Program(program) if program.may.network.has_endpoint());
        Self {
            name: name.to_owned(),
            digest,
            spec: Arc::clone(role),
            teaching: contract
                .as_ref()
                .and_then(|contract| contract.with_lessons(version)),
            is_told: is_told(role) || (calls_endpoint && version != PromptVersion::V1),
            named_only: named_only(bundle).map(str::to_owned).collect(),
            contract,
        }
    }
}

/// The role in which nodes of a plan call a tool that the node has. Such a tool looks through the job's documents, and
/// answers in words.
fn calling(tool: &ToolSpec) -> RoleSpec {
    RoleSpec {
        description: tool.description.clone(),
        run: Run::Tool(tool.name.clone()),
        tools: vec![tool.name.clone()],
        input: RoleInput::Inputs,
        output: TEXT.to_owned(),
        ..RoleSpec::default()
    }
}

/// Returns the tools that the wildcard does not grant.
pub(crate) fn named_only(bundle: &Bundle) -> impl Iterator<Item = &str> {
    let writes = bundle
        .tools
        .iter()
        .filter(|(_, tool)| tool.effect.writes() || matches!(tool.run, ToolRun::SkillScript(_)));
    let code = CODE_TOOLS
        .into_iter()
        .chain(LEAD_TOOLS)
        .chain(CONVERSATION_TOOLS)
        .filter(|name| !bundle.tools.contains_key(*name));
    writes
        .map(|(name, _)| name.as_str())
        .chain(code)
        .chain([CLAIM_TOOL])
}

/// Renders the question of an `ask` node, which is a template over these values.
pub fn render_question(template: &str, values: &serde_json::Value) -> Result<String, String> {
    let environment = templates::environment();
    let template = environment.template_from_str(template);
    let rendered = template.and_then(|template| templates::fill(&template, Value::from(Serde(values))));
    rendered.map_err(|error| error.to_string())
}

fn add(environment: &mut Environment<'static>, name: &str, role: &RoleSpec) -> Result<(), NotReady> {
    for slot in Slot::ALL {
        if let Some(text) = slot.text(role) {
            let added = environment.add_template_owned(slot.of(name), text.to_owned());
            added.map_err(|error| NotReady(format!("a template of the role `{name}`: {error}")))?;
        }
    }
    Ok(())
}

/// What the answer of a role's model must fit.
fn contract_of(bundle: &Bundle, role: &RoleSpec, version: PromptVersion) -> Result<Option<Contract>, String> {
    if matches!(role.run, Run::Native(_)) {
        return Ok(None);
    }
    let name = role.answer.as_ref().unwrap_or(&role.output);
    let schema = match (bundle.contracts.get(name), name.as_str()) {
        (Some(schema), _) => Arc::clone(schema),
        (None, OPINION) => Arc::new(v1::schema(version, schema_of::<OpinionAnswer>())),
        (None, SELECTION) => Arc::new(schema_of::<SelectionAnswer>()),
        // Models answer with objects alone.
        (None, JSON) if role.run == Run::Model => Arc::new(json!({ "type": "object" })),
        (None, JSON) => Arc::new(json!({})),
        (None, TEXT) => return Ok(None),
        (None, _) => return Err(format!("contract `{name}` not found")),
    };
    Ok(Some(Contract::lazy(name, schema)))
}

/// What a plan must fit that a model writes.
fn contract_of_plans(bundle: &Bundle) -> Contract {
    let mut schema = schema_of::<Plan>();
    refuse_questions(&mut schema);
    let contract = Contract::lazy("plan", Arc::new(schema.clone()));
    leave_out_questions(&mut schema);
    if bundle.tools.is_empty() {
        leave_out_calls(&mut schema);
    }
    contract.shown_as(schema)
}

fn planner(version: PromptVersion) -> RoleSpec {
    let [system, user] = BuiltIn::of(version).planner;
    RoleSpec {
        description: "Cuts a goal into a plan.".to_owned(),
        system: system.to_owned(),
        user: Some(user.to_owned()),
        output: "plan".to_owned(),
        ..RoleSpec::default()
    }
}
