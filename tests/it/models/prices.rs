//! Prices from the built-in table, the configuration and an imported table.

use std::fs::File;
use std::time::{Duration, UNIX_EPOCH};

use anthill_kit::model_server::{Protocol, USAGE_IN, USAGE_OUT};
use serde_json::{Value, json};

use super::{Rig, assert_mentions, failed, limit};

/// A model of the built-in table, at 1 and 5 dollars per million tokens.
const LISTED: &str = "anthropic/claude-haiku-4-5";

/// Returns a rig whose provider `anthropic` is the mock server, without configured prices.
fn rig() -> Rig {
    let mut rig = Rig::answering(Protocol::Anthropic);
    rig.place = rig.place.with_variable("ANTHROPIC_API_KEY", "KEY");
    let url = rig.server.url();
    let config = format!("[models.providers.anthropic]\nkind = \"anthropic\"\nbase_url = \"{url}\"\n");
    rig.place.write("anthill.toml", config);
    rig
}

/// Runs the job, and checks that it cost these dollars per million input and output tokens.
#[track_caller]
fn assert_charged(rig: &Rig, model: &str, [input, output]: [u64; 2]) {
    rig.command(&["run", "job.toml", "--model", model]).ok();
    assert_eq!(
        rig.shown()["job"]["spent"]["usd_micro"],
        USAGE_IN * input + USAGE_OUT * output
    );
}

/// Returns a table in `LiteLLM`'s format.
fn litellm() -> Value {
    let entry = |provider: &str, mode: &str| {
        json!({
            "litellm_provider": provider, "mode": mode, "max_output_tokens": 3000,
            "input_cost_per_token": 2e-6, "output_cost_per_token": 8e-6, "cache_read_input_token_cost": 1.3e-7,
        })
    };
    json!({
        "sample_spec": { "litellm_provider": "a description", "input_cost_per_token": 0.0, "mode": "one of several" },
        "new": entry("anthropic", "chat"),
        "openrouter/vendor/new": entry("openrouter", "chat"),
        "unpriced": { "litellm_provider": "anthropic", "mode": "chat", "input_cost_per_token": 0, "output_cost_per_token": 0 },
        "vectors": entry("anthropic", "embedding"),
    })
}

#[test]
fn a_built_in_price_is_charged_and_shown() {
    let rig = rig();
    assert_charged(&rig, LISTED, [1, 5]);
    assert_mentions(
        &rig.command(&["prices", "show", LISTED]).ok(),
        &["built-in", "1.25"],
    );
}

#[test]
fn unknown_price_is_rejected_only_under_a_dollar_limit() {
    let rig = rig().with_tools("");
    let run = [
        "run",
        "job.toml",
        "--model",
        "anthropic/new",
        "--budget",
        "usd=none",
    ];
    assert_mentions(&rig.command(&run[..4]).refused(5, "AH0304"), &["anthropic/new"]);
    rig.command(&["prices", "show", "anthropic/new"])
        .refused(5, "AH0304");
    assert!(rig.server.calls().is_empty());
    assert_mentions(&rig.command(&run).ok(), &["warning", "has no price"]);
}

#[test]
fn the_configuration_overrides_the_table() {
    let price = "[models.prices.\"anthropic/*\"]\nusd_per_million_in = 7.0\nusd_per_million_out = 9.0";
    let rig = rig().with("anthill.toml", price);
    assert_charged(&rig, LISTED, [7, 9]);
    assert_mentions(&rig.command(&["prices", "show", LISTED]).ok(), &["configuration"]);
}

#[test]
fn an_imported_table_adds_prices_and_limits() {
    for byte_order_mark in ["", "\u{feff}"] {
        let rig = rig();
        rig.place
            .write("litellm.json", format!("{byte_order_mark}{}", litellm()));
        assert_mentions(
            &rig.command(&["prices", "import", "litellm.json"]).ok(),
            &["2 models"],
        );
        assert_charged(&rig, "anthropic/new", [2, 8]);
        assert_eq!(limit(&rig.server.calls()[0]), Some(3000));
        for (model, parts) in [
            ("openrouter/vendor/new", ["imported", "0.13"]),
            (LISTED, ["built-in", "1.25"]),
        ] {
            assert_mentions(&rig.command(&["prices", "show", model]).ok(), &parts);
        }
    }
}

#[test]
fn doctor_flags_old_imports_but_not_placeholder_times() {
    for (seconds, is_old) in [(1_600_000_000, true), (315_532_800, false)] {
        let rig = rig();
        let file = File::open(rig.place.write("litellm.json", litellm().to_string())).expect("the file");
        let time = UNIX_EPOCH + Duration::from_secs(seconds);
        file.set_modified(time).expect("the file is ours");
        rig.command(&["prices", "import", "litellm.json"]).ok();
        let report = rig.command(&["doctor"]).ok();
        assert_eq!(report.contains("more than 90 days ago"), is_old, "{report}");
    }
}

#[test]
fn a_failed_import_names_the_file_and_keeps_the_table() {
    let rig = rig();
    rig.place.write("litellm.json", litellm().to_string());
    rig.command(&["prices", "import", "litellm.json"]).ok();
    let stored = rig.place.read(".anthill/prices.json");
    for (file, content, problem) in [
        ("page.json", Some("<html>"), "invalid JSON"),
        ("list.json", Some("[1, 2]"), "invalid JSON"),
        ("other.json", Some(r#"{"name": "ants"}"#), "no language model"),
        ("missing.json", None, "No such file"),
    ] {
        if let Some(content) = content {
            rig.place.write(file, content);
        }
        let message = failed(&rig.command(&["prices", "import", file]));
        assert_mentions(&message, &["error: AH", file, problem]);
        assert_eq!(rig.place.read(".anthill/prices.json"), stored);
    }
}

#[test]
fn the_models_of_the_docs_have_a_price() {
    let search = std::process::Command::new("grep")
        .args([
            "-rhoE",
            "--include=*.md",
            "--include=*.toml",
            "--exclude-dir=node_modules",
        ])
        .args([
            "(openai/gpt|anthropic/claude|gemini/gemini)-[a-z0-9.-]*[a-z0-9]",
            "README.md",
            "docs",
            "examples",
            "config",
            "runtime/sdk",
        ])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output();
    let found = String::from_utf8(search.expect("grep runs").stdout).expect("text");
    let models: std::collections::BTreeSet<&str> = found.lines().collect();
    assert!(models.len() >= 3, "{models:?}");
    let place = crate::cli::workplace();
    for model in models {
        let shown = place.run(["prices", "show", model]).ok();
        assert!(shown.contains("the built-in table"), "{shown}");
    }
}

#[test]
fn import_reports_lowered_prices() {
    let rig = rig();
    let mut table = litellm();
    rig.place.write("table.json", table.to_string());
    assert!(
        !rig.command(&["prices", "import", "table.json"])
            .ok()
            .contains("lower")
    );
    table["new"]["output_cost_per_token"] = 4e-6.into();
    rig.place.write("table.json", table.to_string());
    assert_mentions(
        &rig.command(&["prices", "import", "table.json"]).ok(),
        &["anthropic/new", "$4.00 out", "$8.00 out"],
    );
}
