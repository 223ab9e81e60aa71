//! `anthill doctor`: checks this machine for problems, and suggests fixes.
//!
//! Each check performs the real operation, such as syncing a file, opening the store or looking up a provider. Nothing
//! is sent over the network without `--model`. Warnings leave the exit code at 0, and a failure exits with its error's
//! code. With `--server`, it checks a [`daemon`] instead.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::coding_agent::KNOWN_AGENTS;
use anthill_contracts::job::spec::InputSpec;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::model::{ModelError, Models};
use anthill_contracts::ports::sources::{DocumentListing, InputSources as _};
use anthill_contracts::ports::store::Close;
use anthill_contracts::ports::workspace::WITHOUT_VIEW;
use anthill_documents::SourceLimits;
use anthill_host::static_model::StaticModelSource;
use anthill_models::Registry;
use anthill_programs::SandboxEnforcement;
use rustix::process::{Resource, getrlimit};
use serde::Serialize;
use serde_json::json;

use crate::commands::{DoctorArguments, GlobalOptions, prices};
use crate::config::Config;
use crate::console::{CommandFailure, Console};
use crate::invocation::CliInvocation;
use crate::services::keys;
use crate::{blocking, boot, display, generated_files, open_files};

pub(super) mod daemon;
mod database;
mod model;

/// The number of timed syncs, whose median is reported.
const SYNC_SAMPLES: usize = 16;

const SYNC_BYTES: usize = 4096;

/// The open-file limit below which file descriptors are likely to run out.
const OPEN_FILES_MIN: u64 = 1024;

/// The age in days beyond which a price table may be out of date.
const PRICE_DAYS_MAX: u64 = 90;

/// 2024-01-01. An earlier time means that the clock is not set.
const YEAR_2024_MS: u64 = 1_704_067_200_000;

/// The oldest major version of Node.js on which the known coding agents run.
const NODE_VERSION_MIN: u32 = 22;

/// The outcome of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DoctorVerdict {
    Good,
    /// Needs attention, but does not affect the exit code.
    Warning,
    /// Prevents something from working.
    Failure,
}

/// The result of one check.
#[derive(Debug, Serialize)]
pub(super) struct DoctorCheck {
    pub(super) name: String,
    pub(super) verdict: DoctorVerdict,
    /// The finding, with a remedy if one is needed.
    pub(super) detail: String,
    #[serde(skip)]
    problem: Option<UserError>,
}

impl DoctorCheck {
    fn new(name: &str, verdict: DoctorVerdict, detail: impl Into<String>) -> Self {
        Self {
            name: name.to_owned(),
            verdict,
            detail: detail.into(),
            problem: None,
        }
    }

    fn failed(name: &str, problem: UserError) -> Self {
        let detail = problem.to_string();
        Self {
            problem: Some(problem),
            ..Self::new(name, DoctorVerdict::Failure, detail)
        }
    }
}

