//! Validates `ask` nodes: the question, the allowed answers, and the default on timeout.

use std::time::Duration;

use anthill_contracts::job::budget::Millis;
use anthill_contracts::job::plan::{NodeKind, PlanNode, REPLY_BYTES_MAX};

use super::quote_name;

/// Maximum number of choices for a question.
pub(super) const CHOICES_MAX: usize = 16;

/// Maximum length of a choice.
pub(super) const CHOICE_BYTES_MAX: usize = 100;

/// Maximum wait for an answer: one year.
pub(super) const WAIT_MAX: Duration = Duration::from_hours(366 * 24);

/// Returns the problems with an `ask` node's question. For other kinds of node, reports the use of keys that only `ask`
/// allows. Each problem is a phrase for the caller to embed in a sentence.
pub(super) fn violations(node: &PlanNode) -> Vec<String> {
    if node.kind != NodeKind::Ask {
        let has_any = !node.choices.is_empty() || node.wait.is_some() || node.otherwise.is_some();
        let error = "has `choices`, `wait` or `otherwise`, which only an `ask` can have";
        return has_any.then(|| error.to_owned()).into_iter().collect();
    }
    let silent = node.instructions.is_none();
    let silent = silent.then(|| "has no question".to_owned());
    let wait = node
        .wait
        .filter(|wait| !(1..=Millis::from(WAIT_MAX).0).contains(&wait.0));
    let wait = wait.map(|wait| format!("has `wait = {wait}`: expected 1ms to one year"));
    let endless = node.otherwise.is_some() && node.wait.is_none();
    let endless = endless.then(|| "has `otherwise`, but no `wait` after which it applies".to_owned());
    let is_possible = |otherwise: &&String| {
        let is_offered = node.choices.is_empty() || node.choices.contains(otherwise);
        is_offered && is_valid_answer(otherwise, REPLY_BYTES_MAX)
    };
    let impossible = node
        .otherwise
        .as_ref()
        .filter(|otherwise| !is_possible(otherwise));
    let impossible = impossible.map(|otherwise| {
        let otherwise = quote_name(otherwise);
        format!("has {otherwise} as `otherwise`, which is not a valid answer")
    });
    let own = [silent, wait, endless, impossible].into_iter().flatten();
    own.chain(choice_violations(&node.choices)).collect()
}

fn choice_violations(choices: &[String]) -> impl Iterator<Item = String> {
    let count = choices.len();
    let many =
        (count > CHOICES_MAX).then(|| format!("has {count} choices; at most {CHOICES_MAX} are allowed"));
    let is_odd = !choices
        .iter()
        .all(|choice| is_valid_answer(choice, CHOICE_BYTES_MAX));
    let odd = is_odd.then(|| {
        format!(
            "has a choice that is empty, has spaces around it, or is longer than {CHOICE_BYTES_MAX} bytes"
        )
    });
    let mut numbered = choices.iter().enumerate();
    let twice = numbered.find(|(place, choice)| choices[..*place].contains(choice));
    let twice = twice.map(|(_, choice)| format!("offers {} twice", quote_name(choice)));
    [many, odd, twice].into_iter().flatten()
}

/// Whether a person could give this answer. Answers are trimmed, so it must not have surrounding whitespace.
fn is_valid_answer(text: &str, bytes_max: usize) -> bool {
    !text.is_empty() && text.len() <= bytes_max && text.trim() == text
}
