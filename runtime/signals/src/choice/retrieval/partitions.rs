//! The lessons of one scope, partitioned by visibility. A query reads only the partitions that it may see, so other
//! tenants' lessons affect neither its time nor its statistics.

use std::collections::BTreeMap;
use std::iter::{from_fn, once};
use std::sync::Arc;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{Origin, Signal, Visibility};

use super::corpus::{Corpus, Document};
use super::{DocumentId, Entry, Query};

/// A claim of a lesson, with its node zeroed unless the node determines its visibility.
type Claim = (Origin, Visibility);

/// The corpora of a scope, by the claims of their lessons.
#[derive(Debug, Clone, Default)]
pub(super) struct Partitions {
    /// Copy-on-write: shared with the copies for reports, so that a write during a report copies at most one corpus.
    corpora: BTreeMap<Vec<Claim>, Arc<Corpus>>,
}

impl Partitions {
    pub(super) fn is_empty(&self) -> bool {
        self.corpora.is_empty()
    }

    /// Returns the corpora that a query may see.
    pub(super) fn visible<'a>(&'a self, query: &Query<'_>) -> Vec<&'a Corpus> {
        self.matching(|(author, share)| query.audience.sees(author, share))
    }

    /// Returns the corpora that a tenant sees, or would see as a member of a group.
    pub(super) fn open_to(&self, tenant: u128) -> Vec<&Corpus> {
        self.matching(|(author, share)| {
            [tenant, Origin::BUILTIN.tenant].contains(&author.tenant)
                || matches!(share, Visibility::Group(_) | Visibility::Public)
        })
    }

    /// Returns the corpus that holds a lesson.
    pub(super) fn of(&self, lesson: &Signal) -> Option<&Corpus> {
        self.find(lesson).map(|(_, corpus)| &**corpus)
    }

    /// Like [`Self::of`], but returns a mutable reference.
    pub(super) fn of_mut(&mut self, lesson: &Signal) -> Option<&mut Corpus> {
        let claims = self.find(lesson)?.0.clone();
        self.corpora.get_mut(&claims).map(Arc::make_mut)
    }

    /// Adds a lesson, or updates all its documents.
    pub(super) fn put(&mut self, entry: Entry) {
        let held = self.remove(entry.signal.id);
        let claims = once((entry.signal.author, entry.signal.share)).chain(entry.others.iter().copied());
        let corpus = Arc::make_mut(self.corpora.entry(claims.map(claim).collect()).or_default());
        if held.is_empty() {
            return corpus.add(DocumentId::of_lesson(entry.signal.id), entry, None, None);
        }
        for document in held {
            corpus.add(document.id, entry.clone(), document.task, document.vector);
        }
    }

    /// Removes a lesson, and returns its documents.
    pub(super) fn remove(&mut self, lesson: SignalId) -> Vec<Document> {
        let mut removed = Vec::new();
        self.corpora.retain(|_, corpus| {
            let ids: Vec<DocumentId> = corpus.of_lesson(lesson).map(|document| document.id).collect();
            removed.extend(ids.into_iter().filter_map(|id| Arc::make_mut(corpus).remove(id)));
            corpus.len() > 0
        });
        removed
    }

    /// Returns one document per lesson that a query may see, in ID order from `start`, wrapping around.
    pub(super) fn lessons_from<'a>(
        &'a self,
        start: SignalId,
        query: &Query<'_>,
    ) -> impl Iterator<Item = &'a Document> + use<'a> {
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

    fn matching(&self, is_wanted: impl Fn(Claim) -> bool) -> Vec<&Corpus> {
        let all = self.corpora.iter();
        all.filter(|(claims, _)| claims.iter().copied().any(&is_wanted))
            .map(|(_, corpus)| &**corpus)
            .collect()
    }

    /// Finds a lesson's corpus. Tries that of the lesson's own claim first, since most lessons have no other.
    fn find(&self, lesson: &Signal) -> Option<(&Vec<Claim>, &Arc<Corpus>)> {
        let likely = self
            .corpora
            .get_key_value(&[claim((lesson.author, lesson.share))][..]);
        let mut all = likely.into_iter().chain(&self.corpora);
        all.find(|(_, corpus)| corpus.get(DocumentId::of_lesson(lesson.id)).is_some())
    }
}

fn claim((author, share): (Origin, Visibility)) -> Claim {
    match share {
        Visibility::Private => (author, share),
        _ => (Origin { node: 0, ..author }, share),
    }
}
