//! The length limit on a field name that is used as a heading.

use super::*;

#[test]
fn a_name_is_cut_at_the_bound() {
    let whole = "é".repeat(NAME_CHARS_MAX);
    for name in [whole.clone(), format!("{whole}é")] {
        let mut fields = Fields::default();
        fields.name(letters(&name, 0));
        assert_eq!(fields.heading().as_deref(), Some(whole.as_str()));
    }
}
