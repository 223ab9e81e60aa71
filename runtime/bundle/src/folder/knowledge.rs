//! Reads a bundle's initial lessons, and checks its roles' strategies.

use std::ops::RangeInclusive;

use anthill_contracts::job::bundle::{PriorLesson, RoleRunner, RoleSpec};

use super::{BundleReader, KNOWLEDGE};
use crate::parse_file;
use crate::roles::{OPINION, receives_signals};

/// The allowed number of options in a strategy.
const OPTION_COUNT_RANGE: RangeInclusive<usize> = 2..=16;

/// Maximum number of initial lessons in a bundle.
pub(super) const LESSONS_MAX: usize = 256;

impl BundleReader<'_> {
    /// Checks that each of a role's strategy contracts lists a valid number of options, and that the agent receives the
    /// selected option. A role with a composer may name a strategy that lists none.
    pub(super) fn check_strategies(&mut self, role: &RoleSpec, line: usize) {
        let mut strategies = role.strategies.iter();
        let is_listed = strategies.any(|strategy| self.parsed.bundle.strategy_values(strategy).is_some());
        if let Some(remedy) = unused_strategy_remedy(role).filter(|_| is_listed) {
            return self.error(line, "the selected strategy is never passed to the agent", remedy);
        }
        for strategy in &role.strategies {
            let count = self.parsed.bundle.strategy_values(strategy).map(Vec::len);
            let is_of_composer = role.compose.is_some() && count.is_none();
            if !is_of_composer && !count.is_some_and(|count| OPTION_COUNT_RANGE.contains(&count)) {
                let least = OPTION_COUNT_RANGE.start();
                let most = OPTION_COUNT_RANGE.end();
                let message = format!("the strategy `{strategy}` must list {least} to {most} options");
                let remedy =
                    format!(r#"write `contracts/{strategy}.json`, such as {{"enum": ["short", "long"]}}"#);
                self.error(line, message, remedy);
            }
        }
    }

    pub(super) fn read_initial_lessons(&mut self) {
        let path = format!("{KNOWLEDGE}/prior.jsonl");
        let Some(bytes) = self.files.get(&path) else {
            return;
        };
        self.file = path;
        let Some(text) = self.decode_text(bytes) else {
            return;
        };
        for (index, line) in text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim().is_empty())
        {
            match parse_file::parse_json::<PriorLesson>(line) {
                Ok(lesson) => self.parsed.bundle.prior.push(lesson),
                Err(misread) => self.error(
                    index + 1,
                    misread.message,
                    r#"write lines such as {"scope": "read", "polarity": "do", "text": "Read the title first."}"#,
                ),
            }
        }
        let count = self.parsed.bundle.prior.len();
        if count > LESSONS_MAX {
            let message = format!("{count} lessons; at most {LESSONS_MAX} are allowed");
            self.error(0, message, "keep only the most useful lessons");
        }
    }
}

/// Returns a remedy if the role never receives the selected strategy.
fn unused_strategy_remedy(role: &RoleSpec) -> Option<&'static str> {
    if role.output == OPINION {
        return Some("remove `strategies`: they apply to workers, not critics");
    }
    let remedy = match role.run {
        RoleRunner::Native(_) | RoleRunner::Tool(_) => {
            "remove `strategies`: native and tool roles do not use them"
        }
        RoleRunner::Program(_) | RoleRunner::Worker(_) => {
            "remove `speaks: text`: the program then receives the task as JSON, which includes the strategy"
        }
        RoleRunner::Model => {
            r#"add `{% include "signals" %}` to the role's `user` template where the strategy should appear"#
        }
    };
    (!receives_signals(role)).then_some(remedy)
}
