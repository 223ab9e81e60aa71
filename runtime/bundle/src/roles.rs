//! A job's roles, with their templates parsed and their contracts prepared.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::ScopePath;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::bundle::{
    Bundle, CLAIM_TOOL, EVERY_TOOL, JSON, PARAMS, RoleInput, RoleRunner, RoleSpec, TEXT, tool_role_name,
};
use anthill_contracts::job::call::ARGUMENTS_BYTES_MAX;
use anthill_contracts::job::conversation::CONVERSATION_TOOLS;
use anthill_contracts::job::plan::{Plan, PlanNode, forbid_ask_nodes, omit_human_only_keys, omit_tool_nodes};
use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::job::shape::{SELECTION, SelectionAnswer};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::{ASK_PERSON, LEAD_TOOLS};
use anthill_contracts::job::web::WEB_TOOLS;
use anthill_contracts::job::workspace::TOOLS;
use anthill_contracts::ports::model::OpinionAnswer;
use anthill_contracts::ports::program::{ProgramFiles, ProgramIoFormat};
use anthill_contracts::ports::tool::{BundleTools, ToolRun, ToolSpec, json_bytes};
use minijinja::value::Serde;
use minijinja::{Environment, Value};
use serde_json::json;

use crate::contract::{Contract, schema_of};
use crate::templates::{self, BuiltInTemplates, TemplateSlot};
use crate::v1;

/// The name of the built-in role that writes plans. No bundle defines it.
const PLANNER: &str = "#planner";

/// Maximum number of violations reported for one call's arguments.
const ARGUMENT_VIOLATIONS_MAX: usize = 4;

/// The contract of a critic's opinion, which every bundle has.
pub const OPINION: &str = "opinion";

/// The built-in tools for source code. So that older bundles keep their behaviour, the wildcard `*` does not
/// grant these tools, plan nodes cannot call them, and a bundle may define a tool with the same name.
pub const CODE_TOOLS: [&str; 6] = ["glob", "grep", TOOLS[0], TOOLS[1], TOOLS[2], TOOLS[3]];

/// An error in compiling or rendering a role's templates, or in resolving its contract.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotReady(String);

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NotReady {}

/// A bundle with its roles compiled for use.
#[derive(Debug)]
pub struct Roles {
    version: PromptVersion,
    /// A copy of these roles that uses version 1 of the built-in prompts. Built on first use.
    first_version: OnceLock<Arc<Self>>,
    bundle: Arc<Bundle>,
    files: Arc<ProgramFiles>,
    bundle_tools: Arc<BundleTools>,
    /// The tools that agents of the job may be offered, by name.
    tools: BTreeMap<String, ToolSpec>,
    environment: Environment<'static>,
    ready: BTreeMap<String, Arc<ReadyRole>>,
    /// Built on first use, because few jobs have a model write their plan.
    planner: OnceLock<Arc<ReadyRole>>,
    params: Option<Contract>,
    /// The argument contracts of the bundle's tools.
    arguments: BTreeMap<String, Contract>,
}

/// A compiled role.
#[derive(Debug)]
pub struct ReadyRole {
    pub name: String,
    pub spec: Arc<RoleSpec>,
    /// A hash of the role's definition, contract and prompts, which changes whenever they do.
    pub digest: Digest,
    /// The contract for the model's response, or `None` for plain text.
    contract: Option<Contract>,
    /// Like `contract`, but with a field for lessons.
    contract_with_lessons: Option<Contract>,
    receives_signals: bool,
    /// The tools that a role must list by name, because `*` does not grant them.
    wildcard_exclusions: Vec<String>,
}

/// Whether a plan can name a role to produce an artifact. This excludes critics and the roles that wrap tools.
pub fn is_worker_role(role: &RoleSpec) -> bool {
    role.output != OPINION && !role.is_tool_wrapper()
}

/// Whether a role receives recalled signals. True for an SDK worker, a program that uses the JSON protocol,
/// and a model whose first message includes the signals.
pub(crate) fn receives_signals(role: &RoleSpec) -> bool {
    match &role.run {
        RoleRunner::Native(_) | RoleRunner::Tool(_) => false,
        RoleRunner::Worker(_) => true,
        RoleRunner::Program(program) => program.speaks == ProgramIoFormat::Json,
        RoleRunner::Model => role.user.as_deref().is_none_or(templates::shows_signals),
    }
}

