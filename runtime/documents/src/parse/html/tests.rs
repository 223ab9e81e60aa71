//! HTML is read as a browser would display it, even if it is malformed.

use super::super::{ParseContext, parse as parse_segment};
use super::{OPEN_INLINE_MAX, REFERENCE_BYTES_MAX, reference_length};
use crate::format::InputFormat;

#[track_caller]
fn check_as(format: InputFormat, text: &str, expected: &[(&str, &str)]) {
    let parsed = parse_segment(format, text, &ParseContext::default());
    let found: Vec<(&str, &str)> = parsed
        .renderings
        .iter()
        .map(|rendering| {
            (
                rendering.heading.as_deref().unwrap_or(""),
                rendering.text.as_str(),
            )
        })
        .collect();
    assert_eq!(found, expected, "{text}");
}

#[track_caller]
fn check(text: &str, expected: &[(&str, &str)]) {
    check_as(InputFormat::Html, text, expected);
}

#[test]
fn text_between_pre_keeps_its_lines() {
    check(
        "<h1>[list] food</h1><hr><pre>\nHello list,\n\nThe scouts walk home and mark the whole way that they have come,\n\
         so that others find it. &lt;sic&gt;\n\n- one\n- <b>two</b>\n</pre>",
        &[
            ("[list] food", "Hello list,"),
            (
                "[list] food",
                "The scouts walk home and mark the whole way that they have come, so that others find it. <sic>",
            ),
            ("[list] food", "one"),
            ("[list] food", "two"),
        ],
    );
    check(
        "<pre>let a = 1;\nlet b = 2;</pre>",
        &[("", "let a = 1;\nlet b = 2;")],
    );
    check(
        "<textarea>Some notes\n\nin a form</textarea>",
        &[("", "Some notes"), ("", "in a form")],
    );
}

#[test]
fn visible_content_is_read() {
    check(
        "<details><summary>Why</summary>Because <i>it</i> is.</details><dl><dt>Ant<dd>An insect</dl>\
         <table><caption>Kinds<tr><th>Name<td>Food<tr><td>Lasius<td>Honeydew</table><button>Open me</button>\
         <p>Speed <math><mi>v</mi><mo>=</mo><mn>3</mn></math> of ants</p>",
        &[
            ("", "Why"),
            ("", "Because it is."),
            ("", "Ant"),
            ("", "An insect"),
            ("", "Kinds"),
            ("", "Name | Food"),
            ("", "Lasius | Honeydew"),
            ("", "Open me"),
            ("", "Speed v=3 of ants"),
        ],
    );
    check(
        "<div>one<p>two</p>three<br>four</div>",
        &[("", "one"), ("", "two"), ("", "three four")],
    );
    check(
        "<h2><button>What <b>is</b> it?</button></h2><p>It is.",
        &[("What is it?", "It is.")],
    );
}

#[test]
fn hidden_content_and_menus_are_omitted() {
    let article = "<p>The article has some words, so that it stands alone as a page of its own.</p>";
    check(
        &format!(
            "<nav>Menu</nav><p hidden>no</p><div style='color:red; DISPLAY : none'>no</div><template>no</template>\
             <noscript>no</noscript><select><option>no</select><svg><text>no</text></svg><script>no</script>{article}"
        ),
        &[(
            "",
            "The article has some words, so that it stands alone as a page of its own.",
        )],
    );
    check("漢<rt>kan</rt>字", &[("", "漢字")]);
}

#[test]
fn page_with_only_boilerplate_is_read() {
    check(
        "<p>Home</p><noscript><p>The whole article stands here for those without scripts, as it should.</p></noscript>",
        &[
            ("", "Home"),
            (
                "",
                "The whole article stands here for those without scripts, as it should.",
            ),
        ],
    );
    check(
        "<nav><p>All of this page stands in its menu, who knows why.</p></nav>",
        &[("", "All of this page stands in its menu, who knows why.")],
    );
}

#[test]
fn unclosed_elements_lose_no_text() {
    for opened in [
        "<nav>",
        "<nav><ul><li>",
        "<header><nav>",
        "<title>",
        "<textarea>",
        "<!-- ",
        "<iframe>",
        "<xmp>",
    ] {
        let text = format!(
            "<html><body>{opened}<main><h1>Food</h1><p>Ants find food.</p><p>More.</p></main></body>"
        );
        check(&text, &[("Food", "Ants find food."), ("Food", "More.")]);
    }
    check(
        "<nav><a href=x>Home</a></nav><nav><main><p>Text of the page.</p></main></nav>",
        &[("", "Text of the page.")],
    );
    check(
        "<p title=\"never closed>one</p><p>two",
        &[("", "one"), ("", "two")],
    );
    check(
        "<p>one<plaintext>two <b>three",
        &[("", "one"), ("", "two <b>three")],
    );
}

#[test]
fn misnested_elements_lose_no_text() {
    check(
        "<b>one<p>two</b>three<table>four<tr><td>five</b></table>six",
        &[
            ("", "one"),
            ("", "twothree"),
            ("", "four"),
            ("", "five"),
            ("", "six"),
        ],
    );
    check(
        "</p></div>a<li>b</ul>c<h2>d</h3>e",
        &[("", "a"), ("", "b"), ("", "c"), ("d", "e")],
    );
    check("<p>a<a href=1>b<a href=2>c</p>d", &[("", "abc"), ("", "d")]);
}

