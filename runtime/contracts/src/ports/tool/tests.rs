//! Tests that canonical JSON ignores key order, and that a tool's address covers its whole definition.

use serde_json::json;

use super::*;
use crate::digest::Blob;

#[test]
fn equal_values_have_equal_texts() {
    let check = |left: &str, right: &str| {
        let left: Value = serde_json::from_str(left).expect("left reads");
        let right: Value = serde_json::from_str(right).expect("right reads");
        assert_eq!(canonical_json(&left), canonical_json(&right));
    };
    check(
        r#"{"b": [1, {"d": null, "c": "x"}], "a": 1.5}"#,
        r#"{"a":1.5,"b":[1,{"c":"x","d":null}]}"#,
    );
    let quoted: Value = serde_json::from_str(r#"{"a\"": "\n"}"#).expect("reads");
    assert_eq!(canonical_json(&quoted), r#"{"a\"":"\n"}"#);
}

/// Guards and outages are kept for one tool. One that was changed in its bundle is another one.
#[test]
fn a_tools_address_covers_its_whole_definition() {
    let tool = BundleTool {
        key: None,
        probe: None,
        undo: None,
        description: "Adds numbers.".to_owned(),
        version: String::new(),
        effect: EffectClass::Pure,
        arguments: Arc::new(json!({"type": "object"})),
        result: None,
        run: ToolRun::Program(Program::new(vec!["add".to_owned()])),
        repeats: Repeats::Equal,
        success: None,
    };
    let files = ProgramFiles::default();
    let pinned = tool.address("add", &files);
    assert_eq!(tool.clone().address("add", &files), pinned);
    assert_ne!(tool.address("sum", &files), pinned, "its name");
    let script = Blob::new(b"echo 3".to_vec());
    let other_files = ProgramFiles::new([("programs/add".to_owned(), script)].into());
    assert_ne!(tool.address("add", &other_files), pinned, "what its program does");
    let check = |part: &str, change: fn(&mut BundleTool)| {
        let mut other = tool.clone();
        change(&mut other);
        assert_ne!(other.address("add", &files), pinned, "{part}");
    };
    check("its description", |tool| tool.description.push('!'));
    check("its schema", |tool| tool.arguments = Arc::new(json!({})));
    check("the schema of its result", |tool| {
        tool.result = Some(Arc::new(json!({})));
    });
    check("its command", |tool| {
        tool.run = ToolRun::Program(Program::new(vec!["add".to_owned(), "-v".to_owned()]));
    });
}
