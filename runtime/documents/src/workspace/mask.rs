//! Selects the parts of the input that are visible through a working copy's overlay: ignored files and empty
//! directories, which a tree does not contain.
//!
//! Everything else is masked, including the files that the working copy also has, because an agent may delete
//! them from the copy and the user may change them in the input.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use anthill_contracts::ports::workspace::WorkspaceCommandConfig;
use rustix::fs::{Access, AtFlags, Timespec, Timestamps, UTIME_NOW, access, utimensat};
use rustix::process::{getegid, geteuid};

use super::disk::DirectoryHandle;
use super::ignored::{IGNORE_FILE, IgnoreRules, PRIVATE_NAMES, is_private};
use super::tree::{DEPTH_MAX, FileTree, TreeEntryKind};

/// Directories in a project's root that hold its installed dependencies.
const DEPENDENCIES: [&str; 2] = [".venv", "node_modules"];

/// Common names of build output directories. They are hidden from checks, which could otherwise pass on output built
/// from the old code.
const BUILD_OUTPUT_DIRS: [&str; 7] = [".next", "_build", "bin", "build", "dist", "lib", "out"];

/// Maximum number of entries in ignored directories that are checked for changes before each command.
const WATCHED_MAX: usize = 20_000;

/// Maximum size of an ignored file that is copied into a working copy if the machine cannot create a `SandboxView`.
const COPIED_BYTES_MAX: u64 = 1024 * 1024;

/// The state of a job's input that all its working copies share.
pub struct WorkspaceProject {
    pub commands: WorkspaceCommandConfig,
    pub base: Arc<FileTree>,
    pub rules: IgnoreRules,
    /// Ensures that the failure to create a `SandboxView` is logged only once.
    pub no_view_warning: Once,
}

/// The parts of the input that a program may see. Paths are relative to the input.
#[derive(Default)]
pub struct OverlayMask {
    input: PathBuf,
    /// Dependency directories, including virtual environments of any name.
    dependency_dirs: Vec<PathBuf>,
    is_for_check: bool,
    /// The outermost visible entries.
    visible: Vec<PathBuf>,
    hidden: Vec<PathBuf>,
    /// The files and directories that are checked to detect an outdated mask, each with its last change time.
    watched: Vec<(PathBuf, Option<(i64, i64)>)>,
}

impl WorkspaceProject {
    pub fn new(commands: WorkspaceCommandConfig, base: Arc<FileTree>) -> Self {
        let input = commands
            .input
            .as_ref()
            .filter(|input| !input.is_upload())
            .and_then(|input| input.directory());
        let rules = input.map(|input| IgnoreRules::inherited_by(input).for_copy(input, Arc::clone(&base)));
        Self {
            rules: rules.unwrap_or_default(),
            commands,
            base,
            no_view_warning: Once::new(),
        }
    }

    /// Returns the directories of installed dependencies. Links are excluded, because they could point anywhere.
    pub fn dependencies(&self) -> impl Iterator<Item = PathBuf> {
        let paths = self
            .commands
            .origin
            .iter()
            .flat_map(|input| DEPENDENCIES.map(|name| input.join(name)));
        paths.filter(|path| path.symlink_metadata().is_ok_and(|about| about.is_dir()))
    }
}

