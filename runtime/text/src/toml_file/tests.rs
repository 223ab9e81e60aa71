//! Tests of the conversion of TOML values.

use serde_json::{Value, json};

use super::parse;

#[test]
fn dates_and_times_become_text_at_any_depth() {
    let text = "day = 2031-07-04 # a comment\n\
                at = [07:05:00, { exact = 2031-07-04T07:05:00.500+02:00 }]\n\
                [[runs]]\n\
                local = 2031-07-04 07:05:00\n\
                utc = 2031-07-04t07:05:00z\n\
                share = 0.25\n";
    let expected = json!({
        "day": "2031-07-04",
        "at": ["07:05:00", {"exact": "2031-07-04T07:05:00.500+02:00"}],
        "runs": [{"local": "2031-07-04T07:05:00", "utc": "2031-07-04T07:05:00Z", "share": 0.25}],
    });
    assert_eq!(parse::<Value>(text).expect("valid TOML"), expected);
}

#[test]
fn non_finite_number_is_an_error_with_a_span() {
    for number in ["inf", "-inf", "+nan", "nan"] {
        let text = format!("[limits]\nsteps = [1.5, {number}]\n");
        let error = parse::<Value>(&text).expect_err("not finite");
        assert_eq!(&text[error.span().expect("a position")], number);
        assert!(error.message().contains("finite number"), "{error}");
    }
}
