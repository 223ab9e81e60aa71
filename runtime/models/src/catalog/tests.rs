//! Price tables: import, the stored format, precedence, and the built-in one.

use anthill_contracts::id::ModelName;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::{Price, Rates};
use serde_json::{Value, json};

use super::{Catalog, PriceTable, TableError};
use crate::config::ModelsConfig;

/// A stored table of format 1. It must stay readable.
const FORMAT_1: &str = r#"{"format": 1, "date": "2026-01-02", "models": {"p/m": {
    "price": {
        "usd_per_million_in": 2.0, "usd_per_million_out": 10.0,
        "usd_per_million_cache_read": 0.2, "usd_per_million_cache_write": 2.5,
        "long_context": {
            "above_tokens": 200000, "usd_per_million_in": 4.0, "usd_per_million_out": 15.0,
            "usd_per_million_cache_read": 0.4, "usd_per_million_cache_write": 5.0
        }
    },
    "context_tokens": 1000000, "output_tokens_max": 64000
}}}"#;

/// Rates from cents per million tokens: input, output, cache reads and cache writes.
fn rates(cents: [u64; 4]) -> Rates {
    let [input, output, cache_read, cache_write] = cents.map(|cents| cents * 10_000);
    Rates {
        input,
        output,
        cache_read,
        cache_write,
    }
}

fn import(listed: &Value) -> Result<PriceTable, TableError> {
    PriceTable::from_litellm(&listed.to_string(), "2026-01-02".to_owned())
}

/// An entry of `LiteLLM`'s table that costs $2 and $10, with these further fields.
fn listed(mut fields: Value) -> Value {
    let base = json!({"litellm_provider": "p", "input_cost_per_token": 2e-6, "output_cost_per_token": 1e-5});
    for (name, value) in base.as_object().expect("an object") {
        fields
            .as_object_mut()
            .expect("an object")
            .entry(name)
            .or_insert_with(|| value.clone());
    }
    fields
}

#[test]
fn an_import_is_stored_in_format_1() {
    let entry = listed(json!({
        "mode": "chat", "max_input_tokens": 1_000_000, "max_output_tokens": 64_000,
        "cache_read_input_token_cost": 2e-7, "cache_creation_input_token_cost": 2.5e-6,
        "input_cost_per_token_above_200k_tokens": 4e-6, "output_cost_per_token_above_200k_tokens": 1.5e-5,
        "cache_read_input_token_cost_above_200k_tokens": 4e-7, "cache_creation_input_token_cost_above_200k_tokens": 5e-6,
        "cache_creation_input_token_cost_above_1hr": 1.0, "input_cost_per_token_above_100k_tokens_priority": 1.0,
    }));
    let table = import(&json!({ "m": entry })).expect("a table");
    assert_eq!(PriceTable::parse(FORMAT_1).expect("format 1"), table);
    assert_eq!(
        json!(table),
        serde_json::from_str::<Value>(FORMAT_1).expect("JSON")
    );
}

#[test]
fn imported_prices_err_on_the_high_side() {
    let plain = [200, 1000, 200, 250];
    let range = |from: u64, input: f64, output: f64| json!({"range": [from, from + 32_000], "input_cost_per_token": input, "output_cost_per_token": output});
    let ranges = [
        range(0, 2e-6, 1e-5),
        range(32_000, 4e-6, 3e-5),
        range(64_000, 8e-6, 2e-5),
    ];
    for (fields, short, long) in [
        (json!({}), plain, None),
        (
            json!({"output_cost_per_reasoning_token": 3e-5}),
            [200, 3000, 200, 250],
            None,
        ),
        (
            json!({"cache_creation_input_token_cost": 0.0}),
            [200, 1000, 200, 200],
            None,
        ),
        (
            json!({"input_cost_per_token_above_128k_tokens": 4e-6}),
            plain,
            Some((128_000, [400, 1000, 400, 500])),
        ),
        (
            json!({"input_cost_per_token": null, "tiered_pricing": ranges}),
            plain,
            Some((32_000, [800, 3000, 800, 1000])),
        ),
    ] {
        let table = import(&json!({"m": listed(fields.clone())})).expect("a table");
        let expected = Price {
            rates: rates(short),
            long: long.map(|(above, long)| (above, rates(long))),
        };
        assert_eq!(Price::from(table.models["p/m"].price), expected, "{fields}");
    }
}

