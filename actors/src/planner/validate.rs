//! Checks that a plan can run and that its result can be trusted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anthill_bundle::parse_file::{self, hint};
use anthill_bundle::roles::Roles;
use anthill_contracts::id::is_name;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::bundle::{RoleInput, RoleSpec, TEXT};
use anthill_contracts::job::plan::{ITEMS_MAX, NODES_MAX, NodeKind, Plan, PlanNode};
use anthill_contracts::job::spec::{JobSpec, Shape};

use super::{expand, graph, is_worker_role, node_kinds_for};

mod calls;
mod questions;
mod references;
mod shapes;

/// Maximum number of violations reported at once.
const VIOLATIONS_MAX: usize = 32;

/// Maximum length of a node's instructions.
const INSTRUCTIONS_BYTES_MAX: usize = 4 * 1024;

/// Maximum length of a name quoted in a violation.
const QUOTED_CHARS_MAX: usize = 80;

/// The kind of output that a node passes to its dependents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeOutputKind<'a> {
    Nothing,
    /// A list to map over.
    List,
    Output(&'a RoleSpec),
    /// A person's answer.
    Answer,
    /// The node's role does not exist. That violation has already been reported.
    Unknown,
}

/// A problem that makes a plan invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanViolation {
    /// The affected node, or `None` for the plan as a whole. A node inside a subplan is reported under the subplan's
    /// name.
    pub node: Option<String>,
    /// A description of the problem.
    pub message: String,
    /// A suggested fix.
    pub remedy: &'static str,
}

impl fmt::Display for PlanViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.message, self.remedy)
    }
}

impl PlanViolation {
    /// Formats each violation as one sentence for the plan's author.
    pub fn reasons(errors: &[Self]) -> Vec<String> {
        errors.iter().map(ToString::to_string).collect()
    }

    fn for_plan(message: impl Into<String>, remedy: &'static str) -> Self {
        Self {
            node: None,
            message: message.into(),
            remedy,
        }
    }
}

/// Returns all violations of a plan and its subplans. An empty result means that the plan is valid.
///
/// The budget is compared with the plan's minimum cost (one step and one agent per node that calls a model)
/// only if the plan was written for this job, because its author can then write a smaller one. A bundle's
/// plan with too small a budget runs until the budget is spent and ends with a partial result. `documents` is
/// the number of documents known to be available.
pub fn validate(plan: &Plan, spec: &JobSpec, roles: &Roles, documents: usize) -> Vec<PlanViolation> {
    // The plan for a table is generated, so it needs no validation.
    if spec.rows.is_some() {
        return Vec::new();
    }
    let (plan, violations) = &expand(plan, roles.bundle());
    if !violations.is_empty() {
        return violations.clone();
    }
    if plan.nodes.is_empty() {
        return vec![PlanViolation::for_plan(
            "the plan has no nodes",
            "add a `[[nodes]]`",
        )];
    }
    if plan.nodes.len() > NODES_MAX {
        let count = plan.nodes.len();
        let message = format!("the plan has {count} nodes; at most {NODES_MAX} are allowed");
        return vec![PlanViolation::for_plan(
            message,
            "use a `map` to process many items",
        )];
    }
    let mut tools = plan.iter().filter_map(|node| roles.tool(node.tool.as_ref()?));
    if let Some(tool) = tools.find(|tool| spec.shape == Shape::Model && !tool.only_reads()) {
        let message = format!(
            "a plan that a model writes cannot call `{}`, which changes things",
            tool.name
        );
        return vec![PlanViolation::for_plan(message, "use a role that has this tool")];
    }
    let mut check = PlanValidator {
        plan,
        roles,
        nodes: graph::index_by_name(plan),
        current: (None, ""),
        violations: Vec::new(),
    };
    check.check_names();
    check.for_each_node(
        "list only nodes of this plan in `deps`, each once",
        PlanValidator::check_deps,
    );
    let is_graph = check.violations.is_empty();
    // These checks follow deps to find the producer behind a `check` node, which would not terminate in a cycle.
    if !check.report_cycle() {
        check.check_each_node(spec);
        if is_graph {
            // With invalid names or deps, these checks would only report follow-up errors.
            check.for_each_node(
                "make it depend, directly or indirectly, on a node that produces one",
                PlanValidator::check_proposal,
            );
            check.check_data_flow();
            check.check_result();
        }
        check.check_minimum_cost(spec);
        check.check_documents(documents);
    }
    check.violations.truncate(VIOLATIONS_MAX);
    check.violations
}

