//! Dialect negotiation: learns from a server's rejections which request format it accepts.
//!
//! Error messages are free-form, so a rejection is attributed to any part of the request that it names. A change is
//! kept only if the server then succeeds or reports a different error. The output limit may be renamed or lowered, but
//! never removed.

use std::collections::{BTreeSet, VecDeque};

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{ANSWER_TOKENS_FLOOR, ModelApi, ModelRequest};
use serde_json::json;

use super::dialect::{
    CACHE, EFFORT, REASONING, SCHEMA, SLOT, STALE_REASONING, ServerDialect, digest, setting_fields,
};
use super::failure::{AttemptFailure, FailureKind};
use super::schema::{self, SchemaForm};
use super::target::PreparedRequest;
use crate::config::ProviderKind;
use crate::estimate;

/// The optional parts of a request, each with the words that servers use for it.
const OPTIONAL_PART_NAMES: [(&str, &[&str]); 10] = [
    (SLOT, &[SLOT, "slot"]),
    ("stream_options", &["stream_options", "include_usage"]),
    ("include", &["include", "encrypted_content"]),
    ("temperature", &["temperature"]),
    ("tool_choice", &["tool_choice"]),
    (
        STALE_REASONING,
        &[
            "signature",
            "thinking",
            "redacted_thinking",
            "encrypted",
            "encrypted_content",
        ],
    ),
    (
        REASONING,
        &[
            "reasoning",
            "reasoning_content",
            "reasoning_details",
            "extra_content",
            "provider_specific_fields",
        ],
    ),
    (
        EFFORT,
        &[
            "reasoning_effort",
            "effort",
            "reasoning",
            "thinking",
            "output_config",
        ],
    ),
    (
        CACHE,
        &[
            "cache_control",
            "prompt_cache_key",
            "prompt_cache_options",
            "prompt_cache_breakpoint",
        ],
    ),
    (
        SCHEMA,
        &[
            "schema",
            "schemas",
            "json_schema",
            "response_format",
            "format",
            "output_config",
            "grammar",
        ],
    ),
];

/// The names of the output limit.
const LIMIT_NAMES: [&str; 5] = [
    "max_tokens",
    "max_completion_tokens",
    "max_output_tokens",
    "maxoutputtokens",
    "max_new_tokens",
];

/// Phrases that indicate a rejection of the output limit's name rather than its value.
const BAD_NAME_PHRASES: [&str; 10] = [
    "max_completion_tokens",
    "unsupported",
    "not supported",
    "unrecognized",
    "unknown",
    "unexpected",
    "not permitted",
    "not allowed",
    "extra",
    "deprecated",
];

/// Smaller numbers in an error message are not treated as token limits.
const LIMIT_MIN: u32 = 256;

/// Maximum number of changes tried for one request.
const CHANGES_MAX: u32 = 12;

