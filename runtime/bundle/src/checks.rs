//! Native checks for any artifact: one verifies quotations against their documents, and one scores it against known
//! answers.

use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::listed_inputs;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::{CheckVerdict, NativeCheck, NativeError, WorkView};
use anthill_contracts::ports::sources::{InputSources, SourceError};
use anthill_text::word;
use serde_json::Value;

use crate::Contract;

/// The name of [`QuotesCheck`] in bundles.
pub const QUOTES: &str = "quotes";

/// The name of [`KnownAnswersCheck`] in bundles.
pub const ANSWERS: &str = "answers";

/// Maximum number of violations in one verdict.
const VIOLATIONS_MAX: usize = 20;

/// Prefixes with which a response states that the documents contain no answer.
const NOT_FOUND_PREFIXES: [&str; 6] = [
    "not found",
    "no answer",
    "i could not find",
    "i did not find",
    "the documents do not say",
    "the document does not say",
];

/// Verifies every quotation in an artifact against its document. A quotation is any JSON object with a string
/// field `quote`. Its field `path` names the document, and is optional if the task is about a single
/// document. The score is the share of verified quotations.
pub struct QuotesCheck;

/// Scores an artifact by how many of the known answers for its document it contains, as a share. The known answers come
/// from the job's `review.answers`. This check never rejects.
pub struct KnownAnswersCheck;

/// A quotation and its JSON path in the artifact.
struct ArtifactQuote<'a> {
    json_path: String,
    path: Option<&'a str>,
    quote: &'a str,
}

impl NativeCheck for QuotesCheck {
    fn check(&self, work: &WorkView, sources: &dyn InputSources) -> Result<CheckVerdict, NativeError> {
        let document = work.document.as_ref();
        listed_inputs::ensure_unchanged(sources, document)?;
        let body: Value = match serde_json::from_slice(work.body.bytes()) {
            Ok(body) => body,
            Err(error) => {
                return Ok(rejection_verdict(
                    ReasonCode::ContractViolation,
                    format!("invalid JSON: {error}"),
                ));
            }
        };
        let mut quotes = Vec::new();
        collect_quotes(&body, "", &mut quotes);
        let about = document.map(|document| document.path.as_str());
        let mut verdict = CheckVerdict::default();
        let mut standing = 0;
        for quoted in &quotes {
            match quote_error(quoted, about, sources)? {
                None => standing += 1,
                Some(detail) => verdict.violations.push(Violation {
                    reason: ReasonCode::QuoteNotFound,
                    detail: format!("{}: {detail}", quoted.json_path),
                }),
            }
        }
        verdict.violations.truncate(VIOLATIONS_MAX);
        verdict.score_milli = share_milli(standing, quotes.len());
        Ok(verdict)
    }
}

impl NativeCheck for KnownAnswersCheck {
    fn check(&self, work: &WorkView, _: &dyn InputSources) -> Result<CheckVerdict, NativeError> {
        let path = work.document.as_ref().map(|document| document.path.as_str());
        let said = word::comparison_key(&String::from_utf8_lossy(work.body.bytes()));
        let known: Vec<String> = work
            .spec
            .expected_quotes(path)
            .map(|known| word::comparison_key(known))
            .collect();
        let found = known.iter().filter(|known| said.contains(*known)).count();
        Ok(CheckVerdict {
            violations: Vec::new(),
            score_milli: share_milli(found, known.len()),
        })
    }
}

/// Rejects an answer without quotations, unless it claims nothing. Used after an earlier answer's quotations
/// were rejected, so that a model cannot pass by simply dropping them.
pub fn reject_dropped_evidence(body: &[u8], contract: Option<&Contract>) -> Option<CheckVerdict> {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let schema = contract.map_or_else(String::new, |contract| contract.schema.schema.to_string());
    let values = non_empty_scalars(&body);
    let admits = |value: &&Value| value.as_str().is_some_and(is_not_found_statement);
    // The schema may require a number or an enum value even if nothing was found, so these do not count as
    // claims.
    let is_forced = |value: &Value| !value.is_string() || schema.contains(&value.to_string());
    let claims_nothing = values.is_empty()
        || values.iter().any(admits) && values.iter().all(|value| admits(value) || is_forced(value));
    let detail = "the answer has no quotation: support it with text copied exactly from a document. If the documents do not \
                  support an answer, give no quotation and write only \"Not found\" in each other text field";
    (!claims_nothing).then(|| rejection_verdict(ReasonCode::QuoteNotFound, detail.to_owned()))
}

