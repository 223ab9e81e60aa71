//! Tests of schemas as MCP servers have them.

use super::*;

#[test]
fn a_combination_at_the_root_becomes_one_object() {
    let by = |kind: &str| json!({ "properties": { "by": { "const": kind } }, "required": ["by"] });
    let base = json!({ "$ref": "#/$defs/base", "properties": { "tags": { "type": "array" } }, "required": ["tags"] });
    let sent = normalize(
        &json!({ "allOf": [{ "$ref": "#/$defs/base" }], "oneOf": [by("id"), by("url")], "$defs": { "base": base } }),
    );
    assert!(
        REJECTED_KEYWORDS.iter().all(|key| sent.get(key).is_none()),
        "{sent}"
    );
    assert_eq!(
        sent["properties"]["by"],
        json!({ "anyOf": [{ "const": "id" }, { "const": "url" }] })
    );
    assert_eq!(sent["properties"]["tags"]["items"], json!({}));
    assert_eq!(sent["required"], json!(["tags"]));
    assert_eq!(normalize(&sent), sent);
    assert_eq!(
        normalize(&json!(true)),
        json!({ "type": "object", "properties": {} })
    );
}
