//! The files that a language runtime needs outside the system directories: its installation, a virtual environment, and
//! its settings in `/etc`.
//!
//! A bundle chooses the executable, and may have supplied the files around it. So a directory is made readable only if
//! it is recognizably a runtime, access is limited to its standard subdirectories, and no symlink is followed out of
//! it.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The names of interpreters, without a version.
const INTERPRETERS: [&str; 8] = ["bun", "deno", "java", "node", "perl", "pypy", "python", "ruby"];

/// Paths that executables need under their installation prefix (`/opt/python` for `/opt/python/bin`). `Cellar` is where
/// Homebrew stores the executables themselves, and OpenSSL reads the `etc` files when it is loaded.
const PREFIX_PATHS: [&str; 8] = [
    "lib",
    "lib64",
    "libexec",
    "include",
    "pyvenv.cfg",
    "Cellar",
    "etc/openssl@3/cert.pem",
    "etc/openssl@3/openssl.cnf",
];

/// Paths that shims need next to their directory. Version managers such as pyenv and asdf replace executables
/// with shims, which would run the wrong version without these paths.
const SHIM_PATHS: [&str; 5] = ["version", "versions", "installs", "plugins", "defaults"];

/// Additional paths of a JDK. `conf/management` is omitted because it can contain passwords.
const JDK_PATHS: [&str; 6] = [
    "conf/security",
    "conf/logging.properties",
    "conf/net.properties",
    "conf/jaxp.properties",
    "jre",
    "release",
];

/// The directories in `~/.local/share` that contain programs. Others contain a user's data and keys.
const LOCAL_SHARE_PATHS: [&str; 4] = [
    "share/mise/installs",
    "share/pipx",
    "share/uv/python",
    "share/uv/tools",
];

/// Maximum number of bytes read from a file that lists paths.
const TEXT_BYTES_MAX: u64 = 64 * 1024;

/// Returns the sibling paths of the directory `programs` that the executables in it need, such as `lib` for `bin`.
pub(super) fn sibling_paths(programs: &Path) -> Vec<PathBuf> {
    let Some(tree) = programs.parent() else {
        return Vec::new();
    };
    let versions: &[&str] = if programs.ends_with("shims") {
        &SHIM_PATHS
    } else {
        &[]
    };
    let shared: &[&str] = if tree.ends_with(".local") {
        &LOCAL_SHARE_PATHS
    } else {
        &["share"]
    };
    // Homebrew's programs find their libraries through the symlinks in `opt`.
    let links = tree.join("Cellar").exists().then_some(&"opt");
    let parts = PREFIX_PATHS.iter().chain(versions).chain(shared).chain(links);
    parts.map(|part| tree.join(part)).collect()
}

/// Returns further paths that the executables in `programs` need: symlinks that point outside that directory, an
/// enclosing `node_modules`, and the Go installation.
pub(super) fn external_paths(programs: &Path) -> Vec<PathBuf> {
    let leads_out = |path: &PathBuf| {
        path.is_symlink()
            && crate::is_executable(path)
            && fs::canonicalize(path).is_ok_and(|real| !real.starts_with(programs))
    };
    let mut needed: Vec<PathBuf> = entries(programs).filter(leads_out).collect();
    needed.extend(
        programs
            .parent()
            .filter(|parent| parent.ends_with("node_modules"))
            .map(Path::to_owned),
    );
    let go = fs::canonicalize(programs.join("go"))
        .ok()
        .and_then(|go| prefix_for_bin(go.parent()?));
    needed.extend(go.filter(|root| root.join("pkg/tool").is_dir()));
    needed
}

