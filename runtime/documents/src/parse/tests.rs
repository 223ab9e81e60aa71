//! Extraction of prose, and only prose, from every kind of document.

use super::*;
use crate::format::InputFormat;

/// The passages of a document as (heading, text), one per line.
fn check(path: &str, text: &str, expected: &[(&str, &str)]) {
    let parsed = parse(
        InputFormat::detect(path, text.as_bytes()),
        text,
        &ParseContext::default(),
    );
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
    assert_eq!(found, expected, "{path}: {text}");
}

/// Returns the passages of a document as `outline > heading: {header} text`, with code in backticks.
pub(super) fn described(format: InputFormat, text: &str) -> Vec<String> {
    let renderings = parse(format, text, &ParseContext::default()).renderings;
    renderings.iter().map(describe).collect()
}

fn describe(rendering: &RenderedBlock) -> String {
    let mut structure = rendering.structure();
    structure
        .outline
        .extend(rendering.heading.as_deref().map(str::to_owned));
    let mut line = structure.outline.join(" > ");
    if !line.is_empty() {
        line.push_str(": ");
    }
    line.extend(structure.header.map(|header| format!("{{{header}}} ")));
    let marker = if structure.is_code { "`" } else { "" };
    line + marker + &rendering.text + marker
}

/// Checks the described passages of a file, with both kinds of line ends.
#[track_caller]
pub(super) fn check_structure(path: &str, text: &str, expected: &[&str]) {
    for text in [text.to_owned(), text.replace('\n', "\r\n")] {
        let found = described(InputFormat::detect(path, text.as_bytes()), &text);
        assert_eq!(found, expected, "{path}: {text}");
    }
}

#[test]
fn extracted_text_has_headings_tables_and_no_other_markup() {
    let text = "# Lease\n\n### Fees\n\n| Room | Rent | Due |\n| Attic |  | May |\n|  |  |  |\n|  | 40 | a \u{a6} b |\n\n \
        # not *a* heading\n| nor a row\n\n## End\n\n | neither |\n\n| One |\n| 1 |";
    let expected = [
        "Lease",
        "Lease > Fees: Room | Rent | Due",
        "Lease > Fees: {Room | Rent | Due} Attic |  | May",
        "Lease > Fees: {Room | Rent | Due} | 40 | a \u{a6} b",
        "Lease > Fees: # not *a* heading | nor a row",
        "Lease > End: | neither |",
        "Lease > End: One",
        "Lease > End: {One} 1",
    ];
    assert_eq!(described(InputFormat::Extracted, text), expected);
}

#[test]
fn a_source_file_without_comments_is_code() {
    assert_eq!(described(InputFormat::Listing, "dig();\n"), ["`dig();`"]);
}

#[test]
fn markdown_gives_paragraphs_items_quotes_and_rows() {
    check(
        "a.md",
        "# The *nest*\r\n\r\nFirst **bold** line\r\nand [a link](http://x).\r\n\r\n- one\n- two\n  more\n\n> said\n\n| a | b |\n|---|---|\n| c1 | c2 |\n",
        &[
            ("The nest", "First bold line and a link."),
            ("The nest", "one"),
            ("The nest", "two more"),
            ("The nest", "said"),
            ("The nest", "a | b"),
            ("The nest", "c1 | c2"),
        ],
    );
}

/// An example that looks for open boxes had found none: they were left out as marks of the list.
#[test]
fn markdown_keeps_task_list_markers() {
    check(
        "a.md",
        "- [x] Prune the tree\n- [ ] Mend the fence\n",
        &[("", "[x] Prune the tree"), ("", "[ ] Mend the fence")],
    );
}

#[test]
fn markdown_keeps_code_html_and_front_matter_but_not_images() {
    check(
        "a.md",
        "---\ntitle: secret words\n---\n\nKept `code` &amp; \\*kept\\*.\n\n```rust\nlet hidden = 1;\n```\n\n    indented code\n\n<div>raw</div>\n\nSee ![an image](x.png) here.\n",
        &[
            ("", "title: secret words"),
            ("", "Kept code & *kept*."),
            ("", "let hidden = 1;"),
            ("", "indented code"),
            ("", "raw"),
            ("", "See here."),
        ],
    );
}