#[test]
fn an_import_keeps_priced_language_models_and_prefers_full_names() {
    let table = import(&json!({
        "m": listed(json!({"max_output_tokens": 1})),
        "p/m": listed(json!({"max_output_tokens": 2})),
        "p/z": listed(json!({"max_output_tokens": 2, "mode": "responses"})),
        "z": listed(json!({"max_output_tokens": 1})),
        "vectors": listed(json!({"mode": "embedding"})),
        "unpriced": listed(json!({"output_cost_per_token": null})),
        "negative": listed(json!({"input_cost_per_token": -1})),
        "note": "text",
    }));
    let models = table.expect("a table").models;
    let kept: Vec<_> = models
        .iter()
        .map(|(name, entry)| (name.as_str(), entry.output_tokens_max))
        .collect();
    assert_eq!(kept, [("p/m", Some(2)), ("p/z", Some(2))]);
}

#[test]
fn imported_prices_apply_to_vertex_and_bedrock() {
    let of = |provider: &str| listed(json!({ "litellm_provider": provider }));
    let table = import(&json!({
        "vertex_ai/claude-x": of("vertex_ai-anthropic_models"),
        "gemini-x": of("vertex_ai-language-models"),
        "vertex_ai/google/gemma-x": of("vertex_ai"),
        "bedrock_mantle/anthropic.claude-x": of("bedrock_mantle"),
    }));
    let catalog = Catalog::default();
    catalog.set_imported_table(table.ok());
    for (name, is_priced) in [
        ("vertex/claude-x", true),
        ("vertex/claude-x@20260101", true),
        ("vertex_ai/claude-x", true),
        ("vertex/google/gemini-x", true),
        ("vertex/google/gemma-x", true),
        ("bedrock/anthropic.claude-x", true),
        ("bedrock_mantle/anthropic.claude-x", true),
        ("bedrock/claude-x", false),
        ("gemini/gemini-helium", true),
        ("gemini/gemini-4-argon", true),
    ] {
        let price = catalog.price(&name.parse().expect("a name"));
        assert_eq!(price.is_some(), is_priced, "{name}");
    }
}

