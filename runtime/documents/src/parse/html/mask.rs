//! Masks unclosed markup, which would hide the rest of a page from a browser. That text is still visible in an editor,
//! so the opening markup is replaced with spaces of the same length.

use std::borrow::Cow;

use crate::render::TextRange;

/// Elements with raw text content, which extend to the end of the page if unclosed. Scripts and styles are not
/// included, because their code would then be read as text.
const RAW_TEXT_ELEMENTS: &[&str] = &["title", "textarea", "iframe", "noembed", "noframes", "xmp"];

/// Returns the text with unclosed markup, PHP and CDATA delimiters masked. The length is unchanged.
pub(super) fn mask_unclosed(text: &str) -> Cow<'_, [u8]> {
    let mut bytes = Cow::Borrowed(text.as_bytes());
    // The tokenizer normalizes carriage returns, which affects offsets. A space is equivalent and has the same length.
    if memchr::memchr(b'\r', &bytes).is_some() {
        for byte in bytes.to_mut() {
            if *byte == b'\r' {
                *byte = b' ';
            }
        }
    }
    mask_php(&mut bytes);
    mask_comments(&mut bytes);
    for name in RAW_TEXT_ELEMENTS {
        mask_element(&mut bytes, name);
    }
    mask_cdata(&mut bytes);
    bytes
}

/// Masks every `<!--` after the last comment end, because those comments are unclosed.
fn mask_comments(bytes: &mut Cow<'_, [u8]>) {
    let last_end = ["-->", "--!>"]
        .iter()
        .filter_map(|end| memchr::memmem::rfind(bytes, end.as_bytes()))
        .max();
    blank_from(bytes, last_end.unwrap_or(0), b"<!--", 4);
}

/// Replaces the first `length` bytes of each `opening` at or after `from` with spaces.
fn blank_from(bytes: &mut Cow<'_, [u8]>, from: usize, opening: &[u8], length: usize) {
    let found: Vec<usize> = memchr::memmem::find_iter(&bytes[from..], opening)
        .map(|at| from + at)
        .collect();
    for at in found {
        bytes.to_mut()[at..at + length].fill(b' ');
    }
}

/// Masks an element's start tags that follow its last end tag.
fn mask_element(bytes: &mut Cow<'_, [u8]>, name: &str) {
    let is_tag = |at: usize, opening: &str| {
        let after = at + opening.len() + name.len();
        bytes
            .get(at + opening.len()..after)
            .is_some_and(|found| found.eq_ignore_ascii_case(name.as_bytes()))
            && bytes
                .get(after)
                .is_none_or(|next| !next.is_ascii_alphanumeric() && *next != b'-')
    };
    let last_end = memchr::memmem::rfind_iter(bytes, b"</").find(|at| is_tag(*at, "</"));
    let from = last_end.unwrap_or(0);
    let starts: Vec<usize> = memchr::memchr_iter(b'<', &bytes[from..])
        .map(|at| from + at)
        .filter(|at| is_tag(*at, "<"))
        .collect();
    let mut done = 0;
    for at in starts {
        // Skip start tags inside one that is already masked.
        if at >= done {
            done = memchr::memchr(b'>', &bytes[at..]).map_or(bytes.len(), |end| at + end + 1);
            bytes.to_mut()[at..done].fill(b' ');
        }
    }
}

/// Masks the tag at `start` up to the next `>`. Used if an unclosed quote extends the tag to the end of the page.
pub(super) fn blank_tag(bytes: &mut Cow<'_, [u8]>, start: usize) {
    let end = memchr::memchr(b'>', &bytes[start..]).map_or(bytes.len(), |end| start + end + 1);
    bytes.to_mut()[start..end].fill(b' ');
}

/// Masks CDATA delimiters, so that their content is read like any other.
fn mask_cdata(bytes: &mut Cow<'_, [u8]>) {
    if memchr::memmem::find(bytes, b"<![CDATA[").is_some() {
        blank_from(bytes, 0, b"<![CDATA[", 9);
        blank_from(bytes, 0, b"]]>", 3);
    }
}

/// Returns the ranges of PHP blocks. An unclosed block extends to the end.
fn php_blocks(bytes: &[u8]) -> Vec<TextRange> {
    let mut programs = Vec::new();
    let mut from = 0;
    while let Some(start) = memchr::memmem::find(&bytes[from..], b"<?").map(|at| from + at) {
        let is_program = [&b"<?php"[..], b"<?="]
            .iter()
            .any(|opening| bytes[start..].starts_with(opening));
        if is_program {
            let end = memchr::memmem::find(&bytes[start..], b"?>").map_or(bytes.len(), |end| start + end + 2);
            programs.push((start, end));
            from = end;
        } else {
            from = start + 2;
        }
    }
    programs
}

/// Whether a file is PHP without surrounding HTML.
pub(crate) fn is_php_only(bytes: &[u8]) -> bool {
    let programs = php_blocks(bytes);
    let mut from = 0;
    for (start, end) in &programs {
        if bytes[from..*start].iter().any(u8::is_ascii_alphanumeric) {
            return false;
        }
        from = *end;
    }
    !programs.is_empty() && !bytes[from..].iter().any(u8::is_ascii_alphanumeric)
}

/// Replaces PHP blocks with comments. Otherwise a `>` in code, as in `$ant->walks()`, would end them early.
fn mask_php(bytes: &mut Cow<'_, [u8]>) {
    const COMMENT: (&[u8], &[u8]) = (b"<!--", b"-->");
    for (start, end) in php_blocks(bytes) {
        let program = &mut bytes.to_mut()[start..end];
        program.fill(b' ');
        if program.len() >= COMMENT.0.len() + COMMENT.1.len() {
            program[..COMMENT.0.len()].copy_from_slice(COMMENT.0);
            program[end - start - COMMENT.1.len()..].copy_from_slice(COMMENT.1);
        }
    }
}
