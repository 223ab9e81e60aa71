//! Locates the quotations in a `reader` agent's response, and merges the findings of all readers into one ranked list.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::document::{Encoding, Passage, SourceRange};
use anthill_contracts::ports::sources::{InputSources, QUOTE_RANGE_BYTES_MAX, SourceError};
use anthill_text::overlap::overlap;
use anthill_text::word::comparison_key;
use anthill_text::{encoding, name};

use super::one_line;
use crate::answer::{ClaimAnswer, FindingsAnswer, QuoteAnswer};
use crate::brief::{Brief, Finding, Findings, Quote};
use crate::limits::BriefLimits;

/// Maximum number of quotations looked up per response. Each costs a search through its document.
const QUOTES_MAX: usize = 256;

/// Maximum size of a quotation's source range.
pub(crate) const QUOTE_BYTES_MAX: u64 = QUOTE_RANGE_BYTES_MAX;

/// Maximum number of findings given to the `writer` role.
const SELECTED_MAX: usize = 4096;

/// Locates every quotation of a response in its document. A quotation that is not found has no range.
///
/// `default_path` is the document for quotations that name none. `passages` is the text that was read, and supplies the
/// findings' headings. If it is empty, the findings have no headings.
pub fn locate_findings(
    answer: FindingsAnswer,
    default_path: Option<&str>,
    passages: &[Passage],
    sources: &dyn InputSources,
) -> Result<Findings, SourceError> {
    let mut claims = Vec::with_capacity(answer.claims.len());
    let mut looked_up = 0;
    for claim in answer.claims {
        let mut quotes = Vec::with_capacity(claim.quotes.len());
        for quote in &claim.quotes {
            looked_up += 1;
            quotes.push(if looked_up > QUOTES_MAX {
                unlocated_quote(path_or_default(quote, default_path), quote)
            } else if let Some(whole) = locate_whole_passage(quote, passages, sources) {
                whole
            } else {
                locate_quote(quote, default_path, sources)?
            });
        }
        claims.push(build_finding(&claim, quotes, passages));
    }
    Ok(Findings { claims })
}

fn build_finding(claim: &ClaimAnswer, quotes: Vec<Quote>, passages: &[Passage]) -> Finding {
    Finding {
        text: one_line(&claim.text),
        heading: quotes.iter().find_map(|quote| find_heading(quote, passages)),
        relevance_milli: claim.relevance_milli.min(1000),
        quotes,
    }
}

fn find_heading(quote: &Quote, passages: &[Passage]) -> Option<String> {
    let place = quote.place?;
    let passage = passages
        .iter()
        .find(|passage| passage.path == quote.path && (passage.start..passage.end).contains(&place.start))?;
    passage.heading.clone()
}

fn path_or_default<'a>(quote: &'a QuoteAnswer, default_path: Option<&'a str>) -> &'a str {
    if quote.path.trim().is_empty() {
        default_path.unwrap_or_default()
    } else {
        &quote.path
    }
}

/// Resolves the path that a response gives for a document. If the task has a single document (`default_path`), a path
/// that matches no input is taken to mean that document, because small models often copy nearby text as the path.
fn resolve_path(
    path: &str,
    default_path: Option<&str>,
    sources: &dyn InputSources,
) -> Result<String, SourceError> {
    let Some(default) = default_path else {
        return sources.resolve(path);
    };
    if name::resolve(&[default], path).is_some() {
        return Ok(default.to_owned());
    }
    let resolved = sources.resolve(path)?;
    match sources.bytes(&resolved, 0, 1) {
        // If the job selects its inputs by file name, most invented paths are reported as `Outside` rather
        // than `Missing`.
        Err(SourceError::Missing { .. } | SourceError::Outside { .. } | SourceError::Unreadable { .. }) => {
            Ok(default.to_owned())
        }
        _ => Ok(resolved),
    }
}

fn unlocated_quote(path: &str, quote: &QuoteAnswer) -> Quote {
    Quote {
        path: path.to_owned(),
        quote: quote.quote.trim().to_owned(),
        place: None,
    }
}

