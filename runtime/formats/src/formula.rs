//! Finds the cells of a CSV file that a spreadsheet would run as formulas.

const SIGNS: [char; 3] = ['+', '-', '@'];
const OPERATORS: [char; 13] = ['+', '-', '*', '/', '^', '&', '=', '<', '>', '(', ',', ';', '@'];

/// Whether a spreadsheet would run a cell as a formula. Text after a sign counts only if it could call a function or a
/// program, read a cell or calculate. So amounts, phone numbers, mentions and list items do not.
pub(crate) fn is_formula(text: &str) -> bool {
    let text = text.trim_start();
    text.starts_with(['=', '＝'])
        || text.starts_with(SIGNS) && (has_call(text) || has_reference(text) || is_calculation(text))
}

/// Whether a name precedes a parenthesis. With a space between them, the name must follow an operator, unlike a word of a
/// sentence.
fn has_call(text: &str) -> bool {
    text.split_inclusive('(')
        .filter_map(|part| part.strip_suffix('('))
        .any(|part| {
            let head = part.trim_end();
            let before =
                head.trim_end_matches(|letter: char| letter.is_alphanumeric() || "._".contains(letter));
            let is_operand = before
                .trim_end()
                .chars()
                .next_back()
                .is_none_or(|last| OPERATORS.contains(&last));
            head[before.len()..].contains(char::is_alphabetic) && (head.len() == part.len() || is_operand)
        })
}

/// Whether the text could refer to another sheet, file or program, as `Sheet!A1` and `program|topic!item` do.
fn has_reference(text: &str) -> bool {
    let starts_name =
        |rest: &str| rest.starts_with(|letter: char| letter.is_alphanumeric() || "$'_".contains(letter));
    text.split('!').skip(1).any(starts_name)
        || text.split_once('|').is_some_and(|(_, rest)| rest.contains('!'))
}

/// Whether the text combines numbers and cell references. Phone numbers contain `-` and `/`, so these do not count.
fn is_calculation(text: &str) -> bool {
    let is_cell = |word: &str| {
        let row = word.trim_start_matches(|letter: char| letter.is_ascii_alphabetic());
        (1..=3).contains(&(word.len() - row.len())) && row.parse::<u32>().is_ok()
    };
    let text = text.replace(['$', ' '], "");
    if text.replace(',', ".").parse::<f64>().is_ok() {
        return false;
    }
    let words: Vec<&str> = text
        .split(|letter: char| !letter.is_alphanumeric())
        .filter(|word| word.contains(char::is_alphabetic))
        .collect();
    let has_operator = text
        .trim_start_matches(OPERATORS)
        .trim_end_matches('+')
        .contains(['+', '*', '^', '&', '=', '<', '>']);
    words.iter().all(|word| is_cell(word)) && (has_operator || !words.is_empty())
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
