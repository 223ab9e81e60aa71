//! `anthill audit`: lists the audit log and verifies the hash chains of journals. Both go through the data directory's
//! daemon if one is running.

pub(super) mod calls;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::store::StoreError;
use serde_json::json;

use crate::commands::{GlobalOptions, prefix};
use crate::console::{CommandFailure, Console};
use crate::{blocking, boot, connect, display, tables};

pub use calls::CallsArguments;

/// Lists at most `limit` audit log entries, with numbers below `before` if it is given.
pub(super) fn list(
    common: &GlobalOptions,
    before: Option<u64>,
    limit: usize,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let dir = &setting.config.data.dir;
    let entries = blocking::block_on(async {
        match connect::daemon_services(&setting, None).await? {
            Some(services) => Ok(services.upkeep.audit(before, limit).await?),
            None if dir.is_dir() => Ok(boot::open_control(dir)?.trail(None, before, limit).await?),
            // A read-only command must not create the data directory.
            None => {
                let path = dir.display().to_string();
                Err(StoreError::NoData { path }.into())
            }
        }
    })?;
    if console.is_json() {
        console.document(&json!({ "changes": entries }))?;
        return Ok(0);
    }
    let mut table = tables::table(["NUMBER", "TIME", "TENANT", "BY", "COMMAND", "OBJECT", "OUTCOME"]);
    for entry in &entries {
        let tenant = entry.tenant.as_ref();
        table.add_row([
            entry.number.to_string(),
            display::timestamp(entry.at),
            tenant.map_or_else(|| "all".to_owned(), ToString::to_string),
            display::sanitize_line(&entry.by).into_owned(),
            display::sanitize_line(&entry.command).into_owned(),
            display::sanitize_line(&entry.object).into_owned(),
            display::sanitize_line(&entry.outcome).into_owned(),
        ]);
    }
    console.line(tables::render(&table))?;
    Ok(0)
}

/// Verifies the hash chain of one job or of all jobs. Any corruption is an error.
pub(super) fn verify(
    common: &GlobalOptions,
    job: Option<&str>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let jobs = connect::job_reads(&setting).await?;
        let job_id = match job {
            Some(beginning) => Some(prefix::resolve_job(&*jobs, beginning).await?),
            None => None,
        };
        let mut report = jobs.verify(job_id).await?;
        if job_id.is_none() && connect::daemon_services(&setting, None).await?.is_none() {
            report.trail = boot::verify_audit_log(&setting.config)?;
        }
        if console.is_json() {
            console.document(&report)?;
        } else {
            console.line(format!(
                "{} in {}, {} and {} checked",
                display::count_with_noun(report.frames, "frame"),
                display::count_with_noun(report.jobs, "job"),
                display::count_with_noun(report.events, "event"),
                display::count_with_noun(report.blobs, "body").replace("bodys", "bodies"),
            ))?;
            if let Some(trail) = &report.trail {
                let entries = display::count_with_noun(trail.entries, "entry").replace("entrys", "entries");
                let head = trail
                    .head
                    .map_or_else(String::new, |head| format!(", head {head}"));
                console.line(format!("{entries} of the audit log checked{head}"))?;
                trail
                    .flaws
                    .iter()
                    .try_for_each(|error| console.line(format!("  {}", display::sanitize_line(error))))?;
            }
        }
        let trail_flaws = report.trail.map_or_default(|trail| trail.flaws);
        match report.flaws.first() {
            None if trail_flaws.is_empty() => Ok(0),
            None => {
                let count = display::count_with_noun(trail_flaws.len() as u64, "error");
                let message = format!("{count} in the audit log, first: {}", trail_flaws[0]);
                Err(UserError::new(&codes::DATA_CORRUPT, message).into())
            }
            Some(error) => {
                let message = format!(
                    "{}, first: job {} frame {}: {}",
                    display::count_with_noun(report.flaws.len() as u64, "error"),
                    error.job_id,
                    error.seq,
                    error.detail
                );
                Err(UserError::new(&codes::DATA_CORRUPT, message).into())
            }
        }
    })
}
