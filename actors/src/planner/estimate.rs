//! Estimates a plan's typical and maximum cost before it runs.
//!
//! The maximum is a true upper bound, because the runtime limits every task's number of steps and the length of each
//! prompt and answer. The typical cost is a guess, based on one model call per task and on the amount of text to read.

use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::bundle::{RoleInput, RoleRunner};
use anthill_contracts::job::forecast::NodeCost;
use anthill_contracts::job::plan::{ListSource, MapItem, NodeKind, Plan, PlanNode, ROUNDS_DEFAULT};
use anthill_contracts::job::rows::OutputField;
use anthill_contracts::job::shape::{DebateForm, Selector};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::model::Price;

/// Typical bytes per token for prose and code.
const BYTES_PER_TOKEN: u64 = 4;

/// Prompt limits assume [`BYTES_PER_TOKEN`]. Dense text has up to this many times more tokens.
const DENSITY_MAX: u64 = 2;

/// Typical length of an answer, if the output limit allows it.
const ANSWER_TOKENS: u64 = 500;

/// Token overhead of a table row. `CELL_TOKENS` is the size of a cell or of a value chosen from a list. `FIELD_TOKENS` is the
/// size of any other output field.
const ROW_TOKENS: u64 = 40;
const CELL_TOKENS: u64 = 10;
const FIELD_TOKENS: u64 = 40;

/// Typical length of a list that a node produces.
const TYPICAL_LIST_LEN: u64 = 10;

/// Typical number of model calls per task for a role with tools.
const CALLS_WITH_TOOLS: u64 = 4;

/// Estimates the cost of a job's plan.
#[derive(Clone, Copy)]
pub struct CostEstimator<'a> {
    pub spec: &'a JobSpec,
    pub roles: &'a Roles,
    /// The job's documents, with one item per chunk.
    pub listed: &'a [std::sync::Arc<MapItem>],
    /// Returns a model's price. A model without one adds no dollar cost.
    pub price: &'a dyn Fn(&ModelName) -> Option<Price>,
    /// Returns the largest prompt that fits a model's context window, if known.
    pub window: &'a dyn Fn(&ModelName) -> Option<u32>,
}

