//! Matching lines are reported with correct line numbers and byte offsets.

use serde_json::{Value, json};

use super::*;
use crate::toolbox::tests::Bench;

const CART: &str = "// Prices are in cents, and include the tax.\r\nfn total(cart: &Cart) -> u64 {\r\n    cart.sum()\r\n}\r\n";

fn grep(arguments: &Value) -> String {
    let bench = Bench::new(&[
        ("src/cart.rs", CART.as_bytes()),
        ("notes.md", b"The Total is rounded to whole cents.\n"),
    ]);
    bench.run("grep", arguments).text
}

#[test]
fn code_is_found_with_path_line_and_offset() {
    let found = "src/cart.rs:2: fn total(cart: &Cart) -> u64 { [byte 46]\n";
    assert_eq!(grep(&json!({ "pattern": r"^fn \w+.*\{$" })), found);
    assert!(CART[46..].starts_with("fn total"));
    assert_eq!(
        grep(&json!({ "pattern": "TOTAL", "ignore_case": true, "glob": "*.rs" })),
        found
    );
    assert_eq!(
        grep(&json!({ "pattern": "(?i)total", "path": "src/cart.rs" })),
        found
    );
    assert_eq!(grep(&json!({ "pattern": "TOTAL" })), "no match in 2 documents\n");
    let literal = grep(&json!({ "pattern": "total(" }));
    assert!(
        literal.contains("literal text") && literal.ends_with(found),
        "{literal}"
    );
}

#[test]
fn context_and_limit_are_applied() {
    assert_eq!(
        grep(&json!({ "pattern": "sum", "context": 1 })),
        "src/cart.rs-2- fn total(cart: &Cart) -> u64 {\nsrc/cart.rs:3:     cart.sum() [byte 78]\nsrc/cart.rs-4- }\n"
    );
    assert!(!grep(&json!({ "pattern": "cents", "limit": 2 })).contains("more than"));
    let limited = grep(&json!({ "pattern": "cents", "limit": 1 }));
    assert!(
        limited.contains("more than 1 lines") && !limited.contains("cart.rs"),
        "{limited}"
    );
}

#[test]
fn lines_are_counted_across_blocks_in_any_encoding() {
    let text = format!(
        "\u{feff}{}the needle is here\n",
        "größer als 😀 zuvor\n".repeat(12_000)
    );
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let bench = Bench::new(&[("a.txt", text.as_bytes()), ("b.txt", &utf16)]);
    let narrow = text.len() - 19;
    let wide = utf16.len() - 38;
    assert!(narrow as u64 > BLOCK_BYTES);
    assert_eq!(
        bench.run("grep", &json!({ "pattern": "needle" })).text,
        format!(
            "a.txt:12001: the needle is here [byte {narrow}]\nb.txt:12001: the needle is here [byte {wide}]\n"
        )
    );
}

#[test]
fn a_long_line_is_shown_around_its_match() {
    let text = format!("{}needle{}\n", "äb ".repeat(70_000), " cd".repeat(1000));
    let output = Bench::new(&[("a.txt", text.as_bytes())]).run("grep", &json!({ "pattern": "needle" }));
    assert!(output.text.starts_with("a.txt:1: …") && output.text.contains("äb needle cd"));
    assert!(output.text.len() < LINE_BYTES_MAX + 50, "{}", output.text);
}

#[test]
fn too_many_bytes_are_rejected_before_any_is_read() {
    use anthill_contracts::job::document::{DocumentSlice, Passage};
    use anthill_contracts::ports::sources::{DocumentListing, LocatedQuote, SourceError, SourcesRef};

    struct Listed(DocumentListing);
    impl InputSources for Listed {
        fn list(&self) -> Result<DocumentListing, SourceError> {
            Ok(self.0.clone())
        }
        fn read(&self, _: &DocumentSlice) -> Result<Vec<Passage>, SourceError> {
            Ok(Vec::new())
        }
        fn bytes(&self, path: &str, _: u64, _: u64) -> Result<Vec<u8>, SourceError> {
            Err(SourceError::Missing {
                path: path.to_owned(),
            })
        }
        fn locate(&self, _: &str, _: &str) -> Result<Option<LocatedQuote>, SourceError> {
            Ok(None)
        }
    }
    let mut bench = Bench::new(&[("a.txt", b"Some words.")]);
    let mut listing = bench.sources.list().expect("the folder is listed");
    for (bytes, expected) in [
        (GREP_BYTES_MAX, "does not exist"),
        (GREP_BYTES_MAX + 1, "select fewer"),
    ] {
        listing.documents[0].bytes = bytes;
        bench.sources = std::sync::Arc::new(Listed(listing.clone())) as SourcesRef;
        let output = bench.run("grep", &json!({ "pattern": "words" }));
        assert!(!output.ok && output.text.contains(expected), "{}", output.text);
    }
}
