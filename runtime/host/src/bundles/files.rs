//! Reads the files of a bundle from a directory, with limits on their number and size.
//!
//! A symbolic link is followed only to a target inside the directory, as in a mounted `ConfigMap`: any other target may be
//! private. Paths are listed first, and only the files that the bundle's [`Layout`] selects are read.

pub(super) mod parts;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anthill_bundle::folder::lock::LOCK;
use anthill_bundle::folder::{
    AGENT_FOLDERS, BundleDiagnostic, Files, Layout, MANIFEST, PART_FOLDERS, POLICY, PROGRAMS, ROLES, SERVERS,
    SKILL_FOLDERS, SKILLS, TOOLS, bundle_name, is_ignored,
};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;

use self::parts::RoleSource;

/// Maximum number of files in a bundle.
const FILES_MAX: usize = 512;

/// Maximum size of one file.
pub(super) const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Maximum size of all files of skills.
const SKILL_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Hidden directories in which collections group their skills.
const SKILL_GROUPS: [&str; 3] = [".curated", ".experimental", ".system"];

/// Maximum number of directory entries that are examined.
const ENTRIES_MAX: usize = 20_000;

/// The paths found in a bundle's directory.
struct BundleListing<'a> {
    /// The directory as the user specified it.
    given_path: &'a Path,
    /// The canonical path of the directory.
    root: PathBuf,
    /// The location of each file, or the reason it cannot be read. An unreadable file is an error only if it belongs to
    /// the bundle.
    found: BTreeMap<String, Result<PathBuf, UserError>>,
    entries: usize,
}

/// The extent of a directory listing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ListingDepth {
    /// Only the files directly in the directory.
    Files,
    /// All files, recursively.
    Tree,
    /// Like `Tree`, but skips `node_modules`.
    TreeWithoutPackages,
}

/// Returns the files of the bundle in a directory, or a single agent file.
pub(super) fn load_files(path: &Path) -> Result<Files, UserError> {
    let (files, omitted) = files_and_omissions(path)?;
    if let Some(first) = omitted.first() {
        tracing::warn!(target: "anthill_notice", bundle = %path.display(), %first, "files of skills are ignored; see `anthill bundle check`");
    }
    Ok(files)
}

/// Like [`load_files`], but also returns a warning for each omitted skill file. Omissions are not errors, because the
/// bundle's roles may not need those files.
pub(super) fn files_and_omissions(path: &Path) -> Result<(Files, Vec<BundleDiagnostic>), UserError> {
    let mut omitted = Vec::new();
    let mut files = files_without_skills(path, &mut omitted)?;
    let absolute = std::path::absolute(path).unwrap_or_default();
    let agents = absolute
        .ancestors()
        .find(|folder| AGENT_FOLDERS.iter().any(|name| folder.ends_with(name)));
    let project = agents.and_then(|agents| agents.ancestors().nth(2));
    if path.is_dir() {
        BundleListing::new(path)?.read_skills(&SKILL_FOLDERS, &mut files, &mut omitted);
    }
    // An agent such as `PROJECT/.claude/agents/reviewer.md` inherits the skills and locked MCP servers of its project.
    if let Some(project) = project {
        BundleListing::new(project)?.read_skills(&SKILL_FOLDERS[1..], &mut files, &mut omitted);
        if project.join(LOCK).is_file() && !files.contains_key(LOCK) {
            for name in [LOCK, SERVERS] {
                files.insert(name.to_owned(), read_file_in(project, name)?);
            }
        }
    }
    Ok((files, omitted))
}

/// Returns the files of a bundle without its skills.
fn files_without_skills(path: &Path, omitted: &mut Vec<BundleDiagnostic>) -> Result<Files, UserError> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
    if let Some(name) = name.filter(|_| {
        path.is_file()
            && path
                .extension()
                .is_some_and(|ending| ending.eq_ignore_ascii_case("md"))
    }) {
        let name = format!("{}.md", &name[..name.len() - 3]);
        let bytes = read_file(path).map_err(|error| invalid(path, &error))?;
        let mut files = Files::from([(name, bytes)]);
        let absolute = std::path::absolute(path).unwrap_or_default();
        if let Some(folder) = absolute.parent() {
            parts::add(folder, RoleSource::Selected, &mut files)?;
            parts::add_from_parent(folder, &mut files)?;
        }
        return Ok(files);
    }
    let mut listing = BundleListing::new(path)?;
    let layout = listing.list()?;
    let misplaced = listing
        .found
        .keys()
        .filter(|name| name.ends_with("/SKILL.md") && !layout.contains(name));
    omitted.extend(misplaced.map(|name| BundleDiagnostic {
        file: name.clone(),
        line: 0,
        message: "the skill is ignored in this place".to_owned(),
        remedy: "run its plugin's directory, or link it into `skills`".to_owned(),
    }));
    listing
        .found
        .retain(|name, _| layout.contains(name) && !is_skill_path(name));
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
    if !layout.has_parts() {
        parts::add(path, RoleSource::from_layout(layout), &mut files)?;
        parts::add_from_parent(&std::path::absolute(path).unwrap_or_default(), &mut files)?;
    }
    Ok(files)
}

