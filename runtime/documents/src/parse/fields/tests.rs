//! The length limit on a field name that is used as a heading.

use super::*;

#[test]
fn long_name_is_truncated() {
    let whole = "é".repeat(NAME_CHARS_MAX);
    for name in [whole.clone(), format!("{whole}é")] {
        let mut fields = FieldWriter::default();
        fields.set_name(spanned_chars(&name, 0));
        assert_eq!(fields.heading().as_deref(), Some(whole.as_str()));
    }
}
