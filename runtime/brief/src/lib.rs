//! Documents become a brief: sections of claims, each backed by quotations that a program has checked.
//!
//! A guest like any other: [`files`] are a bundle of roles, read as a stranger's folder is, and [`natives`] are the parts of
//! these roles that are written in Rust. A model says words; a program places them: every quotation is looked up in its
//! source file and carries the file's own text from then on, so that a check can compare bytes and needs no mercy. The
//! choice rejected was to let models write citations with offsets: they count badly, and a wrong offset is
//! indistinguishable from an invented quotation.
//!
//! [`extract`] answers the same requests without a language model, from their data alone.

use anthill_bundle::folder::{self, Files, Known};
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::ports::native::Natives;

pub mod answer;
pub mod asked;
pub mod brief;
pub mod check;
pub mod compose;
pub mod extract;
pub mod limits;
mod roles;

/// The files of the bundle: their paths in its folder, and what they hold.
pub fn files() -> Files {
    let files = FILES.iter();
    files
        .map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec()))
        .collect()
}

/// The bundle.
pub fn bundle() -> Bundle {
    let known = Known {
        natives: natives().names(),
        skips_checks: true,
        ..Known::default()
    };
    // A test sees that there is nothing wrong with it.
    folder::read(&files(), &known).bundle
}

const FILES: &[(&str, &str)] = &[
    ("bundle.toml", include_str!("../bundle/bundle.toml")),
    ("roles/reader.md", include_str!("../bundle/roles/reader.md")),
    ("roles/writer.md", include_str!("../bundle/roles/writer.md")),
    (
        "roles/generalist.md",
        include_str!("../bundle/roles/generalist.md"),
    ),
    ("roles/critic.md", include_str!("../bundle/roles/critic.md")),
    (
        "contracts/claims.json",
        include_str!("../bundle/contracts/claims.json"),
    ),
    (
        "contracts/outline.json",
        include_str!("../bundle/contracts/outline.json"),
    ),
    (
        "contracts/params.json",
        include_str!("../bundle/contracts/params.json"),
    ),
    ("plans/single.toml", include_str!("../bundle/plans/single.toml")),
    (
        "plans/map_reduce_verify.toml",
        include_str!("../bundle/plans/map_reduce_verify.toml"),
    ),
];

/// The native parts that the bundle names.
pub fn natives() -> Natives {
    Natives::default()
        .composer("brief/findings", roles::FindingsComposer)
        .composer("brief/outline", roles::OutlineComposer)
        .composer("brief/answer", roles::AnswerComposer)
        .check("brief/findings", roles::FindingsCheck)
        .check("brief/brief", roles::BriefCheck)
}

#[cfg(test)]
mod tests;