/// Returns the scalars of an answer, at any depth, except for empty ones.
fn non_empty_scalars(value: &Value) -> Vec<&Value> {
    match value {
        Value::Object(fields) => fields.values().flat_map(non_empty_scalars).collect(),
        Value::Array(items) => items.iter().flat_map(non_empty_scalars).collect(),
        Value::Null | Value::Bool(false) => Vec::new(),
        Value::String(text) if text.trim().is_empty() => Vec::new(),
        _ => vec![value],
    }
}

/// Whether a text only states that nothing was found, with no second clause that could claim something.
fn is_not_found_statement(text: &str) -> bool {
    let text = text.trim().trim_end_matches('.').to_lowercase().replace('_', " ");
    let breaks = [". ", ",", ";", ":", "(", "\n", " - ", "–", "—", " but "];
    NOT_FOUND_PREFIXES.iter().any(|phrase| text.starts_with(phrase))
        && !breaks.iter().any(|mark| text.contains(mark))
}

/// Collects every quotation in a value, recursively.
fn collect_quotes<'a>(value: &'a Value, at: &str, found: &mut Vec<ArtifactQuote<'a>>) {
    match value {
        Value::Object(fields) => {
            let named = |wanted: &'static str| {
                fields
                    .iter()
                    .filter(move |(name, _)| name.eq_ignore_ascii_case(wanted))
            };
            for (name, field) in named("quote") {
                let quotes = field
                    .as_array()
                    .map_or(std::slice::from_ref(field), Vec::as_slice);
                found.extend(
                    quotes
                        .iter()
                        .filter_map(Value::as_str)
                        .map(|quote| ArtifactQuote {
                            json_path: format!("{at}/{name}"),
                            path: named("path").find_map(|(_, path)| path.as_str()),
                            quote,
                        }),
                );
            }
            for (name, field) in fields {
                collect_quotes(field, &format!("{at}/{name}"), found);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                collect_quotes(item, &format!("{at}/{index}"), found);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns the reason why a quotation fails verification, or `None` if it passes.
fn quote_error(
    quote: &ArtifactQuote<'_>,
    about: Option<&str>,
    sources: &dyn InputSources,
) -> Result<Option<String>, NativeError> {
    let Some(path) = quote.path.or(about) else {
        return Ok(Some(
            "expected the document's path in `path` beside it".to_owned(),
        ));
    };
    if quote.quote.trim().is_empty() {
        return Ok(Some("the quotation is empty".to_owned()));
    }
    match sources.locate(path, quote.quote) {
        Ok(Some(_)) => Ok(None),
        Ok(None) => Ok(Some(format!(
            "the quotation must be 8 to 2000 characters copied exactly, and was not found in `{path}`"
        ))),
        Err(SourceError::Changed { path }) => Err(NativeError::Changed(vec![path])),
        Err(error @ SourceError::DescriptorsExhausted { .. }) => Err(NativeError::Failure((&error).into())),
        Err(error) => Ok(Some(format!("{error}; cite only documents that you have read"))),
    }
}

fn rejection_verdict(reason: ReasonCode, detail: String) -> CheckVerdict {
    CheckVerdict {
        violations: vec![Violation { reason, detail }],
        score_milli: Some(0),
    }
}

/// Returns `part / whole` in thousandths, or `None` if `whole` is zero.
fn share_milli(part: usize, whole: usize) -> Option<u32> {
    let milli = (part * 1000).checked_div(whole)?;
    u32::try_from(milli).ok()
}

#[cfg(test)]
mod tests;
