//! A file's kind is detected from its name, or from its content if the name is inconclusive.

use super::*;

fn check(path: &str, head: &str, expected: DocumentKind) {
    assert_eq!(
        Format::of(path, head.as_bytes()).kind(),
        expected,
        "{path} with {head:?}"
    );
}

#[test]
fn the_name_decides_and_content_fills_in() {
    check("a/README.md", "<p align=center>", DocumentKind::Markdown);
    check("INDEX.HTM", "", DocumentKind::Html);
    check("src/lib.rs", "", DocumentKind::Source);
    check("deep/Makefile", "", DocumentKind::Source);
    check("notes.txt", "<!DOCTYPE html>", DocumentKind::Text);
    check("page", "\n <!doctype HTML><p>", DocumentKind::Html);
    check("run", "#!/bin/sh\n", DocumentKind::Source);
    check("LICENSE", "Apache License", DocumentKind::Text);
    check("ends.with.dot.", "x", DocumentKind::Text);
}

#[test]
fn a_page_has_tags_up_to_the_bound() {
    let mut tags = vec![b'<'; TAGS_MAX];
    assert_eq!(Format::of("a.html", &tags).kind(), DocumentKind::Html);
    tags.push(b'<');
    assert_eq!(Format::of("a.html", &tags).kind(), DocumentKind::Text);
}
