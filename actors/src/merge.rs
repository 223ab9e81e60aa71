//! Three-way merge of a proposed change into an artifact that has changed since the proposal's base version.
//!
//! JSON objects are merged by field, lists by entry, and text by line, including text inside a field. Additions at the
//! same position are all retained. Any other changes at the same position conflict. JSON is not merged as text, because
//! a script in a field would be a single line, and changes to adjacent fields would conflict.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::artifact::{ArtifactVersion, encode_body};
use anthill_contracts::job::bundle::TEXT;
use anthill_contracts::ports::tool::canonical_json;
use anthill_text::long_integer;
use serde_json::{Map, Value};
use similar::{DiffableStr as _, MergeResolution, TextMerge};

/// Maximum number of versions by which a proposal's base may be behind the newest.
pub(crate) const VERSIONS_BEHIND_MAX: usize = 100;

/// The result of merging a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MergeOutcome {
    /// The artifact with the change applied.
    Merged(Vec<u8>),
    /// Another change conflicts with this one, at the location described.
    Conflict(String),
    /// The proposal's base is no longer usable, for the reason given.
    Stale(String),
}

/// The three versions of an artifact that a merge needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MergeInputs<'a> {
    /// The version that the proposal is based on.
    pub(crate) base: &'a [u8],
    pub(crate) newest: &'a [u8],
    pub(crate) proposed: &'a [u8],
}

/// Merges a proposal that was made against the version `base` with all later changes to the artifact. `history` holds all
/// versions of the artifact, oldest first.
pub(crate) fn merge(
    history: &[Arc<ArtifactVersion>],
    base: Digest,
    contract: &str,
    inputs: MergeInputs<'_>,
) -> MergeOutcome {
    match versions_behind(history, base) {
        None => return MergeOutcome::Stale("its owner has since rewritten the artifact".to_owned()),
        Some(behind) if behind > VERSIONS_BEHIND_MAX => {
            return MergeOutcome::Stale(format!(
                "it is {behind} versions behind; at most {VERSIONS_BEHIND_MAX} are allowed"
            ));
        }
        Some(_) => {}
    }
    let MergeInputs {
        base,
        newest,
        proposed,
    } = inputs;
    if base == newest {
        return MergeOutcome::Merged(proposed.to_vec());
    }
    let values = [base, newest, proposed].map(long_integer::parse);
    let texts = match &values {
        [Ok(base), Ok(newest), Ok(proposed)] => {
            [base, newest, proposed].map(|value| format!("{value:#}").replace("\\n", "\n"))
        }
        _ => [base, newest, proposed].map(|body| String::from_utf8_lossy(body).into_owned()),
    };
    let total = anthill_text::totals::changed_by_both(&texts[0], [&texts[1], &texts[2]]);
    let merged = match values {
        [Ok(base), Ok(newest), Ok(proposed)] if contract != TEXT => {
            let is_tally = |at: &[&Value; 3]| at[1].is_number() && at[1] == at[2];
            let is_list = |at: &[&Value; 3]| (at[1].is_array() || at[1].is_string()) && at[1] != at[2];
            let fields = changed_by_both([&base, &newest, &proposed]);
            if fields.iter().any(is_tally) && fields.iter().any(is_list) {
                return MergeOutcome::Conflict(
                    "to a list or text, and to a number that may count its entries".to_owned(),
                );
            }
            merge_values(Some(&base), [Some(&newest), Some(&proposed)], "").map(|value| encode_body(&value))
        }
        _ => {
            let [base, newest, proposed] = [base, newest, proposed].map(String::from_utf8_lossy);
            merge_lines(&base, [&newest, &proposed], "").map(String::into_bytes)
        }
    };
    match (merged, total) {
        (Ok(_), Some(line)) => MergeOutcome::Conflict(format!("in `{line:.80}`, which may be a total")),
        (merged, _) => merged.map_or_else(MergeOutcome::Conflict, MergeOutcome::Merged),
    }
}

/// Returns the number of versions after `base`. Returns `None` if `base` was never a version of the artifact, or if the task
/// that owns the artifact has since rewritten it.
fn versions_behind(history: &[Arc<ArtifactVersion>], base: Digest) -> Option<usize> {
    let own = history.iter().rposition(|version| version.change.is_none());
    let present = &history[own.unwrap_or(0)..];
    if let Some(place) = present.iter().rposition(|version| version.body == base) {
        return Some(present.len() - place - 1);
    }
    // An artifact reused from an earlier job has no version of its own, but the first change to it records
    // its digest as the base.
    let first = present.first().and_then(|version| version.change.as_ref());
    let is_first = first.is_none_or(|change| change.base == base);
    (own.is_none() && is_first).then_some(present.len())
}

