//! Copies a data directory that may be in use, so that all references in the copy resolve.
//!
//! Blobs, uploads and bundles are immutable. Each is written before the row that refers to it, and removed after that row.
//! They are copied before read transactions are started on the databases, and again right after. So the copy can miss only a
//! file that was both created and removed between the two passes. The references are checked, and if a file is missing, new
//! transactions are started.
//!
//! The journal's transaction starts first, because a job's receipts and its idempotency key are written before its frames.
//! The fleet's files are copied before any transaction starts, because a certificate is written after the node's ID in
//! `knowledge.db`. The settings are copied last, because a job's policy is recorded after its first frame.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::ports::control::ControlSpace;
use anthill_contracts::ports::services::BundleVersion;
use anthill_contracts::ports::store::StoreError;
use rusqlite::Connection;
use serde::de::IgnoredAny;

use super::files::{self, children, file_error, if_present};
use super::layout::{BLOBS, BUNDLES, FLEET, SETTINGS, UPLOADS};
use crate::bundles::BundleFolder;
use crate::sqlite::blobs::BlobFolder;
use crate::sqlite::directory::{CONTROL_FILE, FileIdentity, JOURNAL_FILE, open_failure};
use crate::sqlite::failure::read_failure;
use crate::sqlite::integrity::DATABASES;
use crate::sqlite::leases::{self, LeaseRow};
use crate::sqlite::{creation, frames, schema};

/// Maximum number of attempts at a consistent snapshot. An attempt fails if garbage collection removes a referenced
/// file before it is copied.
const ATTEMPTS_MAX: usize = 20;

/// A summary of a copied data directory.
#[derive(Debug, Default)]
pub(super) struct SnapshotSummary {
    pub(super) jobs: u64,
    pub(super) unfinished_jobs: u64,
    /// Files that the databases refer to and the copy lacks, relative to the directory.
    pub(super) missing: BTreeSet<PathBuf>,
}

/// A database in a read transaction.
struct PinnedDatabase {
    file: &'static str,
    conn: Connection,
}

/// Copies the data directory `dir` into the empty directory `copy`.
pub(super) fn copy_data_dir(dir: &Path, copy: &Path) -> Result<SnapshotSummary, UserError> {
    schema::check_formats(dir)?;
    let uncopied = |error: io::Error| file_error(&format!("copy `{}` to", dir.display()), copy, &error);
    // This first pass may be slow, but it keeps the two passes around the pinning short.
    copy_immutable(dir, copy).map_err(uncopied)?;
    copy_fleet(dir, copy).map_err(uncopied)?;
    let mut missing_before = BTreeSet::new();
    let mut attempts = 0;
    let (pinned, taken) = loop {
        copy_immutable(dir, copy).map_err(uncopied)?;
        let pinned = pin(dir)?;
        copy_immutable(dir, copy).map_err(uncopied)?;
        let taken = summarize(&pinned, dir, copy)?;
        // A file that is missing twice in a row is missing from the data directory, too.
        if taken.missing.is_subset(&missing_before) {
            break (pinned, taken);
        }
        attempts += 1;
        if attempts == ATTEMPTS_MAX {
            let error = io::Error::other("garbage collection keeps removing new files; try again");
            return Err(uncopied(error));
        }
        missing_before = taken.missing;
    };
    for PinnedDatabase { file, conn } in pinned {
        creation::create(copy, file, |to| creation::copy(&conn, to)).map_err(|error| match error {
            StoreError::NotWritable { detail, .. } => uncopied(io::Error::other(detail)),
            StoreError::Corrupt { detail } => StoreError::Corrupt {
                detail: format!("`{file}`: {detail}"),
            }
            .into(),
            error => error.into(),
        })?;
    }
    for name in SETTINGS {
        files::copy(dir, copy, Path::new(name)).map_err(uncopied)?;
    }
    Ok(taken)
}

/// Opens all databases and only then starts their read transactions, so that their snapshots are nearly simultaneous.
fn pin(dir: &Path) -> Result<Vec<PinnedDatabase>, StoreError> {
    let rejected = |error: rusqlite::Error| open_failure(dir, &error);
    let mut pinned = Vec::new();
    for file in DATABASES.into_iter().filter(|file| dir.join(file).exists()) {
        let conn = schema::open_read_only(&dir.join(file)).map_err(rejected)?;
        pinned.push(PinnedDatabase { file, conn });
    }
    for PinnedDatabase { conn, .. } in &pinned {
        conn.execute_batch("BEGIN").map_err(rejected)?;
        schema::user_version(conn).map_err(rejected)?;
    }
    Ok(pinned)
}

