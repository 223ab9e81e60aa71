//! Tests that every permission that a bundle grants itself is listed, and that defaults are omitted.

use anthill_bundle::folder::{self, Files, RuntimeCatalog};

use super::*;

const ROLE: &str = r#"---
anthill:
  run: {program: [awk, find], env: [CI], secrets: {API_KEY: "env:SHOP_KEY"}, may: {network: true, memory_mib: 64}}
  output: text
  checks: [{program: [sh, check], may: {read: [/srv/prices]}}, {program: [sh, other]}]
---
"#;

const PAGE: &str = r#"
description = "Says what a euro is worth."
effect = "read"
url = "https://api.example.org:8443/rates"
hosts = ["api.example.org:8443", "www.example.org"]
headers = { authorization = "file:/run/secrets/rates" }
"#;

fn bundle(files: &[(&str, &str)]) -> Bundle {
    let files = files.iter().chain(&[("bundle.toml", "name = \"shop\"\n")]);
    let files: Files = files
        .map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec()))
        .collect();
    let reading = folder::read(&files, &RuntimeCatalog::default());
    assert_eq!(reading.flaws, []);
    reading.bundle
}

#[test]
fn a_bundles_grants_are_listed() {
    let sum = "description = \"Adds.\"\neffect = \"pure\"\nprogram = [\"awk\"]\nenv = [\"LC_NUMERIC\"]\n";
    let bundle = bundle(&[
        ("roles/finder.md", ROLE),
        ("tools/rates.toml", PAGE),
        ("tools/sum.toml", sum),
    ]);
    let all = collect_grants(&bundle);
    let expected = json!([
        {
            "to": "role finder", "env": ["CI"], "secrets": {"API_KEY": "env:SHOP_KEY"},
            "headers": {}, "headers_to": null, "hosts": [], "may": {"network": true, "memory_mib": 64},
        },
        {
            "to": "check of finder: sh check", "env": [], "secrets": {},
            "headers": {}, "headers_to": null, "hosts": [], "may": {"read": ["/srv/prices"]},
        },
        {
            "to": "tool rates", "env": [], "secrets": {},
            "headers": {"authorization": "file:/run/secrets/rates"}, "headers_to": "api.example.org:8443",
            "hosts": ["api.example.org:8443", "www.example.org"], "may": {},
        },
        {
            "to": "tool sum", "env": ["LC_NUMERIC"], "secrets": {},
            "headers": {}, "headers_to": null, "hosts": [], "may": {},
        },
    ]);
    assert_eq!(json!(all), expected);
    let table = tables::render(&table(&all));
    for part in [
        "API_KEY = env:SHOP_KEY",
        "memory_mib: 64, network: true",
        "read: [\"/srv/prices\"]",
        "authorization = file:/run/secrets/rates, sent to api.example.org:8443",
        "api.example.org:8443, www.example.org",
    ] {
        assert!(table.contains(part), "expected `{part}` in\n{table}");
    }
}

#[test]
fn the_secrets_of_a_probe_are_listed() {
    let probe = "secrets = { DB = \"env:DB\" }\nprobe = { program = [\"awk\"], settle = \"1s\" }\n";
    let tool = PAGE.replace("\"read\"", "\"probeable_write\"") + probe;
    let all = collect_grants(&bundle(&[("tools/mail.toml", &tool)]));
    let probe = all.iter().find(|given| given.to == "probe of mail");
    assert_eq!(
        probe.map(BundleGrant::describe_secrets).as_deref(),
        Some("DB = env:DB")
    );
}

#[test]
fn a_name_cannot_inject_a_row() {
    let sum = "description = \"Adds.\"\neffect = \"pure\"\nprogram = [\"awk\"]\nenv = [\"A\\nrole other\"]\n";
    let all = collect_grants(&bundle(&[("roles/finder.md", ROLE), ("tools/sum.toml", sum)]));
    assert_eq!(tables::render(&table(&all)).lines().count(), 1 + all.len());
}

#[test]
fn a_bundle_without_grants_lists_nothing() {
    let role = "---\nanthill:\n  run: {program: [awk, find]}\n  output: text\n---\n";
    assert_eq!(collect_grants(&bundle(&[("roles/finder.md", role)])), []);
}