impl ReadyRole {
    /// Returns the contract for a response, or `None` for plain text. With `takes_lessons`, it includes a field for
    /// lessons if possible.
    pub fn contract(&self, takes_lessons: bool) -> Option<&Contract> {
        let teaching = self.contract_with_lessons.as_ref().filter(|_| takes_lessons);
        teaching.or(self.contract.as_ref())
    }

    /// Returns those of the available tools (`there`) that the role may call.
    pub fn tools<'a>(&'a self, there: &'a [ToolSpec]) -> impl Iterator<Item = &'a ToolSpec> {
        let names = &self.spec.tools;
        there.iter().filter(move |tool| {
            let is_named_only = self.wildcard_exclusions.contains(&tool.name);
            let means = |name: &String| *name == tool.name || (name == EVERY_TOOL && !is_named_only);
            names.iter().any(means)
        })
    }

    /// Returns the role's contract, unless it applies to the model's response and not to the output, as in a role with a
    /// composer.
    pub fn output_contract(&self) -> Option<&Contract> {
        let is_answer = self.spec.compose.is_none() && self.spec.answer.is_none();
        self.contract.as_ref().filter(|_| is_answer)
    }

    /// Validates an output against [`Self::output_contract`].
    pub fn violations(&self, body: &[u8]) -> Vec<Violation> {
        let Some(contract) = self.output_contract() else {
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

    /// Whether the role's output contract is JSON. Text output is never treated as JSON, even if it parses as
    /// such.
    pub fn has_json_output(&self) -> bool {
        self.spec.output != TEXT
    }

    /// Whether the role's responses can include lessons.
    pub const fn takes_lessons(&self) -> bool {
        self.contract_with_lessons.is_some()
    }

    pub const fn receives_signals(&self) -> bool {
        self.receives_signals
    }

    /// Whether a model runs the role.
    pub fn is_model(&self) -> bool {
        self.spec.run == RoleRunner::Model
    }

    /// Whether knowledge affects the role, through the signals that it receives or the choice of its model.
    pub fn learns(&self) -> bool {
        self.is_model() || self.receives_signals
    }
}

impl Roles {
    /// Compiles a bundle's roles. This always succeeds for a bundle that [`crate::folder`] has accepted.
    pub fn new(bundle: Arc<Bundle>) -> Result<Self, NotReady> {
        Self::with_prompts(bundle, PromptVersion::CURRENT)
    }

    fn with_prompts(bundle: Arc<Bundle>, version: PromptVersion) -> Result<Self, NotReady> {
        let mut environment = match version {
            PromptVersion::CURRENT => templates::environment(),
            older => templates::environment_for(older),
        };
        let mut ready = BTreeMap::new();
        for (name, role) in &bundle.roles {
            let contract = response_contract(&bundle, role, version)
                .map_err(|error| NotReady(format!("the contract of the role `{name}`: {error}")))?;
            add_templates(&mut environment, name, role)?;
            ready.insert(
                name.clone(),
                Arc::new(ReadyRole::new(name, role, contract, &bundle, version)),
            );
        }
        add_templates(&mut environment, PLANNER, &planner_spec(version))?;
        let params = bundle.contracts.get(PARAMS);
        let own_tools = BundleTools {
            tools: bundle.tools.clone(),
            files: Arc::default(),
        };
        let tools = bundle.tools.iter();
        Ok(Self {
            version,
            first_version: OnceLock::new(),
            files: Arc::default(),
            bundle_tools: Arc::new(own_tools),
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

    /// Compiles the roles of a modified copy of the bundle, keeping the files and the tools added by `with_node_tools`.
    pub fn with_bundle(&self, bundle: Bundle) -> Result<Self, NotReady> {
        self.rebuild(Arc::new(bundle), self.version)
    }

    fn rebuild(&self, bundle: Arc<Bundle>, version: PromptVersion) -> Result<Self, NotReady> {
        let tools = self.tools.values().cloned();
        let tools: Vec<ToolSpec> = tools.map(|tool| v1::restore_tool(version, tool)).collect();
        Ok(Self::with_prompts(bundle, version)?
            .with_files(ProgramFiles::clone(&self.files))
            .with_node_tools(&tools))
    }

    /// Returns the version of the built-in prompts.
    pub const fn version(&self) -> PromptVersion {
        self.version
    }

    /// Whether these roles use version 1 of the built-in prompts. Model requests under that version must never change.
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
            let roles = self.rebuild(Arc::clone(&self.bundle), version);
            Arc::new(roles.expect("the bundle's own templates and contracts were accepted before"))
        });
        Arc::clone(older)
    }

    /// Converts a runtime message to its wording in this version of the prompts.
    pub fn versioned_text(&self, text: impl Into<String>) -> String {
        v1::restore_text(self.version, text.into())
    }

    /// Sets the files that the bundle's programs need.
    #[must_use]
    pub fn with_files(self, files: ProgramFiles) -> Self {
        let files = Arc::new(files);
        let own_tools = BundleTools {
            tools: self.bundle.tools.clone(),
            files: Arc::clone(&files),
        };
        Self {
            files,
            bundle_tools: Arc::new(own_tools),
            ..self
        }
    }

    /// Adds the tools that this anthill process provides (`there`) to the bundle's. Each read-only tool gets a wrapper
    /// role through which plan nodes call it. The wrapper roles are not stored in the bundle, so that the bundle's
    /// digest does not depend on the process that loads it.
    #[must_use]
    pub fn with_node_tools(mut self, there: &[ToolSpec]) -> Self {
        // A job keeps using its bundle's tool even if the node has since gained one with the same name.
        let others = there
            .iter()
            .filter(|tool| !self.bundle.tools.contains_key(&tool.name));
        for tool in others {
            if tool.only_reads() {
                let name = tool_role_name(&tool.name);
                let role = Arc::new(node_tool_role(tool));
                let ready = ReadyRole::new(&name, &role, None, &self.bundle, self.version);
                self.ready.insert(name, Arc::new(ready));
            }
            self.tools.insert(tool.name.clone(), tool.clone());
        }
        self
    }

    /// Returns an empty set of roles, for callers that inspect a job without running agents.
    pub fn none() -> Arc<Self> {
        static NONE: OnceLock<Arc<Roles>> = OnceLock::new();
        let none = || Self::new(Arc::default()).expect("the planner is compiled in, and filled by a test");
        Arc::clone(NONE.get_or_init(|| Arc::new(none())))
    }

    pub const fn bundle(&self) -> &Arc<Bundle> {
        &self.bundle
    }

    /// Returns the files that the bundle's programs need.
    pub const fn files(&self) -> &Arc<ProgramFiles> {
        &self.files
    }

    /// Returns the tools that the bundle defines.
    pub const fn own_tools(&self) -> &Arc<BundleTools> {
        &self.bundle_tools
    }

    /// Looks up a tool of the bundle or of the node.
    pub fn tool(&self, name: &str) -> Option<&ToolSpec> {
        self.tools.get(name)
    }

    /// Returns the tools that plan nodes may call.
    pub fn callable(&self) -> impl Iterator<Item = &ToolSpec> {
        let tools = self.tools.values();
        let is_shared = |tool: &ToolSpec| tool.only_reads() && optional_tools().all(|name| name != tool.name);
        tools.filter(move |tool| is_shared(tool) || self.bundle.tools.contains_key(&tool.name))
    }

    /// Validates the arguments for one of the bundle's tools, and returns the error message, if any.
    pub fn argument_error(&self, tool: &str, args: &serde_json::Value) -> Option<String> {
        if json_bytes(args) > ARGUMENTS_BYTES_MAX {
            return Some(format!("the arguments exceed {ARGUMENTS_BYTES_MAX} bytes"));
        }
        let violations = self
            .arguments
            .get(tool)?
            .violations(&self.bundle.tools.get(tool)?.declared(args));
        let details = violations.iter().take(ARGUMENT_VIOLATIONS_MAX);
        let details: Vec<&str> = details
            .map(|error| error.detail.trim_start_matches("the answer: "))
            .collect();
        (!details.is_empty())
            .then(|| self.versioned_text("the arguments do not match the schema: ") + &details.join("; "))
    }

    /// Returns all tools that the job's agents may be offered: the node's tools in `there`, and the bundle's.
    pub fn offered_tools(&self, there: &Arc<[ToolSpec]>) -> Arc<[ToolSpec]> {
        if self.bundle_tools.tools.is_empty() && !self.is_v1() {
            return Arc::clone(there);
        }
        let tools = &self.bundle_tools.tools;
        let own = tools.iter().map(|(name, tool)| tool.spec(name));
        // A job keeps using its bundle's tool even if the node has since gained one with the same name.
        let others = there.iter().filter(|tool| !tools.contains_key(&tool.name));
        let others = others.map(|tool| v1::restore_tool(self.version, tool.clone()));
        others.chain(own).collect()
    }

    pub fn get(&self, name: &str) -> Option<&Arc<ReadyRole>> {
        self.ready.get(name)
    }

    /// Returns the built-in role that writes plans.
    pub fn planner(&self) -> &Arc<ReadyRole> {
        self.planner.get_or_init(|| {
            let contract = Some(plan_contract(&self.bundle));
            Arc::new(ReadyRole::new(
                PLANNER,
                &Arc::new(planner_spec(self.version)),
                contract,
                &self.bundle,
                self.version,
            ))
        })
    }

    /// Returns the contract for a job's `params`, if the bundle has one.
    pub const fn params(&self) -> Option<&Contract> {
        self.params.as_ref()
    }

    /// Returns the node whose output `node` proposes to change: the nearest earlier one with the same output contract.
    /// Returns `None` if the node's role makes no proposals.
    pub fn proposal_target<'a>(&self, plan: &'a Plan, node: &'a PlanNode) -> Option<&'a PlanNode> {
        self.subtask_proposal_target(plan, node, node.role.as_ref()?)
    }

    /// Like [`Self::proposal_target`], but for a role that works on a subtask of `node`.
    pub fn subtask_proposal_target<'a>(
        &self,
        plan: &'a Plan,
        node: &'a PlanNode,
        role: &str,
    ) -> Option<&'a PlanNode> {
        let role_of = |node: &PlanNode| self.bundle.role(node.role.as_ref()?);
        let own = self.bundle.role(role).filter(|role| role.proposes)?;
        let is_maker = |maker: &&PlanNode| {
            let role = role_of(maker);
            role.is_some_and(|role| role.output == own.output && !role.proposes)
        };
        plan.transitive_deps(node).into_iter().find(is_maker)
    }

