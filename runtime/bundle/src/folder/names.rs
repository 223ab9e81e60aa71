//! Derives valid names for roles and bundles whose files have only display names, or none.

use anthill_contracts::id::is_name;

/// The fallback name for a bundle without a manifest, if none can be derived from its path.
pub(super) const DEFAULT_BUNDLE_NAME: &str = "agents";

/// The endings that mark a file as an agent.
const AGENT_ENDINGS: [&str; 2] = [".agent.md", ".chatmode.md"];

/// The names of the folders that hold agent files.
pub(super) const AGENT_FOLDER_NAMES: [&str; 3] = ["agents", "agent", "chatmodes"];

const NAME_BYTES_MAX: usize = 63;

/// Derives the name of a bundle without a manifest from the absolute path of its folder or its only file. The path of a
/// project and the path of its `.claude/agents` give the same name.
pub fn bundle_name(path: &str) -> String {
    let mut parts = path.rsplit('/');
    let last = parts.next().unwrap_or_default();
    let is_hidden = |part: &&str| part.starts_with('.');
    let is_inner = is_hidden(&last)
        || (AGENT_FOLDER_NAMES.contains(&last) && parts.clone().next().as_ref().is_some_and(is_hidden));
    let part = if is_inner {
        parts.find(|part| !is_hidden(part))
    } else {
        Some(stem(last))
    };
    part.and_then(slug)
        .unwrap_or_else(|| DEFAULT_BUNDLE_NAME.to_owned())
}

/// Returns the declared name if it is valid, and otherwise one derived from the file's name.
pub(super) fn role_name(declared: Option<&str>, stem: &str) -> String {
    let valid = declared.filter(|name| is_name(name)).map(str::to_owned);
    let derived = || slug(stem).or_else(|| slug(declared?));
    valid.or_else(derived).unwrap_or_else(|| "agent".to_owned())
}

/// Returns fallback names for a role whose name is taken, in this order: the file's stem, `FOLDER-NAME`, and then
/// `NAME-2`, `NAME-3` and so on.
pub(super) fn fallback_names<'a>(name: &'a str, path: &str) -> impl Iterator<Item = String> + 'a {
    let mut folders = path.rsplit('/').skip(1);
    let folder = folders.find(|folder| !AGENT_FOLDER_NAMES.contains(folder));
    let qualified = folder.and_then(|folder| slug(&format!("{folder}-{name}")));
    let short = &name[..name.len().min(NAME_BYTES_MAX - 5)];
    let numbered = (2..10_000).map(move |number| format!("{short}-{number}"));
    slug(stem(path)).into_iter().chain(qualified).chain(numbered)
}

/// Returns a file's name without its folders and its ending.
pub(super) fn stem(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or(path);
    let mut endings = AGENT_ENDINGS.into_iter().chain([".md"]);
    endings
        .find_map(|ending| name.strip_suffix(ending))
        .unwrap_or(name)
}

pub(super) fn has_agent_ending(path: &str) -> bool {
    AGENT_ENDINGS.iter().any(|ending| path.ends_with(ending))
}

/// Returns a valid name made of the ASCII letters and digits of a text, if it has any.
fn slug(text: &str) -> Option<String> {
    if is_name(text) {
        return Some(text.to_owned());
    }
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut name = words.join("-").to_ascii_lowercase();
    name.truncate(NAME_BYTES_MAX);
    Some(name).filter(|name| is_name(name))
}
