//! Finds the tools, programs, contracts and plans ("parts") of standalone roles. Roles are standalone if they come with
//! neither a manifest nor a `roles/` directory.
//!
//! Such roles can be in any project, where directories with these names may contain unrelated files. A file is
//! therefore loaded only if a role refers to it, or if it looks like a part and is in a directory of roles.

use std::path::Path;

use anthill_bundle::folder::{
    AGENT_FOLDERS, Files, Layout, POLICY, PROGRAMS, ROLES, TOOLS, defines_function, is_ignored,
};
use anthill_contracts::fault::UserError;
use anthill_contracts::job::wait::ARTIFACT_CHANGES;
use anthill_contracts::text_file;
use serde_json::Value;

use super::{BundleListing, FILES_MAX, ListingDepth, invalid, read_file};

/// The location of the roles within a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RoleSource {
    /// The roles are the directory's own Markdown files.
    Directory,
    /// The roles are a single file, or the agents of the project's coding assistants.
    Selected,
}

impl RoleSource {
    pub(super) fn from_layout(layout: Layout) -> Self {
        if layout.is_project() {
            Self::Selected
        } else {
            Self::Directory
        }
    }
}

/// Whether an archive entry must be read before [`select`] can decide whether to include it.
pub(in crate::bundles) fn is_candidate(layout: Layout, path: &str) -> bool {
    let Some((folder, rest)) = path.split_once('/').filter(|_| !layout.has_parts()) else {
        return false;
    };
    let is_definition = [TOOLS, "contracts", "plans"].contains(&folder) && !rest.contains('/');
    (is_definition || folder == PROGRAMS && !layout.is_project()) && !rest.split('/').any(is_ignored)
}

/// Removes the candidates that do not belong to the roles of an archive.
pub(in crate::bundles) fn select(layout: Layout, files: &mut Files) {
    let mut candidates: Vec<_> = files.extract_if(.., |path, _| !layout.contains(path)).collect();
    while let Some(position) = candidates
        .iter()
        .position(|(name, bytes)| is_part(name, Some(bytes), RoleSource::from_layout(layout), files))
    {
        files.extend([candidates.swap_remove(position)]);
    }
    if needs_programs(files) {
        files.extend(
            candidates
                .into_iter()
                .filter(|(name, _)| name.starts_with(PROGRAMS)),
        );
    }
}

fn needs_programs(files: &Files) -> bool {
    files.iter().any(|(path, bytes)| {
        defines_function(path, bytes) || reference_lines(path, bytes).contains("programs/")
    })
}

/// Adds to `files` the parts (tools, programs, contracts and plans) in `directory` that belong to the roles in `files`.
pub(super) fn add(directory: &Path, roles: RoleSource, files: &mut Files) -> Result<(), UserError> {
    let mut listing = BundleListing::new(directory)?;
    for name in [TOOLS, "contracts", "plans"] {
        listing.add(name, ListingDepth::Files)?;
    }
    let mut candidates = Vec::from_iter(std::mem::take(&mut listing.found));
    let before = files.len();
    // Repeat until nothing is added: a plan may refer to a tool, and a tool to a contract or another tool.
    while let Some(position) = candidates.iter().position(|(name, file)| {
        let bytes = file.as_ref().ok().and_then(|file| read_file(file).ok());
        !files.contains_key(name) && is_part(name, bytes.as_deref(), roles, files)
    }) {
        listing.found.extend([candidates.swap_remove(position)]);
        read_found(&mut listing, files)?;
    }
    if needs_programs(files) {
        listing.add(PROGRAMS, ListingDepth::Tree)?;
    }
    // Never load a tool without the policy that restricts it. A policy whose `default` is `allow` belongs to a node,
    // not to a bundle.
    let policy = std::fs::read_to_string(directory.join(POLICY)).unwrap_or_default();
    let is_of_node = policy
        .lines()
        .any(|line| line.starts_with("default") && line.contains("allow"));
    if files.len() > before && !is_of_node && !files.contains_key(POLICY) {
        listing.add(POLICY, ListingDepth::Files)?;
    }
    read_found(&mut listing, files)
}

/// If `folder` is a directory of roles, such as `roles` or `.claude/agents`, adds the parts from the enclosing project.
pub(super) fn add_from_parent(folder: &Path, files: &mut Files) -> Result<(), UserError> {
    let name = AGENT_FOLDERS
        .into_iter()
        .chain([ROLES, "agents"])
        .find(|name| folder.ends_with(name));
    match name.and_then(|name| folder.ancestors().nth(name.split('/').count())) {
        Some(above) => add(above, RoleSource::Selected, files),
        None => Ok(()),
    }
}