    /// Renders a role's system prompt.
    pub fn system(&self, role: &ReadyRole, words: Value) -> Result<String, NotReady> {
        if role.spec.verbatim {
            return Ok(role.spec.system.clone());
        }
        self.render(&TemplateSlot::System.template_name(&role.name), words)
    }

    /// Renders a role's system prompt for a model that stands in for the role. Falls back to the role's
    /// description if the prompt is empty or needs variables that are not available.
    pub fn persona(&self, role: &ReadyRole, params: &serde_json::Map<String, serde_json::Value>) -> String {
        let words =
            minijinja::context! { params => Value::from(Serde(params)), can_post => false, lessons => false };
        let system = self.system(role, words).ok().filter(|text| !text.is_empty());
        system.unwrap_or_else(|| role.spec.description.clone())
    }

    /// Whether a role's output is the built-in selection contract. Such a role picks one of several numbered statements
    /// and responds with that statement's number.
    pub fn selects(&self, role: &str) -> bool {
        let output = self.get(role).map(|role| role.spec.output.as_str());
        output == Some(SELECTION) && !self.bundle.contracts.contains_key(SELECTION)
    }

    /// Renders a role's first user message.
    pub fn user(&self, role: &ReadyRole, words: Value) -> Result<String, NotReady> {
        match role.spec.user {
            Some(_) => self.render(&TemplateSlot::User.template_name(&role.name), words),
            None => self.render("user", words),
        }
    }

