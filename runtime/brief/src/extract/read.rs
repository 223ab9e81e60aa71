//! The built-in reader, which picks the excerpts that best answer a question, with the evidence for ranking them.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use anthill_contracts::job::document::Passage;
use anthill_text::word::comparison_key;

use super::evidence::{
    ClaimMatch, RankingEvidence, ReaderReport, TermCount, from_milli, term_weight, to_milli,
};
use super::excerpt::Excerpt;
use super::pieces::{MatchedText, PieceKind};
use super::question::ParsedQuestion;
use super::relevance::best_match;
use super::sentences;
use super::similarity::{SimilarityIndex, centrality, tf_idf_vectors};
use super::strategy::{RankCriterion, ReadingStrategy};
use super::words::Language;
use crate::answer::FindingsAnswer;

/// Maximum number of sentences that are compared with each other.
const COMPARED_MAX: usize = 400;
/// Number of candidate excerpts that are compared for each requested claim.
const CANDIDATES_PER_CLAIM: usize = 8;
/// Minimum weighted share of the question's terms that an excerpt must match, using its own document's term weights. It
/// is low, because the final ranking uses the weights of the whole corpus, which may give a higher share.
const COVERAGE_MIN: f64 = 0.2;
/// Weight of a sentence's centrality in its score under `RankCriterion::Blend`.
const CENTRALITY_SHARE: f64 = 0.1;
/// Minimum share of a heading's terms that must occur in the question for the `sections` strategy to search its
/// section.
const HEADING_SHARE_MIN: f64 = 0.5;
/// Amount of text from which the language is detected, in bytes.
const SAMPLE_BYTES: usize = 16 * 1024;

/// An excerpt that matches, with its score within the document.
#[derive(Clone)]
struct ScoredExcerpt {
    excerpt: Excerpt,
    matched: ClaimMatch,
    score: f64,
}

/// Returns the claims that answer the question, best first; none if nothing does.
pub(super) fn read_document(
    asked: &str,
    passages: &[Passage],
    claims_max: usize,
    strategy: ReadingStrategy,
) -> ReaderReport<FindingsAnswer> {
    let language = Language::detect(&language_sample(asked, passages));
    let question = ParsedQuestion::new(asked, language);
    let text = MatchedText::new(passages, &question, language);
    let claims_max = strategy.claims_max(claims_max);
    if question.parts.is_empty() {
        return ReaderReport {
            body: summarize(&text, strategy, claims_max),
            evidence: Some(RankingEvidence::default()),
        };
    }
    let mut evidence = term_statistics(&text, &question);
    let candidates = find_candidates(&text, &question, &evidence);
    let mut chosen = choose(candidates, &text, strategy, claims_max);
    apply_strategy(&mut chosen, &text, strategy, claims_max);
    let mut seen = HashSet::new();
    let mut claims = Vec::new();
    for candidate in chosen {
        let claim = candidate
            .excerpt
            .to_claim(&text, to_milli(candidate.score.min(1.0)));
        if seen.insert(comparison_key(&claim.text)) {
            claims.push(claim);
            evidence.matches.push(candidate.matched);
        }
    }
    ReaderReport {
        body: FindingsAnswer { claims },
        evidence: Some(evidence),
    }
}

/// Returns the question and the start of the text, for language detection.
fn language_sample(question: &str, passages: &[Passage]) -> String {
    let mut sample = format!("{question}\n");
    for passage in passages.iter().filter(|passage| !passage.structure.is_code) {
        sample.push_str(&passage.text);
        sample.push('\n');
        if sample.len() >= SAMPLE_BYTES {
            break;
        }
    }
    sample
}

fn term_statistics(text: &MatchedText<'_>, question: &ParsedQuestion) -> RankingEvidence {
    let passages: Vec<_> = text.passage_hits().collect();
    let count = |index: &usize| {
        let term = &question.terms[*index];
        let with = passages.iter().filter(|hits| hits.has(*index)).count();
        TermCount(term.text.clone(), to_milli(term.importance()), with)
    };
    RankingEvidence {
        passages: passages.len(),
        parts: question
            .parts
            .iter()
            .map(|part| part.terms.iter().map(count).collect())
            .collect(),
        matches: Vec::new(),
    }
}

