//! Gives back what removed jobs have held: their frames, and the bodies that no other journal names.
//!
//! Jobs share bodies by content, so a body goes only after every journal was looked through. A reader does that while
//! appends go on, and the writer removes in small pieces between them. Two tables beside the journals carry the work over
//! a crash: `removed`, the jobs whose frames are still here, and `released`, the bodies that these have named. An append
//! that names a body takes it out of `released` in its own transaction, so what is taken up again meanwhile stays. The way
//! rejected was a count of uses beside each body: every append would write it, and one wrong count loses a body.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::chain::predecessor;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::store::{Freed, StoreError};
use anthill_contracts::stored;
use rusqlite::{Connection, ErrorCode};

use crate::encoding::decode_events;
use crate::sqlite::blobs::{self, BlobFolder};
use crate::sqlite::failure::{read_failure, stopped, write_failure};
use crate::sqlite::schema::{self, SEQ_BITS};
use crate::sqlite::{frames, leases};

/// Frames or bodies that the writer removes at once.
const PIECE_ROWS: usize = 256;

/// Bytes of these after which no further one is added.
const PIECE_BYTES: u64 = 1024 * 1024;

/// Bundles whose files are remembered.
const BUNDLES_KEPT: usize = 1024;

/// Number of links that are remembered.
const LINKS_KEPT: usize = 200_000;

/// What a removed row adds to the write-ahead log: a page of a table or an index.
const ROW_LOG_BYTES: u64 = 4096;

/// What the writer removes in one transaction.
#[derive(Debug, Clone)]
pub(crate) enum Piece {
    /// Frames of a removed job.
    Frames {
        /// Their keys.
        keys: Range<i64>,
        /// The bodies that they name.
        named: Vec<Digest>,
        /// The number of the job, where these are its last.
        ended: Option<i64>,
    },
    /// Bodies that removed jobs have named, each with whether another journal names it.
    Bodies(Vec<(Digest, bool)>),
}

impl Piece {
    /// About what its removal adds to the write-ahead log.
    pub(crate) const fn log_bytes(&self) -> u64 {
        let rows = match self {
            Self::Frames { named, .. } => named.len(),
            Self::Bodies(bodies) => 2 * bodies.len(),
        };
        rows as u64 * ROW_LOG_BYTES
    }
}

/// Removes a piece, within a transaction of the writer.
pub(crate) fn remove(conn: &Connection, piece: &Piece) -> rusqlite::Result<()> {
    match piece {
        Piece::Frames { keys, named, ended } => {
            // A sweep that was dropped may have handed this piece in as well. Behind the last one, the number of the job is
            // free for another job.
            let job_no = keys.start >> SEQ_BITS;
            if !conn
                .prepare_cached("SELECT 1 FROM removed WHERE job_no = ?1")?
                .exists([job_no])?
            {
                return Ok(());
            }
            // The frames first: the list of bodies finds room where they were, also in a file that may not grow.
            conn.prepare_cached("DELETE FROM frames WHERE id >= ?1 AND id < ?2")?
                .execute([keys.start, keys.end])?;
            let mut release = conn.prepare_cached("INSERT OR IGNORE INTO released (digest) VALUES (?1)")?;
            for digest in named {
                release.execute([digest.as_bytes()])?;
            }
            if let Some(job_no) = ended {
                conn.prepare_cached("DELETE FROM removed WHERE job_no = ?1")?
                    .execute([job_no])?;
            }
        }
        Piece::Bodies(bodies) => {
            let mut remove = conn.prepare_cached("DELETE FROM blobs WHERE digest = ?1")?;
            for (digest, is_named) in bodies {
                // What an append has named since it was looked for is not listed any more.
                if keep(conn, *digest)? && !is_named {
                    remove.execute([digest.as_bytes()])?;
                }
            }
        }
    }
    Ok(())
}

/// Takes a body off the list of those that may go, and answers whether it stood there.
pub(crate) fn keep(conn: &Connection, digest: Digest) -> rusqlite::Result<bool> {
    let removed = conn
        .prepare_cached("DELETE FROM released WHERE digest = ?1")?
        .execute([digest.as_bytes()])?;
    Ok(removed > 0)
}

/// Whether an earlier process has left something to give back.
pub(crate) fn is_open(conn: &Connection) -> rusqlite::Result<bool> {
    let sql = "SELECT EXISTS (SELECT 1 FROM removed) OR EXISTS (SELECT 1 FROM released)";
    conn.query_row(sql, [], |row| row.get(0))
}

