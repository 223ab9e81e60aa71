//! Tests that the built-in bundle loads like any other, and that its contracts match the Rust types.
//!
//! `UPDATE_GOLDEN=1` regenerates the contracts.

use std::path::Path;

use anthill_bundle::schema_of;

use super::*;
use crate::answer::{FindingsAnswer, OutlineAnswer};

#[test]
fn the_bundle_loads_without_errors_or_warnings() {
    let known = RuntimeCatalog {
        natives: natives().names(),
        ..RuntimeCatalog::default()
    };
    let reading = folder::read(&files(), &known);
    assert_eq!(reading.flaws, []);
    assert_eq!(reading.warnings, []);
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "a test is told by its environment to write the files anew"
)]
fn contracts_match_the_rust_types() {
    let contracts = [
        ("claims", schema_of::<FindingsAnswer>()),
        ("outline", schema_of::<OutlineAnswer>()),
    ];
    for (name, schema) in contracts {
        let path = format!("contracts/{name}.json");
        let mut wanted = serde_json::to_string_pretty(&schema).expect("a schema is JSON");
        wanted.push('\n');
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("bundle").join(&path);
            std::fs::write(file, &wanted).expect("the sources can be written");
            continue;
        }
        let shipped = files().remove(&path).expect("the bundle has it");
        assert_eq!(
            String::from_utf8_lossy(&shipped),
            wanted,
            "{path}: UPDATE_GOLDEN=1 writes it"
        );
    }
}
