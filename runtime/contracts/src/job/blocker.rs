//! Blockers: conditions that pause a job with the reason `held`. A daemon resumes the job automatically once the
//! condition changes.
//!
//! A blocker is journaled as structured data, so that nothing has to compare the text of the pause message. The next daemon
//! uses the data to check whether the job is still blocked, and users are shown what would unblock it.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{JobId, TenantId};
use crate::job::budget::Dimension;
use crate::ports::clock::Timestamp;
use crate::ports::operations::{Hold, Period};

/// A condition that blocks a job, and possibly other jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Obstacle")]
pub enum Blocker {
    /// An operator's hold covers work that the job needs to do.
    Hold(Hold),
    /// A budget shared by several jobs cannot cover the job's next call.
    Budget(Shortfall),
    /// Any other condition, as text. The job retries every hour.
    Other(String),
}

/// A budget that cannot cover a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Shortfall {
    /// The tenant that owns the budget; null for the budget shared by all tenants.
    pub whose: Option<TenantId>,
    /// The budget period.
    pub period: Period,
    /// The exhausted dimension.
    pub dimension: Dimension,
    /// The limit, in the dimension's unit: tokens or millionths of a US dollar.
    pub limit: u64,
    /// Maximum cost of the call, in the same unit.
    pub cost: u64,
    /// End of the period; null if the call can never run because its maximum cost exceeds the limit.
    pub until: Option<Timestamp>,
    /// Amount spent; null for the shared budget, so that other tenants' spending is not revealed.
    #[serde(default)]
    pub spent: Option<u64>,
}

impl Blocker {
    /// The phrase that marks a [`Self::Other`] message as caused by draft mode.
    pub const DRAFT_MODE: &str = "is in draft mode";

    /// The phrase that marks a [`Self::Other`] message as a table conflict, in which another job writes the rows of the same
    /// table. The message has that job's id just before the phrase.
    pub const TABLE_CONFLICT: &str = "shares this job's writes for the same table";

    /// Returns the id of the conflicting job, if this job is blocked by another job that writes the rows of
    /// the same table.
    pub fn conflicting_table_job(&self) -> Option<JobId> {
        let Self::Other(words) = self else { return None };
        words.split_once(Self::TABLE_CONFLICT)?.0.trim().parse().ok()
    }

    /// Whether the blocker persists until a person changes something for this job. Returns `false` for holds, which are
    /// reported separately.
    pub const fn needs_person(&self) -> bool {
        match self {
            Self::Hold(_) => false,
            Self::Budget(shortfall) => shortfall.until.is_none(),
            Self::Other(_) => true,
        }
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hold(Hold {
                scope, by, because, ..
            }) => {
                let separator = if because.is_empty() { "" } else { ": " };
                write!(f, "`{scope}` is paused by {by}{separator}{because}")
            }
            Self::Budget(shortfall) => shortfall.fmt(f),
            Self::Other(words) => f.write_str(words),
        }
    }
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.whose {
            Some(tenant) => write!(f, "the budget of tenant `{tenant}`")?,
            None => f.write_str("the shared budget of all tenants")?,
        }
        let period = self.period.as_str();
        let [limit, cost] = [self.limit, self.cost].map(|count| self.dimension.format_count(count));
        match self.until {
            Some(until) => {
                let used = match self.spent {
                    Some(spent) => format!("{} of {limit} spent", self.dimension.format_count(spent)),
                    None => format!("the limit is {limit}"),
                };
                write!(
                    f,
                    " for this {period} is exhausted: {used}, the next call may cost {cost}; the job resumes at {}",
                    until.to_minute()
                )
            }
            None => write!(
                f,
                " for one {period} is {limit}, and this call may cost {cost}, so it can never run: the job stays paused until \
                 the limit is raised; for new jobs, lower `work.answer_tokens_max` or `work.chunk_bytes` to reserve less"
            ),
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::Blocker as Obstacle;
