//! Text similarity: duplicate detection, and the centrality of each text among the others.

use std::collections::{BTreeMap, BTreeSet};

use anthill_text::word::comparison_key;

use super::words::{Language, Vocabulary};

/// Similarities below this are noise and create no edge in the graph.
const EDGE_SIMILARITY_MIN: f64 = 0.08;
const DAMPING: f64 = 0.85;
/// Maximum number of power iterations.
const ITERATIONS_MAX: usize = 40;
const CONVERGENCE_THRESHOLD: f64 = 1e-6;
/// Minimum cosine at which two texts are duplicates, unless their names or numbers differ.
const DUPLICATE_COSINE_MIN: f64 = 0.72;
/// Number of texts from which their language is detected.
const SAMPLE_TEXTS: usize = 100;

/// A text as a unit vector of term weights, sorted by term.
pub(super) type TermVector = Vec<(u32, f64)>;

/// Claims, prepared for comparison.
pub(super) struct SimilarityIndex {
    vectors: Vec<TermVector>,
    /// The names and numbers of each text.
    specifics: Vec<BTreeSet<String>>,
    normalized: Vec<String>,
}

impl SimilarityIndex {
    pub(super) fn new(texts: &[impl AsRef<str>]) -> Self {
        let texts: Vec<&str> = texts.iter().map(AsRef::as_ref).collect();
        let language = Language::detect(&texts[..texts.len().min(SAMPLE_TEXTS)].join("\n"));
        let terms: Vec<Vec<String>> = texts.iter().map(|text| language.terms(text)).collect();
        Self {
            vectors: tf_idf_vectors(&terms),
            specifics: texts
                .iter()
                .map(|text| names_and_numbers(text, language))
                .collect(),
            normalized: texts.iter().map(|text| comparison_key(text)).collect(),
        }
    }

    pub(super) fn are_duplicates(&self, one: usize, other: usize) -> bool {
        self.normalized[one] == self.normalized[other]
            || (self.specifics[one] == self.specifics[other]
                && cosine(&self.vectors[one], &self.vectors[other]) >= DUPLICATE_COSINE_MIN)
    }

    /// Returns the indexes of the texts that duplicate no earlier text. Takes quadratic time, so the caller
    /// must limit the number of texts.
    pub(super) fn distinct(&self) -> Vec<usize> {
        let mut distinct: Vec<usize> = Vec::new();
        for index in 0..self.vectors.len() {
            if !distinct
                .iter()
                .any(|earlier| self.are_duplicates(*earlier, index))
            {
                distinct.push(index);
            }
        }
        distinct
    }
}

/// Returns a text's numbers and capitalized words, except for a capitalized first word.
fn names_and_numbers(text: &str, language: &Language) -> BTreeSet<String> {
    let words = text.split(|letter: char| !letter.is_alphanumeric()).enumerate();
    let specific = words.filter(|(index, word)| {
        word.contains(char::is_numeric) || (*index > 0 && word.starts_with(char::is_uppercase))
    });
    specific
        .map(|(_, word)| word.to_lowercase())
        .filter(|word| !language.is_stop_word(word))
        .collect()
}

pub(super) fn tf_idf_vectors(texts: &[Vec<String>]) -> Vec<TermVector> {
    let mut vocabulary = Vocabulary::default();
    let bags: Vec<BTreeMap<u32, u32>> = texts.iter().map(|terms| vocabulary.count_terms(terms)).collect();
    let mut holders: BTreeMap<u32, u32> = BTreeMap::new();
    for bag in &bags {
        for term in bag.keys() {
            *holders.entry(*term).or_insert(0) += 1;
        }
    }
    let count = texts.len() as f64;
    bags.iter()
        .map(|bag| {
            let weighted = bag.iter().map(|(term, times)| {
                let rarity = (1.0 + count / f64::from(holders[term])).ln();
                (*term, (1.0 + f64::from(*times).ln()) * rarity)
            });
            normalize(weighted.collect())
        })
        .collect()
}

fn normalize(mut vector: TermVector) -> TermVector {
    let length = vector
        .iter()
        .map(|(_, weight)| weight * weight)
        .sum::<f64>()
        .sqrt();
    if length > 0.0 {
        for (_, weight) in &mut vector {
            *weight /= length;
        }
    }
    vector
}

/// Returns the cosine similarity, from 0 to 1.
pub(super) fn cosine(a: &TermVector, b: &TermVector) -> f64 {
    let mut i = 0;
    let mut j = 0;
    let mut sum = 0.0;
    while i < a.len() && j < b.len() {
        match a[i].0.cmp(&b[j].0) {
            std::cmp::Ordering::Less => i += 1,
            std::cmp::Ordering::Greater => j += 1,
            std::cmp::Ordering::Equal => {
                sum += a[i].1 * b[j].1;
                i += 1;
                j += 1;
            }
        }
    }
    sum
}

/// Returns the centrality of each text, scaled so that the highest is 1. Takes quadratic time, so the caller
/// must limit the number of texts.
pub(super) fn centrality(vectors: &[TermVector]) -> Vec<f64> {
    let count = vectors.len();
    if count == 0 {
        return Vec::new();
    }
    let links = similarity_graph(vectors);
    let totals: Vec<f64> = links
        .iter()
        .map(|row| row.iter().map(|(_, weight)| weight).sum())
        .collect();
    let ranks = converge(vec![1.0 / count as f64; count], |ranks| {
        let mut next = vec![(1.0 - DAMPING) / count as f64; count];
        for (from, row) in links.iter().enumerate() {
            for (to, weight) in row {
                next[*to] += DAMPING * ranks[from] * weight / totals[from];
            }
        }
        next
    });
    let top = ranks.iter().copied().fold(f64::MIN_POSITIVE, f64::max);
    ranks.into_iter().map(|rank| rank / top).collect()
}

/// Power iteration: applies the step function `hand_on` until the ranks converge or `ITERATIONS_MAX` is reached.
fn converge(mut ranks: Vec<f64>, hand_on: impl Fn(&[f64]) -> Vec<f64>) -> Vec<f64> {
    for _ in 0..ITERATIONS_MAX {
        let next = hand_on(&ranks);
        let change: f64 = ranks.iter().zip(&next).map(|(old, new)| (old - new).abs()).sum();
        ranks = next;
        if change < CONVERGENCE_THRESHOLD {
            break;
        }
    }
    ranks
}

fn similarity_graph(vectors: &[TermVector]) -> Vec<Vec<(usize, f64)>> {
    let mut links = vec![Vec::new(); vectors.len()];
    for (i, a) in vectors.iter().enumerate() {
        for (j, b) in vectors.iter().enumerate().skip(i + 1) {
            let likeness = cosine(a, b);
            if likeness >= EDGE_SIMILARITY_MIN {
                links[i].push((j, likeness));
                links[j].push((i, likeness));
            }
        }
    }
    links
}

#[cfg(test)]
mod tests;
