//! The `write_file`, `edit_file` and `show_changes` tools. Edits preserve a file's encoding, byte order mark and line
//! endings.

use std::sync::Arc;

use anthill_contracts::job::document::Encoding;
use anthill_text::{encoding, name};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::toolbox::output::CappedToolOutput;
use anthill_documents::workspace::ignored::IgnoreRules;
use anthill_documents::workspace::patch::patch;
use anthill_documents::workspace::tree::{
    DEPTH_MAX, FileChanges, FileTree, TreeEntry, TreeEntryKind, check_file, is_git_dir_name,
};

/// Maximum lengths in bytes of a whole path and of one path component.
const PATH_BYTES_MAX: [usize; 2] = [1024, 255];

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Arguments of `write_file`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct WriteFile {
    /// Path of the file, relative to the project's root.
    #[serde(alias = "file_path")]
    path: String,
    /// The whole new content.
    content: String,
}

/// Arguments of `edit_file`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EditFile {
    /// Path of the file, relative to the project's root.
    #[serde(alias = "file_path")]
    path: String,
    /// The exact text to replace, including its indentation.
    old_string: String,
    /// The text to put in its place.
    new_string: String,
    /// Whether to replace every occurrence; otherwise there must be exactly one.
    #[serde(default)]
    replace_all: bool,
}

/// Arguments of `show_changes`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowChanges {
    /// Only files whose paths start with this; empty for all.
    #[serde(default)]
    path: String,
}

/// The text of an existing file.
struct EditableText {
    content: String,
    encoding: Encoding,
    kind: TreeEntryKind,
}

impl WriteFile {
    pub(super) const NAME: &str = "write_file";
    pub(super) const DESCRIPTION: &str =
        "Creates a file in the project, with its directories, or replaces all of its content.";

    pub(super) fn run(self, files: &FileTree, rules: &IgnoreRules) -> Result<(String, FileChanges), String> {
        let path = resolve(files, &self.path)?;
        let entry = match files.0.get(&path) {
            None if rules.would_ignore(files, &path) => {
                return Err(format!(
                    "`{path}` is ignored or named like a credential, so it cannot be part of the change; write temporary files with `bash`"
                ));
            }
            None => TreeEntry::for_new_file(self.content.into_bytes()),
            Some(old) if old.kind != TreeEntryKind::Link && old.encoding().is_err() => {
                TreeEntry::new(old.kind, self.content.into_bytes())
            }
            Some(old) => {
                let old = EditableText::decode(&path, old)?;
                let mut content = old.adapt_line_endings(&self.content);
                if old.content.starts_with(BYTE_ORDER_MARK) && !content.starts_with(BYTE_ORDER_MARK) {
                    content.insert(0, BYTE_ORDER_MARK);
                }
                old.encode_replacement(&content)?
            }
        };
        check_file(&path, entry.bytes.len())?;
        let text = format!(
            "wrote {} bytes to {}",
            entry.bytes.len(),
            name::for_display(&path)
        );
        Ok((text, [(path, Some(entry))].into()))
    }
}

impl EditFile {
    pub(super) const NAME: &str = "edit_file";
    pub(super) const DESCRIPTION: &str = "Replaces exact text in a file of the project. Read the file first.";

    pub(super) fn run(self, files: &FileTree) -> Result<(String, FileChanges), String> {
        let path = resolve(files, &self.path)?;
        let missing = || format!("`{path}` does not exist; `glob` finds files, and `write_file` creates one");
        let file = EditableText::decode(&path, files.0.get(&path).ok_or_else(missing)?)?;
        if self.old_string.is_empty() || self.old_string == self.new_string {
            return Err("`old_string` must not be empty, and must differ from `new_string`".to_owned());
        }
        let adapted = [&self.old_string, &self.new_string].map(|text| file.adapt_line_endings(text));
        // Fall back to the strings as given, because a file may have mixed line endings.
        let [old, new] = if file.content.contains(&adapted[0]) {
            adapted
        } else {
            [self.old_string, self.new_string]
        };
        let count = match file.content.matches(&old).count() {
            0 => {
                return Err(format!(
                    "`old_string` does not occur in `{path}`; read the file, and copy the text exactly"
                ));
            }
            count @ 2.. if !self.replace_all => {
                return Err(format!(
                    "`old_string` occurs {count} times in `{path}`; include more lines, or set `replace_all`"
                ));
            }
            count => count,
        };
        check_file(
            &path,
            (file.content.len() - count * old.len()).saturating_add(count.saturating_mul(new.len())),
        )?;
        let entry = file.encode_replacement(&file.content.replace(&old, &new))?;
        check_file(&path, entry.bytes.len())?;
        let text = format!("replacements in {}: {count}", name::for_display(&path));
        Ok((text, [(path, Some(entry))].into()))
    }
}

