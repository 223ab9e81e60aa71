//! Merges: what comes of a proposal to an artifact that others have changed since the version that it is based on.
//!
//! JSON is merged field by field, and text line by line, also where it stands in a field. What both sides have changed
//! in the same place is a conflict, which is told and never guessed. The choice rejected was to merge JSON as text: a
//! script in a field is one line to it, and two fields that stand side by side would be a conflict.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::artifact::{ArtifactVersion, body_of};
use anthill_contracts::job::bundle::TEXT;
use serde_json::{Map, Value};
use similar::TextMerge;

/// Most versions that may have followed the one that a proposal is based on.
pub(crate) const VERSIONS_BEHIND_MAX: usize = 100;

/// What comes of a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Merge {
    /// The artifact with the change in it.
    Merged(Vec<u8>),
    /// Others have changed the same place; this says which.
    Conflict(String),
    /// What it is based on does not count any more; this says why.
    Stale(String),
}

/// Three bodies of one artifact.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bodies<'a> {
    /// What the proposal is based on.
    pub(crate) base: &'a [u8],
    /// The newest version.
    pub(crate) newest: &'a [u8],
    /// The proposal.
    pub(crate) proposed: &'a [u8],
}

/// Merges a proposal that is based on this version with all that `history`, the artifact's versions from the first on,
/// has changed since.
pub(crate) fn merge(
    history: &[Arc<ArtifactVersion>],
    base: Digest,
    contract: &str,
    bodies: Bodies<'_>,
) -> Merge {
    match versions_behind(history, base) {
        None => return Merge::Stale("its owner has since rewritten the artifact".to_owned()),
        Some(behind) if behind > VERSIONS_BEHIND_MAX => {
            return Merge::Stale(format!(
                "it is {behind} versions behind; at most {VERSIONS_BEHIND_MAX} are allowed"
            ));
        }
        Some(_) => {}
    }
    let Bodies {
        base,
        newest,
        proposed,
    } = bodies;
    if base == newest {
        return Merge::Merged(proposed.to_vec());
    }
    let values = [base, newest, proposed].map(serde_json::from_slice::<Value>);
    let merged = match values {
        [Ok(base), Ok(newest), Ok(proposed)] if contract != TEXT => {
            merge_values(Some(&base), [Some(&newest), Some(&proposed)], "").map(|value| body_of(&value))
        }
        _ => {
            let [base, newest, proposed] = [base, newest, proposed].map(String::from_utf8_lossy);
            merge_lines(&base, [&newest, &proposed], "").map(String::into_bytes)
        }
    };
    merged.map_or_else(Merge::Conflict, Merge::Merged)
}

/// How many versions have followed this one; nothing where the owner has written the artifact anew since, or has never
/// had such a version.
fn versions_behind(history: &[Arc<ArtifactVersion>], base: Digest) -> Option<usize> {
    let own = history.iter().rposition(|version| version.change.is_none());
    let present = &history[own.unwrap_or(0)..];
    if let Some(place) = present.iter().rposition(|version| version.body == base) {
        return Some(present.len() - place - 1);
    }
    // Work that the owner has taken from an earlier job is no version; the first change to it says what it was.
    let first = present.first().and_then(|version| version.change.as_ref());
    let is_first = first.is_none_or(|change| change.base == base);
    (own.is_none() && is_first).then_some(present.len())
}

/// Merges one value, which may be missing on any side. `at` is its JSON pointer.
fn merge_values(base: Option<&Value>, sides: [Option<&Value>; 2], at: &str) -> Result<Option<Value>, String> {
    let [newest, proposed] = sides;
    if newest == proposed || proposed == base {
        return Ok(newest.cloned());
    }
    if newest == base {
        return Ok(proposed.cloned());
    }
    match (base, newest, proposed) {
        (_, Some(Value::Object(newest)), Some(Value::Object(proposed))) => {
            let added = proposed.keys().filter(|name| !newest.contains_key(*name));
            let mut fields = Map::new();
            for name in newest.keys().chain(added) {
                let before = base.and_then(|base| base.get(name));
                let sides = [newest.get(name), proposed.get(name)];
                let field = merge_values(before, sides, &format!("{at}/{name}"))?;
                fields.extend(field.map(|field| (name.clone(), field)));
            }
            Ok(Some(Value::Object(fields)))
        }
        (Some(Value::String(base)), Some(Value::String(newest)), Some(Value::String(proposed))) => {
            merge_lines(base, [newest, proposed], at).map(|text| Some(Value::String(text)))
        }
        _ if at.is_empty() => Err("as a whole".to_owned()),
        _ => Err(format!("at `{at}`")),
    }
}

fn merge_lines(base: &str, [newest, proposed]: [&str; 2], at: &str) -> Result<String, String> {
    let merge = TextMerge::from_lines(base, newest, proposed);
    let Some(conflict) = merge.conflicts().next() else {
        return Ok(merge.to_string());
    };
    let line = conflict.ours_range().start + 1;
    Err(match at {
        "" => format!("in line {line}"),
        at => format!("in line {line} of `{at}`"),
    })
}

#[cfg(test)]
mod tests;