/// Whether a directory contains `SKILL.md`. The comparison is case-sensitive, even if the file system is not.
fn has_skill_file(directory: &Path) -> bool {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .any(|entry| entry.file_name() == "SKILL.md")
}

fn contains_skills(directory: &Path) -> bool {
    has_skill_file(directory)
        || fs::read_dir(directory)
            .into_iter()
            .flatten()
            .flatten()
            .any(|entry| has_skill_file(&entry.path()))
}

fn is_skill_path(name: &str) -> bool {
    SKILL_FOLDERS
        .iter()
        .any(|folder| Path::new(name).starts_with(folder))
}

/// Reads one file of a directory.
pub(super) fn read_file_in(path: &Path, name: &str) -> Result<Vec<u8>, UserError> {
    let path = path.join(name);
    read_file(&path).map_err(|error| invalid(&path, &error))
}

/// Returns the name of a bundle that has no manifest.
pub(super) fn default_name(path: &Path) -> String {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    bundle_name(&path.to_string_lossy())
}

impl<'a> BundleListing<'a> {
    fn new(given_path: &'a Path) -> Result<Self, UserError> {
        let root = given_path.canonicalize().ok().filter(|root| root.is_dir());
        Ok(Self {
            given_path,
            root: root.ok_or_else(|| invalid(given_path, &"no such directory; if a worker declares this role, start the daemon and the worker first"))?,
            found: BTreeMap::new(),
            entries: 0,
        })
    }

    /// Reads the skills in `folders`. `SKILL.md` files are read first and the rest by ascending size, so that a large
    /// skill cannot displace others.
    fn read_skills(mut self, folders: &[&str], files: &mut Files, omitted: &mut Vec<BundleDiagnostic>) {
        for folder in folders {
            if let Err(error) = self.add(
                folder,
                if *folder == SKILLS {
                    ListingDepth::Tree
                } else {
                    ListingDepth::TreeWithoutPackages
                },
            ) {
                self.found.insert((*folder).to_owned(), Err(error));
            }
        }
        // A project's skills folder may hold unrelated files. If it has no `SKILL.md`, retain only Markdown
        // files and errors.
        let has_skills = self.found.keys().any(|name| name.ends_with("/SKILL.md"));
        let mut found = Vec::from_iter(self.found);
        found.retain(|(name, file)| {
            !name.ends_with("/*.md")
                && (has_skills
                    || file.is_err()
                    || Path::new(name).extension().is_some_and(|ending| ending == "md"))
        });
        found.sort_by_cached_key(|(name, file)| {
            (
                !name.ends_with("/SKILL.md"),
                file.as_ref()
                    .ok()
                    .and_then(|file| Some(file.metadata().ok()?.len())),
            )
        });
        let mut total = 0;
        for (name, file) in found {
            let bytes = match file {
                Ok(_) if total >= SKILL_BYTES_MAX => {
                    Err(format!("the skills exceed {} MiB", SKILL_BYTES_MAX >> 20))
                }
                Ok(file) => read_file(&file).map_err(|error| error.to_string()),
                Err(error) => Err(error.message),
            };
            match bytes {
                Ok(bytes) => {
                    total += bytes.len();
                    files.insert(name, bytes);
                }
                Err(why) => omitted.push(BundleDiagnostic {
                    file: name,
                    line: 0,
                    message: format!("left out of the skills: {why}"),
                    remedy: "keep a copy within the limits in the bundle, if agents need it".to_owned(),
                }),
            }
        }
    }

    /// Detects the bundle's layout, and lists only the paths that this layout needs.
    fn list(&mut self) -> Result<Layout, UserError> {
        // The manifest contains nothing private, so it may be a link to anywhere.
        let manifest = self.root.join(MANIFEST);
        if manifest.is_file() {
            self.found.insert(MANIFEST.to_owned(), Ok(manifest));
        }
        for name in [POLICY, LOCK, SERVERS, ROLES, TOOLS] {
            self.add(name, ListingDepth::Files)?;
        }
        // Docker creates a directory for a missing mount. That must not be mistaken for a bundle without a policy.
        if fs::metadata(self.root.join(POLICY)).is_ok_and(|policy| !policy.is_file()) {
            return Err(invalid(&self.given_path.join(POLICY), &"expected a regular file"));
        }
        let has_roles = self.layout().uses_roles_folder()
            && self.found.keys().any(|name| self.layout().is_role_file(name));
        if !has_roles {
            // Do not count these entries toward the limit, because the search below lists them again.
            let entries = self.entries;
            self.add_children("", ListingDepth::Files, &mut vec![self.root.clone()])?;
            self.add("agents", ListingDepth::TreeWithoutPackages)?;
            self.entries = entries;
        }
        if !(self.found.contains_key(MANIFEST) && has_roles) {
            for name in AGENT_FOLDERS {
                self.add(name, ListingDepth::TreeWithoutPackages)?;
            }
        }
        if self.layout().is_project() {
            self.add("agents", ListingDepth::TreeWithoutPackages)?;
        } else if !self.layout().uses_roles_folder() {
            self.add_children(
                "",
                ListingDepth::TreeWithoutPackages,
                &mut vec![self.root.clone()],
            )?;
        }
        if self.layout().has_parts() {
            for name in PART_FOLDERS
                .into_iter()
                .filter(|name| ![ROLES, TOOLS, SKILLS].contains(name))
            {
                self.add(
                    name,
                    if name == PROGRAMS {
                        ListingDepth::Tree
                    } else {
                        ListingDepth::Files
                    },
                )?;
            }
        }
        Ok(self.layout())
    }

