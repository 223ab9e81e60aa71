//! What an error means, from its status, its code and, last, its words.
//!
//! No provider keeps to the statuses alone: an account without money answers 400, 402, 403 or 429, a prompt that is too
//! long 400, 413, 429 or 500, a filter 400 or 403, and many gateways answer 200 with an error in it. So codes count before
//! statuses, and words where neither says it: phrases that name one thing, and pairs of whom it is about and what is wrong
//! with them. What no phrase here knows is found by its repetition (`alike.rs`).
//!
//! The order matters: a rate that is exceeded is told with words about quotas, bills and tokens, so it is looked for first.

use super::{FailureKind, Said};

/// Codes of a content filter. All codes are compared in small letters and digits alone.
const FILTER_CODES: [&str; 9] = [
    "biopolicy",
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

/// Codes of a rate that is exceeded for now.
const RATE_CODES: [&str; 4] = ["ratelimit", "toomanyrequests", "throttl", "slowdown"];

/// Phrases of a rate that is exceeded for now.
const RATE_WORDS: [&str; 3] = ["rate limit", "too many requests", "throttl"];

/// Phrases of a limit that a short wait lifts.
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

/// Phrases of a single request above what a minute allows: no wait makes it fit.
const ABOVE_RATE_WORDS: [&str; 3] = ["request too large", "must be reduced", "reduce your message size"];

/// Codes of a model that is not there.
const MODEL_CODES: [&str; 7] = [
    "modelnotfound",
    "nosuchmodel",
    "modelnotexist",
    "invalidmodel",
    "unknownmodel",
    "modelnotsupported",
    "deploymentnotfound",
];

/// Phrases of a model that is not there.
const MODEL_WORDS: [&str; 5] = [
    "valid model",
    "invalid model",
    "unknown model",
    "no such model",
    "model not found",
];

/// Codes of a key that is not accepted.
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

/// Codes of an account that is not served.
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

/// Phrases of an account that is not served.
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

/// Whom a refusal of an account is about.
const ACCOUNTS: [&str; 11] = [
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

/// Whom a refusal of a key is about.
const KEYS: [&str; 7] = [
    "api key",
    "api-key",
    "api_key",
    "access token",
    "security token",
    "credentials",
    "invalid key",
];

/// What is wrong with an account or a key.
const STATES: [&str; 21] = [
    "flagged",
    "banned",
    "restricted",
    "invalid",
    "incorrect",
    "not valid",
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

/// What follows from an error with this status, where there is one.
pub(super) fn of(status: Option<u16>, said: &Said) -> FailureKind {
    let (code, words) = forms(said);
    let code_has = |names: &[&str]| names.iter().any(|name| code.contains(name));
    let words_have = |phrases: &[&str]| phrases.iter().any(|phrase| words.contains(phrase));
    // What a server says of itself while it fails is no verdict on the request.
    let is_verdict = status.is_none_or(|status| status < 500);
    let is_wrong = |whom: &[&str]| is_verdict && says_wrong(&words, whom);
    let is_limited =
        status == Some(429) || code_has(&RATE_CODES) || words_have(&RATE_WORDS) || words_have(&WAIT_WORDS);
    // An account is flagged and moderated in the same words as a document.
    let is_of_account = code_has(&ACCOUNT_CODES) || code_has(&KEY_CODES) || is_wrong(&ACCOUNTS);
    let is_filter = is_verdict && !is_limited && !is_of_account && words_have(&FILTER_WORDS);
    if code_has(&FILTER_CODES) || is_filter {
        return FailureKind::Filtered;
    }
    if is_limited && status != Some(413) {
        return of_limit(said, &code, &words);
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
    if status == Some(401) || code_has(&KEY_CODES) || is_wrong(&KEYS) {
        return FailureKind::Key;
    }
    if is_wrong(&ACCOUNTS) || (is_verdict && words_have(&ACCOUNT_WORDS)) {
        return FailureKind::Account;
    }
    of_status(status, &code)
}

/// Whether an error that may pass is a rate limit. Within a stream it has a code and no status.
pub(super) fn is_rate_limit(status: Option<u16>, said: &Said) -> bool {
    let (code, _) = forms(said);
    status.map_or_else(
        || RATE_CODES.iter().any(|name| code.contains(name)),
        |status| status == 429,
    )
}

/// A limit that was reached: of one request, of the account, or, most often, of this minute. What says how long to wait
/// will pass, whatever else it says of plans and bills.
fn of_limit(said: &Said, code: &str, words: &str) -> FailureKind {
    let has = |text: &str, parts: &[&str]| parts.iter().any(|part| text.contains(part));
    if has(code, &LENGTH_CODES) || has(words, &ABOVE_RATE_WORDS) || asks_above_limit(words) {
        return FailureKind::TooLong;
    }
    if has(code, &CAP_CODES) || (has(words, &CAP_WORDS) && !has(words, &WAIT_WORDS)) {
        return FailureKind::Account;
    }
    if has(code, &RATE_CODES) {
        return FailureKind::Passing;
    }
    if has(code, &ACCOUNT_CODES) {
        return FailureKind::Account;
    }
    if said.wait.is_some() || has(words, &RATE_WORDS) || has(words, &WAIT_WORDS) {
        return FailureKind::Passing;
    }
    if has(words, &ACCOUNT_WORDS) || says_wrong(words, &ACCOUNTS) {
        FailureKind::Account
    } else {
        FailureKind::Passing
    }
}

/// What a status alone says.
fn of_status(status: Option<u16>, code: &str) -> FailureKind {
    match status {
        Some(403) => FailureKind::Account,
        // Nothing in a request decides these: its address, a proxy or the server does.
        Some(300..=399 | 404 | 405 | 407 | 410 | 421 | 426 | 501 | 505) => FailureKind::Astray,
        Some(408 | 409 | 425 | 429 | 500..=599) => FailureKind::Passing,
        Some(_) => FailureKind::Refused,
        None if ["invalidrequest", "invalidprompt", "invalidimage"]
            .iter()
            .any(|name| code.contains(name)) =>
        {
            FailureKind::Refused
        }
        None => FailureKind::Passing,
    }
}

/// Whether one sentence names one of these and what is wrong with it.
fn says_wrong(words: &str, whom: &[&str]) -> bool {
    let has = |text: &str, parts: &[&str]| parts.iter().any(|part| text.contains(part));
    words
        .split(['.', '!', ';'])
        .any(|sentence| has(sentence, whom) && has(sentence, &STATES))
}

/// The code and the words in the forms that they are compared in. A code of several words is words, and an address is
/// none: it leads to the page about bills whatever has happened.
fn forms(said: &Said) -> (String, String) {
    let lower = said.kind.to_ascii_lowercase();
    let words = said.message.to_ascii_lowercase();
    let is_word = |word: &&str| !word.contains("://");
    let words = words.split(' ').filter(is_word).collect::<Vec<_>>().join(" ");
    if lower.contains(' ') {
        return (String::new(), format!("{lower}: {words}"));
    }
    let code = lower.chars().filter(char::is_ascii_alphanumeric).collect();
    (code, words)
}

/// Whether the words name a limit and a single request above it: `Limit 30000, Requested 40100`.
fn asks_above_limit(words: &str) -> bool {
    let asked = number_behind(words, "requested");
    let limit = number_behind(words, "limit");
    asked.is_some_and(|asked| limit.is_some_and(|limit| asked > limit))
}

/// The first number that follows this name at once.
fn number_behind(words: &str, name: &str) -> Option<u64> {
    words.match_indices(name).find_map(|(at, _)| {
        let rest = words[at + name.len()..].trim_start_matches([' ', ':', '=']);
        let number = rest.chars().take_while(|c| c.is_ascii_digit() || *c == ',');
        let digits: String = number.filter(char::is_ascii_digit).collect();
        digits.parse().ok()
    })
}
