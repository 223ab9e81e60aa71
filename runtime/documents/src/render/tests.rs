//! Rendered text retains correct source offsets.

use super::*;

fn render(text: &str) -> RenderedBlock {
    let mut builder = RenderedBlockBuilder::default();
    builder.push_str(text, 0);
    builder.take_block(None).expect("the text holds a word")
}

#[test]
fn collapsing_whitespace_preserves_offsets() {
    let source = "  one\r\n\ttwo \u{a0} three ";
    let rendering = render(source);
    assert_eq!(rendering.text, "one two three");
    assert_eq!(rendering.range_with_markup(0, 12), (2, source.len() - 1));
    for (letter, (start, end)) in rendering.text.chars().zip(&rendering.source_ranges) {
        let there = &source[*start..*end];
        assert!(there == letter.to_string() || there.trim().is_empty());
    }
}

#[test]
fn rules_and_bullets_alone_render_nothing() {
    let mut builder = RenderedBlockBuilder::default();
    builder.push_str(" --- * --- ", 0);
    assert_eq!(builder.take_block(None), None);
}

#[test]
fn long_paragraphs_split_losslessly_at_sentences() {
    let sentence = "Ants lay a trail of pheromone on the way home. ";
    let source = sentence.repeat(300);
    let rendering = render(&source);
    let pieces = rendering.split_passages();
    assert!(pieces.len() > 3);
    for (text, (start, end)) in &pieces {
        assert!(text.len() <= PASSAGE_BYTES_MAX && text.ends_with('.'));
        assert_eq!(&source[*start..*end], *text);
    }
    let joined = pieces.iter().map(|(text, _)| *text).collect::<Vec<_>>().join(" ");
    assert_eq!(joined, source.trim());
}

#[test]
fn overlong_word_is_split_between_characters() {
    let source = "\u{e4}".repeat(5_000);
    let rendering = render(&source);
    let lengths: usize = rendering
        .split_passages()
        .iter()
        .map(|(text, _)| text.len())
        .sum();
    assert_eq!(lengths, source.len());
}

#[test]
fn range_includes_markers_of_fully_covered_spans() {
    let source = "**bold** word and **more of it** here";
    let mut builder = RenderedBlockBuilder::default();
    builder.push_str("bold", 2);
    builder.push_str(" word and ", 8);
    builder.push_str("more of it", 20);
    builder.push_str(" here", 32);
    builder.mark_inline((0, 8));
    builder.mark_inline((18, 32));
    let rendering = builder.take_block(None).expect("the text holds words");
    let range = |first, last| {
        let (start, end) = rendering.range_with_markup(first, last);
        &source[start..end]
    };
    assert_eq!(range(0, 8), "**bold** word");
    assert_eq!(range(0, 3), "bold");
    assert_eq!(
        range(5, 17),
        "word and **more",
        "half of a bold phrase keeps what it has"
    );
}
