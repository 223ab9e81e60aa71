//! The built-in bundle, which turns documents into a brief: claims with verified quotations.
//!
//! [`files`] are its roles, read like any other bundle, and [`natives`] are their parts in Rust. Code looks up each quotation in its
//! source, because models count offsets badly, and a wrong offset looks like an invented quotation. [`extract`] answers the same requests
//! without a language model.
//!
//! It may depend on `contracts`, `text` and `bundle`.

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
