//! Repository conventions, enforced as tests.
//!
//! Each rule is a function from a small input (a source file, a manifest or a list of names) to its violations. It is
//! tested twice: it must find violations in a bad example, and none in the whole repository. A separate script is not
//! used, because not everyone would run it.

mod alerts;
mod dependencies;
mod deploy;
mod documentation;
mod error_pages;
mod imports;
mod layout;
mod links;
mod manifests;
mod metric_names;
mod workspace;

use workspace::Source;

/// One breach of a rule.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Flaw {
    /// `file` or `file:line`, from the root of the repository.
    place: String,
    /// What is wrong there.
    what: String,
}

impl Flaw {
    fn in_file(path: impl Into<String>, what: impl Into<String>) -> Self {
        Self {
            place: path.into(),
            what: what.into(),
        }
    }

    fn at(source: &Source, line: usize, what: impl Into<String>) -> Self {
        Self {
            place: format!("{}:{line}", source.path),
            what: what.into(),
        }
    }
}

/// Fails with every flaw and the one thing to do about them.
fn demand_none(flaws: impl IntoIterator<Item = Flaw>, remedy: &str) {
    let lines = flaws
        .into_iter()
        .map(|flaw| format!("  {}: {}", flaw.place, flaw.what))
        .collect::<Vec<_>>();
    assert!(
        lines.is_empty(),
        "the house is not tidy:\n{}\n  remedy: {remedy}",
        lines.join("\n")
    );
}

/// The flaws of a bad example, as lines to compare with.
fn told(flaws: impl IntoIterator<Item = Flaw>) -> Vec<String> {
    flaws
        .into_iter()
        .map(|flaw| format!("{}: {}", flaw.place, flaw.what))
        .collect()
}

#[test]
#[should_panic(expected = "a.rs:3: too red")]
fn violation_reports_its_location_and_remedy() {
    let source = Source::new("a.rs", "");
    demand_none([Flaw::at(&source, 3, "too red")], "paint it");
}
