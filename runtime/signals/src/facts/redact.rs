//! Redaction of secrets and of data that identifies a person or a machine.
//!
//! Each rule finds candidates by their shape, and skips the ones that look like code. Every byte outside a match is
//! preserved, and redaction is idempotent.

use std::borrow::Cow;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::{LazyLock, PoisonError, RwLock};

use anthill_contracts::knowledge::signal::{Signal, SignalBody};
use regex::Regex;

mod keys;
mod named;
mod numbers;

const SECRET: &str = "[secret]";
const EMAIL: &str = "[email]";
const ADDRESS: &str = "[address]";
const USER: &str = "[user]";
const NUMBER: &str = "[number]";
const CUSTOM_MASK: &str = "[masked]";

const KEY_BLOCK: &str = r"(?s)-----BEGIN.*?(?:-----END.*?-----|$)";
const URL_USER: &str = r#"://[^\s/?#"']+@"#;
// Only Latin, Greek and Cyrillic letters: a script without spaces would make a whole sentence part of the address.
const EMAIL_ADDRESS: &str = r"[[:word:]À-ӿ.+-]+@(?:[[:word:]À-ӿ-]+\.)+[[:alpha:]À-ӿ]{2,}";
const HOME: &str = r"(?:/(?:home|[Uu]sers)/|\\Users\\+)(?:[.-]?\w)+";
const IP_V4: &str = r"[0-9]+(?:\.[0-9]+){3,}(?::[0-9]+)?";
const IP_V6: &str = r"[[:xdigit:]]{4}(?:::?[[:xdigit:]]{1,4})+(?:::)?";

static RULES: LazyLock<[RedactionRule; 12]> = LazyLock::new(|| {
    [
        RedactionRule::new(KEY_BLOCK, SECRET, |found| Some(found.range())),
        RedactionRule::new(URL_USER, USER, locate_url_user),
        RedactionRule::new(named::NAME, SECRET, named::locate_value),
        RedactionRule::new(EMAIL_ADDRESS, EMAIL, locate_email),
        RedactionRule::new(HOME, USER, locate_home_owner),
        RedactionRule::new(IP_V4, ADDRESS, locate_ip_address),
        RedactionRule::new(IP_V6, ADDRESS, locate_ip_address),
        RedactionRule::new(numbers::IBAN, NUMBER, numbers::locate_iban),
        RedactionRule::new(keys::BASE64, SECRET, keys::locate_base64),
        RedactionRule::new(keys::WORD, SECRET, keys::locate_key_in_word),
        RedactionRule::new(numbers::LONG, NUMBER, numbers::locate_long),
        RedactionRule::new(numbers::LABELLED, NUMBER, numbers::locate_labelled),
    ]
});

/// The operator's patterns. They are process-wide, because all text that enters the knowledge base passes through here.
static CUSTOM_RULES: RwLock<Vec<RedactionRule>> = RwLock::new(Vec::new());

/// A redaction pattern that an operator has configured.
pub struct MaskPattern(Regex);

impl MaskPattern {
    /// Compiles a regular expression, or returns the reason why it is invalid.
    pub fn new(pattern: &str) -> Result<Self, String> {
        let regex = Regex::new(pattern).map_err(|error| error.to_string())?;
        if ["", CUSTOM_MASK, SECRET, EMAIL, ADDRESS, USER, NUMBER]
            .iter()
            .any(|text| regex.is_match(text))
        {
            return Err(format!(
                "it matches empty text or a mask such as `{CUSTOM_MASK}`: make it narrower"
            ));
        }
        Ok(Self(regex))
    }
}

/// Adds patterns to the process-wide redaction rules.
pub fn add_mask_patterns(masks: Vec<MaskPattern>) {
    let mut rules = CUSTOM_RULES.write().unwrap_or_else(PoisonError::into_inner);
    for MaskPattern(pattern) in masks {
        if rules.iter().all(|rule| rule.pattern.as_str() != pattern.as_str()) {
            rules.push(RedactionRule {
                pattern,
                mask: CUSTOM_MASK,
                locate: |found| Some(found.range()).filter(|range| !range.is_empty()),
            });
        }
    }
}

/// Returns the byte range to mask for a candidate, if any, as offsets into the whole text.
type Locate = fn(&RedactionCandidate<'_>) -> Option<Range<usize>>;

struct RedactionRule {
    pattern: Regex,
    mask: &'static str,
    locate: Locate,
}

/// A match of a rule's pattern, with the text around it.
struct RedactionCandidate<'a> {
    before: &'a str,
    text: &'a str,
    after: &'a str,
}

