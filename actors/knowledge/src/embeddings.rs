//! Embeddings for recall. A task is embedded before the actor is called, and signals are embedded in background
//! batches.
//!
//! The embedder may be a remote server, so recall never depends on it: a task or signal without a vector is
//! matched by keywords. Batches shrink on failure, and each continues from where the previous one ended. A
//! text that the model rejects is thus eventually isolated, and an unavailable server receives only one text
//! per tick.
//!
//! Vectors are stored alongside the facts, keyed by model and text, so a restart need not request them again. Errors
//! are logged only by code, because a server's message may echo the text.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::recall::RecallRequest;
use anthill_contracts::ports::knowledge::{Embedder, KnowledgeError};
use anthill_signals::base::KnowledgeBase;
use anthill_signals::choice::email;
use anthill_signals::choice::retrieval::{DocumentId, Vector};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::persistence;
use super::write_batch::WriteBatch;
use crate::metrics;

/// The timeout for embedding a task's text.
pub(super) const TASK_DEADLINE: Duration = Duration::from_secs(1);

/// Maximum number of bytes of a text that are embedded. Typical sentence models read 512 tokens, and some servers
/// reject longer texts.
pub(super) const TEXT_BYTES_MAX: usize = 1536;

/// The timeout for embedding a batch of signals.
pub(super) const BATCH_DEADLINE: Duration = Duration::from_mins(1);

pub(super) const BATCH_MAX: usize = 64;

/// Embeds a task's text. Returns `None` if the embedder fails or times out, or if the agent cannot read text lessons.
pub(super) async fn embed_task(embedder: &dyn Embedder, ask: &RecallRequest) -> Option<Vector> {
    if !ask.reads_text {
        return None;
    }
    embed_text(embedder, &ask.tenant, ask.own_text()).await
}

pub(super) async fn embed_text(embedder: &dyn Embedder, tenant: &TenantId, text: &str) -> Option<Vector> {
    let text = email::strip_envelope(text);
    if text.trim().is_empty() {
        return None;
    }
    let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
    let embedding = embedder.embed_for(tenant, vec![text.to_owned()]);
    let answer = timeout(TASK_DEADLINE, embedding).await;
    let vector = validate_vectors(answer.unwrap_or(Err(KnowledgeError::Away)), 1);
    metrics::record_embeddings("task", &vector, 1);
    match vector {
        Ok(mut vectors) => vectors.pop(),
        Err(error) => {
            tracing::debug!(
                code = error.code().id,
                "falling back to keyword search for the task"
            );
            None
        }
    }
}

/// Checks that a response has one usable vector per text.
pub(super) fn validate_vectors(
    answer: Result<Vec<Vec<i8>>, KnowledgeError>,
    texts: usize,
) -> Result<Vec<Vector>, KnowledgeError> {
    let vectors: Option<Vec<Vector>> = answer?.into_iter().map(Vector::new).collect();
    let is_whole = |vectors: &Vec<Vector>| vectors.len() == texts;
    vectors.filter(is_whole).ok_or_else(|| KnowledgeError::Refused {
        detail: "the embedding model did not return one vector per text".to_owned(),
    })
}

/// Maximum number of stored embeddings. Any others are requested again after a restart.
const STORED_MAX: usize = 16_384;

/// The progress of the background embedding of signals.
pub(super) struct EmbeddingProgress {
    /// Vectors stored by an earlier process, by row key. Drained at startup.
    stored: BTreeMap<Vec<u8>, Vec<i8>>,
    /// The number of stored vectors.
    rows: usize,
    /// The size of the next batch.
    batch_size: usize,
    /// The last document of the previous batch.
    after: Option<DocumentId>,
    in_flight: Option<AbortHandle>,
}

impl EmbeddingProgress {
    /// Creates the state with the vectors that an earlier process stored.
    pub(super) const fn new(stored: BTreeMap<Vec<u8>, Vec<i8>>) -> Self {
        Self {
            stored,
            rows: 0,
            batch_size: BATCH_MAX,
            after: None,
            in_flight: None,
        }
    }
}

pub(super) struct EmbeddingContext<'a> {
    pub(super) base: &'a mut KnowledgeBase,
    pub(super) batch: &'a mut WriteBatch,
    pub(super) embedder: &'a dyn Embedder,
}

