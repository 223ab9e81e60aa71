//! Recognizes integers beyond 64 bits, which JSON values hold as strings so that they keep their digits.

/// Whether the text is an integer beyond 64 bits, which parsing would turn into a float.
pub fn would_be_rounded(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let is_integer =
        digits.starts_with(|first| first != '0') && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_integer && text.parse::<i64>().is_err() && text.parse::<u64>().is_err()
}

/// Returns the float that prints as this long integer, if there is one. JavaScript and Go write floats below 1e21 without
/// an exponent, so only a schema can say which of the two was meant.
pub fn as_float(text: &str) -> Option<f64> {
    let float: f64 = would_be_rounded(text).then(|| text.parse().ok())??;
    (float.to_string() == text).then_some(float)
}