#[test]
fn html_yields_blocks_and_omits_non_content() {
    check(
        "a.html",
        "<!DOCTYPE html><html><head><title>T</title><style>p {}</style></head><body><nav><div>menu</div></nav>\
         <h1>Ants &amp; trails</h1><p>Caf&eacute; &lt;b&gt; R&D <b>bold</b>word<br>next</p><script>if (a<b) {}</script>\
         <ul><li>one<li>two</ul><!-- no --><p>in<!-- no -->side</p><pre>code</pre>tail</body></html>",
        &[
            ("Ants & trails", "Caf\u{e9} <b> R&D boldword next"),
            ("Ants & trails", "one"),
            ("Ants & trails", "two"),
            ("Ants & trails", "inside"),
            ("Ants & trails", "code"),
            ("Ants & trails", "tail"),
        ],
    );
}

#[test]
fn unclosed_html_is_still_read() {
    check(
        "a.html",
        "<head><title>t</title><body><p>one <b>two<p>three <a href='x",
        &[("", "one two"), ("", "three")],
    );
    check(
        "a.html",
        "<p>visible</p><script>never closed <p>no</p>",
        &[("", "visible")],
    );
    check(
        "a.html",
        "5 < 6 & 7 &unknown; &#x41;&#66; &ampx",
        &[("", "5 < 6 & 7 &unknown; AB &x")],
    );
}

#[test]
fn self_closing_elements_hide_nothing() {
    check(
        "a.html",
        "<p>one</p><svg/><p>two</p><svg><svg/>x</svg><p>three</p>",
        &[("", "one"), ("", "two"), ("", "three")],
    );
}

#[test]
fn source_files_give_their_comments() {
    check(
        "a.rs",
        "//! # The crate\n//! It walks\n//! far.\n\nuse x;\n/// Adds.\n///\n/// ```\n/// hidden();\n/// ```\nfn a() { let s = \"// no\"; } // not at the start\n/*\n * A block\n * of two.\n */\n",
        &[
            ("The crate", "It walks far."),
            ("The crate", "Adds."),
            ("The crate", "A block of two."),
        ],
    );
    check(
        "a.py",
        "#!/usr/bin/env python\n# A remark\n# in two lines.\n\"\"\"Module text.\n\nSecond paragraph.\"\"\"\nx = \"\"\"\nno documentation\n\"\"\"\ndef f():\n    r'''One line.'''\n    # - an item\n    # - another\n",
        &[
            ("", "A remark in two lines."),
            ("", "Module text."),
            ("", "Second paragraph."),
            ("", "One line."),
            ("", "an item"),
            ("", "another"),
        ],
    );
    check(
        "a.sql",
        "-- Rows that\n-- last.\nselect 1; -- no\n",
        &[("", "Rows that last.")],
    );
    check(
        "a.el",
        ";;; Commentary:\n;; Walks.\n",
        &[("", "Commentary: Walks.")],
    );
}

#[test]
fn plain_text_gives_paragraphs_items_and_titles() {
    check(
        "a.txt",
        "=====\nTrails\n=====\n\nFirst line\nsecond line.\r\n\r\n- one\n- two\n  goes on\n\nNext\n----\nLast words",
        &[
            ("Trails", "First line second line."),
            ("Trails", "one"),
            ("Trails", "two goes on"),
            ("Next", "Last words"),
        ],
    );
}

#[test]
fn a_segment_inherits_heading_and_open_comment() {
    let format = InputFormat::detect("a.rs", b"");
    let first = parse(format, "//! # Title\n/* open\n", &ParseContext::default());
    let second = parse(format, "still comment */\ncode();\n", &first.context);
    assert_eq!(second.renderings[0].text, "still comment");
    assert_eq!(second.renderings[0].heading.as_deref(), Some("Title"));
    assert_eq!(second.context.open_construct, None);
}

