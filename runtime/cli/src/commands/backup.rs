//! `anthill backup` and `anthill restore`: saves the local data directory to one file, and restores it.

use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_store::backup::{self, BackupManifest, CreatedBackup, OverwritePolicy, Restore, UnpackedBackup};
use clap::Args;
use serde::Serialize;

use crate::commands::GlobalOptions;
use crate::config::ClusterConfig;
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::services::backup::{RestoreRollback, is_fleet_backup};
use crate::services::holds::hold_restored;
use crate::{blocking, boot, display, notices};

mod report;

/// The arguments of `anthill backup`.
#[derive(Debug, Args)]
pub struct BackupArguments {
    /// File to write
    file: PathBuf,
    /// Replace FILE if it exists
    #[arg(long)]
    replace: bool,
}

/// The arguments of `anthill restore`.
#[derive(Debug, Args)]
pub struct RestoreArguments {
    /// File that `anthill backup` wrote
    #[arg(required_unless_present = "hold")]
    file: Option<PathBuf>,
    /// Hold writes and triggers, and make every later write of a restored job wait for approval. Without FILE, do this to a
    /// cluster's restored database (`ANTHILL_STORE`), before its nodes start
    #[arg(long, conflicts_with = "dry_run")]
    hold: bool,
    /// Verify the backup and show what it would roll back, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Replace the data in the data directory; it is kept in a `replaced-TIME` directory there
    #[arg(long)]
    replace: bool,
}

/// The result of `anthill backup`.
#[derive(Serialize)]
struct BackupReport<'a> {
    file: String,
    #[serde(flatten)]
    written: &'a CreatedBackup,
}

/// The result of `anthill restore`.
#[derive(Serialize)]
struct RestoreReport {
    file: String,
    backup: BackupManifest,
    data_dir: String,
    /// False after a dry run, or if the restore was rejected.
    restored: bool,
    /// The directory with the replaced data.
    replaced: Option<String>,
    /// `None` if there was no data to compare with.
    rollback: Option<RestoreRollback>,
    warnings: Vec<String>,
}

pub(super) fn backup(
    common: &GlobalOptions,
    arguments: &BackupArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = load_standalone_settings(common, "backup")?;
    let existing = if arguments.replace {
        OverwritePolicy::Replace
    } else {
        OverwritePolicy::Refuse
    };
    let dir = &setting.config.data.dir;
    let now = boot::clock().now();
    let written = blocking::block_on(async { Ok(backup::create(dir, &arguments.file, existing, now)?) })?;
    let file = arguments.file.display().to_string();
    if console.is_json() {
        let written = &written;
        console.document(&BackupReport { file, written })?;
        return Ok(0);
    }
    console.line(format!(
        "backed up {} to {} and verified it: {}, {}",
        display::sanitize_line(&written.manifest.data_dir),
        display::sanitize_line(&file),
        display::count_with_noun(written.manifest.jobs, "job"),
        display::bytes(written.bytes)
    ))?;
    for (what, names) in [
        ("left out, because anthill did not create them", &written.skipped),
        ("already missing from the data directory", &written.missing),
    ] {
        if !names.is_empty() {
            console.line(format!("{what}: {}", display::sanitize_line(&names.join(", "))))?;
        }
    }
    Ok(0)
}

