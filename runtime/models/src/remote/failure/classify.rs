//! Classification of provider errors by status, code and message.
//!
//! Statuses alone are unreliable. An account without credit gets 400, 402, 403 or 429; an overlong prompt 400, 413, 429
//! or 500; a filtered request 400 or 403; and many gateways return errors with status 200. So codes take precedence
//! over statuses, and the message is the last resort. It is searched for specific phrases, and for a subject (such as
//! "account") paired with a problem (such as "suspended"). Account errors that match no phrase are detected by their
//! repetition (see `rejection_streak.rs`).
//!
//! The order of the checks matters. Rate limit messages mention quotas, billing and tokens, so they are matched first.

use super::{FailureKind, ProviderErrorBody};

/// Codes of a content filter. All codes are compared in lowercase, using only letters and digits.
const FILTER_CODES: [&str; 10] = [
    "biopolicy",
    "misalignmentpolicy",
    "contentfilter",
    "contentpolicy",
    "responsibleai",
    "moderation",
    "safety",
    "datainspection",
    "prohibitedcontent",
    "sensitive",
];

/// Phrases of a content filter.
const FILTER_WORDS: [&str; 13] = [
    "content filter",
    "content management policy",
    "content policy",
    "safety system",
    "safety_check",
    "inappropriate content",
    "prohibited content",
    "sensitive content",
    "content exists risk",
    "flagged",
    "moderation",
    "usage guidelines",
    "usage polic",
];

/// Codes of a temporary rate limit.
const RATE_CODES: [&str; 4] = ["ratelimit", "toomanyrequests", "throttl", "slowdown"];

/// Phrases of a temporary rate limit.
const RATE_WORDS: [&str; 3] = ["rate limit", "too many requests", "throttl"];

/// Phrases of a limit that resets after a short wait.
const WAIT_WORDS: [&str; 5] = [
    "per minute",
    "per second",
    "please wait",
    "retry in",
    "try again in",
];

/// Codes of a prompt that is too long.
const LENGTH_CODES: [&str; 8] = [
    "contextlength",
    "contextwindow",
    "exceedcontext",
    "toolong",
    "stringabovemax",
    "toolarge",
    "maxcontext",
    "tokenlimitexceeded",
];

/// Phrases of a prompt that is too long.
const LENGTH_WORDS: [&str; 13] = [
    "context length",
    "maximum context",
    "context window",
    "context size",
    "prompt is too long",
    "input is too long",
    "input too long",
    "prompt too long",
    "too many tokens",
    "too many input tokens",
    "input token count",
    "reduce the length",
    "maximum input length",
];

/// Phrases that indicate that a single request exceeds the per-minute limit, so that waiting cannot help.
const OVERSIZED_REQUEST_WORDS: [&str; 3] =
    ["request too large", "must be reduced", "reduce your message size"];

/// Codes of an unknown model.
const MODEL_CODES: [&str; 7] = [
    "modelnotfound",
    "nosuchmodel",
    "modelnotexist",
    "invalidmodel",
    "unknownmodel",
    "modelnotsupported",
    "deploymentnotfound",
];

/// Phrases of an unknown model.
const MODEL_WORDS: [&str; 5] = [
    "valid model",
    "invalid model",
    "unknown model",
    "no such model",
    "model not found",
];

/// Codes of a request that would be rejected again, for errors within a stream, which have no status.
const REQUEST_CODES: [&str; 10] = [
    "invalidrequest",
    "invalidprompt",
    "dataresidency",
    "invalidimage",
    "invalidbase64",
    "imageparse",
    "imagetoosmall",
    "imagefile",
    "unsupportedimage",
    "downloadimage",
];

/// Codes of a rejected key.
const KEY_CODES: [&str; 9] = [
    "apikey",
    "authentication",
    "unauthorized",
    "unauthenticated",
    "invalidtoken",
    "tokenexpired",
    "expiredtoken",
    "unrecognizedclient",
    "invalidsignature",
];

