//! Checks that every source file starts with a module comment.

use super::workspace::rust_sources;
use super::{Flaw, Source, demand_none, told};

fn silent_module(source: &Source) -> Option<Flaw> {
    (!source.text.starts_with("//!")).then(|| Flaw::at(source, 1, "does not open with `//!`"))
}

#[test]
fn every_file_has_a_module_doc() {
    demand_none(
        rust_sources().iter().filter_map(silent_module),
        "open with `//!`: what the module is, in one sentence",
    );
}

#[test]
fn missing_docs_are_detected() {
    assert_eq!(
        told(silent_module(&Source::new(
            "a.rs",
            "// Not this.\nfn main() {}\n"
        ))),
        ["a.rs:1: does not open with `//!`"]
    );
    assert_eq!(told(silent_module(&Source::new("a.rs", "//! Why.\n"))), [""; 0]);
}
