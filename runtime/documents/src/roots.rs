//! Input roots: listing their files, and the only way to open one.
//!
//! A path from a model or a journal must pass three checks. Lexically, it must be relative, have no `..` or hidden
//! name, and match the globs. On disk, none of its components may be a symbolic link. Finally, the opened file must be
//! the one that was checked. Linux performs the last two checks in `openat2`; without that call, the path is checked
//! before and after opening.
//!
//! Without a workspace, `.gitignore` files have no effect, so the spec alone determines what a job reads. Hidden files
//! and folders are excluded, because they hold keys and repositories. The only links that are followed belong to a
//! [mounted volume](volume).

use std::fs::{self, File, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::fault::is_out_of_descriptors;
use anthill_contracts::job::document::{SkipReason, SkippedFile};
use anthill_contracts::job::spec::InputSpec;
use anthill_contracts::job::workspace::WorkspaceSpec;
use anthill_contracts::ports::sources::SourceError;
use ignore::WalkBuilder;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use rustix::fs::FileType;

use super::generated::GeneratedPaths;
use crate::workspace::ignored::{IGNORE_FILE, IgnoreRules, tracked_paths};
use crate::workspace::scan::{DirectorySnapshot, scan};
use crate::workspace::tree::{FileTree, TreeEntryKind};

mod volume;

/// Maximum number of files in one job's inputs.
pub(super) const FILES_MAX: usize = 100_000;

/// Longer paths are rejected.
const PATH_BYTES_MAX: usize = 4096;

/// The inputs of a job on disk.
pub(super) struct InputRoots {
    all: Vec<InputRoot>,
    generated: Arc<GeneratedPaths>,
    /// Whether the listing excludes the same ignored files as a workspace.
    pub(super) obeys_ignore_files: bool,
}

/// One input folder or file.
struct InputRoot {
    /// The name on disk.
    name: String,
    /// The prefix of this input's paths, if the job has several inputs.
    label: Option<String>,
    /// The canonical path of the folder, or of the file's parent.
    base: PathBuf,
    /// The file name, if the input is a single file.
    file: Option<String>,
    filter: InputFilter,
}

/// The result of walking the inputs.
#[derive(Default)]
pub(super) struct WalkResult {
    pub(super) files: Vec<String>,
    pub(super) skipped: Vec<SkippedFile>,
}

impl InputRoots {
    /// Resolves the input paths and compiles their globs.
    pub(super) fn open(inputs: &[InputSpec]) -> Result<Self, SourceError> {
        let mut roots = Self {
            all: inputs.iter().map(InputRoot::open).collect::<Result<_, _>>()?,
            generated: Arc::default(),
            obeys_ignore_files: false,
        };
        roots.assign_labels(&[]);
        Ok(roots)
    }

    /// If there are several inputs, gives each a unique label: its entry in `labels` if it has one, otherwise
    /// its name on disk.
    pub(super) fn assign_labels(&mut self, labels: &[Option<&str>]) {
        if self.all.len() < 2 {
            return;
        }
        for index in 0..self.all.len() {
            let name = labels
                .get(index)
                .copied()
                .flatten()
                .unwrap_or(&self.all[index].name);
            self.all[index].label = Some(unique_label(&self.all[..index], name));
        }
    }

    /// Removes the first input's label, and changes the labels that would then hide one of its files.
    pub(super) fn remove_first_label(&mut self) {
        for index in 1..self.all.len() {
            let mut label = self.all[index].label.take().unwrap_or_default();
            while self.all[0].base.join(&label).exists() {
                label.insert(0, '_');
            }
            self.all[index].label = Some(unique_label(&self.all, &label));
        }
        if let Some(first) = self.all.first_mut() {
            first.label = None;
        }
    }

    pub(super) fn exclude_generated(&mut self, own: GeneratedPaths) {
        self.generated = Arc::new(own);
    }

    /// Lists the files, unsorted.
    pub(super) fn walk(&self) -> Result<WalkResult, SourceError> {
        let mut walked = WalkResult::default();
        if self.obeys_ignore_files {
            let visible = WorkspaceSpec {
                hidden: false,
                ..WorkspaceSpec::default()
            };
            let files = self.read_workspace_tree(&visible)?.0.into_iter();
            let files =
                files.filter(|(path, entry)| is_visible_relative(path) && entry.kind != TreeEntryKind::Link);
            walked.files.extend(files.map(|(path, _)| path.to_string()));
            return Ok(walked);
        }
        for root in &self.all {
            root.walk(&self.generated, &mut walked)?;
        }
        Ok(walked)
    }

    pub(super) fn directory(&self) -> Option<&Path> {
        self.all.first().map(|root| root.base.as_path())
    }

    /// Returns the path of the input with this index, if it is a single file.
    pub(super) fn file_path(&self, index: usize) -> Option<String> {
        let root = self.all.get(index)?;
        Some(root.label.as_ref().unwrap_or(root.file.as_ref()?).clone())
    }

    pub(super) fn is_upload(&self) -> bool {
        self.directory()
            .is_some_and(|base| self.generated.is_upload(base))
    }

    pub(super) fn selects(&self, path: &str, is_directory: bool) -> bool {
        self.all.first().is_some_and(|root| {
            let is_selected = if is_directory {
                !root.filter.exclude.matched(path, true).is_ignore()
            } else {
                root.filter.selects_file(path)
            };
            is_selected && !self.generated.excludes(&root.base, &root.base.join(path))
        })
    }

    /// Reads the files for a workspace. Fails unless the only input is a directory.
    pub(super) fn read_workspace_tree(&self, workspace: &WorkspaceSpec) -> Result<FileTree, SourceError> {
        let [root @ InputRoot { file: None, .. }] = self.all.as_slice() else {
            let name = self.all.first().map_or("", |root| &root.name);
            return Err(unreadable(name, "a workspace needs one directory as its input"));
        };
        let takes = |path: &str, kind: FileType| {
            let name = path.rsplit('/').next().unwrap_or(path);
            self.selects(path, kind.is_dir())
                && (workspace.hidden || !name.starts_with('.') || name == IGNORE_FILE)
        };
        let local = (!self.is_upload()).then_some(root.base.as_path());
        let rules = local.map_or_default(IgnoreRules::inherited_by);
        let tracked = local.map_or_default(tracked_paths);
        let seen = scan(
            &root.base,
            &DirectorySnapshot::default(),
            &rules,
            &tracked,
            &takes,
        )
        .map_err(|problem| {
            unreadable(
                &root.name,
                &format!("{problem}; leave files out with `exclude` or `{IGNORE_FILE}`"),
            )
        })?;
        Ok(seen.tree)
    }

    /// Opens the only file in the inputs. If an input names the file directly, it is allowed even if a job generated it.
    pub(super) fn open_only_file(&self) -> Result<(String, (File, Metadata)), SourceError> {
        if let [root @ InputRoot { file: Some(name), .. }] = self.all.as_slice() {
            return Ok((name.clone(), root.open_regular(name, name)?));
        }
        match self.walk()?.files.as_slice() {
            [name] => Ok((name.clone(), self.open_file(name)?)),
            files => Err(unreadable(
                "rows",
                &format!(
                    "expected one file, but the directory or upload has {}",
                    files.len()
                ),
            )),
        }
    }

    /// Opens a file, rejecting any path outside the inputs.
    pub(super) fn open_file(&self, path: &str) -> Result<(File, Metadata), SourceError> {
        let (root, below) = self.resolve(path)?;
        let mut opened = root.open_regular(below, path);
        // Kubernetes may replace the volume's directory between resolving and opening. The second attempt finds the new
        // one.
        for _ in 0..2 {
            let is_linked = matches!(
                opened,
                Err(SourceError::Outside { .. } | SourceError::Missing { .. })
            );
            let Some(real) = is_linked.then(|| volume::real_path(&root.base, below)).flatten() else {
                break;
            };
            opened = root.open_regular(&real, path);
        }
        opened
    }

    fn resolve<'a>(&'a self, path: &'a str) -> Result<(&'a InputRoot, &'a str), SourceError> {
        if path.is_empty() || path.len() > PATH_BYTES_MAX || path.contains('\0') {
            return Err(outside_error(path));
        }
        // An input without a label matches every path.
        let labelled = self.all.iter().filter(|root| root.label.is_some());
        labelled
            .chain(self.all.first())
            .find_map(|root| root.relative_path(path).map(|below| (root, below)))
            .filter(|(root, below)| {
                root.file.is_some() || (is_visible_relative(below) && root.filter.selects_file(below))
            })
            .filter(|(root, below)| !self.generated.excludes(&root.base, &root.base.join(below)))
            .ok_or_else(|| outside_error(path))
    }
}

