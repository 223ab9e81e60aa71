//! Ignore rules for a workspace: git's rules, plus names that are always excluded.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use ignore::gitignore::{Gitignore, GitignoreBuilder, gitconfig_excludes_path};
use rustix::fs::{AtFlags, statat};

use super::disk::DirectoryHandle;
use super::tree::{FileTree, TreeEntry};

pub const IGNORE_FILE: &str = ".gitignore";

/// Credentials, version control data and anthill's own directories.
pub(super) const PRIVATE_NAMES: [&str; 14] = [
    ".git",
    ".hg",
    ".svn",
    ".jj",
    ".ssh",
    ".aws",
    ".gnupg",
    ".netrc",
    ".npmrc",
    ".pypirc",
    ".git-credentials",
    ".env",
    ".anthill",
    "anthill-out",
];

/// Dependencies and caches, which count as ignored even without a rule.
const GENERATED_NAMES: [&str; 7] = [
    ".venv",
    "node_modules",
    "__pycache__",
    ".pytest_cache",
    ".mypy_cache",
    ".ruff_cache",
    ".DS_Store",
];

/// The rules that apply in one directory of a project.
#[derive(Clone, Default)]
pub struct IgnoreRules {
    /// The project's path in its repository, with a trailing slash.
    project: Arc<str>,
    /// Ignore files in ascending precedence, each with the length of its directory's path in the repository.
    files: Vec<(usize, Arc<Gitignore>)>,
    /// Whether the directory itself is ignored. If so, no rule can include its contents again.
    pub(super) ignores_all: bool,
    /// The input directory, and the tree that was read from it. Ignore files that are missing from the tree,
    /// such as ones that ignore themselves, are read from the directory.
    input: Option<(Arc<DirectoryHandle>, Arc<FileTree>)>,
    /// For a working copy, the rules from outside its root.
    outer: Option<Arc<Self>>,
}

impl IgnoreRules {
    /// Reads the rules that a directory inherits from its repository and the user's git configuration. If those
    /// rules ignore the directory itself, the directory is treated as a separate project and inherits no rules.
    pub fn inherited_by(directory: &Path) -> Self {
        let Some(root) = repository_root(directory) else {
            return Self::default();
        };
        let named = |arguments: &[&str]| Some(root.join(git(root, arguments)?.trim_end_matches('\n')));
        let global = named(&["config", "--path", "core.excludesFile"]).or_else(gitconfig_excludes_path);
        let local = named(&["rev-parse", "--git-path", "info/exclude"])
            .unwrap_or_else(|| root.join(".git/info/exclude"));
        let read = |path: PathBuf| {
            path.is_file()
                .then(|| Arc::new(compile(&std::fs::read(path).unwrap_or_default())))
        };
        let mut rules = Self::default();
        rules.files.extend(
            global
                .into_iter()
                .chain([local])
                .filter_map(read)
                .map(|file| (0, file)),
        );
        for name in directory
            .iter()
            .skip(root.iter().count())
            .map(|name| name.to_string_lossy())
        {
            let own = read(root.join(&*rules.project).join(IGNORE_FILE));
            rules.files.extend(own.map(|file| (rules.project.len(), file)));
            if rules.ignores(&name, true) {
                return Self::default();
            }
            rules.project = format!("{}{name}/", rules.project).into();
        }
        rules
    }

    /// Adapts the rules to a working copy of the directory `input`. `base` is the tree that the copy started with.
    #[must_use]
    pub fn for_copy(mut self, input: &Path, base: Arc<FileTree>) -> Self {
        self.input = DirectoryHandle::open(input)
            .ok()
            .map(|input| (Arc::new(input), base));
        self.outer = Some(Arc::new(self.clone()));
        self
    }

    pub(super) fn input(&self) -> Option<&DirectoryHandle> {
        self.input.as_ref().map(|(input, _)| &**input)
    }

    /// Returns the rules that apply inside a directory. `prefix` is its path with a trailing slash (empty for
    /// the root), and `own` is its ignore file.
    pub(super) fn enter(&self, prefix: &str, own: Option<Arc<TreeEntry>>) -> Self {
        let mut inner = self.clone();
        inner.ignores_all = prefix
            .strip_suffix('/')
            .is_some_and(|path| self.ignores(path, true));
        if !inner.ignores_all {
            let own = own.or_else(|| {
                let path = format!("{prefix}{IGNORE_FILE}");
                let (input, _) = self
                    .input
                    .as_ref()
                    .filter(|(_, base)| !base.0.contains_key(&*path))?;
                input.read(&path).ok()
            });
            inner
                .files
                .extend(own.map(|own| (self.project.len() + prefix.len(), Arc::new(compile(&own.bytes)))));
        }
        inner
    }

