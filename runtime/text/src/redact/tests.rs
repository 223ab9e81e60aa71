//! Secrets are redacted in any encoding, and other text is unchanged.

use super::*;

mod fuzz;

const SECRET: &str = "s3cr3t/key+\"42\"";

fn redactor() -> Redactor {
    Redactor::new([("API_KEY", SECRET), ("PIN", "42")])
}

#[test]
fn secret_is_redacted_in_every_form() {
    let bytes = SECRET.as_bytes();
    let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let hex = hex.concat();
    let mut said = vec![
        SECRET.to_owned(),
        serde_json::json!({ "key": SECRET }).to_string(),
        hex.to_uppercase(),
        hex,
        "https://example.org/?key=s3cr3t%2Fkey%2B%2242%22&x=1".to_owned(),
        "https://example.org/?key=s3cr3t%2fkey%2b%2242%22&x=1".to_owned(),
    ];
    for before in ["", "a", "ab", "abc", "user:"] {
        for after in ["", "x", "xy"] {
            let whole = format!("{before}{SECRET}{after}");
            said.push(STANDARD_NO_PAD.encode(&whole));
            said.push(URL_SAFE_NO_PAD.encode(&whole));
        }
    }
    for text in said {
        let told = redactor().redact(&text).into_owned();
        assert!(told.contains("[API_KEY]"), "{text} is told as {told}");
        assert_eq!(redactor().redact_bytes(text.as_bytes()), told.as_bytes());
    }
}

