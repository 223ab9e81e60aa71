//! Line-based three-way merges of trees. Conflicts are reported, never resolved by guessing.

use std::sync::Arc;

use anthill_contracts::ports::workspace::RebaseOutcome;
use similar::TextMerge;

use super::tree::{FileTree, TreeEntry, TreeEntryKind, encode};

/// Applies the changes from `base` to `own` on top of `newest`.
pub fn rebase(base: &FileTree, own: &FileTree, newest: &FileTree) -> RebaseOutcome {
    let mut merged = newest.clone();
    let mut conflicts = Vec::new();
    let mut changes = Vec::from_iter(base.changes_to(own));
    // Apply removals first, because a directory may replace a file of the same name.
    changes.sort_by_key(|(_, entry)| entry.is_some());
    for (path, entry) in changes {
        let entry = merge_file(base.0.get(&path), newest.0.get(&path), entry.as_ref());
        match (entry, merged.path_conflict(&path)) {
            (Ok(Some(_)), Some(_)) => conflicts.push(format!("`{path}`")),
            (Ok(entry), _) => merged.apply_changes([(path, entry)].into()),
            (Err(place), _) => conflicts.push(format!("`{path}`{place}")),
        }
    }
    RebaseOutcome {
        changes: encode(&newest.changes_to(&merged)),
        conflicts,
    }
}

/// Merges one file, which may be missing on any side. The error gives the line of the conflict, if there is such a line.
pub(super) fn merge_file(
    base: Option<&Arc<TreeEntry>>,
    newest: Option<&Arc<TreeEntry>>,
    own: Option<&Arc<TreeEntry>>,
) -> Result<Option<Arc<TreeEntry>>, String> {
    if newest == base || newest == own {
        return Ok(own.cloned());
    }
    let is_text = |entry: &&Arc<TreeEntry>| entry.kind != TreeEntryKind::Link && !entry.bytes.contains(&0);
    let [Some(base), Some(newest), Some(own)] = [base, newest, own].map(|entry| entry.filter(is_text)) else {
        return Err(String::new());
    };
    // Map each byte to one character, which preserves text in any encoding.
    let texts: [String; 3] =
        [base, newest, own].map(|entry| entry.bytes.iter().copied().map(char::from).collect());
    let merge = TextMerge::from_lines(&texts[0], &texts[1], &texts[2]);
    if let Some(conflict) = merge.conflicts().next() {
        return Err(format!(" (line {})", conflict.ours_range().start + 1));
    }
    if let Some(total) = anthill_text::totals::changed_by_both(&texts[0], [&texts[1], &texts[2]]) {
        let before = texts[1].lines().take_while(|line| !line.contains(total)).count();
        return Err(format!(" (line {}, which may be a total)", before + 1));
    }
    let kind = if own.kind == base.kind {
        newest.kind
    } else {
        own.kind
    };
    let bytes = merge.to_string().chars().flat_map(u8::try_from).collect();
    Ok(Some(TreeEntry::new(kind, bytes)))
}
