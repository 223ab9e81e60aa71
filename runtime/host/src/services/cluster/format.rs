//! The cluster's active data format. Features that need a newer one are rejected until an operator finalizes the upgrade.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};

use crate::database::{Database, FORMAT_KEY};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::event::{BASE_FORMAT, EVENT_FORMAT};

use super::Cluster;

#[derive(Default)]
pub(super) struct ActiveFormat {
    /// Absent for a single daemon, which always writes the newest format.
    database: OnceLock<Database>,
    /// The most recently read format. It never decreases.
    known: AtomicU8,
}

impl Cluster {
    pub fn set_format_database(&self, database: Database) {
        self.0.format.database.get_or_init(|| database);
    }

    /// Whether data may be written in `format`.
    pub async fn allows_format(&self, format: u8) -> Result<bool, UserError> {
        let ActiveFormat { database, known } = &self.0.format;
        let is_known = format <= known.load(Ordering::Relaxed).max(BASE_FORMAT);
        let Some(database) = database.get().filter(|_| !is_known) else {
            return Ok(true);
        };
        let active = database.active_format().await?;
        known.fetch_max(active, Ordering::Relaxed);
        Ok(format <= active)
    }

    /// Fails unless `format`, which `feature` requires, is active.
    pub async fn require_format(&self, format: u8, feature: &str) -> Result<(), UserError> {
        if self.allows_format(format).await? {
            return Ok(());
        }
        let message = format!("{feature} is unavailable until the cluster's upgrade is finalized");
        Err(UserError::new(&codes::UPGRADE_OPEN, message))
    }

    /// Activates this version's newest format, after which older versions cannot join.
    pub async fn finalize(&self) -> Result<(), UserError> {
        let database = self.0.format.database.get();
        let database = database.ok_or_else(super::no_cluster_error)?;
        let is_newer = |format: &u32| *format > EVENT_FORMAT.into();
        let mut older = Vec::new();
        if self
            .cards()
            .values()
            .filter_map(|card| card.formats.get(FORMAT_KEY))
            .any(is_newer)
        {
            older.push(self.card().name);
        } else {
            older.extend(database.adopt_format(&(EVENT_FORMAT..=EVENT_FORMAT)).await?);
        }
        if older.is_empty() {
            return Ok(());
        }
        let message = format!("these nodes run an older version: {}", older.join(", "));
        Err(UserError::new(&codes::UPGRADE_OPEN, message))
    }
}
