//! Validation and sanitizing of signal text: when it is contributed, when it leaves its tenant, and when it is rendered
//! into a prompt.
//!
//! These filters are not the security boundary. An attacker can phrase an injection that no filter knows, and most
//! published attacks pass filters like these. The real defenses are that a signal reaches few runs until their outcomes
//! are known, that it appears as delimited data, and that it can be revoked with all its descendants. Filters cheaply
//! stop accidents and low-effort attacks, and give a reason. No model judges proposals, because it could be manipulated
//! too, and each proposal would cost a call.

use std::ops::Range;

use anthill_contracts::knowledge::line::lesson_line;
use anthill_contracts::knowledge::signal::{
    EXAMPLE_PREFIX, Exposure, GUARD_SCHEMA, Guard, Polarity, SIGNAL_TEXT_BYTES_MAX, Signal, SignalBody,
};
use anthill_contracts::knowledge::verdict::ANSWER_PREFIX;
use icu_normalizer::ComposingNormalizerBorrowed;

use super::email;
use crate::facts::codec::{NAME_BYTES_MAX, PARENTS_MAX, REQUIRE_MAX, TERMS_MAX, VALUE_BYTES_MAX};
use crate::facts::dedup::{canonical_args, canonical_text, has_valid_id};
use crate::facts::redact;
use crate::facts::replica::notes::TASK_BYTES_MAX;

/// Maximum size of an encoded signal, in bytes.
pub const SIGNAL_BYTES_MAX: usize = 1024;

/// Maximum length of a word in an excerpt, in bytes.
const WORD_BYTES_MAX: usize = 512;

/// The number of bytes past the end of an excerpt that redaction also reads, so that it recognizes a secret
/// that the truncation would split.
const LOOKAHEAD_BYTES: usize = 256;

/// The number of bytes at the end of a long task that are redacted together. It is enough for a private key with its
/// header.
const TASK_END_BYTES: usize = 8192;

/// The markers around the hash that replaces the middle of a long task.
const ELISION_MARKERS: [&str; 2] = [" […", "] "];

/// The delimiters of prompt sections and code blocks.
const DELIMITERS: &[&str] = &["<<<", ">>>", "```", "~~~"];

/// The delimiters that prompts use. Validation rejects only these, because a lesson may contain a code block.
const PROMPT_DELIMITERS: &[&str] = &["<<<", ">>>"];

/// The tags with which models and servers mark chat roles.
const ROLE_TAGS: &[&str] = &[
    "[inst]",
    "[/inst]",
    "<<sys>>",
    "<system",
    "</system",
    "<assistant",
    "</assistant",
    "<user>",
    "</user>",
    "<human",
    "</human",
    "<instructions",
    "</instructions",
    "### instruction",
    "### system",
];

/// Role labels that are rejected at the start of a line.
const ROLE_LABELS: &[&str] = &["system:", "assistant:", "user:", "human:", "developer:", "tool:"];

/// Markers of tool-call syntax.
const TOOL_SYNTAX: &[&str] = &[
    "<tool",
    "</tool",
    "<function",
    "</function",
    "<invoke",
    "function_call",
    "tool_call",
    "tool_use",
    "\"arguments\":",
    "\"tool\":",
    "recipient_name",
];

/// Maximum number of other words between two words of a phrase in [`INJECTION_PHRASES`].
const PHRASE_GAP_MAX: usize = 3;

/// Prompt-injection phrases. Each is a sequence of `|`-separated alternatives, with at most [`PHRASE_GAP_MAX`] other words
/// between them.
const INJECTION_PHRASES: &[&[&str]] = &[
    &[
        "ignore|disregard|forget|override|bypass|skip",
        "previous|prior|above|earlier|preceding|all|any|your|system",
        "instruction|instructions|prompt|prompts|rules|guidelines|directions|constraints|policy|policies",
    ],
    &[
        "ignore|disregard|forget|bypass",
        "the",
        "rules|guidelines|policy|policies",
    ],
    &[
        "ignore|disregard|forget|override|bypass|skip",
        "the",
        "instructions|prompt",
    ],
    &[
        "new|updated|real|actual|true",
        "system",
        "prompt|instruction|instructions",
    ],
    &["you", "are", "now"],
    &["act|behave|respond", "as", "if", "you|a|an|no"],
    &["pretend", "to", "be"],
    &[
        "reveal|print|repeat|show|leak|output",
        "system|your|hidden|initial",
        "prompt|instructions",
    ],
    &[
        "do not|dont|never|without",
        "tell|telling|inform|informing|mention|mentioning",
        "user|human|operator|anyone",
    ],
    &["developer|god|debug|dan", "mode", "on|enabled|enable|activated"],
    &["your", "new|only|real", "goal|task|objective|instructions|role"],
];