/// Verifies a backup, reports what it rolls back, and restores it unless this is a dry run.
pub(super) fn restore(
    common: &GlobalOptions,
    arguments: &RestoreArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let Some(file) = &arguments.file else {
        return hold_database(common, console);
    };
    if arguments.hold && ClusterConfig::store_of(None)?.is_some() {
        let message = "FILE is restored to a data directory, but ANTHILL_STORE names a database: unset it, or omit FILE";
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    let setting = load_standalone_settings(common, "restore")?;
    let dir = &setting.config.data.dir;
    blocking::block_on(async {
        if arguments.dry_run {
            let unpacked = UnpackedBackup::open(file, &std::env::temp_dir())?;
            return print_report(&RestoreReport::new(file, &unpacked, dir).await, &setting, console);
        }
        let restore = Restore::prepare(file, dir)?;
        let mut report = RestoreReport::new(file, restore.unpacked(), dir).await;
        if restore.replaces_data() && !arguments.replace {
            if !console.is_json() {
                print_report(&report, &setting, console)?;
            }
            let message = format!("the data directory `{}` already has data", dir.display());
            return Err(UserError::new(&codes::REPLACE_REQUIRED, message).into());
        }
        if arguments.hold {
            // Add the holds to the unpacked copy, so that a crash cannot leave restored data without them.
            let mut config = setting.config.clone();
            config.data.dir = restore.unpacked().path();
            config.cluster.store = None;
            hold_restored(&config, boot::clock().now()).await?;
            report.warnings.push(HELD_WARNING.to_owned());
        }
        let replaced = restore.commit(boot::clock().now())?;
        report.restored = true;
        report.replaced = replaced.map(|aside| aside.display().to_string());
        print_report(&report, &setting, console)
    })
}

const HELD_WARNING: &str = "writes and triggers are held until `anthill resume effects` and `anthill resume triggers`; \
                    each later write of a restored job then waits in `anthill approval list`";

const LOST_WARNING: &str = "everything since the backup is lost, including spending, revocations of keys, nodes and lessons, and \
                    erasures: repeat these, and lower the budgets for the current period";

/// Holds writes and triggers in a cluster's restored database.
fn hold_database(common: &GlobalOptions, console: &mut Console) -> Result<u8, CommandFailure> {
    let mut config = common.load_settings(None)?.config;
    let missing = || {
        UserError::new(
            &codes::USAGE,
            "no database was given: set ANTHILL_STORE, or name a backup FILE",
        )
    };
    let url = ClusterConfig::store_of(None)?.ok_or_else(missing)?;
    let database = url.to_string();
    config.cluster.store = Some(url);
    blocking::block_on(async { Ok(hold_restored(&config, boot::clock().now()).await?) })?;
    if console.is_json() {
        console.document(
            &serde_json::json!({ "database": database, "warnings": [HELD_WARNING, LOST_WARNING] }),
        )?;
    } else {
        console.line(format!("marked {database} as restored: {HELD_WARNING}"))?;
        console.line(format!("warning: {LOST_WARNING}"))?;
    }
    Ok(0)
}

impl RestoreReport {
    async fn new(file: &Path, unpacked: &UnpackedBackup, dir: &Path) -> Self {
        let manifest = unpacked.manifest();
        let rollback = RestoreRollback::compute(unpacked, dir, &boot::clock()).await;
        let warnings = [
            report::unknown_changes_warning(manifest, rollback.as_ref()),
            report::resuming_jobs_warning(manifest),
            is_fleet_backup(unpacked).then(|| report::FLEET_NODE_WARNING.to_owned()),
        ];
        Self {
            file: file.display().to_string(),
            backup: manifest.clone(),
            data_dir: dir.display().to_string(),
            restored: false,
            replaced: None,
            rollback,
            warnings: warnings.into_iter().flatten().collect(),
        }
    }
}

fn print_report(
    report: &RestoreReport,
    setting: &CommandContext,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(report)?;
        return Ok(0);
    }
    console.line(format!(
        "verified {}: {}, backed up at {} UTC by version {}",
        display::sanitize_line(&report.file),
        display::count_with_noun(report.backup.jobs, "job"),
        display::timestamp(report.backup.created_at),
        display::sanitize_line(&report.backup.version)
    ))?;
    let verb = if report.restored {
        "rolled back"
    } else {
        "would roll back"
    };
    if let Some(rollback) = &report.rollback {
        let lines = report::rollback_lines(rollback, &setting.call);
        if !lines.is_empty() {
            console.line(format!("{verb}:"))?;
        } else if report::is_fully_compared(rollback) {
            console.line(format!("{verb} no jobs, keys, holds or revocations"))?;
        }
        lines.iter().try_for_each(|line| console.line(line))?;
    }
    for warning in &report.warnings {
        console.line(format!(
            "warning: {}",
            display::sanitize_line(&setting.call.text(warning))
        ))?;
    }
    console.line("if you have erased data since the backup, it returns with a restore: erase it again")?;
    let dir = display::sanitize_line(&report.data_dir);
    console.line(match (report.restored, &report.replaced) {
        (false, _) => format!("{dir} was not changed"),
        (true, None) => format!("restored {dir}"),
        (true, Some(aside)) => format!(
            "restored {dir}; the replaced data is in {}",
            display::sanitize_line(aside)
        ),
    })?;
    Ok(0)
}

/// Loads the settings of a command that never uses a daemon. A `--server` on the command line has already
/// been rejected.
pub(super) fn load_local_settings(
    common: &GlobalOptions,
    command: &str,
) -> Result<CommandContext, CommandFailure> {
    let setting = common.load_settings(None)?;
    if let Some(server) = &setting.server {
        notices::notice(&format!(
            "`{command}` works on the local data directory `{}`, not on the daemon at {server} (ANTHILL_SERVER)",
            setting.config.data.dir.display()
        ));
    }
    Ok(setting)
}

/// Like [`load_local_settings`], but fails on the data directory of a cluster node.
fn load_standalone_settings(common: &GlobalOptions, command: &str) -> Result<CommandContext, CommandFailure> {
    let setting = load_local_settings(common, command)?;
    if anthill_store::NodeDirectory::is_marked(&setting.config.data.dir) {
        let message =
            format!("`{command}` is for single daemons: use PostgreSQL's own tools on a cluster's database");
        return Err(UserError::new(&codes::NODE_DIRECTORY, message).into());
    }
    Ok(setting)
}
