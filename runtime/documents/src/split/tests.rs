//! Documents are split between passages, without losing or duplicating text.

use anthill_contracts::job::document::SkipReason;

use super::*;

fn check(path: &str, text: &str, chunk: usize) -> Vec<TextRange> {
    let pieces = segments(InputFormat::detect(path, text.as_bytes()), text, chunk);
    let ranges: Vec<TextRange> = pieces.into_iter().map(|piece| piece.range).collect();
    let mut end = 0;
    for range in &ranges {
        assert!(end <= range.0 && range.0 < range.1, "{path}: {ranges:?}");
        assert!(range.1 - range.0 <= chunk + chunk / 4, "{path}: {ranges:?}");
        end = range.1;
    }
    assert!(end <= text.len());
    ranges
}

#[test]
fn short_files_stay_whole() {
    assert_eq!(check("a.txt", &"a".repeat(1280), 1024), [(0, 1280)]);
}

#[test]
fn text_is_split_between_paragraphs() {
    let paragraph = format!("{}\n\n", "Ants walk. ".repeat(20));
    let text = paragraph.repeat(40);
    for (start, _) in check("a.txt", &text, 1024) {
        assert_eq!(start % paragraph.len(), 0);
    }
}

#[test]
fn huge_line_is_split_between_words_or_characters() {
    let words = "ant ".repeat(5_000);
    for (start, _) in check("a.txt", &words, 1024) {
        assert_eq!(start % 4, 0);
    }
    let tied = "ant\u{a0}".repeat(5_000);
    for (start, _) in check("a.txt", &tied, 1024) {
        assert_eq!(start % 5, 0);
    }
    let letters = "\u{20ac}".repeat(5_000);
    for (start, _) in check("a.txt", &letters, 1024) {
        assert!(letters.is_char_boundary(start));
    }
}

/// A listing that was longer than a segment lay between two of them, and no agent read it.
#[test]
fn long_code_block_splits_by_line_and_keeps_its_fence() {
    let markdown = format!("Before.\n\n```\n{}```\n\nAfter.\n", "code();\n".repeat(1_000));
    let pieces = segments(InputFormat::Markdown, &markdown, 1024);
    assert_eq!(pieces.last().map(|piece| piece.range.1), Some(markdown.len()));
    let fences = pieces
        .iter()
        .filter(|piece| matches!(&piece.open_construct, Some(OpenConstruct::CodeFence(fences)) if fences.open.as_deref() == Some("```")));
    assert_eq!(fences.count(), pieces.len() - 1);
    check("a.md", &markdown, 1024);
}

#[test]
fn long_scripts_are_excluded_from_segments() {
    let html = format!(
        "<p>Before</p><script>{}</script><p>After</p>",
        "if (a < b) { '<p>' }\n".repeat(1_000)
    );
    let ranges = check("a.html", &html, 1024);
    let kept: String = ranges.iter().map(|(start, end)| &html[*start..*end]).collect();
    assert_eq!(kept, "<p>Before</p><p>After</p>");
}

/// A page that was one script had no segment at all, and the scan took the last of none.
#[test]
fn script_only_page_has_no_segments() {
    let html = format!("<script>{}", "if (a < b) {}\n".repeat(1_000));
    assert_eq!(check("a.html", &html, 1024), []);
    let verdict = crate::scan::scan("a.html", html.as_bytes(), 1024);
    assert!(matches!(
        verdict,
        crate::scan::ScanOutcome::Skipped(SkipReason::Empty)
    ));
}

#[test]
fn tag_is_never_split() {
    let image = format!("<p>One <img src='{}'> two</p>", "x y ".repeat(1_000));
    let html = image.repeat(10);
    for (start, _) in check("a.html", &html, 1024) {
        assert!(html[start..].starts_with("<p>") || html[start..].starts_with(" two"));
    }
}

#[test]
fn html_is_split_before_blocks() {
    let html = "<div><p>Some <b>bold</b> words &amp; more of them.</p></div>".repeat(400);
    for (start, _) in check("a.html", &html, 1024) {
        assert!(html[start..].starts_with("<div>") || html[start..].starts_with("<p>"));
    }
}

/// A fence may be as long as a file, and each segment of its listing had one of its own.
#[test]
fn code_block_segments_share_one_fence() {
    let markdown = format!("```\n{}```\n", "code();\n".repeat(1_000));
    let pieces = segments(InputFormat::Markdown, &markdown, 1024);
    let fences = pieces.iter().filter_map(|piece| match &piece.open_construct {
        Some(OpenConstruct::CodeFence(fences)) => fences.open.as_ref(),
        _ => None,
    });
    let fences: Vec<&Arc<str>> = fences.collect();
    assert!(fences.len() > 5 && fences.windows(2).all(|pair| Arc::ptr_eq(pair[0], pair[1])));
}

/// A part that began within a text field took its markup for that of the page, which a field cannot hold.
#[test]
fn long_text_field_is_split_between_lines() {
    let field = "Ants <kbd>find</kbd> food by trails.\n".repeat(200);
    for name in ["textarea", "xmp"] {
        let html = format!("<p>Before</p><{name}>{field}</{name}><p>After <b>it</b></p>");
        assert!(check("a.html", &html, 1024).len() > 3);
        let verdict = crate::scan::scan("a.html", html.as_bytes(), 1024);
        assert!(matches!(verdict, crate::scan::ScanOutcome::Document(_)), "{name}");
    }
}

/// A comment within a menu ended what is not seen of it: cut there, the rest of the menu was read as text.
#[test]
fn hidden_elements_are_excluded_whole() {
    let menu = "<li>Home<!-- x --><b>and</b> away</li>".repeat(200);
    let article = "<p>The article has some words, so that it stands alone as a page of its own.</p>";
    let html = format!("{article}<nav>{menu}</nav>{article}");
    let ranges = check("a.html", &html, 1024);
    let kept: String = ranges.iter().map(|(start, end)| &html[*start..*end]).collect();
    assert_eq!(kept, format!("{article}{article}"));
}