/// Copies the blobs, bundles and uploads that the copy does not have yet, skipping any that are still being written.
fn copy_immutable(dir: &Path, copy: &Path) -> io::Result<()> {
    for tree in [BLOBS, BUNDLES, UPLOADS] {
        let mut groups = children(dir, Path::new(tree))?;
        groups.retain(|group| {
            let is_draft = group.ends_with(".unfinished") || group == Path::new("blobs/unfinished");
            !is_draft && dir.join(group).is_dir()
        });
        for group in groups {
            for path in children(dir, &group)? {
                if copy.join(&path).exists() || path.extension().is_some_and(|ending| ending == "part") {
                    continue;
                }
                copy_whole(dir, copy, &path)?;
            }
        }
    }
    Ok(())
}

/// Copies a file or an upload directory completely, or not at all. An upload is renamed before it is deleted, so the copy is
/// complete if the source is still at its path afterwards.
fn copy_whole(dir: &Path, copy: &Path, path: &Path) -> io::Result<()> {
    let source = dir.join(path);
    // The open handle prevents the inode number from being reused.
    let (Some(_open), Ok(identity)) = (if_present(File::open(&source))?, FileIdentity::from_path(source))
    else {
        return Ok(());
    };
    files::copy(dir, copy, path)?;
    if identity.is_gone() && copy.join(path).is_dir() {
        fs::remove_dir_all(copy.join(path))?;
    }
    Ok(())
}

/// Copies the fleet's files under the lock that their writers take.
fn copy_fleet(dir: &Path, copy: &Path) -> io::Result<()> {
    let lock = if_present(File::open(dir.join(FLEET).join("lock")))?;
    lock.as_ref().map(File::lock_shared).transpose()?;
    files::copy(dir, copy, Path::new(FLEET))
}

/// Counts the jobs, and finds the files that the databases refer to but the copy lacks.
fn summarize(pinned: &[PinnedDatabase], dir: &Path, copy: &Path) -> Result<SnapshotSummary, StoreError> {
    let mut taken = SnapshotSummary::default();
    let mut missing = BTreeSet::new();
    let mut require = |path: PathBuf| {
        if !copy.join(&path).exists() {
            missing.insert(path);
        }
    };
    for PinnedDatabase { file, conn } in pinned {
        if *file == JOURNAL_FILE {
            let blobs = BlobFolder::new(Path::new(""));
            blobs.visit_files(conn, &mut require).map_err(read_failure)?;
            summarize_jobs(conn, dir, &mut taken, &mut require)?;
        } else if *file == CONTROL_FILE {
            visit_bundles(conn, &mut require).map_err(read_failure)?;
        }
    }
    Ok(SnapshotSummary { missing, ..taken })
}

/// Counts the jobs, and visits the uploads that unfinished jobs read. Corrupt jobs are left to the integrity check.
fn summarize_jobs(
    journal: &Connection,
    dir: &Path,
    summary: &mut SnapshotSummary,
    visit: &mut impl FnMut(PathBuf),
) -> Result<(), StoreError> {
    let root = dir.join(UPLOADS);
    let root = root.canonicalize().unwrap_or(root);
    for lease in leases::load_all(journal)?.into_iter().flatten() {
        let Some(last) = read_frame(journal, &lease, lease.head.last_seq.max(1)) else {
            continue;
        };
        summary.jobs += 1;
        if last.events.iter().any(JobEvent::ends_job) {
            continue;
        }
        summary.unfinished_jobs += 1;
        let first = read_frame(journal, &lease, 1);
        let inputs = first.iter().filter_map(Frame::spec).flat_map(|spec| &spec.inputs);
        for below in inputs.filter_map(|input| input.path.strip_prefix(&root).ok()) {
            visit(Path::new(UPLOADS).join(below.iter().take(2).collect::<PathBuf>()));
        }
    }
    Ok(())
}

fn read_frame(journal: &Connection, lease: &LeaseRow, seq: u64) -> Option<Frame> {
    let mut found = None;
    let walked = frames::walk(journal, lease, seq, |frame| {
        found = Some(frame);
        Ok(ControlFlow::Break(()))
    });
    walked.ok().and(found)
}

/// Visits the file of every version of every pushed bundle. A bundle's control row is named `TENANT/BUNDLE`, and its value
/// starts with the list of versions.
fn visit_bundles(control: &Connection, visit: &mut impl FnMut(PathBuf)) -> rusqlite::Result<()> {
    let folder = BundleFolder::new(Path::new(""));
    let mut query = control.prepare("SELECT name, value FROM facts WHERE space = ?1")?;
    let mut rows = query.query([ControlSpace::Bundles.as_str()])?;
    while let Some(row) = rows.next()? {
        let name: String = row.get(0)?;
        let value: Vec<u8> = row.get(1)?;
        let tenant = name
            .split('/')
            .next()
            .and_then(|name| name.parse::<TenantId>().ok());
        let record = rmp_serde::from_slice::<(Vec<BundleVersion>, IgnoredAny)>(&value);
        if let (Some(tenant), Ok((versions, _))) = (tenant, record) {
            let addresses = versions.iter().map(|version| version.address);
            addresses.for_each(|address| visit(folder.path(&tenant, address)));
        }
    }
    Ok(())
}