    /// Renders the first user message for a row of a table.
    pub fn row(&self, role: &ReadyRole, words: Value) -> Result<String, NotReady> {
        match role.spec.user {
            Some(_) => self.user(role, words),
            None => self.render(templates::ROW, words),
        }
    }

    /// Renders a built-in fragment that has no variables.
    pub fn fragment(&self, name: &str) -> Result<String, NotReady> {
        self.render(name, minijinja::context! {})
    }

    /// Renders the message that explains to a model why its response was rejected.
    pub fn rejected(&self, words: Value) -> Result<String, NotReady> {
        self.render("rejected", words)
    }

    /// Renders the scope of a role's task from the task's values. Returns `None` if rendering fails or the result is
    /// not a valid scope.
    pub fn scope(&self, role: &ReadyRole, values: &BTreeMap<String, String>) -> Option<ScopePath> {
        if role.spec.scope.is_none() {
            return format!("work/{}", role.name).parse().ok();
        }
        // Set missing variables to `none` rather than leaving them undefined, so that templates can supply a
        // default.
        let mut words: BTreeMap<&str, Option<&str>> =
            TemplateSlot::scope_variables().map(|word| (word, None)).collect();
        words.extend(
            values
                .iter()
                .map(|(name, value)| (name.as_str(), Some(value.as_str()))),
        );
        let scope = self.render(
            &TemplateSlot::Scope.template_name(&role.name),
            Value::from(Serde(words)),
        );
        scope.ok()?.parse().ok()
    }