#[test]
fn unusable_tables_are_rejected() {
    assert!(matches!(import(&json!({"m": {}})), Err(TableError::Empty)));
    assert!(matches!(import(&json!([])), Err(TableError::Json(_))));
    assert!(matches!(
        PriceTable::parse(r#"{"format": 2, "models": []}"#),
        Err(TableError::TooNew(2))
    ));
}

#[test]
fn precedence_is_config_then_newer_then_older_table() {
    let built_in = PriceTable::built_in();
    let (known, entry) = built_in.models.first_key_value().expect("a model");
    let model: ModelName = known.parse().expect("a name");
    let exact = known.as_str();
    let all = &*format!("{}/*", model.provider());
    let imported = |date: &str| {
        let mut table = PriceTable::parse(FORMAT_1).expect("format 1");
        table.models.insert(known.clone(), table.models["p/m"].clone());
        table.date = date.to_owned();
        table
    };
    for (date, configured, source, input) in [
        (
            "2000-01-01",
            vec![],
            "the built-in table",
            entry.price.usd_per_million_in.0,
        ),
        (&built_in.date, vec![], "the imported table", 2_000_000),
        ("2999-01-01", vec![(all, 7)], "the configuration", 7_000_000),
        (
            "2999-01-01",
            vec![(all, 7), (exact, 8)],
            "the configuration",
            8_000_000,
        ),
    ] {
        let price = |(name, usd): (&str, u32)| {
            (
                name.to_owned(),
                json!({"usd_per_million_in": usd, "usd_per_million_out": 1}),
            )
        };
        let prices: Value = configured.into_iter().map(price).collect();
        let config = json!({"prices": prices, "options": {exact: {"output_tokens_max": 5}}});
        let catalog = Catalog::new(&serde_json::from_value::<ModelsConfig>(config).expect("a configuration"));
        catalog.set_imported_table(Some(imported(date)));
        let facts = catalog.facts(&model);
        assert_eq!(
            (facts.source, facts.price.map(|price| price.usd_per_million_in.0)),
            (source, Some(input))
        );
        assert_eq!(
            (
                facts.options.output_tokens_max,
                facts.options.context_tokens.is_some()
            ),
            (Some(5), true)
        );
        assert_eq!(catalog.dates(), (&*built_in.date, Some(date.to_owned())));
        let is_priced = |name: &str| catalog.price(&name.parse().expect("a name")).is_some();
        assert!(is_priced("p/m") && !is_priced("p/other"));
    }
}

#[test]
fn the_built_in_table_is_plausible() {
    let table = PriceTable::built_in();
    humantime::parse_rfc3339(&format!("{}T00:00:00Z", table.date)).expect("a date");
    let mut providers = Vec::new();
    for (name, entry) in &table.models {
        providers.push(name.parse::<ModelName>().expect("a name").provider().to_owned());
        let price = Price::from(entry.price);
        let short = price.rates;
        let long = price.at(u64::MAX);
        if name.contains("embedding") {
            assert!(short.input > 0 && short.output == 0, "{name}");
            continue;
        }
        for rates in [short, long] {
            let ascending = [
                1,
                rates.cache_read,
                rates.input,
                rates.cache_write,
                rates.output,
                1_000_000_000,
            ];
            assert!(ascending.is_sorted(), "{name}: {rates:?}");
        }
        assert!(short.input <= long.input && short.output <= long.output, "{name}");
        assert!(
            [Some(4096), entry.output_tokens_max, entry.context_tokens].is_sorted(),
            "{name}"
        );
    }
    providers.dedup();
    assert_eq!(
        providers,
        ModelsConfig::default()
            .all_providers()
            .into_keys()
            .collect::<Vec<_>>()
    );
}

#[test]
fn prices_change_on_schedule_and_dated_names_inherit_them() {
    const NEW_YEAR_2027: u64 = 1_798_761_600_000;
    let catalog = Catalog::default();
    let input = |name: &str, now: u64| {
        let price = catalog
            .facts_at(&name.parse().expect("a name"), Timestamp(now))
            .price;
        price.map(|price| price.usd_per_million_in.0)
    };
    let flash = "gemini/gemini-3.8-flash";
    let imported = json!({ "format": 1, "date": "2026-12-31", "models": { flash: { "price": { "usd_per_million_in": 0.7, "usd_per_million_out": 3.0 } } } });
    assert_eq!(input(flash, NEW_YEAR_2027 - 1), Some(750_000));
    catalog.set_imported_table(PriceTable::parse(&imported.to_string()).ok());
    assert_eq!(input(flash, NEW_YEAR_2027 - 1), Some(700_000));
    assert_eq!(input(flash, NEW_YEAR_2027), Some(1_500_000));
    for (name, expected) in [
        ("openai/gpt-5.5-2026-04-23", Some(5_000_000)),
        ("anthropic/claude-opus-5-6-20261201", Some(4_000_000)),
        ("openai/gpt-4o-2024-05-13", Some(5_000_000)),
        ("openai/gpt-4o-2024-08-06", Some(2_500_000)),
        ("openai/gpt-5.5-turbo", None),
    ] {
        assert_eq!(input(name, 0), expected, "{name}");
    }
}