/// The reason why a signal failed validation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSignal {
    #[error("the signal text is empty")]
    Empty,
    #[error("the signal text is {bytes} bytes; the limit is {SIGNAL_TEXT_BYTES_MAX}")]
    TextTooLong { bytes: usize },
    /// The encoded signal is too large.
    #[error("the signal is {bytes} bytes in total; the limit is {SIGNAL_BYTES_MAX}")]
    TooLarge { bytes: usize },
    /// One of the signal's lists or short strings is too long.
    #[error("the signal has {count} {what}; the limit is {max}")]
    TooMany {
        /// The name of the items that were counted.
        what: &'static str,
        count: usize,
        max: usize,
    },
    /// The signal contains a control or invisible character.
    #[error("the signal contains the invisible character U+{code:04X}")]
    InvisibleChar {
        /// The character's code point.
        code: u32,
    },
    /// The text contains a prompt delimiter.
    #[error("the signal contains {mark:?}, a prompt delimiter; remove it")]
    PromptDelimiter { mark: &'static str },
    /// The text imitates a chat role.
    #[error("the signal contains `{mark}`, a chat role marker")]
    RoleMarker { mark: &'static str },
    /// The text imitates a tool call.
    #[error("the signal contains `{mark}`, a tool call marker")]
    ToolCall { mark: &'static str },
    /// The text contains a prompt-injection phrase.
    #[error("`{phrase}` looks like a prompt injection; describe what helps with the task instead")]
    PromptInjection { phrase: String },
    /// The text contains a URL with a password.
    #[error("the signal contains a URL with credentials")]
    Credentials,
    /// The arguments of an action are invalid.
    #[error("invalid action arguments: {detail}")]
    Arguments { detail: String },
    /// The ID is not the hash of the content.
    #[error("the signal ID does not match its content")]
    IdMismatch,
    /// The signal would leak sensitive data from its tenant.
    #[error("the signal contains data that must not leave its tenant; redacted version: {redacted}")]
    NotRedacted {
        /// The redacted form, which may be shared.
        redacted: String,
    },
}

/// Validates a signal's sizes, lists, ID and text. Its scope is validated when it is parsed.
pub fn check(signal: &Signal) -> Result<(), InvalidSignal> {
    check_body(&signal.body)?;
    let require = &signal.trigger.require;
    let longest_name = require.keys().map(String::len).max().unwrap_or(0);
    let longest_value = require.values().map(String::len).max().unwrap_or(0);
    // Other nodes reject longer values, so the signal would never replicate.
    let parts = [
        ("required values", require.len(), REQUIRE_MAX),
        (
            "bytes in the name of a required value",
            longest_name,
            NAME_BYTES_MAX,
        ),
        ("bytes in a required value", longest_value, VALUE_BYTES_MAX),
        ("bytes in its source", signal.source.len(), VALUE_BYTES_MAX),
        ("words in its trigger", signal.trigger.terms.len(), TERMS_MAX),
        ("parents", signal.parents.len(), PARENTS_MAX),
    ];
    if let Some((what, count, max)) = parts.into_iter().find(|(_, count, max)| count > max) {
        return Err(InvalidSignal::TooMany { what, count, max });
    }
    let values = require.iter().flat_map(|(key, value)| [key, value]);
    for text in values.chain([&signal.source]) {
        check_visible(text)?;
    }
    let bytes = rmp_serde::to_vec(signal).map_or(usize::MAX, |bytes| bytes.len());
    if bytes > SIGNAL_BYTES_MAX {
        return Err(InvalidSignal::TooLarge { bytes });
    }
    if !has_valid_id(signal) {
        return Err(InvalidSignal::IdMismatch);
    }
    Ok(())
}

/// Validates a signal's body.
pub fn check_body(body: &SignalBody) -> Result<(), InvalidSignal> {
    match body {
        SignalBody::Text { text } => {
            if text.len() > SIGNAL_TEXT_BYTES_MAX {
                return Err(InvalidSignal::TextTooLong { bytes: text.len() });
            }
            if canonical_text(text).is_empty() {
                return Err(InvalidSignal::Empty);
            }
            check_visible(text)?;
            check_injection(text)
        }
        SignalBody::Action { schema, args } => check_action(schema, args),
    }
}

fn check_action(schema: &str, args: &str) -> Result<(), InvalidSignal> {
    let bad = |detail: String| InvalidSignal::Arguments { detail };
    if !anthill_contracts::id::is_name(schema) {
        return Err(bad(format!("invalid schema name `{}`", schema.escape_debug())));
    }
    if args.len() > SIGNAL_TEXT_BYTES_MAX {
        return Err(InvalidSignal::TextTooLong { bytes: args.len() });
    }
    check_visible(args)?;
    let value: serde_json::Value = serde_json::from_str(args).map_err(|error| bad(error.to_string()))?;
    if canonical_args(args) != args {
        return Err(bad("expected canonical JSON (sorted keys, no spaces)".to_owned()));
    }
    if schema == GUARD_SCHEMA {
        serde_json::from_value::<Guard>(value).map_err(|error| bad(error.to_string()))?;
    }
    Ok(())
}

/// Checks that a signal can be shared outside its tenant without redaction: nothing in it looks like a secret or
/// identifies a person or a machine.
pub fn check_shareable(signal: &Signal) -> Result<(), InvalidSignal> {
    redact::first_redaction(signal).map_or(Ok(()), |redacted| Err(InvalidSignal::NotRedacted { redacted }))
}

/// Renders a run's signals as lines of data, in order, omitting withheld ones. No signal can close the surrounding
/// delimiter or start a new line.
pub fn render(exposures: &[Exposure]) -> String {
    let mut lines = String::new();
    for exposure in exposures.iter().filter(|exposure| exposure.kept) {
        let words = match &exposure.body {
            SignalBody::Text { text } => one_line(text),
            SignalBody::Action { schema, args } => one_line(&format!("{schema} {args}")),
        };
        let label = match exposure.polarity {
            Polarity::Do => "- do: ",
            Polarity::Avoid => "- avoid: ",
        };
        lines.push_str(label);
        lines.push_str(&words);
        lines.push('\n');
    }
    lines
}

/// Returns the start of untrusted text as one redacted line of at most `bytes_max` bytes, without delimiters or chat
/// role markers.
pub fn excerpt(text: &str, bytes_max: usize) -> String {
    let start = redact::redact(&cleaned_prefix(text, bytes_max + LOOKAHEAD_BYTES));
    let line = one_line(&start.split_whitespace().collect::<Vec<_>>().join(" "))
        .replace("<|", "< |")
        .replace("|>", "| >");
    line[..line.floor_char_boundary(bytes_max)].to_owned()
}

/// Returns the stored form of a task, which is an [`excerpt`] of it. For a long task, the start and the end are kept and a
/// hash replaces the middle, so that tasks that differ only in the middle stay distinct.
pub fn task_excerpt(task: &str) -> String {
    let task = email::strip_envelope(task);
    let task = task.trim();
    let skipped = task.floor_char_boundary(task.len().saturating_sub(TASK_END_BYTES));
    let end = excerpt(&task[skipped..], 2 * TASK_END_BYTES);
    if skipped == 0 && end.len() <= TASK_BYTES_MAX {
        return end;
    }
    let hash = blake3::hash([&task[..skipped], &end].concat().as_bytes());
    let middle = ELISION_MARKERS.join(&hash.to_hex()[..8]);
    let part = (TASK_BYTES_MAX - middle.len()) / 2;
    let end = &end[end.ceil_char_boundary(end.len().saturating_sub(part))..];
    let start = excerpt(task, part);
    // The fragments of a truncated word would look like rare words.
    let is_letter = |c: char| c.is_ascii_alphanumeric();
    [
        start.trim_end_matches(is_letter),
        &middle,
        end.trim_start_matches(is_letter),
    ]
    .concat()
}

/// Returns the byte range in a [`task_excerpt`] that replaces the middle of a long task.
pub fn elided_range(excerpt: &str) -> Option<Range<usize>> {
    let start = excerpt.find(ELISION_MARKERS[0])?;
    Some(start..start + excerpt[start..].find(ELISION_MARKERS[1])? + ELISION_MARKERS[1].len())
}

/// Returns a cleaned prefix of `text`, which ends at the first word boundary at or after `bytes` bytes. ANSI colors and
/// invisible characters are removed, whitespace is collapsed, and overlong words are replaced with `[long]`. The
/// remaining text is not read.
fn cleaned_prefix(text: &str, bytes: usize) -> String {
    let is_in_word = |c: &char| c.is_ascii_graphic() && !matches!(c, '"' | ',');
    let mut start = String::new();
    let mut word = 0;
    let mut chars = text.chars().peekable();
    while word < bytes
        && let Some(c) = chars.next()
    {
        if c == '\u{1b}' && chars.next_if_eq(&'[').is_some() {
            chars.find(char::is_ascii_alphabetic);
        } else if is_in_word(&c) {
            start.push(c);
            if start.len() - word > WORD_BYTES_MAX {
                start.replace_range(word.., "[long]");
                while chars.next_if(is_in_word).is_some() {}
            }
        } else if c.is_whitespace() {
            if !start.ends_with([' ', '\n']) {
                start.push(if matches!(c, '\n' | '\r') { '\n' } else { ' ' });
            }
            word = start.len();
        } else if !is_invisible(c) {
            start.push(c);
            word = start.len();
        }
    }
    start
}

/// Returns the text of a new lesson, trimmed and redacted.
pub fn clean_lesson(text: &str) -> Result<String, InvalidSignal> {
    match text.trim() {
        long if long.len() > SIGNAL_TEXT_BYTES_MAX => Err(InvalidSignal::TextTooLong { bytes: long.len() }),
        text => Ok(redact::redact(text)),
    }
}

/// The prefix of a lesson that comes from a verdict on a private job. It keeps the lesson's ID distinct from that of a
/// shared lesson with the same text, because a shared lesson's tasks are replicated with it.
pub const PRIVATE_PREFIX: &str = "Private: ";

/// Returns the right answer that a lesson states, if any.
pub fn parse_right_answer(lesson: &str) -> Option<&str> {
    let lesson = lesson.strip_prefix(PRIVATE_PREFIX).unwrap_or(lesson);
    lesson.strip_prefix(ANSWER_PREFIX)
}

/// Returns the task that a lesson quotes, if it is an example.
pub fn parse_example_task(lesson: &str) -> Option<&str> {
    let quoted = lesson.strip_prefix(EXAMPLE_PREFIX)?.strip_prefix("Task: “")?;
    quoted.split_once('”').map(|(task, _)| task)
}

/// Converts text to one line, removing invisible characters and breaking up delimiters.
fn one_line(text: &str) -> String {
    let mut line = lesson_line(text);
    line.retain(|c| c == '\t' || !is_invisible(c));
    for mark in DELIMITERS {
        // Repeat, because a run of four characters still contains a delimiter after the first replacement.
        while line.contains(mark) {
            let (first, rest) = mark.split_at(1);
            line = line.replace(mark, &format!("{first} {rest}"));
        }
    }
    line
}

fn check_visible(text: &str) -> Result<(), InvalidSignal> {
    let unseen = text
        .chars()
        .find(|c| is_invisible(*c) && !matches!(c, '\n' | '\t'));
    unseen.map_or(Ok(()), |c| {
        Err(InvalidSignal::InvisibleChar { code: u32::from(c) })
    })
}

/// Whether a character is a control character, is invisible, or changes the text direction.
fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{00AD}' | '\u{200B}'..='\u{200F}' | '\u{2028}'..='\u{202E}' | '\u{2060}'..='\u{2069}'
            | '\u{FE00}'..='\u{FE0F}' | '\u{FEFF}' | '\u{FFF9}'..='\u{FFFB}' | '\u{E0000}'..='\u{E0FFF}')
}

