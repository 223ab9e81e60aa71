//! The knowledge writer thread, which commits many batches in one transaction with one sync.

use std::fs;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, PoisonError, RwLock};

use anthill_contracts::ports::knowledge::{KnowledgeBatch, KnowledgeError};
use anthill_contracts::ports::store::StoreError;
use rusqlite::{Connection, TransactionBehavior};
use tokio::sync::oneshot;

use super::{knowledge_error, tables};
use crate::sqlite::directory::{FileIdentity, KNOWLEDGE_FILE};
use crate::sqlite::failure::{StoreHealth, stopped_error, write_failure};
use crate::sqlite::options::StoreOptions;
use crate::sqlite::{creation, schema};

type CommitResult = Result<(), KnowledgeError>;

/// The write-ahead log of [`KNOWLEDGE_FILE`].
const LOG_FILE: &str = "knowledge.db-wal";

struct CommitRequest {
    batch: KnowledgeBatch,
    needs_sync: bool,
    reply: oneshot::Sender<CommitResult>,
}

/// The sending side of the writer's queue.
pub(super) struct KnowledgeWriterHandle {
    queue: RwLock<Option<SyncSender<CommitRequest>>>,
    health: Arc<StoreHealth>,
}

impl KnowledgeWriterHandle {
    /// Queues a batch, and returns a receiver that is notified once it is durable. Fails immediately if the queue is
    /// full.
    pub(super) fn enqueue_batch(
        &self,
        batch: KnowledgeBatch,
        needs_sync: bool,
    ) -> Result<oneshot::Receiver<CommitResult>, KnowledgeError> {
        self.health.check().map_err(knowledge_error)?;
        let queue = self.queue.read().unwrap_or_else(PoisonError::into_inner);
        let queue = queue
            .as_ref()
            .ok_or_else(|| knowledge_error(self.health.closed_error()))?;
        let (reply, answer) = oneshot::channel();
        match queue.try_send(CommitRequest {
            batch,
            needs_sync,
            reply,
        }) {
            Ok(()) => Ok(answer),
            Err(TrySendError::Full(_)) => Err(KnowledgeError::Busy),
            Err(TrySendError::Disconnected(_)) => Err(knowledge_error(self.health.closed_error())),
        }
    }

    /// Closes the queue. The writer finishes the queued batches and exits.
    pub(super) fn close(&self) {
        self.queue.write().unwrap_or_else(PoisonError::into_inner).take();
    }
}

/// The state of the writer thread.
pub(super) struct KnowledgeWriter {
    conn: Connection,
    file: FileIdentity,
    queue: Receiver<CommitRequest>,
    health: Arc<StoreHealth>,
    options: StoreOptions,
}

impl KnowledgeWriter {
    pub(super) fn new(
        conn: Connection,
        file: FileIdentity,
        options: StoreOptions,
        health: Arc<StoreHealth>,
    ) -> (Self, KnowledgeWriterHandle) {
        let (sender, queue) = sync_channel(options.queue_max);
        let handle = KnowledgeWriterHandle {
            queue: RwLock::new(Some(sender)),
            health: Arc::clone(&health),
        };
        let writer = Self {
            conn,
            file,
            queue,
            health,
            options,
        };
        (writer, handle)
    }

    /// Runs until the queue is closed or a write fails.
    pub(super) fn run(mut self) {
        while let Ok(first) = self.queue.recv() {
            let group = self.collect_group(first);
            let written = self
                .recreate_if_deleted()
                .and_then(|()| self.write(&group).map_err(|error| write_failure(&error)));
            let scrubs = group.iter().filter_map(|command| command.batch.scrub);
            let written = written.and_then(|()| match scrubs.max() {
                Some(depth) => schema::scrub(&self.conn, depth).map_err(|error| write_failure(&error)),
                None => Ok(Ok(())),
            });
            if let Err(error) = &written {
                self.health.stop(error.clone());
            }
            let answer = written.map_err(|_| knowledge_error(self.health.closed_error()));
            let is_over = answer.is_err();
            for command in group {
                // A failed send is ignored: a caller that has stopped waiting can read the outcome back.
                let own = answer.clone().and_then(|scrubbed| match command.batch.scrub {
                    Some(_) => scrubbed.map_err(knowledge_error),
                    None => Ok(()),
                });
                let _ = command.reply.send(own);
            }
            if is_over {
                // The log holds everything that was acknowledged. Do not checkpoint it on a disk that has just failed.
                let kept = rusqlite::config::DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
                let _ = self.conn.set_db_config(kept, true);
                return;
            }
        }
        if let Err(error) = self.recreate_if_deleted() {
            self.health.stop(error);
        } else if let Err(error) = schema::checkpoint(&self.conn, "TRUNCATE") {
            self.health.stop(write_failure(&error));
        }
    }

    /// Recreates the file if it was deleted. Otherwise `SQLite` would keep writing to the unlinked file, and the next start
    /// would find no knowledge. Fails if another file has replaced it, because the node's in-memory state would not match
    /// that file.
    fn recreate_if_deleted(&mut self) -> Result<(), StoreError> {
        if !self.file.is_gone() {
            return Ok(());
        }
        if self.file.is_replaced() {
            // Empty the log, or its pages would be applied to the other file.
            let _ = schema::checkpoint(&self.conn, "TRUNCATE");
            return Err(stopped_error(format!(
                "`{KNOWLEDGE_FILE}` was replaced by another file"
            )));
        }
        tracing::warn!(
            "`{KNOWLEDGE_FILE}` was deleted and is being recreated; to remove signals, use `anthill knowledge revoke`"
        );
        let dir = self.file.directory().to_owned();
        let copy = |to: &mut Connection| creation::copy(&self.conn, to);
        creation::create(&dir, KNOWLEDGE_FILE, copy)?;
        self.conn = tables::open(&dir, &self.options)?;
        self.file = FileIdentity::in_dir(&dir, KNOWLEDGE_FILE)?;
        Ok(())
    }

    fn collect_group(&self, first: CommitRequest) -> Vec<CommitRequest> {
        let mut bytes = tables::estimated_bytes(&first.batch);
        let mut group = vec![first];
        while group.len() < self.options.batch_max && bytes < self.options.batch_bytes_max as u64 {
            match self.queue.try_recv() {
                Ok(command) => {
                    bytes += tables::estimated_bytes(&command.batch);
                    group.push(command);
                }
                Err(_) => break,
            }
        }
        group
    }

    fn write(&mut self, group: &[CommitRequest]) -> rusqlite::Result<()> {
        schema::set_synced(&self.conn, group.iter().any(|command| command.needs_sync))?;
        let tx = self
            .conn
            .transaction_with_behavior(TransactionBehavior::Immediate)?;
        for command in group {
            tables::write(&tx, &command.batch)?;
        }
        tx.commit()?;
        // Each small row with a random key changes a whole page, so only the file size shows how much the log has
        // grown.
        let log = fs::metadata(self.file.directory().join(LOG_FILE));
        if !log.is_ok_and(|log| log.len() <= self.options.checkpoint_bytes) {
            // The first commit after a complete checkpoint truncates the file to this size. If a reader blocks the
            // checkpoint, that commit tries again.
            let bytes_max = i64::try_from(self.options.checkpoint_bytes).unwrap_or(i64::MAX);
            self.conn
                .pragma_update_and_check(None, "journal_size_limit", bytes_max, |_| Ok(()))?;
            schema::checkpoint(&self.conn, "PASSIVE")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
