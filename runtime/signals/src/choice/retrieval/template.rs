//! Separates a task's own words from a template that it shares with other tasks, such as a prompt, a form or a legal
//! footer.
//!
//! A template makes all tasks resemble each other. It consists of the words that occur in almost all sampled
//! documents of the kind, and of long passages that occur verbatim in several of the closest tasks although
//! those tasks taught different lessons.

use std::collections::{BTreeSet, HashMap};
use std::ops::Deref;

use super::corpus::IndexedDocument;
use super::{Vector, words};
use crate::choice::{email, sanitize};

/// Maximum number of documents that are sampled from one kind of task.
pub(super) const EXAMPLES_MAX: usize = 32;

/// Minimum sample size for detecting template words. In a smaller sample, a common word may just be the topic of the
/// kind's first lessons.
pub(super) const EXAMPLES_MIN: usize = 16;

/// Minimum length of a template passage. A shorter shared passage may be the topic of the closest tasks.
const PASSAGE_BYTES_MIN: usize = 100;

/// The length of the shingles by which texts are compared.
const SHINGLE_BYTES: usize = 24;

/// Near the omitted middle of a long task, text counts as template if any one sample contains it, because the omission
/// starts at a different position in each task. This is the size of that margin, in bytes.
const ELISION_MARGIN_BYTES: usize = 300;

/// Minimum number of words outside the template for a task to have its own topic. Fewer may be only a number, a name or
/// a greeting.
const OWN_WORDS_MIN: usize = 3;

/// Maximum number of closest tasks that are compared.
const SAMPLES_MAX: usize = 12;

/// Maximum template length for using embeddings. With a longer template, too little of an embedding is specific to the
/// task.
const EMBEDDED_BYTES_MAX: usize = 1000;

/// Minimum number of embeddings whose mean represents the template.
const VECTORS_MIN: usize = 8;

/// A task's text, split into its template and the rest.
pub(super) struct TaskTemplate {
    /// The sorted terms of the template.
    terms: Vec<u32>,
    bytes: usize,
    /// The task's text outside the template.
    pub(super) own_text: String,
}

impl TaskTemplate {
    /// Detects the template in a task's excerpt. `task` is dereferenced only if necessary, so it can be computed lazily.
    /// `examples` are sampled documents of the task's kind.
    pub(super) fn find(
        task: &impl Deref<Target = String>,
        terms: &[u32],
        examples: &[&IndexedDocument],
        closest: &[&IndexedDocument],
    ) -> Option<Self> {
        let universal = universal_words(terms, examples);
        let samples = distinct_tasks(closest);
        if universal.is_empty() && samples.is_empty() {
            return None;
        }
        let in_passage = shared_passages(task, &samples);
        let mut start = 0;
        let split = task.split_inclusive(|c: char| !c.is_alphanumeric() || words::is_unspaced(c));
        let marked: Vec<(&str, u32, bool)> = split
            .map(|word| {
                let letters = word.trim_end_matches(|c: char| !c.is_alphanumeric());
                let is_in_passage = !in_passage[start..start + letters.len().max(1)].contains(&false);
                start += word.len();
                (word, words::hash_word(letters), is_in_passage)
            })
            .collect();
        // A word may occur in all examples only because a shared passage contains it. Its occurrences outside
        // that passage are then specific to the task.
        let of_passages = marked.iter().filter(|(.., is_in_passage)| *is_in_passage);
        let explained: BTreeSet<u32> = of_passages.map(|(_, term, _)| *term).collect();
        let mut shared_text = String::new();
        let mut own_text = String::new();
        for (word, term, is_in_passage) in marked {
            if is_in_passage || (words::contains(&universal, term) && !explained.contains(&term)) {
                shared_text.push_str(word);
            } else {
                own_text.push_str(word);
            }
        }
        (!shared_text.is_empty()).then(|| Self {
            terms: words::terms(&shared_text, &[]),
            bytes: shared_text.len(),
            own_text,
        })
    }

    /// Returns the number of terms in the template.
    pub(super) fn term_count(&self) -> usize {
        self.terms.len()
    }

    /// Returns whether the task has too few words outside the template to be about anything else.
    pub(super) fn dominates_task(&self) -> bool {
        words::split_words_and_grams(&words::terms(&self.own_text, &[]))[0].len() < OWN_WORDS_MIN
    }

    /// Returns a document's terms minus the template's, or `None` if it contains less than half of the template.
    pub(super) fn strip(&self, document: &IndexedDocument) -> Option<Vec<u32>> {
        let mut template = self.terms.iter().peekable();
        let mut own = document.terms.to_vec();
        own.retain(|term| {
            while template.next_if(|next| *next < term).is_some() {}
            template.next_if_eq(&term).is_none()
        });
        (2 * (document.terms.len() - own.len()) >= self.terms.len()).then_some(own)
    }