impl CostEstimator<'_> {
    /// Returns the estimated cost of each plan node.
    pub fn node_costs(&self, plan: &Plan) -> Vec<NodeCost> {
        let costs = plan.iter().map(|node| {
            let (tasks, tasks_guessed) = self.task_count(plan, node);
            let role = node.role.as_ref().and_then(|name| self.roles.get(name));
            let (usual, most) = role.map_or((Amount::ZERO, Some(Amount::ZERO)), |role| {
                let (runs, runs_max) = run_counts(node);
                let usual = multiply_amount(self.typical_cost(plan, node, role, tasks), runs);
                // Subtasks are limited only by the node's budget.
                let delegates = node
                    .roles()
                    .any(|name| !self.roles.bundle().delegates_of(name).is_empty());
                let of_roles = node.roles().filter_map(|name| self.roles.get(name));
                let mut each = of_roles.map(|role| self.max_cost(node, role, tasks).filter(|_| !delegates));
                let most = each.try_fold(Amount::ZERO, |most, other| Some(most.plus(other?.minus(most))));
                let most = most.map(|most| cap_at_budget(multiply_amount(most, runs_max), node));
                (
                    usual,
                    most.map(|most| multiply_amount(most, rounds_max(plan, node))),
                )
            });
            let is_bounded = !tasks_guessed || most.is_some_and(|most| most.is_zero());

            NodeCost {
                node: node.id.clone(),
                kind: node.kind,
                role: node.role.clone(),
                tasks,
                tasks_guessed,
                usual,
                most: most.filter(|_| is_bounded),
            }
        });
        costs.collect()
    }

    /// Returns a node's number of tasks, and whether that number is a guess.
    fn task_count(&self, plan: &Plan, node: &PlanNode) -> (u64, bool) {
        if node.kind != NodeKind::Map {
            return (1, false);
        }
        if let Some(table) = self.spec.table() {
            return (table.rows(), false);
        }
        match plan.source_of(node) {
            ListSource::Inputs => (saturating_u64(self.listed.len()), false),
            ListSource::Written(items) => (saturating_u64(items.len()), false),
            ListSource::Output { .. } => (TYPICAL_LIST_LEN, true),
        }
    }

    fn typical_cost(&self, plan: &Plan, node: &PlanNode, role: &ReadyRole, tasks: u64) -> Amount {
        let spec = self.spec;
        let to_read = self.tokens_to_read(plan, node);
        let answer = self.answer_tokens();
        let questions_per_task = match role.is_model() {
            false => 0,
            true if role.spec.tools.is_empty() => 1,
            true => CALLS_WITH_TOOLS,
        };
        let calls = tasks * questions_per_task;
        let work = TypicalUsage {
            calls,
            tokens_in: to_read * questions_per_task + calls * fixed_prompt_tokens(role),
            tokens_out: calls * answer,
        };
        let opinion = self.critic(node, role).map(|critic| TypicalUsage {
            calls: tasks,
            tokens_in: to_read + tasks * (answer + fixed_prompt_tokens(critic)),
            tokens_out: tasks * answer,
        });
        let critics = spec.review.model.as_ref().unwrap_or(&spec.model);
        let opinion = opinion.map_or(Amount::ZERO, |opinion| self.usage_cost(critics, opinion));
        self.usage_cost(spec.default_model(Some(&role.spec)), work)
            .plus(opinion)
    }

    /// Returns the critic role that reviews `role`'s work with a model, if any.
    fn critic(&self, node: &PlanNode, role: &ReadyRole) -> Option<&ReadyRole> {
        let critic = role.spec.critic();
        let critic = critic.filter(|_| node.review && self.spec.review.opinion)?;
        self.roles.get(critic).map(|critic| &**critic)
    }

    /// Returns the total input tokens of a node's tasks.
    fn tokens_to_read(&self, plan: &Plan, node: &PlanNode) -> u64 {
        if let Some(table) = self.spec.table() {
            return table.shown_bytes / BYTES_PER_TOKEN
                + table.rows()
                    * (ROW_TOKENS
                        + bytes_to_tokens(self.spec.goal.len())
                        + CELL_TOKENS * saturating_u64(table.layout.shown.len()));
        }
        let per_task_max = u64::from(self.spec.work.context_tokens_max);
        if node.kind == NodeKind::Map {
            return match plan.source_of(node) {
                ListSource::Inputs => self.documents_tokens(),
                ListSource::Written(items) => items.iter().map(|item| bytes_to_tokens(item.len())).sum(),
                ListSource::Output { .. } => self.answer_tokens(),
            };
        }
        if plan.reads_documents_directly(node) {
            return self.documents_tokens().min(per_task_max);
        }
        let deps = plan.iter().filter(|other| node.deps.contains(&other.id));
        let outputs: u64 = deps.map(|dep| self.task_count(plan, dep).0).sum();
        (outputs * self.answer_tokens()).min(per_task_max)
    }

    fn documents_tokens(&self) -> u64 {
        let documents = self.listed.iter().filter_map(|item| item.document.as_ref());
        let bytes = documents.map(|slice| slice.end.saturating_sub(slice.start));
        bytes.sum::<u64>() / BYTES_PER_TOKEN
    }

    fn answer_tokens(&self) -> u64 {
        let of_field = |field: &OutputField| match field {
            OutputField { key: None, .. } => ANSWER_TOKENS,
            _ if field.choices.is_empty() => FIELD_TOKENS,
            _ => CELL_TOKENS,
        };
        self.spec
            .table()
            .map_or(ANSWER_TOKENS, |table| {
                table.layout.fields.iter().map(of_field).sum()
            })
            .min(u64::from(self.spec.work.answer_tokens_max))
    }

    fn usage_cost(&self, model: &ModelName, default: TypicalUsage) -> Amount {
        let TypicalUsage {
            calls,
            tokens_in,
            tokens_out,
        } = default;
        Amount {
            tokens_in,
            tokens_out,
            usd_micro: (self.price)(model).map_or(0, |price| price.rates.cost(tokens_in, tokens_out)),
            steps: calls,
            ..Amount::ZERO
        }
    }

    fn max_cost(&self, node: &PlanNode, role: &ReadyRole, tasks: u64) -> Option<Amount> {
        let spec = self.spec;
        let limits = &node.budget;
        match role.spec.run {
            RoleRunner::Program(_) | RoleRunner::Worker(_)
                if *spec.default_model(Some(&role.spec)) != ModelName::default() =>
            {
                return None;
            }
            // Without a critic that uses a model, these roles cost nothing: a program cannot call the
            // built-in model.
            RoleRunner::Program(_) | RoleRunner::Worker(_) | RoleRunner::Native(_) | RoleRunner::Tool(_)
                if self.critic(node, role).is_none() =>
            {
                return Some(Amount::ZERO);
            }
            RoleRunner::Program(_)
            | RoleRunner::Worker(_)
            | RoleRunner::Native(_)
            | RoleRunner::Tool(_)
            | RoleRunner::Model => {}
        }
        let within = |most: u64, limit: Option<u64>| limit.map_or(most, |limit| limit.min(most));
        let work = &spec.work;
        let steps = within(u64::from(work.steps_per_task_max), limits.steps);
        let models = || [&spec.model].into_iter().chain(spec.models_of(Some(&role.spec)));
        // A prompt may grow to the whole context window, to deliver results of tools or of other tasks that
        // the model has not read yet.
        let may_grow = !role.spec.tools.is_empty()
            || role.spec.input == RoleInput::Outputs && role.spec.compose.is_none();
        let windows = models().filter_map(self.window).filter(|_| may_grow);
        let prompt_max = u64::from(windows.fold(work.context_tokens_max, u32::max)) * DENSITY_MAX;
        let tokens_in = within(steps * prompt_max, limits.tokens_in);
        let tokens_out = within(steps * u64::from(work.answer_tokens_max), limits.tokens_out);
        let prices = models().chain(&spec.review.model).filter_map(self.price);
        let usd = prices
            .map(|price| price.max_rates(prompt_max).cost(tokens_in, tokens_out))
            .max();
        Some(Amount {
            tokens_in: tokens_in * tasks,
            tokens_out: tokens_out * tasks,
            usd_micro: within(usd.unwrap_or(0), limits.usd.map(|usd| usd.0)) * tasks,
            steps: steps * tasks,
            ..Amount::ZERO
        })
    }
}

