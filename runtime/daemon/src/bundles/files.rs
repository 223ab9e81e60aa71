//! Reads the files of a bundle from a directory, with limits on their number and size.
//!
//! A symbolic link is followed only to a target inside the directory, as in a mounted `ConfigMap`: any other target may be
//! private. Paths are listed first, and only the files that the bundle's [`Layout`] selects are read.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anthill_bundle::folder::lock::LOCK;
use anthill_bundle::folder::{
    AGENT_FOLDERS, Files, Layout, MANIFEST, PART_FOLDERS, POLICY, PROGRAMS, ROLES, SERVERS, SKILLS, TOOLS,
    bundle_name, is_ignored,
};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;

/// Maximum number of files in a bundle.
const FILES_MAX: usize = 512;

/// Maximum size of one file.
pub(super) const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Maximum number of directory entries that are examined.
const ENTRIES_MAX: usize = 20_000;

/// The paths found in a bundle's directory.
struct Listing<'a> {
    /// The directory as the user named it.
    given: &'a Path,
    /// The same without links.
    root: PathBuf,
    /// The location of each file, or why it cannot be read. That is an error only if the file belongs to the bundle.
    found: BTreeMap<String, Result<PathBuf, UserError>>,
    entries: usize,
}

/// How much of a directory to list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// The files directly in it.
    Files,
    /// Every file below it.
    Tree,
    /// The same without installed packages.
    Search,
}

/// Returns the files of the bundle in a directory, or a single agent file.
pub(super) fn files_of(path: &Path) -> Result<Files, UserError> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
    if let Some(name) =
        name.filter(|_| path.is_file() && path.extension().is_some_and(|ending| ending == "md"))
    {
        let bytes = read_file(path).map_err(|error| invalid(path, &error))?;
        return with_project_servers(path, Files::from([(name, bytes)]));
    }
    let root = path.canonicalize().ok().filter(|root| root.is_dir());
    let mut listing = Listing {
        given: path,
        root: root.ok_or_else(|| invalid(path, &"no such directory"))?,
        found: BTreeMap::new(),
        entries: 0,
    };
    let layout = listing.list()?;
    listing.found.retain(|name, _| layout.contains(name));
    let is_of_skill = |name: &String, _: &mut _| Path::new(name).starts_with(SKILLS);
    let skills = listing.found.extract_if(.., is_of_skill).collect();
    if listing.found.len() > FILES_MAX {
        return Err(invalid(
            path,
            &format!("the bundle has more than {FILES_MAX} files"),
        ));
    }
    let files = listing.found.into_iter().map(|(name, file)| {
        let bytes = read_file(&file?).map_err(|error| invalid(&path.join(&name), &error))?;
        Ok((name, bytes))
    });
    let mut files: Files = files.collect::<Result<_, UserError>>()?;
    files.extend(skill_files(path, skills));
    with_project_servers(path, files)
}

/// Reads the files of skills. One that cannot be read is left out, because the bundle's roles may not need it.
fn skill_files(path: &Path, found: Vec<(String, Result<PathBuf, UserError>)>) -> Files {
    if found.len() > FILES_MAX {
        tracing::warn!(target: "anthill_notice", bundle = %path.display(), "the skills are ignored: they have more than {FILES_MAX} files");
        return Files::new();
    }
    let files = found.into_iter().filter_map(|(name, file)| {
        let bytes =
            file.and_then(|file| read_file(&file).map_err(|error| invalid(&path.join(&name), &error)));
        let bytes = bytes
            .inspect_err(|error| tracing::warn!(target: "anthill_notice", problem = error.message, "a file of a skill is ignored"));
        Some((name, bytes.ok()?))
    });
    files.collect()
}

/// Adds the locked MCP servers of the project whose agents are at this path, such as `PROJECT/.claude/agents/reviewer.md`.
fn with_project_servers(path: &Path, mut files: Files) -> Result<Files, UserError> {
    let path = std::path::absolute(path).unwrap_or_default();
    let agents = path
        .ancestors()
        .find(|folder| AGENT_FOLDERS.iter().any(|name| folder.ends_with(name)));
    let project = agents.and_then(|agents| agents.ancestors().nth(2));
    if let Some(project) = project.filter(|project| project.join(LOCK).is_file() && !files.contains_key(LOCK))
    {
        for name in [LOCK, SERVERS] {
            files.insert(name.to_owned(), file_in(project, name)?);
        }
    }
    Ok(files)
}

/// Reads one file of a directory.
pub(super) fn file_in(path: &Path, name: &str) -> Result<Vec<u8>, UserError> {
    let path = path.join(name);
    read_file(&path).map_err(|error| invalid(&path, &error))
}

/// Returns the name of a bundle that has no manifest.
pub(super) fn name_of(path: &Path) -> String {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    bundle_name(&path.to_string_lossy())
}