#[test]
fn all_line_endings_are_recognized() {
    let text = "Food\n====\n\nAnts find food.\n\nOther\n=====\n\n- A scout walks.\n- Nothing.\n";
    let expected: &[(&str, &str)] = &[
        ("Food", "Ants find food."),
        ("Other", "A scout walks."),
        ("Other", "Nothing."),
    ];
    for end in ["\n", "\r", "\r\n", "\r\r\n", "\u{85}", "\u{2028}"] {
        check("a.txt", &text.replace('\n', end), expected);
        check("a.md", &text.replace('\n', end), expected);
    }
    check(
        "a.rs",
        "// One remark.\rcode();\r// Another.\r",
        &[("", "One remark."), ("", "Another.")],
    );
    check("a.csv", "a,b\rc,d\r", &[("", "a | b"), ("", "c | d")]);
}

#[test]
fn fenced_reports_are_read_as_markdown() {
    let report = "# Food\n\nAnts find **food**.\n\n## Scouts\n\n- They walk home.\n";
    let expected: &[(&str, &str)] = &[("Food", "Ants find food."), ("Scouts", "They walk home.")];
    for (before, after) in [
        ("```markdown\n", "```\n"),
        ("```md\n", "```"),
        ("\n```\n", "```\n\n"),
        ("~~~~ Markdown\n", "~~~~\n"),
        ("```markdown\n", ""),
        ("```\n", ""),
    ] {
        check("a.md", &format!("{before}{report}{after}"), expected);
    }
    check(
        "a.md",
        "```markdown\n# Food\n\n```sh\nls -l\n```\n\nAfter the listing.\n```\n",
        &[("Food", "ls -l"), ("Food", "After the listing.")],
    );
    check(
        "a.md",
        "Before.\n\n```\nlet a;\nlet b;\n```\n\n```rust\nnever closed();\n\nAfter it.\n",
        &[
            ("", "Before."),
            ("", "let a;\nlet b;"),
            ("", "never closed();"),
            ("", "After it."),
        ],
    );
}

#[test]
fn html_in_markdown_is_read() {
    check(
        "a.md",
        "# Food\n\n<details>\n<summary>How</summary>\nAnts follow <b>trails</b> &amp; find food.\n</details>\n\n\
         <div class=\"note\">A note.</div>\n\n> <p>In a\n> quote.</p>\n\n- <table><tr><td>x<td>y</table>\n\n\
         <!-- not\n\nread -->\n\n<details>\n\nMarkdown *inside*.\n\n</details>\n",
        &[
            ("Food", "How"),
            ("Food", "Ants follow trails & find food."),
            ("Food", "A note."),
            ("Food", "In a quote."),
            ("Food", "x | y"),
            ("Food", "Markdown inside."),
        ],
    );
}

#[test]
fn json_gives_its_values_under_their_names() {
    check(
        "a.json",
        r#"{"id": 7, "user": "u1", "text": "Ants find food by trails.\nSee \u00e9t\u00e9 \ud83d\udc1c now.", "tags": ["a", "b"]}"#,
        &[
            ("", "id: 7,\nuser: u1,"),
            (
                "text",
                "Ants find food by trails. See \u{e9}t\u{e9} \u{1f41c} now.",
            ),
            ("", "tags: a, b"),
        ],
    );
    check(
        "a.jsonl",
        "{\"q\": \"How do ants find food?\"}\n{\"a\": \"They follow trails \\\"home\\\" again.\"}\n",
        &[
            ("q", "How do ants find food?"),
            ("a", "They follow trails \"home\" again."),
        ],
    );
    check(
        "a.ipynb",
        "{\"source\": [\"Ants walk on\\n\", \"trails that they smell.\"], \"image\": \"AAAA\"}",
        &[
            ("source", "Ants walk on trails that they smell."),
            ("", "image: AAAA"),
        ],
    );
    check(
        "a.json",
        "// A remark on all of it.\n{sizes: [1, 2,]}",
        &[("", "A remark on all of it."), ("", "sizes: 1, 2,")],
    );
}

/// Texts that begin like data, or have its name, lost their spaces and all that stood behind a quote.
#[test]
fn invalid_json_is_read_as_plain_text() {
    for (path, text) in [
        ("NOTES", "{draft} Ants find food by trails."),
        ("a.wikitext", "{{Infobox insect}} Ants find food by trails."),
        ("README", "{% include head %} Ants find food by trails."),
        ("a.json", "Error 404: the ant's nest was not found."),
        ("a.json", "{\"say\": \"Ants find food, {\"and\": \"walk home.\"}"),
    ] {
        check(path, text, &[("", text)]);
    }
}

