//! Embeds stored texts before the actor handles its first request, if the model runs in this process.
//!
//! A command that runs without a daemon recalls immediately, so background batches would be too late for it.

use super::{KnowledgeState, embeddings};

/// Maximum number of texts embedded at startup, which limits the delay to a few seconds. Background batches embed the rest.
const TEXTS_MAX: usize = 32_768;

impl KnowledgeState {
    /// Embeds the texts that have no stored vector.
    pub(super) async fn embed_backlog(&mut self) {
        let Some(embedder) = self
            .arguments
            .embedder
            .clone()
            .filter(|embedder| embedder.is_in_process())
        else {
            return;
        };
        let wanted = self.base.unembedded_documents(TEXTS_MAX, None);
        let (texts, vectors) = embeddings::embed_signals(&*embedder, wanted).await;
        self.on_signals_embedded(&texts, vectors);
    }
}