    fn layout(&self) -> Layout {
        Layout::detect(&self.found)
    }

    /// Lists a file or directory, if it exists.
    fn add(&mut self, name: &str, scope: ListingDepth) -> Result<(), UserError> {
        if self.root.join(name).symlink_metadata().is_err() {
            return Ok(());
        }
        let target = self.resolve(name);
        self.add_target(name, target, scope, &mut Vec::new())
    }

    /// Lists the resolved `target` of a path. `open` is the stack of enclosing directories.
    fn add_target(
        &mut self,
        name: &str,
        target: io::Result<PathBuf>,
        scope: ListingDepth,
        open: &mut Vec<PathBuf>,
    ) -> Result<(), UserError> {
        match target {
            Ok(file) if file.is_file() => drop(self.found.insert(name.to_owned(), Ok(file))),
            Ok(dir) if open.contains(&dir) => self.reject(name, &"the symbolic link forms a cycle"),
            Ok(dir) if dir.is_dir() && (scope != ListingDepth::Files || open.is_empty()) => {
                open.push(dir);
                self.add_children(&format!("{name}/"), scope, open)?;
                open.pop();
            }
            Ok(_) => {}
            Err(error) => self.reject(name, &error),
        }
        Ok(())
    }

    /// Lists the entries of the last directory in `open`, which is the stack of directories being visited.
    fn add_children(
        &mut self,
        prefix: &str,
        scope: ListingDepth,
        open: &mut Vec<PathBuf>,
    ) -> Result<(), UserError> {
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
            return Err(invalid(self.given_path, &message));
        }
        for entry in entries {
            let own_name = entry.file_name();
            let text = own_name.to_string_lossy();
            let is_in_skills = is_skill_path(prefix);
            let is_instructions = is_in_skills
                && text.eq_ignore_ascii_case("SKILL.md")
                && !prefix
                    .match_indices('/')
                    .any(|(end, _)| has_skill_file(&self.root.join(&prefix[..end])));
            let name = format!("{prefix}{text}");
            if is_in_skills
                && text.starts_with('.')
                && !text.starts_with("..")
                && contains_skills(&entry.path())
            {
                if SKILL_GROUPS.contains(&&*text) && !entry.path().is_symlink() {
                    self.add_target(&format!("{prefix}_{}", &text[1..]), Ok(entry.path()), scope, open)?;
                } else {
                    self.reject(&name, &"the directory is hidden: rename it");
                }
            }
            if is_ignored(&text)
                || name == MANIFEST
                || (scope == ListingDepth::TreeWithoutPackages && text == "node_modules")
            {
                continue;
            }
            let target = match entry.file_type() {
                _ if own_name.to_str().is_none() => Err(io::Error::other("the file name is not valid UTF-8")),
                Ok(kind) if kind.is_symlink() => self.resolve(&name),
                kind => kind.map(|_| entry.path()),
            };
            let name = if is_instructions {
                format!("{prefix}SKILL.md")
            } else {
                name
            };
            self.add_target(&name, target, scope, open)?;
        }
        Ok(())
    }

    /// Canonicalizes a path in the bundle. Fails if a link leads outside the bundle or to a hidden file that may not be
    /// read.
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
        // Whether the link may lead into a hidden directory. The rule is stricter for programs and skills,
        // whose files are all read, than for agents, of which only Markdown files are read.
        let may_be_hidden = match name.split('/').next() {
            Some(PROGRAMS | SERVERS) => false,
            _ if is_skill_path(name) => inside
                .iter()
                .nth(1)
                .is_some_and(|folder| folder == SKILLS || folder == "skill"),
            _ => is_markdown || target.is_dir(),
        };
        if is_hidden && !may_be_hidden {
            return Err(not_followed("to hidden files"));
        }
        Ok(target)
    }

    /// Records that a path cannot be read. An unreadable directory is treated as if it contained a role.
    fn reject(&mut self, name: &str, cause: &dyn Display) {
        let error = invalid(&self.given_path.join(name), cause);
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