impl OverlayMask {
    /// Computes the mask for a program whose `may.read` paths are `granted`.
    pub fn new(project: &WorkspaceProject, granted: &[PathBuf], is_for_check: bool) -> Self {
        let mut mask = Self {
            is_for_check,
            ..Self::default()
        };
        if let Some(input) = &project.commands.origin {
            let granted = granted
                .iter()
                .flat_map(fs::canonicalize)
                .filter(|place| place != input);
            let granted: Vec<PathBuf> = granted
                .filter_map(|place| Some(place.strip_prefix(input).ok()?.to_owned()))
                .collect();
            mask.input.clone_from(input);
            let names = fs::read_dir(input)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| PathBuf::from(entry.file_name()));
            mask.dependency_dirs = names
                .filter(|name| input.join(name).join("pyvenv.cfg").exists())
                .chain(DEPENDENCIES.map(PathBuf::from))
                .collect();
            if mask
                .walk(project, &granted, Path::new(""), &project.rules, false)
                .is_err()
            {
                mask.visible.clear();
            }
            // Hide these in advance, because the user may create them while a command runs.
            let private = PRIVATE_NAMES
                .into_iter()
                .chain([".env.local"])
                .filter(|name| input.join(name).symlink_metadata().is_err());
            mask.hidden.extend(private.map(PathBuf::from));
        }
        mask
    }

    /// Classifies a directory's entries as visible or hidden. If `is_closed`, only granted paths are visible.
    fn walk(
        &mut self,
        project: &WorkspaceProject,
        granted: &[PathBuf],
        directory: &Path,
        outer: &IgnoreRules,
        is_closed: bool,
    ) -> io::Result<()> {
        let real = self.input.join(directory);
        let prefix = directory.join("").to_string_lossy().into_owned();
        let rules = outer.enter(
            &prefix,
            project.base.0.get(&*format!("{prefix}{IGNORE_FILE}")).cloned(),
        );

        let is_watched =
            !outer.ignores_all || self.watched.len() < WATCHED_MAX && !self.is_dependency(directory);
        if is_watched {
            self.watched.push((real.clone(), change_time(&real)));
        }
        for entry in fs::read_dir(real)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            let path = directory.join(entry.file_name());
            let text = path.to_string_lossy();
            if project.base.0.contains_key(&*text) {
                self.hidden.push(path);
                continue;
            }
            let name = &text[prefix.len()..];
            let is_granted = granted.iter().any(|place| path.starts_with(place)) || self.is_dependency(&path);
            let is_ignored = rules.ignores(&text, kind.is_dir());
            let is_stale = self.is_for_check
                && is_ignored
                && !rules.ignores_all
                && kind.is_dir()
                && BUILD_OUTPUT_DIRS.contains(&name);
            let is_selected = || {
                project.commands.reads_ignored
                    && project
                        .commands
                        .input
                        .as_ref()
                        .is_some_and(|input| input.selects(&text, kind.is_dir()))
            };
            let is_open = granted.contains(&path)
                || !is_closed && !is_private(name) && (is_granted || !is_stale && is_selected());
            let is_shown = is_open && (is_granted || is_ignored);
            if !kind.is_dir() {
                if is_shown && is_watched && self.watched.len() < WATCHED_MAX {
                    self.watched.push((entry.path(), change_time(&entry.path())));
                }
                let list = if is_shown && (kind.is_file() || kind.is_symlink()) {
                    &mut self.visible
                } else {
                    &mut self.hidden
                };
                list.push(path);
                continue;
            }
            let before = [self.visible.len(), self.hidden.len(), self.watched.len()];
            let is_entered = (is_open || granted.iter().any(|place| place.starts_with(&path)))
                && path.iter().count() <= DEPTH_MAX;
            let is_read = is_entered && self.walk(project, granted, &path, &rules, !is_open).is_ok();
            let has_shown = self.visible.len() > before[0];
            if is_read && (is_shown || !has_shown && self.hidden.len() == before[1]) {
                self.visible.truncate(before[0]);
                self.visible.push(path);
            } else if !is_read || !has_shown {
                self.visible.truncate(before[0]);
                self.hidden.truncate(before[1]);
                self.watched.truncate(before[2]);
                self.hidden.push(path);
            }
        }
        Ok(())
    }

    /// Whether a watched part of the input has changed.
    pub fn is_outdated(&self) -> bool {
        self.watched.iter().any(|(path, time)| change_time(path) != *time)
    }

    /// Writes the mask as an overlay layer. Returns `false` without writing if nothing is visible.
    pub fn write(&self, layer: &Path) -> io::Result<bool> {
        if self.visible.is_empty() {
            return Ok(false);
        }
        // A user namespace maps only one user and one group, so the overlay cannot copy up files that others own.
        let own = (geteuid().as_raw(), getegid().as_raw());
        let is_shared = |path: &PathBuf| {
            path.symlink_metadata()
                .is_ok_and(|about| (about.uid(), about.gid()) != own)
                && access(path, Access::WRITE_OK).is_ok()
        };
        if own.0 != 0
            && let Some(path) = self
                .visible
                .iter()
                .map(|path| self.input.join(path))
                .find(is_shared)
        {
            return Err(io::Error::other(format!(
                "`{}` belongs to another user or group",
                path.display()
            )));
        }
        if layer.exists() {
            fs::remove_dir_all(layer)?;
        }
        fs::create_dir(layer)?;
        let mut last: Option<PathBuf> = None;
        for path in self.hidden.iter().map(|path| layer.join(path)) {
            // A hard link is cheaper than a new device node.
            if last.is_none_or(|last| fs::hard_link(last, &path).is_err()) {
                fs::create_dir_all(path.parent().unwrap_or(layer))?;
                whiteout(&path)?;
            }
            last = Some(path);
        }
        Ok(true)
    }

    /// Sets the modification time of each file that differs from the input to now, so that it is newer than
    /// existing build output. If `is_new`, also gives unchanged files the modes and times that they have in the
    /// input, so that existing build output remains valid.
    pub fn set_times(&self, tree: &FileTree, copy: &Path, is_new: bool) {
        let Some(input) = DirectoryHandle::open(&self.input)
            .ok()
            .filter(|_| !self.visible.is_empty())
        else {
            return;
        };
        let now = Timespec {
            tv_sec: 0,
            tv_nsec: UTIME_NOW,
        };
        let now = Timestamps {
            last_access: now,
            last_modification: now,
        };
        for (path, entry) in tree
            .0
            .iter()
            .filter(|(_, entry)| entry.kind != TreeEntryKind::Link)
        {
            let _ = self.input.join(&**path).metadata().and_then(|about| {
                if input.read(path)? != *entry {
                    let (parent, name) = DirectoryHandle::open(copy)?.open_parent(path)?;
                    utimensat(&parent.0, name, &now, AtFlags::SYMLINK_NOFOLLOW)?;
                } else if is_new {
                    let file = File::open(copy.join(&**path))?;
                    file.set_modified(about.modified()?)?;
                    file.set_permissions(about.permissions())?;
                }
                Ok(())
            });
        }
    }

    /// Returns the ignored files that programs have changed since the last call. Omits files inside ignored directories.
    pub fn take_changed(&mut self, copy: &Path) -> Vec<PathBuf> {
        self.visible
            .extract_if(.., |path| {
                copy.join(path)
                    .symlink_metadata()
                    .is_ok_and(|about| about.is_file())
            })
            .collect()
    }

    fn is_dependency(&self, path: &Path) -> bool {
        self.dependency_dirs.iter().any(|root| path.starts_with(root))
    }

    /// Fallback for a new working copy without a `SandboxView`: links dependency directories, copies small ignored files.
    pub fn populate_without_view(&self, project: &WorkspaceProject, copy: &Path) -> io::Result<()> {
        for installed in project.dependencies() {
            // The name already exists in the copy if git tracks it.
            let _ = symlink(&installed, copy.join(installed.file_name().unwrap_or_default()));
        }
        let copy = DirectoryHandle::open(copy)?;
        let is_small = |path: &&str| {
            self.input
                .join(path)
                .metadata()
                .is_ok_and(|about| about.is_file() && about.len() <= COPIED_BYTES_MAX)
        };
        let paths = self.visible.iter().filter_map(|path| path.to_str());
        for path in paths
            .filter(is_small)
            .filter(|path| project.rules.would_ignore(&project.base, path))
        {
            // The parent directory may have been removed from the copy.
            let _ = copy.open_parent(path).and_then(|(parent, name)| {
                parent.create(name, &*DirectoryHandle::open(&self.input)?.read(path)?)
            });
        }
        Ok(())
    }
}

fn change_time(path: &Path) -> Option<(i64, i64)> {
    path.symlink_metadata()
        .ok()
        .map(|about| (about.ctime(), about.ctime_nsec()))
}

#[cfg(target_os = "linux")]
fn whiteout(path: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, FileType, Mode, mknodat};

    Ok(mknodat(CWD, path, FileType::CharacterDevice, Mode::empty(), 0)?)
}

#[cfg(not(target_os = "linux"))]
fn whiteout(_: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