impl InputRoot {
    fn open(input: &InputSpec) -> Result<Self, SourceError> {
        let shown = input.path.display().to_string();
        let full = fs::canonicalize(&input.path).map_err(|error| source_error(&shown, &error))?;
        let metadata = fs::metadata(&full).map_err(|error| source_error(&shown, &error))?;
        // Only the root of the file system has no name.
        let name = full
            .file_name()
            .map_or_else(|| "root".into(), |name| name.to_string_lossy());
        let name = name.into_owned();
        let filter = InputFilter::new(input)?;
        if metadata.is_dir() {
            return Ok(Self {
                name,
                label: None,
                base: full,
                file: None,
                filter,
            });
        }
        let (Some(base), Some(file), true) = (full.parent(), full.file_name(), metadata.is_file()) else {
            return Err(unreadable(&shown, "it is neither a file nor a directory"));
        };
        let Some(file) = file.to_str() else {
            return Err(unreadable(&shown, "its name is not UTF-8"));
        };
        Ok(Self {
            name,
            label: None,
            base: base.to_path_buf(),
            file: Some(file.to_owned()),
            filter,
        })
    }

    /// Opens a regular file whose path has no symbolic links. `path` is the name used in errors.
    fn open_regular(&self, below: &str, path: &str) -> Result<(File, Metadata), SourceError> {
        let full = self.base.join(below);
        #[cfg(target_os = "linux")]
        if let Some(opened) = open_without_links(&full, path)? {
            return Ok(opened);
        }
        let checked = check_on_disk(&self.base, below, path)?;
        let file = open_nonblocking(&full).map_err(|error| source_error(path, &error))?;
        let metadata = file.metadata().map_err(|error| source_error(path, &error))?;
        let again = check_on_disk(&self.base, below, path)?;
        if !same_file(&checked, &metadata) || !same_file(&again, &metadata) {
            return Err(outside_error(path));
        }
        Ok((file, metadata))
    }

