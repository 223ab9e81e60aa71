//! The documents of one scope and audience, and their inverted index.
//!
//! A document's weights do not depend on other documents, so adding or removing one touches only its own terms.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anthill_contracts::id::SignalId;

use super::vectors::Sketch;
use super::{DocumentId, IndexedSignal, SearchQuery, SnapshotMask, Vector, words};
use crate::choice::sanitize;

/// A code lesson of up to this many bytes is too short to drown out its task's terms; see `dilutes_task`.
const SHORT_LESSON_BYTES: usize = 80;

/// An indexed text: a lesson, or a task that taught it.
#[derive(Debug, Clone)]
pub(super) struct IndexedDocument {
    pub(super) id: DocumentId,
    pub(super) entry: IndexedSignal,
    /// The ID of the author's node. This and `source` (a hash of the lesson's source) together identify the writer.
    pub(super) node: u64,
    pub(super) source: u32,
    /// Whether the lesson requires task attributes. It is copied here so that a query can check many lessons without reading
    /// them.
    pub(super) is_conditional: bool,
    /// The tenant and the text of the task, if this is a task document.
    pub(super) task: Option<(u128, Box<str>)>,
    /// The term hashes, sorted and with repetitions.
    pub(super) terms: Box<[u32]>,
    /// The words of the task, if relevance feedback weights them; see [`super::feedback`].
    pub(super) task_words: Box<[u32]>,
    pub(super) vector: Option<Vector>,
}

impl IndexedDocument {
    /// Returns whether the query's task can use the lesson. Assumes that the task is in the lesson's scope
    /// and accepts text lessons.
    pub(super) fn fits(&self, query: &SearchQuery<'_>) -> bool {
        !self.is_conditional || query.fits(&self.entry.signal)
    }

    /// Returns the lesson's right answer without its comment, if it states one.
    pub(super) fn answer(&self) -> Option<&str> {
        sanitize::parse_right_answer(self.entry.signal.body.text()?)?
            .split(" (")
            .next()
    }

    /// Returns the lesson's right answer if it states one, or else its text.
    pub(super) fn answer_or_text(&self) -> &str {
        self.answer()
            .or_else(|| self.entry.signal.body.text())
            .unwrap_or_default()
    }

    pub(super) fn text(&self) -> String {
        let lesson = self.entry.signal.body.text().unwrap_or_default();
        let lesson = sanitize::parse_right_answer(lesson).unwrap_or(lesson);
        match &self.task {
            None => sanitize::parse_example_task(lesson).unwrap_or(lesson).to_owned(),
            Some((_, task)) if dilutes_task(lesson, task) => task.to_string(),
            Some((_, task)) => format!("{task} {lesson}"),
        }
    }
}

/// Whether a lesson is an example or long code, whose terms would drown out those of its task if both were one document. A
/// prose lesson is indexed together with its task, because it shares words with the tasks that it fits. Those words
/// distinguish it from a lesson based on wrong feedback.
pub(super) fn dilutes_task(lesson: &str, task: &str) -> bool {
    let is_word = |token: &&str| {
        let word = token.trim_matches(|c: char| c.is_ascii_punctuation());
        word.chars().all(char::is_alphabetic) && word.chars().any(|c| !c.is_uppercase())
    };
    let tokens = lesson.split_whitespace();
    let is_code = || 2 * tokens.clone().filter(is_word).count() < tokens.clone().count();
    sanitize::parse_example_task(lesson).is_some()
        || (lesson.len() > task.len().max(SHORT_LESSON_BYTES) && is_code())
}

/// The documents of one scope and audience. A document's position is its slot.
#[derive(Debug, Clone, Default)]
pub(super) struct Corpus {
    pub(super) documents: Vec<Option<IndexedDocument>>,
    /// The length normalization of each slot: the inverse square root of its number of terms. It is stored apart from the
    /// documents, because a query reads the values of all slots.
    pub(super) scales: Vec<f32>,
    /// The sketch of each slot's embedding. Empty until a document has one.
    pub(super) sketches: Vec<Option<Sketch>>,
    /// The slots of the lessons that require attributes of a task.
    pub(super) conditional: BTreeSet<u32>,
    /// The posting lists: for each term, the sorted slots of the documents that contain it.
    postings: HashMap<u32, Vec<u32>>,
    slots: BTreeMap<DocumentId, u32>,
    free: Vec<u32>,
    /// The slots of the task documents, by tenant and then by document hash.
    tasks: BTreeMap<u128, BTreeMap<SignalId, u32>>,
}

impl Corpus {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the slots of one tenant's task documents, in hash order.
    pub(super) fn task_slots(&self, tenant: u128) -> impl Iterator<Item = u32> {
        self.tasks
            .get(&tenant)
            .into_iter()
            .flat_map(BTreeMap::values)
            .copied()
    }

    /// Returns the slots of the documents without a task, in ID order.
    pub(super) fn lesson_slots(&self) -> impl Iterator<Item = u32> {
        let own = self.slots.iter().filter(|(id, _)| id.hash == id.lesson);
        own.map(|(_, slot)| *slot)
    }

    pub(super) fn get(&self, id: DocumentId) -> Option<&IndexedDocument> {
        self.at(*self.slots.get(&id)?)
    }

