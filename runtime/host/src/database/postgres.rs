//! Opens the stores of a cluster in `PostgreSQL`.

use std::sync::Arc;

use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::cluster::Coordinator;
use anthill_contracts::ports::control::AuditedControl;
use anthill_contracts::ports::files::FileStore;
use anthill_contracts::ports::knowledge::FactArchive;
use anthill_postgres::control::PgControl;
use anthill_postgres::coordinator::PgCoordinator;
use anthill_postgres::facts::PgFacts;
use anthill_postgres::files::PgFiles;
pub use anthill_postgres::metrics::describe as describe_metrics;
pub use anthill_postgres::migration::check_finished;
use anthill_postgres::store::PgStore;
pub use anthill_postgres::{Database, DatabaseUrl, FORMAT_KEY, ServerState};
use anthill_store::{Engine, LocalFileStore};

/// Returns the cluster's file store, on the given handle to the database.
pub type SharedFiles = Arc<dyn Fn(&Database) -> Arc<dyn FileStore> + Send + Sync>;

/// Returns the control store.
pub fn control(database: &Database) -> Arc<dyn AuditedControl> {
    Arc::new(PgControl::new(database.clone()))
}

/// Returns the archive of facts.
pub fn facts(database: &Database) -> Arc<dyn FactArchive> {
    Arc::new(PgFacts::new(database.clone()))
}

/// Returns the store of uploads and bundles, which keeps local copies in `cache`.
pub fn files(database: &Database, cache: LocalFileStore) -> SharedFiles {
    let files = PgFiles::new(database.clone(), cache);
    Arc::new(move |database| Arc::new(files.with_database(database.clone())))
}

/// Opens the journals, and returns a handle that fails during an outage and one that retries.
pub fn journals(database: &Database, clock: Arc<dyn Clock>, node_name: &str) -> [Arc<dyn Engine>; 2] {
    let store = PgStore::open(database, clock, node_name);
    let patient = store.patient();
    [Arc::new(store), Arc::new(patient)]
}

/// Returns a coordinator on `database`, and one on `patient` that shares its state.
pub fn coordinators(database: &Database, patient: &Database) -> [Arc<dyn Coordinator>; 2] {
    let coordinator = PgCoordinator::new(database);
    let patient = coordinator.with_database(patient);
    [Arc::new(coordinator), Arc::new(patient)]
}