    /// Returns the role whose scope has the same first segment as `scope`. Falls back to the planner.
    pub fn role_for_scope(&self, scope: &ScopePath) -> &ReadyRole {
        let first = |path: &str| path.split('/').next().unwrap_or_default().to_owned();
        let wanted = first(scope.as_str());
        let mut roles = self.ready.values();
        let found = roles.find(|role| match role.spec.scope.as_deref() {
            Some(own) => first(own) == wanted,
            // A critic has no scope of its own, and works under `review`.
            None => role.spec.output == OPINION && wanted == "review",
        });
        found.unwrap_or_else(|| self.planner())
    }

    fn render(&self, name: &str, words: Value) -> Result<String, NotReady> {
        let template = self.environment.get_template(name);
        let filled = template.and_then(|template| templates::render(&template, words));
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
            .filter_map(|strategy| bundle.strategy_values(strategy));
        let ways: Vec<String> = ways.flatten().map(ToString::to_string).collect();
        let schema = contract
            .as_ref()
            .map(|contract| contract.schema.schema.to_string());
        let schema = schema.unwrap_or_default();
        let mut said: Vec<&[u8]> = vec![&words, schema.as_bytes()];
        // Only models read the templates. Other roles always hash the first version, so that their work stays
        // reusable when the templates change.
        let read = if role.run == RoleRunner::Model {
            version
        } else {
            PromptVersion::V1
        };
        said.extend(
            BuiltInTemplates::for_version(read)
                .parts
                .map(|(_, text)| text.as_bytes()),
        );
        said.extend(ways.iter().map(String::as_bytes));
        let digest = Digest::of_parts(said);
        // A text filter receives lessons in a variable, or through the model endpoint.
        let is_program = matches!(role.run, RoleRunner::Program(_));
        Self {
            name: name.to_owned(),
            digest,
            spec: Arc::clone(role),
            contract_with_lessons: contract
                .as_ref()
                .and_then(|contract| contract.with_lessons(version)),
            receives_signals: receives_signals(role) || (is_program && version != PromptVersion::V1),
            wildcard_exclusions: wildcard_exclusions(bundle).map(str::to_owned).collect(),
            contract,
        }
    }
}

/// Builds the wrapper role through which plan nodes call a tool that the runtime provides. Such a tool reads the job's
/// documents and returns text.
fn node_tool_role(tool: &ToolSpec) -> RoleSpec {
    RoleSpec {
        description: tool.description.clone(),
        run: RoleRunner::Tool(tool.name.clone()),
        tools: vec![tool.name.clone()],
        input: RoleInput::Inputs,
        output: TEXT.to_owned(),
        ..RoleSpec::default()
    }
}

/// Returns the built-in tools that `*` does not grant, plan nodes cannot call, and a bundle may replace with its own.
pub fn optional_tools<'a>() -> impl Iterator<Item = &'a str> {
    let groups = [
        &CODE_TOOLS[..],
        &LEAD_TOOLS,
        &[ASK_PERSON],
        &CONVERSATION_TOOLS,
        WEB_TOOLS,
    ];
    groups.into_iter().flatten().copied()
}