/// One look at what can be given back, on a connection of its own: it may take minutes.
pub(crate) struct Sweep {
    conn: Connection,
    reading: Reading,
    /// Numbers of removed jobs whose frames are still here. One that is removed from now on is left to the next sweep.
    removed: Vec<i64>,
    has_looked: bool,
    freed: Freed,
}

/// Some frames that follow each other.
struct Page {
    keys: Range<i64>,
    named: Vec<Digest>,
    bytes: u64,
    is_last: bool,
    /// Why it is not known what one of them names.
    damage: Option<StoreError>,
}

impl Sweep {
    /// Opens the journals of a data directory to look through them.
    pub(crate) fn open(dir: &Path, folder: Arc<BlobFolder>) -> Result<Self, StoreError> {
        let conn = schema::open_journal_to_read(dir)?;
        // Bodies that no journal names, as far as it is known. The table may be larger than memory, lies in a temporary
        // file then, and goes with the connection.
        let table = "CREATE TEMP TABLE unnamed (digest BLOB PRIMARY KEY) WITHOUT ROWID";
        conn.execute_batch(table).map_err(own_failure)?;
        let removed = numbers_of_removed(&conn).map_err(read_failure)?;
        let reading = Reading::new(folder);
        Ok(Self {
            conn,
            reading,
            removed,
            has_looked: false,
            freed: Freed::default(),
        })
    }

    /// What is to be removed next, when the piece before it is durable; nothing at the end.
    pub(crate) fn next_piece(&mut self) -> Result<Option<Piece>, StoreError> {
        if let Some(job_no) = self.removed.last().copied() {
            let page = self.page(keys_of(job_no), &BTreeSet::new())?;
            if let Some(error) = page.damage {
                tracing::warn!(%error, "a removed journal is damaged; the blobs it references may never be freed");
            }
            if page.is_last {
                self.removed.pop();
            }
            self.freed.bytes += page.bytes;
            return Ok(Some(Piece::Frames {
                keys: page.keys,
                named: page.named,
                ended: page.is_last.then_some(job_no),
            }));
        }
        if !self.has_looked {
            self.look_through(&BTreeSet::new())?;
            self.has_looked = true;
        }
        self.next_bodies().map_err(read_failure)
    }

    /// Removes the files of bodies whose rows have gone, and answers what was given back in all.
    pub(crate) fn finish(self) -> Result<Freed, StoreError> {
        let has_row = |digest| blobs::exists(&self.conn, digest).map_err(read_failure);
        self.reading.folder.remove_strays(has_row)?;
        Ok(self.freed)
    }

    /// What would be given back if these jobs were removed as well.
    pub(crate) fn weigh(mut self, jobs: &[JobId]) -> Result<Freed, StoreError> {
        let mut without: BTreeSet<i64> = self.removed.iter().copied().collect();
        let jobs: BTreeSet<&JobId> = jobs.iter().collect();
        if !jobs.is_empty() {
            // One with a damaged row is not removed.
            let leases = leases::load_all(&self.conn)?.into_iter().flatten();
            without.extend(
                leases
                    .filter(|lease| jobs.contains(&lease.job_id))
                    .map(|lease| lease.job_no),
            );
        }
        // Old jobs have consecutive numbers, and their frames are read in one pass.
        let numbers: Vec<i64> = without.iter().copied().collect();
        for run in numbers.chunk_by(|one, next| one + 1 == *next) {
            let mut keys = keys_of(run[0]).start..keys_of(run[run.len() - 1]).end;
            loop {
                let page = self.page(keys.clone(), &BTreeSet::new())?;
                self.freed.bytes += page.bytes;
                self.change("INSERT OR IGNORE INTO unnamed VALUES (?1)", &page.named)?;
                if page.is_last {
                    break;
                }
                keys.start = page.keys.end;
            }
        }
        self.look_through(&without)?;
        Ok(self.freed)
    }