/// Maximum number of schemas, and of rejected settings, remembered per model.
const REMEMBERED_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DialectChange {
    UseResponses,
    RenameLimit,
    OutputMax(u32),
    Context(u64),
    Drop(&'static str),
    DropSetting(Digest),
    Schema(Digest, SchemaForm),
}

impl ServerDialect {
    fn apply(&mut self, change: DialectChange) {
        match change {
            DialectChange::UseResponses => (self.uses_responses, self.lacks_chat) = (true, true),
            // If the field's name was the problem, any earlier lowering of the limit was unnecessary, so undo
            // it.
            DialectChange::RenameLimit => {
                (self.renames_limit, self.output_tokens_max) = (!self.renames_limit, None);
            }
            DialectChange::OutputMax(tokens) => self.output_tokens_max = Some(tokens),
            DialectChange::Context(tokens) => self.context_tokens = Some(tokens),
            DialectChange::Drop(part) => drop(self.dropped.insert(part)),
            DialectChange::DropSetting(setting) => {
                if self.settings.len() >= REMEMBERED_MAX {
                    self.settings.pop_first();
                }
                self.settings.insert(setting);
            }
            DialectChange::Schema(schema, form) => {
                if self.schemas.len() >= REMEMBERED_MAX {
                    self.schemas.pop_first();
                }
                self.schemas.insert(schema, form);
            }
        }
    }
}

/// The search for a dialect in which the server accepts one request.
pub(crate) struct Negotiation {
    /// The dialect for the next attempt.
    pub(crate) dialect: ServerDialect,
    changes: u32,
    pending: Option<PendingRejection>,
}

/// A rejection that the `DialectChange` being tried is meant to fix.
struct PendingRejection {
    failure: AttemptFailure,
    /// The dialect that was rejected.
    dialect: ServerDialect,
    untried: VecDeque<DialectChange>,
}

impl Negotiation {
    pub(crate) const fn new(dialect: ServerDialect) -> Self {
        Self {
            dialect,
            changes: 0,
            pending: None,
        }
    }

    /// Changes the dialect in response to a failure. Returns the failure to report if no change is left to try.
    pub(crate) fn adapt(
        &mut self,
        failure: AttemptFailure,
        request: &ModelRequest,
        sent: &PreparedRequest,
    ) -> Result<(), AttemptFailure> {
        if failure.is_accepted || self.changes >= CHANGES_MAX {
            return Err(failure);
        }
        let lacks_endpoint = matches!(
            failure.kind,
            FailureKind::WrongEndpoint | FailureKind::ModelMissing
        );
        let is_unchanged = |open: &mut PendingRejection| {
            let has_switched = open.dialect.lacks_chat != self.dialect.lacks_chat;
            open.failure.complaint == failure.complaint || (has_switched && lacks_endpoint)
        };
        let mut rejection = self
            .pending
            .take_if(is_unchanged)
            .unwrap_or_else(|| PendingRejection {
                untried: candidate_changes(&failure, request, sent, &self.dialect),
                dialect: self.dialect.clone(),
                failure,
            });
        self.dialect.clone_from(&rejection.dialect);
        let Some(change) = rejection.untried.pop_front() else {
            return Err(rejection.failure);
        };
        tracing::debug!(model = %request.model, ?change, "the provider rejected the request; sending it in another form");
        self.dialect.apply(change);
        self.changes += 1;
        self.pending = Some(rejection);
        Ok(())
    }

    /// Returns the dialect to remember after the server has accepted it, or `None` if nothing changed.
    pub(crate) fn learned_dialect(&self) -> Option<ServerDialect> {
        let mut dialect = (self.changes > 0).then(|| self.dialect.clone())?;
        dialect.dropped.remove(STALE_REASONING);
        Some(dialect)
    }
}

/// Returns the changes that may fix a failure, most likely first.
fn candidate_changes(
    failure: &AttemptFailure,
    request: &ModelRequest,
    sent: &PreparedRequest,
    dialect: &ServerDialect,
) -> VecDeque<DialectChange> {
    let complaint = failure.complaint.as_deref().unwrap_or_default();
    let words: Vec<&str> = complaint
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .collect();
    let place = |names: &[&str]| words.iter().position(|word| names.contains(word));
    let mut named: Vec<(usize, Vec<DialectChange>)> = Vec::new();
    for (part, names) in OPTIONAL_PART_NAMES
        .into_iter()
        .filter(|(part, _)| sent.optional.contains(part))
    {
        let changes = match (part, &request.answer_schema) {
            (SCHEMA, Some(answer)) => {
                let key = digest(&answer.schema);
                let form = dialect.schema_form(&answer.schema);
                let has_plain_form = form == SchemaForm::Full && schema::has_patterns(&answer.schema);
                let forms = has_plain_form
                    .then_some(SchemaForm::Plain)
                    .into_iter()
                    .chain([SchemaForm::Omitted]);
                forms.map(|form| DialectChange::Schema(key, form)).collect()
            }
            // Messages and Responses always support reasoning items, so a rejection concerns this
            // conversation only.
            (REASONING, _) if sent.kind != ProviderKind::Openai => vec![DialectChange::Drop(STALE_REASONING)],
            _ => match setting_fields(sent.kind).find(|(name, _)| *name == part) {
                Some((_, pointer)) => vec![DialectChange::DropSetting(digest(&json!([
                    part,
                    sent.body.pointer(pointer)
                ])))],
                None => vec![DialectChange::Drop(part)],
            },
        };
        named.extend(place(names).map(|place| (place, changes)));
    }
    if failure.is_retryable() {
        // llama.cpp reports a schema that it cannot compile as a server error.
        named.retain(|(_, changes)| matches!(changes[0], DialectChange::Schema(..)));
        return named.into_iter().flat_map(|(_, changes)| changes).collect();
    }
    let names_limit = place(&LIMIT_NAMES);
    if sent.api.generates() && (names_limit.is_some() || failure.kind == FailureKind::TooLong) {
        let changes = limit_changes(failure, request, sent, names_limit.is_some());
        named.push((names_limit.unwrap_or(usize::MAX), changes));
    }
    // Newer OpenAI models take tools in Chat Completions only with reasoning turned off.
    let wants_effort =
        place(&[EFFORT]).is_some() && !sent.optional.contains(&EFFORT) && !request.tools.is_empty();
    // An OpenAI-compatible gateway may serve only Responses.
    let lacks_path = sent.tries_chat && failure.kind == FailureKind::WrongEndpoint;
    if sent.api == ModelApi::Chat && (place(&["responses"]).is_some() || wants_effort || lacks_path) {
        named.insert(0, (0, vec![DialectChange::UseResponses]));
    }
    named.sort_by_key(|(place, _)| *place);
    named.into_iter().flat_map(|(_, changes)| changes).collect()
}

/// Returns the changes for a rejection that names the output limit or reports that the request is too long.
fn limit_changes(
    failure: &AttemptFailure,
    request: &ModelRequest,
    sent: &PreparedRequest,
    is_named: bool,
) -> Vec<DialectChange> {
    let complaint = failure.complaint.as_deref().unwrap_or_default();
    let numbers = complaint.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | ','));
    let numbers: Vec<u32> = numbers
        .filter_map(|word| word.replace(',', "").parse().ok())
        .collect();
    let halve = |limit: &u32| (*limit > ANSWER_TOKENS_FLOOR).then(|| (limit / 2).max(ANSWER_TOKENS_FLOOR));
    let halves = std::iter::successors(halve(&sent.limit), halve);
    if failure.kind == FailureKind::TooLong {
        let prompt = estimate::prompt_tokens_typical(request);
        let too_much = estimate::prompt_tokens_max(request) + u64::from(sent.limit);
        // Whether the error message contains a number that could be a context size large enough for the
        // prompt alone.
        let may_fit = numbers
            .iter()
            .any(|size| (prompt..too_much).contains(&u64::from(*size)));
        // Use the size that the server names, minus a margin for the error of the estimate.
        let lowered = prompt + u64::from(ANSWER_TOKENS_FLOOR)..prompt + u64::from(sent.limit);
        let sizes = numbers.iter().filter(|size| **size != sent.limit);
        let sizes = sizes.map(|size| u64::from(*size).saturating_sub(prompt / 4));
        let named = sizes.filter(|size| lowered.contains(size)).min();
        let guesses = halves
            .filter(|_| is_named || may_fit)
            .map(|limit| prompt + u64::from(limit));
        let guesses = guesses.filter(|size| named.is_none_or(|named| *size < named));
        return named
            .into_iter()
            .chain(guesses)
            .map(DialectChange::Context)
            .collect();
    }
    let allowed = numbers
        .iter()
        .copied()
        .filter(|number| (LIMIT_MIN..sent.limit).contains(number))
        .max();
    // A number below the floor may be an HTTP status or the prompt's size rather than the allowed limit, so
    // larger limits are tried first.
    let halves = halves
        .filter(|limit| allowed.is_none_or(|allowed| *limit < allowed || allowed < ANSWER_TOKENS_FLOOR));
    let limits: BTreeSet<u32> = allowed.into_iter().chain(halves).collect();
    let mut changes: Vec<DialectChange> = limits.into_iter().rev().map(DialectChange::OutputMax).collect();
    // Many servers silently ignore `max_completion_tokens`, which would leave the output unlimited, so rename
    // the limit only if its name was rejected.
    if sent.kind == ProviderKind::Openai && BAD_NAME_PHRASES.iter().any(|words| complaint.contains(words)) {
        let is_about_size =
            allowed.is_some_and(|allowed| allowed >= ANSWER_TOKENS_FLOOR) || numbers.contains(&sent.limit);
        let is_about_name = !is_about_size && complaint.contains("max_completion_tokens");
        changes.insert(
            if is_about_name { 0 } else { changes.len() },
            DialectChange::RenameLimit,
        );
    }
    changes
}

#[cfg(test)]
mod tests;