/// Codes of a problem with the account.
const ACCOUNT_CODES: [&str; 19] = [
    "quota",
    "billing",
    "budget",
    "credit",
    "balance",
    "payment",
    "arrear",
    "overdue",
    "suspend",
    "deactivated",
    "country",
    "region",
    "territory",
    "plan",
    "subscription",
    "account",
    "permission",
    "accessdenied",
    "accessterminated",
];

/// Phrases of a problem with the account.
const ACCOUNT_WORDS: [&str; 13] = [
    "credit balance",
    "insufficient balance",
    "insufficient credit",
    "insufficient fund",
    "insufficient quota",
    "not enough credit",
    "out of credit",
    "exceeded your current quota",
    "billing",
    "payment required",
    "hard limit",
    "usage limit",
    "overdue",
];

/// Codes and phrases of a spending cap, which some providers report as a rate limit.
const CAP_CODES: [&str; 3] = ["spendlimit", "spendinglimit", "usagelimit"];
const CAP_WORDS: [&str; 6] = [
    "spend limit",
    "spend cap",
    "spending limit",
    "spending cap",
    "monthly",
    "per month",
];

/// Subjects of an error about the account.
const ACCOUNT_SUBJECTS: [&str; 11] = [
    "account",
    "organization",
    "organisation",
    "workspace",
    "subscription",
    "budget",
    "user location",
    "your location",
    "country",
    "region",
    "free tier",
];

/// Subjects of an error about the key.
const KEY_SUBJECTS: [&str; 7] = [
    "api key",
    "api-key",
    "api_key",
    "access token",
    "security token",
    "credentials",
    "invalid key",
];

/// Words that describe a problem with an account or a key.
const PROBLEM_WORDS: [&str; 22] = [
    "flagged",
    "banned",
    "restricted",
    "invalid",
    "incorrect",
    "not valid",
    "pass a valid",
    "not active",
    "inactive",
    "not supported",
    "not available",
    "not allowed",
    "not found",
    "disabled",
    "deactivated",
    "suspended",
    "terminated",
    "blocked",
    "revoked",
    "expired",
    "exceeded",
    "missing",
];

/// Classifies an error from its body and, if there is one, its HTTP status.
pub(super) fn failure_kind(status: Option<u16>, body: &ProviderErrorBody) -> FailureKind {
    let (code, words) = normalize(body);
    let code_has = |names: &[&str]| names.iter().any(|name| code.contains(name));
    let words_have = |phrases: &[&str]| phrases.iter().any(|phrase| words.contains(phrase));
    // The message of a 5xx error is about the server, so it is no evidence about the request, key or account.
    let is_verdict = status.is_none_or(|status| status < 500);
    let is_wrong = |whom: &[&str]| is_verdict && mentions_problem(&words, whom);
    let is_limited =
        status == Some(429) || code_has(&RATE_CODES) || words_have(&RATE_WORDS) || words_have(&WAIT_WORDS);
    // Providers use the same words for a flagged account as for a flagged document.
    let is_of_account = code_has(&ACCOUNT_CODES) || code_has(&KEY_CODES) || is_wrong(&ACCOUNT_SUBJECTS);
    let is_filter = is_verdict && !is_limited && !is_of_account && words_have(&FILTER_WORDS);
    if code_has(&FILTER_CODES) || is_filter {
        return FailureKind::Filtered;
    }
    if is_limited && status != Some(413) {
        return classify_limit(body, &code, &words);
    }
    if status == Some(413) || code_has(&LENGTH_CODES) || words_have(&LENGTH_WORDS) {
        return FailureKind::TooLong;
    }
    let names_model = status == Some(404) && words.contains("model");
    if code_has(&MODEL_CODES) || names_model || (is_verdict && words_have(&MODEL_WORDS)) {
        return FailureKind::ModelMissing;
    }
    if is_verdict && (status == Some(402) || code_has(&ACCOUNT_CODES)) {
        return FailureKind::Account;
    }
    if status == Some(401) || code_has(&KEY_CODES) || is_wrong(&KEY_SUBJECTS) {
        return FailureKind::Key;
    }
    if is_wrong(&ACCOUNT_SUBJECTS) || (is_verdict && words_have(&ACCOUNT_WORDS)) {
        return FailureKind::Account;
    }
    classify_status(status, &code)
}