    /// Returns `path` relative to this input's folder, if it belongs to this input.
    fn relative_path<'a>(&'a self, path: &'a str) -> Option<&'a str> {
        match (&self.label, &self.file) {
            (None, None) => Some(path),
            (None, Some(file)) => (path == file).then_some(path),
            (Some(label), None) => path.strip_prefix(label.as_str())?.strip_prefix('/'),
            (Some(label), Some(file)) => (path == label).then_some(file),
        }
    }

    fn labelled_path(&self, below: &str) -> String {
        match (&self.label, &self.file) {
            (None, _) => below.to_owned(),
            (Some(label), None) => format!("{label}/{below}"),
            (Some(label), Some(_)) => label.clone(),
        }
    }

    fn walk(&self, own: &Arc<GeneratedPaths>, result: &mut WalkResult) -> Result<(), SourceError> {
        if let Some(file) = &self.file {
            if own.excludes(&self.base, &self.base.join(file)) {
                result.skip(self.labelled_path(file), SkipReason::OwnOutput);
            } else if self.filter.selects_file(file) {
                result.files.push(self.labelled_path(file));
            }
            return Ok(());
        }
        if own.excludes(&self.base, &self.base) {
            let name = self
                .label
                .clone()
                .unwrap_or_else(|| self.base.display().to_string());
            result.skip(name, SkipReason::OwnOutput);
            return Ok(());
        }
        let mut starts = vec![self.base.clone()];
        while let Some(start) = starts.pop() {
            starts.extend(self.walk_from(&start, own, result)?);
        }
        Ok(())
    }

