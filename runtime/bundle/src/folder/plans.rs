//! Reads a bundle's plans from `plans/`, or infers them from its roles.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::job::bundle::{Bundle, DefaultPlan, RoleInput, RoleSpec};
use anthill_contracts::job::plan::{NodeKind, Plan, PlanNode};
use anthill_contracts::job::spec::Shape;
use serde::Deserialize;

use super::{BundleDiagnostic, BundleReader};
use crate::join::{self, JOIN};
use crate::parse_file::{self, LineColumn};
use crate::roles::is_worker_role;

/// The name of the plan that is inferred if the bundle defines none.
const DEFAULT_PLAN: &str = "default";

impl BundleReader<'_> {
    pub(super) fn read_plans(&mut self) {
        for (path, name, bytes) in self.files_in("plans", ".toml") {
            if !self.enter_file(path, &name) {
                continue;
            }
            let Some(text) = self.decode_text(bytes) else {
                continue;
            };
            match parse_file::parse_toml::<Plan>(&text) {
                Ok(plan) => {
                    let nodes = node_lines(&text);
                    self.warn_unreviewed(&plan, &nodes);
                    let lines = nodes.into_iter().map(|(id, (line, _))| (id, line));
                    self.parsed.lines.insert(name.clone(), lines.collect());
                    self.parsed.bundle.plans.insert(name, plan);
                }
                Err(misread) => self.report_parse_error(&misread),
            }
        }
        let bundle = &mut self.parsed.bundle;
        if let Some(outputs) = unmerged_output_contract(&bundle.roles) {
            let joining = Arc::new(join::join_role(&outputs));
            bundle.roles.insert(JOIN.to_owned(), joining);
        }
        if !bundle.plans.is_empty() {
            return;
        }
        let plans = self.inferred_plans();
        let reading = &mut self.parsed;
        // If a role could not be read, it is unknown whether a plan could be inferred.
        if plans.is_empty() && !reading.bundle.roles.is_empty() && !reading.is_partial {
            reading.warnings.push(BundleDiagnostic {
                file: format!("plans/{DEFAULT_PLAN}.toml"),
                line: 0,
                message: "the bundle has no plan, and none can be inferred from its roles: each job must supply one"
                    .to_owned(),
                remedy: "add this file; `anthill schema plan` lists every key".to_owned(),
            });
        }
        reading.bundle.plans = plans;
    }

    /// Warns about each plan node in which the role's checks would never run. That happens if the node omits `review`
    /// and no `check` node depends on it.
    fn warn_unreviewed(&mut self, plan: &Plan, written: &BTreeMap<String, (usize, bool)>) {
        for node in plan.iter() {
            let role = node.role.as_ref().filter(|role| {
                let spec = self.parsed.bundle.role(role);
                spec.is_some_and(|spec| !spec.checks.is_empty())
            });
            let is_checked = plan
                .iter()
                .any(|other| other.kind == NodeKind::Check && other.deps.contains(&node.id));
            if let (Some(role), Some((line, false)), false) = (role, written.get(&node.id), is_checked) {
                let message = format!(
                    "the checks of the role `{role}` will not run in the node `{}`",
                    node.id
                );
                self.warn(
                    *line,
                    message,
                    "add `review = true` to the node, or `review = false` to skip them",
                );
            }
        }
    }

    /// Infers one default plan from the roles. Failing that, if they are agent files, returns a plan per standalone role.
    fn inferred_plans(&self) -> BTreeMap<String, Plan> {
        let roles = &self.parsed.bundle.roles;
        let is_classic = self.layout.uses_roles_folder();
        if let Some(plan) = infer_plan(roles).filter(|plan| is_classic || plan.nodes.len() > 1) {
            return BTreeMap::from([(DEFAULT_PLAN.to_owned(), plan)]);
        }
        if let Some(plan) = team_plan(&self.parsed.bundle).filter(|_| is_classic) {
            return BTreeMap::from([(DEFAULT_PLAN.to_owned(), plan)]);
        }
        let workers = || roles.iter().filter(|(_, role)| is_worker_role(role));
        if is_classic && !workers().all(|(name, _)| self.agent_files.contains(name)) {
            return BTreeMap::new();
        }
        let alone = workers().filter(|(_, role)| matches!(role.input, RoleInput::None | RoleInput::Inputs));
        let plans = alone.filter_map(|(name, role)| {
            let plan = infer_plan(&BTreeMap::from([(name.clone(), Arc::clone(role))]))?;
            let is_reserved = name == DEFAULT_PLAN || !matches!(Shape::from(name.clone()), Shape::Named(_));
            let mut shape = name.clone();
            while is_reserved && roles.contains_key(&shape) {
                shape.push_str("-agent");
            }
            Some((shape, plan))
        });
        plans.collect()
    }
}

