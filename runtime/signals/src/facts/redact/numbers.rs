//! Recognizes card, account and telephone numbers. Check digits are ignored, because a mistyped number is still personal.

use std::ops::Range;

use super::RedactionCandidate;

pub(super) const IBAN: &str = r"(?x) (?-u:\b) [A-Za-z]{2} [0-9]{2}
    (?: [[:alnum:]]{11,30}
      | (?:\p{Zs}[a-z]{4})? (?:[\p{Zs}-][A-Z0-9]{4}){2,7} (?:[\p{Zs}-][0-9][A-Z0-9]{0,2})?
    ) (?-u:\b)";

pub(super) const LONG: &str = r"(?x)
    [0-9]{4}-[01][0-9]-[0-3][0-9] (?-u:\b)                                   # A date, which must not join its neighbours.
    | [0-9]{4} (?:[\s-]{1,3}[0-9]{4,}){2,} (?:[\p{Zs}-][0-9]{3}(?-u:\b))?    # A card.
    | \+[0-9]{1,3} (?:[\p{Zs}().-]{1,2}[0-9]+){2,}                           # An international telephone number.
    | (?:\([0-9]{3}\)|[0-9]{3}) \p{Zs}[0-9]{2,3} [\p{Zs}-][0-9]{4,}          # A national one.
    | \+?\d+ (?:[.-]\d+)*";

/// A shorter number that follows a label such as "account" or "PIN".
pub(super) const LABELLED: &str = r#"(?xi-u) \b
    (?: (?:account|acct|a/c|card|routing|sort[\ _-]?code) (?:[\ _-]?(?:number|num|no\.?))? (?:\ is)? [\ :=\#"']* \d(?:[\ -]?\d){5,}
      | (?:cvv|cvc|security\ code) (?:\ is)? [\ :="']* \d{3,4}
      | pin (?:\ code|\ number)? (?:\ is)? [\ :="']* \d{4,8}
    ) \b"#;

/// Minimum number of digits for an unlabelled number to identify a person.
const DIGITS_MIN: usize = 9;

/// Minimum number of digits in a card number.
const CARD_DIGITS_MIN: usize = 13;

pub(super) fn locate_iban(found: &RedactionCandidate<'_>) -> Option<Range<usize>> {
    let is_in_key = found.after.starts_with(['-', '+', '/']) || found.before.ends_with(['-', '+', '/']);
    let digits = count_digits(found.text);
    (!is_in_key && digits >= DIGITS_MIN && digits * 2 >= found.text.len()).then(|| found.range())
}

pub(super) fn locate_long(found: &RedactionCandidate<'_>) -> Option<Range<usize>> {
    let digits = count_digits(found.text);
    if digits < DIGITS_MIN {
        return None;
    }
    let groups = || {
        found
            .text
            .split(|c: char| !c.is_numeric())
            .filter(|group| !group.is_empty())
    };
    let is_decimal = found
        .text
        .split_once('.')
        .is_some_and(|(whole, _)| whole.len() < DIGITS_MIN)
        && groups().count() == 2;
    // As in `model-3-5-20241022` or `108.0.5359.71`.
    let is_version = (found.before.ends_with('-') && groups().next().is_some_and(|group| group.len() <= 2))
        || found.text.split('.').skip(1).any(|group| group.len() == 1);
    let is_name =
        ((is_version || found.is_inside_word()) && digits < CARD_DIGITS_MIN) || found.before.ends_with("0x");
    (!is_decimal && !is_name && !groups().all(is_constant)).then(|| found.range())
}

pub(super) fn locate_labelled(found: &RedactionCandidate<'_>) -> Option<Range<usize>> {
    let number = &found.text[found.text.find(char::is_numeric)?..];
    let is_date = number.split('-').map(str::len).eq([4, 2, 2]);
    (!is_date).then(|| found.suffix_range(number))
}

fn count_digits(text: &str) -> usize {
    text.chars().filter(|c| c.is_numeric()).count()
}

/// Returns whether a number is a year, a round number or the limit of a binary type.
fn is_constant(number: &str) -> bool {
    let is_round = number.len() > 4 && number.trim_end_matches('0').len() <= 3;
    is_round
        || number.parse::<u128>().is_ok_and(|value| {
            (1900..2100).contains(&value)
                || value.is_power_of_two()
                || value.wrapping_add(1).is_power_of_two()
        })
}
