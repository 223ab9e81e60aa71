//! Inverted lists with BM25 over them (Robertson and Walker 1994), kept up to date signal by signal.
//!
//! Our own and not the crate `bm25`, which the tools use for the inputs of one job: its embedder fixes the average length
//! when it is built and stores the weights that follow from it, its scorer visits every document for a query, and it
//! counts a term's documents anew each time. Here a posting holds only place and count; lengths and frequencies enter at
//! the query, so inserting and removing touch nothing but the signal's own lists.

use std::collections::HashMap;

/// Most signals of an index: a place has 24 bits of a posting.
const SLOTS_MAX: usize = 1 << 24;

/// Most times that a term counts in one text: the other 8 bits.
const COUNT_MAX: u32 = 255;

/// See [`full`]; texts repeat their terms, so once is not all that can be expected.
const FULL: f32 = 4.0;

/// The place after the first `taken` ones; `None` where no posting could name it.
pub(super) fn place_after(taken: usize) -> Option<u32> {
    u32::try_from(taken).ok().filter(|_| taken < SLOTS_MAX)
}

/// The constants of BM25.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Saturation {
    /// How soon a term's repetitions stop to count.
    pub(super) k1: f32,
    /// How much a long text is discounted.
    pub(super) b: f32,
}

/// A term of a query and its weight there.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct QueryTerm {
    pub(super) term: u32,
    pub(super) weight: f32,
}

/// A term of a query that some text holds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Found<'a> {
    /// As in [`Postings::lists`].
    list: &'a [u32],
    /// The number of texts in the list that exist for the query.
    frequency: usize,
    /// How much it says that a text holds it, by its weight in the query.
    gain: f32,
}

/// Which texts hold a term, and how often.
#[derive(Debug, Clone)]
pub(super) struct Postings {
    saturation: Saturation,
    /// By term: place in the upper 24 bits, count in the lower 8; ordered by scope, then place, so that a query visits
    /// only the postings of its scopes.
    lists: HashMap<u32, Vec<u32>>,
    /// By place: number of terms.
    lengths: Vec<u32>,
    /// By place: number of the text's scope.
    scopes: Vec<u32>,
    texts: usize,
    length_sum: u64,
}

impl Postings {
    pub(super) fn new(saturation: Saturation) -> Self {
        Self {
            saturation,
            lists: HashMap::new(),
            lengths: Vec::new(),
            scopes: Vec::new(),
            texts: 0,
            length_sum: 0,
        }
    }

    /// Other constants from now on.
    pub(super) const fn saturate(&mut self, saturation: Saturation) {
        self.saturation = saturation;
    }

    /// Puts a text in at a free place; its length need not be the number of its terms.
    pub(super) fn insert(&mut self, (scope, slot): (u32, u32), length: usize, mut terms: Vec<u32>) {
        let place = slot as usize;
        if self.lengths.len() <= place {
            self.lengths.resize(place + 1, 0);
            self.scopes.resize(place + 1, 0);
        }
        self.scopes[place] = scope;
        let is_before = |held: &u32| (self.scopes[(held >> 8) as usize], held >> 8) < (scope, slot);
        let length = u32::try_from(length).unwrap_or(u32::MAX);
        self.lengths[place] = length;
        self.length_sum += u64::from(length);
        self.texts += 1;
        terms.sort_unstable();
        for run in terms.chunk_by(|a, b| a == b) {
            let count = u32::try_from(run.len()).unwrap_or(u32::MAX).min(COUNT_MAX);
            let list = self.lists.entry(run[0]).or_default();
            let posting = (slot << 8) | count;
            if list.last().is_none_or(is_before) {
                list.push(posting);
            } else {
                list.insert(list.partition_point(is_before), posting);
            }
        }
    }

    /// Takes a text out; the terms are those that it was put in with.
    pub(super) fn remove(&mut self, slot: u32, mut terms: Vec<u32>) {
        let length = std::mem::take(&mut self.lengths[slot as usize]);
        self.length_sum -= u64::from(length);
        self.texts -= 1;
        terms.sort_unstable();
        terms.dedup();
        let key = |slot: u32| (self.scopes[slot as usize], slot);
        for term in terms {
            let Some(list) = self.lists.get_mut(&term) else {
                continue;
            };
            let at = list.partition_point(|held| key(held >> 8) < key(slot));
            if list.get(at).is_some_and(|held| held >> 8 == slot) {
                list.remove(at);
            }
            if list.is_empty() {
                self.lists.remove(&term);
            }
        }
    }

