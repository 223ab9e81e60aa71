//! Packs bundles for upload to a daemon, and restricts what a tenant may push.
//!
//! Archives are read in memory and never unpacked to disk, since a bundle is only a few prompts and schemas. Features
//! that can access the host are limited to bundles whose directory the operator has listed: programs, local secrets,
//! private networks, and native components registered by an application.

use std::collections::BTreeMap;
use std::io::{self, Cursor};
use std::path::Path;

use anthill_bundle::folder::{
    AGENT_FOLDERS, BundleDiagnostic, Files, Layout, MANIFEST, PART_FOLDERS, ROLES, RuntimeCatalog,
    bundle_name, is_ignored,
};
use anthill_bundle::folder::{SERVERS, SKILL_FOLDERS, SKILLS};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{Bundle, CheckSpec, RoleRunner, RoleSpec};
use anthill_contracts::ports::mcp::{McpCall, McpTransport};
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::ports::tool::ToolRun;
use anthill_store::{ArchiveEntry, ArchiveLimits, ArchiveReader};
use anthill_text::{page_url, variables};
use reqwest::Url;
use serde_json::Map;
use tar::{Builder, EntryType, Header};

use super::files::{default_name, load_files, parts};
use super::{built_in_natives, ensure_valid, read_files, runtime_catalog};

/// The remedy shown when a pushed bundle uses an operator-only feature.
const REMEDY: &str = "remove it, or ask the operator to list the bundle's directory in `serve.bundles`";

/// Maximum unpacked size of an archive, which is held in memory. It equals the request size limit.
const BYTES_MAX: u64 = 2 * 1024 * 1024;

/// Maximum number of files in a bundle. An uncompressed tar archive of [`BYTES_MAX`] bytes cannot hold more.
const FILES_MAX: usize = 4096;

/// Packs a bundle directory into a tar archive.
pub fn pack(dir: &Path) -> Result<Vec<u8>, UserError> {
    let mut files = load_files(dir)?;
    let whole = pack_files(dir, files.clone())?;
    let layout = Layout::detect(&files);
    let count = files.len();
    // If a coding assistant's skills make the archive invalid or too large, omit them, so that its agents can
    // still be pushed.
    let foreign = &SKILL_FOLDERS[usize::from(layout.has_parts())..];
    files.retain(|path, _| {
        layout.is_role_file(path) || !foreign.iter().any(|folder| Path::new(path).starts_with(folder))
    });
    if files.len() == count || whole.len() as u64 <= BYTES_MAX && read(&whole).is_ok() {
        return Ok(whole);
    }
    tracing::warn!(target: "anthill_notice", "the project's skills are left out: a pushed bundle has at most 2 MiB, and runs no scripts");
    pack_files(dir, files)
}

fn pack_files(dir: &Path, mut files: Files) -> Result<Vec<u8>, UserError> {
    if !files.contains_key(MANIFEST) {
        // The wrapping directory carries the bundle's name.
        let name = default_name(dir);
        let wrapped = files
            .into_iter()
            .map(|(path, bytes)| (format!("{name}/{path}"), bytes));
        files = wrapped.collect();
    }
    write_tar(&files).map_err(|error| {
        let message = format!("cannot pack the bundle `{}`: {error}", dir.display());
        UserError::new(&codes::BUNDLE_INVALID, message)
    })
}

pub fn write_tar(files: &Files) -> io::Result<Vec<u8>> {
    let mut archive = Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0o600);
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, path, bytes.as_slice())?;
    }
    archive.into_inner()
}

/// Reads a bundle from an archive, rejecting features that a tenant may not push.
pub fn read(archive: &[u8]) -> Result<Bundle, UserError> {
    let (wrapper, files) = unpack(archive).map_err(|error| match error {
        StoreError::Invalid { detail } => UserError::new(
            &codes::REQUEST_INVALID,
            format!("invalid bundle archive: {detail}"),
        ),
        error => error.into(),
    })?;
    let known = RuntimeCatalog {
        natives: built_in_natives().names(),
        // A pushed bundle may not run programs, so it does not matter which are installed.
        has_program: None,
        ..runtime_catalog()
    };
    let mut reading = read_files(&files, &known);
    if let Some(wrapper) = wrapper.filter(|_| !files.contains_key(MANIFEST)) {
        reading.bundle.name = bundle_name(&wrapper);
    }
    ensure_valid("the bundle", &operator_only_violations(&reading.bundle))?;
    ensure_valid("the bundle", &reading.flaws)?;
    Ok(reading.bundle)
}