    pub(super) fn at(&self, slot: u32) -> Option<&IndexedDocument> {
        self.documents[slot as usize].as_ref()
    }

    pub(super) fn postings(&self, term: u32) -> &[u32] {
        self.postings.get(&term).map_or(&[], Vec::as_slice)
    }

    pub(super) fn lesson_documents(&self, lesson: SignalId) -> impl Iterator<Item = &IndexedDocument> {
        let slots = self
            .slots
            .range(range_bound(lesson, 0)..=range_bound(lesson, 0xff));
        slots.filter_map(|(_, slot)| self.at(*slot))
    }

    /// Returns one document per lesson, in ID order from `start`, wrapping around.
    pub(super) fn lessons_from(&self, start: SignalId) -> impl Iterator<Item = &IndexedDocument> {
        let start = range_bound(start, 0);
        let slots = self.slots.range(start..).chain(self.slots.range(..start));
        let own = slots.filter(|(id, _)| id.hash == id.lesson);
        own.filter_map(|(_, slot)| self.at(*slot))
    }

    pub(super) fn add_task(&mut self, id: DocumentId, tenant: u128, task: &str) {
        if let Some(lesson) = self.get(DocumentId::for_lesson(id.lesson)) {
            self.add(id, lesson.entry.clone(), Some((tenant, task.into())), None);
        }
    }

    pub(super) fn add(
        &mut self,
        id: DocumentId,
        entry: IndexedSignal,
        task: Option<(u128, Box<str>)>,
        vector: Option<Vector>,
    ) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.documents.push(None);
            self.scales.push(0.0);
            u32::try_from(self.slots.len()).expect("memory is full long before")
        });
        let lesson = entry.signal.body.text().unwrap_or_default();
        let alone = match &task {
            Some((_, task)) => dilutes_task(lesson, task).then_some(&**task),
            None => sanitize::parse_example_task(lesson),
        };
        let mut document = IndexedDocument {
            id,
            task_words: alone.map_or_default(|task| words::short_task_words(task).into()),
            node: entry.signal.author.node,
            source: words::hash(&entry.signal.source),
            is_conditional: !entry.signal.trigger.require.is_empty(),
            entry,
            task,
            terms: Box::default(),
            vector: None,
        };
        let signal = &document.entry.signal;
        document.terms = words::terms(&document.text(), &signal.trigger.terms).into();
        for term in &document.terms {
            let list = self.postings.entry(*term).or_default();
            if list.last() < Some(&slot) {
                list.push(slot);
            } else if let Err(at) = list.binary_search(&slot) {
                list.insert(at, slot);
            }
        }
        if document.is_conditional {
            self.conditional.insert(slot);
        }
        if let Some((tenant, _)) = &document.task {
            self.tasks.entry(*tenant).or_default().insert(id.hash, slot);
        }
        self.slots.insert(id, slot);
        self.scales[slot as usize] = (document.terms.len().max(1) as f32).sqrt().recip();
        self.documents[slot as usize] = Some(document);
        if let Some(vector) = vector {
            self.set_vector(id, vector);
        }
    }

    pub(super) fn remove(&mut self, id: DocumentId) -> Option<IndexedDocument> {
        let slot = self.slots.remove(&id)?;
        let document = self.documents[slot as usize].take()?;
        self.free.push(slot);
        self.conditional.remove(&slot);
        if let Some(sketch) = self.sketches.get_mut(slot as usize) {
            *sketch = None;
        }
        if let Some(tasks) = document
            .task
            .as_ref()
            .and_then(|(tenant, _)| self.tasks.get_mut(tenant))
        {
            tasks.remove(&id.hash);
        }
        for term in &document.terms {
            if let Some(list) = self.postings.get_mut(term)
                && let Ok(at) = list.binary_search(&slot)
            {
                list.remove(at);
                if list.is_empty() {
                    self.postings.remove(term);
                }
            }
        }
        Some(document)
    }

    pub(super) fn set_vector(&mut self, id: DocumentId, vector: Vector) -> bool {
        let Some(slot) = self.slots.get(&id).map(|slot| *slot as usize) else {
            return false;
        };
        self.sketches.resize(self.documents.len(), None);
        self.sketches[slot] = Some(vector.sketch());
        let document = self.documents[slot].as_mut();
        document.map(|document| document.vector = Some(vector)).is_some()
    }

    /// Returns the sorted slots of the documents that a query may not see: other tenants' tasks, and documents newer
    /// than its snapshot.
    pub(super) fn hidden_slots(&self, query: &SearchQuery<'_>, hidden: &SnapshotMask) -> Vec<u32> {
        let lessons = hidden.signals.iter();
        let documents = lessons.flat_map(|id| self.slots.range(range_bound(*id, 0)..=range_bound(*id, 0xff)));
        let mut absent: Vec<u32> = documents.map(|(_, slot)| *slot).collect();
        for (tenant, tasks) in &self.tasks {
            if query.audience.tenants.contains(tenant) {
                absent.extend(hidden.signals.iter().filter_map(|hash| tasks.get(hash)));
            } else {
                absent.extend(tasks.values());
            }
        }
        absent.sort_unstable();
        absent.dedup();
        absent
    }
}

const fn range_bound(lesson: SignalId, byte: u8) -> DocumentId {
    DocumentId {
        lesson,
        hash: SignalId::from_bytes([byte; 16]),
    }
}