struct PlanValidator<'a> {
    plan: &'a Plan,
    roles: &'a Roles,
    nodes: BTreeMap<&'a str, &'a PlanNode>,
    /// The node being checked, and the fix to suggest for its violations.
    current: (Option<&'a PlanNode>, &'static str),
    violations: Vec<PlanViolation>,
}

impl<'a> PlanValidator<'a> {
    /// Records a violation for the current node.
    fn report(&mut self, message: impl Into<String>) {
        let (node, remedy) = self.current;
        let written = node.map(|node| self.plan.subplans_around(node).last().unwrap_or(node));
        self.violations.push(PlanViolation {
            node: written.map(|node| node.id.clone()),
            message: message.into(),
            remedy,
        });
    }

    /// Like [`Self::report`], but with a specific remedy.
    fn report_with(&mut self, remedy: &'static str, message: impl Into<String>) {
        let default = std::mem::replace(&mut self.current.1, remedy);
        self.report(message);
        self.current.1 = default;
    }

    /// Runs the checks that concern a single node.
    fn check_each_node(&mut self, spec: &JobSpec) {
        self.for_each_node(
            "remove the keys that its kind does not support",
            PlanValidator::check_kind,
        );
        self.for_each_node(
            "set `items`, or set `over` to a node that produces a list",
            PlanValidator::check_list,
        );
        self.for_each_node(
            "compare one value produced by a node in its deps",
            PlanValidator::check_condition,
        );
        self.for_each_node(
            "set `tool`, and pass its required arguments in `given` or `take`",
            PlanValidator::check_tool,
        );
        self.for_each_node(
            "set a comparison in `until`, and a number of rounds",
            PlanValidator::check_subplan,
        );
        self.for_each_node(
            "put the question in `instructions` and the allowed answers in `choices`",
            |check, node| {
                for flaw in questions::violations(node) {
                    check.report(format!("{} {flaw}", quote_name(&node.id)));
                }
            },
        );
        self.for_each_node("", |check, node| check.check_shape(node, spec));
        self.for_each_node(
            "shorten or remove `instructions`",
            PlanValidator::check_instructions,
        );
        self.for_each_node("choose limits within those of the job", |check, node| {
            check.check_budget(node, spec);
        });
    }

