//! Embeddings: the task's before the actor is asked, those of signals beside it, batch by batch.
//!
//! An embedder is a server of its own, so nothing waits for it: a task's text without an answer is looked for by its
//! words, and a signal without one is found by its words. Batches shrink while they fail and the next one begins behind
//! the last, so one text that no model takes is left alone in the end, and a server that is away is asked for one text
//! per tick. What it has answered is kept beside the facts, by model and text, so that a restart asks for nothing again.
//! Errors are logged by their code, for what a server says may repeat the text that it was sent.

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

use super::kept;
use super::ledger::Ledger;
use crate::metrics;

/// Longest wait for the embedding of a task's text.
pub(super) const TASK_DEADLINE: Duration = Duration::from_secs(1);

/// How much of a task's text is sent. Usual models of sentences read 512 tokens, and some servers refuse a longer text.
const TEXT_BYTES_MAX: usize = 1536;

/// Longest wait for the embeddings of a batch of signals.
const BATCH_DEADLINE: Duration = Duration::from_mins(1);

/// Signals of a batch.
const BATCH_MAX: usize = 64;

/// What a task's text means; `None` where no embedder says so in time, or where words would not be followed anyway.
pub(super) async fn of_task(embedder: &dyn Embedder, ask: &RecallRequest) -> Option<Vector> {
    if !ask.reads_text {
        return None;
    }
    of_text(embedder, &ask.tenant, ask.own_text()).await
}

pub(super) async fn of_text(embedder: &dyn Embedder, tenant: &TenantId, text: &str) -> Option<Vector> {
    let text = email::without_envelope(text);
    if text.trim().is_empty() {
        return None;
    }
    let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
    let embedding = embedder.embed_for(tenant, vec![text.to_owned()]);
    let answer = timeout(TASK_DEADLINE, embedding).await;
    let vector = whole(answer.unwrap_or(Err(KnowledgeError::Away)), 1);
    metrics::knowledge_embedded("task", &vector, 1);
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

/// An answer with one usable vector per text.
fn whole(answer: Result<Vec<Vec<i8>>, KnowledgeError>, texts: usize) -> Result<Vec<Vector>, KnowledgeError> {
    let vectors: Option<Vec<Vector>> = answer?.into_iter().map(Vector::new).collect();
    let is_whole = |vectors: &Vec<Vector>| vectors.len() == texts;
    vectors.filter(is_whole).ok_or_else(|| KnowledgeError::Refused {
        detail: "the embedding model did not return one vector per text".to_owned(),
    })
}

/// Most embeddings that are kept; of more signals those beyond are asked for again after a restart.
const KEPT_MAX: usize = 16_384;

/// How far the embedding of signals has come.
pub(super) struct Embedding {
    /// What an earlier process has kept, by the keys of the rows; until the actor has begun.
    kept: BTreeMap<Vec<u8>, Vec<i8>>,
    /// How many are kept now.
    rows: usize,
    /// Signals of the next batch.
    batch: usize,
    /// The last one that was asked for.
    after: Option<DocumentId>,
    under_way: Option<AbortHandle>,
}

impl Embedding {
    /// With what an earlier process has kept.
    pub(super) const fn with(kept: BTreeMap<Vec<u8>, Vec<i8>>) -> Self {
        Self {
            kept,
            rows: 0,
            batch: BATCH_MAX,
            after: None,
            under_way: None,
        }
    }
}

/// What embeddings are read from and kept in.
pub(super) struct Place<'a> {
    pub(super) base: &'a mut KnowledgeBase,
    pub(super) ledger: &'a mut Ledger,
    pub(super) embedder: &'a dyn Embedder,
}

impl Embedding {
    /// Takes over the embeddings that an earlier process has kept, and drops those that no signal needs any more: its
    /// signal is gone, or another model is asked now. Without an embedder they stay for the next process that has one.
    pub(super) fn take_kept(&mut self, place: &mut Place<'_>) {
        let maker = place.embedder.maker();
        let kept = std::mem::take(&mut self.kept);
        let mut used = BTreeSet::new();
        for (signal, text) in place.base.without_vector(usize::MAX, None) {
            let key = kept::vector_key(&maker, &text);
            if let Some(vector) = kept.get(&key).cloned().and_then(Vector::new) {
                place.base.set_vector(signal, vector);
                // Signals of two scopes may say the same.
                used.insert(key);
            }
        }
        self.rows = used.len();
        for key in kept.into_keys().filter(|key| !used.contains(key)) {
            place.ledger.put(key, None);
        }
    }

    /// The signals whose embeddings are to be asked for next, with their texts; none while a batch is under way.
    pub(super) fn wanted(&mut self, base: &mut KnowledgeBase) -> Vec<(DocumentId, String)> {
        if self.under_way.as_ref().is_some_and(|task| !task.is_finished()) {
            return Vec::new();
        }
        let wanted = base.without_vector(self.batch, self.after);
        if wanted.is_empty() && self.after.take().is_some() {
            return base.without_vector(self.batch, None);
        }
        wanted
    }

    /// A batch is under way from now on.
    pub(super) fn begin(&mut self, task: AbortHandle) {
        self.under_way = Some(task);
    }

    /// Takes in what the embedder has answered; whether the next batch follows at once. After a failure it follows with
    /// the next tick or signal.
    pub(super) fn on_answer(
        &mut self,
        place: &mut Place<'_>,
        signals: &[(DocumentId, String)],
        vectors: Result<Vec<Vec<i8>>, KnowledgeError>,
    ) -> bool {
        self.under_way = None;
        self.after = signals.last().map(|(id, _)| *id);
        // A text without known tokens has no direction. A vector of another size matches no task, so its keywords decide.
        let or_placeholder = |numbers: Vec<i8>| {
            if numbers.iter().all(|number| *number == 0) {
                vec![1]
            } else {
                numbers
            }
        };
        let vectors = whole(
            vectors.map(|all| all.into_iter().map(or_placeholder).collect()),
            signals.len(),
        );
        metrics::knowledge_embedded("signal", &vectors, signals.len());
        match vectors {
            Ok(vectors) => {
                let maker = place.embedder.maker();
                for ((id, text), vector) in signals.iter().zip(vectors) {
                    let value = kept::vector_value(vector.numbers());
                    // A document that is gone by now needs none.
                    if place.base.set_vector(*id, vector) && self.rows < KEPT_MAX {
                        self.rows += 1;
                        place.ledger.put(kept::vector_key(&maker, text), Some(value));
                    }
                }
                self.batch = (2 * self.batch).min(BATCH_MAX);
                true
            }
            Err(error) => {
                let code = error.code().id;
                if self.batch == BATCH_MAX {
                    tracing::warn!(
                        code,
                        signals = signals.len(),
                        "signal embedding is temporarily unavailable"
                    );
                }
                self.batch = (self.batch / 2).max(1);
                false
            }
        }
    }
}

/// Asks for the embeddings of these signals.
pub(super) async fn of_signals(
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