impl RedactionCandidate<'_> {
    const fn range(&self) -> Range<usize> {
        self.before.len()..self.before.len() + self.text.len()
    }

    /// Returns the range of a suffix of the match.
    const fn suffix_range(&self, suffix: &str) -> Range<usize> {
        let end = self.range().end;
        end - suffix.len()..end
    }

    fn is_inside_word(&self) -> bool {
        let is_letter = |c: char| c.is_ascii_alphanumeric();
        self.before.ends_with(is_letter) || self.after.starts_with(is_letter)
    }
}

impl RedactionRule {
    fn new(pattern: &str, mask: &'static str, locate: Locate) -> Self {
        Self {
            pattern: compile(pattern),
            mask,
            locate,
        }
    }

    /// Returns the masked text, or `None` if there is nothing to mask.
    fn apply(&self, text: &str) -> Option<String> {
        let mut masked = String::new();
        let mut copied = 0;
        for found in self.pattern.find_iter(text) {
            let candidate = RedactionCandidate {
                before: &text[..found.start()],
                text: found.as_str(),
                after: &text[found.end()..],
            };
            if found.start() >= copied
                && let Some(range) = (self.locate)(&candidate)
                && text[range.clone()] != *self.mask
            {
                masked.extend([&text[copied..range.start], self.mask]);
                copied = range.end;
            }
        }
        (copied > 0).then(|| masked + &text[copied..])
    }
}

/// Finds the first of a signal's texts that redaction would change, and returns its redacted form.
pub fn first_redaction(signal: &Signal) -> Option<String> {
    let required = signal.trigger.require.values().map(String::as_str);
    let said = match &signal.body {
        SignalBody::Text { text } => text,
        SignalBody::Action { args, .. } => args,
    };
    let mut texts = required.chain([said.as_str(), signal.source.as_str()]);
    texts.find_map(|text| Some(redact(text)).filter(|redacted| redacted != text))
}

/// Replaces secrets and identifiers with a word in brackets, such as `[secret]`.
pub fn redact(text: &str) -> String {
    let mut masked = Cow::Borrowed(text);
    let own = CUSTOM_RULES.read().unwrap_or_else(PoisonError::into_inner);
    // A mask changes the context of its neighbors, so the rules start over after each change.
    for _ in 0..text.len() {
        match own.iter().chain(&*RULES).find_map(|rule| rule.apply(&masked)) {
            Some(next) => masked = Cow::Owned(next),
            None => break,
        }
    }
    masked.into_owned()
}

/// Returns whether a URL in the text contains a password.
pub(crate) fn has_credentials(text: &str) -> bool {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| compile(URL_USER));
    let mut logins = PATTERN
        .find_iter(text)
        .filter_map(|found| url_userinfo(found.as_str()).split_once(':'));
    logins.any(|(_, password)| !named::is_template(password))
}

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the patterns are constant and tested")
}

/// Strips the delimiters from a match of [`URL_USER`].
fn url_userinfo(found: &str) -> &str {
    &found["://".len()..found.len() - 1]
}

fn locate_url_user(found: &RedactionCandidate<'_>) -> Option<Range<usize>> {
    let login = url_userinfo(found.text);
    let password = login.split_once(':').map_or(login, |(_, password)| password);
    let end = found.range().end - 1;
    (login != "git" && !named::is_template(password)).then(|| end - login.len()..end)
}

fn locate_email(found: &RedactionCandidate<'_>) -> Option<Range<usize>> {
    let (_, ending) = found.text.rsplit_once('.')?;
    let is_code = found.text.starts_with("git@")
        || found.before.ends_with('$')
        || matches!(ending, "png" | "jpg" | "webp" | "svg" | "service");
    (!is_code).then(|| found.range())
}

fn locate_home_owner(found: &RedactionCandidate<'_>) -> Option<Range<usize>> {
    let owner = found.text.rsplit(['/', '\\']).next()?;
    let is_path = |c: char| c.is_ascii_alphanumeric() || "/._-@".contains(c);
    let parent = found.before.rsplit(|c| !is_path(c)).next()?;
    let is_home = if found.text.starts_with("/users/") {
        // `/users/` is more often a URL route than a home directory.
        parent.is_empty() && found.after.starts_with('/') && owner.starts_with(char::is_alphabetic)
    } else {
        found.text.starts_with('\\') || parent.is_empty() || parent.starts_with(['/', '-'])
    };
    (is_home && !matches!(owner, "me" | "user" | "username")).then(|| found.suffix_range(owner))
}

fn locate_ip_address(found: &RedactionCandidate<'_>) -> Option<Range<usize>> {
    let with_port = found.text.split_once(':').filter(|(host, _)| host.contains('.'));
    let address: IpAddr = with_port.map_or(found.text, |(host, _)| host).parse().ok()?;
    let is_code = found.is_inside_word()
        || found.before.ends_with("==")
        || !found.text.contains(|c: char| c.is_ascii_digit());
    (!is_code && !address.is_loopback() && !address.is_unspecified()).then(|| found.range())
}

#[cfg(test)]
mod tests;
