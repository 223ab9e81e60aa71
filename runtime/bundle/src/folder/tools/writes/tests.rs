//! Write tools are read with their key, probe and undo, and each mistake is reported with its line.

use super::super::super::tests::reading;
use super::super::super::{POLICY_BYTES_MAX, ParsedBundle};
use super::*;

const ORDER: &str = r#"{"type": "object", "properties": {"order": {}, "amount": {}}, "required": ["order"]}"#;

const CANCEL: &str = r#"
description = "Cancels a refund."
effect = "irreversible"
arguments = "cancel"
program = ["sh"]
"#;

const KEYED: &str = r#"
description = "Refunds an order."
effect = "idempotent_write"
arguments = "order"
result = "json"
url = "https://api.example.org/orders/{order}/{idempotency_key}"
hosts = ["api.example.org"]
key = { header = "Idempotency-Key", lifetime = "24h" }
undo = { tool = "cancel" }
"#;

const PROBED: &str = r#"
description = "Sends a mail."
effect = "probeable_write"
program = ["sh"]
env = ["SMTP"]
key.variable = "KEY"
probe = { program = ["sh", "programs/check"], at = "/found", settle = "30s" }
"#;

fn read(tool: &str, more: &[(&str, &str)]) -> ParsedBundle {
    let cancel = ORDER.replace("amount", "id");
    let files = [
        ("contracts/order.json", ORDER),
        ("contracts/cancel.json", &cancel),
        ("tools/cancel.toml", CANCEL),
        ("tools/tool.toml", tool),
    ];
    reading(&[&files, more].concat())
}

/// Each replacement in the file causes one flaw, which begins like this.
#[track_caller]
fn check(file: &str, mistakes: &[(&str, &str, &str)]) {
    for (right, wrong, expected) in mistakes {
        assert!(file.contains(right), "{right}");
        let flaws = read(&file.replacen(right, wrong, 1), &[]).flaws;
        let is_expected = flaws.len() == 1
            && flaws[0]
                .to_string()
                .starts_with(&format!("tools/tool.toml:{expected}"));
        assert!(is_expected, "expected `{expected}`, found {flaws:#?}");
    }
}

#[test]
fn a_keyed_write_defaults_to_post_and_undoes_with_the_same_names() {
    let reading = read(KEYED, &[]);
    assert_eq!((reading.flaws, reading.warnings), (vec![], vec![]));
    let tool = &reading.bundle.tools["tool"];
    assert!(matches!(&tool.run, ToolRun::Http(http) if http.method == HttpMethod::Post));
    let key = tool.key.as_ref().expect("a key");
    assert_eq!(
        (&*key.name, key.lifetime),
        ("Idempotency-Key", Some(Millis(86_400_000)))
    );
    let take = &tool.undo.as_ref().expect("an undo").take;
    assert_eq!(*take, [("order".to_owned(), "args#/order".to_owned())].into());
}

