//! The knowledge store, in its own `SQLite` file next to the journal.
//!
//! Facts are overwritten in place, and receipts are retained for a fixed time. Neither belongs to a job, so they are
//! not in the journal, whose frames live as long as their jobs.
//!
//! One thread writes all queued batches in one transaction with one sync, and then replies. Batches are queued when
//! `commit` is called, so they become durable in call order. As with the journal, the first failed write stops all
//! further writes. Every row has a hash, and a row that does not match it is reported as corrupt without affecting the
//! others. A deleted file is recreated from the writer's open connection.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use anthill_contracts::id::ReceiptId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{
    FactRow, KnowledgeBatch, KnowledgeError, KnowledgeStore, ReceiptRow,
};
use anthill_contracts::ports::store::StoreError;
use futures::future::BoxFuture;
use rusqlite::Connection;
use writer::{KnowledgeWriter, KnowledgeWriterHandle};

use crate::sqlite::directory::{self, DirectoryLock, FileIdentity, KNOWLEDGE_FILE};
use crate::sqlite::failure::{StoreHealth, io_failure, read_failure};
use crate::sqlite::options::StoreOptions;
use crate::sqlite::schema;

mod tables;
mod writer;

/// The database of one node's facts and receipts.
pub struct KnowledgeDb {
    path: PathBuf,
    reader: Arc<Mutex<Option<(Connection, FileIdentity)>>>,
    writable: Option<WritableKnowledgeDb>,
}

/// The state that only a writable knowledge database has.
struct WritableKnowledgeDb {
    writer: KnowledgeWriterHandle,
    health: Arc<StoreHealth>,
    thread: Mutex<Option<(JoinHandle<()>, DirectoryLock)>>,
}

impl KnowledgeDb {
    /// Opens the knowledge database with an exclusive lock, creating it if necessary. Only the queue, batch, checkpoint
    /// and size options apply.
    pub fn open(dir: &Path, options: StoreOptions) -> Result<Self, KnowledgeError> {
        let claim = directory::lock_knowledge(dir).map_err(knowledge_error)?;
        let conn = tables::open(&claim.path, &options).map_err(knowledge_error)?;
        let health = Arc::new(StoreHealth::default());
        let file = FileIdentity::in_dir(&claim.path, KNOWLEDGE_FILE).map_err(knowledge_error)?;
        let (writer, handle) = KnowledgeWriter::new(conn, file, options, Arc::clone(&health));
        let path = claim.path.join(KNOWLEDGE_FILE);
        let thread = std::thread::Builder::new()
            .name("anthill-knowledge-writer".to_owned())
            .spawn(move || writer.run())
            .map_err(|error| knowledge_error(io_failure(&path, &error)))?;
        Ok(Self {
            path,
            reader: Arc::default(),
            writable: Some(WritableKnowledgeDb {
                writer: handle,
                health,
                thread: Mutex::new(Some((thread, claim))),
            }),
        })
    }

