//! Assembles briefs: sections of claims, a numbered list of citations, and the unused and unread documents.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::extracted_text::Provenance;
use anthill_contracts::job::task::ReasonCode;
use anthill_text::word::comparison_key;

use super::{Coverage, one_line, select_findings, truncate_words, violation, word_count};
use crate::answer::{OutlineAnswer, OutlineClaim};
use crate::brief::{Brief, Citation, Claim, Finding, Findings, Quote, Section};
use crate::limits::BriefLimits;

pub(crate) const TITLE_CHARS_MAX: usize = 200;

/// The title of the section that collects the remaining documents once the limit on sections is reached.
const OVERFLOW_TITLE: &str = "Other documents";

/// Numbers quotations in order of first use, with one number per source range.
struct CitationNumbering<'a> {
    coverage: &'a Coverage,
    numbers: BTreeMap<(String, u64, u64), u32>,
    citations: Vec<Citation>,
}

impl<'a> CitationNumbering<'a> {
    const fn new(coverage: &'a Coverage) -> Self {
        Self {
            coverage,
            numbers: BTreeMap::new(),
            citations: Vec::new(),
        }
    }

    /// Returns a quotation's number, or `None` if it is not located in one of the job's documents.
    fn cite(&mut self, quote: &Quote) -> Option<u32> {
        let place = quote.place?;
        let encoding = self.coverage.encoding(&quote.path)?;
        let next = u32::try_from(self.citations.len()).ok()?.checked_add(1)?;
        let number = *self
            .numbers
            .entry((quote.path.clone(), place.start, place.end))
            .or_insert(next);
        if number == next {
            self.citations.push(Citation {
                n: next,
                path: quote.path.clone(),
                start: place.start,
                end: place.end,
                quote: quote.quote.clone(),
                encoding,
                provenance: Provenance::default(),
            });
        }
        Some(number)
    }

    /// Returns the distinct numbers of the quotations, in order.
    fn cite_all<'q>(&mut self, quotes: impl IntoIterator<Item = &'q Quote>) -> Vec<u32> {
        let mut numbers = Vec::new();
        for number in quotes.into_iter().filter_map(|quote| self.cite(quote)) {
            if !numbers.contains(&number) {
                numbers.push(number);
            }
        }
        numbers
    }

    fn finish(self, question: &str, mut sections: Vec<Section>) -> Brief {
        sections.retain(|section| !section.claims.is_empty());
        let cited: BTreeSet<&str> = self
            .citations
            .iter()
            .map(|citation| citation.path.as_str())
            .collect();
        let mut skipped = self.coverage.skipped();
        skipped.extend(self.coverage.not_opened(&cited));
        skipped.sort_by(|one, other| one.path.cmp(&other.path));
        let is_skipped = |path: &str| {
            skipped
                .binary_search_by(|file| file.path.as_str().cmp(path))
                .is_ok()
        };
        let documents = self.coverage.listing.documents.iter();
        let unused = documents
            .filter(|document| !cited.contains(document.path.as_str()) && !is_skipped(&document.path))
            .map(|document| document.path.clone())
            .collect();
        Brief {
            question: question.to_owned(),
            sections,
            citations: self.citations,
            unused,
            skipped,
        }
    }
}

