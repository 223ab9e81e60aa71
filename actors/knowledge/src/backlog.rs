//! Embeds stored texts before the actor takes its first request, if the model runs in this process.
//!
//! A command without a daemon asks at once, so background batches would come too late for it.

use super::{KnowledgeState, meaning};

/// Limits the delay of a start to seconds. Background batches embed the rest.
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
        let wanted = self.base.without_vector(TEXTS_MAX, None);
        let (texts, vectors) = meaning::of_signals(&*embedder, wanted).await;
        self.on_signals_embedded(&texts, vectors);
    }
}
