//! Limits on pages with deeply nested, hidden or unclosed elements.

use super::*;

fn outline(text: &str) -> Outline<'_> {
    Outline::new(text, Dialect::Html, None)
}

fn first_text<'a>(outline: &'a Outline<'_>) -> &'a Item {
    let mut items = outline.items().iter();
    items
        .find(|item| matches!(item.kind, Kind::Text))
        .expect("the page has text")
}

#[test]
fn elements_nest_up_to_the_bound() {
    let depth = |elements: usize| {
        let text = format!("{}x", "<div>".repeat(elements));
        let outline = outline(&text);
        outline.tree.around(first_text(&outline).node, usize::MAX).len()
    };
    let most = DEPTH_MAX as usize;
    // Every page has some elements around its text.
    let own = depth(0);
    assert_eq!(depth(most - own), most);
    assert_eq!(depth(most - own + 1), most);
}

/// End tags that close nothing made room for more, and what a browser shows in place of something nested without end.
#[test]
fn no_element_nests_deeper_than_the_bound() {
    let deep = |more: &str| format!("{}{}x", "<div>".repeat(500), more.repeat(300));
    for text in [
        deep("<object>"),
        deep("<template>"),
        deep("</x></x><div>"),
        deep("<head><div>"),
        format!("<svg>{}x", "<script>".repeat(500)),
    ] {
        let outline = outline(&text);
        let depth = outline.tree.around(first_text(&outline).node, usize::MAX).len();
        assert_eq!(depth, DEPTH_MAX as usize, "{}", &text[text.len() - 16..]);
    }
}

#[test]
fn a_place_in_the_page_is_found_behind_markup_up_to_the_bound() {
    let open = |comments: usize| {
        let text = format!("<pre>{}x", "<!---->".repeat(comments));
        outline(&text).around("<pre>".len()).open.len()
    };
    assert_eq!([AHEAD_MAX - 1, AHEAD_MAX].map(open), [1, 0]);
}

#[test]
fn names_take_no_room_of_their_own_and_stay_apart() {
    let name = |name: &str| local(name.as_bytes()).to_string();
    assert_eq!(
        ["P", "my-ant", "blockQuote", "superscript"].map(name),
        ["p", "my-ant", "blockquote", "sup"]
    );
    let one = name("my-own-ant");
    let other = name("my-own-bee");
    assert!(one != other && one.len() <= SHORT_BYTES, "{one} and {other}");
}

#[test]
fn a_part_of_a_page_inherits_open_elements_up_to_the_bound() {
    for elements in [AROUND_MAX, AROUND_MAX + 1] {
        let text = format!("{}x", "<div>".repeat(elements));
        assert_eq!(outline(&text).around(text.len() - 1).open.len(), AROUND_MAX);
    }
}

#[test]
fn tags_that_never_end_are_read_over_up_to_the_bound() {
    // Each one closes the quotation of the one before it and opens another one.
    let has_text = |tags: usize| {
        let tags = ["<p ' a=\">", "<p \" a='>"].into_iter().cycle().take(tags);
        let text: String = tags.chain(["The end."]).collect();
        let outline = outline(&text);
        outline.items().iter().any(|item| matches!(item.kind, Kind::Text))
    };
    assert!(has_text(UNFINISHED_MAX) && !has_text(UNFINISHED_MAX + 1));
}

#[test]
fn the_value_of_an_attribute_is_looked_at_up_to_the_bound() {
    const HIDES: &str = "display:none";
    let shown = |before: usize| {
        let text = format!("<p style=\"{}{HIDES}\">x", " ".repeat(before));
        let outline = outline(&text);
        outline.place(first_text(&outline)).shown
    };
    let fitting = VALUE_BYTES_MAX - HIDES.len();
    assert_eq!(shown(fitting), Shown::IfAlone);
    assert_eq!(shown(fitting + 1), Shown::Always);
}
