//! Errors and results of Rust agents and tools, including whether a failed write took effect.

use std::any::Any;
use std::fmt;
use std::panic::AssertUnwindSafe;

use anthill_text::long_integer::quote_long_integers;
use futures::FutureExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The name of the JSON field in which an agent's output is wrapped. The wrapper is needed because a bare string would be
/// stored as trimmed text.
pub(super) const OUTPUT: &str = "agent_output";

/// Any error of an agent, a tool or a step.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The result of an agent, a tool or a step.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error for a call that definitely changed nothing. Any other error leaves a write in doubt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoEffect(pub String);

impl fmt::Display for NoEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NoEffect {}

/// Runs a tool or step and returns its result as JSON. Converts a panic into an error.
pub(super) async fn run_to_json<T: Serialize>(work: impl Future<Output = Result<T>>) -> Result<String> {
    let result = AssertUnwindSafe(work).catch_unwind().await;
    Ok(serde_json::to_string(
        &result.map_err(|panic| panic_message(&*panic))??,
    )?)
}

/// Decodes a result as JSON, falling back to a plain string.
pub(super) fn decode<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    decode_json(text).or_else(|error| serde_json::from_value(text.into()).map_err(|_| error))
}

/// Decodes JSON. A long integer becomes a string, unless `T` needs a number there, such as a `u128`.
pub(super) fn decode_json<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_str(&quote_long_integers(text)).or_else(|_| serde_json::from_str(text))
}

/// Returns the message of a panic.
pub(super) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("it panicked: {}", text.unwrap_or("no message"))
}

/// Formats an error with its chain of causes.
pub(super) fn error_message(error: &Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::decode;

    #[test]
    fn a_long_integer_keeps_its_digits() {
        let sim = 89_014_103_211_118_510_721_u128;
        let json = format!("[{sim}]");
        assert_eq!(decode(&json).ok(), Some([sim]));
        assert_eq!(decode(&json).ok(), Some([Value::from(sim.to_string())]));
    }
}
