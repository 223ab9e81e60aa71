//! Plan selection for `shape = "advised"`. Each option is the bundle's plan of that name, or else is derived from its
//! default plans.

use std::sync::Arc;

use anthill_actors::planner::{self, CostEstimator};
use anthill_actors::shapes::advisor::AdvisorOption;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{Bundle, RoleRunner, TEXT};
use anthill_contracts::job::choice::{ChoiceSubject, TrackRecord};
use anthill_contracts::job::plan::{NodeKind, Plan};
use anthill_contracts::job::shape::{Debate, Selector, Width};
use anthill_contracts::job::spec::Shape;

use super::{Chooser, ResolvedJob, pick_candidate};

const SINGLE: &str = "single";
const FAN_OUT: &str = "fan-out";
const WIDTH: &str = "width";
const DEBATE: &str = "debate";

/// Returns the plan for an option, if the bundle has one or one can be derived.
fn option_plan(option: &str, bundle: &Bundle) -> Option<Plan> {
    let named = |name: &str| bundle.plans.get(name).cloned();
    let single = || named(SINGLE).or_else(|| named(&bundle.usual_plan.one));
    named(option).or_else(|| match option {
        SINGLE => single(),
        FAN_OUT => named(&bundle.usual_plan.many).filter(|plan| {
            Some(plan) != single().as_ref() && plan.iter().any(|node| node.kind == NodeKind::Map)
        }),
        _ => {
            let mut plan = single()?;
            let node = plan
                .nodes
                .iter_mut()
                .rfind(|node| node.has_agent() && node.kind != NodeKind::Tool)?;
            let role = bundle
                .role(node.role.as_ref()?)
                .filter(|role| role.run == RoleRunner::Model && !node.is_ensemble())?;
            let node = Arc::make_mut(node);
            if option == DEBATE {
                node.debate = Some(Box::new(Debate::new(node.role.iter().cloned().collect())));
            } else {
                let select = match (role.has_verifier(), role.output == TEXT) {
                    (true, _) => Selector::Check,
                    // Free-form texts are rarely equal, so a majority vote would not work.
                    (false, true) => Selector::Judge,
                    (false, false) => Selector::Majority,
                };
                node.width = Some(Box::new(Width::new(3, select)));
            }
            Some(plan)
        }
    })
}

/// The cost estimate for one choice of plan shape. `token_cost` prices `tokens`, and `card_cost` is what its roles declare.
struct ShapeEstimate {
    job: ResolvedJob,
    tokens: [f64; 2],
    token_cost: f64,
    card_cost: f64,
}

impl Chooser<'_> {
    pub(super) async fn choose_shape(&self, job: ResolvedJob) -> Result<ResolvedJob, UserError> {
        let is_sequential = self
            .spec
            .routing
            .sequential
            .unwrap_or_else(|| self.document_count() < 2);
        let order = if is_sequential {
            [SINGLE, FAN_OUT, WIDTH, DEBATE]
        } else {
            [FAN_OUT, SINGLE, WIDTH, DEBATE]
        };
        let mut names = Vec::new();
        let mut options = Vec::new();
        let mut problem = None;
        for name in order {
            let Some(mut plan) = option_plan(name, &job.bundle) else {
                continue;
            };
            // Enable checks in every option. The attempts of a `width` node always run them, so a plan that
            // skipped them would win unfairly.
            for node in &mut plan.nodes {
                let role = node.role.as_ref().and_then(|role| job.bundle.role(role));
                Arc::make_mut(node).review |= role.is_some_and(|role| role.has_verifier());
            }
            let mut job = job.clone();
            job.bundle.plans.insert(name.to_owned(), plan);
            job.spec.shape = Shape::Named(name.to_owned());
            match self
                .resolve_plans(job)
                .await
                .and_then(|job| self.estimate(job, name))
            {
                Ok(option) => {
                    names.push(name.to_owned());
                    options.push(option);
                }
                Err(error) => problem = problem.or(Some(error)),
            }
        }
        let at_first = match names.first().map(String::as_str) {
            None => {
                return Err(problem.unwrap_or_else(|| {
                    UserError::new(&codes::SPEC_VALUE, "the bundle has no plan to advise on")
                }));
            }
            Some(SINGLE) if is_sequential => "the work is sequential, which one agent does best",
            Some(FAN_OUT) if !is_sequential => "the work has independent parts",
            Some(_) => "it is the simplest plan that fits",
        };
        let scope = self.scope(ChoiceSubject::Shape, None);
        let records = self
            .track_records(scope.as_ref(), names)
            .await
            .into_iter()
            .zip(&options);
        let candidates: Vec<AdvisorOption> = records
            .map(|((name, record), option)| self.candidate(name, record, option))
            .collect();
        let (taken, choice) = pick_candidate(ChoiceSubject::Shape, None, scope, &candidates, at_first);
        let mut job = options.swap_remove(taken).job;
        job.choices.insert(0, choice);
        Ok(job)
    }

    fn document_count(&self) -> usize {
        self.listed.map_or(0, |listed| listed.documents)
    }

    /// Estimates the cost of an option. Fails if its plan is invalid for this job.
    fn estimate(&self, job: ResolvedJob, name: &str) -> Result<ShapeEstimate, UserError> {
        let roles = job.roles(self.roles)?;
        let plan = &job.bundle.plans[name];
        if let Some(flaw) = planner::validate(plan, &job.spec, &roles, self.document_count()).first() {
            return Err(UserError::new(
                &codes::SPEC_VALUE,
                format!("invalid plan: {flaw}"),
            ));
        }
        let listed = self.listed.map_or(&[][..], |listed| &listed.items);
        let costing = CostEstimator {
            spec: &job.spec,
            roles: &roles,
            listed,
            price: &|_| None,
            window: &|_| None,
        };
        let mut tokens = [0.0; 2];
        let mut token_cost = 0.0;
        let mut card_cost = 0.0;
        for node in costing.node_costs(&planner::expand(plan, &job.bundle).0) {
            let role = node
                .role
                .as_ref()
                .and_then(|name| job.bundle.role(name))
                .map(|role| &**role);
            let own = [node.usual.tokens_in as f64, node.usual.tokens_out as f64];
            tokens = [tokens[0] + own[0], tokens[1] + own[1]];
            token_cost += self.cost(self.spec.default_model(role), own);
            card_cost += role
                .and_then(|role| role.card.as_ref()?.cost)
                .map_or(0.0, |cost| cost.0 as f64 * node.tasks as f64);
        }
        Ok(ShapeEstimate {
            job,
            tokens,
            token_cost,
            card_cost,
        })
    }

    /// Builds the advisor's entry for a shape. Its measured tokens are priced with the same mix of models as in its estimate.
    fn candidate(&self, name: String, record: TrackRecord, option: &ShapeEstimate) -> AdvisorOption {
        let model = self.spec.default_model(None);
        let mix = if option.token_cost > 0.0 {
            option.token_cost / self.cost(model, option.tokens).max(1.0)
        } else {
            1.0
        };
        AdvisorOption {
            name,
            record,
            cost: self.cost(model, record.tokens) * mix + option.card_cost,
            estimate: option.token_cost + option.card_cost,
        }
    }
}
