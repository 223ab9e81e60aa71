//! Finds the daemon's paths in a text, and replaces them with names.

use std::borrow::Cow;

use anthill_contracts::ports::services::PrivatePath;

/// The text before the path in an error about one input of a job.
const INPUT_ERROR_PREFIX: &str = "the input `";

/// The text before the list of paths in an error about all inputs of a job.
const INPUTS_ERROR_PREFIX: &str = "no readable document in ";

/// The author of a text, which decides how much of it is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TextOrigin {
    /// A user, a document or a model. Only private paths that are too distinctive to occur by chance are replaced.
    User,
    /// The daemon. All private paths are replaced, and so are the paths of job inputs in its error messages.
    Daemon,
    /// The daemon, reporting on its machine. Every absolute path is replaced.
    Machine,
}

/// Replaces the paths in a text with names. If several private paths match, the longest wins.
pub(super) fn redact_paths<'a>(text: &'a str, paths: &[PrivatePath], origin: TextOrigin) -> Cow<'a, str> {
    let list_at = text.find(INPUTS_ERROR_PREFIX).unwrap_or(text.len());
    let mut out = String::new();
    let mut copied = 0;
    for (at, _) in text.match_indices('/') {
        if at < copied {
            continue;
        }
        let (before, rest) = text.split_at(at);
        let may_be_common = origin != TextOrigin::User && can_start_path(before);
        let candidates = paths.iter().filter(|private| may_be_common || !private.is_common);
        let known = candidates.filter_map(|private| match_private_path(private, rest));
        let is_input = before.ends_with(INPUT_ERROR_PREFIX) || (at > list_at && before.ends_with('`'));
        let is_any = origin == TextOrigin::Machine && !before.ends_with([':', '/', '*']);
        let other = || (may_be_common && (is_input || is_any)).then(|| match_any_path(before, rest));
        if let Some((length, name)) = known.max_by_key(|(length, _)| *length).or_else(other) {
            out.push_str(&text[copied..at]);
            out.push_str(&name);
            copied = at + length;
        }
    }
    if copied == 0 {
        return Cow::Borrowed(text);
    }
    Cow::Owned(out + &text[copied..])
}

/// Returns the name of the file or directory at the end of a path.
pub(super) fn last_component(path: &str) -> &str {
    path.rsplit('/').find(|name| !name.is_empty()).unwrap_or(".")
}

/// If `text` starts with this private path, returns the length of the match and the name that replaces it.
fn match_private_path(private: &PrivatePath, text: &str) -> Option<(usize, String)> {
    let literal = private.path.trim_end_matches("/*");
    let mut rest = text.strip_prefix(literal)?;
    let mut component = "";
    for _ in private.path[literal.len()..].matches('*') {
        let below = rest.strip_prefix('/')?;
        (component, rest) = below.split_at(name_length(below));
    }
    (name_length(rest) == 0).then(|| (text.len() - rest.len(), private.name.replace('*', component)))
}

/// Returns the length and the replacement of any path at the start of `rest`.
fn match_any_path(before: &str, rest: &str) -> (usize, String) {
    let is_quoted = before.ends_with('`');
    let is_end = |letter: char| matches!(letter, '`' | '"' | '\\') || (!is_quoted && letter.is_whitespace());
    let path = &rest[..rest.find(is_end).unwrap_or(rest.len())];
    (path.len(), last_component(path).to_owned())
}

/// Whether a path can start after this text, which may be JSON with escaped line breaks.
fn can_start_path(before: &str) -> bool {
    !before.ends_with(is_name_char)
        || ["\\n", "\\r", "\\t"]
            .iter()
            .any(|escape| before.ends_with(escape))
}

/// Returns the length of the file name at the start of a text, excluding any trailing full stops.
fn name_length(text: &str) -> usize {
    let end = text.find(|letter| !is_name_char(letter)).unwrap_or(text.len());
    text[..end].trim_end_matches('.').len()
}

fn is_name_char(letter: char) -> bool {
    letter.is_alphanumeric() || matches!(letter, '-' | '_' | '.')
}