/// Returns the matching excerpts, best first. Ties stay in text order.
fn find_candidates(
    text: &MatchedText<'_>,
    question: &ParsedQuestion,
    evidence: &RankingEvidence,
) -> Vec<ScoredExcerpt> {
    let weigh =
        |TermCount(_, importance, with): &TermCount| term_weight(*importance, *with, evidence.passages);
    let weights: Vec<Vec<f64>> = evidence
        .parts
        .iter()
        .map(|terms| terms.iter().map(weigh).collect())
        .collect();
    let candidate = |main: usize| {
        let excerpt = Excerpt::around(main, text);
        let matched = best_match(&excerpt, text, question, &weights)?;
        let score = matched.coverage(&weights[matched.part]) * from_milli(matched.form);
        (matched.coverage(&weights[matched.part]) >= COVERAGE_MIN).then_some(ScoredExcerpt {
            excerpt,
            matched,
            score,
        })
    };
    let mut candidates: Vec<ScoredExcerpt> = (0..text.pieces.len()).filter_map(candidate).collect();
    candidates.sort_by(|one, other| other.score.total_cmp(&one.score));
    candidates
}

/// Chooses the best excerpts that neither overlap nor repeat each other, alternating between the parts of the question.
fn choose(
    mut candidates: Vec<ScoredExcerpt>,
    text: &MatchedText<'_>,
    strategy: ReadingStrategy,
    wanted: usize,
) -> Vec<ScoredExcerpt> {
    let mut used = BTreeSet::new();
    candidates.retain(|candidate| {
        let is_new = candidate.excerpt.body().all(|piece| !used.contains(&piece));
        if is_new {
            used.extend(candidate.excerpt.body());
        }
        is_new
    });
    candidates = interleave_parts(candidates);
    candidates.truncate(wanted.saturating_mul(CANDIDATES_PER_CLAIM).min(COMPARED_MAX));
    if strategy.rank == RankCriterion::Blend {
        let mains: Vec<usize> = candidates
            .iter()
            .map(|candidate| candidate.excerpt.main)
            .collect();
        for (candidate, central) in
            candidates
                .iter_mut()
                .zip(rate_pieces(text, &mains, RankCriterion::Centrality))
        {
            candidate.score *= 1.0 - CENTRALITY_SHARE * (1.0 - central);
        }
        candidates.sort_by(|one, other| other.score.total_cmp(&one.score));
        candidates = interleave_parts(candidates);
    }
    let wordings: Vec<String> = candidates
        .iter()
        .map(|candidate| candidate.excerpt.claim_text(text))
        .collect();
    let distinct = SimilarityIndex::new(&wordings).distinct();
    distinct
        .into_iter()
        .take(wanted)
        .map(|index| candidates[index].clone())
        .collect()
}

/// Reorders sorted candidates so that every part of the question gets its best candidate before any part gets
/// its second.
fn interleave_parts(candidates: Vec<ScoredExcerpt>) -> Vec<ScoredExcerpt> {
    let mut turns: BTreeMap<usize, usize> = BTreeMap::new();
    let with_turn = |candidate: ScoredExcerpt| {
        let turn = turns.entry(candidate.matched.part).or_default();
        *turn += 1;
        (*turn, candidate)
    };
    let mut numbered: Vec<(usize, ScoredExcerpt)> = candidates.into_iter().map(with_turn).collect();
    numbered.sort_by_key(|(turn, _)| *turn);
    numbered.into_iter().map(|(_, candidate)| candidate).collect()
}

/// Moves the sentence that the strategy picks near the best match to the front.
///
/// The sentence inherits the best match's ranking evidence, because it may share no word with the question. Only the last
/// match is dropped to make room for it, so that trying a strategy on the wrong kind of document does not lose the answer.
fn apply_strategy(
    chosen: &mut Vec<ScoredExcerpt>,
    text: &MatchedText<'_>,
    strategy: ReadingStrategy,
    claims_max: usize,
) {
    let Some(best) = chosen.first().cloned() else {
        return;
    };
    let own_section = text.pieces[best.excerpt.main].section;
    let share = |section: &usize| text.sections[*section].heading_share;
    let titled = (0..text.sections.len()).rev().filter(|section| {
        strategy.sections && share(section) >= HEADING_SHARE_MIN && share(section) > share(&own_section)
    });
    let section = titled
        .max_by(|one, other| share(one).total_cmp(&share(other)))
        .unwrap_or(own_section);
    let in_section = |candidate: &ScoredExcerpt| text.pieces[candidate.excerpt.main].section == section;
    let mut sentences = standalone_scores(text);
    sentences.retain(|(index, _)| text.pieces[*index].section == section);
    let pick = if strategy.rank.looks_beyond_question() {
        sort_by_criterion(text, sentences, strategy.rank)
            .first()
            .map(|(index, _)| *index)
    } else {
        sentences
            .first()
            .map(|(index, _)| *index)
            .filter(|_| !chosen.iter().any(in_section))
    };
    let is_new = |pick: &usize| {
        !chosen
            .iter()
            .any(|candidate| candidate.excerpt.body().any(|piece| piece == *pick))
    };
    if let Some(pick) = pick.filter(is_new) {
        let mut candidate = best;
        candidate.excerpt = Excerpt::single(pick);
        candidate.matched.is_indirect = claims_max > 1;
        chosen.insert(0, candidate);
        chosen.truncate(claims_max);
    }
}

