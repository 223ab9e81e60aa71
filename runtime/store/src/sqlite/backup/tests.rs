//! A backup restores completely or not at all, a restore loses nothing, and a check finds every kind of damage.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anthill_conformance::samples;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::store::{BlobStore as _, JobFilter, JournalStore as _, ReadModels as _};
use anthill_kit::jobs::append_frames;
use rusqlite::Connection;
use tempfile::TempDir;

use super::*;
use crate::sqlite::audit;
use crate::sqlite::blobs::BlobFolder;
use crate::sqlite::directory::RESTORE_MARKER;
use crate::sqlite::integrity::IntegrityChecker;
use crate::sqlite::readers::StoreReader;
use crate::{CheckStage, ControlDb, KnowledgeDb, SqliteStore, StoreOptions};

const NOW: Timestamp = Timestamp(1_800_000_000_000);

/// A change that damages a data directory.
type Harm = fn(&Site);

/// A directory with a data directory and a backup in it.
struct Site(TempDir);

impl Site {
    /// Creates a data directory with three databases, two jobs, two large blobs and a key.
    async fn new() -> Self {
        let site = Self(tempfile::tempdir().expect("a directory"));
        let store = site.store();
        add_job(&store, 1).await;
        add_job(&store, 2).await;
        ControlDb::open(&site.data()).expect("it opens");
        KnowledgeDb::open(&site.data(), StoreOptions::default()).expect("it opens");
        site.write("data/fleet/authority.key", b"secret");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn data(&self) -> PathBuf {
        self.path("data")
    }

    fn write(&self, name: &str, mut content: &[u8]) {
        directory::remove_if_exists(&self.path(name)).expect("it is a file");
        files::create(&self.path(name), &mut content).expect("it is written");
    }

    fn store(&self) -> SqliteStore {
        open(&self.data()).expect("it opens")
    }

    fn back_up(&self) -> Result<CreatedBackup, UserError> {
        create(&self.data(), &self.path("backup"), OverwritePolicy::Replace, NOW)
    }

    fn restore(&self, at: u64) -> Result<Option<PathBuf>, UserError> {
        Restore::prepare(&self.path("backup"), &self.data())?.commit(Timestamp(NOW.0 + at))
    }

    fn sql(&self, file: &str, sql: &str) {
        let conn = Connection::open(self.data().join(file)).expect("it opens");
        conn.execute_batch(sql).expect("it runs");
    }

    /// Overwrites the root page of a table or an index.
    fn corrupt(&self, file: &str, tree: &str) {
        let path = self.data().join(file);
        let conn = Connection::open(&path).expect("it opens");
        let sql = "SELECT rootpage FROM sqlite_schema WHERE name = ?1";
        let page: u64 = conn.query_row(sql, [tree], |row| row.get(0)).expect("it exists");
        drop(conn);
        let file = OpenOptions::new().write(true).open(path).expect("it opens");
        file.write_all_at(&[0xa5; 4096], (page - 1) * 4096)
            .expect("it is written");
    }
}

fn open(dir: &Path) -> Result<SqliteStore, StoreError> {
    SqliteStore::open(dir, Arc::new(SystemClock::new()), StoreOptions::default())
}

/// Adds a finished job whose result is stored in a file.
async fn add_job(store: &SqliteStore, number: u128) -> JobId {
    let result = Blob::new(number.to_le_bytes().repeat(20_000));
    let mut spec = samples::spec("web");
    spec.bundle = None;
    let submitted = JobEvent::JobSubmitted { spec: Arc::new(spec) };
    let succeeded = JobEvent::JobSucceeded {
        output: Some(result.digest()),
        wall_ms: 1,
    };
    let job_id = JobId::new(1, number);
    let frames = [(vec![submitted], Vec::new()), (vec![succeeded], vec![result])];
    append_frames(store, job_id, frames).await;
    job_id
}

async fn job_count(dir: &Path) -> usize {
    let jobs = open(dir).expect("it opens").jobs(JobFilter::default()).await;
    jobs.expect("they are listed").len()
}

/// Returns the hash of every file below a directory.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Digest> {
    let mut found = BTreeMap::new();
    let walked = files::walk(dir, Path::new(""), |path, about| {
        if about.is_file() {
            found.insert(path.to_owned(), Digest::of(&fs::read(dir.join(path))?));
        }
        Ok(())
    });
    walked.expect("it is readable");
    found
}

#[track_caller]
fn assert_refused<T>(result: Result<T, UserError>, code: &str, part: &str) {
    let Err(problem) = result else {
        panic!("expected {code}: {part}");
    };
    assert!(
        problem.code.id == code && problem.message.contains(part),
        "{problem}"
    );
}

