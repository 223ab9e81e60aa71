//! Installs the packages that `npx` and `uvx` would download at every start. A sandboxed server has no network and a
//! fresh home directory, so each package is installed once, into a directory whose name is derived from the package.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::mcp::PACKAGE_RUNNERS;
use serde_json::Value;

/// The file that names a package's executable. It is written last, so it also marks a complete installation.
const EXECUTABLE: &str = "executable";

/// A parsed `npx` or `uvx` command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Package {
    is_node: bool,
    /// The packages to install, in their installer's syntax.
    pub specs: Vec<String>,
    /// The executable; `None` for the main one of an npm package.
    executable: Option<String>,
    arguments: Vec<String>,
    /// The installation directory.
    pub folder: PathBuf,
}

impl Package {
    /// Parses a command. Returns `None` if it does not run `npx` or `uvx`.
    pub(super) fn parse(argv: &[String], root: &Path) -> Result<Option<Self>, String> {
        let mut words = argv.iter().map(String::as_str);
        let runner = words
            .next()
            .and_then(|path| path.rsplit('/').next())
            .unwrap_or_default();
        if !PACKAGE_RUNNERS.contains(&runner) {
            return Ok(None);
        }
        let is_node = runner == "npx";
        let mut specs = Vec::new();
        let mut is_named = false;
        let missing = || format!("has no package after `{runner}`");
        let first = loop {
            let word = words.next().ok_or_else(missing)?;
            let (flag, value) = word
                .split_once('=')
                .map_or((word, None), |(flag, value)| (flag, Some(value)));
            match (flag, is_node) {
                ("-y" | "--yes" | "-q" | "--quiet" | "--silent" | "--refresh" | "--isolated" | "--", _) => {}
                ("-p" | "--package", true) | ("--from" | "--with", false) => {
                    is_named |= flag != "--with";
                    specs.push(value.or_else(|| words.next()).ok_or_else(missing)?.to_owned());
                }
                _ if flag.starts_with('-') => {
                    return Err(format!(
                        "uses `{runner} {flag}`, which is not supported: install the server yourself, and name it in `command`"
                    ));
                }
                _ => break word,
            }
        };
        let executable = match (is_named, is_node) {
            (true, _) => Some(first),
            (false, true) => None,
            (false, false) => first.split(['@', '=', '[', '<', '>', '~']).next(),
        };
        if !is_named {
            specs.push(if is_node {
                first.to_owned()
            } else {
                first.trim_end_matches("@latest").replace('@', "==")
            });
        }
        let parts = [runner, executable.unwrap_or_default()]
            .into_iter()
            .chain(specs.iter().map(String::as_str));
        let name = Digest::of_parts(parts.map(str::as_bytes)).to_string();
        Ok(Some(Self {
            is_node,
            executable: executable.map(str::to_owned),
            arguments: words.map(str::to_owned).collect(),
            // A longer path would not fit into a script's shebang line.
            folder: root.join(&name[name.len() - 32..]),
            specs,
        }))
    }

    /// Returns the command that starts the installed server.
    pub(super) fn command(&self) -> Result<Vec<String>, String> {
        let executable = fs::read_to_string(self.folder.join(EXECUTABLE)).map_err(|_| {
            let root = self.folder.parent().unwrap_or(&self.folder).display();
            format!("is not installed in `{root}`: run `anthill bundle install` on this machine")
        })?;
        let path = self.folder.join(executable).to_string_lossy().into_owned();
        Ok([path].into_iter().chain(self.arguments.clone()).collect())
    }

    /// Installs the package unless it is already installed, and returns whether it did so. Relative paths are resolved
    /// against `bundle`.
    pub fn install(&self, bundle: &Path) -> Result<bool, String> {
        if self.command().is_ok() {
            return Ok(false);
        }
        let failed = |error: std::io::Error| format!("cannot write `{}`: {error}", self.folder.display());
        // An installation may have been interrupted.
        let _ = fs::remove_dir_all(&self.folder);
        fs::create_dir_all(&self.folder).map_err(failed)?;
        let executable = if self.is_node {
            let flags = [
                "install",
                "--no-audit",
                "--no-fund",
                "--install-links",
                "--loglevel=error",
                "--prefix",
            ];
            let local = |spec: &String| {
                if spec.starts_with('.') {
                    std::path::absolute(bundle.join(spec)).unwrap_or_default()
                } else {
                    spec.into()
                }
            };
            run(
                Command::new("npm")
                    .args(flags)
                    .arg(&self.folder)
                    .arg("--")
                    .args(self.specs.iter().map(local)),
                bundle,
            )?;
            let name = self.executable.clone().or_else(|| self.main_executable());
            format!(
                "node_modules/.bin/{}",
                name.ok_or("the package has no main executable: name one after `-p PACKAGE`")?
            )
        } else {
            run(
                Command::new("python3").args(["-m", "venv"]).arg(&self.folder),
                bundle,
            )?;
            let flags = ["install", "--quiet", "--disable-pip-version-check", "--"];
            run(
                Command::new(self.folder.join("bin/pip"))
                    .args(flags)
                    .args(&self.specs),
                bundle,
            )?;
            format!("bin/{}", self.executable.as_deref().unwrap_or_default())
        };
        if !self.folder.join(&executable).is_file() {
            return Err(format!("the package has no `{executable}`"));
        }
        fs::write(self.folder.join(EXECUTABLE), executable).map_err(failed)?;
        Ok(true)
    }

    /// Returns the executable that `npx` chooses: the only one, or the one that is named like the package.
    fn main_executable(&self) -> Option<String> {
        let manifest = |folder: &Path| {
            serde_json::from_slice::<Value>(&fs::read(folder.join("package.json")).ok()?).ok()
        };
        let name = manifest(&self.folder)?["dependencies"]
            .as_object()?
            .keys()
            .next()?
            .clone();
        let short = name.rsplit('/').next()?;
        match &manifest(&self.folder.join("node_modules").join(&name))?["bin"] {
            Value::String(_) => Some(short.to_owned()),
            Value::Object(all) if all.contains_key(short) => Some(short.to_owned()),
            Value::Object(all) if all.values().all(|path| Some(path) == all.values().next()) => {
                all.keys().next().cloned()
            }
            _ => None,
        }
    }
}

fn run(command: &mut Command, folder: &Path) -> Result<(), String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.current_dir(folder).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot start `{name}`: {error}; install it"))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(if output.stderr.is_empty() {
        &output.stdout
    } else {
        &output.stderr
    });
    Err(format!("`{name}` failed: {}", said.trim()))
}

#[cfg(test)]
mod tests;
