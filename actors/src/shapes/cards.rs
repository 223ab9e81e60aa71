//! Finds the roles whose capability cards meet a plan node's needs.
//!
//! Without an embedding model, similarity is the fraction of the needs' words that a card contains, with rare words weighted higher. All cards are
//! scanned, but a Bloom filter avoids most lookups and only the best cards are sorted.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use anthill_bundle::roles::Roles;
use anthill_contracts::job::bundle::{RoleRunner, RoleSpec};
use anthill_contracts::job::choice::SubmissionChoice;
use anthill_contracts::job::shape::{Card, Needs};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::policy::Rules;
use anthill_text::word::Language;
use futures::future::BoxFuture;

/// Maximum number of roles on a shortlist, and also of rejected roles that are reported.
pub const SHORTLIST_MAX: usize = 8;

/// A role is shortlisted only if its similarity score is at least this fraction of the best score.
const SIMILARITY_RATIO_MIN: f64 = 0.8;

/// The lowest similarity, by words or by meaning, at which a role is considered.
pub const SIMILARITY_MIN: f64 = 0.15;

/// The most that shared words add to a similarity by meaning.
const WORDS_WEIGHT: f64 = 0.1;

/// Ranks the roles for a delegation that names its needs.
pub trait RoleRouter: Send + Sync {
    /// Ranks the delegates of `delegator`. An error is a message for the agent.
    fn route<'a>(
        &'a self,
        spec: &'a JobSpec,
        roles: &'a Roles,
        rules: &'a dyn Rules,
        delegator: &'a str,
        needs: &'a str,
    ) -> BoxFuture<'a, Result<SubmissionChoice, String>>;
}

/// The size of a card's Bloom filter in 64-bit words. With 25 terms, the false positive rate is 5%.
const FILTER_WORDS: usize = 8;

/// A role and its capability card.
#[derive(Debug, Clone)]
pub struct RoleCard {
    pub name: String,
    pub role: Arc<RoleSpec>,
    pub card: Card,
    /// The `NAME@VERSION` under which the role's outcomes are measured.
    pub label: String,
    /// The sorted hashes of the card's words.
    terms: Vec<u64>,
    /// A Bloom filter of the terms.
    filter: [u64; FILTER_WORDS],
}

impl RoleCard {
    /// Returns the card of a role in a bundle of this version.
    pub fn new(name: &str, role: &Arc<RoleSpec>, bundle_version: &str) -> Self {
        let card = role.card.clone().unwrap_or_default();
        let of_worker = match &role.run {
            RoleRunner::Worker(worker) => worker.version.as_deref(),
            _ => None,
        };
        let label = match card.version.as_deref().or(of_worker).unwrap_or(bundle_version) {
            "" => name.to_owned(),
            version => format!("{name}@{version}"),
        };
        let terms = hash_terms(&format!("{name} {} {}", role.description, card.tags.join(" ")));
        let mut filter = [0; FILTER_WORDS];
        for (word, bit) in terms.iter().copied().map(filter_position) {
            filter[word] |= bit;
        }
        Self {
            name: name.to_owned(),
            role: Arc::clone(role),
            card,
            label,
            terms,
            filter,
        }
    }

    /// Returns the text that an embedding model compares.
    pub fn text(&self) -> String {
        let name = self.name.replace(['-', '_'], " ");
        let parts = [name, self.role.description.clone(), self.card.tags.join(", ")];
        let mut parts = parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>();
        parts.dedup_by(|one, other| one.eq_ignore_ascii_case(other));
        parts.join(". ")
    }

    fn has_term(&self, term: u64) -> bool {
        let (word, bit) = filter_position(term);
        self.filter[word] & bit != 0 && self.terms.binary_search(&term).is_ok()
    }

    /// Returns the reason why the card does not meet `needs`, if any.
    pub fn unmet_need(&self, needs: &Needs) -> Option<String> {
        let has_tag = |tag: &String| self.card.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
        if self.card.sensitivity < needs.sensitivity {
            return Some("policy: its card does not allow data this sensitive".to_owned());
        }
        if let Some(tag) = needs.tags.iter().find(|tag| !has_tag(tag)) {
            return Some(format!("tags: it lacks `{tag}`"));
        }
        let output = needs
            .output
            .as_ref()
            .filter(|output| **output != self.role.output)?;
        Some(format!(
            "output: it produces `{}`, not `{output}`",
            self.role.output
        ))
    }
}

/// The roles that remain to be compared, and the most similar rejected ones.
#[derive(Debug, Default)]
pub struct Shortlist<'a> {
    /// The roles that pass all filters, most similar first.
    pub admitted: Vec<&'a RoleCard>,
    /// The rejected roles, each with the reason.
    pub rejected: Vec<(&'a RoleCard, String)>,
}