impl EmbeddingProgress {
    /// Restores the stored vectors, and deletes any whose signal is gone or whose model has changed. A
    /// process without an embedder skips this, so the vectors remain for a later process that has one.
    pub(super) fn restore(&mut self, context: &mut EmbeddingContext<'_>) {
        let maker = context.embedder.maker();
        let kept = std::mem::take(&mut self.stored);
        let mut used = BTreeSet::new();
        for (signal, text) in context.base.unembedded_documents(usize::MAX, None) {
            let key = persistence::vector_key(&maker, &text);
            if let Some(vector) = kept.get(&key).cloned().and_then(Vector::new) {
                context.base.set_vector(signal, vector);
                // Signals in different scopes may have the same text.
                used.insert(key);
            }
        }
        self.rows = used.len();
        for key in kept.into_keys().filter(|key| !used.contains(key)) {
            context.batch.put(key, None);
        }
    }

    /// Returns the next signals to embed, with their texts. The result is empty while a batch is in flight.
    pub(super) fn next_batch(&mut self, base: &mut KnowledgeBase) -> Vec<(DocumentId, String)> {
        if self.in_flight.as_ref().is_some_and(|task| !task.is_finished()) {
            return Vec::new();
        }
        let wanted = base.unembedded_documents(self.batch_size, self.after);
        if wanted.is_empty() && self.after.take().is_some() {
            return base.unembedded_documents(self.batch_size, None);
        }
        wanted
    }

    /// Marks a batch as in flight.
    pub(super) fn set_in_flight(&mut self, task: AbortHandle) {
        self.in_flight = Some(task);
    }

    /// Applies the embedder's response, and returns whether to start the next batch immediately. After a
    /// failure, the next batch waits for a tick or a new signal.
    pub(super) fn on_response(
        &mut self,
        context: &mut EmbeddingContext<'_>,
        signals: &[(DocumentId, String)],
        vectors: Result<Vec<Vec<i8>>, KnowledgeError>,
    ) -> bool {
        self.in_flight = None;
        self.after = signals.last().map(|(id, _)| *id);
        // A text without known tokens yields a zero vector. Its placeholder has a different length and
        // matches no task, so the signal is matched by keywords only.
        let or_placeholder = |numbers: Vec<i8>| {
            if numbers.iter().all(|number| *number == 0) {
                vec![1]
            } else {
                numbers
            }
        };
        let vectors = validate_vectors(
            vectors.map(|all| all.into_iter().map(or_placeholder).collect()),
            signals.len(),
        );
        metrics::record_embeddings("signal", &vectors, signals.len());
        match vectors {
            Ok(vectors) => {
                let maker = context.embedder.maker();
                for ((id, text), vector) in signals.iter().zip(vectors) {
                    let value = persistence::vector_value(vector.components());
                    // Do not store a vector for a document that has since been removed.
                    if context.base.set_vector(*id, vector) && self.rows < STORED_MAX {
                        self.rows += 1;
                        context
                            .batch
                            .put(persistence::vector_key(&maker, text), Some(value));
                    }
                }
                self.batch_size = (2 * self.batch_size).min(BATCH_MAX);
                true
            }
            Err(error) => {
                let code = error.code().id;
                if self.batch_size == BATCH_MAX {
                    tracing::warn!(
                        code,
                        signals = signals.len(),
                        "signal embedding is temporarily unavailable"
                    );
                }
                self.batch_size = (self.batch_size / 2).max(1);
                false
            }
        }
    }
}

/// Requests the embeddings of these signals.
pub(super) async fn embed_signals(
    embedder: &dyn Embedder,
    wanted: Vec<(DocumentId, String)>,
) -> (Vec<(DocumentId, String)>, Result<Vec<Vec<i8>>, KnowledgeError>) {
    let texts = wanted
        .iter()
        .map(|(_, text)| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned())
        .collect();
    let answer = timeout(BATCH_DEADLINE, embedder.embed(texts)).await;
    (wanted, answer.unwrap_or(Err(KnowledgeError::Away)))
}

#[cfg(test)]
mod tests;
