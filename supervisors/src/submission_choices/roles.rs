//! Role selection for a plan node with `needs`: hard requirements first, then similarity, then measured cost per
//! success.

use std::sync::Arc;

use anthill_actors::gate::{CallOrigin, Gate};
use anthill_actors::planner::node_kinds_for;
use anthill_actors::shapes::advisor::AdvisorOption;
use anthill_actors::shapes::cards::{RoleCard, RoleRouter, shortlist};
use anthill_bundle::roles::{Roles, is_worker_role};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::bundle::{Bundle, EVERY_TOOL, RoleInput, RoleRunner, RoleSpec};
use anthill_contracts::job::choice::{ChoiceSubject, SubmissionChoice, WeighedOption};
use anthill_contracts::job::plan::{NodeKind, Plan, PlanNode};
use anthill_contracts::job::shape::{Needs, Selector};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::wait::is_lead_tool;
use anthill_contracts::job::web::WEB_TOOLS;
use anthill_contracts::ports::model::Models;
use anthill_contracts::ports::policy::{CallFacts, Rules};
use anthill_contracts::ports::tool::{EffectClass, ToolSpec};
use anthill_knowledge::KnowledgeHandle;
use anthill_knowledge::similarity::CardEmbedder;
use futures::future::BoxFuture;
use serde_json::Value;

use super::{Chooser, TYPICAL_CALL_TOKENS, pick_candidate};

/// Returns the kind of input that `node` passes to its role.
fn role_input(plan: &Plan, node: &PlanNode) -> RoleInput {
    let is_given = |maker: &PlanNode| {
        node.receives_output_of(maker) && node.when.as_ref().is_none_or(|when| when.of != maker.id)
    };
    match node.kind {
        NodeKind::Map => RoleInput::Item,
        NodeKind::Agent if !node.deps.iter().filter_map(|dep| plan.node(dep)).any(is_given) => {
            RoleInput::None
        }
        _ => RoleInput::Outputs,
    }
}

/// Routes the delegations of a node's jobs.
pub(crate) struct NodeRouter {
    pub(crate) models: Arc<dyn Models>,
    pub(crate) gate: Gate,
    pub(crate) knowledge: KnowledgeHandle,
    pub(crate) embedder: Option<CardEmbedder>,
}

impl RoleRouter for NodeRouter {
    fn route<'a>(
        &'a self,
        spec: &'a JobSpec,
        roles: &'a Roles,
        policy: &'a dyn Rules,
        delegator: &'a str,
        needs: &'a str,
    ) -> BoxFuture<'a, Result<SubmissionChoice, String>> {
        Box::pin(async move {
            let chooser = Chooser {
                spec,
                roles,
                listed: None,
                models: &*self.models,
                rules: policy,
                gate: &self.gate,
                workers: &[],
                knowledge: Some(&self.knowledge),
                embedder: self.embedder.as_ref(),
            };
            let bundle = roles.bundle();
            let card = |name| Some(RoleCard::new(name, bundle.role(name)?, &bundle.version));
            let cards: Vec<RoleCard> = bundle
                .delegates_of(delegator)
                .into_iter()
                .filter_map(card)
                .collect();
            // Outcomes are measured for each delegating role.
            let mut node = PlanNode::new(delegator, NodeKind::Agent);
            node.needs = Some(
                Needs {
                    about: needs.to_owned(),
                    ..Needs::default()
                }
                .into(),
            );
            let outcome = chooser.choose_card(&cards, &node, None).await;
            outcome.map(|(_, choice)| choice).map_err(|reason| {
                format!("no role meets these `needs`: {reason}; name a `role`, or use other words")
            })
        })
    }
}