/// Builds a brief from a writer's outline over numbered findings (number n is at index n - 1).
///
/// Returns all violations at once if a claim has no findings or cites an unknown number, if the outline ignores all
/// findings, or if no document could be read.
pub fn brief_from_outline(
    question: &str,
    outline: &OutlineAnswer,
    findings: &[Finding],
    coverage: &Coverage,
) -> Result<Brief, Vec<Violation>> {
    let mut violations: Vec<Violation> = nothing_read_violation(coverage).into_iter().collect();
    let mut numbering = CitationNumbering::new(coverage);
    let mut sections = Vec::with_capacity(outline.sections.len());
    for (section_index, section) in outline.sections.iter().enumerate() {
        let mut claims = Vec::with_capacity(section.claims.len());
        for (claim_index, claim) in section.claims.iter().enumerate() {
            let place = format!("sections[{section_index}].claims[{claim_index}]");
            match resolve_claim(claim, findings, &mut numbering) {
                Ok(claim) => claims.push(claim),
                Err((reason, detail)) => violations.push(violation(reason, format!("{place} {detail}"))),
            }
        }
        sections.push(Section {
            title: one_line(&section.title),
            claims,
        });
    }
    let is_empty = outline.sections.iter().all(|section| section.claims.is_empty());
    if is_empty && !findings.is_empty() {
        let detail = format!(
            "the outline has no claim, though there are {} findings",
            findings.len()
        );
        violations.push(violation(ReasonCode::ContractViolation, detail));
    }
    if violations.is_empty() {
        Ok(numbering.finish(question, sections))
    } else {
        Err(violations)
    }
}

fn resolve_claim(
    claim: &OutlineClaim,
    findings: &[Finding],
    numbering: &mut CitationNumbering<'_>,
) -> Result<Claim, (ReasonCode, String)> {
    if claim.findings.is_empty() {
        return Err((
            ReasonCode::ClaimUncited,
            "cites no finding that supports it".to_owned(),
        ));
    }
    let mut quotes = Vec::new();
    for number in &claim.findings {
        let index = usize::try_from(*number).unwrap_or(usize::MAX).checked_sub(1);
        let Some(finding) = index.and_then(|index| findings.get(index)) else {
            let detail = format!(
                "names finding {number}, but the findings are 1 to {}",
                findings.len()
            );
            return Err((ReasonCode::ContractViolation, detail));
        };
        quotes.extend(&finding.quotes);
    }
    let citations = numbering.cite_all(quotes);
    if citations.is_empty() {
        let detail = "cites findings whose quotations are in no document".to_owned();
        return Err((ReasonCode::QuoteNotFound, detail));
    }
    Ok(Claim {
        text: one_line(&claim.text),
        citations,
    })
}

/// Builds a brief, with one section per document, from the findings of a single agent that used tools.
///
/// Claims beyond the limits on claims and words are dropped, least relevant first. Returns all violations at once if a
/// claim has no quotation or a quotation was not located.
pub fn brief_from_findings(
    question: &str,
    findings: &Findings,
    coverage: &Coverage,
    output: &BriefLimits,
) -> Result<Brief, Vec<Violation>> {
    let mut violations: Vec<Violation> = nothing_read_violation(coverage).into_iter().collect();
    for (index, finding) in findings.claims.iter().enumerate() {
        if finding.quotes.is_empty() {
            violations.push(violation(
                ReasonCode::ClaimUncited,
                format!("claims[{index}] has no quotation"),
            ));
        }
        for (quote_index, quote) in finding.quotes.iter().enumerate() {
            let stands = quote.place.is_some() && coverage.encoding(&quote.path).is_some();
            if !stands {
                let place = format!("claims[{index}].quotes[{quote_index}]");
                violations.push(violation(
                    ReasonCode::QuoteNotFound,
                    missing_quote_message(&place, quote),
                ));
            }
        }
    }
    if violations.is_empty() {
        Ok(partial_brief(question, vec![findings.clone()], coverage, output))
    } else {
        Err(violations)
    }
}

/// Returns the feedback for a quotation that was not found.
pub(crate) fn missing_quote_message(place: &str, quote: &Quote) -> String {
    let words: String = one_line(&quote.quote).chars().take(120).collect();
    if quote.path.is_empty() {
        return format!("{place} names no document: \"{words}\"");
    }
    format!("{place} was not found verbatim in `{}`: \"{words}\"", quote.path)
}