fn locate_quote(
    quote: &QuoteAnswer,
    default_path: Option<&str>,
    sources: &dyn InputSources,
) -> Result<Quote, SourceError> {
    let path = path_or_default(quote, default_path);
    let words = quote.quote.trim();
    if path.is_empty() {
        return Ok(unlocated_quote(path, quote));
    }
    let path = resolve_path(path, default_path, sources)?;
    let path = path.as_str();
    if words.is_empty() || words.len() as u64 > QUOTE_BYTES_MAX {
        return Ok(unlocated_quote(path, quote));
    }
    if let Some(found) = locate_at_hint(quote, path, sources) {
        return Ok(found);
    }
    match sources.locate(path, words) {
        Ok(Some(located)) => Ok(Quote {
            path: path.to_owned(),
            quote: located.quote,
            place: Some(located.place),
        }),
        // A quotation from an invented document counts as not found. `Unreadable` is included because an
        // invented path may name a folder or be too long. Whether a real document is still readable is
        // checked separately.
        Ok(None)
        | Err(SourceError::Missing { .. } | SourceError::Outside { .. } | SourceError::Unreadable { .. }) => {
            Ok(unlocated_quote(path, quote))
        }
        Err(error) => Err(error),
    }
}

/// If a quotation equals a whole passage, uses that passage's byte range, which saves a search through a long
/// page.
///
/// Only ASCII is accepted, because the document's encoding is not known here.
fn locate_whole_passage(
    quote: &QuoteAnswer,
    passages: &[Passage],
    sources: &dyn InputSources,
) -> Option<Quote> {
    let start = quote.start?;
    let end = quote.end?;
    let passage = passages.iter().find(|passage| {
        (passage.start, passage.end) == (start, end)
            && passage.path == quote.path
            && passage.text == quote.quote
    })?;
    let length = end
        .checked_sub(start)
        .filter(|length| (1..=QUOTE_BYTES_MAX).contains(length))?;
    let text = String::from_utf8(sources.bytes(&passage.path, start, length).ok()?).ok()?;
    (text.len() as u64 == length && text.is_ascii() && !text.contains(['\0', '\u{1b}'])).then(|| Quote {
        path: passage.path.clone(),
        quote: text,
        place: Some(SourceRange { start, end }),
    })
}

/// Looks for a quotation at the byte range that the response gives, which is much cheaper than searching a long
/// document. Returns `None` if the text at that range differs in anything but whitespace.
fn locate_at_hint(quote: &QuoteAnswer, path: &str, sources: &dyn InputSources) -> Option<Quote> {
    let start = quote.start?;
    let end = quote.end?;
    let length = end
        .checked_sub(start)
        .filter(|length| (1..=QUOTE_BYTES_MAX).contains(length))?;
    let bytes = sources.bytes(path, start, length).ok()?;
    if bytes.len() as u64 != length {
        return None;
    }
    let wanted = one_line(&quote.quote);
    let texts = Encoding::ALL
        .iter()
        .filter_map(|encoding| encoding::decode(&bytes, *encoding));
    let text = texts.into_iter().find(|text| one_line(text) == wanted)?;
    Some(Quote {
        path: path.to_owned(),
        quote: text,
        place: Some(SourceRange { start, end }),
    })
}

/// Merges the findings of all readers into the numbered list for the writer, most relevant first. Duplicate claims are
/// merged, and each document is limited to its share of claims. A finding counts for the document that it quotes first.
///
/// Findings without a located quotation are dropped. Ties are broken by the words shared with the question, then by
/// rank within the document, so that every document contributes once before any contributes twice.
pub fn select_findings(question: &str, findings: Vec<Findings>, output: &BriefLimits) -> Vec<Finding> {
    let mut ranked = merge_duplicates(findings);
    ranked.sort_by_cached_key(|(rank, finding)| {
        let overlap = overlap(question, &finding.text);
        let first = finding
            .quotes
            .first()
            .map(|quote| (quote.path.clone(), quote.place));
        (Reverse(finding.relevance_milli), Reverse(overlap), *rank, first)
    });
    let mut shares: BTreeMap<String, u32> = BTreeMap::new();
    let mut selected = Vec::new();
    for (_, finding) in ranked {
        let Some(first) = finding.quotes.first() else {
            continue;
        };
        let share = shares.entry(first.path.clone()).or_default();
        if *share >= output.claims_per_document_max {
            continue;
        }
        *share += 1;
        selected.push(finding);
        if selected.len() == SELECTED_MAX {
            break;
        }
    }
    selected
}

