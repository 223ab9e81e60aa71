//! Mutates valid inputs for fuzz targets. Random bytes alone rarely get past a parser's first check.

/// Boundary values and special characters.
const EXTREMES: &str = "0 -1 0.0000001 65536 4294967296 18446744073709551615 99999999999999999999999999999999999999999 1e400 \
                        null true [] {} \"\" [[]] [null] é 😀 \u{feff} \0 \r \\";

/// Returns one of the samples with up to eight edits, which `choices` selects. An edit replaces, removes or repeats tokens.
pub fn mutated(samples: &[impl AsRef<str>], choices: &[u8]) -> String {
    let mut dice = fastrand::Rng::with_seed(choices.iter().fold(0, |seed: u64, byte| {
        seed.wrapping_mul(257).wrapping_add(u64::from(*byte))
    }));
    let [mut text, donor] = [(); 2].map(|()| tokens(samples[dice.usize(..samples.len())].as_ref()));
    let extremes: Vec<&str> = EXTREMES.split(' ').collect();
    for _ in 0..1 << dice.usize(..4) {
        let at = dice.usize(..text.len());
        let end = text.len().min(at + dice.usize(1..24));
        match dice.u8(..8) {
            0 => text[at..end].fill(""),
            1 => drop(text.splice(at..at, text[at..end].repeat(1 << dice.usize(..7)))),
            2 => text[at] = donor[dice.usize(..donor.len())],
            // Most edits keep the syntax: they exchange one value or name.
            edit => {
                let is_word = |token: &&str| token.contains(char::is_alphanumeric);
                let new = if edit < 6 {
                    dice.choice(extremes.iter().copied())
                } else {
                    donor[dice.usize(..donor.len())..].iter().copied().find(is_word)
                };
                if let Some(old) = text[at..].iter_mut().find(|token| is_word(token)) {
                    *old = new.unwrap_or_default();
                }
            }
        }
    }
    text.concat()
}

/// Splits a text into words, words in quotation marks, and single other characters.
fn tokens(mut text: &str) -> Vec<&str> {
    let word_end = |text: &str| {
        text.find(|c: char| !c.is_alphanumeric() && !"_.-".contains(c))
            .unwrap_or(text.len())
    };
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let length = match text.strip_prefix('"') {
            Some(rest) if rest[word_end(rest)..].starts_with('"') => word_end(rest) + 2,
            _ => word_end(text).max(first.len_utf8()),
        };
        tokens.push(&text[..length]);
        text = &text[length..];
    }
    tokens
}