    /// Lists the bodies that no journal names but those of `without`, and adds them up. Where a journal cannot be read to
    /// its end, all bodies stay.
    fn look_through(&mut self, without: &BTreeSet<i64>) -> Result<(), StoreError> {
        let released = "INSERT OR IGNORE INTO unnamed SELECT digest FROM released";
        self.conn.execute(released, []).map_err(own_failure)?;
        self.reading.forget_links();
        let mut keys = 0..i64::MAX;
        while self.has_unnamed().map_err(read_failure)? {
            let page = self.page(keys.clone(), without)?;
            if let Some(damage) = page.damage {
                return Err(damage);
            }
            self.change("DELETE FROM unnamed WHERE digest = ?1", &page.named)?;
            if page.is_last {
                break;
            }
            keys.start = page.keys.end;
        }
        // A body in a file counts as what it was before it was compressed.
        let sum = "SELECT count(*), coalesce(sum(coalesce(length(body), bytes)), 0)
                   FROM unnamed CROSS JOIN blobs USING (digest)";
        let sums = self
            .conn
            .query_row(sum, [], |row| Ok((row.get(0)?, row.get::<_, u64>(1)?)));
        let (bodies, bytes) = sums.map_err(read_failure)?;
        self.freed.bodies = bodies;
        self.freed.bytes += bytes;
        Ok(())
    }

    fn has_unnamed(&self) -> rusqlite::Result<bool> {
        let sql = "SELECT EXISTS (SELECT 1 FROM unnamed)";
        self.conn.prepare_cached(sql)?.query_row([], |row| row.get(0))
    }

    /// Carries a statement out for each of these bodies.
    fn change(&self, sql: &str, bodies: &[Digest]) -> Result<(), StoreError> {
        let changed = self.conn.unchecked_transaction().and_then(|tx| {
            for digest in bodies {
                tx.prepare_cached(sql)?.execute([digest.as_bytes()])?;
            }
            tx.commit()
        });
        changed.map_err(own_failure)
    }

    /// Reads frames, as many as are removed at once, and passes over those of the jobs `without`.
    fn page(&mut self, keys: Range<i64>, without: &BTreeSet<i64>) -> Result<Page, StoreError> {
        // To look through all journals may take minutes, for which a process would not end.
        if self.reading.folder.is_closed() {
            return Err(stopped("the store is closed".to_owned()));
        }
        let sql = "SELECT id, body FROM frames WHERE id >= ?1 AND id < ?2 ORDER BY id";
        let mut statement = self.conn.prepare_cached(sql).map_err(read_failure)?;
        let mut rows = statement.query([keys.start, keys.end]).map_err(read_failure)?;
        let mut count = 0;
        let mut page = Page {
            keys,
            named: Vec::new(),
            bytes: 0,
            is_last: true,
            damage: None,
        };
        while let Some(row) = rows.next().map_err(read_failure)? {
            let key: i64 = row.get(0).map_err(read_failure)?;
            if count == PIECE_ROWS || page.bytes >= PIECE_BYTES {
                page.keys.end = key;
                page.is_last = false;
                break;
            }
            count += 1;
            if without.contains(&(key >> SEQ_BITS)) {
                continue;
            }
            let frame: Vec<u8> = row.get(1).map_err(read_failure)?;
            page.bytes += frame.len() as u64;
            let events = decode_events(&frame).map_err(|error| confirm(&self.conn, key >> SEQ_BITS, error));
            match events.and_then(|events| self.reading.named_by(&events, &self.conn)) {
                Ok(named) => page.named.extend(named),
                Err(error @ StoreError::Corrupt { .. }) => page.damage = Some(error),
                Err(error) => return Err(error),
            }
        }
        Ok(page)
    }

    /// The first bodies of the list; each leaves it when it is removed or stays for good.
    fn next_bodies(&self) -> rusqlite::Result<Option<Piece>> {
        let sql = "SELECT released.digest, unnamed.digest IS NULL, coalesce(length(body), 0) FROM released
                   LEFT JOIN unnamed ON unnamed.digest = released.digest
                   LEFT JOIN blobs ON blobs.digest = released.digest ORDER BY released.digest";
        let mut statement = self.conn.prepare_cached(sql)?;
        let mut rows = statement.query([])?;
        let mut bodies = Vec::new();
        let mut bytes = 0;
        while let Some(row) = rows.next()? {
            bodies.push((Digest::from_bytes(row.get(0)?), row.get(1)?));
            bytes += row.get::<_, u64>(2)?;
            if bodies.len() == PIECE_ROWS || bytes >= PIECE_BYTES {
                break;
            }
        }
        Ok((!bodies.is_empty()).then_some(Piece::Bodies(bodies)))
    }
}

