//! Finds a total that a three-way merge would get wrong.

use std::collections::BTreeMap;

/// Finds a line with a number that both sides changed to the same value, provided that each side also made other
/// changes. A merge would apply that change once, which is wrong if the number counts items that each side has added.
pub fn changed_by_both<'a>(base: &'a str, sides: [&'a str; 2]) -> Option<&'a str> {
    let mut counts: BTreeMap<&str, [usize; 3]> = BTreeMap::new();
    for (version, text) in [base, sides[0], sides[1]].into_iter().enumerate() {
        for line in text.lines() {
            counts.entry(line.trim().trim_end_matches(',')).or_default()[version] += 1;
        }
    }
    let differs = |own: usize, other: usize| {
        counts
            .values()
            .any(|count| count[own] != count[0] && count[other] == count[0])
    };
    let has_number = |line: &str| line.contains(char::is_numeric);
    let is_replaced = counts
        .iter()
        .any(|(line, [base, one, other])| one < base && other < base && has_number(line));
    let (line, _) = counts
        .iter()
        .find(|(line, [base, one, other])| one > base && other > base && has_number(line))?;
    (is_replaced && differs(1, 2) && differs(2, 1)).then_some(line)
}