#[test]
fn settings_give_their_values_comments_and_texts() {
    check(
        "a.yaml",
        "# About the\n# colony.\nname: x\nport: 80 # no\nsay: \"Ants \\u00e9 find food\\tby trails\"\n- question: How do ants find food?\n  answer: >\n    Ants follow trails\n    of pheromone.\n\n    They smell them.\n  next: 'it''s'\n  long: Ants find\n    food by trails.\n",
        &[
            ("", "About the colony."),
            ("", "name: x\nport: 80 # no"),
            ("say", "Ants \u{e9} find food by trails"),
            ("question", "How do ants find food?"),
            ("answer", "Ants follow trails of pheromone."),
            ("answer", "They smell them."),
            ("", "next: it's"),
            ("long", "Ants find food by trails."),
        ],
    );
    check(
        "a.toml",
        "[colony]\nsize = 3\nabout = \"\"\"\nAnts live in\nnests.\"\"\"\nwhy = 'They are safe in there.'\n",
        &[
            ("colony", "size: 3"),
            ("about", "Ants live in nests."),
            ("why", "They are safe in there."),
        ],
    );
    check(
        "a.ini",
        "; Remark.\n[one]\nkey = value\n",
        &[("", "Remark."), ("one", "key: value")],
    );
}

#[test]
fn tables_subtitles_and_logs_give_their_lines() {
    check(
        "a.csv",
        "id,text\n1,\"Ants find food, they say \"\"often\"\".\n\nAgain and again.\"\n2,short\n",
        &[
            ("", "id | text"),
            ("", "1 | Ants find food, they say \"often\". Again and again."),
            ("", "2 | short"),
        ],
    );
    check("a.tsv", "a\tb\nc\td e\n", &[("", "a | b"), ("", "c | d e")]);
    check(
        "a.srt",
        "1\n00:00:01,000 --> 00:00:02,000\nAnts find food\n\n2\n00:00:03,000 --> 00:00:04,000\n<i>by trails.</i> Or not.\n\n3\n00:00:05,000 --> 00:00:06,000\nThe end\n",
        &[("", "Ants find food by trails. Or not."), ("", "The end")],
    );
    check(
        "a.log",
        "10:00 started\n  with more\n10:01 ended\n",
        &[("", "10:00 started with more"), ("", "10:01 ended")],
    );
}

#[test]
fn document_with_only_headings_is_read() {
    check("a.md", "# Words\n", &[("", "Words")]);
    check("a.html", "<h1>Words</h1>", &[("", "Words")]);
}

/// A heading was known only through the text right under it.
#[test]
fn headings_with_nothing_under_them_are_read() {
    let facts: &[(&str, &str)] = &[
        ("", "Ants find food by following trails"),
        ("Sources", "A book."),
        ("", "Trails of pheromone fade within the hour"),
    ];
    let [(_, first), (_, book), (_, last)] = facts else {
        panic!("there are three");
    };
    check(
        "a.md",
        &format!("# {first}\n\n## Sources\n\n{book}\n\n# {last}\n"),
        facts,
    );
    check(
        "a.html",
        &format!("<h1>{first}</h1><h2>Sources</h2><p>{book}</p><h2>{last}</h2>"),
        facts,
    );
    check(
        "a.rst",
        &format!(
            "{first}\n==================================\n\nSources\n-------\n{book}\n\n{last}\n========================================\n"
        ),
        facts,
    );
}

/// Notes between rules were taken for titles, and only the last one was read.
#[test]
fn lines_above_horizontal_rules_are_not_titles() {
    for rule in ["***", "---", "===", "--------------------------------------"] {
        check(
            "a.txt",
            &format!("Ants find food by trails.\n{rule}\nThey walk home.\n{rule}\nBees dance on the comb\n"),
            &[
                ("", "Ants find food by trails."),
                ("", "They walk home."),
                ("", "Bees dance on the comb"),
            ],
        );
    }
}

