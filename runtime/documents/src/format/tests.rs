//! A file's kind is detected from its name, or from its content if the name is inconclusive.

use super::*;

fn check(path: &str, head: &str, expected: DocumentKind) {
    assert_eq!(
        InputFormat::detect(path, head.as_bytes()).document_kind(),
        expected,
        "{path} with {head:?}"
    );
}

#[test]
fn kind_comes_from_the_name_then_the_content() {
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
fn page_with_too_many_tags_is_plain_text() {
    let mut tags = vec![b'<'; TAGS_MAX];
    assert_eq!(
        InputFormat::detect("a.html", &tags).document_kind(),
        DocumentKind::Html
    );
    tags.push(b'<');
    assert_eq!(
        InputFormat::detect("a.html", &tags).document_kind(),
        DocumentKind::Text
    );
}
