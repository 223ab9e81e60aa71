//! Views: private file system, process and network namespaces for a workspace's program, with the workspace copy
//! mounted at the project's path.
//!
//! This module plans the view. A [launcher](super::launcher) creates the namespaces, and their [first process](init)
//! sets up the [mounts] and starts the program. Bubblewrap is not used, because it would be a second program to install
//! and the versions in current distributions cannot mount overlays.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anthill_contracts::ports::program::Permits;
use anthill_contracts::ports::workspace::{SITE_HOME, SandboxView};
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use super::launcher::{Launcher, unsupported};
use super::{ProgramPaths, Sandbox, Spawner, ancestor_files, has_host_list, outermost_paths, runtimes};
use crate::PRIVATE_DIR;

pub(super) mod init;
mod mounts;

/// The devices that every program expects. `/dev/tty` is never the user's terminal, because the program has its own session.
const DEVICES: [&str; 6] = [
    "/dev/full",
    "/dev/null",
    "/dev/random",
    "/dev/tty",
    "/dev/urandom",
    "/dev/zero",
];

/// Toolchains and dependencies that are installed outside a project. Each entry is (manifest file of projects that use
/// it, variable that names its directory, default directory under home, subpaths that hold no credentials).
const DEPENDENCY_STORES: [(&str, &str, &str, &[&str]); 5] = [
    (
        "Cargo.toml",
        "RUSTUP_HOME",
        ".rustup",
        &["settings.toml", "toolchains"],
    ),
    ("Cargo.toml", "CARGO_HOME", ".cargo", &["git", "registry"]),
    ("go.mod", "GOPATH", "go", &["pkg/mod"]),
    (
        "package.json",
        "COREPACK_HOME",
        ".cache/node/corepack",
        &["lastKnownGood.json", "v1"],
    ),
    ("pom.xml", "MAVEN_USER_HOME", ".m2", &["repository", "wrapper"]),
];

/// The description of a `SandboxView` that is passed to the launcher.
#[derive(Serialize, Deserialize)]
struct ViewPlan {
    view: SandboxView,
    may: Permits,
    /// The mounts, keyed by their path inside the sandbox, so that parents are mounted before their children.
    mounts: BTreeMap<PathBuf, Mount>,
    /// The symbolic links that lead to mounts, with their targets.
    links: BTreeMap<PathBuf, PathBuf>,
    current_dir: PathBuf,
}

#[derive(Serialize, Deserialize)]
enum Mount {
    /// The host's file or directory at the same path.
    ReadOnly,
    Writable(PathBuf),
    Project,
    /// An empty directory that hides the existing contents.
    Empty,
}

impl Sandbox {
    /// Returns a spawner that runs `command` in `view`, and sets the command's path variables to match the view's file
    /// system. `variable` looks up a variable in this process's environment.
    pub(crate) fn in_view(
        &self,
        view: &SandboxView,
        may: &Permits,
        paths: &ProgramPaths<'_>,
        command: &mut Command,
        variable: impl Fn(&str) -> Option<PathBuf>,
    ) -> io::Result<Spawner> {
        self.enforcement(may).check(may.strict)?;
        let (mut named, executables) = self.readable_paths(view, may, paths, command, variable);
        let mut read = outermost_paths(named.iter().cloned());
        read.retain(|path| !path.starts_with(&view.path) && !path.starts_with(&self.hidden));
        let is_read = |path: &Path| read.iter().any(|place| path.starts_with(place));
        let is_free =
            |path: &Path| path.parent().is_some() && !is_read(path) && !path.starts_with(&view.path);
        if let Some(taken) = ["/tmp", "/dev/shm"].iter().find(|path| !is_free(path.as_ref())) {
            return Err(unsupported(format!("`may.read` or the input covers `{taken}`")));
        }
        let temporary = Path::new("/tmp");
        let home = self
            .home
            .as_deref()
            .filter(|home| is_free(home))
            .unwrap_or(temporary);
        let mut mounts: BTreeMap<PathBuf, Mount> =
            read.iter().map(|path| (path.clone(), Mount::ReadOnly)).collect();
        for (index, path) in [home, temporary, "/var/tmp".as_ref(), "/dev/shm".as_ref()]
            .into_iter()
            .enumerate()
        {
            let source = view.state.join(PRIVATE_DIR).join(index.to_string());
            fs::create_dir_all(&source)?;
            // An earlier command may have removed this directory's permissions.
            fs::set_permissions(
                &source,
                fs::Permissions::from_mode(if index == 0 { 0o700 } else { 0o1777 }),
            )?;
            mounts.extend(is_free(path).then(|| (path.to_owned(), Mount::Writable(source))));
        }
        if is_read(&self.hidden) && !self.hidden.starts_with(&view.path) {
            mounts.insert(self.hidden.clone(), Mount::Empty);
        }
        mounts.insert(view.path.clone(), Mount::Project);
        // The data directory is often inside the project, so mount the bundle directory only if it has files.
        let mut current_dir = temporary.to_owned();
        if runtimes::entries(paths.bundle).next().is_some() {
            current_dir = fs::canonicalize(paths.bundle)?;
            mounts.insert(current_dir.clone(), Mount::ReadOnly);
            named.push(paths.bundle.to_owned());
        }
        let mut links = self.base_links.clone();
        for path in named
            .iter()
            .chain(&executables)
            .filter(|path| !self.base_names.contains(path))
        {
            add_links(path, &mut links);
        }
        links.retain(|link, _| is_free(link) && !link.starts_with("/proc"));
        let mut home = home;
        if view.site_home().is_dir() {
            home = SITE_HOME.as_ref();
            mounts.insert(home.to_owned(), Mount::Writable(view.site_home()));
        }
        for (name, value) in [("HOME", home), ("TMPDIR", temporary)] {
            command.env(name, value);
        }

        ViewPlan {
            view: view.clone(),
            may: may.clone(),
            mounts,
            links,
            current_dir,
        }
        .spawner()
    }