    /// Returns the lists without the texts whose places are marked in `absent`.
    pub(super) fn without<'a>(&'a self, absent: &'a [bool]) -> Corpus<'a> {
        let (mut texts, mut length_sum) = (self.texts, self.length_sum);
        for (length, _) in self
            .lengths
            .iter()
            .zip(absent)
            .filter(|(_, is_absent)| **is_absent)
        {
            texts -= 1;
            length_sum -= u64::from(*length);
        }
        Corpus {
            postings: self,
            absent,
            texts,
            length_sum,
        }
    }
}

/// The texts that exist for one query.
pub(super) struct Corpus<'a> {
    postings: &'a Postings,
    absent: &'a [bool],
    texts: usize,
    length_sum: u64,
}

impl<'a> Corpus<'a> {
    /// In how many texts a term stands.
    pub(super) fn frequency(&self, term: u32) -> usize {
        self.postings.lists.get(&term).map_or(0, |list| self.count(list))
    }

    fn count(&self, list: &[u32]) -> usize {
        if self.absent.is_empty() {
            return list.len();
        }
        list.iter()
            .filter(|posting| !self.absent[(**posting >> 8) as usize])
            .count()
    }

    /// How much it says that a text holds a term; never negative.
    pub(super) fn idf(&self, term: u32) -> f32 {
        self.idf_of(self.frequency(term))
    }

    fn idf_of(&self, frequency: usize) -> f32 {
        let (all, held) = (self.texts as f32, frequency as f32);
        (1.0 + (all - held + 0.5) / (held + 0.5)).ln()
    }

    /// The terms that some text holds, the rarest first, as many as keep the number of postings to visit within a bound;
    /// the rarest term is always among them.
    pub(super) fn rarest(&self, terms: Vec<QueryTerm>, visits_max: usize) -> Vec<Found<'a>> {
        let mut known: Vec<(u32, Found<'a>)> = Vec::with_capacity(terms.len());
        for QueryTerm { term, weight } in terms {
            let list = self.postings.lists.get(&term).map_or(&[][..], Vec::as_slice);
            let frequency = self.count(list);
            if frequency > 0 {
                let gain = weight * self.idf_of(frequency);
                known.push((
                    term,
                    Found {
                        list,
                        frequency,
                        gain,
                    },
                ));
            }
        }
        known.sort_unstable_by_key(|(term, found)| (found.frequency, *term));
        let mut visits = 0;
        let within = known.iter().take_while(|(_, found)| {
            visits += found.frequency;
            visits <= visits_max
        });
        let count = within.count().max(1);
        known.into_iter().take(count).map(|(_, found)| found).collect()
    }

    /// Returns, by place, BM25 of the texts in these scopes; 0 for all others.
    pub(super) fn scores(&self, terms: &[Found<'_>], lineage: &[u32]) -> Vec<f32> {
        let lengths = &self.postings.lengths;
        let mut totals = vec![0.0_f32; lengths.len()];
        let Saturation { k1, b } = self.postings.saturation;
        let average = (self.length_sum as f32 / self.texts.max(1) as f32).max(1.0);
        let scope_of = |posting: &u32| self.postings.scopes[(posting >> 8) as usize];
        for scope in lineage {
            for Found { list, gain, .. } in terms {
                let gain = gain * (k1 + 1.0);
                let first = list.partition_point(|posting| scope_of(posting) < *scope);
                for posting in list[first..]
                    .iter()
                    .take_while(|posting| scope_of(posting) == *scope)
                {
                    let place = (posting >> 8) as usize;
                    let count = (posting & COUNT_MAX) as f32;
                    let norm = k1 * (1.0 - b + b * lengths[place] as f32 / average);
                    totals[place] += gain * count / (count + norm);
                }
            }
        }
        totals
    }
}

#[cfg(test)]
impl Found<'_> {
    /// How many postings its scoring visits.
    pub(super) const fn visits(&self) -> usize {
        self.list.len()
    }
}

#[cfg(test)]
impl Postings {
    /// Terms, postings, texts and words that are held.
    pub(super) fn held(&self) -> (usize, usize, usize, u64) {
        let postings = self.lists.values().map(Vec::len).sum();
        (self.lists.len(), postings, self.texts, self.length_sum)
    }
}

/// What a text is measured by that these terms are to be found in: [`FULL`] times what one of average length scores that
/// holds each of them once.
pub(super) fn full(terms: &[Found<'_>]) -> f32 {
    terms.iter().map(|found| found.gain).sum::<f32>() * FULL
}

/// The terms of a query with their weights: the first counts whole, repetitions ever less.
pub(super) fn query_terms(mut terms: Vec<u32>, weight: f32) -> Vec<QueryTerm> {
    terms.sort_unstable();
    terms
        .chunk_by(|a, b| a == b)
        .map(|run| QueryTerm {
            term: run[0],
            weight: weight * (1.0 + (run.len() as f32).ln()),
        })
        .collect()
}

#[cfg(test)]
mod tests;
