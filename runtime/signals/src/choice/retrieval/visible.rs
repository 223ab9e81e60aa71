//! The part of a corpus that is visible to one query, and the first ranking pass over it.

use super::corpus::{Corpus, IndexedDocument};
use super::{SearchQuery, SnapshotMask, Vector};

/// Maximum number of embeddings per corpus that the first pass compares exactly. They are preselected by their
/// sketches.
const EXACT_VECTORS_MAX: usize = 2048;

/// A corpus, and the sorted slots of the documents that are hidden from the query. Hidden documents are also excluded from
/// all statistics.
pub(super) struct VisibleCorpus<'a> {
    pub(super) corpus: &'a Corpus,
    pub(super) hidden_slots: Vec<u32>,
}

impl<'a> VisibleCorpus<'a> {
    pub(super) fn len(&self) -> usize {
        self.corpus.len() - self.hidden_slots.len()
    }

    /// Returns the task documents of the query's tenants, in an order that is the same on every node.
    pub(super) fn tasks(&self, query: &SearchQuery<'_>) -> impl Iterator<Item = &'a IndexedDocument> {
        let tenants = query.audience.tenants.iter();
        self.visible_documents(tenants.flat_map(|tenant| self.corpus.task_slots(*tenant)))
    }

    /// Returns the documents without a task, in an order that is the same on every node.
    pub(super) fn lessons(&self) -> impl Iterator<Item = &'a IndexedDocument> {
        self.visible_documents(self.corpus.lesson_slots())
    }

    fn visible_documents(
        &self,
        slots: impl Iterator<Item = u32>,
    ) -> impl Iterator<Item = &'a IndexedDocument> {
        let present = slots.filter(|slot| self.hidden_slots.binary_search(slot).is_err());
        present.filter_map(|slot| self.corpus.at(slot))
    }

    pub(super) fn document_frequency(&self, term: u32) -> usize {
        let list = self.corpus.postings(term);
        let mut both = [list, &self.hidden_slots];
        both.sort_unstable_by_key(|slots| slots.len());
        let [short, long] = both;
        list.len()
            - short
                .iter()
                .filter(|slot| long.binary_search(slot).is_ok())
                .count()
    }

    /// Returns the documents that may match, each with an estimate of its similarity. `template_terms` and `own_terms` are
    /// the numbers of terms in the task's template and in its remaining text.
    pub(super) fn estimate_similarities(
        &self,
        weights: &[(u32, f32)],
        [template_terms, own_terms]: [usize; 2],
        query: &SearchQuery<'_>,
        hidden: &SnapshotMask,
    ) -> Vec<(f32, &'a IndexedDocument)> {
        let corpus = self.corpus;
        let mut scores = vec![f32::from(query.is_blank()); corpus.scales.len()];
        for (term, weight) in weights {
            for slot in corpus.postings(*term) {
                scores[*slot as usize] += weight;
            }
        }
        for (score, scale) in scores.iter_mut().zip(&corpus.scales) {
            *score *= scale;
        }
        if template_terms > 0 {
            // Exclude the template from the length normalization, or short lessons would take every rank.
            for (score, scale) in scores.iter_mut().zip(&corpus.scales) {
                let length = scale.powi(-2);
                let own = (length - template_terms as f32).max(own_terms as f32);
                *score *= (length / own).max(1.0).sqrt();
            }
        }
        for slot in &self.hidden_slots {
            scores[*slot as usize] = f32::NEG_INFINITY;
        }
        self.add_cosines(&mut scores, query, hidden);
        let least = (scores.iter().copied().fold(0.0, f32::max) / 4.0).min(0.1);
        for slot in &corpus.conditional {
            scores[*slot as usize] += least + f32::EPSILON;
        }
        let likely = scores
            .into_iter()
            .zip(&corpus.documents)
            .filter(|(score, _)| *score > least);
        likely
            .filter_map(|(score, document)| Some((score, document.as_ref()?)))
            .collect()
    }

    /// Adds the embedding cosine to the scores of the promising documents. If a document has no embedding, its keyword score
    /// counts twice.
    fn add_cosines(&self, scores: &mut [f32], query: &SearchQuery<'_>, hidden: &SnapshotMask) {
        let Some(estimator) = query.vector.map(Vector::cosine_estimator) else {
            return;
        };
        let sketches = self.corpus.sketches.iter().chain(std::iter::repeat(&None));
        let rough = scores.iter().zip(sketches);
        let rough: Vec<f32> = rough
            .map(|(score, sketch)| score + sketch.as_ref().map_or(*score, &estimator))
            .collect();
        let least = match rough.len().checked_sub(EXACT_VECTORS_MAX) {
            Some(place) => *rough.clone().select_nth_unstable_by(place, f32::total_cmp).1,
            None => f32::NEG_INFINITY,
        };
        for ((score, rough), document) in scores.iter_mut().zip(rough).zip(&self.corpus.documents) {
            if rough >= least
                && let Some(document) = document
            {
                *score += cosine(document, query, hidden).unwrap_or(*score);
            }
        }
    }
}

/// Returns the cosine between the embeddings of a document and a task, floored at 0. Returns `None` unless both have an
/// embedding from the same model.
pub(super) fn cosine(
    document: &IndexedDocument,
    query: &SearchQuery<'_>,
    hidden: &SnapshotMask,
) -> Option<f32> {
    Some(vector(document, hidden)?.cosine(query.vector?)?.max(0.0))
}

pub(super) fn vector<'a>(document: &'a IndexedDocument, hidden: &SnapshotMask) -> Option<&'a Vector> {
    document
        .vector
        .as_ref()
        .filter(|_| !hidden.vectors.contains(&document.id.hash))
}
