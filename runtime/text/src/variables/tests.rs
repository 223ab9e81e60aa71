//! Syntax and expansion of variable references.

use super::*;

#[test]
fn variables_expand_once_and_other_text_is_unchanged() {
    let value = |name: &str, default: Option<&str>| match name {
        "A" => Ok("${B}".to_owned()),
        _ => default.map(str::to_owned).ok_or_else(|| name.to_owned()),
    };
    let expanded = expand("$A ${A}/${env:A} ${B:-x:-y}${B:-} ${open", value);
    assert_eq!(expanded.as_deref(), Ok("$A ${B}/${B} x:-y ${open"));
    assert_eq!(expand("${B}", value), Err("B".to_owned()));
    assert_eq!(names("${A}${env:B:-c}"), ["A", "B"]);
}