/// Returns `[base, newest, proposed]` for each field that both the newest version and the proposal have changed.
fn changed_by_both(values: [&Value; 3]) -> Vec<[&Value; 3]> {
    match values {
        [base, newest, proposed] if base == newest || base == proposed => Vec::new(),
        [_, Value::Object(fields), _] => fields
            .keys()
            .flat_map(|name| changed_by_both(values.map(|value| &value[name])))
            .collect(),
        _ => vec![values],
    }
}

/// Merges one value, which may be missing on any side. `at` is its JSON pointer.
fn merge_values(base: Option<&Value>, sides: [Option<&Value>; 2], at: &str) -> Result<Option<Value>, String> {
    let [newest, proposed] = sides;
    if proposed == base {
        return Ok(newest.cloned());
    }
    if newest == base {
        return Ok(proposed.cloned());
    }
    let place = || {
        if at.is_empty() {
            "as a whole".to_owned()
        } else {
            format!("at `{at}`")
        }
    };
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
        (Some(Value::Array(base)), Some(Value::Array(newest)), Some(Value::Array(proposed)))
            if only_adds(base, newest) || only_adds(base, proposed) =>
        {
            merge_lists(base, [newest, proposed])
                .map(|list| Some(list.into()))
                .ok_or_else(place)
        }
        _ if newest == proposed => Ok(newest.cloned()),
        // Two values for a previously empty field conflict, instead of counting as two additions.
        (Some(Value::String(base)), Some(Value::String(newest)), Some(Value::String(proposed)))
            if !base.is_empty() =>
        {
            merge_lines(base, [newest, proposed], at).map(|text| Some(Value::String(text)))
        }
        _ => Err(place()),
    }
}

/// Whether `side` only adds entries to `base`. If this is false for both sides of a merge, the list may be a tuple, which
/// must not be merged entry by entry.
fn only_adds(base: &[Value], side: &[Value]) -> bool {
    let mut entries = side.iter();
    base.iter().all(|kept| entries.any(|entry| entry == kept))
}

fn merge_lists(base: &[Value], [newest, proposed]: [&[Value]; 2]) -> Option<Vec<Value>> {
    let lines = [base, newest, proposed].map(|list| {
        list.iter()
            .map(|entry| canonical_json(entry) + "\n")
            .collect::<String>()
    });
    // Identical additions conflict, because only the author knows whether a duplicate is intended (a second
    // vote) or not (the same fix).
    merge_entries(&lines, [newest, proposed], |earlier, later| {
        let is_new = !later.iter().any(|entry| earlier.contains(entry));
        is_new.then(|| [earlier, later].concat())
    })
    .ok()
}

fn merge_lines(base: &str, [newest, proposed]: [&str; 2], at: &str) -> Result<String, String> {
    // Add a missing final newline, or every appended line would also change the last one.
    let is_open = |text: &str| !text.is_empty() && !text.ends_with('\n');
    let texts = [base, newest, proposed].map(|text| text.to_owned() + if is_open(text) { "\n" } else { "" });
    let sides = [&texts[1], &texts[2]].map(|text| text.as_str().tokenize_lines());
    let merged = merge_entries(&texts, [&sides[0], &sides[1]], |earlier, later| {
        let contains =
            |all: &[&str], part: &[&str]| all.windows(part.len().max(1)).any(|lines| lines == part);
        Some(match () {
            () if contains(earlier, later) => earlier.to_vec(),
            () if contains(later, earlier) => later.to_vec(),
            () => [earlier, later].concat(),
        })
    });
    let mut text = merged.map(|lines| lines.concat()).map_err(|line| match at {
        "" => format!("in line {line}"),
        at => format!("in line {line} of `{at}`"),
    })?;
    if is_open(if is_open(newest) == is_open(base) {
        proposed
    } else {
        newest
    }) {
        text.pop();
    }
    Ok(text)
}

/// Merges the entries of two sides, or returns the 1-based number of the first conflicting entry. `texts` holds the
/// base and both sides with one entry per line. `join` combines additions that both sides made at the same position.
fn merge_entries<T: Clone>(
    texts: &[String; 3],
    [newest, proposed]: [&[T]; 2],
    join: impl Fn(&[T], &[T]) -> Option<Vec<T>>,
) -> Result<Vec<T>, usize> {
    let mut merged = Vec::new();
    for region in TextMerge::from_lines(&*texts[0], &*texts[1], &*texts[2]).regions() {
        let earlier = &newest[region.ours_range()];
        let later = &proposed[region.theirs_range()];
        let entries = match region.resolution() {
            MergeResolution::Both | MergeResolution::Conflict if region.base_range().is_empty() => {
                join(earlier, later)
            }
            MergeResolution::Conflict => None,
            MergeResolution::Theirs => Some(later.to_vec()),
            _ => Some(earlier.to_vec()),
        };
        merged.extend(entries.ok_or(region.ours_range().start + 1)?);
    }
    Ok(merged)
}

#[cfg(test)]
mod tests;