impl Listing<'_> {
    /// Lists only as much of the directory as its layout requires.
    fn list(&mut self) -> Result<Layout, UserError> {
        // The manifest holds nothing private, so it may link anywhere.
        let manifest = self.root.join(MANIFEST);
        if manifest.is_file() {
            self.found.insert(MANIFEST.to_owned(), Ok(manifest));
        }
        for name in [POLICY, LOCK, SERVERS, ROLES, TOOLS] {
            self.add(name, Scope::Files)?;
        }
        // Docker creates a directory for a missing mount. That must not pass for a bundle without rules.
        if fs::metadata(self.root.join(POLICY)).is_ok_and(|policy| !policy.is_file()) {
            return Err(invalid(&self.given.join(POLICY), &"expected a regular file"));
        }
        if !(self.found.contains_key(MANIFEST) && self.layout().uses_roles_folder()) {
            for name in AGENT_FOLDERS {
                self.add(name, Scope::Search)?;
            }
        }
        if self.layout().is_project() {
            self.add("agents", Scope::Search)?;
        } else if !self.layout().uses_roles_folder() {
            self.add_children("", Scope::Search, &mut vec![self.root.clone()])?;
        }
        if self.layout().has_parts() {
            for name in PART_FOLDERS
                .into_iter()
                .filter(|name| ![ROLES, TOOLS].contains(name))
            {
                self.add(
                    name,
                    if [PROGRAMS, SKILLS].contains(&name) {
                        Scope::Tree
                    } else {
                        Scope::Files
                    },
                )?;
            }
        }
        Ok(self.layout())
    }

    fn layout(&self) -> Layout {
        Layout::of(&self.found)
    }

    /// Lists a file or directory, if it exists.
    fn add(&mut self, name: &str, scope: Scope) -> Result<(), UserError> {
        if self.root.join(name).symlink_metadata().is_err() {
            return Ok(());
        }
        let target = self.resolve(name);
        self.add_target(name, target, scope, &mut Vec::new())
    }

    /// Lists what a path resolves to. `open` holds the directories that enclose it.
    fn add_target(
        &mut self,
        name: &str,
        target: io::Result<PathBuf>,
        scope: Scope,
        open: &mut Vec<PathBuf>,
    ) -> Result<(), UserError> {
        match target {
            Ok(file) if file.is_file() => drop(self.found.insert(name.to_owned(), Ok(file))),
            Ok(dir) if open.contains(&dir) => self.reject(name, &"the symbolic link forms a cycle"),
            Ok(dir) if dir.is_dir() && (scope != Scope::Files || open.is_empty()) => {
                open.push(dir);
                self.add_children(&format!("{name}/"), scope, open)?;
                open.pop();
            }
            Ok(_) => {}
            Err(error) => self.reject(name, &error),
        }
        Ok(())
    }

    /// Lists the entries of the innermost open directory.
    fn add_children(&mut self, prefix: &str, scope: Scope, open: &mut Vec<PathBuf>) -> Result<(), UserError> {
        let entries = fs::read_dir(open.last().unwrap_or(&self.root));
        let entries =
            entries.and_then(|entries| entries.take(ENTRIES_MAX + 1).collect::<io::Result<Vec<_>>>());
        let entries = entries.unwrap_or_else(|error| {
            self.reject(prefix.trim_end_matches('/'), &error);
            Vec::new()
        });
        self.entries += entries.len();
        if self.entries > ENTRIES_MAX {
            let message =
                format!("more than {ENTRIES_MAX} files and directories; use the one that holds the roles");
            return Err(invalid(self.given, &message));
        }
        for entry in entries {
            let own_name = entry.file_name();
            let text = own_name.to_string_lossy();
            let name = format!("{prefix}{text}");
            if is_ignored(&text) || name == MANIFEST || (scope == Scope::Search && text == "node_modules") {
                continue;
            }
            let target = match entry.file_type() {
                _ if own_name.to_str().is_none() => Err(io::Error::other("the file name is not valid UTF-8")),
                Ok(kind) if kind.is_symlink() => self.resolve(&name),
                kind => kind.map(|_| entry.path()),
            };
            self.add_target(&name, target, scope, open)?;
        }
        Ok(())
    }

    /// Returns the location of a path without links, unless they lead out of the bundle.
    fn resolve(&self, name: &str) -> io::Result<PathBuf> {
        let target = self.root.join(name).canonicalize();
        let target = target.map_err(|error| io::Error::other(format!("broken symbolic link: {error}")))?;
        let not_followed = |kind: &str| {
            io::Error::other(format!(
                "symbolic links are not followed {kind}: replace the link with its target"
            ))
        };
        let inside = target
            .strip_prefix(&self.root)
            .map_err(|_| not_followed("out of the bundle's directory"))?;
        // Kubernetes keeps the files of a volume in a directory whose name starts with two dots.
        let mut parts = inside.iter().map(|part| part.to_string_lossy());
        let is_servers = |part: &str| name == SERVERS && part == SERVERS;
        let is_hidden =
            parts.any(|part| part.starts_with('.') && !part.starts_with("..") && !is_servers(&part));
        let is_markdown = target.extension().is_some_and(|ending| ending == "md");
        // Every file of a program or a skill is read, and of agents only the Markdown.
        let may_be_hidden = match name.split('/').next() {
            Some(PROGRAMS | SERVERS) => false,
            Some(SKILLS) => inside.iter().nth(1).is_some_and(|folder| folder == SKILLS),
            _ => is_markdown || target.is_dir(),
        };
        if is_hidden && !may_be_hidden {
            return Err(not_followed("to hidden files"));
        }
        Ok(target)
    }

    /// Records that a path cannot be read. A directory counts as if it held a role.
    fn reject(&mut self, name: &str, cause: &dyn Display) {
        let error = invalid(&self.given.join(name), cause);
        let path = self.root.join(name);
        if path.is_dir() || PART_FOLDERS.contains(&name) || AGENT_FOLDERS.contains(&name) {
            let inner = format!("{name}/*.md");
            self.found
                .insert(inner.trim_start_matches('/').to_owned(), Err(error.clone()));
        }
        self.found.insert(name.to_owned(), Err(error));
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let length = fs::metadata(path)?.len();
    if length > FILE_BYTES_MAX {
        let message = format!("the file has {length} bytes; the limit is {FILE_BYTES_MAX}");
        return Err(io::Error::other(message));
    }
    fs::read(path)
}

fn invalid(path: &Path, cause: &dyn Display) -> UserError {
    UserError::new(
        &codes::BUNDLE_INVALID,
        format!("the bundle `{}`: {cause}", path.display()),
    )
}

#[cfg(test)]
mod tests;
