//! The alerts of the shipped rules for Prometheus, with one page each.
//!
//! Each rule in `config/prometheus/alerts.yml` names the command that prints its page, `anthill explain NAME`. The pages lie in
//! `alerts/` and are compiled in: a person who is woken by a daemon has the program, and may have no network. Links to pages elsewhere
//! were rejected for that.

/// One alert.
#[derive(Debug, PartialEq, Eq)]
pub struct Alert {
    /// Its name in the rules.
    pub name: &'static str,
    /// The page, in Markdown: what the alert means, what to look at, and what to do.
    pub page: &'static str,
}

impl Alert {
    /// What it means, in a few words: the heading of its page behind the name.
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

/// The alert of this name, whatever its case.
pub fn find(name: &str) -> Option<&'static Alert> {
    ALL.iter().find(|alert| alert.name.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests;
