//! Settings for how a delegating agent supervises its subtasks (its team members), and the restarts recorded in a job's
//! journal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::TaskId;
use crate::job::budget::Millis;
use crate::job::bundle::Bundle;
use crate::job::event::JobEvent;
use crate::job::failures::FailureSummary;

/// Which members restart when one of them crashes or fails. Finished members are never restarted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RestartStrategy {
    /// Only that member.
    #[default]
    OneForOne,
    /// All members.
    OneForAll,
    /// That member, and all members delegated after it.
    RestForOne,
}

impl RestartStrategy {
    /// Returns the name used in files and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::OneForOne => "one_for_one",
            Self::OneForAll => "one_for_all",
            Self::RestForOne => "rest_for_one",
        }
    }
}

/// Settings for how a delegating agent supervises its subtasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Supervision {
    /// The members that restart when one crashes or fails. Default: `one_for_one`.
    pub strategy: RestartStrategy,
    /// Maximum number of restarts within the period. Exceeding it fails the delegating task. Default: 5.
    pub restarts: u32,
    /// The period in which restarts are counted, excluding time spent in backoff. Default: `1m`.
    pub within: Millis,
    /// The delay before a member's first restart, doubled for each further one. By default, the first restart is
    /// immediate and later delays start at `1s`.
    pub backoff: Option<Millis>,
}

impl Default for Supervision {
    fn default() -> Self {
        Self::new(RestartStrategy::OneForOne)
    }
}

impl Supervision {
    /// Creates settings with this strategy and the default limit and backoff.
    pub const fn new(strategy: RestartStrategy) -> Self {
        Self {
            strategy,
            restarts: 5,
            within: Millis(60_000),
            backoff: None,
        }
    }

    /// Sets the maximum number of restarts within a period.
    #[must_use]
    pub fn limit(self, restarts: u32, within: Duration) -> Self {
        Self {
            restarts,
            within: within.into(),
            ..self
        }
    }

    /// Sets the delay before a member's first restart.
    #[must_use]
    pub fn backoff(self, first: Duration) -> Self {
        Self {
            backoff: Some(first.into()),
            ..self
        }
    }
}

/// The key prefix under which a role's supervision settings are stored in `Bundle::contracts`. No valid contract name has
/// it. The settings are not a field of `Bundle` or `RoleSpec`, because that would break user code that constructs those
/// types.
const KEY_PREFIX: &str = "supervise:";

impl Bundle {
    /// Returns a role's supervision settings, if it has any.
    pub fn supervision(&self, role: &str) -> Option<Supervision> {
        Supervision::deserialize(&**self.contracts.get(&format!("{KEY_PREFIX}{role}"))?).ok()
    }

    /// Sets a role's supervision settings.
    pub fn supervise(&mut self, role: &str, supervision: Supervision) {
        let value = Arc::new(serde_json::json!(supervision));
        self.contracts.insert(format!("{KEY_PREFIX}{role}"), value);
    }
}

/// The restarts of one task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskRestarts {
    /// Number of restarts.
    pub count: u32,
    /// The cause of the latest restart, truncated.
    pub last_cause: String,
}

/// The restarts of a job's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JobRestarts {
    /// The tasks that were restarted, by id.
    pub tasks: BTreeMap<TaskId, TaskRestarts>,
}

impl JobRestarts {
    /// Counts `event` if it is a restart.
    pub fn apply(&mut self, event: &JobEvent) {
        if let JobEvent::TaskRetried { task_id, detail, .. } = event {
            let restarts = self.tasks.entry(*task_id).or_default();
            restarts.count += 1;
            restarts.last_cause = FailureSummary::message(detail);
        }
    }
}
