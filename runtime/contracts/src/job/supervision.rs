//! How a lead supervises its members, and the restarts that a job's journal records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::TaskId;
use crate::job::budget::Millis;
use crate::job::bundle::Bundle;
use crate::job::event::JobEvent;
use crate::job::trouble::Trouble;

/// The members that restart when one of them crashes or fails. Finished members never do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RestartStrategy {
    /// Only that member.
    #[default]
    OneForOne,
    /// All members.
    OneForAll,
    /// That member, and those that were delegated after it.
    RestForOne,
}

impl RestartStrategy {
    /// Returns its name in files and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::OneForOne => "one_for_one",
            Self::OneForAll => "one_for_all",
            Self::RestForOne => "rest_for_one",
        }
    }
}

/// How a lead supervises the subtasks that it delegates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Supervision {
    /// The members that start over when one crashes or fails. Default: `one_for_one`.
    pub strategy: RestartStrategy,
    /// Maximum number of restarts within the period. One more fails the lead. Default: 5.
    pub restarts: u32,
    /// The period, without the time spent in backoff. Default: `1m`.
    pub within: Millis,
    /// The wait before a member's first restart, which doubles with each further one. Default: none, and then from `1s`.
    pub backoff: Option<Millis>,
}

impl Default for Supervision {
    fn default() -> Self {
        Self::new(RestartStrategy::OneForOne)
    }
}

impl Supervision {
    /// Returns this strategy with the default limit and backoff.
    pub const fn new(strategy: RestartStrategy) -> Self {
        Self {
            strategy,
            restarts: 5,
            within: Millis(60_000),
            backoff: None,
        }
    }

    /// Allows this many restarts within a period.
    #[must_use]
    pub fn limit(self, restarts: u32, within: Duration) -> Self {
        Self {
            restarts,
            within: within.into(),
            ..self
        }
    }

    /// Waits this long before a member's first restart.
    #[must_use]
    pub fn backoff(self, first: Duration) -> Self {
        Self {
            backoff: Some(first.into()),
            ..self
        }
    }
}

/// Programs build `Bundle` and `RoleSpec`, so neither can gain a field. A role's supervision is stored among the contracts, under this
/// prefix, which no contract's name can have.
const KEY_PREFIX: &str = "supervise:";

impl Bundle {
    /// Returns how a role supervises its members, if it has chosen.
    pub fn supervision(&self, role: &str) -> Option<Supervision> {
        Supervision::deserialize(&**self.contracts.get(&format!("{KEY_PREFIX}{role}"))?).ok()
    }

    /// Sets how a role supervises its members.
    pub fn supervise(&mut self, role: &str, supervision: Supervision) {
        let value = Arc::new(serde_json::json!(supervision));
        self.contracts.insert(format!("{KEY_PREFIX}{role}"), value);
    }
}

/// The restarts of one task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskRestarts {
    /// Their number.
    pub count: u32,
    /// The cause of the latest, shortened.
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
    /// Counts an event, if it is a restart.
    pub fn apply(&mut self, event: &JobEvent) {
        if let JobEvent::TaskRetried { task_id, detail, .. } = event {
            let restarts = self.tasks.entry(*task_id).or_default();
            restarts.count += 1;
            restarts.last_cause = Trouble::message(detail);
        }
    }
}