#[test]
fn a_probe_inherits_the_settings_of_its_tool() {
    let probe = |file: &str| {
        let reading = read(file, &[]);
        assert_eq!(reading.flaws, []);
        reading.bundle.tools["tool"].probe.clone().expect("a probe")
    };
    let own = probe(PROBED);
    assert_eq!((&*own.at, own.settle), ("/found", Millis(30_000)));
    assert!(matches!(own.run, ToolRun::Program(program) if program.env == ["SMTP"]));
    let url = r#"url = "https://api.example.org/{idempotency_key}""#;
    let mixed =
        PROBED.replace(r#"program = ["sh", "programs/check"]"#, url) + "hosts = [\"api.example.org\"]";
    let is_inherited = matches!(probe(&mixed).run, ToolRun::Http(http)
        if http.hosts == ["api.example.org"] && http.seconds_max == 600 && http.method.is_get());
    assert!(is_inherited);
}

#[test]
fn mistakes_in_methods_and_keys_are_reported() {
    let key = "key = { header = \"Idempotency-Key\", lifetime = \"24h\" }";
    check(
        KEYED,
        &[
            (
                "url =",
                "method = \"GET\"\nurl =",
                "6: a tool that writes cannot use `GET`",
            ),
            ("url =", "method = \"SEND\"\nurl =", "6: "),
            (key, "", "3: an `idempotent_write` tool needs a `key`"),
            (
                ", lifetime = \"24h\"",
                "",
                "8: the `key` of an `idempotent_write`",
            ),
            ("24h", "30s", "8: the key's lifetime of 30s is not longer"),
            ("idempotent_write", "irreversible", "8: `lifetime` applies only"),
            ("header =", "variable =", "8: `key` needs only `header`"),
            ("Idempotency-Key", "Host", "8: invalid name `Host`"),
            (
                "Idempotency-Key",
                "Content-Type",
                "8: invalid name `Content-Type`",
            ),
            (
                "undo =",
                "headers.idempotency-key = \"env:A\"\nundo =",
                "8: invalid name",
            ),
        ],
    );
    check(
        PROBED,
        &[
            ("\"KEY\"", "\"PATH\"", "6: invalid name `PATH`"),
            ("\"KEY\"", "\"A=B\"", "6: invalid name `A=B`"),
            ("\"KEY\"", "\"SMTP\"", "6: invalid name `SMTP`"),
            ("env =", "method = \"PUT\"\nenv =", "5: `method` applies only"),
        ],
    );
    let lookup =
        "description = \"Reads.\"\neffect = \"read\"\nurl = \"https://a.example/\"\nhosts = [\"a.example\"]";
    check(
        lookup,
        &[
            (
                "url =",
                "method = \"POST\"\nurl =",
                "3: a `read` tool can only use `GET`",
            ),
            ("url =", "key.header = \"K\"\nurl =", "3: `key` applies only"),
            ("url =", "undo.tool = \"cancel\"\nurl =", "3: `undo` applies only"),
            (
                "example/",
                "example/{idempotency_key}",
                "3: `url` uses `{idempotency_key}`",
            ),
        ],
    );
}

#[test]
fn mistakes_in_probes_are_reported() {
    let program = r#"program = ["sh", "programs/check"]"#;
    check(
        PROBED,
        &[
            (
                "probe =",
                "# probe =",
                "3: a `probeable_write` tool needs a `probe`",
            ),
            ("probeable_write", "irreversible", "7: `probe` applies only"),
            ("/found", "found", "7: invalid `at`"),
            (
                "key.variable = \"KEY\"\nprobe = { program = [\"sh\", \"programs/check\"]",
                "hosts = [\"example.org\"]\nprobe = { url = \"https://example.org/{idempotency_key}\"",
                "7: the probe looks for a key that the write never sends",
            ),
            (", settle = \"30s\"", "", "7: "),
            (
                "programs/check",
                "programs/gone",
                "7: file `programs/gone` not found",
            ),
            (
                program,
                "url = \"https://a.example/\"",
                "7: `a.example:443` is missing in `hosts`",
            ),
            (
                "at =",
                "url = \"https://a.example/\", at =",
                "7: a probe must have exactly one",
            ),
        ],
    );
}

#[test]
fn mistakes_in_undo_are_reported() {
    let take = r#""cancel", take = { order = "args#/order", id = "result#/id" }"#;
    check(
        &KEYED.replace("\"cancel\"", take),
        &[
            ("\"cancel\"", "\"cancle\"", "9: `undo` names `cancle`"),
            ("\"cancel\"", "\"tool\"", "9: `undo` names `tool`"),
            ("id =", "refund =", "9: `take` sets `refund`"),
            (
                "order = \"args#/order\", ",
                "",
                "9: `undo` has no value for `order`",
            ),
            ("args#/order", "args#/ordre", "9: `take` uses `args#/ordre`"),
            ("args#/order", "args.order", "9: invalid source"),
            ("\"json\"", "\"text\"", "9: `take` uses `result#/id`, but"),
        ],
    );
}

#[test]
fn an_open_network_and_a_wildcard_cause_warnings() {
    let warned = |tool: &str, tools: &str| {
        let role = format!("---\ntools: {tools}\nanthill: {{}}\n---\nWork.\n");
        let reading = read(tool, &[("roles/adder.md", &role)]);
        assert_eq!(reading.flaws, []);
        let places = reading
            .warnings
            .iter()
            .map(|flaw| format!("{}:{}", flaw.file, flaw.line));
        places.collect::<Vec<_>>()
    };
    assert_eq!(warned(KEYED, "['*']"), ["roles/adder.md:2"]);
    assert!(warned(KEYED, "['*', tool]").is_empty());
    let open = "description = \"Reads.\"\neffect = \"read\"\nprogram = [\"sh\"]\nmay.network = true";
    assert_eq!(warned(open, "[tool]"), ["tools/tool.toml:4"]);
    assert!(warned(&open.replace("true", "[\"a.example:8443\"]"), "[tool]").is_empty());
}

#[test]
fn the_hosts_of_programs_are_validated() {
    for host in [
        "https://a.example",
        "*.example",
        "a.example/x",
        "a.example:port",
        "",
    ] {
        let program = format!("{{program: [sh], may: {{network: ['{host}']}}}}");
        let role = format!("---\nanthill:\n  run: {program}\n  checks: [{program}]\n---\n");
        let tool = format!("{PROBED}may.network = ['{host}']");
        let flaws = read(&tool, &[("roles/adder.md", &role)]).flaws;
        let of_host = flaws
            .iter()
            .filter(|flaw| flaw.message.starts_with("invalid host"));
        assert_eq!(of_host.count(), 3, "{flaws:#?}");
    }
}

#[test]
fn a_policy_file_is_kept_as_text_up_to_its_limit() {
    let read = |text: &str| reading(&[("policy.toml", text)]);
    let saved = read("\u{feff}[[rules]]\r\nname = \"a\"\r\n");
    assert_eq!(saved.bundle.policy.as_deref(), Some("[[rules]]\nname = \"a\"\n"));
    assert_eq!(saved.files, read("").files);
    assert_eq!(read(&"#".repeat(POLICY_BYTES_MAX)).flaws, []);
    assert_eq!(
        read(&"#".repeat(POLICY_BYTES_MAX + 1)).flaws[0].file,
        "policy.toml"
    );
}

/// Bundles and tools are addressed by their JSON, so new settings must not appear in it unless they are used.
#[test]
fn unused_settings_do_not_change_addresses() {
    let lookup =
        "description = \"Reads.\"\neffect = \"read\"\nurl = \"https://a.example/\"\nhosts = [\"a.example\"]";
    let json = serde_json::to_string(&read(lookup, &[]).bundle).expect("JSON");
    for key in ["method", "key", "probe", "undo", "policy", "after", "on_failure"] {
        assert!(!json.contains(&format!("\"{key}\"")), "{key} in {json}");
    }
}
