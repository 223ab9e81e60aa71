//! Startup of a cluster node: connects to the database and locks the data directory.

use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::store::StoreError;
use anthill_store::NodeDirectory;

use crate::config::Config;
use crate::database::{Database, check_finished};
use crate::notices;
use crate::services::health::Vitals;

/// The delay between connection attempts.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Connects to the configured database, if there is one, and locks the data directory. Waits while the database is unavailable,
/// because nodes and their database often start together.
pub(super) async fn open(
    config: &Config,
    vitals: &Vitals,
) -> Result<Option<(Database, NodeDirectory)>, UserError> {
    let Some(url) = &config.cluster.store else {
        return Ok(None);
    };
    let database = Database::new(url)?;
    let mut is_reported = false;
    loop {
        match database.migrate().await {
            Err(StoreError::Unavailable { detail }) if !is_reported => {
                notices::notice(&format!("waiting for the database {url}: {detail}"));
                vitals.set_not_ready("the daemon is waiting for its database".to_owned());
                is_reported = true;
            }
            Err(StoreError::Unavailable { .. }) => tokio::time::sleep(RETRY_AFTER).await,
            migrated => break migrated?,
        }
    }
    check_finished(&database).await?;
    Ok(Some((database, NodeDirectory::lock(&config.data.dir)?)))
}
