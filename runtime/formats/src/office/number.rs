//! Formats the numbers and dates of cells. Dates use ISO 8601, since their displayed form depends on the reader's locale.

use calamine::ExcelDateTime;

const DAY_SECONDS: f64 = 86_400.0;

pub(super) fn format_date(value: ExcelDateTime) -> String {
    let days = value.as_f64();
    let seconds = (days.abs() * DAY_SECONDS).round();
    if value.is_duration() {
        let sign = if days < 0.0 { "-" } else { "" };
        let hours = (seconds / 3600.0).floor();
        let minutes = (seconds % 3600.0 / 60.0).floor();
        return format!("{sign}{hours}:{minutes:02}:{:02}", seconds % 60.0);
    }
    // The limit is the year 10000, which no spreadsheet shows as a date.
    if !(0.0..2_958_466.0).contains(&days) {
        return format_general(days);
    }
    let (year, month, day, hour, minute, second, _) = value.to_ymd_hms_milli();
    let time = match second {
        0 => format!("{hour:02}:{minute:02}"),
        _ => format!("{hour:02}:{minute:02}:{second:02}"),
    };
    match (days < 1.0, time == "00:00") {
        (true, _) => time,
        (false, true) => format!("{year:04}-{month:02}-{day:02}"),
        (false, false) => format!("{year:04}-{month:02}-{day:02} {time}"),
    }
}

/// Formats a number with the 15 significant digits that spreadsheets keep.
pub(super) fn format_general(value: f64) -> String {
    let rounded: f64 = format!("{value:.14e}").parse().unwrap_or(value);
    if rounded == 0.0 || (1e-9..1e21).contains(&rounded.abs()) {
        rounded.to_string()
    } else {
        format!("{rounded:E}")
    }
}

/// Applies a number format such as `#,##0.00 "€"` or `0%`. Fractions, exponents and conditions fall back to
/// `format_general`.
pub(super) fn apply_format(value: f64, code: &str) -> String {
    let sections: Vec<&str> = code.split(';').collect();
    // A section that marks negative numbers by colour alone still needs the sign.
    let negative = sections.get(1).filter(|_| value < 0.0);
    match negative
        .and_then(|it| Pattern::parse(it))
        .filter(Pattern::has_sign)
    {
        Some(pattern) => pattern.apply(-value),
        None => {
            Pattern::parse(sections[0]).map_or_else(|| format_general(value), |pattern| pattern.apply(value))
        }
    }
}

#[derive(Default)]
struct Pattern {
    before: String,
    /// Digit placeholders with their separators.
    digits: String,
    after: String,
    is_percent: bool,
}

impl Pattern {
    fn parse(section: &str) -> Option<Self> {
        let mut pattern = Self::default();
        let mut letters = section.chars();
        while let Some(letter) = letters.next() {
            let literal: String = match letter {
                '0' | '#' | '?' | '.' | ',' if pattern.after.trim().is_empty() => {
                    pattern.after.clear();
                    pattern.digits.push(letter);
                    continue;
                }
                '0' | '#' | '?' | '/' | 'E' | 'e' | 'G' | '@' => return None,
                '"' => letters.by_ref().take_while(|&letter| letter != '"').collect(),
                '\\' => letters.next().into_iter().collect(),
                '_' | '*' => letters.next().map(|_| String::new())?,
                '[' => {
                    let inner: String = letters.by_ref().take_while(|&letter| letter != ']').collect();
                    if inner.starts_with(['<', '>', '=']) {
                        return None;
                    }
                    let currency = inner.strip_prefix('$').and_then(|it| it.split('-').next());
                    currency.unwrap_or("").to_owned()
                }
                _ => letter.to_string(),
            };
            pattern.is_percent |= letter == '%';
            let side = if pattern.digits.is_empty() {
                &mut pattern.before
            } else {
                &mut pattern.after
            };
            side.push_str(&literal);
        }
        // Reject a trailing comma: it scales by 1,000, which would misstate a value that is read without its
        // column's caption.
        (pattern.digits.contains(['0', '#']) && !pattern.digits.ends_with(',')).then_some(pattern)
    }

    fn has_sign(&self) -> bool {
        self.before.contains(['-', '(']) || self.after.trim_start().starts_with('-')
    }

    fn apply(&self, value: f64) -> String {
        let (whole_digits, decimals) = self.digits.split_once('.').unwrap_or((&self.digits, ""));
        let scaled = value.abs() * if self.is_percent { 100.0 } else { 1.0 };
        // Spreadsheets round a decimal half away from zero, although its binary value may be slightly less.
        let rounded = format!("{:.*}", decimals.len().min(15), scaled * (1.0 + f64::EPSILON));
        let (whole, fraction) = rounded.split_once('.').unwrap_or((&rounded, ""));
        let whole = format!(
            "{whole:0>width$}",
            width = whole_digits.matches('0').count().min(30)
        );
        let mut number = String::new();
        for (index, digit) in whole.char_indices() {
            if index > 0 && (whole.len() - index) % 3 == 0 && whole_digits.contains(',') {
                number.push(',');
            }
            number.push(digit);
        }
        let kept = fraction
            .trim_end_matches('0')
            .len()
            .max(decimals.matches('0').count());
        if kept > 0 {
            number.extend([".", &fraction[..kept.min(fraction.len())]]);
        }
        let sign = if value < 0.0 { "-" } else { "" };
        format!("{sign}{}{number}{}", self.before, self.after)
    }
}

#[cfg(test)]
mod tests;
