//! Statistics for the models that a job escalates through, by role and tier: attempts, accepted results and
//! cost per accepted result.

use std::collections::BTreeMap;

use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::{Amount, Usd};
use anthill_contracts::ports::store::{TaskRow, TierOutcome};
use serde::Serialize;

use crate::{display, tables};

/// The totals of one model in one role and tier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TierSummary {
    pub role: String,
    /// 1 for the model that starts a task, 2 for the one that it escalates to, and so on.
    pub tier: usize,
    pub model: ModelName,
    pub tasks: u64,
    pub attempts: u64,
    /// The number of tasks on which its work was accepted.
    pub accepted: u64,
    /// The cost of the attempts, including the reviews of their work.
    pub spent: Amount,
    /// `None` if no result was accepted.
    pub usd_micro_per_accepted: Option<u64>,
}

/// Sums the attempts and costs in the `tiers` of `tasks`, by role, tier and model.
pub fn summarize(tasks: &[TaskRow]) -> Vec<TierSummary> {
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

/// Formats the summaries as a table.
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
            display::cost(&row.spent),
            per_result.map_or_else(|| "-".to_owned(), |usd| Usd(usd).to_string()),
        ]);
    }
    table
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::summarize as summed;

#[cfg(test)]
mod tests;
