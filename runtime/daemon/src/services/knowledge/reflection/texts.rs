//! Text handling for reflection: excerpts for the prompt, and parsing of the lesson in the model's answer.

use anthill_contracts::knowledge::signal::Polarity;
use anthill_signals::choice::sanitize;

/// How many bytes of a long text a prompt includes from its start, from the errors in its middle, and from its end.
const START_BYTES: usize = 2000;
const ERRORS_BYTES: usize = 2000;
const END_BYTES: usize = 4000;

const ERROR_LINE_BYTES: usize = 300;

/// Returns the part of a caller's text that may go into a prompt, with secrets masked.
pub(super) fn excerpt(text: &str) -> String {
    let whole = START_BYTES + ERRORS_BYTES + END_BYTES;
    if text.len() <= whole {
        return sanitize::excerpt(text, whole);
    }
    // Mask before truncating, because a truncated secret might no longer match the rules.
    let line = sanitize::excerpt(text, 2 * text.len());
    let start = line.floor_char_boundary(START_BYTES);
    let end = line
        .ceil_char_boundary(line.len().saturating_sub(END_BYTES))
        .max(start);
    let middle = &line[start..end];
    let mut parts = vec![&line[..start]];
    let mut covered = 0;
    for (at, _) in middle.to_ascii_lowercase().match_indices("error") {
        if at >= covered && parts.len() <= ERRORS_BYTES / ERROR_LINE_BYTES {
            let from = middle.floor_char_boundary(at.saturating_sub(ERROR_LINE_BYTES / 3));
            covered = middle.floor_char_boundary(from + ERROR_LINE_BYTES);
            parts.push(&middle[from..covered]);
        }
    }
    parts.push(&line[end..]);
    parts.join(" […] ")
}

/// Splits a leading `replace N:` off an answer. Returns the zero-based position of the lesson that it names, and the
/// rest.
pub(super) fn split_replacement(answer: &str) -> (Option<usize>, &str) {
    let split = answer.split_once(':').and_then(|(label, rest)| {
        let label = label.trim().to_lowercase();
        let number: usize = label.strip_prefix("replace")?.trim().parse().ok()?;
        Some((number.checked_sub(1), rest))
    });
    split.unwrap_or((None, answer))
}

/// Parses the lesson in a model's answer: the first line, plus any code block or paragraph that the line
/// introduces. Returns `None` if the answer is `none` or has no lesson.
pub(super) fn parse_lesson(answer: &str) -> Option<(Polarity, String)> {
    let (first, rest) = answer.trim().split_once('\n').unwrap_or((answer.trim(), ""));
    let line = first.trim().trim_start_matches("- ");
    let rest = rest.trim();
    let lower = line.to_lowercase();
    if lower.ends_with("lesson:") {
        return parse_lesson(rest);
    }
    let (polarity, text) = match line.split_once(':') {
        Some((_, text)) if lower.starts_with("avoid:") => (Polarity::Avoid, text.trim()),
        Some((label, text)) if ["do", "lesson", "rule"].contains(&&*label.to_lowercase()) => {
            (Polarity::Do, text.trim())
        }
        _ => (Polarity::Do, line),
    };
    let continuation = match rest.strip_prefix("```").and_then(|code| code.find("```")) {
        Some(end) => &rest[..end + "``````".len()],
        None if line.ends_with(':') => rest.split("\n\n").next().unwrap_or_default(),
        None => "",
    };
    let lesson = format!("{text}\n{continuation}").trim().to_owned();
    let is_none =
        lesson.is_empty() || lesson.ends_with(':') || text.trim_end_matches('.').eq_ignore_ascii_case("none");
    (!is_none).then_some((polarity, lesson))
}

#[cfg(test)]
mod tests;