    /// Lists the files below a directory of this input. Returns the links to volume directories that it found.
    fn walk_from(
        &self,
        start: &Path,
        own: &Arc<GeneratedPaths>,
        result: &mut WalkResult,
    ) -> Result<Vec<PathBuf>, SourceError> {
        let mut linked = Vec::new();
        let filter = self.filter.clone();
        let base = self.base.clone();
        let left_out = Arc::clone(own);
        let left = Arc::new(Mutex::new(Vec::new()));
        let leaving = Arc::clone(&left);
        let walk = WalkBuilder::new(start)
            .standard_filters(false)
            .follow_links(false)
            .filter_entry(move |entry| {
                let is_entered = entry.depth() == 0 || filter.should_visit(&base, entry);
                let is_own = is_entered && left_out.excludes(&base, entry.path());
                if is_own && !entry.path_is_symlink() {
                    let mut left = leaving.lock().unwrap_or_else(PoisonError::into_inner);
                    left.push(entry.path().to_owned());
                }
                is_entered && !is_own
            })
            .build();
        for entry in walk {
            match entry {
                Ok(entry) if entry.depth() == 0 => {}
                Ok(entry) => linked.extend(self.record_entry(&entry, result)),
                Err(error) => self.record_error(&error, result)?,
            }
            if result.files.len() + result.skipped.len() > FILES_MAX {
                let detail =
                    format!("it contains more than {FILES_MAX} files; narrow it with include or exclude");
                return Err(unreadable(&self.base.display().to_string(), &detail));
            }
        }
        let left = std::mem::take(&mut *left.lock().unwrap_or_else(PoisonError::into_inner));
        for path in left {
            let below = path.strip_prefix(&self.base).unwrap_or(&path);
            result.skip(
                self.labelled_path(&below.to_string_lossy()),
                SkipReason::OwnOutput,
            );
        }
        Ok(linked)
    }

    /// Adds a file to `result`. If the entry is a link to a directory of a Kubernetes volume, returns its path instead.
    fn record_entry(&self, entry: &ignore::DirEntry, result: &mut WalkResult) -> Option<PathBuf> {
        let below = entry.path().strip_prefix(&self.base).ok()?;
        let name = to_slash_path(below);
        let mut kind = entry.file_type()?;
        if kind.is_symlink()
            && let Some(real) = name.as_ref().and_then(|name| volume::real_path(&self.base, name))
        {
            kind = fs::symlink_metadata(self.base.join(real)).map_or(kind, |real| real.file_type());
            if kind.is_dir() && !self.filter.exclude.matched(below, true).is_ignore() {
                return Some(entry.path().to_owned());
            }
        }
        if kind.is_dir() || !self.filter.selects_file(below) {
            return None;
        }
        match name.map(|name| self.labelled_path(&name)) {
            None => result.skip(
                self.labelled_path(&below.to_string_lossy()),
                SkipReason::PathNotUtf8,
            ),
            Some(path) if kind.is_symlink() => result.skip(path, SkipReason::SymbolicLink),
            Some(path) if kind.is_file() => result.files.push(path),
            Some(path) => result.skip(path, SkipReason::NotAFile),
        }
        None
    }