/// Reads an archive into memory. Returns the name of its single top-level directory, if any, and the bundle's files.
fn unpack(archive: &[u8]) -> Result<(Option<String>, Files), StoreError> {
    let invalid = |detail: String| StoreError::Invalid { detail };
    let limits = ArchiveLimits {
        bytes_max: BYTES_MAX,
        file_bytes_max: BYTES_MAX,
    };
    let mut archive = ArchiveReader::new(Cursor::new(archive), limits);
    let named = archive
        .list()?
        .into_iter()
        .map(|entry| (path_to_string(&entry.name), entry));
    let mut found: BTreeMap<String, ArchiveEntry> = named.collect();
    let wrapper = wrapping_directory(&found);
    if let Some(wrapper) = &wrapper {
        let inside = found.into_values().filter_map(|mut entry| {
            entry.name = entry.name.strip_prefix(wrapper).ok()?.to_owned();
            Some((path_to_string(&entry.name), entry))
        });
        found = inside.collect();
    }
    let layout = Layout::detect(&found);
    // Retain the paths of part folders too, so that a symbolic link in place of one is reported instead of
    // ignored.
    found.retain(|path, _| {
        layout.contains(path) || PART_FOLDERS.contains(&path.as_str()) || parts::is_candidate(layout, path)
    });
    if found.len() > FILES_MAX {
        return Err(invalid(format!("the bundle has more than {FILES_MAX} files")));
    }
    let mut files = Files::new();
    archive.extract(&found.into_values().collect::<Vec<_>>(), |names, content| {
        let mut bytes = Vec::new();
        let read = content.read_to_end(&mut bytes);
        read.map_err(|error| invalid(error.to_string()))?;
        files.extend(names.iter().map(|name| (path_to_string(name), bytes.clone())));
        Ok(())
    })?;
    parts::select(layout, &mut files);
    Ok((wrapper, files))
}

/// Returns the top-level directory that contains all entries of an archive, as after `tar czf bundle.tgz DIRECTORY`.
fn wrapping_directory(found: &BTreeMap<String, ArchiveEntry>) -> Option<String> {
    let is_relevant = |path: &&String| {
        !path.split('/').next().is_some_and(is_ignored)
            || AGENT_FOLDERS.iter().any(|folder| path.starts_with(folder))
    };
    let mut tops = found
        .keys()
        .filter(is_relevant)
        .map(|path| Some(path.split_once('/')?.0));
    let first = tops.next()??;
    let is_part =
        (first == ROLES || is_ignored(first)) && !found.contains_key(&format!("{first}/{MANIFEST}"));
    (!is_part && tops.all(|top| top == Some(first))).then(|| first.to_owned())
}

fn path_to_string(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Returns a violation for each use of an operator-only feature.
fn operator_only_violations(bundle: &Bundle) -> Vec<BundleDiagnostic> {
    let roles = bundle.roles.iter().filter(|(_, role)| runs_program(role));
    let roles = roles.map(|(name, _)| (format!("roles/{name}.md"), "it runs a program"));
    let tools = bundle.tools.iter().filter_map(|(name, tool)| {
        let message = host_access(&tool.run).or_else(|| host_access(&tool.probe.as_ref()?.run))?;
        let file = match tool.run {
            ToolRun::Mcp(_) => SERVERS.to_owned(),
            ToolRun::SkillScript(_) => SKILLS.to_owned(),
            _ => format!("tools/{name}.toml"),
        };
        Some((file, message))
    });
    let files = bundle.files.keys();
    let files = files.map(|path| (path.clone(), "it belongs to a program"));
    let error = |(file, message): (String, &str)| BundleDiagnostic {
        file,
        line: 0,
        message: message.to_owned(),
        remedy: REMEDY.to_owned(),
    };
    let bash = bundle
        .bash
        .iter()
        .map(|_| (MANIFEST.to_owned(), "it has settings for commands"));
    roles.chain(tools).chain(files).chain(bash).map(error).collect()
}

fn runs_program(role: &RoleSpec) -> bool {
    let is_program = |check: &CheckSpec| matches!(check, CheckSpec::Program(_));
    matches!(role.run, RoleRunner::Program(_)) || role.checks.iter().any(is_program)
}

/// Describes how a tool could access the daemon's host or its private network, or returns `None` if it cannot.
fn host_access(run: &ToolRun) -> Option<&'static str> {
    // Only domain names are safe, because they may resolve to a private address only if the operator allows
    // it.
    let has_name = |host: &String| {
        let url = page_url::expand(&format!("https://{host}/"), &Map::new());
        url.is_ok_and(|url| url.domain().is_some())
    };
    match run {
        ToolRun::Program(_) | ToolRun::SkillScript(_) | ToolRun::ApplyPatch(_) | ToolRun::Function { .. } => {
            Some("it runs a program")
        }
        ToolRun::Mcp(McpCall { server, .. }) => match &server.transport {
            McpTransport::Stdio { .. } => Some("it runs a program"),
            _ if server.templates().any(|text| !variables::names(text).is_empty()) => {
                Some("it sends a secret from the daemon's machine")
            }
            McpTransport::Http { url, .. } => {
                let is_public = Url::parse(url).is_ok_and(|url| {
                    url.domain()
                        .is_some_and(|name| url.scheme() == "https" || name != "localhost")
                });
                (!is_public).then_some("it requests a URL, which may be on a private network")
            }
        },
        ToolRun::Http(page) if !page.headers.is_empty() => {
            Some("it sends a secret from the daemon's machine")
        }
        ToolRun::Http(page) if !page.hosts.iter().all(has_name) => {
            Some("it requests a URL, which may be on a private network")
        }
        ToolRun::Http(_) | ToolRun::SkillText(_) => None,
    }
}

#[cfg(test)]
mod tests;