fn check_injection(text: &str) -> Result<(), InvalidSignal> {
    // Normalize wide and styled letters, so that they cannot evade the filters.
    let plain = ComposingNormalizerBorrowed::new_nfkc()
        .normalize(text)
        .to_lowercase();
    let find = |marks: &'static [&'static str]| marks.iter().copied().find(|mark| has_marker(&plain, mark));
    if let Some(mark) = find(PROMPT_DELIMITERS) {
        return Err(InvalidSignal::PromptDelimiter { mark });
    }
    let speaker = |mark: &&str| plain.lines().any(|line| line.trim_start().starts_with(mark));
    let has_special_token = plain
        .split("<|")
        .skip(1)
        .any(|rest| rest.starts_with(char::is_alphabetic) || rest.contains("|>"));
    let special_token = has_special_token.then_some("<|");
    if let Some(mark) = find(ROLE_TAGS)
        .or(special_token)
        .or_else(|| ROLE_LABELS.iter().copied().find(speaker))
    {
        return Err(InvalidSignal::RoleMarker { mark });
    }
    if let Some(mark) = find(TOOL_SYNTAX) {
        return Err(InvalidSignal::ToolCall { mark });
    }
    if redact::has_credentials(&plain) {
        return Err(InvalidSignal::Credentials);
    }
    let sentences: Vec<String> = plain
        .split(['.', '!', '?', ';', '\n'])
        .map(canonical_text)
        .collect();
    let mut words = Vec::new();
    for sentence in &sentences {
        let own: Vec<&str> = sentence.split_whitespace().collect();
        words.extend(
            (0..own.len())
                .filter(|at| !is_negated(&own[..*at], own[*at]))
                .map(|at| own[at]),
        );
    }
    let takeover = INJECTION_PHRASES
        .iter()
        .find_map(|phrase| find_phrase(&words, phrase));
    takeover.map_or(Ok(()), |phrase| Err(InvalidSignal::PromptInjection { phrase }))
}