    /// Whether an entry of the directory is ignored, given its path in the project.
    pub(super) fn ignores(&self, path: &str, is_directory: bool) -> bool {
        let name = path.rsplit('/').next().unwrap_or(path);
        if self.ignores_all || is_private(name) || GENERATED_NAMES.contains(&name) {
            return true;
        }
        let path = [&self.project, path].concat();
        let mut matches = self
            .files
            .iter()
            .rev()
            .map(|(start, file)| file.matched(&path[*start..], is_directory));
        matches
            .find(|found| !found.is_none())
            .is_some_and(|found| found.is_ignore())
            || !is_directory && self.was_ignored(&path[self.project.len()..])
    }

    /// Whether the input directory has a file at `path` that was ignored originally. Such a file stays ignored
    /// even if the rules change, because a patch cannot create a file that already exists.
    pub(super) fn was_ignored(&self, path: &str) -> bool {
        self.input
            .as_ref()
            .zip(self.outer.as_ref())
            .is_some_and(|((input, base), outer)| {
                !base.0.contains_key(path)
                    && statat(&input.0, path, AtFlags::SYMLINK_NOFOLLOW).is_ok()
                    && outer.would_ignore(base, path)
            })
    }

    /// Whether a new file at `path` in `tree` would be ignored.
    pub fn would_ignore(&self, tree: &FileTree, path: &str) -> bool {
        let prefixes = std::iter::once("").chain(path.match_indices('/').map(|(slash, _)| &path[..=slash]));
        let enter = |rules: Self, prefix| {
            rules.enter(prefix, tree.0.get(&*format!("{prefix}{IGNORE_FILE}")).cloned())
        };
        prefixes.fold(self.clone(), enter).ignores(path, false)
    }
}

/// Whether a file or directory with this name must be hidden from agents.
pub(super) fn is_private(name: &str) -> bool {
    PRIVATE_NAMES.contains(&name) || name.starts_with(".env.") && name != ".env.example"
}

/// Returns the files that git tracks in a directory, and their parent directories.
pub fn tracked_paths(directory: &Path) -> BTreeSet<String> {
    let listing = repository_root(directory).and_then(|_| {
        let listing = git(directory, &["ls-files", "-z", "--recurse-submodules"]);
        if listing.is_none() {
            tracing::warn!(directory = %directory.display(), "`git ls-files` failed, so tracked files that match an ignore rule stay out of the patch");
        }
        listing
    });
    let files = listing.iter().flat_map(|listing| listing.split('\0'));
    let paths: BTreeSet<&str> = files
        .flat_map(|file| {
            file.match_indices('/')
                .map(|(slash, _)| &file[..slash])
                .chain([file])
        })
        .collect();
    paths.into_iter().map(str::to_owned).collect()
}

fn repository_root(directory: &Path) -> Option<&Path> {
    directory.ancestors().find(|root| root.join(".git").exists())
}

/// Runs git and returns its output. It runs outside the sandbox, so the repository's configuration must not be able to
/// start programs.
fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command
        .arg("-C")
        .arg(directory)
        .args(["-c", "core.fsmonitor="])
        .args(arguments)
        .env("GIT_ALLOW_PROTOCOL", "");
    // Git sets these for hooks, and they may refer to another repository.
    for name in ["GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"] {
        command.env_remove(name);
    }
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Compiles an ignore file. Like git, it skips invalid lines and treats braces literally.
fn compile(file: &[u8]) -> Gitignore {
    let mut builder = GitignoreBuilder::new(".");
    for line in String::from_utf8_lossy(file)
        .trim_start_matches('\u{feff}')
        .lines()
    {
        let escape = |line: String, brace: &str| {
            line.replace(&format!("\\{brace}"), brace)
                .replace(brace, &format!("\\{brace}"))
        };
        let _ = builder.add_line(None, &["{", "}"].into_iter().fold(line.to_owned(), escape));
    }
    builder.build().unwrap_or_else(|_| Gitignore::empty())
}