#[tokio::test]
async fn restore_recovers_files_and_keeps_replaced_data() {
    let site = Site::new().await;
    let long = format!("uploads/web/0a/{}/note.part", "directory/".repeat(30));
    for kept in [
        &*long,
        "uploads/web/0a/.hidden",
        "job-policies/one",
        "prices.json",
    ] {
        site.write(&format!("data/{kept}"), kept.as_bytes());
    }
    for draft in [
        "blobs/unfinished/0",
        "uploads/.unfinished/0/a",
        "bundles/web/a.part",
        "notes.txt",
    ] {
        site.write(&format!("data/{draft}"), b"half");
    }
    let written = site.back_up().expect("it is written");
    assert_eq!((written.manifest.jobs, written.manifest.unfinished_jobs), (2, 0));
    assert_eq!(written.skipped, ["notes.txt"]);
    let about = fs::metadata(site.path("backup")).expect("it exists");
    assert_eq!(
        (about.permissions().mode() & 0o777, about.len()),
        (0o600, written.bytes)
    );

    let lost = add_job(&site.store(), 3).await;
    let restore = Restore::prepare(&site.path("backup"), &site.data()).expect("it is verified");
    let before = contents(&site.data());
    let changes = compare_journals(&site.data(), &restore.unpacked().path(), NOW).expect("both are read");
    assert_eq!(contents(&site.data()), before, "comparing changes nothing");
    let jobs: Vec<_> = changes.jobs.iter().map(|job| (job.job_id, job.after)).collect();
    assert_eq!(jobs, [(lost, None)]);
    let aside = restore
        .commit(NOW)
        .expect("it is restored")
        .expect("there was data");

    assert_eq!((job_count(&site.data()).await, job_count(&aside).await), (2, 3));
    for name in [
        &*long,
        "uploads/web/0a/.hidden",
        "job-policies/one",
        "fleet/authority.key",
        "notes.txt",
    ] {
        assert_eq!(
            contents(&site.data()).get(Path::new(name)),
            Some(&before[Path::new(name)]),
            "{name}"
        );
    }
    for draft in ["blobs/unfinished", "uploads/.unfinished", "bundles/web/a.part"] {
        assert!(!site.data().join(draft).exists(), "{draft}");
    }
}

#[tokio::test]
async fn rejected_or_failed_backup_overwrites_nothing() {
    let site = Site::new().await;
    site.write("backup", b"precious");
    let to = |name: &str, existing| create(&site.data(), &site.path(name), existing, NOW);
    assert_refused(to("backup", OverwritePolicy::Refuse), "AH0213", "already exists");
    for (name, why) in [
        ("data/journal.db", "uses this path"),
        ("data/fleet/copy", "uses this path"),
        ("data", "regular file"),
        ("new/", "regular file"),
    ] {
        assert_refused(to(name, OverwritePolicy::Replace), "AH0114", why);
    }
    assert_refused(
        to("missing/backup", OverwritePolicy::Refuse),
        "AH0113",
        "cannot write",
    );
    site.corrupt("control.db", "facts");
    assert_refused(site.back_up(), "AH0204", "corrupt");
    assert_eq!(fs::read(site.path("backup")).expect("it exists"), b"precious");
    assert_eq!(
        files::children(site.0.path(), Path::new(""))
            .expect("it is listed")
            .len(),
        2
    );
}

#[tokio::test]
async fn incomplete_backup_is_rejected_without_changes() {
    let site = Site::new().await;
    site.back_up().expect("it is written");
    let good = fs::read(site.path("backup")).expect("it exists");
    let before = contents(&site.data());
    let flipped = |at: usize| {
        let mut bytes = good.clone();
        bytes[at] ^= 2;
        bytes
    };
    let format_digit = good
        .windows(11)
        .position(|part| part == b"\"format\": 1")
        .expect("a manifest")
        + 10;
    for (bytes, why) in [
        (Vec::new(), "is empty"),
        (b"\x1f\x8b\x08".to_vec(), "decompress it first"),
        (
            fs::read(site.data().join("journal.db")).expect("it exists"),
            "is not an anthill backup",
        ),
        (good[..7].to_vec(), "is truncated"),
        (good[..good.len() / 2].to_vec(), "is truncated"),
        (good[..good.len() - 1].to_vec(), "is truncated"),
        (flipped(format_digit), "checksum does not match"),
        (flipped(good.len() / 2), "checksum does not match"),
        (flipped(good.len() - 200), "checksum does not match"),
    ] {
        site.write("backup", &bytes);
        assert_refused(site.restore(0), "AH0212", why);
    }
    assert_eq!(contents(&site.data()), before);
}

