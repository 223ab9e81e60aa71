//! Migration of a stopped daemon's data into an empty database.
//!
//! The directory is marked before anything is copied, and the database accepts nodes only after everything is verified, so
//! an open job can never run in both places. The directory and the database each record the migration's id. Every import is
//! idempotent, so an interrupted migration is resumed by running it again.

use std::path::Path;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::ControlStore as _;
use anthill_contracts::ports::store::{
    AuditReport, Close as _, JobStatus, JournalStore as _, ReadModels as _, StoreError,
};
use anthill_postgres::control::PgControl;
use anthill_postgres::files::PgFiles;
use anthill_postgres::migration::{self, MigrationTarget};
use anthill_postgres::store::PgStore;
use anthill_postgres::{Database, DatabaseUrl};
use anthill_store::{ControlDb, NodeDirectory, SqliteStore, StoreOptions};
use anthill_store::{LocalFileStore, UploadFolder};
use futures::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::fleet;
use crate::boot;
use crate::config::Config;

/// Number of journals that are copied concurrently.
const CONCURRENT_COPIES: usize = 4;

/// The prefixes of the directory's marker, each followed by the migration's id.
const MOVING: &str = "moving ";
const MOVED: &str = "moved ";

/// The verified counts of a migration.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MigrationSummary {
    pub jobs: u64,
    /// Jobs that have not ended.
    pub open_jobs: u64,
    /// Journal frames.
    pub frames: u64,
    /// Blobs that the frames reference.
    pub blobs: u64,
    /// API keys, holds and other control rows.
    pub control_rows: u64,
    /// Entries of the audit log.
    pub audit_entries: u64,
    /// The hash of the heads of the audit log's hash chains. It is the same in the database and in the data directory.
    pub audit_head: Option<Digest>,
    /// Uploads and bundles.
    pub files: u64,
    /// Facts in the knowledge store.
    pub facts: u64,
    /// Whether an earlier run had already finished the migration.
    #[serde(skip_deserializing)]
    pub was_finished: bool,
}

/// The next step of a migration.
#[derive(Debug, PartialEq, Eq)]
enum MigrationStep {
    Start,
    Resume { origin: String },
    Report { origin: String, summary: String },
}

/// Migrates the configured data directory, and passes progress messages to `progress`.
pub async fn migrate(
    config: &Config,
    url: &DatabaseUrl,
    clock: Arc<dyn Clock>,
    progress: &(dyn Fn(String) + Sync),
) -> Result<MigrationSummary, UserError> {
    let dir = &config.data.dir;
    drop(SqliteStore::open_read_only(dir)?);
    boot::check_formats(config)?;
    let database = Database::connect(url).await?;
    // Check before opening the store: that upgrades an older directory, which a rejected migration must not
    // do.
    next_step(dir, &database).await?;
    let source = SqliteStore::open(dir, Arc::clone(&clock), StoreOptions::default())?;
    let _knowledge = boot::open_knowledge(config)?;
    let (origin, summary) = match next_step(dir, &database).await? {
        MigrationStep::Report { origin, summary } => {
            let summary = serde_json::from_str(&summary).unwrap_or_default();
            (
                origin,
                MigrationSummary {
                    was_finished: true,
                    ..summary
                },
            )
        }
        step => {
            let origin = match step {
                MigrationStep::Resume { origin } => origin,
                _ => boot::new_node_id(&*clock).to_string(),
            };
            let moving = DirectoryMigration {
                config,
                source: &source,
                control: ControlDb::open(dir)?,
                target: PgStore::open(&database, clock, "migrate"),
                database,
                progress,
            };
            let summary = moving.run(&origin).await?;
            (origin, summary)
        }
    };
    NodeDirectory::mark(dir, &format!("{MOVED}{origin}"))?;
    source.close()?;
    Ok(summary)
}

async fn next_step(dir: &Path, database: &Database) -> Result<MigrationStep, UserError> {
    let note = NodeDirectory::note(dir)?.unwrap_or_default();
    decide_step(&note, migration::read_target(database).await?)
        .map_err(|why| UserError::new(&codes::DATABASE_UNUSABLE, why))
}

fn decide_step(note: &str, target: MigrationTarget) -> Result<MigrationStep, &'static str> {
    let own = note.strip_prefix(MOVING).or_else(|| note.strip_prefix(MOVED));
    match (target.origin, target.summary) {
        (Some(origin), Some(summary)) if own == Some(&origin) => {
            Ok(MigrationStep::Report { origin, summary })
        }
        _ if target.nodes > 0 => Err("the database already has nodes: move into an empty one"),
        (Some(origin), None) if own == Some(&origin) => Ok(MigrationStep::Resume { origin }),
        (Some(_), _) => Err("the database holds another move of a data directory: move into an empty one"),
        _ if target.has_data => Err("the database already holds a cluster's data: move into an empty one"),
        _ if note.starts_with(MOVED) => Err(
            "the data directory was already moved to another database, and its open jobs would run twice: if that \
             database is no longer used, remove the file `cluster` from the directory",
        ),
        _ => Ok(MigrationStep::Start),
    }
}

