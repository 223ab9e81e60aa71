//! Finds the cells of a CSV file that a spreadsheet would run as formulas.

const SIGNS: [char; 3] = ['+', '-', '@'];
const OPERATORS: [char; 14] = [
    ':', '+', '-', '*', '/', '^', '&', '=', '<', '>', '(', ',', ';', '@',
];

/// Whether a spreadsheet would run a cell as a formula. Text after a sign counts only if it could call a function or a
/// program, read a cell or calculate. So amounts, phone numbers, mentions and list items do not.
pub(crate) fn is_formula(text: &str) -> bool {
    let text = text.trim_start();
    text.starts_with(['=', '＝'])
        || text.starts_with(SIGNS) && (has_call(text) || has_reference(text) || is_calculation(text))
}

/// Whether a name precedes a parenthesis. A word of a sentence has a space before the parenthesis, follows no operator, and
/// has no argument such as a quoted text or a cell.
fn has_call(text: &str) -> bool {
    let parts: Vec<&str> = text.split('(').collect();
    parts.windows(2).any(|pair| {
        let head = pair[0].trim_end();
        let before = head.trim_end_matches(|letter: char| letter.is_alphanumeric() || "._".contains(letter));
        let is_operand = before
            .trim_end()
            .chars()
            .next_back()
            .is_none_or(|last| OPERATORS.contains(&last));
        let has_argument = pair[1].contains('"') || words(pair[1]).any(is_cell);
        head[before.len()..].contains(char::is_alphabetic)
            && (head.len() == pair[0].len() || is_operand || has_argument)
    })
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '$')
}

/// Whether a word is a reference such as `B2` or `$B$2`.
fn is_cell(word: &str) -> bool {
    let word = word.replace('$', "");
    let row = word.trim_start_matches(|letter: char| letter.is_ascii_alphabetic());
    (1..=3).contains(&(word.len() - row.len())) && row.parse::<u32>().is_ok()
}

/// Whether the text could refer to another sheet, file or program, as `Sheet!A1`, `Table[column]` and `program|topic!item` do.
fn has_reference(text: &str) -> bool {
    let starts_name =
        |rest: &str| rest.starts_with(|letter: char| letter.is_alphanumeric() || "$'_".contains(letter));
    text.match_indices('[')
        .any(|(at, _)| text[..at].ends_with(char::is_alphanumeric))
        || text.split('!').skip(1).any(starts_name)
        || text.split_once('|').is_some_and(|(_, rest)| rest.contains('!'))
}

/// Whether the text is an expression with a cell, a range or an operator. Phone numbers contain `-` and `/`, so these do not
/// count, and neither does a text in which only a space separates two words.
fn is_calculation(text: &str) -> bool {
    let code = text.split('"').step_by(2).collect::<Vec<_>>().join("0");
    let parts: Vec<&str> = code.split_whitespace().collect();
    let is_prose = parts.windows(2).any(|pair| {
        pair[0].ends_with(|last: char| last.is_alphanumeric() || ".,:!?".contains(last))
            && pair[1].starts_with(char::is_alphanumeric)
    });
    if is_prose || code.trim_end().replace(',', ".").parse::<f64>().is_ok() {
        return false;
    }
    let body = code.trim_start_matches(OPERATORS).trim_end_matches('+');
    let is_column =
        |name: &str| (1..=3).contains(&name.len()) && name.chars().all(|letter| letter.is_ascii_alphabetic());
    body.contains(['+', '*', '^', '&', '=', '<', '>'])
        || words(body).any(is_cell)
        || body
            .split_once(':')
            .is_some_and(|(first, last)| is_column(first) && is_column(last))
}

/// Returns a cell's text without the apostrophe that escapes a formula.
pub fn unescape_formula(text: &str) -> &str {
    // Earlier versions escaped any text after a sign.
    let is_escaped = |rest: &&str| is_formula(rest) || rest.trim_start().starts_with(SIGNS);
    text.strip_prefix('\'').filter(is_escaped).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_formulas_count() {
        for text in [
            "-5%",
            "-1.5E+10",
            "-$3,000",
            "+1 (202) 555-0100",
            "+49 30/123456",
            "+/- 3",
            "-",
            "--",
            "+++",
            "@shop",
            "@shop thanks! See you (soon)",
            "- a list item",
            "-3 to +5",
            "a=1",
        ] {
            assert!(!is_formula(text), "{text}");
        }
        for text in [
            "=A1",
            "+A2&\" is secret\"",
            "+B2*rate",
            "+A:A",
            "+Table1[pay]",
            "+A1:INDIRECT (\"B2\")",
            "+A2 hyperlink (\"x\")",
            " \t=1",
            "+1+1",
            "-A1",
            "+$B$2*2",
            "@SUM(1,2)",
            "+sum (1)",
            "-a b+HYPERLINK(\"x\")",
            "-(HYPERLINK (A1))",
            "-2+3+cmd|' /C calc'! A0",
            "+'[b.xlsx]S'!A1",
        ] {
            assert!(is_formula(text), "{text}");
            assert_eq!(unescape_formula(&format!("'{text}")), text);
        }
    }
}
