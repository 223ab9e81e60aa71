//! Tests of finding the upload that a journaled path refers to.

use super::*;

#[test]
fn table_upload_is_found_in_every_path_format() {
    let hex = "ab".repeat(32);
    for path in ["#", "b3:#", "default/#/t.csv", "upload/b3:#/t.csv", "t.csv"] {
        let spec = serde_json::json!({ "name": "t", "goal": "", "rows": path.replace('#', &hex) });
        let found = table_upload(&serde_json::from_value(spec).expect("a job"));
        assert_eq!(
            found.map(|key| key.digest.to_string()),
            path.contains('#').then(|| format!("b3:{hex}"))
        );
    }
}