#[tokio::test]
async fn restore_validates_content_despite_a_correct_checksum() {
    let site = Site::new().await;
    let manifest = site.back_up().expect("it is written").manifest;
    let empty_file = || {
        site.write("backup", b"");
        directory::private_file_options()
            .open(site.path("backup"))
            .expect("it opens")
    };
    let restore_of = |manifest: &BackupManifest| {
        archive::write(&empty_file(), manifest, &site.data()).expect("it is written");
        Restore::prepare(&site.path("backup"), &site.path("elsewhere"))
    };
    let newer = BackupManifest {
        format: BackupManifest::FORMAT + 1,
        ..manifest.clone()
    };
    assert_refused(restore_of(&newer), "AH0206", "backup format 2");
    site.sql("journal.db", "UPDATE frames SET at = at + 1");
    assert_refused(restore_of(&manifest), "AH0212", "hash does not match");
    site.sql("journal.db", "PRAGMA user_version = 999");
    assert_refused(restore_of(&manifest), "AH0206", "`journal.db` has format 999");

    let file = empty_file();
    let mut builder = tar::Builder::new(&file);
    let json = serde_json::to_vec(&manifest).expect("it is plain data");
    for name in ["anthill-backup.json", "lock"] {
        let mut header = tar::Header::new_gnu();
        header.set_size(json.len() as u64);
        builder
            .append_data(&mut header, name, &*json)
            .expect("it is written");
    }
    builder
        .into_inner()
        .and_then(archive::append_checksum)
        .expect("it is written");
    assert_refused(site.restore(0), "AH0212", "unexpected entry `lock`");
}

#[tokio::test]
async fn an_older_format_is_not_migrated() {
    let site = Site::new().await;
    site.sql("journal.db", "PRAGMA user_version = 5");
    site.back_up().expect("it is written");
    let aside = site.restore(0).expect("it is restored").expect("there was data");
    for dir in [site.data(), aside] {
        let journal = Connection::open(dir.join("journal.db")).expect("it opens");
        assert_eq!(crate::sqlite::schema::user_version(&journal), Ok(5));
    }
}

#[tokio::test]
async fn restore_rejects_a_directory_in_use() {
    let site = Site::new().await;
    site.back_up().expect("it is written");
    let store = site.store();
    assert_refused(site.restore(0), "AH0201", "in use");
    drop(store);
    let _knowledge = KnowledgeDb::open(&site.data(), StoreOptions::default()).expect("it opens");
    assert_refused(site.restore(0), "AH0201", "in use");
}

#[tokio::test]
async fn an_interrupted_restore_blocks_the_directory_until_it_is_repeated() {
    let interruptions: [fn(&Site, &Path); 3] = [
        // Some entries are not yet moved aside.
        |site, aside| {
            fs::rename(aside.join("blobs"), site.data().join("blobs")).expect("it moves");
            fs::rename(aside, format!("{}.partial", aside.display())).expect("it moves");
        },
        |_, _| {},
        // One entry of the backup is already in place.
        |site, _| site.write("data/fleet/authority.key", b"secret"),
    ];
    for interrupt in interruptions {
        let site = Site::new().await;
        site.back_up().expect("it is written");
        add_job(&site.store(), 3).await;
        let aside = restore::move_aside(&site.data(), NOW).expect("it moves");
        interrupt(&site, &aside.expect("there was data"));
        assert_refused(open(&site.data()).map_err(Into::into), "AH0204", "interrupted");
        assert_refused(
            ControlDb::open(&site.data()).map_err(Into::into),
            "AH0204",
            "interrupted",
        );
        assert_refused(site.back_up(), "AH0204", "interrupted");

        let aside = site.restore(1).expect("it is restored").expect("there was data");
        assert!(!site.data().join(RESTORE_MARKER).exists());
        assert_eq!((job_count(&site.data()).await, job_count(&aside).await), (2, 3));
        check_integrity(&aside).expect("the replaced data is complete");
    }
}

