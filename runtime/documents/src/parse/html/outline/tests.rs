//! Limits on pages with deeply nested, hidden or unclosed elements.

use super::*;

fn outline(text: &str) -> MarkupOutline<'_> {
    MarkupOutline::new(text, MarkupDialect::Html, None)
}

fn first_text<'a>(outline: &'a MarkupOutline<'_>) -> &'a MarkupItem {
    let mut items = outline.items().iter();
    items
        .find(|item| matches!(item.kind, MarkupItemKind::Text))
        .expect("the page has text")
}

#[test]
fn nesting_depth_is_capped() {
    let depth = |elements: usize| {
        let text = format!("{}x", "<div>".repeat(elements));
        let outline = outline(&text);
        outline
            .tree
            .ancestor_names(first_text(&outline).node, usize::MAX)
            .len()
    };
    let most = DEPTH_MAX as usize;
    // Every page has some elements around its text.
    let own = depth(0);
    assert_eq!(depth(most - own), most);
    assert_eq!(depth(most - own + 1), most);
}

/// End tags that close nothing made room for more, and what a browser shows in place of something nested without end.
#[test]
fn no_element_kind_exceeds_the_depth_limit() {
    let deep = |more: &str| format!("{}{}x", "<div>".repeat(500), more.repeat(300));
    for text in [
        deep("<object>"),
        deep("<template>"),
        deep("</x></x><div>"),
        deep("<head><div>"),
        format!("<svg>{}x", "<script>".repeat(500)),
    ] {
        let outline = outline(&text);
        let depth = outline
            .tree
            .ancestor_names(first_text(&outline).node, usize::MAX)
            .len();
        assert_eq!(depth, DEPTH_MAX as usize, "{}", &text[text.len() - 16..]);
    }
}

#[test]
fn lookahead_past_markup_is_limited() {
    let open = |comments: usize| {
        let text = format!("<pre>{}x", "<!---->".repeat(comments));
        outline(&text).context_at("<pre>".len()).open_elements.len()
    };
    assert_eq!([LOOKAHEAD_MAX - 1, LOOKAHEAD_MAX].map(open), [1, 0]);
}

#[test]
fn long_tag_names_are_shortened_but_stay_distinct() {
    let name = |name: &str| intern_name(name.as_bytes()).to_string();
    assert_eq!(
        ["P", "my-ant", "blockQuote", "superscript"].map(name),
        ["p", "my-ant", "blockquote", "sup"]
    );
    let one = name("my-own-ant");
    let other = name("my-own-bee");
    assert!(
        one != other && one.len() <= INLINE_NAME_BYTES,
        "{one} and {other}"
    );
}

#[test]
fn inherited_open_elements_are_limited() {
    for elements in [INHERITED_ELEMENTS_MAX, INHERITED_ELEMENTS_MAX + 1] {
        let text = format!("{}x", "<div>".repeat(elements));
        assert_eq!(
            outline(&text).context_at(text.len() - 1).open_elements.len(),
            INHERITED_ELEMENTS_MAX
        );
    }
}

#[test]
fn recovery_from_unterminated_tags_is_limited() {
    // Each one closes the quotation of the one before it and opens another one.
    let has_text = |tags: usize| {
        let tags = ["<p ' a=\">", "<p \" a='>"].into_iter().cycle().take(tags);
        let text: String = tags.chain(["The end."]).collect();
        let outline = outline(&text);
        outline
            .items()
            .iter()
            .any(|item| matches!(item.kind, MarkupItemKind::Text))
    };
    assert!(has_text(UNFINISHED_MAX) && !has_text(UNFINISHED_MAX + 1));
}

#[test]
fn only_a_prefix_of_an_attribute_is_inspected() {
    const HIDES: &str = "display:none";
    let shown = |before: usize| {
        let text = format!("<p style=\"{}{HIDES}\">x", " ".repeat(before));
        let outline = outline(&text);
        outline.placement(first_text(&outline)).visibility
    };
    let fitting = VALUE_BYTES_MAX - HIDES.len();
    assert_eq!(shown(fitting), TextVisibility::IfAlone);
    assert_eq!(shown(fitting + 1), TextVisibility::Always);
}
