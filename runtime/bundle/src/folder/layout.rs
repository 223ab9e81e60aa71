//! Selects the files of a folder or an archive that belong to its bundle, from their paths alone.

use std::collections::BTreeMap;

use super::lock::LOCK;
use super::names::{self, AGENT_FOLDER_NAMES};
use super::{KNOWLEDGE, MANIFEST, POLICY, PROGRAMS, SERVERS, SKILLS, TOOLS};

/// The folder of a bundle's role files.
pub const ROLES: &str = "roles";

/// The subfolders of a bundle, next to its manifest.
pub const PART_FOLDERS: [&str; 7] = [ROLES, "contracts", "plans", TOOLS, KNOWLEDGE, PROGRAMS, SKILLS];

/// The folders of a project in which coding assistants look for agent files.
pub const AGENT_FOLDERS: [&str; 5] = [
    ".claude/agents",
    ".github/agents",
    ".github/chatmodes",
    ".opencode/agent",
    ".opencode/agents",
];

/// The folders that are searched for skills. If two skills share a name, the earlier folder wins.
pub const SKILL_FOLDERS: [&str; 6] = [
    SKILLS,
    ".claude/skills",
    ".agents/skills",
    ".github/skills",
    ".opencode/skills",
    ".opencode/skill",
];

/// Top-level folders whose Markdown files are never agents.
const EXCLUDED_FOLDERS: [&str; 4] = [PROGRAMS, "evals", "anthill-out", "node_modules"];

/// The arrangement of a bundle's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    roles: RoleLocation,
    has_manifest: bool,
    /// Whether the MCP lock file exists. If not, `.mcp.json` is assumed to belong to a coding assistant, and is
    /// ignored.
    has_lock: bool,
}

/// The location of the role files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RoleLocation {
    /// Directly in `roles/`.
    Roles,
    /// Below the [`AGENT_FOLDERS`] and `agents/`.
    Project,
    /// In the top-level folder, and below any folder named `agents`, as in a collection of plugins.
    Plugins,
    /// Anywhere.
    Tree,
}

impl Layout {
    /// Detects the layout from the files' paths, which are relative to the folder and separated by `/`.
    pub fn detect<T>(files: &BTreeMap<String, T>) -> Self {
        let any = |fits: &dyn Fn(&str) -> bool| files.keys().any(|path| fits(path));
        let has_manifest = any(&|path| path == MANIFEST);
        let has_roles =
            any(&|path| child_stem(path, ROLES, ".md").is_some_and(|stem| has_manifest || stem != "README"));
        let has_tools = any(&|path| child_stem(path, TOOLS, ".toml").is_some());
        let is_project = any(&|path| strip_any_folder(path, &AGENT_FOLDERS).is_some_and(is_role_candidate));
        let has_other_roles =
            any(&|path| is_role_candidate(path) && (!path.contains('/') || path.starts_with("agents/")));
        let roles = if has_manifest && (has_roles || has_tools && !has_other_roles) {
            RoleLocation::Roles
        } else if is_project {
            RoleLocation::Project
        } else if has_roles {
            RoleLocation::Roles
        } else if any(&|path| is_searched(path) && is_below_agents(path)) {
            RoleLocation::Plugins
        } else {
            RoleLocation::Tree
        };
        Self {
            roles,
            has_manifest,
            has_lock: files.contains_key(LOCK),
        }
    }

    /// Whether a file belongs to the bundle.
    pub fn contains(self, path: &str) -> bool {
        let is_part = path.split_once('/').is_some_and(|(folder, rest)| {
            let is_own = PART_FOLDERS.contains(&folder) && (folder == PROGRAMS || !rest.contains('/'));
            is_own && !rest.split('/').any(is_ignored)
        });
        matches!(path, MANIFEST | POLICY | LOCK)
            || (path == SERVERS && self.has_lock)
            || (is_part && self.has_parts())
            || strip_any_folder(path, &SKILL_FOLDERS).is_some_and(|rest| !rest.split('/').any(is_ignored))
            || self.is_role_file(path)
    }

    /// Whether the [`PART_FOLDERS`] belong entirely to the bundle. If not, they may contain unrelated files,
    /// and the code that reads the directory or archive must select files by their content.
    pub fn has_parts(self) -> bool {
        self.has_manifest || self.uses_roles_folder()
    }

    /// Whether the roles are in `roles/`.
    pub fn uses_roles_folder(self) -> bool {
        self.roles == RoleLocation::Roles
    }

    /// Whether the roles are in the [`AGENT_FOLDERS`] and `agents/`.
    pub fn is_project(self) -> bool {
        self.roles == RoleLocation::Project
    }

    /// Whether a file may define a role.
    pub fn is_role_file(self, path: &str) -> bool {
        match self.roles {
            RoleLocation::Roles => child_stem(path, ROLES, ".md").is_some(),
            RoleLocation::Project => {
                let below =
                    strip_any_folder(path, &AGENT_FOLDERS).or_else(|| strip_any_folder(path, &["agents"]));
                below.is_some_and(is_role_candidate)
            }
            RoleLocation::Plugins => is_searched(path) && (!path.contains('/') || is_below_agents(path)),
            RoleLocation::Tree => is_searched(path),
        }
    }
}

/// Whether a file or folder with this name is never part of a bundle: it is hidden, like macOS's `._` files, or
/// generated by a tool.
pub fn is_ignored(name: &str) -> bool {
    name.starts_with('.') || matches!(name, "__pycache__" | "__MACOSX")
}

/// Returns a file's name without `ending`, if the file is directly in `folder` and is not ignored.
fn child_stem<'a>(path: &'a str, folder: &str, ending: &str) -> Option<&'a str> {
    let name = strip_any_folder(path, &[folder]).filter(|name| !name.contains('/') && !is_ignored(name))?;
    name.strip_suffix(ending)
}

fn strip_any_folder<'a>(path: &'a str, folders: &[&str]) -> Option<&'a str> {
    folders
        .iter()
        .find_map(|folder| path.strip_prefix(folder)?.strip_prefix('/'))
}

fn is_below_agents(path: &str) -> bool {
    path.rsplit('/')
        .skip(1)
        .any(|folder| AGENT_FOLDER_NAMES.contains(&folder))
}

fn is_searched(path: &str) -> bool {
    strip_any_folder(path, &EXCLUDED_FOLDERS).is_none() && is_role_candidate(path)
}

/// Whether a path is a visible Markdown file other than a README, a skill or a prompt.
fn is_role_candidate(path: &str) -> bool {
    let Some(rest) = path.strip_suffix(".md") else {
        return false;
    };
    let first = names::stem(path).split('.').next().unwrap_or_default();
    let is_other = matches!(first, "README" | "SKILL")
        || [".prompt", ".instructions"]
            .iter()
            .any(|kind| rest.ends_with(kind));
    !is_other && !path.split('/').any(is_ignored)
}

#[cfg(test)]
mod tests;