/// Whether a transient error is a rate limit. Errors within a stream have a code but no status.
pub(super) fn is_rate_limit(status: Option<u16>, body: &ProviderErrorBody) -> bool {
    let (code, _) = normalize(body);
    status.map_or_else(
        || RATE_CODES.iter().any(|name| code.contains(name)),
        |status| status == 429,
    )
}

/// Classifies a limit error as a request that is too large, an exhausted account or, most often, a temporary
/// rate limit. An error whose message says to wait is transient even if it mentions plans or billing.
fn classify_limit(body: &ProviderErrorBody, code: &str, words: &str) -> FailureKind {
    let has = |text: &str, parts: &[&str]| parts.iter().any(|part| text.contains(part));
    if has(code, &LENGTH_CODES) || has(words, &OVERSIZED_REQUEST_WORDS) || request_exceeds_limit(words) {
        return FailureKind::TooLong;
    }
    if has(code, &CAP_CODES) || (has(words, &CAP_WORDS) && !has(words, &WAIT_WORDS)) {
        return FailureKind::Account;
    }
    if has(code, &RATE_CODES) {
        return FailureKind::Transient;
    }
    if has(code, &ACCOUNT_CODES) {
        return FailureKind::Account;
    }
    if body.retry_after.is_some() || has(words, &RATE_WORDS) || has(words, &WAIT_WORDS) {
        return FailureKind::Transient;
    }
    if has(words, &ACCOUNT_WORDS) || mentions_problem(words, &ACCOUNT_SUBJECTS) {
        FailureKind::Account
    } else {
        FailureKind::Transient
    }
}

/// Classifies an error that matched no known code or phrase, mainly by its status.
fn classify_status(status: Option<u16>, code: &str) -> FailureKind {
    match status {
        Some(403) => FailureKind::Account,
        // These statuses depend on the address, a proxy or the server, and not on the request.
        Some(300..=399 | 404 | 405 | 407 | 410 | 421 | 426 | 501 | 505) => FailureKind::WrongEndpoint,
        Some(408 | 409 | 425 | 429 | 500..=599) => FailureKind::Transient,
        Some(_) => FailureKind::Refused,
        None if REQUEST_CODES.iter().any(|name| code.contains(name)) => FailureKind::Refused,
        None => FailureKind::Transient,
    }
}

/// Whether a single sentence contains both one of the subjects in `whom` and one of the [`PROBLEM_WORDS`].
fn mentions_problem(words: &str, whom: &[&str]) -> bool {
    let has = |text: &str, parts: &[&str]| parts.iter().any(|part| text.contains(part));
    words
        .split(['.', '!', ';'])
        .any(|sentence| has(sentence, whom) && has(sentence, &PROBLEM_WORDS))
}

/// Normalizes the code and message for matching.
///
/// A code with spaces is treated as part of the message. URLs are removed, because providers link to their billing page
/// whatever the error.
fn normalize(body: &ProviderErrorBody) -> (String, String) {
    let lower = body.kind.to_ascii_lowercase();
    let words = body.message.to_ascii_lowercase();
    let is_word = |word: &&str| !word.contains("://");
    let words = words.split(' ').filter(is_word).collect::<Vec<_>>().join(" ");
    if lower.contains(' ') {
        return (String::new(), format!("{lower}: {words}"));
    }
    let code = lower.chars().filter(char::is_ascii_alphanumeric).collect();
    (code, words)
}

/// Whether the message shows a single request above the limit, as in `Limit 30000, Requested 40100`.
fn request_exceeds_limit(words: &str) -> bool {
    let asked = number_after(words, "requested");
    let limit = number_after(words, "limit");
    asked.is_some_and(|asked| limit.is_some_and(|limit| asked > limit))
}

/// Returns the first number that directly follows `name`.
fn number_after(words: &str, name: &str) -> Option<u64> {
    words.match_indices(name).find_map(|(at, _)| {
        let rest = words[at + name.len()..].trim_start_matches([' ', ':', '=']);
        let number = rest.chars().take_while(|c| c.is_ascii_digit() || *c == ',');
        let digits: String = number.filter(char::is_ascii_digit).collect();
        digits.parse().ok()
    })
}
