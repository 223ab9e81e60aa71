//! `anthill gc` and `anthill job keep`: garbage collection by age or disk usage, and exemptions from it.

use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::{Collection, CollectionRequest};
use serde_json::json;

use crate::commands::{GlobalOptions, prefix};
use crate::console::{CommandFailure, Console};
use crate::services::gc;
use crate::{blocking, connect, display};

/// Collects garbage, or in a dry run reports what would be removed.
pub(super) fn gc(common: &GlobalOptions, dry_run: bool, console: &mut Console) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on_all_cores(async {
        let gone = if let Some(services) = connect::daemon_services(&setting, None).await? {
            let round = None;
            services
                .upkeep
                .collect(CollectionRequest { dry_run, round })
                .await?
        } else {
            let collecting = gc::with_offline_collector(&setting.config, async |collector| {
                let collected = collector.collect(dry_run).await;
                collector
                    .audit_collection(&Caller::owner(), dry_run, collected)
                    .await
            });
            collecting.await?
        };
        if console.is_json() {
            console.document(&gone)?;
            return Ok(0);
        }
        let verb = if dry_run { "would remove" } else { "removed" };
        console.line(format!("{verb} {}", describe_collection(&gone)))?;
        if gone.early > 0 {
            let early = display::count_with_noun(gone.early, "job");
            console.line(format!(
                "removed early because their tenants use too much disk space: {early}"
            ))?;
        }
        if gone.kept > 0 {
            console.line(format!(
                "kept with `job keep`: {}",
                display::count_with_noun(gone.kept, "job")
            ))?;
        }
        Ok(0)
    })
}

fn describe_collection(gone: &Collection) -> String {
    format!(
        "{}, {}, {}, {} and {}: {}",
        display::count_with_noun(gone.jobs, "job"),
        display::count_with_noun(gone.bodies, "body").replace("bodys", "bodies"),
        display::count_with_noun(gone.receipts, "receipt"),
        display::count_with_noun(gone.uploads, "upload"),
        display::count_with_noun(gone.program_folders, "program directory")
            .replace("directorys", "directories"),
        display::bytes(gone.bytes)
    )
}

/// Exempts a job from garbage collection, or removes the exemption.
pub(super) fn keep(
    common: &GlobalOptions,
    job: &str,
    is_kept: bool,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on_all_cores(async {
        let job_id = prefix::resolve_job(&*connect::job_reads(&setting).await?, job).await?;
        if let Some(services) = connect::daemon_services(&setting, None).await? {
            services.upkeep.keep(job_id, is_kept).await?;
        } else {
            let owner = Caller::owner();
            let keeping = gc::with_offline_collector(&setting.config, async |collector| {
                collector.set_keep_marker(&owner, job_id, is_kept).await
            });
            keeping.await?;
        }
        if console.is_json() {
            console.document(&json!({ "job_id": job_id, "is_kept": is_kept }))?;
        } else if is_kept {
            console.line(format!("{job_id} is exempt from garbage collection"))?;
        } else {
            console.line(format!(
                "{job_id} will be removed when its retention period expires"
            ))?;
        }
        Ok(0)
    })
}
