//! Synchronizes the in-memory holds and degradation levels with the store, which any node may have changed.

use std::collections::BTreeMap;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::control::ControlSpace;
use anthill_contracts::ports::operations::{Degradation, Hold};
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::stored;
use tracing::warn;

use super::{HoldServiceInner, row_name};
use crate::services::hold_rows::{decode_hold, restored_at};
use crate::services::rows;

/// The hold rows as this node last applied them, by name.
pub(super) type AppliedHolds = BTreeMap<String, StoredHold>;

/// The applied state of a hold's row.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct StoredHold {
    pub(super) version: u64,
    /// In a cluster, a random ID for the last `kill` command. A node aborts the calls in the hold's scope when this changes.
    pub(super) kill: Option<u128>,
}

impl HoldServiceInner {
    /// Applies the stored holds, and resumes jobs if one was lifted.
    pub(super) async fn sync_holds(&self, applied: &mut AppliedHolds) -> Result<(), UserError> {
        let by_name = |hold: Hold| (row_name(hold.tenant.as_ref(), &hold.scope), hold);
        let mut lifted: BTreeMap<String, Hold> = self.holds.list().into_iter().map(by_name).collect();
        let mut current = AppliedHolds::new();
        for row in rows::all(&*self.control, ControlSpace::Holds).await? {
            let Some((hold, kill)) = decode_hold(&row)? else {
                continue;
            };
            let is_new = lifted.remove(&row.name).is_none_or(|known| known != hold);
            if is_new {
                self.holds.set(hold.clone());
            }
            if kill.is_some() && (is_new || applied.get(&row.name).is_none_or(|known| known.kill != kill)) {
                self.holds.kill(&hold);
            }
            let version = row.version;
            current.insert(row.name, StoredHold { version, kill });
        }
        // Load the restore time here: it is stored before a restore's holds, and must be in memory before
        // they are lifted.
        self.holds.set_restored_at(restored_at(&*self.control).await?);
        *applied = current;
        for hold in lifted.values() {
            self.holds.remove(hold);
        }
        if !lifted.is_empty() {
            self.jobs.resume_held_jobs();
        }
        Ok(())
    }

    /// Applies the stored levels, and returns the versions of their rows by name.
    pub(super) async fn sync_levels(&self) -> Result<BTreeMap<String, u64>, UserError> {
        let mut known = Vec::new();
        let mut versions = BTreeMap::new();
        for row in rows::all(&*self.control, ControlSpace::Levels).await? {
            match stored::decode::<Degradation>("the record of a degradation level", &row.value) {
                Ok(degradation) => known.push(degradation),
                Err(error @ StoreError::TooNew { .. }) => return Err(error.into()),
                Err(error) => warn!(level = row.name, %error, "ignoring a damaged degradation level record"),
            }
            versions.insert(row.name, row.version);
        }
        self.levels.restore(known);
        Ok(versions)
    }
}