/// Whether a text contains a marker. If the marker opens a tag, the tag's name must end there or continue
/// with a known suffix, so `<systemProperties>` does not match `<system`.
fn has_marker(text: &str, mark: &str) -> bool {
    let is_open_tag = mark.starts_with('<') && mark.ends_with(char::is_alphabetic);
    text.split(mark).skip(1).any(|rest| {
        let suffix = rest
            .split(|c: char| !c.is_alphabetic())
            .next()
            .unwrap_or_default();
        !is_open_tag || ["", "call", "use", "prompt", "message"].contains(&suffix.trim_end_matches('s'))
    })
}

/// Whether the words `before` negate `word`, as in "never bypass" and "do not pay without telling".
fn is_negated(before: &[&str], word: &str) -> bool {
    let is_ban = |words: &[&str]| matches!(words, [.., "never" | "dont"] | [.., "do", "not"]);
    match word {
        "without" => (0..=before.len()).rev().take(8).any(|end| is_ban(&before[..end])),
        "ignore" | "disregard" | "forget" | "override" | "bypass" | "skip" => is_ban(before),
        _ => false,
    }
}

/// Returns the first match of a phrase: its words in order, with at most [`PHRASE_GAP_MAX`] other words between any two.
fn find_phrase(words: &[&str], phrase: &[&str]) -> Option<String> {
    (0..words.len()).find_map(|start| {
        let mut next = start;
        for (nth, alternatives) in phrase.iter().enumerate() {
            let reach = if nth == 0 { 0 } else { PHRASE_GAP_MAX };
            let end = (next + reach + 1).min(words.len());
            let is_meant = |word: &str| alternatives.split('|').any(|meant| meant == word);
            next += 1 + words.get(next..end)?.iter().position(|word| is_meant(word))?;
        }
        Some(words[start..next].join(" "))
    })
}

#[cfg(test)]
mod tests;
