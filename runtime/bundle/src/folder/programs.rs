//! Reads the files in `programs/`, and checks the programs and native code that roles, checks and tools refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::job::bundle::{CheckSpec, RoleRunner};
use anthill_contracts::job::coding_agent::KnownAgent;
use anthill_contracts::ports::program::{Network, Program, ProgramFiles, ProgramIoFormat};
use anthill_text::page_url;
use serde_json::Map;

use super::{BundleDiagnostic, BundleReader, PROGRAMS, scripts};
use crate::front_matter::AnthillKeys;

impl<'a> BundleReader<'a> {
    pub(super) fn read_programs(&mut self) {
        let prefix = format!("{PROGRAMS}/");
        let own = self.files.iter().filter(|(path, _)| path.starts_with(&prefix));
        let files: BTreeMap<String, Blob> = own
            .map(|(path, bytes)| (path.clone(), Blob::new(bytes.clone())))
            .collect();
        let addresses: BTreeMap<String, Digest> = files
            .iter()
            .map(|(path, blob)| (path.clone(), blob.digest()))
            .collect();
        self.parsed.files = ProgramFiles::new(files);
        self.parsed.bundle.files = addresses;
    }

    pub(super) fn check_natives(&mut self, keys: &AnthillKeys, at: &dyn Fn(&str) -> usize) {
        let natives = &self.runtime.natives;
        let composers = natives.composers.keys().copied().collect();
        let mut unknown = Vec::new();
        let mut look = |kind: &str, name: &str, known: &BTreeSet<&'static str>, line: usize| {
            if !known.contains(name) {
                let names: Vec<&str> = known.iter().copied().collect();
                unknown.push((
                    line,
                    format!("unknown {kind} `{name}`; registered: {}", names.join(", ")),
                ));
            }
        };
        if let Some(name) = &keys.compose {
            look("composer", name, &composers, at("compose"));
        }
        let mut programs = Vec::new();
        match keys.run.as_ref().map(|run| &run.runner) {
            Some(RoleRunner::Native(name)) => look("native role", name, &natives.roles, at("run")),
            Some(RoleRunner::Program(program)) => programs.push((at("run"), program)),
            Some(RoleRunner::Model | RoleRunner::Tool(_) | RoleRunner::Worker(_)) | None => {}
        }
        for check in &keys.checks {
            match &check.0 {
                CheckSpec::Native(name) => look("check", name, &natives.checks, at("checks")),
                CheckSpec::Program(program) => programs.push((at("checks"), program)),
                CheckSpec::Opinion(_) => {}
            }
        }
        for (line, message) in unknown {
            self.error(
                line,
                message,
                "use a registered name; a Python check is listed as `programs/NAME.py`",
            );
        }
        for (line, program) in programs {
            self.check_program(line, program);
        }
        if let Some(seconds) = invalid_silence_limit(keys) {
            let message = format!("invalid `silence_seconds_max: {seconds}`");
            let remedy = "use a number from 1 to `seconds_max`, and only for a role's program that speaks the \
                          protocol; other programs report only when they exit";
            self.error(at("run"), message, remedy);
        }
    }

    /// Checks a program's limits and permissions, and that it can be started from the bundle or from the machine.
    pub(super) fn check_program(&mut self, line: usize, program: &Program) {
        self.check_seconds_max(line, program.seconds_max);
        self.check_permits(line, program);
        if !program.may.write.is_empty() {
            let remedy = "remove it, and write in `TMPDIR`";
            self.error(line, "`may.write` applies only to an MCP server", remedy);
        }
        self.check_command(line, &program.argv, &program.may.read);
    }

    /// Checks the paths and hosts that a program may use.
    pub(super) fn check_permits(&mut self, line: usize, program: &Program) {
        for (key, paths) in [("read", &program.may.read), ("write", &program.may.write)] {
            let Some(path) = paths.iter().find(|path| !path.is_absolute()) else {
                continue;
            };
            let message = format!(
                "invalid path `{}` in `may.{key}`: expected an absolute path",
                path.display()
            );
            self.error(
                line,
                message,
                "start the path with `/`; the bundle's own files are always readable",
            );
        }
        if let Network::Hosts(hosts) = &program.may.network
            && let Some(host) = hosts.iter().find(|host| host.contains('*') || !is_host(host))
        {
            let message =
                format!("invalid host `{host}` in `may.network`: expected a name such as `api.example.org`");
            self.error(
                line,
                message,
                "list each host in full, without `https://`; a port is optional",
            );
        }
    }

    /// Checks that a command's program exists, and that any bundle files that the command names do too.
    pub(super) fn check_command(&mut self, line: usize, argv: &[String], readable: &[PathBuf]) {
        // The script may also be an argument of its interpreter.
        let missing = argv.iter().find(|word| {
            word.trim_start_matches("./").starts_with(&format!("{PROGRAMS}/"))
                && self.bundle_file(word).is_none()
                && *word != super::python::WRAPPER_SCRIPT
        });
        if let Some(path) = missing {
            let message = format!("file `{path}` not found");
            return self.error(line, message, "add it to the bundle, or correct the path");
        }
        let Some(name) = argv.first() else { return };
        if let Some(script) = scripts::unreadable_script(argv, readable) {
            self.parsed.check_errors.push(BundleDiagnostic {
                file: self.file.clone(),
                line,
                message: format!(
                    "the script `{script}` is not part of the bundle, so a sandboxed program cannot read it"
                ),
                remedy: format!(
                    "move it to `{PROGRAMS}/`, or give its absolute path and list that in `may.read`"
                ),
            });
        }
        if let Some(bytes) = self.bundle_file(name) {
            let is_started = [&b"#!"[..], b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe"];
            if !is_started.iter().any(|magic| bytes.starts_with(magic)) {
                let message = format!("invalid program `{name}`: expected a shebang line");
                let remedy = "start the file with a line such as `#!/usr/bin/env python3`, or put the interpreter \
                              before it in the command";
                self.error(line, message, remedy);
            }
        } else if self.runtime.has_program.is_some_and(|has| !has(name)) {
            let message = format!("program `{name}` not found on this machine");
            let remedy = KnownAgent::find(name)
                .map_or("install it, or use another program".to_owned(), |agent| {
                    format!("install it with `{}`", agent.install)
                });
            self.error(line, message, remedy);
        } else {
            self.parsed.installed.insert(name.clone());
        }
    }

    pub(super) fn check_seconds_max(&mut self, line: usize, seconds_max: u32) {
        if !(1..=Program::SECONDS_MAX).contains(&seconds_max) {
            let message = format!("invalid `seconds_max: {seconds_max}`");
            let remedy = format!("use a number from 1 to {}", Program::SECONDS_MAX);
            self.error(line, message, remedy);
        }
    }

    /// Returns the contents of the bundle file that a command-line argument names.
    fn bundle_file(&self, word: &str) -> Option<&'a [u8]> {
        let path = word.strip_prefix("./").unwrap_or(word);
        self.files.get(path).map(Vec::as_slice)
    }
}

/// Whether a text is `HOST` or `HOST:PORT`, spelled as a URL would spell it.
pub(super) fn is_host(host: &String) -> bool {
    let url = page_url::expand(&format!("https://{host}/"), &Map::new());
    url.is_ok_and(|url| page_url::rejection_reason(&url, std::slice::from_ref(host)).is_none())
}

/// Returns the first invalid `silence_seconds_max` in a role's checks or program: one that is out of range, or that
/// cannot be enforced.
fn invalid_silence_limit(keys: &AnthillKeys) -> Option<u32> {
    let of_checks = keys.checks.iter().find_map(|check| match &check.0 {
        CheckSpec::Program(program) => program.silence_seconds_max,
        CheckSpec::Native(_) | CheckSpec::Opinion(_) => None,
    });
    let Some(RoleRunner::Program(program)) = keys.run.as_ref().map(|run| &run.runner) else {
        return of_checks;
    };
    let is_kept = |seconds: &u32| {
        program.speaks == ProgramIoFormat::Json && (1..=program.seconds_max).contains(seconds)
    };
    of_checks.or(program.silence_seconds_max.filter(|seconds| !is_kept(seconds)))
}
