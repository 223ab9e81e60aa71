//! The lessons of one scope, partitioned by visibility. A query reads only the partitions that it may see, so other tenants'
//! lessons affect neither its run time nor its statistics.

use std::collections::BTreeMap;
use std::iter::{from_fn, once};
use std::sync::Arc;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{FactOrigin, Signal, Visibility};

use super::corpus::{Corpus, IndexedDocument};
use super::{DocumentId, IndexedSignal, SearchQuery};

/// The origin and visibility of a lesson's claim. The node ID is zeroed unless the visibility depends on it.
type PartitionClaim = (FactOrigin, Visibility);

/// The corpora of a scope. Lessons that have the same claims share a corpus.
#[derive(Debug, Clone, Default)]
pub(super) struct LessonPartitions {
    /// Each corpus is shared with the copies made for reports, so a write during a report clones at most one corpus.
    corpora: BTreeMap<Vec<PartitionClaim>, Arc<Corpus>>,
}

impl LessonPartitions {
    pub(super) fn is_empty(&self) -> bool {
        self.corpora.is_empty()
    }

    /// Returns the corpora that a query may see.
    pub(super) fn visible<'a>(&'a self, query: &SearchQuery<'_>) -> Vec<&'a Corpus> {
        self.matching(|(author, share)| query.audience.may_see(author, share))
    }

    /// Returns the corpora that a tenant sees, or would see as a member of a group.
    pub(super) fn potentially_visible_to(&self, tenant: u128) -> Vec<&Corpus> {
        self.matching(|(author, share)| {
            [tenant, FactOrigin::BUILTIN.tenant].contains(&author.tenant)
                || matches!(share, Visibility::Group(_) | Visibility::Public)
        })
    }

    /// Returns the corpus that holds a lesson.
    pub(super) fn corpus(&self, lesson: &Signal) -> Option<&Corpus> {
        self.find(lesson).map(|(_, corpus)| &**corpus)
    }

    /// Like [`Self::corpus`], but returns a mutable reference.
    pub(super) fn corpus_mut(&mut self, lesson: &Signal) -> Option<&mut Corpus> {
        let claims = self.find(lesson)?.0.clone();
        self.corpora.get_mut(&claims).map(Arc::make_mut)
    }

    /// Adds a lesson, or updates all its documents.
    pub(super) fn insert(&mut self, entry: IndexedSignal) {
        let held = self.remove(entry.signal.id);
        let claims =
            once((entry.signal.author, entry.signal.share)).chain(entry.other_claims.iter().copied());
        let corpus = Arc::make_mut(
            self.corpora
                .entry(
                    claims
                        .map(|(author, share)| partition_claim(author, share))
                        .collect(),
                )
                .or_default(),
        );
        if held.is_empty() {
            return corpus.add(DocumentId::for_lesson(entry.signal.id), entry, None, None);
        }
        for document in held {
            corpus.add(document.id, entry.clone(), document.task, document.vector);
        }
    }

    /// Removes a lesson, and returns its documents.
    pub(super) fn remove(&mut self, lesson: SignalId) -> Vec<IndexedDocument> {
        let mut removed = Vec::new();
        self.corpora.retain(|_, corpus| {
            let ids: Vec<DocumentId> = corpus
                .lesson_documents(lesson)
                .map(|document| document.id)
                .collect();
            removed.extend(ids.into_iter().filter_map(|id| Arc::make_mut(corpus).remove(id)));
            corpus.len() > 0
        });
        removed
    }

    /// Returns one document per lesson that a query may see, in ID order from `start`, wrapping around.
    pub(super) fn lessons_from<'a>(
        &'a self,
        start: SignalId,
        query: &SearchQuery<'_>,
    ) -> impl Iterator<Item = &'a IndexedDocument> + use<'a> {
        let corpora = self.visible(query).into_iter();
        let mut rests: Vec<_> = corpora
            .map(|corpus| corpus.lessons_from(start).peekable())
            .collect();
        from_fn(move || {
            let heads = rests
                .iter_mut()
                .filter_map(|rest| Some((rest.peek()?.id.lesson, rest)));
            heads.min_by_key(|(id, _)| (*id < start, *id))?.1.next()
        })
    }

    fn matching(&self, is_wanted: impl Fn(PartitionClaim) -> bool) -> Vec<&Corpus> {
        let all = self.corpora.iter();
        all.filter(|(claims, _)| claims.iter().copied().any(&is_wanted))
            .map(|(_, corpus)| &**corpus)
            .collect()
    }

    /// Finds a lesson's corpus. Tries the corpus for the author's claim first, since most lessons have only
    /// that claim.
    fn find(&self, lesson: &Signal) -> Option<(&Vec<PartitionClaim>, &Arc<Corpus>)> {
        let likely = self
            .corpora
            .get_key_value(&[partition_claim(lesson.author, lesson.share)][..]);
        let mut all = likely.into_iter().chain(&self.corpora);
        all.find(|(_, corpus)| corpus.get(DocumentId::for_lesson(lesson.id)).is_some())
    }
}

fn partition_claim(author: FactOrigin, share: Visibility) -> PartitionClaim {
    match share {
        Visibility::Private => (author, share),
        _ => (FactOrigin { node: 0, ..author }, share),
    }
}
