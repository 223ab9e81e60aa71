//! Joins the lines of a page into paragraphs.

use anthill_text::script::is_unspaced;

use super::fragment::Fragment;

/// Words that usually start a compound, so that a hyphen after them is kept at the end of a line.
const COMPOUND_STARTS: &[&str] = &[
    "non", "self", "well", "third", "long", "short", "full", "half", "high", "twenty", "thirty", "forty",
    "fifty", "sixty", "seventy", "eighty", "ninety",
];

/// Joins the fragments that follow each other on a line.
pub(super) fn join_fragments(fragments: &[Fragment]) -> Vec<Fragment> {
    let same_line = |last: &Fragment, next: &Fragment| next.is_on_line_of(last) && next.left > last.left;
    let line = |fragments: &[Fragment]| {
        let last = &fragments[fragments.len() - 1];
        Fragment {
            text: fragments
                .iter()
                .map(|it| it.text.as_str())
                .collect::<Vec<_>>()
                .join(" "),
            left: fragments[0].left,
            ..*last
        }
    };
    fragments.chunk_by(same_line).map(line).collect()
}

pub(super) fn paragraphs(lines: &[Fragment]) -> Vec<&[Fragment]> {
    let mut paragraphs = Vec::new();
    let mut start = 0;
    for end in 1..=lines.len() {
        if lines
            .get(end)
            .is_none_or(|next| !continues_paragraph(&lines[start..end], next, lines.get(end + 1)))
        {
            paragraphs.push(&lines[start..end]);
            start = end;
        }
    }
    paragraphs
}

/// Joins lines with spaces, and undoes hyphenation. `page` is searched for other uses of a hyphenated word.
pub(super) fn join_lines<'a>(lines: impl Iterator<Item = &'a Fragment>, page: &[Fragment]) -> String {
    let mut text = String::new();
    for line in lines {
        let stem = text
            .strip_suffix(['-', '\u{AD}', '\u{2010}'])
            .filter(|it| it.ends_with(char::is_alphanumeric));
        if let Some(stem) = stem {
            let first = stem
                .rsplit(|letter: char| !letter.is_alphabetic())
                .next()
                .unwrap_or("");
            let second = line
                .text
                .split(|letter: char| !letter.is_alphabetic())
                .next()
                .unwrap_or("");
            let compound = format!("{first}-{second}");
            let is_compound = first.len() < 2
                || !second.starts_with(char::is_lowercase)
                || COMPOUND_STARTS.contains(&first.to_lowercase().as_str())
                || page.iter().take(200).any(|other| other.text.contains(&compound));
            if !is_compound {
                text.pop();
            }
        } else if !(text.is_empty() || text.ends_with(is_unspaced) && line.text.starts_with(is_unspaced)) {
            text.push(' ');
        }
        text.push_str(&line.text);
    }
    text
}

/// Whether `next` continues a sentence that `last` leaves open.
pub(super) fn continues_sentence(last: &str, next: &str) -> bool {
    !ends_sentence(last) && next.starts_with(char::is_lowercase) && !starts_item(next)
}

pub(super) fn ends_sentence(text: &str) -> bool {
    text.trim_end_matches(['"', '”', '’', ')'])
        .ends_with(['.', '!', '?', ':', '。'])
}

/// Whether the word is a bullet, or a label such as `3.`, `4.2` or `(b)`.
pub(super) fn is_list_marker(word: &str) -> bool {
    let label = word.trim_start_matches('(').trim_end_matches([')', '.']);
    let is_number = label
        .split('.')
        .all(|part| matches!(part.len(), 1 | 2) && part.bytes().all(|it| it.is_ascii_digit()));
    let is_letter = label.len() == 1 || label.len() < 5 && label.chars().all(|letter| "ivx".contains(letter));
    is_bullet(word) || is_number && word.contains(['.', ')']) || is_letter && label.len() < word.len()
}

fn is_bullet(word: &str) -> bool {
    matches!(word, "•" | "◦" | "▪" | "■" | "●" | "○" | "‣" | "·" | "-" | "*")
}

fn starts_item(text: &str) -> bool {
    text.split_once(' ').is_some_and(|(word, _)| is_list_marker(word))
}

fn continues_paragraph(paragraph: &[Fragment], next: &Fragment, after: Option<&Fragment>) -> bool {
    let last = &paragraph[paragraph.len() - 1];
    if (last.size - next.size).abs() > 0.12 * last.size || next.text.split(' ').next().is_some_and(is_bullet)
    {
        return false;
    }
    let distance = (last.y - next.y) / last.size;
    if continues_sentence(&last.text, &next.text) {
        // Allow for double spacing, and for a jump from the bottom of one column to the top of the next.
        return (0.5..2.8).contains(&distance) || distance < 0.0 && next.left > last.right;
    }
    let spacing = match paragraph {
        [.., before, _] if before.y > last.y => (before.y - last.y) / last.size,
        _ if ends_sentence(&last.text) => {
            after.map_or(1.4, |it| ((next.y - it.y) / last.size).clamp(1.1, 1.4))
        }
        _ => 1.5,
    };
    let right = paragraph
        .iter()
        .rev()
        .take(3)
        .chain([next])
        .map(|line| line.right)
        .fold(f64::MIN, f64::max);
    let is_short = last.right - last.left < 0.7 * (right - last.left);
    let is_finished = ends_sentence(&last.text) || last.text.ends_with(';');
    let is_indented = next.left > last.left + 0.8 * last.size && paragraph.len() > 1;
    (0.5..1.2 * spacing).contains(&distance)
        && next.left < last.right
        && !is_short
        && !(is_finished && is_indented)
        && !(starts_item(&next.text) && (is_finished || starts_item(&paragraph[0].text)))
}
