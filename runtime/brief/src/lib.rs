//! The built-in bundle, which turns documents into a brief: claims with verified quotations.
//!
//! [`files`] returns its definition, which is read like any other bundle, and [`natives`] returns the parts implemented
//! in Rust. Code locates each quotation in its source, because models count offsets badly, and a wrong offset looks
//! like an invented quotation. [`extract`] serves the same requests without a language model.
//!
//! This crate may depend on `contracts`, `text` and `bundle`.

use anthill_bundle::folder::{self, Files, RuntimeCatalog};
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::ports::native::NativeRegistry;

pub mod answer;
pub mod brief;
pub mod check;
pub mod compose;
pub mod extract;
pub mod limits;
pub mod request_data;
mod roles;

/// Returns the bundle's files: their relative paths and contents.
pub fn files() -> Files {
    let files = FILES.iter();
    files
        .map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec()))
        .collect()
}

/// Returns the parsed bundle.
pub fn bundle() -> Bundle {
    let known = RuntimeCatalog {
        natives: natives().names(),
        skips_checks: true,
        ..RuntimeCatalog::default()
    };
    // A test checks that the bundle has no errors.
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

/// Returns the native composers and checks that the bundle refers to.
pub fn natives() -> NativeRegistry {
    NativeRegistry::default()
        .composer("brief/findings", roles::FindingsComposer)
        .composer("brief/outline", roles::OutlineComposer)
        .composer("brief/answer", roles::AnswerComposer)
        .check("brief/findings", roles::FindingsCheck)
        .check("brief/brief", roles::BriefCheck)
}

#[cfg(test)]
mod tests;