/// Finds out what frames name.
pub(crate) struct Reading {
    folder: Arc<BlobFolder>,
    /// The files of bundles by their addresses.
    bundles: BTreeMap<Digest, Vec<Digest>>,
    /// Links that it has returned with all their predecessors, and does not follow again.
    links: HashSet<Digest>,
}

impl Reading {
    pub(crate) fn new(folder: Arc<BlobFolder>) -> Self {
        Self {
            folder,
            bundles: BTreeMap::new(),
            links: HashSet::new(),
        }
    }

    /// Makes it return whole chains again.
    pub(crate) fn forget_links(&mut self) {
        self.links.clear();
    }

    /// The bodies that a frame names: those of its events, the new links of their chains, the bundle of its job, and the files of that bundle.
    pub(crate) fn named_by(
        &mut self,
        events: &[JobEvent],
        conn: &Connection,
    ) -> Result<Vec<Digest>, StoreError> {
        let mut named: Vec<Digest> = events.iter().flat_map(JobEvent::bodies).collect();
        for event in events {
            for last in event.chains() {
                named.extend(self.new_links(*last, conn)?);
            }
            if let JobEvent::JobSubmitted { spec } = event
                && let Some(BundleRef::Kept { address, .. }) = &spec.bundle
            {
                named.push(*address);
                named.extend(self.files_of(*address, conn)?);
            }
        }
        Ok(named)
    }

    /// Returns the predecessors of a link, up to the first that it has followed before.
    fn new_links(&mut self, last: Digest, conn: &Connection) -> Result<Vec<Digest>, StoreError> {
        if self.links.len() >= LINKS_KEPT {
            self.forget_links();
        }
        let mut found = Vec::new();
        let mut link = Some(last);
        while let Some(address) = link.filter(|address| self.links.insert(*address)) {
            link = match blobs::read(conn, &self.folder, address) {
                Ok(body) => predecessor(&body),
                // No reader gets past it either.
                Err(StoreError::NoBlob { .. } | StoreError::Corrupt { .. }) => None,
                Err(error) => return Err(error),
            };
            found.extend(link);
        }
        Ok(found)
    }

    fn files_of(&mut self, address: Digest, conn: &Connection) -> Result<Vec<Digest>, StoreError> {
        if let Some(files) = self.bundles.get(&address) {
            return Ok(files.clone());
        }
        let bundle = match blobs::read(conn, &self.folder, address) {
            Ok(body) => match stored::decode_json("a job's bundle", body.bytes()) {
                // One that does not parse names no files; its job cannot be resumed either.
                Err(StoreError::Corrupt { .. }) => Bundle::default(),
                bundle => bundle?,
            },
            Err(StoreError::NoBlob { .. }) => Bundle::default(),
            Err(error) => return Err(error),
        };
        let files: Vec<Digest> = bundle.files.into_values().collect();
        if self.bundles.len() >= BUNDLES_KEPT {
            self.bundles.clear();
        }
        self.bundles.insert(address, files.clone());
        Ok(files)
    }
}

/// Keeps a `TooNew` only if the job's chain confirms it: a sweep checks no hashes, and a flipped bit can look like a new event.
fn confirm(conn: &Connection, job_no: i64, error: StoreError) -> StoreError {
    if !matches!(error, StoreError::TooNew { .. }) {
        return error;
    }
    let mut sound = leases::load_all(conn).into_iter().flatten().flatten();
    let lease = sound.find(|lease| lease.job_no == job_no);
    let newer = lease.and_then(|lease| frames::check_not_newer(conn, &lease).err());
    newer.unwrap_or_else(|| StoreError::Corrupt {
        detail: "a journal frame cannot be decoded".to_owned(),
    })
}

fn numbers_of_removed(conn: &Connection) -> rusqlite::Result<Vec<i64>> {
    let mut statement = conn.prepare("SELECT job_no FROM removed")?;
    statement.query_map([], |row| row.get(0))?.collect()
}

/// The keys of all frames of a job.
const fn keys_of(job_no: i64) -> Range<i64> {
    job_no << SEQ_BITS..(job_no + 1) << SEQ_BITS
}

/// What a failure of the temporary table means: nothing is wrong with the journals.
fn own_failure(error: rusqlite::Error) -> StoreError {
    match error.sqlite_error_code() {
        Some(ErrorCode::DiskFull) => write_failure(&error),
        _ => read_failure(error),
    }
}

#[cfg(test)]
mod tests;