impl ShowChanges {
    pub(super) const NAME: &str = "show_changes";
    pub(super) const DESCRIPTION: &str = "Shows all changes to the project since the job started, as a diff.";

    pub(super) fn run(self, base: &FileTree, files: &FileTree) -> String {
        let mut changes = base.changes_to(files);
        let mut output = CappedToolOutput::default();
        let prefix = if self.path == "." {
            ""
        } else {
            self.path.trim_start_matches("./")
        };
        changes.retain(|path, _| path.starts_with(prefix));
        output.push(&format!("changed files: {}\n", changes.len()));
        changes.retain(|path, new| {
            let is_binary = base
                .0
                .get(path)
                .into_iter()
                .chain(&*new)
                .any(|entry| entry.bytes.contains(&0));
            if is_binary {
                output.push(&format!("binary file changed: {}\n", name::for_display(path)));
            }
            !is_binary
        });
        for line in String::from_utf8_lossy(&patch(base, &changes)).split_inclusive('\n') {
            output.push(line);
        }
        output.finish("select fewer files with `path`").text
    }
}

impl EditableText {
    fn decode(path: &str, entry: &TreeEntry) -> Result<Self, String> {
        if entry.kind == TreeEntryKind::Link {
            let target = String::from_utf8_lossy(&entry.bytes);
            return Err(format!(
                "`{path}` is a link to `{target}`; change that file if it is in the project"
            ));
        }
        let text = entry.encoding().ok().and_then(|encoding| {
            let text = encoding::decode(&entry.bytes, encoding)?;
            // Require a lossless round trip: some encodings have two forms of a character, and an edit must not change
            // other lines.
            (encoding::encode(&text, encoding)? == entry.bytes).then_some(Self {
                content: text,
                encoding,
                kind: entry.kind,
            })
        });
        text.ok_or_else(|| format!("`{path}` cannot be edited as text"))
    }

    fn adapt_line_endings(&self, text: &str) -> String {
        match self.content.split_once('\n') {
            Some((first, _)) if first.ends_with('\r') => text.replace("\r\n", "\n").replace('\n', "\r\n"),
            _ => text.to_owned(),
        }
    }

    fn encode_replacement(&self, text: &str) -> Result<Arc<TreeEntry>, String> {
        let bytes = encoding::encode(text, self.encoding);
        let bytes = bytes.ok_or_else(|| {
            format!(
                "the file's encoding, {:?}, lacks a character of the new text",
                self.encoding
            )
        })?;
        Ok(TreeEntry::new(self.kind, bytes))
    }
}

/// Normalizes a path, and checks that a file may be written there.
fn resolve(files: &FileTree, given: &str) -> Result<Arc<str>, String> {
    let names: Vec<&str> = given
        .split('/')
        .filter(|name| !matches!(*name, "" | "."))
        .collect();
    let is_too_long =
        given.len() > PATH_BYTES_MAX[0] || names.iter().any(|name| name.len() > PATH_BYTES_MAX[1]);
    if is_too_long || names.len() > DEPTH_MAX {
        return Err("invalid `path`: it is too long".to_owned());
    }
    let is_foreign = given.starts_with('/') || given.starts_with("~/") || names.contains(&"..");
    if is_foreign || names.is_empty() || given.ends_with('/') || given.contains('\0') {
        return Err(
            "invalid `path`: expected a file's path relative to the project's root, without `..`".to_owned(),
        );
    }
    if names.iter().any(|name| is_git_dir_name(name)) {
        return Err("invalid `path`: `.git` cannot be changed".to_owned());
    }
    let path = names.join("/");
    files.path_conflict(&path).map_or_else(|| Ok(path.into()), Err)
}