#[test]
fn a_long_integer_beside_a_secret_keeps_its_digits() {
    let redactor = Redactor::new([("KEY", "s3cr3t-key"), ("CARD", "89014103211118510999")]);
    assert_eq!(
        redactor.redact(r#"["s3cr3t-key", 89014103211118510720, 89014103211118510999]"#),
        r#"["[KEY]","89014103211118510720","[CARD]"]"#
    );
    assert_eq!(redactor.redact("89014103211118510999"), "[CARD]");
}

#[test]
fn text_without_secrets_is_unchanged() {
    let text = "The answer is 42, and s3cr3t alone says nothing.";
    assert!(matches!(redactor().redact(text), Cow::Borrowed(same) if same == text));
    assert_eq!(Redactor::new([("PIN", "42")]).match_bytes_max(), 0);
}

/// A key as it stands in a file, with ends of lines as on another system.
const KEY: &str = "-----BEGIN KEY-----\r\nMIIEvQIBADANBgkqhkiG9w0BAQEFAASC\r\nZm9vYmFyYmF6cXV4Y29ycmVjdGhvcnNl\r\nc3RhcGxl\r\n-----END KEY-----";

fn base64_lines(columns: usize) -> Vec<String> {
    let encoded = STANDARD_NO_PAD.encode(format!("{KEY}\n")).into_bytes();
    let lines = encoded.chunks(columns).map(<[u8]>::to_vec);
    lines
        .map(|line| String::from_utf8(line).expect("it is ASCII"))
        .collect()
}

/// Programs are heard line by line, and no line held the whole of it.
#[test]
fn each_line_of_a_multiline_secret_is_redacted() {
    let redactor = Redactor::new([("CERT", KEY)]);
    let own = KEY
        .lines()
        .filter(|line| !line.starts_with('-'))
        .map(str::to_owned);
    let digits = KEY.as_bytes().chunks(30).map(|bytes| hex(bytes, lower_hex));
    let told: Vec<String> = own
        .chain(base64_lines(76))
        .chain(base64_lines(64))
        .chain(digits)
        .filter(|line| line.len() >= LINE_BYTES_MIN)
        .collect();
    assert_eq!(told.len(), 12, "only the last line of one form is shorter");
    for line in told {
        let left = redactor.redact(&line).replacen("[CERT]", "", 1);
        // The last letter of base64 depends on what follows.
        assert!(left.len() < 4, "{line} is told as {left}");
    }
    let frame = "-----BEGIN KEY-----";
    assert_eq!(redactor.redact(frame), frame, "it is the same for all keys");
}

/// Services hand out a file of JSON, and programs use the key that they find in it.
#[test]
fn json_secret_redacts_its_keys_but_not_its_settings() {
    let file = serde_json::json!({
        "type": "service_account",
        "auth": [{ "private_key": KEY, "client_secret": "s3cr3t-2" }],
    });
    let redactor = Redactor::new([("ACCOUNT", file.to_string().as_str())]);
    let told = redactor.redact("a service_account with s3cr3t-2 and MIIEvQIBADANBgkqhkiG9w0BAQEFAASC");
    assert_eq!(told, "a service_account with [ACCOUNT] and [ACCOUNT]");
}

/// JSON writes a letter in many ways, and a program chooses one.
#[test]
fn partly_escaped_secret_is_redacted() {
    let redactor = Redactor::new([("KEY", "schön/&geheim"), ("PIN", "271828")]);
    let table = [
        (r#"{"a": "sch\u00f6n/&geheim"}"#, r#"{"a":"[KEY]"}"#),
        (r#"["sch\u00F6n\/&geheim", 1]"#, r#"["[KEY]",1]"#),
        (r#"{"sch\u00f6n/\u0026geheim": null}"#, r#"{"[KEY]":null}"#),
        // What another program has said, handed on as a text.
        (
            r#"{"said": "{\"a\": \"sch\\u00f6n/&geheim\"}"}"#,
            r#"{"said":"{\"a\":\"[KEY]\"}"}"#,
        ),
        (r#"{"pin": 271828}"#, r#"{"pin":"[PIN]"}"#),
        // Nothing is written anew that holds no secret, and no text is taken for JSON.
        (r#"{"b": "\u00f6", "a":  1.0}"#, r#"{"b": "\u00f6", "a":  1.0}"#),
        ("271828", "[PIN]"),
        (r"it is \ 271828", r"it is \ [PIN]"),
    ];
    for (text, expected) in table {
        assert_eq!(redactor.redact(text), expected);
        assert_eq!(redactor.redact_bytes(text.as_bytes()), expected.as_bytes());
    }
}

#[test]
fn boolean_and_null_values_are_not_secrets() {
    let redactor = Redactor::new([("USE_KEYS", "true"), ("PASS", "false"), ("TOKEN", "null")]);
    assert_eq!(redactor.match_bytes_max(), 0);
    for (name, value, expected) in [
        ("api_key", "x", true),
        ("DB_PASSWORD", "x", true),
        ("DATABASE_URL", "postgres://me:s3cr3t@db/shop", true),
        ("DATABASE_URL", "postgres://db/shop", false),
        ("CI", "true", false),
        ("LANG", "C", false),
    ] {
        assert_eq!(is_secret(name, value), expected, "{name}={value}");
    }
}

/// Each encoder chooses by itself which letters it leaves as they are, so a list of forms had always one too few.
#[test]
fn encoded_secret_is_redacted() {
    let redactor = Redactor::new([("KEY", "s3cr3t/\"kéy\"+42")]);
    let table = [
        // Addresses: every letter, as little as possible, and twice.
        ("%73%33%63%72%33%74%2f%22%6b%c3%a9%79%22%2b%34%32", "[KEY]"),
        ("?key=s3cr3t/%22k%C3%A9y%22+42&x", "?key=[KEY]&x"),
        ("%2573%2533cr3t%252F%2522k%25C3%25A9y%2522%252B42", "[KEY]"),
        // A page, a log with JSON in it, two languages, a shell and a table.
        ("<b>s3cr3t&#x2F;&quot;k&#233;y&quot;&#43;42</b>", "<b>[KEY]</b>"),
        (
            r#"error: {"key": "s3cr3t\/\"k\u00e9y\"+42"} is wrong"#,
            r#"error: {"key": "[KEY]"} is wrong"#,
        ),
        (r#"b's3cr3t/"k\xc3\xa9y"+42'"#, "b'[KEY]'"),
        (
            r#"cat: 's3cr3t/"k'$'\303\251''y"+42': No such file"#,
            "cat: '[KEY]': No such file",
        ),
        (r#""s3cr3t/""kéy""+42",7"#, r#""[KEY]",7"#),
        // Dumps, in groups and in lines, and base64 that was wrapped behind other text.
        ("73 33 63 72 33 74 2f 22 6b c3 a9 79 22 2b 34 32", "[KEY]"),
        ("key:\n73336372 33742f22\n6bc3a979 222b3432\n", "key:\n[KEY]\n"),
        ("dXNlcjpzM2\nNyM3QvImvD\nqXkiKzQy\n", "dXNlcjp[KEY]\n"),
    ];
    for (text, expected) in table {
        assert_eq!(redactor.redact(text), expected);
        let longest = redactor.match_bytes_max();
        assert!(
            text.len() - expected.len() <= longest,
            "{text} is longer than {longest}"
        );
    }
}

/// Of two secrets that share letters the first was hidden, and what was left of the second one told the rest.
#[test]
fn overlapping_secrets_are_redacted_together() {
    let redactor = Redactor::new([("ONE", "s3cr3t-one"), ("OTHER", "one-and-the-other")]);
    assert_eq!(redactor.redact("<s3cr3t-one-and-the-other>"), "<[OTHER]>");
    assert_eq!(redactor.redact("s3cr3t-one s3cr3t-one"), "[ONE] [ONE]");
}

#[test]
fn redacted_json_and_json_lines_stay_valid() {
    let document = r#"{"user": "me", "n": [1]}"#;
    let redactor = Redactor::new([("DOC", document), ("PIN", "271828")]);
    let table = [
        (
            format!("{{\"a\": 271828, \"b\": {document}}}"),
            r#"{"a":"[PIN]","b":"[DOC]"}"#,
        ),
        ("{\n  \"pin\": 271828\n}\n".to_owned(), r#"{"pin":"[PIN]"}"#),
        (
            "{\"pin\": 271828}\n{\"b\": 1.0}\n271828".to_owned(),
            "{\"pin\":\"[PIN]\"}\n{\"b\": 1.0}\n[PIN]",
        ),
    ];
    for (text, expected) in table {
        assert_eq!(redactor.redact(&text), expected);
    }
}

#[test]
fn text_resembling_a_secret_is_unchanged() {
    let redactor = Redactor::new([("PIN", "271828"), ("PASS", "new table")]);
    for text in [
        "2, 7, 1, 8, 2, 8",
        r"C:\new\table 100%25 &amp; more",
        "new\ntable",
        r#"{"a":  "\u00f6"}"#,
    ] {
        assert!(
            matches!(redactor.redact(text), Cow::Borrowed(same) if same == text),
            "{text}"
        );
    }
}