/// Answers a question without a subject, such as "summarize this", with the sentences that the strategy rates
/// best.
fn summarize(text: &MatchedText<'_>, strategy: ReadingStrategy, claims_max: usize) -> FindingsAnswer {
    let rated = sort_by_criterion(text, standalone_scores(text), strategy.rank);
    let claim = |(index, merit): &(usize, f64)| Excerpt::single(*index).to_claim(text, to_milli(*merit));
    let claims: Vec<_> = rated.iter().map(claim).collect();
    let texts: Vec<&str> = claims.iter().map(|claim| claim.text.as_str()).collect();
    let distinct = SimilarityIndex::new(&texts)
        .distinct()
        .into_iter()
        .take(claims_max);
    FindingsAnswer {
        claims: distinct.map(|index| claims[index].clone()).collect(),
    }
}

/// Returns the index and the standalone score of every sentence.
fn standalone_scores(text: &MatchedText<'_>) -> Vec<(usize, f64)> {
    let sentences = text
        .pieces
        .iter()
        .enumerate()
        .filter_map(|(index, piece)| match piece.kind {
            PieceKind::Sentence(shape) => Some((index, shape)),
            _ => None,
        });
    sentences.collect()
}

/// Keeps the first `COMPARED_MAX` sentences, multiplies each one's score by its rating under the criterion `rank`, and
/// sorts them best first.
fn sort_by_criterion(
    text: &MatchedText<'_>,
    mut sentences: Vec<(usize, f64)>,
    rank: RankCriterion,
) -> Vec<(usize, f64)> {
    sentences.truncate(COMPARED_MAX);
    let indexes: Vec<usize> = sentences.iter().map(|(index, _)| *index).collect();
    for ((_, shape), merit) in sentences.iter_mut().zip(rate_pieces(text, &indexes, rank)) {
        *shape *= merit;
    }
    sentences.sort_by(|one, other| other.1.total_cmp(&one.1));
    sentences
}

/// Rates pieces by the criterion `rank`, regardless of the question. The best piece gets 1.
fn rate_pieces(text: &MatchedText<'_>, pieces: &[usize], rank: RankCriterion) -> Vec<f64> {
    let terms: Vec<Vec<String>> = pieces
        .iter()
        .map(|index| text.pieces[*index].terms.clone())
        .collect();
    match rank {
        RankCriterion::Blend | RankCriterion::Overlap | RankCriterion::Centrality => {
            centrality(&tf_idf_vectors(&terms))
        }
        RankCriterion::Lead => (0..pieces.len())
            .map(|position| 1.0 / (1.0 + position as f64))
            .collect(),
        RankCriterion::Frequency => frequency_scores(&terms),
    }
}

/// Scores each text by how often its terms occur in all texts, on average. The highest score is 1.
fn frequency_scores(texts: &[Vec<String>]) -> Vec<f64> {
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    for term in texts.iter().flatten() {
        *counts.entry(term).or_insert(0) += 1;
    }
    let mean = |terms: &Vec<String>| {
        let sum: u32 = terms.iter().map(|term| counts[term.as_str()]).sum();
        f64::from(sum) / terms.len().max(1) as f64
    };
    let means: Vec<f64> = texts.iter().map(mean).collect();
    let top = means.iter().copied().fold(f64::MIN_POSITIVE, f64::max);
    means.into_iter().map(|mean| mean / top).collect()
}

/// Returns the most central sentences of a text, in their original order.
pub(super) fn most_central_sentences(text: &str, wanted: usize) -> Vec<String> {
    let language = Language::detect(text);
    let mut sentences: Vec<&str> = sentences::split(text)
        .into_iter()
        .map(|(_, sentence)| sentence)
        .filter(|sentence| sentences::standalone_score(sentence, language).is_some())
        .collect();
    sentences.truncate(COMPARED_MAX);
    let terms: Vec<Vec<String>> = sentences
        .iter()
        .map(|sentence| language.terms(sentence))
        .collect();
    let central = centrality(&tf_idf_vectors(&terms));
    let mut order: Vec<usize> = (0..sentences.len()).collect();
    order.sort_by(|a, b| central[*b].total_cmp(&central[*a]));
    order.truncate(wanted);
    order.sort_unstable();
    order
        .into_iter()
        .map(|index| sentences[index].to_owned())
        .collect()
}

#[cfg(test)]
mod tests;