impl Chooser<'_> {
    /// Returns the capability cards of the bundle's roles and of SDK workers' roles. SDK roles accept any kind of input.
    fn cards(&self, bundle: &Bundle, input: RoleInput) -> Vec<RoleCard> {
        let own = bundle.roles.iter().filter(|(_, role)| {
            is_worker_role(role) && !role.proposes && !matches!(role.run, RoleRunner::Tool(_))
        });
        let own = own.map(|(name, role)| RoleCard::new(name, role, &bundle.version));
        let workers = self
            .workers
            .iter()
            .filter(|worker| !bundle.roles.contains_key(&worker.name));
        let workers = workers.map(|worker| {
            RoleCard::new(
                &worker.name,
                &Arc::new(RoleSpec {
                    input,
                    ..RoleSpec::clone(&worker.role)
                }),
                "",
            )
        });
        own.chain(workers).collect()
    }

    /// Chooses the role for `node`. If an SDK worker's role is chosen, it is added to the bundle.
    pub(super) async fn choose_role(
        &self,
        plan: &Plan,
        node: &PlanNode,
        bundle: &mut Bundle,
    ) -> Result<(String, SubmissionChoice), UserError> {
        let input = role_input(plan, node);
        let cards = self.cards(bundle, input);
        let (card, choice) = self.choose_card(&cards, node, Some(input)).await.map_err(|reason| {
            let message = format!("no role meets the `needs` of `{}`: {reason}; change the needs or a card, or start a worker", node.id);
            UserError::new(&codes::SPEC_VALUE, message)
        })?;
        bundle.roles.insert(card.name.clone(), Arc::clone(&card.role));
        Ok((card.name.clone(), choice))
    }

    /// Chooses among `cards` for the needs of `node`. `input` is `None` for a subtask, which every delegate can take.
    async fn choose_card<'c>(
        &self,
        cards: &'c [RoleCard],
        node: &PlanNode,
        input: Option<RoleInput>,
    ) -> Result<(&'c RoleCard, SubmissionChoice), String> {
        let needs = node.needs.as_deref().cloned().unwrap_or_default();
        let mut by_meaning = None;
        if let Some(embedder) = self.embedder.filter(|_| !needs.about.trim().is_empty()) {
            let texts = cards.iter().map(RoleCard::text).collect();
            let compared = embedder
                .similarities(&self.spec.tenant, &needs.about, texts)
                .await;
            by_meaning = Some(compared.map_err(|error| format!("the embedding model has failed ({error})"))?);
        }
        let list = shortlist(cards, by_meaning, &needs, |card| {
            self.rejection_reason(card, node, input, &needs)
        });
        if list.admitted.is_empty() {
            let reasons: Vec<String> = list
                .rejected
                .iter()
                .map(|(card, reason)| format!("`{}` ({reason})", card.name))
                .collect();
            return Err(if reasons.is_empty() {
                "there is none".to_owned()
            } else {
                format!("rejected {}", reasons.join(", "))
            });
        }
        let scope = self.scope(ChoiceSubject::Role, Some(node));
        let records = self
            .track_records(
                scope.as_ref(),
                list.admitted.iter().map(|card| card.label.clone()).collect(),
            )
            .await;
        let candidates = records
            .into_iter()
            .zip(&list.admitted)
            .map(|((name, record), card)| {
                let model = self.spec.default_model(Some(&card.role));
                let stated = card.card.cost.map_or(0.0, |cost| cost.0 as f64);
                let typical = if card.role.run == RoleRunner::Model {
                    self.cost(model, TYPICAL_CALL_TOKENS)
                } else {
                    0.0
                };
                AdvisorOption {
                    name,
                    record,
                    cost: self.cost(model, record.tokens) + stated,
                    estimate: typical + stated,
                }
            });
        let (taken, mut choice) = pick_candidate(
            ChoiceSubject::Role,
            Some(node),
            scope.clone(),
            &candidates.collect::<Vec<_>>(),
            "its card is the most similar",
        );
        let rejected = list.rejected.into_iter().map(|(card, reason)| WeighedOption {
            name: card.label.clone(),
            rejected: Some(reason),
            ..WeighedOption::default()
        });
        // A delegation may fall back to any listed option.
        choice.options.extend(rejected.filter(|_| input.is_some()));
        Ok((list.admitted[taken], choice))
    }

    /// Returns the first hard requirement that the role fails, if any.
    fn rejection_reason(
        &self,
        card: &RoleCard,
        node: &PlanNode,
        input: Option<RoleInput>,
        needs: &Needs,
    ) -> Option<String> {
        let spec = self.spec;
        let role = &*card.role;
        let is_worker = matches!(role.run, RoleRunner::Worker(_));
        let origin = CallOrigin {
            tenant: spec.tenant.clone(),
            job_id: JobId::new(0, 0),
            bundle: Some(self.roles.bundle().name.clone()),
            role: Some(card.name.clone()),
            priority: 0,
            has_budget_waiters: None,
        };
        let uses_model = role.run == RoleRunner::Model || !role.models.is_empty();
        let model = uses_model.then(|| spec.default_model(Some(role)));
        let provider = model.map(|model| self.models.provider(model).map(|provider| provider.price(model)));
        let limit = node
            .budget
            .usd
            .into_iter()
            .chain(spec.budget.usd)
            .map(|usd| usd.0)
            .min();
        let fits = input.is_none_or(|input| {
            node_kinds_for(role.input).contains(&node.kind)
                && (input != RoleInput::Outputs || role.input == input)
        });
        let selects_by_check = node
            .width
            .as_ref()
            .is_some_and(|width| width.select == Selector::Check);
        let is_absent = is_worker
            && self
                .workers
                .iter()
                .any(|worker| worker.name == card.name && !worker.is_connected);
        let gates = [
            (!fits, "input: it cannot work on what the node gives it"),
            (
                selects_by_check && !role.has_verifier(),
                "checks: it has none to select by",
            ),
            (self.gate.is_held(&origin), "policy: an operator holds it"),
            (
                spec.draft && is_worker && !self.rules.is_safe_in_draft(&card.name),
                "policy: a draft cannot run in a worker",
            ),
            (
                model.is_some_and(|model| !self.gate.allows(&spec.tenant, model)),
                "tenant: its model is not allowed",
            ),
            (
                limit
                    .zip(card.card.cost)
                    .is_some_and(|(limit, cost)| cost.0 > limit),
                "budget: a task costs more than the limit",
            ),
            (
                limit.is_some() && matches!(provider, Some(Ok(None))),
                "budget: its model has no price",
            ),
            (
                matches!(provider, Some(Err(_))),
                "health: its model is not configured",
            ),
            (
                model
                    .and_then(|model| self.models.delay(model))
                    .is_some_and(|delay| delay.outage.is_some()),
                "health: its provider is down",
            ),
            (is_absent, "health: none of its workers is connected"),
        ];
        let closed = gates
            .into_iter()
            .find_map(|(is_closed, reason)| is_closed.then(|| reason.to_owned()));
        needs
            .tools
            .iter()
            .find_map(|tool| self.tool_rejection_reason(card, tool))
            .or(closed)
    }

    fn tool_rejection_reason(&self, card: &RoleCard, tool: &str) -> Option<String> {
        let known = self.roles.tool(tool);
        let is_implied =
            known.is_some_and(ToolSpec::only_reads) && !is_lead_tool(tool) && !WEB_TOOLS.contains(&tool);
        let mut own = card.role.tools.iter().chain(&card.card.tools);
        if !own.any(|name| name == tool || name == EVERY_TOOL && is_implied) {
            return Some(format!("tools: it lacks `{tool}`"));
        }
        let facts = CallFacts {
            tenant: &self.spec.tenant,
            bundle: &self.roles.bundle().name,
            role: &card.name,
            tool,
            effect: self
                .roles
                .bundle()
                .tools
                .get(tool)
                .map_or(EffectClass::Read, |own| own.effect),
            args: &Value::Null,
            spent: Amount::ZERO,
            writes: 0,
            is_untrusted: false,
            is_draft: self.spec.draft,
            is_undo: false,
            is_routine: false,
        };
        self.rules
            .forbids(&facts)
            .then(|| format!("policy: a rule denies it `{tool}`"))
    }
}