fn read_found(listing: &mut BundleListing<'_>, files: &mut Files) -> Result<(), UserError> {
    if files.len() + listing.found.len() > FILES_MAX {
        return Err(invalid(
            listing.given_path,
            &format!("the bundle has more than {FILES_MAX} files"),
        ));
    }
    for (name, file) in std::mem::take(&mut listing.found) {
        let bytes = read_file(&file?).map_err(|error| invalid(&listing.given_path.join(&name), &error))?;
        files.insert(name, bytes);
    }
    Ok(())
}

/// Whether a file belongs to the roles. `bytes` is `None` if it cannot be read.
fn is_part(name: &str, bytes: Option<&[u8]>, roles: RoleSource, files: &Files) -> bool {
    let Some((stem, ending)) = name.split_once('/').and_then(|(_, file)| file.rsplit_once('.')) else {
        return false;
    };
    let is_readable = bytes.is_some();
    let bytes = bytes.unwrap_or_default();
    let text =
        text_file::decode(bytes.to_vec()).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned());
    let is_own = roles == RoleSource::Directory;
    let is_named = || {
        let is_separator = |character: char| !character.is_alphanumeric() && !"_-".contains(character);
        files.iter().any(|(path, bytes)| {
            reference_lines(path, bytes)
                .split(is_separator)
                .any(|word| word == stem)
        })
    };
    // A role that changes artifacts uses their contracts without naming them.
    let has_artifacts = || {
        files.iter().any(|(path, bytes)| {
            let references = reference_lines(path, bytes);
            let mut words =
                references.split(|character: char| !character.is_alphanumeric() && character != '_');
            words.any(|word| word == "proposes" || ARTIFACT_CHANGES.contains(&word))
        })
    };
    match (name.split('/').next(), ending) {
        (Some(TOOLS), "toml") => is_own && text.contains("effect") || is_named(),
        (Some(TOOLS), "py") => is_own && text.contains("anthill:") || is_named(),
        (Some("contracts"), "json") => {
            (is_own || stem == "params" || has_artifacts()) && is_readable && is_schema(&text) || is_named()
        }
        (Some("plans"), "toml") => is_own && text.contains("nodes") && text.contains("kind"),
        _ => false,
    }
}

/// Whether a text looks like a JSON Schema. A malformed one counts, so that it is reported instead of
/// skipped.
fn is_schema(text: &str) -> bool {
    const KEYWORDS: &str = "$schema $id $ref $defs $comment definitions title description default examples type properties required \
        additionalProperties patternProperties items enum const format pattern allOf anyOf oneOf not";
    let is_keyword = |key: &str| KEYWORDS.split(' ').any(|keyword| keyword == key);
    match serde_json::from_str::<Value>(text) {
        Ok(Value::Object(schema)) => {
            let has = |key, part| {
                schema
                    .get(key)
                    .and_then(Value::as_str)
                    .is_some_and(|value| value.contains(part))
            };
            has("$schema", "json-schema.org")
                || has("type", "object")
                || has("type", "array")
                || schema.get("properties").is_some_and(Value::is_object)
                || schema.keys().all(|key| is_keyword(key))
        }
        Ok(_) => false,
        Err(_) => text.split('"').nth(1).is_none_or(is_keyword),
    }
}

/// Returns the lines of a file that may refer to a tool, program, contract or plan. In a role file, these are the `tools`
/// and `anthill` keys of the front matter.
fn reference_lines(path: &str, bytes: &[u8]) -> String {
    let text = text_file::decode(bytes.to_vec()).unwrap_or_default();
    let lines: Vec<&str> = match path.rsplit('.').next() {
        Some("md") => {
            let mut is_kept = false;
            let head = text.split("\n---").next().unwrap_or_default().lines();
            let kept = head.filter(|line| {
                if !line.is_empty() && !line.starts_with([' ', '\t', '-', '#']) {
                    is_kept = ["tools", "anthill", "{"].iter().any(|key| line.starts_with(key));
                }
                is_kept
            });
            kept.collect()
        }
        Some("py") => text.lines().filter(|line| line.contains("anthill:")).collect(),
        Some("toml") => text
            .lines()
            .filter(|line| !line.starts_with("description"))
            .collect(),
        _ => Vec::new(),
    };
    lines.join("\n")
}
