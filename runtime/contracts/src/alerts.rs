//! Runbook pages for the shipped Prometheus alerts.
//!
//! Each rule in `config/prometheus/alerts.yml` names the command that prints its page, `anthill explain NAME`. The
//! pages in `alerts/` are compiled in rather than linked, because a person on call has the binary but may have no
//! network.

/// An alert and its runbook page.
#[derive(Debug, PartialEq, Eq)]
pub struct Alert {
    /// The alert's name in the Prometheus rules.
    pub name: &'static str,
    /// The Markdown page: the alert's meaning, what to check, and what to do.
    pub page: &'static str,
}

impl Alert {
    /// Returns a short description: the part of the page's heading after the name.
    pub fn title(&self) -> &'static str {
        let heading = self.page.lines().next().unwrap_or_default();
        heading.split_once(": ").map_or(heading, |(_, title)| title)
    }
}

macro_rules! alerts {
    ($($name:literal,)*) => {
        /// Every alert, in the order of the rules.
        pub static ALL: &[Alert] = &[$(Alert {
            name: $name,
            page: include_str!(concat!("../alerts/", $name, ".md")),
        },)*];
    };
}

alerts! {
    "AnthillDown",
    "AnthillLoopStalled",
    "AnthillNotReady",
    "AnthillKeepsStarting",
    "AnthillPanics",
    "AnthillPartsRestart",
    "AnthillStoreSlow",
    "AnthillDiskNearlyFull",
    "AnthillCollectionsFailed",
    "AnthillCertificateEnds",
    "AnthillJobStuck",
    "AnthillJobsLeft",
    "AnthillQueueOld",
    "AnthillBudgetNearlySpent",
    "AnthillBudgetSpent",
    "AnthillEffectsInDoubt",
    "AnthillApprovalOld",
    "AnthillRolloutRolledBack",
    "AnthillProviderAway",
    "AnthillBreakerOpen",
    "AnthillNodesAway",
    "AnthillNodeBehind",
    "AnthillNodeCertificateEnds",
    "AnthillDatabaseDown",
    "AnthillLeaseLost",
    "AnthillJobsFailedOver",
    "AnthillJobsUnclaimed",
    "AnthillSettingsDiffer",
    "AnthillKnowledgeNoveltyCollapsed",
    "AnthillKnowledgeHarms",
    "AnthillKnowledgeSignalsQuarantined",
    "AnthillKnowledgeRecallTimeouts",
    "AnthillKnowledgeConclusionsGivenUp",
    "AnthillKnowledgeNotKept",
    "AnthillKnowledgeDamaged",
}

/// Looks up an alert by name, ignoring case.
pub fn find(name: &str) -> Option<&'static Alert> {
    ALL.iter().find(|alert| alert.name.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests;