/// Builds a brief from the readers' findings so far, without a model. Used if the job's writer has failed or not
/// started.
pub fn partial_brief(
    question: &str,
    findings: Vec<Findings>,
    coverage: &Coverage,
    output: &BriefLimits,
) -> Brief {
    let mut words_left = usize::try_from(output.words_max).unwrap_or(usize::MAX);
    let mut chosen = Vec::new();
    for mut finding in select_findings(question, findings, output) {
        let is_full = chosen.len() >= usize::try_from(output.claims_max).unwrap_or(usize::MAX);
        if is_full {
            break;
        }
        if chosen.is_empty() {
            finding.text = truncate_words(&finding.text, words_left);
        }
        if let Some(left) = words_left.checked_sub(word_count(&finding.text)) {
            words_left = left;
            chosen.push(finding);
        }
    }
    brief_by_document(question, &chosen, coverage, output)
}

/// Builds a brief whose claims are grouped by the document of their first quotation, in the order of the findings.
fn brief_by_document(
    question: &str,
    findings: &[Finding],
    coverage: &Coverage,
    output: &BriefLimits,
) -> Brief {
    let mut grouped: Vec<(&str, Vec<&Finding>)> = Vec::new();
    let mut seen = BTreeSet::new();
    for finding in findings {
        let Some(first) = finding.quotes.first() else {
            continue;
        };
        if !seen.insert(comparison_key(&finding.text)) {
            continue;
        }
        match grouped.iter_mut().find(|(path, _)| *path == first.path) {
            Some((_, group)) => group.push(finding),
            None => grouped.push((&first.path, vec![finding])),
        }
    }
    let sections_max = usize::try_from(output.sections_max).unwrap_or(usize::MAX).max(1);
    let has_rest = grouped.len() > sections_max;
    let own_sections = if has_rest { sections_max - 1 } else { grouped.len() };
    let mut numbering = CitationNumbering::new(coverage);
    let mut sections: Vec<Section> = Vec::new();
    for (index, (path, group)) in grouped.into_iter().enumerate() {
        let claims = group
            .into_iter()
            .filter_map(|finding| cited_claim(finding, &mut numbering));
        let claims: Vec<Claim> = claims.collect();
        match sections.last_mut() {
            Some(rest) if has_rest && index > own_sections => rest.claims.extend(claims),
            _ => {
                let title = if index < own_sections {
                    path_title(path)
                } else {
                    OVERFLOW_TITLE.to_owned()
                };
                sections.push(Section { title, claims });
            }
        }
    }
    numbering.finish(question, sections)
}

fn cited_claim(finding: &Finding, numbering: &mut CitationNumbering<'_>) -> Option<Claim> {
    let citations = numbering.cite_all(&finding.quotes);
    let text = finding.text.clone();
    (!citations.is_empty()).then_some(Claim { text, citations })
}

/// Turns a path into a title. A long path is truncated at the start, because its end is more informative.
fn path_title(path: &str) -> String {
    let path = one_line(path);
    let surplus = path.chars().count().saturating_sub(TITLE_CHARS_MAX);
    if surplus == 0 {
        return path;
    }
    let end: String = path.chars().skip(surplus + 1).collect();
    format!("…{end}")
}

/// Returns a violation if no document could be read, so that the job fails instead of producing an empty
/// brief.
fn nothing_read_violation(coverage: &Coverage) -> Option<Violation> {
    let documents = &coverage.listing.documents;
    let failed = coverage.failed.iter().map(|file| file.path.as_str());
    let not_read: BTreeSet<&str> = failed.chain(coverage.unread.iter().map(String::as_str)).collect();
    let all_failed = !documents.is_empty()
        && documents
            .iter()
            .all(|document| not_read.contains(document.path.as_str()));
    let is_refused = all_failed && !coverage.failed.is_empty();
    is_refused.then(|| {
        let detail = format!(
            "none of the {} documents could be read completely",
            documents.len()
        );
        violation(ReasonCode::DependencyFailed, detail)
    })
}

#[cfg(test)]
mod tests;
