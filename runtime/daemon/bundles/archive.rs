//! Bundles on their way to a daemon, and what a tenant may push.
//!
//! An archive is read in memory and unpacked nowhere: a bundle is a few files of words and schemas. What could reach the
//! machine is for bundles alone whose folder the operator has listed: programs, secrets that lie there, private networks, and
//! native parts that others have registered.

use std::io::{self, Read as _};
use std::path::Path;

use anthill_bundle::folder::{Files, Flaw, Known};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{Bundle, CheckSpec, RoleSpec, Run};
use anthill_contracts::ports::tool::ToolRun;
use anthill_text::page_url;
use serde_json::Map;
use tar::{Archive, Builder, EntryType, Header};

use super::{demand_flawless, files_of, known, own_natives, read_files};

/// What to do about a part that a tenant may not bring.
const REMEDY: &str = "remove it, or ask the operator to list the bundle's directory in `serve.bundles`";

/// Packs the files of a bundle's folder.
pub fn pack(dir: &Path) -> Result<Vec<u8>, UserError> {
    packed(&files_of(dir)?).map_err(|error| {
        let message = format!("cannot pack the bundle `{}`: {error}", dir.display());
        UserError::new(&codes::BUNDLE_INVALID, message)
    })
}

fn packed(files: &Files) -> io::Result<Vec<u8>> {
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

/// The bundle of an archive, as far as a tenant may push it.
pub(crate) fn read(archive: &[u8]) -> Result<Bundle, UserError> {
    let files = unpacked(archive).map_err(|error| {
        let message = format!("invalid bundle archive: {error}");
        UserError::new(&codes::REQUEST_INVALID, message)
    })?;
    let known = Known {
        natives: own_natives().names(),
        // None is taken, whether the machine has it or not.
        has_program: None,
        ..known()
    };
    let reading = read_files(&files, &known);
    demand_flawless("the bundle", &reserved(&reading.bundle))?;
    demand_flawless("the bundle", &reading.flaws)?;
    Ok(reading.bundle)
}

fn unpacked(archive: &[u8]) -> io::Result<Files> {
    let mut files = Files::new();
    let mut archive = Archive::new(archive);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry
            .path()?
            .to_string_lossy()
            .trim_start_matches("./")
            .to_owned();
        match entry.header().entry_type() {
            EntryType::Regular | EntryType::Continuous => {}
            EntryType::Directory | EntryType::XGlobalHeader => continue,
            _ => {
                return Err(io::Error::other(format!(
                    "`{name}`: expected a file or a directory"
                )));
            }
        }
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes)?;
        if (bytes.len() as u64) < entry.size() {
            return Err(io::Error::other(format!("`{name}` is truncated")));
        }
        files.insert(name, bytes);
    }
    Ok(files)
}

/// What of a bundle only the operator may bring.
fn reserved(bundle: &Bundle) -> Vec<Flaw> {
    let roles = bundle.roles.iter().filter(|(_, role)| runs_program(role));
    let roles = roles.map(|(name, _)| (format!("roles/{name}.md"), "it runs a program"));
    let tools = bundle.tools.iter().filter_map(|(name, tool)| {
        let message = reach_of(&tool.run).or_else(|| reach_of(&tool.probe.as_ref()?.run))?;
        Some((format!("tools/{name}.toml"), message))
    });
    let files = bundle.files.keys();
    let files = files.map(|path| (path.clone(), "it belongs to a program"));
    let flaw = |(file, message): (String, &str)| Flaw {
        file,
        line: 0,
        message: message.to_owned(),
        remedy: REMEDY.to_owned(),
    };
    roles.chain(tools).chain(files).map(flaw).collect()
}

fn runs_program(role: &RoleSpec) -> bool {
    let is_program = |check: &CheckSpec| matches!(check, CheckSpec::Program(_));
    matches!(role.run, Run::Program(_)) || role.checks.iter().any(is_program)
}

/// How a tool could reach the daemon's machine, or what lies beside it; nothing where it could not.
fn reach_of(run: &ToolRun) -> Option<&'static str> {
    // A name never stands for a private address where pages are read.
    let has_name = |host: &String| {
        let url = page_url::filled(&format!("https://{host}/"), &Map::new());
        url.is_ok_and(|url| url.domain().is_some())
    };
    match run {
        ToolRun::Program(_) => Some("it runs a program"),
        ToolRun::Http(page) if !page.headers.is_empty() => {
            Some("it sends a secret from the daemon's machine")
        }
        ToolRun::Http(page) if !page.hosts.iter().all(has_name) => {
            Some("it requests a URL, which may be on a private network")
        }
        ToolRun::Http(_) => None,
    }
}

#[cfg(test)]
mod tests;
