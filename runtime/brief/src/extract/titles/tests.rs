//! Headings and file names become titles that people would write.

use std::collections::BTreeSet;

use super::{TITLE_CHARS_MAX, from_heading, from_path, reserve_unique};

#[test]
fn headings_become_titles() {
    let check =
        |heading: &str, title: Option<&str>| assert_eq!(from_heading(heading).as_deref(), title, "{heading}");
    check("4.1. what is `Ownership`? ¶", Some("What is Ownership?"));
    check("## The Slice  Type #", Some("The Slice Type"));
    check("Introduction", None);
    check("1.", None);
    check(&"long ".repeat(30), None);
}

#[test]
fn file_names_become_titles() {
    let check = |path: &str, title: &str| assert_eq!(from_path(path), title, "{path}");
    check("book/ch04-01-what-is-ownership.html", "What is ownership");
    check("docs/error_handling/index.md", "Error handling");
    check("README.md", "README");
    check("2024.txt", "2024");
    check("", "Findings");
}

#[test]
fn duplicate_titles_are_numbered() {
    let mut taken = BTreeSet::new();
    let titles = ["Scope".to_owned(), "Types".to_owned()];
    let given: Vec<String> = (0..4).map(|_| reserve_unique(&titles, &mut taken)).collect();
    assert_eq!(given, ["Scope", "Types", "Scope (2)", "Scope (3)"]);
}

#[test]
fn title_length_is_limited() {
    let whole = "é".repeat(TITLE_CHARS_MAX);
    let longer = "é".repeat(TITLE_CHARS_MAX + 1);
    assert!(from_heading(&whole).is_some());
    assert_eq!(from_heading(&longer), None);
    for path in [whole, longer] {
        assert_eq!(from_path(&path).chars().count(), TITLE_CHARS_MAX);
    }
}