/// Returns the canonical installation prefixes of an executable: its virtual environment and its interpreter's
/// installation. Installations in `/usr` are omitted, because they are always readable.
pub(super) fn install_prefixes(executable: &Path, home: Option<&Path>) -> Vec<PathBuf> {
    let environment = executable.parent().and_then(prefix_for_bin);
    let environment = environment.filter(|root| is_environment(root));
    let mut interpreters = vec![executable.to_owned()];
    if let Some(root) = &environment {
        interpreters.push(root.join("bin/python"));
        // An environment created with `--copies` has no symlink to its interpreter.
        let settings = read_text(&root.join("pyvenv.cfg"));
        let pairs = settings.lines().filter_map(|line| line.split_once('='));
        let base = pairs.filter(|(key, _)| key.trim() == "home").take(1);
        interpreters.extend(base.map(|(_, folder)| Path::new(folder.trim()).join("python3")));
    }
    let installations = interpreters.iter().filter_map(|interpreter| {
        let real = fs::canonicalize(interpreter).ok()?;
        let root =
            (is_interpreter(&real) && !real.starts_with("/usr")).then(|| prefix_for_bin(real.parent()?));
        root.flatten()
    });
    let mut roots: Vec<PathBuf> = environment.iter().cloned().chain(installations).collect();
    roots.retain(|root| !is_private(root, home));
    roots.dedup();
    roots
}

/// Whether a directory is a Python virtual environment.
pub(super) fn is_environment(root: &Path) -> bool {
    is_regular(&root.join("pyvenv.cfg"))
}

/// Returns the paths under an installation prefix that its executables need.
pub(super) fn required_paths(root: &Path) -> Vec<PathBuf> {
    let programs = root.join("bin");
    let mut parts = sibling_paths(&programs);
    if programs.join("java").exists() {
        parts.extend(JDK_PATHS.map(|part| root.join(part)));
    }
    parts.push(programs);
    let resolved = parts.iter().filter_map(|part| fs::canonicalize(part).ok());
    resolved
        .filter(|part| part.starts_with(root) && part != root)
        .collect()
}

/// Returns the Java and Python settings that distributions store in `etc` under versioned names.
pub(super) fn settings_paths(etc: &Path) -> Vec<PathBuf> {
    let of_runtime = |path: &PathBuf| {
        ["java", "python3."]
            .iter()
            .any(|start| name(path).starts_with(start))
    };
    let folders = entries(etc).filter(of_runtime);
    let inside = folders.flat_map(|folder| entries(&folder));
    // `management` holds JMX passwords.
    inside
        .filter(|path| name(path) != "management")
        .flat_map(world_readable)
        .collect()
}

/// Returns `path` if all of it is world-readable, and otherwise its world-readable parts.
fn world_readable(path: PathBuf) -> Vec<PathBuf> {
    let Ok(metadata) = fs::symlink_metadata(&path) else {
        return Vec::new();
    };
    if metadata.is_symlink() || metadata.permissions().mode() & 0o004 == 0 {
        return Vec::new();
    }
    let inside: Vec<PathBuf> = entries(&path).collect();
    let parts: Vec<PathBuf> = inside.iter().cloned().flat_map(world_readable).collect();
    // Prefer a rule for the directory, which also covers files that an upgrade replaces.
    if parts == inside { vec![path] } else { parts }
}

/// Whether a directory is a home directory, contains one, or holds system configuration or state (such as `/etc`).
pub(super) fn is_private(folder: &Path, home: Option<&Path>) -> bool {
    let homes = [Path::new("/root"), Path::new("/home")].into_iter().chain(home);
    homes.into_iter().any(|home| home.starts_with(folder))
        || folder.parent() == Some(Path::new("/home"))
        || ["/etc", "/proc", "/sys", "/dev", "/run"]
            .iter()
            .any(|system| folder.starts_with(system))
}

/// Returns the canonical parent of `programs` if that directory is named `bin`.
fn prefix_for_bin(programs: &Path) -> Option<PathBuf> {
    let programs = fs::canonicalize(programs)
        .ok()
        .filter(|real| real.ends_with("bin"))?;
    programs.parent().map(Path::to_owned)
}

fn is_interpreter(file: &Path) -> bool {
    let letters = name(file).split(|letter: char| letter.is_ascii_digit()).next();
    letters.is_some_and(|letters| INTERPRETERS.contains(&letters)) && crate::is_executable(file)
}

/// Returns whether a path is a regular file, and not a link to one.
pub(super) fn is_regular(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_file())
}

/// Returns the start of a regular file, or an empty string.
pub(super) fn read_text(path: &Path) -> String {
    let mut bytes = Vec::new();
    if is_regular(path) {
        let _ = File::open(path).and_then(|file| file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the paths in a directory, or none if it cannot be listed.
pub(super) fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// Returns the file name, or an empty string if it is missing or not UTF-8.
pub(super) fn name(path: &Path) -> &str {
    path.file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests;
