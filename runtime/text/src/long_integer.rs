//! Integers beyond 64 bits in JSON, such as the number of a SIM card. `serde_json` would round them to floats.

use std::borrow::Cow;

pub use anthill_contracts::long_integer::{as_float, would_be_rounded};
use serde::de::IgnoredAny;
use serde_json::Value;

mod schema;

pub use schema::{advice_for_error, exact_validator};

/// The advice that follows a schema's objection to a quoted integer. Without it, a model may drop digits to make it fit.
const ADVICE: &str = " (it has too many digits for an integer: do not shorten it; the schema's author must declare it as a string)";

/// The advice for a long integer in a `number` field, which holds floats.
const NUMBER_ADVICE: &str =
    " (it has too many digits for a number: write it with an exponent, such as 1.5e25)";

/// The advice for a float in an `integer` field if it [may have lost digits](may_have_lost_digits).
pub const FLOAT_ADVICE: &str = " (write every digit of a large integer, without a fraction or an exponent)";

/// Whether a violation is about an integer that is too long for its field. No model should be asked to repair that, because
/// it could only change the integer.
pub fn is_too_long(violation: &str) -> bool {
    violation.ends_with(ADVICE)
}

/// Whether a whole float is so large that other integers are parsed as the same float.
pub fn may_have_lost_digits(float: f64) -> bool {
    float.abs() >= 2f64.powi(53)
}

/// Turns each integer that parsing would round into a string, so that it keeps its digits.
pub fn quote_long_integers(json: &str) -> Cow<'_, str> {
    let mut quoted = String::new();
    let mut copied = 0;
    let mut is_in_string = false;
    let mut at = 0;
    while let Some(byte) = json.as_bytes().get(at) {
        let start = at;
        at += 1;
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => at += 1,
            b'-' | b'0'..=b'9' if !is_in_string => {
                let rest = json[at..].bytes();
                at += rest.take_while(|byte| b"0123456789.eE+-".contains(byte)).count();
                let number = &json[start..at];
                if would_be_rounded(number) {
                    quoted.extend([&json[copied..start], "\"", number, "\""]);
                    copied = at;
                }
            }
            _ => {}
        }
    }
    if copied == 0 {
        Cow::Borrowed(json)
    } else {
        Cow::Owned(quoted + &json[copied..])
    }
}

/// Parses a user's or an agent's JSON, with its long integers as strings. Use it for any value that is compared, shown or
/// written again.
pub fn parse(json: &[u8]) -> serde_json::Result<Value> {
    match str::from_utf8(json).map(quote_long_integers) {
        // An error must have its position in the original.
        Ok(Cow::Owned(exact)) => {
            serde_json::from_slice::<IgnoredAny>(json).and_then(|_| serde_json::from_str(&exact))
        }
        _ => serde_json::from_slice(json),
    }
}

/// Returns what to add to a schema's objection to a value, given its text if it is a string.
pub fn advice_for(string: Option<&str>) -> &'static str {
    if string.is_some_and(would_be_rounded) {
        ADVICE
    } else {
        ""
    }
}

#[cfg(test)]
mod fuzz;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_integers_that_would_be_rounded_are_quoted() {
        for long in [
            "89014103211118510720",
            "89014103211118510000",
            "25000000000000000000",
            "18446744073709551616",
            "-9223372036854775809",
            &"7".repeat(400),
        ] {
            let json = format!(r#"{{"é\\": [{long},{long}], "b": "\"{long}"}}"#);
            let expected = format!(r#"{{"é\\": ["{long}","{long}"], "b": "\"{long}"}}"#);
            assert_eq!(quote_long_integers(&json), expected);
            assert_eq!(advice_for(Some(long)), ADVICE);
            assert_eq!(parse(long.as_bytes()).ok(), Some(long.into()));
            let invalid = format!("[{long}, x]");
            let column = parse(invalid.as_bytes()).map_err(|error| error.column());
            assert_eq!(column, Err(long.len() + 4));
        }
        for kept in [
            "18446744073709551615",
            "-9223372036854775808",
            "6.022e23",
            "0.89014103211118510720",
            "89014103211118510720.5",
            "89014103211118510720e-3",
            "-",
            "\\é1",
            "",
        ] {
            assert_eq!(quote_long_integers(kept), kept);
            assert_eq!(advice_for(Some(kept)), "");
        }
    }
}
