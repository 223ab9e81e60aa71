//! Decides the next action of a plan node with `width` or `debate`. The decision depends only on the attempts so far,
//! so every lead reaches the same one.

use std::cmp::Reverse;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::shape::{Debate, LAST_LINE, Selector, Width};
use anthill_contracts::ports::tool::canonical_json;
use anthill_text::long_integer;
use serde_json::Value;

/// The maximum score, which is also used for an unscored answer.
pub const SCORE_FULL: u32 = 1000;

/// The state of an attempt, or of a statement in a debate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// Still running.
    Open,
    Failed,
    /// Failed because the node's budget is exhausted.
    OutOfBudget,
    /// Finished with an accepted answer.
    Answered {
        /// The comparison key, which is equal for answers that agree.
        key: Digest,
        /// The score, in thousandths.
        score: u32,
    },
}

/// The next action of a plan node with `width` or `debate`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EnsembleAction {
    /// Wait for an attempt to end.
    Wait,
    /// Start this many attempts or, in a debate, this many statements for the next round.
    Start(u32),
    /// Select the answer at this index, for this reason.
    Take(usize, String),
    /// Select all distinct answers.
    TakeAll,
    /// Let the judge decide.
    Judge,
    /// Fail, because no attempt produced an answer.
    Fail,
}

/// Groups the indices of equal answers, largest group first, with ties in order of first appearance.
pub fn group_answers(attempts: &[Attempt]) -> Vec<Vec<usize>> {
    let mut groups: Vec<(Digest, Vec<usize>)> = Vec::new();
    for (position, attempt) in attempts.iter().enumerate() {
        let Attempt::Answered { key, .. } = attempt else {
            continue;
        };
        match groups.iter_mut().find(|(known, _)| known == key) {
            Some((_, members)) => members.push(position),
            None => groups.push((*key, vec![position])),
        }
    }
    groups.sort_by_key(|(_, members)| Reverse(members.len()));
    groups.into_iter().map(|(_, members)| members).collect()
}

/// Returns the next action of a node with `width`.
pub fn next_for_width(width: &Width, attempts: &[Attempt]) -> EnsembleAction {
    let groups = group_answers(attempts);
    let n = width.n as usize;
    let most = |given: Option<u32>| given.map_or(n / 2 + 1, |given| given as usize);
    let size = |rank: usize| groups.get(rank).map_or(0, Vec::len);
    let open = attempts
        .iter()
        .filter(|attempt| **attempt == Attempt::Open)
        .count();
    let left = if attempts.contains(&Attempt::OutOfBudget) {
        0
    } else {
        n.saturating_sub(attempts.len())
    };
    let scores = attempts
        .iter()
        .enumerate()
        .filter_map(|(position, attempt)| match attempt {
            Attempt::Answered { score, .. } => Some((*score, Reverse(position))),
            _ => None,
        });
    let best = scores.max();
    let is_agreed = size(0) >= most(width.agree);
    let is_settled = match width.select {
        Selector::FirstValid => best.is_some(),
        Selector::Check => is_agreed || best.is_some_and(|(score, _)| score >= SCORE_FULL),
        Selector::Majority => is_agreed || size(0) > size(1) + open + left,
        Selector::Judge => is_agreed,
        Selector::All => is_agreed && width.agree.is_some(),
    };
    if !is_settled && open > 0 {
        return EnsembleAction::Wait;
    }
    if !is_settled && left > 0 {
        // Start only as many attempts as an agreement still needs.
        let counts_votes =
            matches!(width.select, Selector::Majority | Selector::Judge) && !attempts.is_empty();
        let wanted = if counts_votes {
            most(width.agree) - size(0)
        } else {
            left
        };
        return EnsembleAction::Start(u32::try_from(most(width.wave).min(wanted).min(left)).unwrap_or(1));
    }
    let Some((score, Reverse(best))) = best else {
        return EnsembleAction::Fail;
    };
    let ended = attempts.len() - open;
    match width.select {
        Selector::FirstValid => {
            let first = groups.iter().map(|group| group[0]).min().unwrap_or(best);
            EnsembleAction::Take(first, format!("attempt {} was the first valid one", first + 1))
        }
        Selector::Check => EnsembleAction::Take(
            best,
            format!(
                "attempt {} of {ended} has the best score, {:.2}",
                best + 1,
                f64::from(score) / 1000.0
            ),
        ),
        Selector::All => EnsembleAction::TakeAll,
        Selector::Judge if !is_agreed && groups.len() > 1 => EnsembleAction::Judge,
        Selector::Majority | Selector::Judge => EnsembleAction::Take(
            groups[0][0],
            match ended - groups.iter().map(Vec::len).sum::<usize>() {
                0 => format!("{} of {ended} attempts gave this answer", size(0)),
                failed => format!(
                    "{} of {ended} attempts gave this answer, and {failed} failed",
                    size(0)
                ),
            },
        ),
    }
}

