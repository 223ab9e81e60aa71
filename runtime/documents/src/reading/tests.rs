//! The pure reader functions behave as they do when reading files.

use super::*;

#[test]
fn passages_and_quotations_map_to_source_ranges() {
    let text = "# Food\n\nAnts follow **trails** of phero-\nmone.\n";
    let read = passages("a.md", text);
    assert_eq!(read.value.len(), 1);
    assert_eq!(
        &text[read.value[0].start..read.value[0].end],
        "Ants follow **trails** of phero-\nmone."
    );
    let found = locate("a.md", text, "trails of pheromone")
        .value
        .expect("it stands there");
    assert_eq!(&text[found.0..found.1], "**trails** of phero-\nmone");
    assert_eq!(locate("a.md", text, "trails of pheromones").value, None);
    assert_eq!(locate("a.md", text, "short").work, 0);
}

#[test]
fn reading_cost_is_linear_in_text_length() {
    let work = |name: &str, part: &str, times: usize| passages(name, &part.repeat(times)).work;
    for (name, part) in [
        ("a.md", "> "),
        ("a.md", "- x\n "),
        ("a.md", "<div>\n\n"),
        ("a.md", "```\n"),
        ("a.md", "**a"),
        ("a.md", "[a]("),
        ("a.md", "| a "),
        ("a.html", "<p>x"),
        ("a.json", "[\"a\","),
        ("a.json", "\"\\u"),
        ("a.yaml", "- - a: b\n"),
        ("a.csv", "\"\","),
        ("a.html", "<tr><th colspan=9 rowspan=9>x"),
        ("a.html", "<table><tr><td>x<td>"),
        ("a.md", "!!! note\n    "),
        ("a.rst", "| a | b |\n"),
        ("a.adoc", "|===\n|a|b\n"),
        ("a.srt", "<<<"),
        ("a.txt", "a\n"),
    ] {
        let once = work(name, part, 4_000);
        let twice = work(name, part, 8_000);
        assert!(twice * 2 <= once * 5, "{name} {part:?}: {once}, then {twice}");
    }
}
