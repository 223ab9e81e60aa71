//! Reads a bundle's initial lessons, and checks its roles' strategies.

use std::ops::RangeInclusive;

use anthill_contracts::job::bundle::{Prior, RoleSpec, Run};

use super::{KNOWLEDGE, Reader};
use crate::roles::{OPINION, is_told};
use crate::written;

/// The allowed number of options in a strategy.
const WAYS: RangeInclusive<usize> = 2..=16;

/// Maximum number of initial lessons in a bundle.
pub(super) const LESSONS_MAX: usize = 256;

impl Reader<'_> {
    /// Checks that each of a role's strategies lists its options and is passed to the agent. A composer's own
    /// strategies are exempt.
    pub(super) fn strategies(&mut self, role: &RoleSpec, line: usize) {
        let mut strategies = role.strategies.iter();
        let is_listed = strategies.any(|strategy| self.reading.bundle.ways(strategy).is_some());
        if let Some(remedy) = deaf(role).filter(|_| is_listed) {
            return self.flaw(line, "the selected strategy is never passed to the agent", remedy);
        }
        for strategy in &role.strategies {
            let count = self.reading.bundle.ways(strategy).map(Vec::len);
            let is_of_composer = role.compose.is_some() && count.is_none();
            if !is_of_composer && !count.is_some_and(|count| WAYS.contains(&count)) {
                let least = WAYS.start();
                let most = WAYS.end();
                let message = format!("the strategy `{strategy}` must list {least} to {most} options");
                let remedy =
                    format!(r#"write `contracts/{strategy}.json`, such as {{"enum": ["short", "long"]}}"#);
                self.flaw(line, message, remedy);
            }
        }
    }

    pub(super) fn prior(&mut self) {
        let path = format!("{KNOWLEDGE}/prior.jsonl");
        let Some(bytes) = self.files.get(&path) else {
            return;
        };
        self.file = path;
        let Some(text) = self.text(bytes) else { return };
        for (index, line) in text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim().is_empty())
        {
            match written::parse_json::<Prior>(line) {
                Ok(lesson) => self.reading.bundle.prior.push(lesson),
                Err(misread) => self.flaw(
                    index + 1,
                    misread.message,
                    r#"write lines such as {"scope": "read", "polarity": "do", "text": "Read the title first."}"#,
                ),
            }
        }
        let count = self.reading.bundle.prior.len();
        if count > LESSONS_MAX {
            let message = format!("{count} lessons; at most {LESSONS_MAX} are allowed");
            self.flaw(0, message, "keep only the most useful lessons");
        }
    }
}

/// Returns a remedy if the role never receives the selected strategy.
fn deaf(role: &RoleSpec) -> Option<&'static str> {
    if role.output == OPINION {
        return Some("remove `strategies`: they apply to workers, not critics");
    }
    let remedy = match role.run {
        Run::Native(_) | Run::Tool(_) => "remove `strategies`: native and tool roles do not use them",
        Run::Program(_) | Run::Worker(_) => {
            "remove `speaks: text`: the program then receives the task as JSON, which includes the strategy"
        }
        Run::Model => {
            r#"add `{% include "signals" %}` to the role's `user` template where the strategy should appear"#
        }
    };
    (!is_told(role)).then_some(remedy)
}