/// Returns a plan in which a team's top delegating role (`Bundle::lead`) works on the goal.
fn team_plan(bundle: &Bundle) -> Option<Plan> {
    let (name, role) = bundle.roles.get_key_value(bundle.lead()?)?;
    infer_plan(&BTreeMap::from([(name.clone(), Arc::clone(role))])).filter(|_| role.input != RoleInput::Item)
}

/// Returns the default plan of a bundle whose manifest names none.
pub(super) fn default_plans(bundle: &Bundle) -> DefaultPlan {
    let only = bundle.plans.keys().next().filter(|_| bundle.plans.len() == 1);
    let of_lead = bundle
        .lead()
        .filter(|lead| bundle.plans.contains_key(*lead) && !bundle.plans.contains_key(DEFAULT_PLAN));
    let name = only.map(String::as_str).or(of_lead).unwrap_or(DEFAULT_PLAN);
    DefaultPlan {
        one: name.to_owned(),
        many: name.to_owned(),
    }
}

/// Returns the line on which each node of a plan is defined, and whether it sets `review`.
fn node_lines(text: &str) -> BTreeMap<String, (usize, bool)> {
    #[derive(Deserialize)]
    struct Nodes {
        nodes: Vec<Node>,
    }
    #[derive(Deserialize)]
    struct Node {
        id: toml::Spanned<String>,
        review: Option<bool>,
    }
    let read: Result<Nodes, _> = toml::from_str(text);
    let nodes = read.map_or_default(|read| read.nodes);
    let lines = nodes.into_iter().map(|node| {
        let line = LineColumn::from_offset(text, node.id.span().start).line;
        (node.id.into_inner(), (line, node.review.is_some()))
    });
    lines.collect()
}

/// If the bundle's only worker role runs once per item, returns its output contract. Such a bundle has no
/// role that merges the outputs.
fn unmerged_output_contract(roles: &BTreeMap<String, Arc<RoleSpec>>) -> Option<String> {
    let mut workers = roles.values().filter(|role| is_worker_role(role));
    let only = workers.next().filter(|_| workers.next().is_none())?;
    (only.input == RoleInput::Item).then(|| only.output.clone())
}

/// Infers a plan from the roles alone. One role works on the goal, the inputs or each document, and an
/// optional second role works on the first one's outputs. Critics are ignored.
fn infer_plan(roles: &BTreeMap<String, Arc<RoleSpec>>) -> Option<Plan> {
    let workers = roles.iter().filter(|(_, role)| is_worker_role(role));
    let (joining, working): (Vec<_>, Vec<_>) =
        workers.partition(|(_, role)| role.input == RoleInput::Outputs);
    let ([(name, role)], [] | [_]) = (working.as_slice(), joining.as_slice()) else {
        return None;
    };
    let node = |id: &str, kind: NodeKind, deps: Option<&PlanNode>| PlanNode {
        deps: deps.map(|node| node.id.clone()).into_iter().collect(),
        ..PlanNode::new(id, kind)
    };
    let by = |role: &str, node: PlanNode| PlanNode {
        role: Some(role.to_owned()),
        review: true,
        ..node
    };
    let documents = (role.input == RoleInput::Item).then(|| node("documents", NodeKind::List, None));
    let work = match &documents {
        None => by(name, node(name, NodeKind::Agent, None)),
        Some(documents) => PlanNode {
            over: Some(documents.id.clone()),
            // One unreadable document must not fail the whole job.
            optional: true,
            ..by(name, node(name, NodeKind::Map, Some(documents)))
        },
    };
    let join = joining
        .first()
        .map(|(name, _)| by(name, node(name, NodeKind::Reduce, Some(&work))));
    let last = join.as_ref().unwrap_or(&work);
    let is_verified = |node: &PlanNode| node.role.as_ref().is_some_and(|name| roles[name].verified);
    let verify = is_verified(last).then(|| node("verify", NodeKind::Check, Some(last)));
    let nodes = documents.into_iter().chain([work]);
    Some(nodes.chain(join).chain(verify).collect())
}