#[test]
fn the_scratch_directory_of_a_killed_process_is_removed() {
    let parent = tempfile::tempdir().expect("a directory");
    let abandoned = parent.path().join(format!("{}old", scratch::PREFIX));
    fs::create_dir_all(abandoned.join("data")).expect("it is created");
    let running = ScratchDir::new(parent.path()).expect("it is created");
    let _next = ScratchDir::new(parent.path()).expect("it is created");
    assert!(!abandoned.exists() && running.data_dir().exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_complete_while_jobs_are_added_and_swept() {
    let site = Site::new().await;
    let store = site.store();
    let is_done = AtomicBool::new(false);
    let churn = async {
        for number in (3..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            add_job(&store, number).await;
            store
                .remove(JobId::new(1, number - 2), 2)
                .await
                .expect("it has ended");
            store.sweep().await.expect("it is swept");
        }
    };
    let backups = async {
        let data = site.data();
        let file = site.path("backup");
        let all = move || {
            (0..10)
                .map(|_| create(&data, &file, OverwritePolicy::Replace, NOW))
                .collect::<Vec<_>>()
        };
        let written = tokio::task::spawn_blocking(all).await;
        is_done.store(true, Ordering::Relaxed);
        written.expect("it does not panic")
    };
    for written in tokio::join!(churn, backups).1 {
        let written = written.expect("it is verified");
        assert!(
            written.manifest.jobs >= 2 && written.missing.is_empty(),
            "{written:?}"
        );
    }
}

#[tokio::test]
async fn check_detects_and_restore_repairs_all_corruption() {
    let cases: [(Harm, &str); 8] = [
        (
            |site| site.corrupt("journal.db", "snapshots"),
            "`journal.db` has corrupt pages",
        ),
        (
            |site| site.corrupt("control.db", "audit_of_tenants"),
            "`control.db` has corrupt pages",
        ),
        (
            |site| site.corrupt("knowledge.db", "receipts"),
            "`knowledge.db` has corrupt pages",
        ),
        (
            |site| site.write("data/knowledge.db", &[7; 5000]),
            "`knowledge.db` has corrupt pages",
        ),
        (
            |site| site.sql("journal.db", "DELETE FROM frames WHERE id & 3 = 2"),
            "acknowledged but is missing",
        ),
        (
            |site| site.sql("journal.db", "DELETE FROM blobs WHERE blob_no = 2"),
            "frame 2",
        ),
        (
            |site| fs::remove_dir_all(site.path("data/blobs")).expect("it exists"),
            "failed to read the file",
        ),
        (
            |site| {
                site.sql(
                    "journal.db",
                    "INSERT INTO blobs VALUES (9, zeroblob(32), 0, 1, x'00')",
                );
            },
            "content does not match",
        ),
    ];
    let site = Site::new().await;
    site.back_up().expect("it is written");
    for (at, (damage, part)) in (0..).zip(cases) {
        damage(&site);
        assert_refused(check_integrity(&site.data()).map_err(Into::into), "AH0204", part);
        site.restore(at).expect("it is restored");
        check_integrity(&site.data()).expect("it is repaired");
    }
    let cancelled = IntegrityChecker::default();
    cancelled.cancel();
    assert!(cancelled.check(&site.data(), CheckStage::Contents).is_err());
}

#[tokio::test]
async fn emptied_database_is_not_treated_as_new() {
    let site = Site::new().await;
    File::create(site.path("data/control.db")).expect("it is truncated");
    assert_refused(
        ControlDb::open(&site.data()).map_err(Into::into),
        "AH0204",
        "`control.db` is empty",
    );
    File::create(site.path("data/journal.db")).expect("it is truncated");
    assert_refused(
        open(&site.data()).map_err(Into::into),
        "AH0204",
        "`journal.db` is empty",
    );
}

#[tokio::test]
async fn damaged_projections_are_rebuilt() {
    let site = Site::new().await;
    site.corrupt("views.db", "plans");
    let store = site.store();
    assert_eq!(
        (store.check(CheckStage::Pages).await, store.has_damaged_views()),
        (Ok(None), false)
    );
    drop(store);

    // This one is too large to be checked when it is opened.
    site.sql("views.db", "CREATE TABLE ballast AS SELECT zeroblob(9000000)");
    site.corrupt("views.db", "plans");
    let store = site.store();
    assert_eq!(
        (store.check(CheckStage::Pages).await, store.has_damaged_views()),
        (Ok(None), true)
    );
    drop(store);
    assert!(!site.path("data/views.db").exists());
    assert_eq!(job_count(&site.data()).await, 2);
}

#[tokio::test]
async fn transient_read_failure_is_not_corruption() {
    let site = Site::new().await;
    let data = site.data();
    let checker = IntegrityChecker::default();
    let reader = StoreReader::open(&data, Arc::new(BlobFolder::new(&data))).expect("it opens");
    fs::rename(site.path("data/blobs"), site.path("away")).expect("it is moved");
    let flaws = audit::verify(&reader, None, &|| true).expect("it ends").flaws;
    assert!(checker.is_reproducible(&reader, &flaws[0]));
    fs::rename(site.path("away"), site.path("data/blobs")).expect("it is moved");
    assert!(!checker.is_reproducible(&reader, &flaws[0]));
}