/// Runs all checks, prints the results, and returns the exit code.
pub(super) fn doctor(
    common: &GlobalOptions,
    arguments: &DoctorArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    if common.asks_server {
        if arguments.inputs.is_empty() && arguments.model.is_none() && arguments.store.is_none() {
            return daemon::doctor(common, console);
        }
        let message =
            "`--input`, `--model` and `--store` check this machine and cannot be used with `--server`";
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    let setting = common.load_settings(None)?;
    let config = &setting.config;
    let clock = boot::clock();
    let mut checks = vec![
        configuration_check(common),
        clock_check(&*clock),
        open_files_check(),
        sandbox_check(anthill_programs::enforcement()),
        host_lists_check(anthill_programs::check_host_lists()),
        workspaces_check(),
        coding_agents_check(),
    ];
    checks.extend(memory_check());
    let noexec = anthill_host::bundles::noexec_warnings(&config.data.dir).into_iter();
    checks.extend(noexec.map(|warning| DoctorCheck::new("mounts", DoctorVerdict::Warning, warning)));
    checks.extend(data_dir_checks(config, &setting.call, &clock));
    checks.extend(database::checks(arguments.store.as_deref())?);
    checks.extend(shared_entries_check(config));
    let ignored = config.telemetry.traces.options.warnings.iter();
    checks.extend(ignored.map(|warning| DoctorCheck::new("traces", DoctorVerdict::Warning, warning)));
    checks.extend(provider_checks(config, &clock));
    checks.extend(
        StaticModelSource::from_config(config)
            .as_ref()
            .map(static_model_check),
    );
    if let Some(model) = &arguments.model {
        checks.extend(model::probe(config, model)?);
    }
    let mut listings = Vec::new();
    for path in &arguments.inputs {
        let (check, listing) = input_check(path, config);
        checks.push(check);
        listings.extend(listing);
    }
    print_checks(&checks, &listings, console)?;
    match checks.into_iter().find_map(|check| check.problem) {
        Some(problem) => Err(problem.into()),
        None => Ok(0),
    }
}

/// Reports which coding agents are installed. A missing one is no warning, because few jobs need them.
fn coding_agents_check() -> DoctorCheck {
    let states = KNOWN_AGENTS.iter().map(|agent| {
        if anthill_host::bundles::has_program(agent.program) {
            format!("`{}` is installed", agent.name)
        } else {
            format!(
                "`{}` is missing: a role that runs it needs `{}`",
                agent.name, agent.install
            )
        }
    });
    let detail = states.collect::<Vec<_>>().join("; ");
    let is_used = KNOWN_AGENTS
        .iter()
        .any(|agent| anthill_host::bundles::has_program(agent.program));
    if is_used && node_version().is_none_or(|version| version < NODE_VERSION_MIN) {
        let detail =
            format!("{detail}; install Node.js {NODE_VERSION_MIN} or later, and put it first in PATH");
        return DoctorCheck::new("coding agents", DoctorVerdict::Warning, detail);
    }
    DoctorCheck::new("coding agents", DoctorVerdict::Good, detail)
}

/// Returns the major version of Node.js.
fn node_version() -> Option<u32> {
    let output = std::process::Command::new("node")
        .arg("--version")
        .output()
        .ok()?;
    let version = String::from_utf8(output.stdout).ok()?;
    version.trim_start_matches('v').split('.').next()?.parse().ok()
}

fn print_checks(
    checks: &[DoctorCheck],
    listings: &[DocumentListing],
    console: &mut Console,
) -> Result<(), CommandFailure> {
    if console.is_json() {
        let version = env!("CARGO_PKG_VERSION");
        return console.document(&json!({ "version": version, "checks": checks, "inputs": listings }));
    }
    for check in checks {
        let (colour, word) = match check.verdict {
            DoctorVerdict::Good => ("\u{1b}[32m", "good"),
            DoctorVerdict::Warning => ("\u{1b}[33m", "warn"),
            DoctorVerdict::Failure => ("\u{1b}[31m", "FAIL"),
        };
        console.coloured(colour, word, &format!("  {:20} {}", check.name, check.detail))?;
    }
    for listing in listings {
        for document in &listing.documents {
            let bytes = display::count_with_noun(document.bytes, "byte");
            console.line(format!(
                "      read     {}  {bytes}",
                display::sanitize_line(&document.path)
            ))?;
        }
        for skipped in &listing.skipped {
            console.line(format!(
                "      skipped  {}  {}",
                display::sanitize_line(&skipped.path),
                skipped.reason.description()
            ))?;
        }
    }
    Ok(())
}

/// The configuration has already been loaded, so this only reports its source.
fn configuration_check(common: &GlobalOptions) -> DoctorCheck {
    let detail = match &common.config {
        Some(path) => format!("{} is valid", path.display()),
        None => "using defaults; no configuration file given".to_owned(),
    };
    DoctorCheck::new("configuration", DoctorVerdict::Good, detail)
}

fn clock_check(clock: &dyn Clock) -> DoctorCheck {
    let now = clock.now();
    if now.0 < YEAR_2024_MS {
        let detail = format!(
            "{now} is implausible; journal timestamps and providers' certificates depend on the clock"
        );
        return DoctorCheck::new("clock", DoctorVerdict::Warning, detail);
    }
    DoctorCheck::new(
        "clock",
        DoctorVerdict::Good,
        format!("{} UTC", display::timestamp(now)),
    )
}

fn open_files_check() -> DoctorCheck {
    if let Err(problem) = open_files::raise_limit() {
        return DoctorCheck::failed("open files", problem);
    }
    let limit = getrlimit(Resource::Nofile).current;
    match limit {
        None => DoctorCheck::new("open files", DoctorVerdict::Good, "unlimited"),
        Some(limit) if limit < OPEN_FILES_MIN => {
            let detail = format!("limit is {limit}; raise it with `ulimit -n 4096`");
            DoctorCheck::new("open files", DoctorVerdict::Warning, detail)
        }
        Some(limit) => DoctorCheck::new("open files", DoctorVerdict::Good, format!("limit is {limit}")),
    }
}

/// Reports the isolation that this kernel provides for bundle programs.
fn sandbox_check(holds: SandboxEnforcement) -> DoctorCheck {
    let parts = [
        (holds.files, "files not granted to them"),
        (holds.network, "the network"),
        (holds.signals, "other processes"),
    ];
    let (held, open): (Vec<_>, Vec<_>) = parts.into_iter().partition(|(is_held, _)| *is_held);
    let named = |parts: Vec<(bool, &str)>| {
        let names: Vec<&str> = parts.into_iter().map(|(_, name)| name).collect();
        names.join(", ")
    };
    if open.is_empty() {
        let detail = format!("bundle programs are isolated from {}", named(held));
        return DoctorCheck::new("sandbox", DoctorVerdict::Good, detail);
    }
    let detail = format!(
        "this kernel cannot isolate bundle programs from {}; roles that set `strict` cannot run here",
        named(open)
    );
    DoctorCheck::new("sandbox", DoctorVerdict::Warning, detail)
}

/// Reports whether programs can be restricted to the hosts that they list.
fn host_lists_check(checked: io::Result<()>) -> DoctorCheck {
    match checked {
        Ok(()) => DoctorCheck::new(
            "host lists",
            DoctorVerdict::Good,
            "a host list in `may.network` is enforced",
        ),
        Err(error) => DoctorCheck::new("host lists", DoctorVerdict::Warning, error.to_string()),
    }
}

/// Reports whether workspace commands can run at the project's own path and with their own loopback
/// interface.
fn workspaces_check() -> DoctorCheck {
    match anthill_programs::check_views() {
        Ok(()) => DoctorCheck::new(
            "workspaces",
            DoctorVerdict::Good,
            "commands run at the project's path, with their own loopback",
        ),
        Err(error) => DoctorCheck::new(
            "workspaces",
            DoctorVerdict::Warning,
            format!("{error}; unless anthill may create user and mount namespaces, {WITHOUT_VIEW}"),
        ),
    }
}

/// Reports the memory limit of the container or service, if there is one.
fn memory_check() -> Option<DoctorCheck> {
    let limit_mib = anthill_programs::memory_limit_mib()?;
    let detail =
        format!("limit is {limit_mib} MiB; the largest child process is killed before it is reached");
    Some(DoctorCheck::new("memory", DoctorVerdict::Good, detail))
}

/// Checks the data directory, without creating it if it is missing.
fn data_dir_checks(config: &Config, call: &CliInvocation, clock: &Arc<dyn Clock>) -> Vec<DoctorCheck> {
    let dir = &config.data.dir;
    if !dir.exists() {
        let parent = existing_parent(dir);
        let detail = format!(
            "{} does not exist yet; it will be created in {}",
            dir.display(),
            parent.display()
        );
        return vec![
            DoctorCheck::new("data directory", DoctorVerdict::Good, detail),
            disk_check(&parent, clock),
        ];
    }
    if anthill_store::NodeDirectory::is_marked(dir) {
        let next = call.command("doctor --server");
        let detail = format!(
            "{} belongs to a node of a cluster; `{next}` checks the running node",
            dir.display()
        );
        return vec![
            DoctorCheck::new("data directory", DoctorVerdict::Good, detail),
            disk_check(dir, clock),
        ];
    }
    let store = boot::check_formats(config).and_then(|()| boot::open_store(config, Arc::clone(clock)));
    let opened = match store {
        Ok(store) => match store.close() {
            Ok(()) => DoctorCheck::new(
                "data directory",
                DoctorVerdict::Good,
                format!("{} can be opened", dir.display()),
            ),
            Err(error) => DoctorCheck::failed("data directory", error.into()),
        },
        Err(problem) if problem.code == &codes::DATA_IN_USE => {
            let next = call.command("doctor --server");
            let detail = format!(
                "{}; run `{next}` to check the daemon and its providers",
                problem.message
            );
            DoctorCheck::new("data directory", DoctorVerdict::Warning, detail)
        }
        Err(problem) => DoctorCheck::failed("data directory", problem),
    };
    let checks = [
        (opened.verdict != DoctorVerdict::Failure).then(|| integrity_check(dir)),
        fleet_credentials_check(dir, clock),
        Some(disk_check(dir, clock)),
    ];
    std::iter::once(opened)
        .chain(checks.into_iter().flatten())
        .collect()
}

/// Checks the store for corruption, which reads all of it.
fn integrity_check(dir: &Path) -> DoctorCheck {
    match anthill_store::check_integrity(dir) {
        Ok(()) => DoctorCheck::new(
            "integrity",
            DoctorVerdict::Good,
            "no damaged pages, frames or blobs",
        ),
        Err(error) => DoctorCheck::failed("integrity", error.into()),
    }
}

/// Reports fleet credentials that cannot be used.
fn fleet_credentials_check(dir: &Path, clock: &Arc<dyn Clock>) -> Option<DoctorCheck> {
    let opened = anthill_fleet::Credentials::open(&dir.join(anthill_fleet::FLEET_DIR), Arc::clone(clock));
    opened.err().map(|problem| DoctorCheck::failed("fleet", problem))
}

/// Warns about configured folders and bundles that all tenants share because their entries list no tenants.
fn shared_entries_check(config: &Config) -> Option<DoctorCheck> {
    let dir = &config.data.dir;
    let serve = &config.serve;
    let has_entries = !serve.folders.is_empty() || !serve.bundles.is_empty();
    let reading = async { Ok(keys::tenants_in(dir).await?) };
    // An unreadable directory is reported by another check.
    let with_keys = (has_entries && dir.exists()).then(|| blocking::block_on(reading).ok());
    let warning = serve.open_entries_warning(with_keys.flatten().unwrap_or_default())?;
    Some(DoctorCheck::new("tenants", DoctorVerdict::Warning, warning))
}

fn existing_parent(dir: &Path) -> PathBuf {
    let found = dir.ancestors().skip(1).find(|parent| parent.is_dir());
    match found {
        Some(parent) => parent.to_owned(),
        None => PathBuf::from("."),
    }
}

/// Checks that files can be created in `dir`, and measures the sync latency.
fn disk_check(dir: &Path, clock: &Arc<dyn Clock>) -> DoctorCheck {
    match time_syncs(dir, &**clock) {
        Ok(median) => {
            let detail = format!(
                "synced {SYNC_BYTES} bytes in {:.2} ms",
                median.as_secs_f64() * 1000.0
            );
            DoctorCheck::new("disk", DoctorVerdict::Good, detail)
        }
        Err(error) => {
            let message = format!("cannot write to the data directory `{}`: {error}", dir.display());
            DoctorCheck::failed("disk", UserError::new(&codes::DATA_NOT_WRITABLE, message))
        }
    }
}

fn time_syncs(dir: &Path, clock: &dyn Clock) -> io::Result<Duration> {
    let mut file: File = tempfile::tempfile_in(dir)?;
    let mut times = Vec::with_capacity(SYNC_SAMPLES);
    for _ in 0..SYNC_SAMPLES {
        let start = clock.mono();
        file.write_all(&[0; SYNC_BYTES])?;
        file.sync_data()?;
        times.push(clock.mono().saturating_sub(start));
    }
    times.sort_unstable();
    Ok(times[SYNC_SAMPLES / 2])
}

fn static_model_check(source: &StaticModelSource) -> DoctorCheck {
    if let Some(name) = source.pending_download() {
        let detail = format!("{name} is not downloaded yet; its first use needs the network");
        return DoctorCheck::new("embeddings", DoctorVerdict::Warning, detail);
    }
    match source.read() {
        Ok(_) => DoctorCheck::new("embeddings", DoctorVerdict::Good, source.folder.to_string_lossy()),
        Err(problem) => DoctorCheck::failed("embeddings", problem),
    }
}

fn provider_checks(config: &Config, clock: &Arc<dyn Clock>) -> Vec<DoctorCheck> {
    let registry = match boot::models(config, Arc::clone(clock)) {
        Ok(registry) => registry,
        Err(problem) => return vec![DoctorCheck::failed("providers", problem)],
    };
    let builtin = DoctorCheck::new("builtin/extract", DoctorVerdict::Good, "no setup required");
    let remote = config
        .models
        .all_providers()
        .into_keys()
        .map(|name| provider_check(&registry, &name));
    let (shipped, imported) = registry.price_dates();
    let prices = price_table_check(imported.as_deref().unwrap_or(shipped), clock.now());
    std::iter::once(builtin).chain(remote).chain([prices]).collect()
}

/// Checks the age of a price table.
fn price_table_check(date: &str, now: Timestamp) -> DoctorCheck {
    let oldest = prices::format_date(Timestamp(now.0.saturating_sub(PRICE_DAYS_MAX * 86_400_000)));
    if *date >= *oldest {
        return DoctorCheck::new(
            "prices",
            DoctorVerdict::Good,
            format!("the table is dated {date}"),
        );
    }
    let detail = format!(
        "the table is dated {date}, more than {PRICE_DAYS_MAX} days ago; update it with `anthill prices import FILE`"
    );
    DoctorCheck::new("prices", DoctorVerdict::Warning, detail)
}

/// Checks a provider's configuration, using a placeholder model name. Sends nothing.
fn provider_check(models: &Registry, name: &str) -> DoctorCheck {
    let model = format!("{name}/any").parse().map_err(|_| ());
    let way = match models.route(name) {
        Some(Ok(route)) => format!("; connects to {route}"),
        Some(Err(error)) => return DoctorCheck::failed(name, error.into()),
        None => String::new(),
    };
    let found = model.map(|model| models.provider(&model));
    match found {
        Ok(Ok(_)) => DoctorCheck::new(
            name,
            DoctorVerdict::Good,
            format!("configured, not tested{way}; test a model with `--model {name}/MODEL`"),
        ),
        Ok(Err(ModelError::KeyMissing { variable, .. })) => DoctorCheck::new(
            name,
            DoctorVerdict::Warning,
            format!(
                "no API key in {variable} or {variable}_FILE; required only for this provider's models{way}"
            ),
        ),
        Ok(Err(error)) => DoctorCheck::failed(name, error.into()),
        Err(()) => DoctorCheck::new(
            name,
            DoctorVerdict::Warning,
            "the provider name is not valid in a model name",
        ),
    }
}

fn input_check(path: &Path, config: &Config) -> (DoctorCheck, Option<DocumentListing>) {
    let name = format!("input {}", path.display());
    let input = InputSpec {
        path: path.to_owned(),
        include: Vec::new(),
        exclude: Vec::new(),
    };
    let own = match generated_files::excluded_paths(&config.data.dir, std::slice::from_ref(&input)) {
        Ok(own) => own,
        Err(problem) => return (DoctorCheck::failed(&name, problem), None),
    };
    let opened = boot::open_inputs(&[input], SourceLimits::default(), &config.data.dir);
    match opened.and_then(|sources| sources.without_generated(own).list()) {
        Ok(listing) => {
            let documents = display::count_with_noun(listing.documents.len() as u64, "document");
            let skipped = display::count_with_noun(listing.skipped.len() as u64, "file");
            let detail = format!("{documents}, {skipped} skipped");
            (
                DoctorCheck::new(&name, DoctorVerdict::Good, detail),
                Some(listing),
            )
        }
        Err(error) => (DoctorCheck::failed(&name, error.into()), None),
    }
}

#[cfg(test)]
mod tests;
