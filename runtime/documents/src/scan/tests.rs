//! A scan records the heading of each segment, or the reason why a file is skipped.

use super::*;

#[test]
fn segments_record_the_preceding_heading() {
    let text = format!(
        "# One\n\n{}# Two\n\n{}",
        "Some words here.\n\n".repeat(100),
        "Other words.\n\n".repeat(200)
    );
    let ScanOutcome::Document(scan) = scan("a.md", text.as_bytes(), 1024) else {
        panic!("this is a document");
    };
    let headings: Vec<&str> = scan
        .segments
        .iter()
        .map(|segment| segment.context.heading.as_deref().unwrap_or(""))
        .collect();
    assert_eq!((headings[0], headings[1]), ("", "One"));
    assert_eq!(headings.last(), Some(&"Two"));
    assert_eq!(
        scan.document("a.md".to_owned()).cuts.len() + 1,
        scan.segments.len()
    );
}

/// A reader was given a part of a page that held nothing but a picture, and a model was asked about nothing.
#[test]
fn every_part_contains_text() {
    let blob = format!("\"data\": \"{}\",\n", "QUJD".repeat(2_000));
    let text = format!(
        "{{{blob}\"text\": \"Ants find food by trails.\",\n{blob}\"more\": \"They walk home again then.\"}}"
    );
    let ScanOutcome::Document(scan) = scan("a.json", text.as_bytes(), 1024) else {
        panic!("this is a document");
    };
    let texts = scan
        .segments
        .iter()
        .filter(|segment| segment.content == SegmentContent::Text)
        .count();
    assert!(texts < scan.segments.len());
    assert_eq!(scan.document("a.json".to_owned()).cuts.len() + 1, texts);
}

#[test]
fn file_without_readable_text_is_skipped_as_empty() {
    for (path, text) in [
        (
            "a.html",
            "<html><head><title>Ants</title></head><body><script>go()</script></body></html>",
        ),
        ("a.md", "![picture](ants.png)\n\n---\n"),
        ("a.json", "{}"),
        ("a.txt", "--- === ---\n"),
        ("a.csv", ",,,\n"),
    ] {
        let verdict = scan(path, text.as_bytes(), 1024);
        assert!(
            matches!(verdict, ScanOutcome::Skipped(SkipReason::Empty)),
            "{path}"
        );
    }
}

#[test]
fn source_file_without_comments_is_read_verbatim() {
    let ScanOutcome::Document(scan) = scan(
        "a.js",
        b"export const how = \"Ants find food by trails.\";\n",
        1024,
    ) else {
        panic!("this is a document");
    };
    assert_eq!(scan.format, InputFormat::Listing);
}

#[test]
fn binary_file_is_skipped_with_a_reason() {
    let verdict = scan("a.png", b"\x89PNG\r\n\x1a\n\0\0", 1024);
    assert!(matches!(verdict, ScanOutcome::Skipped(SkipReason::Binary)));
}

/// A document whose part began within a separator of lines could not be read: it was said to have changed.
#[test]
fn segments_align_to_char_boundaries() {
    for separator in ["\u{85}", "\u{2028}", "\u{2029}"] {
        for before in 0..4 {
            let text = format!("{}{}", "x".repeat(1000 + before), separator.repeat(400));
            let ScanOutcome::Document(scan) = scan("a.txt", text.as_bytes(), 1024) else {
                panic!("this is a document");
            };
            assert!(scan.segments.len() > 1);
            for segment in &scan.segments {
                let ends = [segment.start, segment.end].map(|at| usize::try_from(at).expect("a place"));
                assert!(
                    ends.iter().all(|at| text.is_char_boundary(*at)),
                    "{separator:?} {ends:?}"
                );
            }
        }
    }
}
