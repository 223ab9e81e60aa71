//! Fuzz test: no escapes around a secret make the redactor panic or miss it.

use anthill_kit::mutation::mutated;

use super::Redactor;

const SECRET: &str = "s3cr3t-Key-42";

const TEXTS: [&str; 3] = [
    r#"{"a": "s3cr3t\u002dKey\x2d42 \ud83d\ude00 \366 \n", "b": ["%73%33cr3t%2DKey-42", "\ud83d"]}"#,
    "&#115;3cr3t&#x2d;Key&amp;&quot;-42 &#1114112; %F6%",
    "key='s3cr3t-\\\nKey-42' czNjcjN0LUtleS00Mg==\r\n73 33 63 72",
];

#[test]
fn secrets() {
    let redactor = Redactor::new([("KEY", SECRET)]);
    bolero::check!().for_each(|bytes: &[u8]| {
        let text = mutated(&TEXTS, bytes);
        assert!(!redactor.redact(&text).contains(SECRET));
        for around in [bytes, text.as_bytes()] {
            let given = [around, b" ", SECRET.as_bytes(), around].concat();
            assert!(!String::from_utf8_lossy(&redactor.redact_bytes(&given)).contains(SECRET));
        }
    });
}
