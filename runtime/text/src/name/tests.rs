//! File names are resolved despite differences in case, Unicode form, quoting and path prefix.

use super::*;

const KNOWN: &[&str] = &[
    "U\u{308}berblick.md",
    "notes/a.md",
    "notes/b.md",
    "Read Me.TXT",
    " led.md",
    "led.md",
    "two\nlines.md",
    "case.md",
    "Case.md",
];

fn check(given: &str, expected: Option<&str>) {
    assert_eq!(resolve(KNOWN, given), expected, "{given:?}");
}

#[test]
fn variant_spellings_resolve_to_the_name() {
    check("\u{dc}berblick.md", Some("U\u{308}berblick.md"));
    check("\u{fc}BERBLICK.MD", Some("U\u{308}berblick.md"));
    check("./notes/a.md", Some("notes/a.md"));
    check("`notes/a.md`", Some("notes/a.md"));
    check("\"./notes/a.md\"", Some("notes/a.md"));
    check("notes\\b.md", Some("notes/b.md"));
    check("/notes/b.md", Some("notes/b.md"));
    check("read me.txt", Some("Read Me.TXT"));
    check("two\\nlines.md", Some("two\nlines.md"));
    check("\"two\\nlines.md\"", Some("two\nlines.md"));
}

#[test]
fn closest_match_wins_and_ambiguity_resolves_to_none() {
    check(" led.md", Some(" led.md"));
    check("led.md", Some("led.md"));
    check("case.md", Some("case.md"));
    check("CASE.md", None);
    check("a.md", None);
    check("../notes/a.md", None);
    check("", None);
}

#[test]
fn names_with_invisible_characters_are_quoted() {
    assert_eq!(for_display("plain name.md"), "plain name.md");
    assert_eq!(for_display(" led.md"), "\" led.md\"");
    for name in KNOWN {
        assert_eq!(resolve(KNOWN, &for_display(name)), Some(*name));
    }
}

#[test]
fn overlong_name_is_not_normalized() {
    let is_found = |bytes: usize| {
        let name = "x".repeat(bytes - "./".len());
        resolve(&[name.as_str()], &format!("./{name}")).is_some()
    };
    assert!(is_found(NAME_BYTES_MAX) && !is_found(NAME_BYTES_MAX + 1));
}