/// Returns the next action of a debate. `statements` lists the statements of all rounds in order. `tokens` holds the number
/// of tokens that each statement used.
pub fn next_for_debate(debate: &Debate, statements: &[Attempt], tokens: &[u64]) -> EnsembleAction {
    let speakers = debate.with.len() + 1;
    let next_round = EnsembleAction::Start(u32::try_from(speakers).unwrap_or(1));
    let Some(first) = statements.len().checked_sub(speakers) else {
        return next_round;
    };
    if statements.contains(&Attempt::Open) {
        return EnsembleAction::Wait;
    }
    let round = statements.len() / speakers;
    if group_answers(&statements[first..])
        .first()
        .is_some_and(|group| group.len() == speakers)
    {
        return EnsembleAction::Take(first, format!("all {speakers} speakers agreed in round {round}"));
    }
    let expected: u64 = tokens.iter().chain(&tokens[first..]).sum();
    let may_go_on = round < debate.rounds as usize
        && !statements.contains(&Attempt::OutOfBudget)
        && debate.tokens.is_none_or(|limit| expected <= limit);
    match group_answers(statements).len() {
        _ if may_go_on => next_round,
        0 => EnsembleAction::Fail,
        _ => EnsembleAction::Judge,
    }
}

/// Returns the key by which an answer is compared. Case, spacing, a final period and number formatting are ignored.
pub fn comparison_key(answer: &Value, compare: Option<&str>) -> Digest {
    let parsed = answer
        .as_str()
        .and_then(|text| long_integer::parse(content_lines(text).join("\n").as_bytes()).ok());
    let part = match (compare, answer) {
        (Some(LAST_LINE), Value::String(text)) => last_line(text).map(Value::from),
        (Some(pointer), _) => parsed.as_ref().unwrap_or(answer).pointer(pointer).cloned(),
        (None, _) => parsed.filter(|parsed| parsed.is_object() || parsed.is_array()),
    };
    Digest::of(canonical_json(&normalize_value(part.as_ref().unwrap_or(answer))).as_bytes())
}

/// Returns the lines of `text` that are neither blank nor code fences.
fn content_lines(text: &str) -> Vec<&str> {
    let is_fence = |line: &str| {
        let rest = line.trim_start_matches(['`', '~']);
        line.len() - rest.len() >= 3
            && rest
                .chars()
                .all(|letter| letter.is_alphanumeric() || "+-".contains(letter))
    };
    let lines = text.lines().map(str::trim);
    let content: Vec<&str> = lines.filter(|line| !line.is_empty() && !is_fence(line)).collect();
    if content.is_empty() {
        // The answer is on the fence line, in place of the language tag.
        return vec![text.trim().trim_matches(['`', '~']).trim()];
    }
    content
}

/// Returns the last line that is not a horizontal rule, closing brackets or a closing tag.
fn last_line(text: &str) -> Option<&str> {
    content_lines(text).into_iter().rfind(|line| {
        let is_rule = line.len() > 1 && line.chars().all(|letter| "-=_*$".contains(letter));
        let is_end = line.chars().all(|letter| "}])\\;,".contains(letter));
        let is_tag = line.starts_with("</") && line.find('>') == Some(line.len() - 1);
        !is_rule && !is_end && !is_tag
    })
}

/// Normalizes text for comparison. Lowercases it, and strips Markdown, quotes, a label such as `answer:`, and a final period.
/// A number loses its thousands separators and an all-zero fraction.
fn normalize_text(text: &str) -> String {
    const AROUND: [(&str, &str); 14] = [
        ("`", "`"),
        ("*", "*"),
        ("_", "_"),
        ("$", "$"),
        ("\"", "\""),
        ("'", "'"),
        ("\u{201c}", "\u{201d}"),
        ("\\boxed{", "}"),
        ("\\(", "\\)"),
        ("\\[", "\\]"),
        ("final answer:", ""),
        ("answer:", ""),
        ("# ", ""),
        ("", "."),
    ];
    let words = content_lines(text).join(" ").to_lowercase();
    // An unpaired `**` is exponentiation.
    let words = if words.matches("**").count().is_multiple_of(2) {
        words.replace("**", "")
    } else {
        words
    };
    let words = words.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut text = words.as_str();
    loop {
        let heading = text.strip_prefix('#').filter(|rest| rest.starts_with('#'));
        let inner = AROUND
            .iter()
            .find_map(|(start, end)| text.strip_prefix(start)?.strip_suffix(end));
        match heading.or(inner).map(str::trim) {
            Some(inner) if !inner.is_empty() => text = inner,
            _ => break,
        }
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let mut groups = whole.trim_start_matches('-').split(',');
    let is_number = groups
        .next()
        .is_some_and(|first| !first.is_empty() && is_digits(first))
        && groups.all(|group| group.len() == 3 && is_digits(group))
        && is_digits(fraction);
    if !is_number {
        return text.to_owned();
    }
    // Retain trailing zeros in a non-zero fraction, because 3.10 may be a version.
    if fraction.bytes().all(|digit| digit == b'0') {
        whole.replace(',', "")
    } else {
        text.replace(',', "")
    }
}

fn normalize_value(value: &Value) -> Value {
    match value {
        Value::String(text) => normalize_text(text).into(),
        // `4.0` prints as `4`.
        Value::Number(number) if number.is_f64() => number.as_f64().unwrap_or_default().to_string().into(),
        Value::Number(number) => number.to_string().into(),
        Value::Array(items) => items.iter().map(normalize_value).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| (name.clone(), normalize_value(field)))
            .collect(),
        Value::Null | Value::Bool(_) => value.clone(),
    }
}

#[cfg(test)]
mod tests;
