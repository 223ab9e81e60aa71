//! Names of exported texts.

use super::*;

#[test]
fn exported_file_names_are_sanitized_and_short() {
    let digest = Digest::of(b"text");
    let stem = |path: &str| {
        let file = TextRef::new(path, digest).file;
        let name = file.strip_prefix("extracted/").expect("the folder");
        name.strip_suffix(&file_suffix(digest))
            .expect("the hash")
            .to_owned()
    };
    assert_eq!(stem("2024/Büro plan.pdf"), "Büro plan.pdf");
    assert_eq!(stem("../..\\up:\n.pdf"), "_up__.pdf");
    assert_eq!(stem(&"€".repeat(80)).len(), 33);
    assert_eq!(stem(&"ü".repeat(120)).len(), STEM_BYTES_MAX);
}