#[test]
fn keys_without_a_scalar_value_are_read() {
    check(
        "a.json",
        r#"{"How do ants find food?": {"short": "by trails"}, "scout": {"role": "finds"}, "queen": null, "foes": []}"#,
        &[
            ("", "How do ants find food?"),
            ("", "short: by trails"),
            ("", "scout:\nrole: finds"),
            ("", "queen: null,"),
            ("", "foes:"),
        ],
    );
    check(
        "a.yaml",
        "How do ants find food?:\n  short: by trails\nscout:\n  finds it\nfoes:\n  - birds\n  - bears\nqueen:\n",
        &[
            ("", "How do ants find food?"),
            ("", "short: by trails\nscout: finds it"),
            ("", "foes: birds"),
            ("", "bears\nqueen:"),
        ],
    );
}

#[test]
fn trailing_text_on_config_lines_is_read() {
    check(
        "a.ini",
        "note = Ants #1 of the nest find food\n[trails] Ants walk on them all day.\n",
        &[
            ("note", "Ants #1 of the nest find food"),
            ("trails", "Ants walk on them all day."),
        ],
    );
    check(
        "a.toml",
        "size = 3 # Ants are small and find food.\nlists = [\n  [\"Ants find food\", \"by trails\"],\n]\n[nest] # Here they sleep all winter.\n",
        &[
            ("", "size: 3"),
            ("", "Ants are small and find food."),
            ("lists", "[\"Ants find food\", \"by trails\"],"),
            ("nest", "Here they sleep all winter."),
        ],
    );
    check(
        "a.conf",
        "# The server.\nServerName ants.example\nlisten 80;\n",
        &[("", "The server."), ("", "ServerName ants.example\nlisten 80;")],
    );
}

#[test]
fn superscripts_do_not_merge_into_numbers() {
    let expected: &[(&str, &str)] = &[(
        "",
        "In 2019\u{b9} ants found 10\u{207b}\u{2075} seeds, the 1st time.",
    )];
    let text = "In 2019<sup>1</sup> ants found 10<sup>-5</sup> seeds, the 1<sup>st</sup> time.";
    check("a.md", text, expected);
    check("a.html", text, expected);
    check("a.xml", &format!("<p>{text}</p>"), expected);
    check(
        "a.html",
        "<p>About <math><msup><mn>10</mn><mn>5</mn></msup></math> seeds</p>",
        &[("", "About 10\u{2075} seeds")],
    );
}

#[test]
fn ruby_annotations_and_wbr_are_omitted() {
    for path in ["a.md", "a.html"] {
        check(
            path,
            "The phero<wbr>mone of <ruby>\u{87fb}<rp>(</rp><rt>ari</rt><rp>)</rp></ruby> ants",
            &[("", "The pheromone of \u{87fb} ants")],
        );
    }
}

/// The page around one remark of a program was lost.
#[test]
fn php_files_yield_their_html_or_comments() {
    check(
        "a.php",
        "<?php\n// A remark.\nif ($ant->walks()) {\n?>\n<h1>Ants</h1><p>They find <?= $food->name ?>, and eat.</p>\n<?php } ?>",
        &[("Ants", "They find , and eat.")],
    );
    check(
        "a.php",
        "<?php\n// A remark.\n$ant->walk();\n",
        &[("", "A remark.")],
    );
    check("a.php", "<p>No program in it.</p>", &[("", "No program in it.")]);
}

/// All that a component says stands in its template.
#[test]
fn rendered_templates_are_read() {
    check(
        "a.vue",
        "<script setup>\nlet a = 1;\n</script>\n<template>\n  <h1>Ants</h1>\n  <template v-if=\"a\"><p>They find food.</p></template>\n</template>\n<style>p {}</style>",
        &[("Ants", "They find food.")],
    );
    check(
        "a.html",
        "<p>One.</p><ant-card><template shadowrootmode=\"open\"><p>Two.</p><template>no</template></template></ant-card><p>Three.</p>",
        &[("", "One."), ("", "Two."), ("", "Three.")],
    );
}

#[test]
fn long_heading_is_truncated() {
    let whole = "x".repeat(HEADING_BYTES_MAX);
    for title in [whole.clone(), format!("{whole}x")] {
        check(
            "a.md",
            &format!("# {title}\n\nText.\n"),
            &[(whole.as_str(), "Text.")],
        );
    }
}