/// Returns the maximum number of times that the enclosing subplans repeat a node.
fn rounds_max(plan: &Plan, node: &PlanNode) -> u64 {
    let repeated = plan
        .subplans_around(node)
        .filter(|subplan| subplan.until.is_some());
    repeated
        .map(|subplan| u64::from(subplan.rounds_max.unwrap_or(ROUNDS_DEFAULT)))
        .product()
}

/// Returns the typical and maximum number of runs of a node's role per task.
fn run_counts(node: &PlanNode) -> (u64, u64) {
    match (&node.width, &node.debate) {
        (Some(width), _) => {
            let n = u64::from(width.n);
            let judges = u64::from(width.select == Selector::Judge);
            let first_wave = width.wave.map_or(n / 2 + 1, u64::from);
            let default = match width.select {
                Selector::All => n,
                Selector::Check | Selector::FirstValid => first_wave,
                Selector::Majority | Selector::Judge => {
                    first_wave.max(width.agree.map_or(n / 2 + 1, u64::from))
                }
            };
            (default + judges, n + judges)
        }
        (None, Some(debate)) if debate.form == Some(DebateForm::Collapsed) => (1, 1),
        (None, Some(debate)) => {
            let speakers = saturating_u64(debate.with.len() + 1);
            let rounds = u64::from(debate.rounds);
            (speakers * rounds.min(2), speakers * rounds + 1)
        }
        (None, None) => (1, 1),
    }
}

/// Caps the combined cost of a `width` or `debate` node at the node's budget.
fn cap_at_budget(most: Amount, node: &PlanNode) -> Amount {
    let cap = |dimension| {
        most.get(dimension).min(
            node.budget
                .get(dimension)
                .filter(|_| node.is_ensemble())
                .unwrap_or(u64::MAX),
        )
    };
    Amount {
        tokens_in: cap(Dimension::TokensIn),
        tokens_out: cap(Dimension::TokensOut),
        usd_micro: cap(Dimension::Usd),
        steps: cap(Dimension::Steps),
        ..most
    }
}

fn multiply_amount(amount: Amount, number: u64) -> Amount {
    (1..number).fold(amount, |sum, _| sum.plus(amount))
}

#[derive(Clone, Copy)]
struct TypicalUsage {
    calls: u64,
    tokens_in: u64,
    tokens_out: u64,
}

/// Returns the tokens of a role's fixed prompt: its system and user text and its output schema.
fn fixed_prompt_tokens(role: &ReadyRole) -> u64 {
    let contract = role
        .contract(role.spec.columns.is_empty() || role.spec.has_verifier())
        .map_or(0, |contract| contract.schema.schema.to_string().len());
    let user = role.spec.user.as_ref().map_or(0, String::len);
    bytes_to_tokens(role.spec.system.len() + user + contract)
}

fn bytes_to_tokens(bytes: usize) -> u64 {
    saturating_u64(bytes) / BYTES_PER_TOKEN
}

fn saturating_u64(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
