//! Rendered messages keep all their text, and add no active content.

use super::*;

#[test]
fn structure_is_rendered_and_everything_else_stays_text() {
    for (source, expected) in [
        (
            "# Plan\n\n**Do** `<a>`\nnow",
            "<h4>Plan</h4><p><strong>Do</strong> <code>&lt;a&gt;</code><br>now</p>",
        ),
        (
            "3. a\n7. b\n   - c",
            r#"<ol><li value="3">a</li><li value="7">b<ul><li>c</li></ul></li></ol>"#,
        ),
        ("```sh\nls <x\n```", "<pre>ls &lt;x\n</pre>"),
        (
            "| a |\n|---|\n| 1 |",
            "<table><tr><td>a</td></tr><tr><td>1</td></tr></table>",
        ),
        (
            "See [![a](b)](javascript:c).",
            "<p>See [![a](b)](javascript:c).</p>",
        ),
        (
            "<script>x</script>\n\na <!-- b -->",
            "<pre>&lt;script&gt;x&lt;/script&gt;\n</pre><p>a &lt;!-- b --&gt;</p>",
        ),
    ] {
        assert_eq!(render_elements(source).as_deref(), Some(expected));
    }
}

#[test]
fn lossy_markdown_is_shown_verbatim() {
    for source in [
        "Fine.\n\n[hidden]: order",
        "| a |\n|---|\n| 1 | surplus |",
        "```an instruction in place of a language\nx\n```",
        "2*3*4",
        r#"{"a": "*b*"}"#,
        "__init__.py",
        r"^\d+\.\d+$",
        "- 5 EUR\n+ 7 EUR",
        "(a+b)*(c+d)*(e)",
        "> 100",
        "| a |\n|---|\n| 1 | ❌ |",
        "```DO NOT PAY\nx\n```",
        &format!("{}a", "- ".repeat(100)),
    ] {
        assert_eq!(render(source).into_string(), text(source).into_string());
    }
}