    /// Returns the documents that contain at least 80 % as many template terms as the best-matching document. The other
    /// documents share only the prompt around the template.
    pub(super) fn containing_documents<'a>(
        &self,
        documents: &[&'a IndexedDocument],
    ) -> Vec<&'a IndexedDocument> {
        let held = |document: &&'a IndexedDocument| {
            Some((document.terms.len() - self.strip(document)?.len(), *document))
        };
        let holders: Vec<_> = documents.iter().filter_map(held).collect();
        let most = holders.iter().map(|(terms, _)| *terms).max().unwrap_or(0);
        let fullest = holders.into_iter().filter(|(terms, _)| 5 * terms >= 4 * most);
        fullest.map(|(_, document)| document).collect()
    }

    /// Returns whether most of the documents in `holders` have almost no words besides the template and their
    /// answer, as is typical of alerts.
    pub(super) fn dominates_documents(&self, holders: &[&IndexedDocument]) -> bool {
        let is_alike = |document: &&&IndexedDocument| {
            let own = self.strip(document).unwrap_or_default();
            let taught = words::terms(document.answer_or_text(), &[]);
            let own = words::split_words_and_grams(&own)[0].iter();
            own.filter(|word| !words::contains(&taught, **word)).count() < OWN_WORDS_MIN
        };
        2 * holders.iter().filter(is_alike).count() > holders.len()
    }

    /// Returns the template's direction in embedding space: the mean of the examples that contain it.
    pub(super) fn direction<'a>(
        &self,
        examples: impl Iterator<Item = (&'a IndexedDocument, &'a Vector)>,
    ) -> Option<Vector> {
        if self.bytes > EMBEDDED_BYTES_MAX {
            return None;
        }
        let holders = examples.filter(|(document, _)| self.strip(document).is_some());
        let vectors: Vec<&Vector> = holders.map(|(_, vector)| vector).collect();
        Vector::sum(vectors.iter().map(|vector| (1.0, *vector))).filter(|_| vectors.len() >= VECTORS_MIN)
    }
}

/// Returns the words among a task's terms that at least 90 % of the examples contain.
fn universal_words(terms: &[u32], examples: &[&IndexedDocument]) -> Vec<u32> {
    let is_universal = |word: &u32| {
        let mut without = examples
            .iter()
            .filter(|example| !words::contains(&example.terms, *word));
        examples.len() >= EXAMPLES_MIN && without.nth(examples.len() / 10).is_none()
    };
    words::split_words_and_grams(terms)[0]
        .iter()
        .copied()
        .filter(is_universal)
        .collect()
}

/// Returns the distinct tasks among `closest` that taught different lessons or answers.
fn distinct_tasks<'a>(closest: &[&'a IndexedDocument]) -> Vec<&'a str> {
    let mut taught = BTreeSet::new();
    let mut samples = Vec::new();
    for document in closest {
        if let Some((_, task)) = &document.task
            && (task.len() > PASSAGE_BYTES_MIN || email::signature_ranges(task).next().is_some())
            && samples.len() < SAMPLES_MAX
            && !samples.contains(&&**task)
            && taught.insert(document.answer_or_text())
        {
            samples.push(&**task);
        }
    }
    samples
}

/// Returns whether each byte of the task is shared with the samples. Shared text is a long passage that several samples
/// contain, any text that most samples contain, or an e-mail signature that any sample contains.
fn shared_passages(task: &str, samples: &[&str]) -> Vec<bool> {
    if samples.len() < 2 && email::signature_ranges(task).next().is_none() {
        return vec![false; task.len()];
    }
    let pieces = || task.as_bytes().windows(SHINGLE_BYTES);
    let mut holders: HashMap<&[u8], u32> = pieces().map(|piece| (piece, 0)).collect();
    for (number, sample) in samples.iter().enumerate() {
        for piece in sample.as_bytes().windows(SHINGLE_BYTES) {
            if let Some(bits) = holders.get_mut(piece) {
                *bits |= 1 << number;
            }
        }
    }
    let holders: Vec<u32> = pieces().map(|piece| holders[piece]).collect();
    let covered_by = |least: usize| {
        let mut is_covered = vec![false; task.len()];
        for (start, _) in holders
            .iter()
            .enumerate()
            .filter(|(_, bits)| bits.count_ones() as usize >= least)
        {
            is_covered[start..start + SHINGLE_BYTES].fill(true);
        }
        is_covered
    };
    let mut is_shared = covered_by(2);
    for run in is_shared
        .chunk_by_mut(bool::eq)
        .filter(|run| run.len() < PASSAGE_BYTES_MIN)
    {
        run.fill(false);
    }
    // A form's labels are short, but their total length counts. Ignore the samples that use a different form.
    let is_alike = |number: &usize| {
        let shared = holders.iter().filter(|bits| **bits & (1 << number) != 0);
        shared.count() >= SHINGLE_BYTES
    };
    let in_most = covered_by(((0..samples.len()).filter(is_alike).count() / 2 + 1).max(2));
    if in_most.iter().filter(|byte| **byte).count() >= PASSAGE_BYTES_MIN {
        for (byte, in_most) in is_shared.iter_mut().zip(in_most) {
            *byte |= in_most;
        }
    }
    let in_any = covered_by(1);
    for signature in email::signature_ranges(task) {
        is_shared[signature.clone()].copy_from_slice(&in_any[signature]);
    }
    if let Some(cut) = sanitize::elided_range(task).filter(|_| is_shared.contains(&true)) {
        let is_outside = |at: &usize| !is_shared[*at];
        let before = (0..cut.start)
            .rev()
            .take(ELISION_MARGIN_BYTES)
            .take_while(is_outside);
        let after = (cut.end..task.len())
            .take(ELISION_MARGIN_BYTES)
            .take_while(is_outside);
        for at in before.chain(after).collect::<Vec<_>>() {
            is_shared[at] = in_any[at];
        }
    }
    is_shared
}