/// Returns the most similar roles that pass all filters. `gate` returns the reason why a role may not take
/// the work. It is called in order of similarity, until the lists of admitted and rejected roles are
/// complete. `by_meaning` has each card's similarity if there is an embedding model.
pub fn shortlist<'a>(
    cards: &'a [RoleCard],
    by_meaning: Option<Vec<f64>>,
    needs: &Needs,
    gate: impl Fn(&RoleCard) -> Option<String>,
) -> Shortlist<'a> {
    // Non-negative floats have the same order as their bit patterns.
    let similarities = match by_meaning {
        Some(by_meaning) => with_shared_words(cards, by_meaning, &needs.about),
        None => similarities(cards.iter(), &needs.about),
    };
    let bits = similarities
        .into_iter()
        .map(|similarity| if similarity > 0.0 { similarity.to_bits() } else { 0 });
    let mut ranked: BinaryHeap<_> = bits.zip((0..).map(Reverse)).collect();
    let has_other_needs = !needs.tags.is_empty() || !needs.tools.is_empty();
    let mut list = Shortlist::default();
    let mut best = None;
    while let Some((bits, Reverse(place))) = ranked.pop() {
        let similarity = f64::from_bits(bits);
        let card: &RoleCard = &cards[place];
        let is_out = list.admitted.len() == SHORTLIST_MAX
            || best.is_some_and(|best| similarity < best * SIMILARITY_RATIO_MIN)
            || similarity < SIMILARITY_MIN && !has_other_needs;
        if is_out && list.rejected.len() == SHORTLIST_MAX {
            break;
        }
        let dissimilar = || is_out.then(|| format!("similarity: {similarity:.2}"));
        match card.unmet_need(needs).or_else(|| gate(card)).or_else(dissimilar) {
            Some(reason) if list.rejected.len() < SHORTLIST_MAX => list.rejected.push((card, reason)),
            Some(_) => {}
            None => {
                best.get_or_insert(similarity);
                list.admitted.push(card);
            }
        }
    }
    list
}

/// Lets shared words decide between the cards that are closest in meaning.
fn with_shared_words(cards: &[RoleCard], mut by_meaning: Vec<f64>, about: &str) -> Vec<f64> {
    let lowest = by_meaning.iter().copied().fold(0.0, f64::max) - WORDS_WEIGHT;
    let close: Vec<usize> = (0..by_meaning.len())
        .filter(|index| by_meaning[*index] >= lowest)
        .collect();
    let by_words = similarities(close.iter().map(|index| &cards[*index]), about);
    for (index, similarity) in close.into_iter().zip(by_words) {
        by_meaning[index] += WORDS_WEIGHT * similarity;
    }
    by_meaning
}

fn similarities<'a>(cards: impl Iterator<Item = &'a RoleCard>, about: &str) -> Vec<f64> {
    let mut wanted = hash_terms(about);
    wanted.truncate(u64::BITS as usize);
    let matches = |card: &RoleCard| {
        let found = wanted.iter().map(|term| u64::from(card.has_term(*term)));
        found
            .enumerate()
            .fold(0, |mask, (bit, is_found)| mask | is_found << bit)
    };
    let masks: Vec<u64> = cards.map(matches).collect();
    let weight = |bit: usize| {
        let holders = masks.iter().filter(|mask| *mask >> bit & 1 == 1).count();
        (1.0 + masks.len() as f64 / holders.max(1) as f64).ln()
    };
    let weights: Vec<f64> = (0..wanted.len()).map(weight).collect();
    let total: f64 = weights.iter().sum();
    let share = |mask: u64| {
        let found = weights.iter().enumerate().filter(|(bit, _)| mask >> bit & 1 == 1);
        if wanted.is_empty() {
            1.0
        } else {
            // One shared word of many is often chance.
            let factor = if mask.is_power_of_two() && wanted.len() > 2 {
                0.4
            } else {
                1.0
            };
            factor * found.fold(0.0, |sum, (_, weight)| sum + weight) / total
        }
    };
    masks.into_iter().map(share).collect()
}

const fn filter_position(term: u64) -> (usize, u64) {
    ((term >> 32) as usize % FILTER_WORDS, 1 << (term % 64))
}

fn hash_terms(text: &str) -> Vec<u64> {
    let hash = |term: String| {
        let mut hasher = DefaultHasher::new();
        term.hash(&mut hasher);
        hasher.finish()
    };
    let mut terms: Vec<u64> = Language::english().terms(text).into_iter().map(hash).collect();
    terms.sort_unstable();
    terms.dedup();
    terms
}

#[cfg(test)]
mod tests;