/// Returns the tools that a role must list by name, because `*` does not grant them.
pub(crate) fn wildcard_exclusions(bundle: &Bundle) -> impl Iterator<Item = &str> {
    let writes = bundle
        .tools
        .iter()
        .filter(|(_, tool)| tool.effect.writes() || matches!(tool.run, ToolRun::SkillScript(_)));
    let code = optional_tools().filter(|name| !bundle.tools.contains_key(*name));
    writes
        .map(|(name, _)| name.as_str())
        .chain(code)
        .chain([CLAIM_TOOL])
}

/// Renders the question of an `ask` node, which is a template over these values.
pub fn render_question(template: &str, values: &serde_json::Value) -> Result<String, String> {
    let environment = templates::environment();
    let template = environment.template_from_str(template);
    let rendered = template.and_then(|template| templates::render(&template, Value::from(Serde(values))));
    rendered.map_err(|error| error.to_string())
}

fn add_templates(
    environment: &mut Environment<'static>,
    name: &str,
    role: &RoleSpec,
) -> Result<(), NotReady> {
    for slot in TemplateSlot::ALL {
        if let Some(text) = slot.text(role) {
            let added = environment.add_template_owned(slot.template_name(name), text.to_owned());
            added.map_err(|error| NotReady(format!("a template of the role `{name}`: {error}")))?;
        }
    }
    Ok(())
}

/// Returns the contract for the response of a role's model, if it has one.
fn response_contract(
    bundle: &Bundle,
    role: &RoleSpec,
    version: PromptVersion,
) -> Result<Option<Contract>, String> {
    if matches!(role.run, RoleRunner::Native(_)) {
        return Ok(None);
    }
    let name = role.answer.as_ref().unwrap_or(&role.output);
    let schema = match (bundle.contracts.get(name), name.as_str()) {
        (Some(schema), _) => Arc::clone(schema),
        (None, OPINION) => Arc::new(v1::restore_schema(version, schema_of::<OpinionAnswer>())),
        (None, SELECTION) => Arc::new(schema_of::<SelectionAnswer>()),
        // Models can respond only with objects.
        (None, JSON) if role.run == RoleRunner::Model => Arc::new(json!({ "type": "object" })),
        (None, JSON) => Arc::new(json!({})),
        (None, TEXT) => return Ok(None),
        (None, _) => return Err(format!("contract `{name}` not found")),
    };
    Ok(Some(Contract::lazy(name, schema)))
}

/// Returns the contract for a plan that a model writes.
fn plan_contract(bundle: &Bundle) -> Contract {
    let mut schema = schema_of::<Plan>();
    forbid_ask_nodes(&mut schema);
    let contract = Contract::lazy("plan", Arc::new(schema.clone()));
    omit_human_only_keys(&mut schema);
    if bundle.tools.is_empty() {
        omit_tool_nodes(&mut schema);
    }
    contract.with_shown_schema(schema)
}

fn planner_spec(version: PromptVersion) -> RoleSpec {
    let [system, user] = BuiltInTemplates::for_version(version).planner;
    RoleSpec {
        description: "Cuts a goal into a plan.".to_owned(),
        system: system.to_owned(),
        user: Some(user.to_owned()),
        output: "plan".to_owned(),
        ..RoleSpec::default()
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl ReadyRole {
    pub const fn is_told(&self) -> bool {
        self.receives_signals()
    }
}

#[doc(hidden)]
impl Roles {
    pub fn misfit(&self, tool: &str, args: &serde_json::Value) -> Option<String> {
        self.argument_error(tool, args)
    }

    pub fn tools_beside(&self, there: &Arc<[ToolSpec]>) -> Arc<[ToolSpec]> {
        self.offered_tools(there)
    }

    pub fn changed_by<'a>(&self, plan: &'a Plan, node: &'a PlanNode) -> Option<&'a PlanNode> {
        self.proposal_target(plan, node)
    }

    pub fn changed_below<'a>(&self, plan: &'a Plan, node: &'a PlanNode, role: &str) -> Option<&'a PlanNode> {
        self.subtask_proposal_target(plan, node, role)
    }

    pub fn working_on(&self, scope: &ScopePath) -> &ReadyRole {
        self.role_for_scope(scope)
    }
}
