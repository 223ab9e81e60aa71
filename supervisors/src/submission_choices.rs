//! Choices made when a job is submitted: its shape, the form of each debate, and the role of each plan node with
//! `needs`.
//!
//! The choices are written into the job's own copy of its plans, so the lead sees an ordinary plan and a resumed job
//! does not choose again.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_actors::gate::Gate;
use anthill_actors::planner;
use anthill_actors::shapes::advisor::{AdvisorOption, advise};
use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, ScopePath};
use anthill_contracts::job::bundle::{Bundle, RoleRunner};
use anthill_contracts::job::choice::{ChoiceSubject, SubmissionChoice, TrackRecord};
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_contracts::job::shape::DebateForm;
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::ports::gateway::WorkerRole;
use anthill_contracts::ports::model::Models;
use anthill_contracts::ports::policy::Rules;
use anthill_knowledge::KnowledgeHandle;
use anthill_knowledge::similarity::CardEmbedder;

use crate::lead::machine::InputListing;

mod roles;
mod shape;

pub(crate) use roles::NodeRouter;

/// The input and output tokens assumed for one call until an option has been measured.
const TYPICAL_CALL_TOKENS: [f64; 2] = [1500.0, 500.0];

/// Makes a job's submission-time choices.
pub struct Chooser<'a> {
    pub spec: &'a JobSpec,
    pub roles: &'a Roles,
    /// The job's input documents. Needed only with `shape = "advised"`.
    pub listed: Option<&'a InputListing>,
    /// The source of model prices and provider health.
    pub models: &'a dyn Models,
    /// The tool call policy.
    pub rules: &'a dyn Rules,
    /// Checked for holds and for the models that the tenant may use.
    pub gate: &'a Gate,
    /// The roles declared by the tenant's SDK workers.
    pub workers: &'a [WorkerRole],
    /// The source of measured outcomes, if available.
    pub knowledge: Option<&'a KnowledgeHandle>,
    /// Compares needs with cards by meaning, if there is an embedding model.
    pub embedder: Option<&'a CardEmbedder>,
}

/// A job's spec and bundle with all choices applied.
#[derive(Debug, Clone)]
pub struct ResolvedJob {
    pub spec: JobSpec,
    pub bundle: Bundle,
    pub choices: Vec<SubmissionChoice>,
}

/// Whether the job has a shape, role or debate form left to choose.
pub fn has_choices(spec: &JobSpec, bundle: &Bundle) -> bool {
    planner::is_advised(spec, bundle) || nodes(spec, bundle).any(|node| lacks_role(node) || lacks_form(node))
}

/// Whether any plan node has `needs` but no role yet.
pub fn has_needs(spec: &JobSpec, bundle: &Bundle) -> bool {
    nodes(spec, bundle).any(lacks_role)
}

fn nodes<'a>(spec: &'a JobSpec, bundle: &'a Bundle) -> impl Iterator<Item = &'a PlanNode> {
    spec.plan.iter().chain(bundle.plans.values()).flat_map(Plan::iter)
}

const fn lacks_role(node: &PlanNode) -> bool {
    node.needs.is_some() && node.role.is_none()
}

fn lacks_form(node: &PlanNode) -> bool {
    node.debate.as_ref().is_some_and(|debate| debate.form.is_none())
}

/// Returns the names of the bundle's plans that the job may use, including subplans.
fn reachable_plans(spec: &JobSpec, bundle: &Bundle) -> BTreeSet<String> {
    let subplans = |plan: &Plan| {
        plan.iter()
            .filter_map(|node| node.plan.clone())
            .collect::<Vec<_>>()
    };
    let mut open = match &spec.shape {
        Shape::Auto | Shape::Model => bundle.plans.keys().cloned().collect(),
        Shape::Named(name) => vec![name.clone()],
        Shape::Plan => spec.plan.iter().flat_map(subplans).collect(),
    };
    let mut found = BTreeSet::new();
    while let Some(name) = open.pop() {
        if let Some(plan) = bundle.plans.get(&name).filter(|_| !found.contains(&name)) {
            open.extend(subplans(plan));
            found.insert(name);
        }
    }
    found
}