    fn record_error(&self, error: &ignore::Error, result: &mut WalkResult) -> Result<(), SourceError> {
        let path = failed_path(error).unwrap_or(&self.base);
        if error.io_error().is_some_and(|error| is_out_of_descriptors(error)) {
            return Err(SourceError::DescriptorsExhausted {
                path: path.display().to_string(),
            });
        }
        match path.strip_prefix(&self.base) {
            Ok(below) if below.as_os_str().is_empty() => {
                Err(unreadable(&self.base.display().to_string(), &error.to_string()))
            }
            Ok(below) => {
                result.skip(
                    self.labelled_path(&below.to_string_lossy()),
                    SkipReason::Unreadable,
                );
                Ok(())
            }
            Err(_) => Ok(()),
        }
    }
}

impl WalkResult {
    fn skip(&mut self, path: String, reason: SkipReason) {
        self.skipped.push(SkippedFile { path, reason });
    }
}

/// Returns `name`, with a numeric suffix if one of `roots` already uses it as its label.
fn unique_label(roots: &[InputRoot], name: &str) -> String {
    let taken = |label: &str| roots.iter().any(|other| other.label.as_deref() == Some(label));
    let mut label = name.to_owned();
    let mut number = 1;
    while taken(&label) {
        number += 1;
        label = format!("{name}~{number}");
    }
    label
}

/// Include and exclude globs with `.gitignore` semantics: a pattern without a slash matches at any depth, and a pattern
/// that matches a folder matches all of its contents.
#[derive(Clone)]
struct InputFilter {
    include: Option<Gitignore>,
    exclude: Gitignore,
}

impl InputFilter {
    fn new(input: &InputSpec) -> Result<Self, SourceError> {
        let include = (!input.include.is_empty())
            .then(|| compile_globs(&input.include))
            .transpose()?;
        Ok(Self {
            include,
            exclude: compile_globs(&input.exclude)?,
        })
    }

    /// Whether the globs select the file at this relative path.
    fn selects_file(&self, below: impl AsRef<Path>) -> bool {
        let fits = |globs: &Gitignore| globs.matched_path_or_any_parents(&below, false).is_ignore();
        !fits(&self.exclude) && self.include.as_ref().is_none_or(fits)
    }

    /// Whether a walk visits this entry.
    fn should_visit(&self, base: &Path, entry: &ignore::DirEntry) -> bool {
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            return false;
        }
        let is_dir = entry.file_type().is_some_and(|kind| kind.is_dir());
        let below = entry.path().strip_prefix(base).unwrap_or(entry.path());
        !(is_dir && self.exclude.matched(below, true).is_ignore())
    }
}

fn compile_globs(patterns: &[String]) -> Result<Gitignore, SourceError> {
    let wrong = |pattern: &str, detail: &str| SourceError::Pattern {
        pattern: pattern.to_owned(),
        detail: detail.to_owned(),
    };
    let mut builder = GitignoreBuilder::new("");
    builder.allow_unclosed_class(false);
    for pattern in patterns {
        match pattern.trim().chars().next() {
            None => return Err(wrong(pattern, "it is empty")),
            Some('!') => return Err(wrong(pattern, "a leading `!` has no meaning here; use `exclude`")),
            Some('#') => return Err(wrong(pattern, "a leading `#` must be written `\\#`")),
            Some(_) => {}
        }
        if let Err(error) = builder.add_line(None, pattern) {
            return Err(wrong(pattern, &error.to_string()));
        }
    }
    builder
        .build()
        .map_err(|error| wrong(&patterns.join(" "), &error.to_string()))
}

/// Whether every component of a relative path is non-empty and not hidden, which also rules out `..`.
fn is_visible_relative(below: &str) -> bool {
    let foreign = cfg!(windows) && below.contains(['\\', ':']);
    !foreign
        && below
            .split('/')
            .all(|name| !name.is_empty() && !name.starts_with('.'))
}