    /// Returns two lists: the paths that a program in a view may read, with symlinks unresolved, and the
    /// program's executables and interpreters.
    fn readable_paths(
        &self,
        view: &SandboxView,
        may: &Permits,
        paths: &ProgramPaths<'_>,
        command: &mut Command,
        variable: impl Fn(&str) -> Option<PathBuf>,
    ) -> (Vec<PathBuf>, Vec<PathBuf>) {
        let mut named = self.base_names.clone();
        named.extend(DEVICES.map(PathBuf::from));
        named.extend(may.read.iter().cloned());
        let mut executables = paths.executables.to_vec();
        if view.path != view.files {
            let environments = runtimes::entries(&view.path).filter(|root| runtimes::is_environment(root));
            executables.extend(environments.map(|root| root.join("bin/python")));
            named.extend(ancestor_files(&view.path));
            // Skip directories inside the project, whose symlinks could lead anywhere.
            for (folder, needs) in self
                .linked
                .iter()
                .filter(|(folder, _)| !folder.starts_with(&view.path))
            {
                named.extend_from_slice(needs.get_or_init(|| runtimes::external_paths(folder)));
            }
            named.extend(self.expose_dependency_stores(&view.path, command, &variable));
        }
        named.extend(
            self.grants(
                may,
                &ProgramPaths {
                    executables: &executables,
                    ..*paths
                },
            )
            .read,
        );
        named.retain(|path| !path.starts_with("/proc"));
        (named, executables)
    }

    /// Returns the readable parts of the `DEPENDENCY_STORES` that a project uses, and sets their variables on
    /// `command`.
    fn expose_dependency_stores(
        &self,
        project: &Path,
        command: &mut Command,
        variable: impl Fn(&str) -> Option<PathBuf>,
    ) -> Vec<PathBuf> {
        let mut read = Vec::new();
        for (_, name, default, parts) in DEPENDENCY_STORES
            .iter()
            .filter(|(manifest, ..)| project.join(manifest).exists())
        {
            let root = variable(name).or_else(|| Some(self.home.as_ref()?.join(default)));
            if let Some(root) = root.filter(|root| root.is_absolute() && root.is_dir()) {
                read.extend(parts.iter().map(|part| root.join(part)));
                command.env(name, root);
            }
        }
        read
    }
}

impl ViewPlan {
    fn spawner(&self) -> io::Result<Spawner> {
        let plan = serde_json::to_string(self).map_err(unsupported)?;
        let launcher = Launcher::for_view(plan, has_host_list(&self.may));
        let launcher = launcher.ok_or_else(|| unsupported("this application cannot act as a launcher"))?;
        Ok(Spawner {
            launcher: Some(launcher),
            ..Spawner::default()
        })
    }
}

/// Adds the symbolic links that are followed when resolving `path`.
pub(super) fn add_links(path: &Path, links: &mut BTreeMap<PathBuf, PathBuf>) {
    for step in path.ancestors() {
        let Ok(target) = fs::read_link(step) else { continue };
        let Some(Ok(parent)) = step.parent().map(fs::canonicalize) else {
            continue;
        };
        if links
            .insert(parent.join(step.file_name().unwrap_or_default()), target.clone())
            .is_none()
        {
            add_links(&parent.join(target), links);
        }
    }
}

/// Checks that this machine supports a `SandboxView`, by running an empty program in one.
pub fn check_views() -> io::Result<()> {
    let directory = tempfile::tempdir()?;
    let root = fs::canonicalize(directory.path())?;
    let [files, state, path, mask, hidden] =
        ["files", "state", "project", "mask", "hidden"].map(|name| root.join(name));
    [&files, &state, &path, &mask, &hidden]
        .into_iter()
        .try_for_each(fs::create_dir)?;
    let places = ProgramPaths {
        bundle: &hidden,
        scratch: &hidden,
        workspace: None,
        executables: &[],
    };
    let view = SandboxView {
        files,
        state,
        path,
        mask: Some(mask),
    };
    let sandbox = Sandbox::new(None, None, &hidden)?;
    let spawner = sandbox.in_view(
        &view,
        &Permits::default(),
        &places,
        &mut Command::new("sh"),
        |_| None,
    )?;
    let checked = spawner.launcher.map_or(Ok(()), |launcher| launcher.check());
    crate::scratch::remove_all(&directory.keep());
    checked
}