impl Chooser<'_> {
    /// Makes the job's choices. Fails if no role meets a node's needs.
    pub async fn choose(&self) -> Result<ResolvedJob, UserError> {
        let job = ResolvedJob {
            spec: self.spec.clone(),
            bundle: Bundle::clone(self.roles.bundle()),
            choices: Vec::new(),
        };
        if planner::is_advised(self.spec, &job.bundle) {
            self.choose_shape(job).await
        } else {
            self.resolve_plans(job).await
        }
    }

    /// Chooses the roles and debate forms that the job's plans leave unset.
    async fn resolve_plans(&self, mut job: ResolvedJob) -> Result<ResolvedJob, UserError> {
        if let Some(mut plan) = job.spec.plan.take() {
            self.resolve_plan(&mut plan, &mut job).await?;
            job.spec.plan = Some(plan);
        }
        for name in reachable_plans(&job.spec, &job.bundle) {
            let mut plan = job.bundle.plans[&name].clone();
            self.resolve_plan(&mut plan, &mut job).await?;
            job.bundle.plans.insert(name, plan);
        }
        Ok(job)
    }

    async fn resolve_plan(&self, plan: &mut Plan, job: &mut ResolvedJob) -> Result<(), UserError> {
        for index in 0..plan.nodes.len() {
            let mut made = Vec::new();
            if lacks_role(&plan.nodes[index]) {
                let (role, choice) = self
                    .choose_role(plan, &plan.nodes[index], &mut job.bundle)
                    .await?;
                Arc::make_mut(&mut plan.nodes[index]).role = Some(role);
                made.push(choice);
            }
            if lacks_form(&plan.nodes[index]) {
                made.push(
                    self.choose_form(Arc::make_mut(&mut plan.nodes[index]), &job.bundle)
                        .await,
                );
            }
            // A node may appear in several plans.
            made.retain(|choice| !job.choices.contains(choice));
            job.choices.extend(made);
        }
        Ok(())
    }

    async fn choose_form(&self, node: &mut PlanNode, bundle: &Bundle) -> SubmissionChoice {
        let speakers: Vec<_> = node
            .speakers()
            .map(|name| bundle.role(name).map(|role| &**role))
            .collect();
        // A collapsed debate is a single call, so all speakers must have the same models and tools.
        let can_collapse = speakers.iter().all(|role| {
            let pair = role.zip(speakers[0]);
            pair.is_some_and(|(role, own)| {
                role.run == RoleRunner::Model && (&role.models, &role.tools) == (&own.models, &own.tools)
            })
        });
        let forms = &[DebateForm::Agents, DebateForm::Collapsed][..=usize::from(can_collapse)];
        let model = self.spec.default_model(speakers.first().copied().flatten());
        let rounds = node.debate.as_ref().map_or(1, |debate| debate.rounds);
        let statements = f64::from(rounds) * speakers.len() as f64;
        let scope = self.scope(ChoiceSubject::Form, Some(node));
        let names = forms.iter().map(|form| form.as_str().to_owned()).collect();
        let candidates = self
            .track_records(scope.as_ref(), names)
            .await
            .into_iter()
            .zip(forms)
            .map(|((name, record), form)| {
                let sent = if *form == DebateForm::Agents {
                    statements
                } else {
                    1.0
                };
                let estimate = self.cost(
                    model,
                    [TYPICAL_CALL_TOKENS[0] * sent, TYPICAL_CALL_TOKENS[1] * statements],
                );
                AdvisorOption {
                    name,
                    record,
                    cost: self.cost(model, record.tokens),
                    estimate,
                }
            });
        let (taken, choice) = pick_candidate(
            ChoiceSubject::Form,
            Some(node),
            scope.clone(),
            &candidates.collect::<Vec<_>>(),
            "a debate starts with separate agents",
        );
        if let Some(debate) = &mut node.debate {
            debate.form = Some(forms[taken]);
        }
        choice
    }

    /// Returns the scope under which a choice's options are measured, or `None` if the job does not use knowledge.
    fn scope(&self, subject: ChoiceSubject, node: Option<&PlanNode>) -> Option<ScopePath> {
        let kind = self.spec.knowledge.kind.as_ref().unwrap_or(&self.spec.name);
        let node = node.map_or_default(|node| format!("/{}", node.id));
        format!("{}/{kind}{node}", subject.as_str())
            .parse()
            .ok()
            .filter(|_| self.spec.knowledge.used)
    }

    /// Pairs each option with its track record. Falls back to empty records if the knowledge actor is unavailable.
    async fn track_records(
        &self,
        scope: Option<&ScopePath>,
        names: Vec<String>,
    ) -> Vec<(String, TrackRecord)> {
        let mut records = vec![TrackRecord::default(); names.len()];
        if let Some((knowledge, scope)) = self.knowledge.zip(scope) {
            match knowledge
                .track_records(&self.spec.tenant, scope.clone(), &names)
                .await
            {
                Ok(found) => records = found,
                Err(error) => tracing::warn!(%error, "choosing without measured outcomes"),
            }
        }
        names.into_iter().zip(records).collect()
    }

    /// Returns the cost of the tokens in millionths of a dollar. A free or unpriced model is assumed to cost $1 per
    /// million tokens.
    fn cost(&self, model: &ModelName, [sent, received]: [f64; 2]) -> f64 {
        const MANY: u64 = 1_000_000;
        let price = self
            .models
            .provider(model)
            .ok()
            .and_then(|provider| provider.price(model));
        let rates = price.map(|price| [price.rates.cost(MANY, 0), price.rates.cost(0, MANY)]);
        let [of_sent, of_received] = rates.filter(|rates| *rates != [0, 0]).unwrap_or([MANY; 2]);
        (sent * of_sent as f64 + received * of_received as f64) / MANY as f64
    }
}

/// Picks a candidate, and returns its index and a `SubmissionChoice` that records the decision. `at_first` is the reason to
/// record while too few jobs have been measured.
fn pick_candidate(
    subject: ChoiceSubject,
    node: Option<&PlanNode>,
    scope: Option<ScopePath>,
    candidates: &[AdvisorOption],
    at_first: &str,
) -> (usize, SubmissionChoice) {
    let advice = advise(candidates, at_first);
    let taken = candidates[advice.chosen].name.clone();
    let node = node.map(|node| node.id.clone());
    (
        advice.chosen,
        SubmissionChoice {
            subject,
            node,
            scope,
            taken,
            why: advice.reason,
            options: advice.options,
        },
    )
}

impl ResolvedJob {
    /// Builds the roles of the updated bundle, with the same files and tools as `before`.
    pub fn roles(&self, before: &Roles) -> Result<Roles, UserError> {
        before
            .with_bundle(self.bundle.clone())
            .map_err(|error| UserError::new(&codes::BUNDLE_INVALID, error))
    }
}