/// Opens a regular file while the kernel atomically rejects symbolic links in any path component. Returns `None` if the
/// kernel lacks `openat2` or a sandbox forbids it.
#[cfg(target_os = "linux")]
fn open_without_links(full: &Path, path: &str) -> Result<Option<(File, Metadata)>, SourceError> {
    use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
    use rustix::io::Errno;

    let open = |flags: OFlags| {
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = match openat2(CWD, full, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS) {
            Err(Errno::NOSYS | Errno::PERM) => return Ok(None),
            Err(Errno::LOOP) => return Err(outside_error(path)),
            opened => File::from(opened.map_err(|error| source_error(path, &error.into()))?),
        };
        let metadata = file.metadata().map_err(|error| source_error(path, &error))?;
        if metadata.is_symlink() {
            Err(outside_error(path))
        } else if metadata.is_file() {
            Ok(Some((file, metadata)))
        } else {
            Err(unreadable(path, "it is not a regular file"))
        }
    };
    // Check the file type with `O_PATH` first, because opening a device can have side effects.
    match open(OFlags::PATH)? {
        Some(_) => open(OFlags::RDONLY | OFlags::NONBLOCK),
        None => Ok(None),
    }
}

/// Checks that no component of `below` is a symbolic link and that it names a regular file. Returns the file's
/// metadata.
fn check_on_disk(base: &Path, below: &str, path: &str) -> Result<Metadata, SourceError> {
    let mut full = base.to_path_buf();
    let mut last = None;
    for name in below.split('/') {
        full.push(name);
        let metadata = fs::symlink_metadata(&full).map_err(|error| source_error(path, &error))?;
        if metadata.is_symlink() {
            return Err(outside_error(path));
        }
        last = Some(metadata);
    }
    // This also rejects a base that has become a link since the inputs were opened.
    if fs::canonicalize(&full).map_err(|error| source_error(path, &error))? != full {
        return Err(outside_error(path));
    }
    last.filter(Metadata::is_file)
        .ok_or_else(|| unreadable(path, "it is not a regular file"))
}

/// Opens a file without blocking. If the file was replaced with a pipe after the check, a normal open would wait for a
/// writer.
fn open_nonblocking(full: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::OpenOptionsExt as _;
        let flags = rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::NOFOLLOW;
        options.custom_flags(flags.bits().cast_signed());
    }
    options.open(full)
}

#[cfg(unix)]
fn same_file(one: &Metadata, other: &Metadata) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

#[cfg(not(unix))]
fn same_file(one: &Metadata, other: &Metadata) -> bool {
    one.file_type() == other.file_type()
}

fn to_slash_path(below: &Path) -> Option<String> {
    let names: Option<Vec<&str>> = below.iter().map(|name| name.to_str()).collect();
    names.map(|names| names.join("/"))
}

fn failed_path(error: &ignore::Error) -> Option<&Path> {
    match error {
        ignore::Error::WithPath { path, .. } => Some(path),
        ignore::Error::Loop { child, .. } => Some(child),
        ignore::Error::WithDepth { err, .. } | ignore::Error::WithLineNumber { err, .. } => failed_path(err),
        _ => None,
    }
}

fn outside_error(path: &str) -> SourceError {
    SourceError::Outside {
        path: path.to_owned(),
    }
}

pub(super) fn unreadable(path: &str, detail: &str) -> SourceError {
    SourceError::Unreadable {
        path: path.to_owned(),
        detail: detail.to_owned(),
    }
}

pub(super) fn source_error(path: &str, error: &io::Error) -> SourceError {
    if is_out_of_descriptors(error) {
        return SourceError::DescriptorsExhausted {
            path: path.to_owned(),
        };
    }
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => SourceError::Missing {
            path: path.to_owned(),
        },
        _ => unreadable(path, &error.to_string()),
    }
}

#[cfg(test)]
mod tests;
