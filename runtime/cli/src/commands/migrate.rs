//! `anthill migrate`: moves the local data directory into the database of a new cluster.

use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use clap::Args;
use indicatif::ProgressBar;
use serde::Serialize;

use crate::commands::{GlobalOptions, backup};
use crate::config::ClusterConfig;
use crate::console::{CommandFailure, Console};
#[cfg(feature = "cluster")]
use crate::services::migration::{self, MigrationSummary};
use crate::{blocking, boot, display};

/// The arguments of `anthill migrate`.
#[derive(Debug, Args)]
pub struct MigrateArguments {
    /// Empty database, as `postgres://USER:PASSWORD@HOST/DATABASE`; `ANTHILL_STORE` or `ANTHILL_STORE_FILE` keeps the
    /// password out of the process list
    #[arg(long, value_name = "URL")]
    to: Option<String>,
}

/// The result of `anthill migrate`.
#[cfg(feature = "cluster")]
#[derive(Serialize)]
struct MigrateReport {
    data_dir: String,
    /// The URL without credentials.
    database: String,
    #[serde(flatten)]
    summary: MigrationSummary,
}

/// Moves the data directory, or finishes an interrupted move.
#[cfg(feature = "cluster")]
pub(super) fn migrate(
    common: &GlobalOptions,
    arguments: &MigrateArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = backup::load_local_settings(common, "migrate")?;
    let missing = || {
        UserError::new(
            &codes::USAGE,
            "no database was given: pass `--to URL`, or set ANTHILL_STORE",
        )
    };
    let url = ClusterConfig::store_of(arguments.to.as_deref())?.ok_or_else(missing)?;
    let bar = if common.quiet || console.is_json() {
        ProgressBar::hidden()
    } else {
        setting.bars.add(ProgressBar::new_spinner())
    };
    bar.enable_steady_tick(Duration::from_millis(100));
    let progress = |text: String| bar.set_message(text);
    let moved = blocking::block_on_all_cores(async {
        Ok(Box::pin(migration::migrate(
            &setting.config,
            &url,
            boot::clock(),
            &progress,
        ))
        .await?)
    });
    bar.finish_and_clear();
    let report = MigrateReport {
        data_dir: setting.config.data.dir.display().to_string(),
        database: url.to_string(),
        summary: moved?,
    };
    if console.is_json() {
        console.document(&report)?;
    } else {
        print_report(&report, console)?;
    }
    Ok(0)
}

#[cfg(feature = "cluster")]
fn print_report(report: &MigrateReport, console: &mut Console) -> Result<(), CommandFailure> {
    let dir = display::sanitize_line(&report.data_dir);
    let database = &report.database;
    let summary = &report.summary;
    console.line(if summary.was_finished {
        format!("{dir} was already moved to {database}:")
    } else {
        format!("moved {dir} to {database} and verified it:")
    })?;
    for (name, count) in [
        ("jobs", summary.jobs),
        ("  of which open", summary.open_jobs),
        ("journal frames", summary.frames),
        ("blobs", summary.blobs),
        ("keys, holds and other records", summary.control_rows),
        ("audit entries", summary.audit_entries),
        ("uploads and bundles", summary.files),
        ("knowledge facts", summary.facts),
    ] {
        console.line(format!("  {name:<30}{:>10}", display::count(count)))?;
    }
    console.line(
        "the configuration, the policy file and imported prices are not moved: give them to each node, and start it \
         with `anthill serve --store URL`",
    )
}
