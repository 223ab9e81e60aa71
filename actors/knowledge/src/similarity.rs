//! Compares a text with capability cards by meaning.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::knowledge::{Embedder, KnowledgeError};
pub use anthill_signals::choice::retrieval::Vector;
use tokio::time::timeout;

use super::embeddings::{BATCH_DEADLINE, BATCH_MAX, TEXT_BYTES_MAX, validate_vectors};

/// The cache is cleared when it has more vectors than this.
const CACHED_MAX: usize = 20_000;

/// Texts with nothing in common. Their mean cosine, which differs widely between models, counts as a similarity of 0.
pub const UNRELATED: [&str; 8] = [
    "Bakes bread and cakes.",
    "Repairs bicycle tyres.",
    "Explains the orbits of planets.",
    "Writes tax returns.",
    "Trains dogs.",
    "Composes music for films.",
    "Plans a hiking trip.",
    "Treats a sore throat.",
];

type VectorCache = HashMap<(TenantId, String), Arc<Vector>>;

/// An embedding model with a cache of the cards' vectors.
pub struct CardEmbedder {
    embedder: Arc<dyn Embedder>,
    cache: Mutex<VectorCache>,
}

impl CardEmbedder {
    pub fn new(embedder: Arc<dyn Embedder>) -> Self {
        Self {
            embedder,
            cache: Mutex::default(),
        }
    }

    /// Returns the similarity of each card's text to `needs`. The cost is charged to `tenant`.
    pub async fn similarities(
        &self,
        tenant: &TenantId,
        needs: &str,
        cards: Vec<String>,
    ) -> Result<Vec<f64>, KnowledgeError> {
        let unrelated = self
            .cached_vectors(tenant, UNRELATED.map(str::to_owned).into())
            .await?;
        let cards = self.cached_vectors(tenant, cards).await?;
        // The needs may be an end user's text, so they are not cached.
        let needs = self.embed(tenant, &[needs]).await?;
        Ok(similarities(&needs[0], &cards, &unrelated))
    }

    fn cache(&self) -> MutexGuard<'_, VectorCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn cached_vectors(
        &self,
        tenant: &TenantId,
        texts: Vec<String>,
    ) -> Result<Vec<Arc<Vector>>, KnowledgeError> {
        let keys: Vec<_> = texts.into_iter().map(|text| (tenant.clone(), text)).collect();
        let mut vectors: Vec<_> = keys.iter().map(|key| self.cache().get(key).cloned()).collect();
        let missing: Vec<usize> = (0..keys.len())
            .filter(|index| vectors[*index].is_none())
            .collect();
        for batch in missing.chunks(BATCH_MAX) {
            let texts: Vec<&str> = batch.iter().map(|index| keys[*index].1.as_str()).collect();
            let embedded = self.embed(tenant, &texts).await?;
            let mut cache = self.cache();
            if cache.len() > CACHED_MAX {
                cache.clear();
            }
            for (index, vector) in batch.iter().zip(embedded) {
                cache.insert(
                    keys[*index].clone(),
                    Arc::clone(vectors[*index].insert(Arc::new(vector))),
                );
            }
        }
        Ok(vectors.into_iter().flatten().collect())
    }

    async fn embed(&self, tenant: &TenantId, texts: &[&str]) -> Result<Vec<Vector>, KnowledgeError> {
        let starts = texts
            .iter()
            .map(|text| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned());
        let answer = timeout(BATCH_DEADLINE, self.embedder.embed_for(tenant, starts.collect())).await;
        validate_vectors(answer.unwrap_or(Err(KnowledgeError::Away)), texts.len())
    }
}

/// Returns each card's cosine with `needs`, scaled so that the `unrelated` vectors have 0 among themselves.
pub fn similarities(needs: &Vector, cards: &[Arc<Vector>], unrelated: &[Arc<Vector>]) -> Vec<f64> {
    let cosine = |one: &Vector, other: &Vector| f64::from(one.cosine(other).unwrap_or(0.0));
    let pairs = (0..unrelated.len())
        .flat_map(|one| (0..one).map(move |other| cosine(&unrelated[one], &unrelated[other])));
    let pairs: Vec<f64> = pairs.collect();
    let baseline = (pairs.iter().sum::<f64>() / pairs.len().max(1) as f64).min(0.95);
    cards
        .iter()
        .map(|card| (cosine(needs, card) - baseline) / (1.0 - baseline))
        .collect()
}