    /// Opens the knowledge database for reading, even while another process writes to it. Takes no lock and creates
    /// nothing. Returns `None` if there is no database yet.
    pub fn open_read_only(dir: &Path) -> Result<Option<Self>, KnowledgeError> {
        let path = dir.join(KNOWLEDGE_FILE);
        match std::fs::metadata(&path) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(knowledge_error(io_failure(&path, &error))),
        }
        let Some(conn) = tables::open_read_only(&path).map_err(knowledge_error)? else {
            return Ok(None);
        };
        let file = FileIdentity::in_dir(dir, KNOWLEDGE_FILE).map_err(knowledge_error)?;
        Ok(Some(Self {
            path,
            reader: Arc::new(Mutex::new(Some((conn, file)))),
            writable: None,
        }))
    }

    /// Returns the error that stopped the database from accepting writes, if any.
    pub fn failure(&self) -> Option<KnowledgeError> {
        self.writable
            .as_ref()?
            .health
            .check_original()
            .err()
            .map(knowledge_error)
    }

    /// Returns the bytes that the database uses, which [`StoreOptions::database_bytes_max`] limits.
    pub async fn database_bytes(&self) -> Result<u64, KnowledgeError> {
        let counting = self.read(|conn| schema::database_bytes(conn).map_err(read_failure));
        counting.await
    }

    fn write(&self, batch: KnowledgeBatch, needs_sync: bool) -> BoxFuture<'_, Result<(), KnowledgeError>> {
        let Some(owner) = &self.writable else {
            let detail = "it was opened read-only".to_owned();
            return Box::pin(async { Err(KnowledgeError::NotKept { detail }) });
        };
        let queued = owner.writer.enqueue_batch(batch, needs_sync);
        Box::pin(async move {
            let answer = queued?;
            match answer.await {
                Ok(outcome) => outcome,
                Err(_) => Err(knowledge_error(owner.health.closed_error())),
            }
        })
    }

    /// Runs a read on the blocking pool, first reopening the connection if the file was replaced.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, KnowledgeError> {
        let path = self.path.clone();
        let reader = Arc::clone(&self.reader);
        let reading = tokio::task::spawn_blocking(move || {
            let mut reader = reader.lock().unwrap_or_else(PoisonError::into_inner);
            let open = match reader.take() {
                Some((conn, file)) if !file.is_replaced() => (conn, file),
                _ => open_reader(&path)?,
            };
            read(&reader.insert(open).0)
        });
        let read = reading.await.unwrap_or_else(|error| {
            Err(StoreError::Stopped {
                detail: error.to_string(),
            })
        });
        read.map_err(knowledge_error)
    }
}

impl Drop for KnowledgeDb {
    fn drop(&mut self) {
        // The failure has been logged. A caller that needs to handle it calls `close` itself.
        let _ = self.close();
    }
}

impl KnowledgeStore for KnowledgeDb {
    fn load_facts(&self) -> BoxFuture<'_, Result<Vec<FactRow>, KnowledgeError>> {
        Box::pin(self.read(tables::facts))
    }

    fn receipt(&self, receipt_id: ReceiptId) -> BoxFuture<'_, Result<Option<ReceiptRow>, KnowledgeError>> {
        Box::pin(self.read(move |conn| tables::receipt(conn, receipt_id)))
    }

    fn receipts_since(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>> {
        Box::pin(self.read(move |conn| tables::receipts_since(conn, from, rows_max)))
    }

    fn open_receipts(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>> {
        Box::pin(self.read(move |conn| tables::open_receipts(conn, from, rows_max)))
    }

    fn commit(&self, batch: KnowledgeBatch) -> BoxFuture<'_, Result<(), KnowledgeError>> {
        self.write(batch, true)
    }

    fn commit_unsynced(&self, batch: KnowledgeBatch) -> BoxFuture<'_, Result<(), KnowledgeError>> {
        self.write(batch, false)
    }

    fn close(&self) -> Result<(), KnowledgeError> {
        let Some(owner) = &self.writable else {
            return Ok(());
        };
        owner.writer.close();
        self.reader.lock().unwrap_or_else(PoisonError::into_inner).take();
        let thread = owner.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some((thread, claim)) = thread {
            if thread.join().is_err() {
                owner.health.stop(crate::sqlite::failure::stopped_error(
                    "the knowledge writer thread panicked".to_owned(),
                ));
            }
            drop(claim);
        }
        owner.health.check_original().map_err(knowledge_error)
    }
}

/// Opens a read-only connection to the file currently at `path`.
fn open_reader(path: &Path) -> Result<(Connection, FileIdentity), StoreError> {
    let file = FileIdentity::from_path(path.to_owned())?;
    let conn = tables::open_read_only(path)?.ok_or_else(|| StoreError::NoData {
        path: path.display().to_string(),
    })?;
    Ok((conn, file))
}

fn knowledge_error(error: StoreError) -> KnowledgeError {
    let detail = error.to_string();
    match error {
        StoreError::Busy { .. } => KnowledgeError::Busy,
        StoreError::Corrupt { .. } => KnowledgeError::Damaged { detail },
        StoreError::TooNew { detail } => KnowledgeError::TooNew { detail },
        _ => KnowledgeError::NotKept { detail },
    }
}

#[cfg(test)]
mod tests;