/// A migration from a locked directory to a database.
struct DirectoryMigration<'a> {
    config: &'a Config,
    source: &'a SqliteStore,
    control: ControlDb,
    database: Database,
    target: PgStore,
    progress: &'a (dyn Fn(String) + Sync),
}

impl DirectoryMigration<'_> {
    async fn run(&self, origin: &str) -> Result<MigrationSummary, UserError> {
        let dir = &self.config.data.dir;
        let database = &self.database;
        (self.progress)("verifying the data directory".to_owned());
        let journals = self.source.verify(None).await?;
        let trail = self.control.verify_trail().await?;
        if let Some(flaw) = first_corruption(&journals).or_else(|| trail.flaws.first().cloned()) {
            let message = format!("the data directory is damaged, so it was not moved: {flaw}");
            return Err(UserError::new(&codes::DATA_CORRUPT, message));
        }
        NodeDirectory::mark(dir, &format!("{MOVING}{origin}"))?;
        migration::start(database, origin).await?;
        // Check again, because a node or another migration may have got there first.
        next_step(dir, database).await?;

        let open_jobs = self.copy_journals().await?;
        self.target
            .import_removed_costs(self.source, Digest::of(origin.as_bytes()))
            .await?;
        (self.progress)("moving keys, uploads, bundles and knowledge".to_owned());
        let control = PgControl::new(database.clone());
        let records = control.import(&self.control).await?;
        let uploads = LocalFileStore::new(Arc::new(UploadFolder::open(dir)?));
        let files = PgFiles::import(database.clone(), uploads).await?;
        let facts = fleet::import(self.config, database, &control).await? as u64;

        (self.progress)("verifying the database".to_owned());
        let copy = self.target.verify(None).await?;
        // Job counts are not compared, because the directory also counts jobs that got a lease but no frame.
        let counts = |report: &AuditReport| (report.frames, report.events);
        let difference = first_corruption(&copy).or_else(|| {
            (counts(&copy) != counts(&journals)).then(|| "the numbers of frames or events".to_owned())
        });
        if let Some(difference) = difference {
            return Err(mismatch_error(&difference));
        }
        let summary = MigrationSummary {
            jobs: copy.jobs,
            open_jobs,
            frames: copy.frames,
            blobs: copy.blobs,
            control_rows: records.saturating_sub(trail.entries),
            audit_entries: trail.entries,
            audit_head: trail.head,
            files,
            facts,
            was_finished: false,
        };
        let json = serde_json::to_string(&summary).expect("a summary is JSON");
        migration::finish(database, &json).await?;
        Ok(summary)
    }

    /// Copies all journals, and returns the number of open jobs.
    async fn copy_journals(&self) -> Result<u64, StoreError> {
        let job_ids = self.source.job_ids().await?;
        let total = job_ids.len();
        let mut open = 0;
        let copies = stream::iter(job_ids).map(|job_id| self.copy_journal(job_id));
        let mut copies = copies.buffer_unordered(CONCURRENT_COPIES).enumerate();
        while let Some((done, is_open)) = copies.next().await {
            open += u64::from(is_open?);
            (self.progress)(format!("moving jobs: {} of {total}", done + 1));
        }
        Ok(open)
    }

    /// Copies one journal, and returns whether its job is open.
    async fn copy_journal(&self, job_id: JobId) -> Result<bool, StoreError> {
        self.target.import(self.source, job_id).await?;
        let Some(job) = self
            .target
            .job(job_id)
            .await?
            .filter(|job| !job.status.is_terminal())
        else {
            return Ok(false);
        };
        // A daemon never resumes a CLI command's job, but such a job is made due if it is marked as running,
        // so that a node pauses it.
        if job.submitter.is_some() || job.status == JobStatus::Running {
            migration::make_due(&self.database, &job).await?;
        }
        Ok(true)
    }
}

fn first_corruption(report: &AuditReport) -> Option<String> {
    let error = report.flaws.first()?;
    Some(format!(
        "frame {} of {}: {}",
        error.seq, error.job_id, error.detail
    ))
}

fn mismatch_error(what: &str) -> UserError {
    let message =
        format!("the copy differs from the data directory ({what}): move again into an empty database");
    UserError::new(&codes::DATABASE_UNUSABLE, message)
}

#[cfg(test)]
mod tests;
