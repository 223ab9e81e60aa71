//! Makes data that was restored from a backup safe to run. Its jobs may have made writes after the backup was taken, and the
//! restored journals do not record those writes.

use anthill_contracts::fault::UserError;
use anthill_contracts::job::event::LABELS_FORMAT;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{ControlChange, ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::{AuditEntry, Hold, WorkScope};
use anthill_contracts::ports::store::StoreError;

use super::row_name;
use crate::boot;
use crate::config::Config;
use crate::database::{self, Database};
use crate::services::hold_rows::{RESTORED_ROW, encode_hold};
use crate::services::rows;

/// Records that the configured database or data directory was just restored, and places holds on its writes and
/// triggers.
pub async fn hold_restored(config: &Config, now: Timestamp) -> Result<(), UserError> {
    let Some(url) = &config.cluster.store else {
        return place_restore_holds(&boot::open_control(&config.data.dir)?, now).await;
    };
    let database = Database::new(url)?;
    database.prepare_restored(LABELS_FORMAT).await?;
    place_restore_holds(&*database::control(&database), now).await
}

async fn place_restore_holds(control: &dyn ControlStore, now: Timestamp) -> Result<(), UserError> {
    let version = async |space, name: &str| {
        let row = control.get(space, name.to_owned()).await?;
        Ok::<_, StoreError>(row.map_or(0, |row| row.version))
    };
    let space = ControlSpace::Settings;
    while !rows::save(
        control,
        space,
        RESTORED_ROW,
        version(space, RESTORED_ROW).await?,
        &now,
    )
    .await?
    {}
    // Remove the schedules' rows, so that they do not catch up on missed times.
    for row in rows::all(control, ControlSpace::Schedules).await? {
        control
            .remove(ControlSpace::Schedules, row.name, row.version)
            .await?;
    }
    let owner = Caller::owner();
    for scope in [WorkScope::Effects, WorkScope::Triggers] {
        let name = row_name(None, &scope);
        let entry = AuditEntry::new(
            (&owner, now),
            "restore --hold",
            &scope.to_string(),
            AuditEntry::DONE,
        );
        let hold = Hold {
            scope,
            tenant: None,
            by: owner.name.clone(),
            because: "the data was restored from a backup".to_owned(),
            since: now,
            warning: None,
        };
        loop {
            let row = ControlRow {
                name: name.clone(),
                version: version(ControlSpace::Holds, &name).await?,
                value: encode_hold(hold.clone(), None)?,
            };
            if control
                .record(entry.clone(), Some(ControlChange::Swap(ControlSpace::Holds, row)))
                .await?
            {
                break;
            }
        }
    }
    Ok(())
}
