//! Fuzz test: keeping long integers causes no panic, and changes nothing in a YAML document but its large numbers.

use anthill_kit::mutation::mutated;
use anthill_text::long_integer::may_have_lost_digits;
use serde_json::Value;

use super::parse_yaml;

const TEXTS: [&str; 2] = [
    "id: 89014103211118510720 # 89014103211118510720\ntext: |\n  card 89014103211118510720, é\n89014103211118510721: 'a 89014103211118510720'\n",
    "mass: {type: number, enum: [100000000000000000000, 0.5], maximum: 99999999999999999999}\nsims:\n  - &a -9223372036854775809\n  - *a\n",
];

fn assert_same(plain: &Value, exact: &Value) {
    match (plain, exact) {
        (Value::Array(plain), Value::Array(exact)) => {
            assert_eq!(plain.len(), exact.len());
            plain
                .iter()
                .zip(exact)
                .for_each(|(plain, exact)| assert_same(plain, exact));
        }
        (Value::Object(plain), Value::Object(exact)) => {
            assert!(plain.keys().eq(exact.keys()), "{plain:?} and {exact:?}");
            plain
                .iter()
                .for_each(|(key, plain)| assert_same(plain, &exact[key]));
        }
        (Value::Number(number), Value::String(_)) if number.as_f64().is_some_and(may_have_lost_digits) => {}
        // A schema's limit is a number even if it is quoted.
        (Value::String(text), Value::Number(number)) => assert_eq!(text.parse().ok(), number.as_f64()),
        _ => assert_eq!(plain, exact),
    }
}

#[test]
fn yaml() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let text = mutated(&TEXTS, bytes);
        if let (Ok(plain), Ok(exact)) = (serde_saphyr::from_str(&text), parse_yaml(&text)) {
            assert_same(&plain, &exact);
        }
    });
}
