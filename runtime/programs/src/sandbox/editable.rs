//! Discovery of the sources of editable installs (`pip install -e`), which are outside the Python environment.
//!
//! The environment lists them in `.pth` files and finder modules. Only modules and packages are made
//! readable, never a project's other files, such as `.env` and `.git`. The search runs at every program
//! start, because these sources change as people edit them.

use std::fs;
use std::path::{Path, PathBuf};

use super::runtimes::{entries, is_private, is_regular, name, read_text};

/// File names that identify a directory as a bundle or a checkout. A Python environment inside one may have
/// been shipped with it, and so is untrusted.
const PROJECT_MARKERS: [&str; 3] = ["bundle.toml", "roles", ".git"];

/// Maximum nesting of namespace packages, which have no `__init__.py`.
const DEPTH_MAX: usize = 3;

/// Maximum number of paths that are examined for one environment.
const EXAMINED_PATHS_MAX: usize = 4096;

/// The paths that Python needs to import editable installs.
#[derive(Debug, Default)]
pub(super) struct EditableSources {
    /// Modules and packages.
    pub(super) read: Vec<PathBuf>,
    /// The directories that Python searches for modules.
    pub(super) listed: Vec<PathBuf>,
    /// The directories that, if put in `PYTHONPATH`, would make the same modules importable.
    pub(super) roots: Vec<PathBuf>,
    steps: usize,
}

impl EditableSources {
    /// Finds the editable sources of a Python environment that a bundle has chosen. If the environment is inside a
    /// bundle or a checkout, only sources inside that same directory are returned.
    pub(super) fn from_untrusted(root: &Path, home: Option<&Path>) -> Self {
        let is_origin = |folder: &&Path| PROJECT_MARKERS.iter().any(|mark| folder.join(mark).exists());
        Self::find_within(
            root,
            root.ancestors().find(is_origin).unwrap_or(Path::new("/")),
            home,
        )
    }

    /// Finds the editable sources of a Python environment that the operator has put on `PATH`.
    pub(super) fn from_trusted(root: &Path, home: Option<&Path>) -> Self {
        Self::find_within(root, Path::new("/"), home)
    }

    fn find_within(root: &Path, boundary: &Path, home: Option<&Path>) -> Self {
        let versions = entries(&root.join("lib")).filter(|folder| name(folder).starts_with("py"));
        let files = versions.flat_map(|folder| entries(&folder.join("site-packages")));
        let mut sources = Self::default();
        for target in files.flat_map(|file| targets(&file)).take(EXAMINED_PATHS_MAX) {
            // A finder names a single module without its extension.
            let real = fs::canonicalize(&target).or_else(|_| fs::canonicalize(target.with_extension("py")));
            let Ok(mut real) = real else { continue };
            if real.ends_with("__init__.py") {
                real.pop();
            }
            if real.starts_with(boundary) && !is_private(&real, home) {
                sources.add_target(real);
            }
        }
        sources
    }

    fn add_target(&mut self, target: PathBuf) {
        let before = self.read.len();
        if is_module(&target) || is_package(&target) {
            self.roots.extend(target.parent().map(Path::to_owned));
            return self.read.push(target);
        }
        self.search(&target, DEPTH_MAX);
        if self.read.len() > before {
            self.roots.push(target.clone());
            self.listed.push(target);
        }
    }

    fn search(&mut self, folder: &Path, depth: usize) {
        let mut namespaces = Vec::new();
        for path in entries(folder).take(EXAMINED_PATHS_MAX.saturating_sub(self.steps)) {
            self.steps += 1;
            if name(&path).starts_with('.') || path.is_symlink() {
                continue;
            }
            if is_module(&path) || is_package(&path) || name(&path).ends_with(".egg-info") {
                self.read.push(path);
            } else if depth > 0 && name(&path) != "node_modules" && !name(&path).contains(['.', '-']) {
                namespaces.push(path);
            }
        }
        for namespace in namespaces {
            self.search(&namespace, depth - 1);
        }
    }
}

/// Returns the paths that a file in `site-packages` adds to the module search path.
fn targets(file: &Path) -> Vec<PathBuf> {
    if has_extension(file, "pth") {
        let text = read_text(file);
        let lines = text.lines().map(str::trim_end);
        let paths = lines.filter(|line| !line.is_empty() && !line.starts_with("import "));
        return paths.map(|line| file.with_file_name(line)).collect();
    }
    // Finders are named `__editable___NAME_finder.py` by setuptools, and `_editable_impl_NAME.py` by Hatch and PDM.
    if !has_extension(file, "py") || !name(file).trim_start_matches('_').starts_with("editable") {
        return Vec::new();
    }
    let text = read_text(file);
    let quoted = text.split(['\'', '"']).filter(|piece| piece.starts_with('/'));
    quoted.map(PathBuf::from).collect()
}

fn is_module(path: &Path) -> bool {
    (has_extension(path, "py") || has_extension(path, "so")) && is_regular(path)
}

fn is_package(path: &Path) -> bool {
    is_regular(&path.join("__init__.py"))
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}