#[test]
fn xml_is_read_without_html_semantics() {
    check_as(
        InputFormat::Xml,
        "<?xml version=\"1.0\"?><rss><channel><title>Ant news</title><item><title/><description><![CDATA[Ants <b>find</b> \
         food.]]></description><nav>not a menu</nav><note>They walk <place>home</place> again.</note></item></channel></rss>",
        &[
            ("", "Ant news"),
            ("", "Ants find food."),
            ("", "not a menu"),
            ("", "They walk home again."),
        ],
    );
}

/// The work of a page of so many repeats, and whether its end is still read.
fn work(repeated: &str, times: usize) -> u64 {
    let text = format!("{}<p>The end of it.", repeated.repeat(times));
    let parsed = parse_segment(InputFormat::Html, &text, &ParseContext::default());
    assert!(
        parsed
            .renderings
            .iter()
            .any(|rendering| rendering.text.contains("The end of it.")),
        "{repeated}"
    );
    parsed.work
}

#[test]
fn parsing_hostile_pages_takes_linear_work() {
    let hostile = [
        "<div>",
        "<b>",
        "<b><p>x",
        "<a><div>",
        "<table><tr><td>",
        "<p></b>x",
        "<b><div>x</b>",
        "<font><i><u>y",
        "</p>",
        "&amp;&#65;&",
        "<",
        "<svg><desc>",
        "<ul><li>",
        "<table>x",
        "<nav>z",
        "<button>a",
        "<!-- x -->",
        "<h1>",
        "<select><option>",
    ];
    for repeated in hostile {
        let once = work(repeated, 3_000);
        let twice = work(repeated, 6_000);
        assert!(twice * 2 <= once * 5, "{repeated}: {once}, then {twice}");
        let bytes = (repeated.len() * 6_000) as u64;
        assert!(twice <= 60 * bytes, "{repeated}: {twice} for {bytes} bytes");
    }
}

#[test]
fn tracked_inline_elements_are_limited() {
    // A power is one as long as its element is remembered.
    let power = |around: usize| format!("<p>10{}<sup>2</sup>", "<b>".repeat(around));
    check(&power(OPEN_INLINE_MAX - 1), &[("", "10\u{b2}")]);
    check(&power(OPEN_INLINE_MAX), &[("", "102")]);
}

#[test]
fn character_reference_length_is_limited() {
    let length = |name: usize| reference_length(&format!("&{};", "a".repeat(name)));
    assert_eq!(length(REFERENCE_BYTES_MAX), REFERENCE_BYTES_MAX + 2);
    assert_eq!(
        length(REFERENCE_BYTES_MAX + 1),
        REFERENCE_BYTES_MAX + 1,
        "without the rest of the name"
    );
}

/// Of a long number only the beginning was taken for the reference, and the rest for text.
#[test]
fn numeric_references_allow_any_leading_zeros() {
    for zeros in [0, REFERENCE_BYTES_MAX, 10_000] {
        let zeros = "0".repeat(zeros);
        let text = format!("<p>&#{zeros}65;nts &#x{zeros}26; b&#X{zeros}65;es");
        check(&text, &[("", "Ants & bees")]);
    }
}

#[test]
fn hidden_inline_elements_hide_text_only_if_closed() {
    let article = "The article has some words, so that it stands alone as a page of its own.";
    for (text, expected) in [
        ("<a hidden>Skip <i>to</i> it</a>", article.to_owned()),
        ("<b style='display: none'>no<p>no</b>", article.to_owned()),
        // What is never closed hides nothing.
        ("<strong hidden>yes ", format!("yes {article}")),
        ("<svg><path><b>yes</b> ", format!("yes {article}")),
    ] {
        check(&format!("{text}{article}"), &[("", &expected)]);
    }
}

/// Each paragraph opens all bold words again that were never closed: a page of 1 MB needed 100 GB.
#[test]
fn unclosed_bold_tags_keep_parsing_linear() {
    let paragraphs: Vec<String> = (0..5_000)
        .map(|number| format!("<p><b style={number}>x</p>"))
        .collect();
    let page = paragraphs.concat();
    let parsed = parse_segment(InputFormat::Html, &page, &ParseContext::default());
    assert_eq!(parsed.renderings.len(), 5_000);
    assert!(parsed.work <= 60 * page.len() as u64, "{} steps", parsed.work);
}

/// The tree waited for the end tag of a text field, which was taken for that of another one, and expects no other tag.
#[test]
fn deeply_nested_raw_text_ends_at_its_closing_tag() {
    for depth in 380..420 {
        for fields in [
            "<textarea></div><textarea>x</textarea>",
            "<svg><title></svg><title>x</title>",
        ] {
            let deep = "<div>".repeat(depth);
            let page = format!("{deep}{fields}<p>y</p>{fields}<h1>z</h1><p>The end of it.");
            let parsed = parse_segment(InputFormat::Html, &page, &ParseContext::default());
            let last = parsed.renderings.last().map(|rendering| rendering.text.as_str());
            assert_eq!(last, Some("The end of it."), "{fields} in {depth} elements");
        }
    }
}