    fn for_each_node(&mut self, remedy: &'static str, look: impl Fn(&mut Self, &'a PlanNode)) {
        for node in &self.plan.nodes {
            self.current = (Some(node), remedy);
            look(self, node);
        }
    }

    fn check_names(&mut self) {
        let mut seen = BTreeSet::new();
        for node in &self.plan.nodes {
            self.current = (Some(node), "choose another name");
            if !is_name(&node.id) {
                let id = quote_name(&node.id);
                self.report(format!(
                    "invalid name {id}: expected 1 to 63 characters of a-z, 0-9, - and _"
                ));
            }
            if !seen.insert(node.id.as_str()) {
                self.report(format!("two nodes have the name {}", quote_name(&node.id)));
            }
        }
    }

    /// Reports a dependency cycle and returns whether one was found.
    fn report_cycle(&mut self) -> bool {
        let Some(cycle) = graph::find_cycle(self.plan) else {
            return false;
        };
        let first = cycle.first().and_then(|name| self.nodes.get(name)).copied();
        self.current = (first, "remove one of these deps");
        let names: Vec<String> = cycle.into_iter().map(quote_name).collect();
        self.report(format!("the deps form a cycle: {}", names.join(" needs ")));
        true
    }

    fn check_deps(&mut self, node: &PlanNode) {
        let id = quote_name(&node.id);
        let mut seen = BTreeSet::new();
        for dep in &node.deps {
            if !self.nodes.contains_key(dep.as_str()) {
                let names: Vec<&str> = self.nodes.keys().copied().collect();
                let hint = parse_file::nearest(dep, names)
                    .map_or_else(String::new, |name| format!("; did you mean `{name}`?"));
                let dep = quote_name(dep);
                self.report(format!("{id} depends on {dep}, which is not in the plan{hint}"));
            }
            if !seen.insert(dep) {
                self.report(format!("{id} lists {} twice in its deps", quote_name(dep)));
            }
        }
    }

    /// Checks the node's role, and the keys that only some kinds support.
    fn check_kind(&mut self, node: &PlanNode) {
        let id = quote_name(&node.id);
        let default = std::mem::replace(&mut self.current.1, "choose a role that matches the node's kind");
        self.check_role(node);
        self.current.1 = default;
        if !node.has_agent() && !needs_role(node) && node.review {
            self.report(format!("{id} requests a review, but produces nothing to review"));
        }
        let is_read = node.kind != NodeKind::Tool && (node.produces_output() || needs_role(node));
        if !is_read && node.instructions.is_some() {
            self.report(format!("{id} has instructions, but no agent reads them"));
        }
    }

    fn check_shape(&mut self, node: &PlanNode, spec: &JobSpec) {
        let id = quote_name(&node.id);
        if let Err((problem, remedy)) = shapes::check(node, self.roles, spec) {
            self.report_with(remedy, format!("{id} {problem}"));
        }
        let is_its_check = |other: &PlanNode| other.kind == NodeKind::Check && other.deps.contains(&node.id);
        if node.keeps_all() && self.plan.iter().any(is_its_check) {
            self.report_with(
                "check a node that combines them",
                format!("{id} keeps all answers, but a `check` takes one"),
            );
        }
        if node.needs.is_some() && spec.shape == Shape::Model && node.role.is_none() {
            self.report_with(
                "name its role",
                format!("{id} has `needs`, which a model's plan cannot use"),
            );
        }
    }

    fn check_role(&mut self, node: &PlanNode) {
        let id = quote_name(&node.id);
        let kind = node.kind.as_str();
        if node.kind == NodeKind::Tool {
            // A tool node's role is derived from its tool.
            return;
        }
        let takes_role = matches!(node.kind, NodeKind::Map | NodeKind::Reduce | NodeKind::Agent);
        let Some(name) = &node.role else {
            if matches!(node.kind, NodeKind::Reduce | NodeKind::Agent) && node.needs.is_none() {
                let fitting = self.suitable_roles(node.kind);
                self.report(format!(
                    "{id} has no role, but a node of kind `{kind}` needs one: {fitting}"
                ));
            }
            return;
        };
        let role = quote_name(name);
        if !takes_role {
            return self.report(format!(
                "{id} has role {role}, but a node of kind `{kind}` takes no role"
            ));
        }
        let bundle = self.roles.bundle();
        let Some(known) = bundle.role(name).filter(|role| is_worker_role(role)) else {
            let names = bundle.roles.iter().filter(|(_, role)| is_worker_role(role));
            let names: Vec<&str> = names.map(|(name, _)| name.as_str()).collect();
            let hint = hint(name, &names);
            return self.report(format!(
                "{id} has role {role}, which the bundle does not have{hint}"
            ));
        };
        if !node_kinds_for(known.input).contains(&node.kind) {
            let input = known.input.description();
            let fitting = self.suitable_roles(node.kind);
            self.report(format!(
                "{id} has role {role}, which works on {input}, but a node of kind `{kind}` takes {fitting}"
            ));
        }
    }

    /// Lists the roles that suit a kind of node, for an error message.
    fn suitable_roles(&self, kind: NodeKind) -> String {
        let names = super::role_names(self.roles, |role| node_kinds_for(role.input).contains(&kind));
        if names.is_empty() {
            "a role that the bundle does not have".to_owned()
        } else {
            names
        }
    }

    fn node_role(&self, node: &PlanNode) -> Option<&'a RoleSpec> {
        let role = self.roles.get(node.role.as_ref()?)?;
        Some(&role.spec)
    }

    fn check_instructions(&mut self, node: &PlanNode) {
        let length = node.instructions.as_ref().map_or(0, String::len);
        if length > INSTRUCTIONS_BYTES_MAX {
            let id = quote_name(&node.id);
            self.report(format!(
                "{id} has {length} bytes of instructions; at most {INSTRUCTIONS_BYTES_MAX} are allowed"
            ));
        }
        if node
            .instructions
            .as_ref()
            .is_some_and(|text| text.trim().is_empty())
        {
            self.report(format!("{} has empty instructions", quote_name(&node.id)));
        }
    }

    fn check_budget(&mut self, node: &PlanNode, spec: &JobSpec) {
        let id = quote_name(&node.id);
        for dimension in Dimension::ALL {
            let Some(limit) = node.budget.get(dimension) else {
                continue;
            };
            if dimension == Dimension::Wall {
                self.report(format!(
                    "{id} has a wall time budget, which only a job can have; use `seconds_max` for a program"
                ));
            }
            if limit == 0 {
                self.report(format!("{id} has a budget of zero in {dimension}"));
            }
            if spec.budget.get(dimension).is_some_and(|whole| limit > whole) {
                self.report(format!("{id} may spend more {dimension} than the whole job"));
            }
        }
    }

    /// Checks that a role that proposes changes has an artifact to change and a critic to merge them.
    fn check_proposal(&mut self, node: &PlanNode) {
        let Some(role) = self.node_role(node).filter(|role| role.proposes) else {
            return;
        };
        let id = quote_name(&node.id);
        let output = quote_name(&role.output);
        if !node.review {
            self.report_with(
                "set `review = true`",
                format!("{id} proposes changes, which apply only after a review"),
            );
        }
        match self.roles.proposal_target(self.plan, node) {
            Some(maker) if maker.kind != NodeKind::Map || node.kind == NodeKind::Map => {}
            Some(maker) => {
                let maker = quote_name(&maker.id);
                self.report_with(
                    "make it a `map`, so that each task changes the output for its own item",
                    format!("{id} proposes a change to {output}, but {maker} produces one per item"),
                );
            }
            None => self.report(format!(
                "{id} proposes changes to {output}, which no earlier node produces"
            )),
        }
    }

    /// Whether `node` proposes changes to the output of `maker`.
    fn proposes_changes_to(&self, node: &PlanNode, maker: &str) -> bool {
        let changed = self.roles.proposal_target(self.plan, node);
        changed.is_some_and(|changed| changed.id == maker)
    }

    /// Checks that each node can use the outputs of its deps, and that outputs are consumed.
    fn check_data_flow(&mut self) {
        let plan = self.plan;
        for node in &plan.nodes {
            self.current = (Some(node), "list it in `after` if it only has to finish first");
            let id = quote_name(&node.id);
            let given = self.node_inputs(node);
            for (dep, gives) in &given {
                let is_map = self.nodes.get(dep).is_some_and(|dep| dep.kind == NodeKind::Map);
                // A subplan's inputs are deps of all its entry nodes, whether or not they use them.
                let is_of_subplan = self.nodes.get(dep).is_some_and(|dep| dep.within != node.within);
                let is_taken = self.accepts_input(node, *gives) || self.proposes_changes_to(node, dep);
                // A tool call's arguments are explicit, so its other deps can only be ordering constraints.
                let is_of_use = is_taken
                    || self.only_references(node, dep)
                    || is_of_subplan
                    || node.kind == NodeKind::Tool;
                let is_checked = is_map
                    || self
                        .nodes
                        .get(dep)
                        .is_some_and(|dep| dep.kind == NodeKind::Subplan);
                if !is_of_use || (is_checked && node.kind == NodeKind::Check) {
                    let kind = node.kind.as_str();
                    self.report(format!(
                        "{id} depends on {}, but a node of kind `{kind}` cannot use its output",
                        quote_name(dep)
                    ));
                }
            }
            let outputs = given
                .iter()
                .filter(|(_, gives)| matches!(gives, NodeOutputKind::Output(_)));
            let outputs = outputs.count();
            let is_known = |(_, gives): &(&str, NodeOutputKind<'_>)| *gives != NodeOutputKind::Unknown;
            let known = given.len() + node.after.len() == node.deps.len() && given.iter().all(is_known);
            let builds = self
                .node_role(node)
                .is_some_and(|role| role.input == RoleInput::Outputs);
            let is_read = |(dep, gives): &(&str, NodeOutputKind<'_>)| {
                *gives == NodeOutputKind::Answer && self.receives_output(node, dep)
            };
            let works_on_nothing = outputs == 0 && !given.iter().any(is_read);
            if (node.kind == NodeKind::Reduce || builds) && known && works_on_nothing {
                self.report(format!(
                    "{id} depends on no node that produces output, so it has no input"
                ));
            }
            if node.kind == NodeKind::Check && known && outputs != 1 {
                self.report(format!(
                    "{id} must depend on exactly one node, whose output it checks"
                ));
            }
        }
        let is_own_check = |node: &&PlanNode| node.kind == NodeKind::Check && node.within.is_none();
        let verifiers = plan.iter().filter(is_own_check).count();
        if verifiers > 1 {
            self.current = (None, "keep only one of them");
            self.report(format!(
                "the plan has {verifiers} nodes of kind `check`; at most one is allowed"
            ));
        }
        self.for_each_node(
            "add a `reduce` or a `check` that depends on it",
            Self::check_consumers,
        );
    }

    fn node_inputs(&self, node: &PlanNode) -> Vec<(&'a str, NodeOutputKind<'a>)> {
        let known = node
            .deps
            .iter()
            .filter(|dep| !node.after.contains(dep))
            .filter_map(|dep| self.nodes.get_key_value(dep.as_str()));
        known.map(|(name, dep)| (*name, self.node_output(dep))).collect()
    }

    fn node_output(&self, node: &PlanNode) -> NodeOutputKind<'a> {
        match (node.kind, self.node_role(node)) {
            (NodeKind::List, _) => NodeOutputKind::List,
            (NodeKind::Subplan, _) => self.subplan_output(node),
            (NodeKind::Ask, _) => NodeOutputKind::Answer,
            (NodeKind::Check | NodeKind::Join, _) => NodeOutputKind::Nothing,
            (_, Some(role)) => NodeOutputKind::Output(role),
            (_, None) if needs_role(node) => NodeOutputKind::Unknown,
            (_, None) => NodeOutputKind::Nothing,
        }
    }

    /// Returns the output kind of a subplan's last node. If that node is a `check`, uses the node that it checks.
    fn subplan_output(&self, node: &PlanNode) -> NodeOutputKind<'a> {
        let result = node
            .deps
            .last()
            .and_then(|result| self.nodes.get(result.as_str()));
        let maker = result.map(|result| self.find_producer(result));
        if maker.is_some_and(|maker| maker.kind == NodeKind::Ask) {
            return NodeOutputKind::Answer;
        }
        let role = maker.and_then(|maker| self.node_role(maker));
        role.map_or(NodeOutputKind::Unknown, NodeOutputKind::Output)
    }

    /// Whether `node` can use this kind of input. Any node may depend on a list or on a node without output, purely for
    /// ordering.
    fn accepts_input(&self, node: &PlanNode, gives: NodeOutputKind<'_>) -> bool {
        let output = match gives {
            NodeOutputKind::Output(maker) => maker.output.as_str(),
            NodeOutputKind::Answer => TEXT,
            NodeOutputKind::Nothing | NodeOutputKind::List | NodeOutputKind::Unknown => return true,
        };
        match (node.kind, self.node_role(node)) {
            // A missing role has already been reported.
            (NodeKind::Check | NodeKind::Join | NodeKind::Subplan | NodeKind::Ask, _)
            | (NodeKind::Reduce | NodeKind::Agent | NodeKind::Tool, None) => true,
            (NodeKind::Reduce | NodeKind::Agent | NodeKind::Tool, Some(role)) => {
                let suits = role.takes.is_empty() || role.takes.iter().any(|taken| taken == output);
                role.input == RoleInput::Outputs && suits
            }
            (NodeKind::Map | NodeKind::List, _) => false,
        }
    }

    /// Checks that a map's output is used, and that a node's output is checked if its role requires that.
    fn check_consumers(&mut self, node: &PlanNode) {
        let NodeOutputKind::Output(role) = self.node_output(node) else {
            return;
        };
        let id = quote_name(&node.id);
        let users: Vec<&PlanNode> = self
            .plan
            .iter()
            .filter(|user| user.deps.contains(&node.id))
            .collect();
        // A subplan's output is checked at the node that produces it.
        let is_made = node.kind != NodeKind::Subplan;
        if role.verified
            && is_made
            && !users
                .iter()
                .any(|user| user.kind == NodeKind::Check && !user.after.contains(&node.id))
        {
            self.report(format!(
                "no node of kind `check` depends on {id}, so its output is never checked"
            ));
        }
        let is_used = |user: &&PlanNode| {
            let builds_on = self
                .node_role(user)
                .is_some_and(|role| role.input == RoleInput::Outputs);
            let is_joined = matches!(
                user.kind,
                NodeKind::Check | NodeKind::Join | NodeKind::Subplan | NodeKind::Ask
            );
            builds_on
                || user.needs.is_some()
                || is_joined
                || user.after.contains(&node.id)
                || self.proposes_changes_to(user, &node.id)
        };
        if node.kind == NodeKind::Map && !users.iter().any(is_used) {
            self.report(format!("no node uses the per-item output of {id}"));
        }
    }

    /// Checks that exactly one final node produces the job's result. Also checks that every `optional` node is a `map` that
    /// the result does not require.
    fn check_result(&mut self) {
        let plan = self.plan;
        let ends = graph::final_nodes(plan);
        self.current = (None, "add a final node that depends on the others");
        if ends.len() > 1 {
            let names: Vec<String> = ends.iter().map(|node| quote_name(&node.id)).collect();
            let reason = "the result must come from exactly one final node, but there are";
            self.report(format!("{reason} {}: {}", names.len(), names.join(", ")));
        }
        for node in ends.iter().copied().filter(|node| node.kind == NodeKind::List) {
            self.current = (Some(node), "add a `map` over it");
            self.report(format!(
                "{} is the final node, but only lists items for other nodes",
                quote_name(&node.id)
            ));
        }
        let must_succeed = |node: &&PlanNode| {
            let is_verified = self.node_role(node).is_some_and(|role| role.verified);
            is_verified || node.kind == NodeKind::Check || ends.iter().any(|end| end.id == node.id)
        };
        let optional: Vec<(&PlanNode, bool)> = plan
            .iter()
            .filter(|node| node.optional)
            .map(|node| (node, must_succeed(&node)))
            .collect();
        for (node, is_needed) in optional {
            let why = if is_needed {
                "the job's result depends on it"
            } else if node.kind != NodeKind::Map {
                "only a `map` can continue without some of its tasks"
            } else {
                continue;
            };
            self.current = (Some(node), "remove `optional`");
            self.report(format!("{} cannot be optional: {why}", quote_name(&node.id)));
        }
    }

    fn check_minimum_cost(&mut self, spec: &JobSpec) {
        if !matches!(spec.shape, Shape::Plan | Shape::Model) {
            return;
        }
        self.current = (None, "raise the job's budget, or use fewer nodes");
        let least = self.plan.iter().filter(|node| node.has_agent()).count() as u64;
        for dimension in [Dimension::Steps, Dimension::Agents] {
            if let Some(limit) = spec.budget.get(dimension).filter(|limit| *limit < least) {
                self.report(format!(
                    "the plan needs at least {least} {dimension}, but the job may spend only {limit}"
                ));
            }
        }
    }

    fn check_documents(&mut self, documents: usize) {
        self.current = (None, "set different `inputs` in the job file");
        if documents == 0 && self.plan.iter().any(|node| reads_documents(node, self.roles)) {
            self.report("the plan reads documents, but the job has none");
        }
        if documents > ITEMS_MAX && self.plan.iter().any(PlanNode::lists_inputs) {
            self.report(format!(
                "the job has {documents} documents; a map takes at most {ITEMS_MAX}"
            ));
        }
    }
}

/// Whether a node requires a role. A `map` over literal items does not.
const fn needs_role(node: &PlanNode) -> bool {
    match node.kind {
        NodeKind::Reduce | NodeKind::Agent | NodeKind::Tool => true,
        NodeKind::Map => node.over.is_some() || node.needs.is_some(),
        NodeKind::List | NodeKind::Check | NodeKind::Join | NodeKind::Subplan | NodeKind::Ask => false,
    }
}

/// Whether a node lists or reads the job's documents.
pub(super) fn reads_documents(node: &PlanNode, roles: &Roles) -> bool {
    let role = node.role.as_ref().and_then(|name| roles.get(name));
    node.lists_inputs() || role.is_some_and(|role| role.spec.input == RoleInput::Inputs)
}

/// Quotes a name for a message, truncated and on one line, because a model may have written it.
fn quote_name(name: &str) -> String {
    let name: String = name
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .take(QUOTED_CHARS_MAX)
        .collect();
    format!("`{name}`")
}

#[cfg(test)]
mod tests;