/// Merges findings with the same text. Returns each with the lowest index that it has in any report.
fn merge_duplicates(findings: Vec<Findings>) -> Vec<(usize, Finding)> {
    let mut merged: Vec<(usize, Finding)> = Vec::new();
    let mut known: BTreeMap<String, usize> = BTreeMap::new();
    let mut absorbed = BTreeSet::new();
    for claims in findings.into_iter().map(|findings| findings.claims) {
        for (rank, mut finding) in claims.into_iter().enumerate() {
            finding.quotes.retain(|quote| quote.place.is_some());
            if finding.quotes.is_empty() {
                continue;
            }
            let index = *known.entry(comparison_key(&finding.text)).or_insert(merged.len());
            finding
                .quotes
                .retain(|quote| absorbed.insert((index, quote.path.clone(), quote.place)));
            if let Some((best, kept)) = merged.get_mut(index) {
                *best = rank.min(*best);
                kept.relevance_milli = kept.relevance_milli.max(finding.relevance_milli);
                kept.quotes.append(&mut finding.quotes);
            } else {
                merged.push((rank, finding));
            }
        }
    }
    merged
}

/// Returns the paths of the documents that a response names.
pub fn named_paths(answer: &FindingsAnswer) -> BTreeSet<String> {
    let quotes = answer.claims.iter().flat_map(|claim| &claim.quotes);
    quotes
        .map(|quote| path_or_default(quote, None).to_owned())
        .collect()
}

/// Removes the quotations that come from the documents in `paths`, and any claim that is left without a quotation.
pub fn without_quotes_from(mut answer: FindingsAnswer, paths: &BTreeSet<String>) -> FindingsAnswer {
    answer.claims.retain_mut(|claim| {
        let had_quotes = !claim.quotes.is_empty();
        claim
            .quotes
            .retain(|quote| !paths.contains(path_or_default(quote, None)));
        !had_quotes || !claim.quotes.is_empty()
    });
    answer
}

/// Removes the quotations that come from quarantined documents, and any claim that is left without a quotation.
pub fn drop_quarantined(findings: &mut Findings, coverage: &Coverage) {
    let is_aside = |quote: &Quote| coverage.set_aside.contains(&quote.path);
    findings.claims.retain_mut(|claim| {
        let had_quotes = !claim.quotes.is_empty();
        claim.quotes.retain(|quote| !is_aside(quote));
        !had_quotes || !claim.quotes.is_empty()
    });
}

/// Returns the paths of the documents that the reports quote, counting only quotations that were found in their document.
pub fn quoted_paths<'a>(reports: impl IntoIterator<Item = &'a Findings>) -> BTreeSet<String> {
    let claims = reports.into_iter().flat_map(|report| &report.claims);
    let quotes = claims.flat_map(|claim| &claim.quotes);
    let placed = quotes.filter(|quote| quote.place.is_some());
    placed.map(|quote| quote.path.clone()).collect()
}

/// Returns a brief's claims with their quotations, in reading order, for a critic to review.
pub fn claims_with_quotes(brief: &Brief) -> Vec<Finding> {
    let by_number: BTreeMap<u32, Quote> = brief
        .citations
        .iter()
        .map(|citation| {
            let place = SourceRange {
                start: citation.start,
                end: citation.end,
            };
            let path = citation.path.clone();
            let quote = citation.quote.clone();
            (
                citation.n,
                Quote {
                    path,
                    quote,
                    place: Some(place),
                },
            )
        })
        .collect();
    let sections = brief.sections.iter();
    let claims = sections.flat_map(|section| section.claims.iter().map(move |claim| (section, claim)));
    claims
        .map(|(section, claim)| Finding {
            text: claim.text.clone(),
            quotes: claim
                .citations
                .iter()
                .filter_map(|number| by_number.get(number).cloned())
                .collect(),
            relevance_milli: 0,
            heading: Some(section.title.clone()),
        })
        .collect()
}

#[cfg(test)]
mod tests;
