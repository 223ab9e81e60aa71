//! What the models of a list have done in a job, and what their accepted work cost: by role and by tier.

use std::collections::BTreeMap;

use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::{Amount, Usd};
use anthill_contracts::ports::store::{TaskRow, TierOutcome};
use serde::Serialize;

use crate::{tables, words};

/// What one model has done in one role, as the same tier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TierSummary {
    /// The role.
    pub role: String,
    /// 1 for the model that begins a task, 2 for the one that takes it over, and so on.
    pub tier: usize,
    /// The model.
    pub model: ModelName,
    /// Tasks that it has worked on.
    pub tasks: u64,
    /// Attempts at them.
    pub attempts: u64,
    /// Tasks of which its work stands.
    pub accepted: u64,
    /// What the attempts cost, with the reviews of their work.
    pub spent: Amount,
    /// Millionths of a dollar for each accepted result; nothing where there is none.
    pub usd_micro_per_accepted: Option<u64>,
}

/// The models that were chosen from a list for a job's tasks, by role and tier.
pub fn summed(tasks: &[TaskRow]) -> Vec<TierSummary> {
    let mut sums: BTreeMap<(&str, usize, &ModelName), TierSummary> = BTreeMap::new();
    for task in tasks {
        let role = task.role.as_deref().unwrap_or_default();
        for (tier, row) in (1..).zip(&task.tiers) {
            let sum = sums
                .entry((role, tier, &row.model))
                .or_insert_with(|| TierSummary {
                    role: role.to_owned(),
                    tier,
                    model: row.model.clone(),
                    tasks: 0,
                    attempts: 0,
                    accepted: 0,
                    spent: Amount::ZERO,
                    usd_micro_per_accepted: None,
                });
            sum.tasks += 1;
            sum.attempts += u64::from(row.attempts);
            sum.accepted += u64::from(row.outcome == TierOutcome::Accepted);
            sum.spent = sum.spent.plus(row.spent);
            sum.usd_micro_per_accepted = sum.spent.usd_micro.checked_div(sum.accepted);
        }
    }
    sums.into_values().collect()
}

/// The same as a table for people.
pub fn table(tiers: &[TierSummary]) -> comfy_table::Table {
    let mut table = tables::table([
        "ROLE",
        "TIER",
        "MODEL",
        "TASKS",
        "ATTEMPTS",
        "ACCEPTED",
        "COST",
        "PER RESULT",
    ]);
    for row in tiers {
        let per_result = row.usd_micro_per_accepted;
        table.add_row([
            row.role.clone(),
            row.tier.to_string(),
            row.model.to_string(),
            row.tasks.to_string(),
            row.attempts.to_string(),
            row.accepted.to_string(),
            words::cost(&row.spent),
            per_result.map_or_else(|| "-".to_owned(), |usd| Usd(usd).to_string()),
        ]);
    }
    table
}

#[cfg(test)]
mod tests;
