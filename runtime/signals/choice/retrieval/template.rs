//! Separates a task's own words from a template that it shares with other tasks, such as a prompt, a form or a legal footer.
//!
//! A template makes all tasks resemble each other. It consists of the words that almost all examples of the kind contain, and
//! of long passages that most of the closest tasks contain verbatim although they taught different lessons.

use std::collections::{BTreeSet, HashMap};

use super::corpus::Document;
use super::{Vector, words};
use crate::choice::hygiene;

/// A shorter shared passage may be the subject of the closest tasks.
const PASSAGE_BYTES_MIN: usize = 100;

/// The length of the pieces by which texts are compared.
const PIECE_BYTES: usize = 24;

/// The cut of a long task moves with the length of its own words, so this near to it one sample is enough.
const CUT_BYTES: usize = 300;

/// Most stored tasks that are compared.
const SAMPLES_MAX: usize = 12;

/// Beside a longer template, too little of an embedding is the task's own.
const EMBEDDED_BYTES_MAX: usize = 1000;

/// Fewest and most embeddings whose mean stands for the template, and most documents that are searched for them.
const VECTORS_MIN: usize = 8;
const VECTORS_MAX: usize = 32;
const SCANNED_MAX: usize = 256;

/// A task's text, split by a template.
pub(super) struct Template {
    /// The sorted terms of the template.
    terms: Vec<u32>,
    bytes: usize,
    /// The other words of the task.
    pub(super) own_text: String,
}

impl Template {
    /// Returns a task's template, if it has one and words of its own. `universal` are the words that almost all examples contain, sorted.
    pub(super) fn find(task: &str, universal: &[u32], closest: &[&Document]) -> Option<Self> {
        let samples = if task.len() > PASSAGE_BYTES_MIN {
            samples(closest)
        } else {
            Vec::new()
        };
        if universal.is_empty() && samples.len() < 2 {
            return None;
        }
        let task = hygiene::task_excerpt(task);
        let in_passage = shared_passages(&task, &samples);
        let mut shared_text = String::new();
        let mut own_text = String::new();
        let mut start = 0;
        for word in task.split_inclusive(|c: char| !c.is_alphanumeric() || words::is_unspaced(c)) {
            let letters = word.trim_end_matches(|c: char| !c.is_alphanumeric());
            let is_shared = !in_passage[start..start + letters.len().max(1)].contains(&false)
                || words::contains(universal, words::term(letters));
            if is_shared {
                shared_text.push_str(word);
            } else {
                own_text.push_str(word);
            }
            start += word.len();
        }
        (!shared_text.is_empty() && own_text.contains(char::is_alphanumeric)).then(|| Self {
            terms: words::terms(&shared_text, &[]),
            bytes: shared_text.len(),
            own_text,
        })
    }

    /// Returns a document's terms without those of the template, or `None` if it does not contain the template.
    pub(super) fn strip(&self, document: &Document) -> Option<Vec<u32>> {
        let mut template = self.terms.iter().peekable();
        let mut own = document.terms.to_vec();
        own.retain(|term| {
            while template.next_if(|next| *next < term).is_some() {}
            template.next_if_eq(&term).is_none()
        });
        (2 * (document.terms.len() - own.len()) >= self.terms.len()).then_some(own)
    }

    /// Returns the template's direction among embeddings: the mean of arbitrary documents that contain it.
    pub(super) fn direction<'a>(
        &self,
        documents: impl Iterator<Item = (&'a Document, &'a Vector)>,
    ) -> Option<Vector> {
        if self.bytes > EMBEDDED_BYTES_MAX {
            return None;
        }
        let holders = documents
            .take(SCANNED_MAX)
            .filter(|(document, _)| self.strip(document).is_some());
        let vectors: Vec<&Vector> = holders.map(|(_, vector)| vector).take(VECTORS_MAX).collect();
        Vector::sum(vectors.iter().map(|vector| (1.0, *vector))).filter(|_| vectors.len() >= VECTORS_MIN)
    }
}

/// Returns different tasks, each of another lesson.
fn samples<'a>(closest: &[&'a Document]) -> Vec<&'a str> {
    let mut lessons = BTreeSet::new();
    let mut samples = Vec::new();
    for document in closest {
        if let Some((_, task)) = &document.task
            && task.len() > PASSAGE_BYTES_MIN
            && samples.len() < SAMPLES_MAX
            && !samples.contains(&&**task)
            && lessons.insert(document.id.lesson)
        {
            samples.push(&**task);
        }
    }
    samples
}

/// Returns for each byte of a task whether it lies in a long passage that several samples contain, and more than half.
fn shared_passages(task: &str, samples: &[&str]) -> Vec<bool> {
    let cut = task.find(&format!("[{}", hygiene::OMISSION));
    let task = task.as_bytes();
    let mut is_shared = vec![false; task.len()];
    if samples.len() < 2 {
        return is_shared;
    }
    let mut holders: HashMap<&[u8], u32> = task.windows(PIECE_BYTES).map(|piece| (piece, 0)).collect();
    for (number, sample) in samples.iter().enumerate() {
        for piece in sample.as_bytes().windows(PIECE_BYTES) {
            if let Some(bits) = holders.get_mut(piece) {
                *bits |= 1 << number;
            }
        }
    }
    for (start, piece) in task.windows(PIECE_BYTES).enumerate() {
        let is_near_cut = cut.is_some_and(|cut| cut.abs_diff(start) < CUT_BYTES);
        let least = if is_near_cut { 1 } else { samples.len() / 2 + 1 };
        if holders[piece].count_ones() as usize >= least {
            is_shared[start..start + PIECE_BYTES].fill(true);
        }
    }
    if is_shared.iter().filter(|byte| **byte).count() < PASSAGE_BYTES_MIN {
        is_shared.fill(false);
    }
    is_shared
}
