//! Redaction of API keys in providers' messages.
//!
//! Providers echo a wrong key in their errors, and gateways echo the key of their upstream provider. So both the
//! configured key and anything that looks like a key are removed.

use anthill_text::redact;
use reqwest::Url;
use reqwest::header::{HeaderName, HeaderValue};

/// The label that replaces a key.
const LABEL: &str = "redacted";
const PLACEHOLDER: &str = "[redacted]";
const LOOKALIKE_CHARS_MIN: usize = 12;
/// A configured value of at least this length is treated as a secret, whatever its name.
const SECRET_BYTES_MIN: usize = 16;
const PREFIXES: [&str; 8] = ["sk-", "sk_", "gsk_", "xai-", "AIza", "key-", "pk-", "hf_"];

/// Removes known secrets, and words that look like keys, from text.
#[derive(Clone, Default)]
pub(crate) struct KeyRedactor {
    /// Matches the known secrets in whatever form a response echoes them.
    known: redact::Redactor,
}

impl KeyRedactor {
    pub(crate) fn new(key: Option<&str>) -> Self {
        Self {
            known: redact::Redactor::new(key.map(|key| (LABEL, key))),
        }
    }

    /// Creates a redactor for the query values and sensitive header values that may be secrets.
    pub(crate) fn from_extras<'a>(
        url: &Url,
        headers: impl Iterator<Item = (&'a HeaderName, &'a HeaderValue)>,
    ) -> Self {
        let sensitive = headers.filter(|(_, value)| value.is_sensitive());
        let headers = sensitive.filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut pairs: Vec<(String, String)> = url.query_pairs().into_owned().chain(headers).collect();
        pairs.retain(|(name, value)| value.len() >= SECRET_BYTES_MIN || redact::is_secret(name, value));
        // A server may repeat a token without its scheme.
        let values = pairs
            .iter()
            .map(|(_, value)| value.strip_prefix("Bearer ").unwrap_or(value));
        Self {
            known: redact::Redactor::new(values.map(|value| (LABEL, value))),
        }
    }

    /// Returns `text` with all keys redacted.
    pub(crate) fn redact(&self, text: &str) -> String {
        let text = self.known.redact(text);
        let mut clean = String::with_capacity(text.len());
        let mut rest = &*text;
        while let Some(start) = rest.find(is_key_char) {
            let word_end = rest[start..]
                .find(|c| !is_key_char(c))
                .map_or(rest.len(), |length| start + length);
            let word = &rest[start..word_end];
            clean.push_str(&rest[..start]);
            clean.push_str(if looks_like_key(word) { PLACEHOLDER } else { word });
            rest = &rest[word_end..];
        }
        clean.push_str(rest);
        clean
    }
}

fn is_key_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '*')
}

fn looks_like_key(word: &str) -> bool {
    word.len() >= LOOKALIKE_CHARS_MIN && PREFIXES.iter().any(|prefix| word.starts_with(prefix))
}

#[cfg(test)]
mod tests;
