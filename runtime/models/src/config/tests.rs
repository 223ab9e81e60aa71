//! Tests of parsing and validating the model configuration.

use anthill_contracts::job::budget::{Millis, Usd};

use super::{ConfigError, ModelsConfig, ProviderConfig, ProviderKind};

fn parse(text: &str) -> Result<ModelsConfig, toml::de::Error> {
    toml::from_str(text)
}

fn at(kind: ProviderKind, url: &str) -> ProviderConfig {
    ProviderConfig {
        base_url: Some(url.to_owned()),
        ..ProviderConfig::new(kind)
    }
}

#[test]
fn omitted_settings_keep_their_defaults() {
    let config = parse(
        r#"
        [providers.local]
        kind = "openai"
        base_url = "http://127.0.0.1:8080/v1"
        timeout = "90s"
        [prices."local/*"]
        usd_per_million_in = 0.25
        usd_per_million_out = 1
        [scripts]
        demo = "demo.toml"
        "#,
    )
    .expect("valid");
    config.check().expect("good");
    let local = &config.providers["local"];
    assert_eq!(local.timeout, Millis(90_000));
    assert_eq!(local.retries_max, 4);
    assert_eq!(config.prices["local/*"].usd_per_million_in, Usd(250_000));
    assert_eq!(
        local.key_variable("local"),
        None,
        "a key never goes to a host that did not ask for it"
    );
    let names: Vec<String> = config.all_providers().into_keys().collect();
    assert_eq!(names, ["anthropic", "gemini", "local", "openai"]);
}

#[test]
fn unknown_keys_are_errors() {
    for text in [
        "provider = 1",
        "[providers.x]\nkind = \"openai\"\nurl = \"\"",
        "[prices.\"a/b\"]\nin = 1",
    ] {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn api_keys_default_to_the_standard_variables() {
    let anthropic = ProviderConfig::new(ProviderKind::Anthropic);
    assert_eq!(
        anthropic.key_variable("anthropic").as_deref(),
        Some("ANTHROPIC_API_KEY")
    );
    assert_eq!(anthropic.key_variable("mine"), None);
    let mut openai = ProviderConfig::new(ProviderKind::Openai);
    assert_eq!(openai.key_variable("openai").as_deref(), Some("OPENAI_API_KEY"));
    openai.key_env = Some("MINE".to_owned());
    assert_eq!(openai.key_variable("x").as_deref(), Some("MINE"));
    openai.key_env = Some(String::new());
    assert_eq!(openai.key_variable("openai"), None);
}

#[test]
fn common_base_url_forms_are_accepted() {
    let check = |kind, url: &str, expected: &str| {
        let endpoint = at(kind, url).endpoint("p").expect(url);
        assert_eq!(endpoint.as_str(), expected);
    };
    check(
        ProviderKind::Openai,
        "http://h:1",
        "http://h:1/v1/chat/completions",
    );
    check(
        ProviderKind::Openai,
        "http://h/v1/",
        "http://h/v1/chat/completions",
    );
    check(
        ProviderKind::Openai,
        "https://h/openai/v2",
        "https://h/openai/v2/chat/completions",
    );
    check(ProviderKind::Anthropic, "https://h", "https://h/v1/messages");
    check(
        ProviderKind::Anthropic,
        "https://h/a/v1",
        "https://h/a/v1/messages",
    );
    for bad in ["", "h:1", "ftp://h", "http://user:pw@h", "http://h/#x"] {
        let error = at(ProviderKind::Openai, bad).endpoint("p").expect_err(bad);
        assert!(matches!(error, ConfigError::BaseUrl { .. }), "{bad}: {error}");
        assert!(!error.to_string().contains("pw"), "{error}");
    }
}

#[test]
fn invalid_providers_and_prices_are_rejected() {
    let with = |name: &str, provider: ProviderConfig| ModelsConfig {
        providers: [(name.to_owned(), provider)].into(),
        ..ModelsConfig::default()
    };
    let plain = || ProviderConfig::new(ProviderKind::Openai);
    assert!(matches!(
        with("builtin", plain()).check(),
        Err(ConfigError::Reserved { .. })
    ));
    for name in ["", "a/b", "a b", "ä"] {
        let refused = with(name, plain()).check();
        assert!(matches!(refused, Err(ConfigError::ProviderName { .. })), "{name}");
    }
    let none = ProviderConfig {
        concurrency_max: 0,
        ..plain()
    };
    assert!(matches!(
        with("x", none).check(),
        Err(ConfigError::Range {
            key: "concurrency_max",
            ..
        })
    ));
    let never = ProviderConfig {
        idle_timeout: Millis(0),
        ..plain()
    };
    assert!(matches!(
        with("x", never).check(),
        Err(ConfigError::Range {
            key: "idle_timeout",
            ..
        })
    ));
    let endless = ProviderConfig {
        retries_max: 1_000,
        ..plain()
    };
    assert!(matches!(
        with("x", endless).check(),
        Err(ConfigError::Range {
            key: "retries_max",
            ..
        })
    ));
    let price = |model: &str| {
        parse(&format!(
            "[prices.\"{model}\"]\nusd_per_million_in = 1\nusd_per_million_out = 1"
        ))
        .expect("valid")
        .check()
    };
    assert!(matches!(
        price("nowhere/m"),
        Err(ConfigError::PriceProvider { .. })
    ));
    assert!(matches!(price("nameless"), Err(ConfigError::PriceName { .. })));
    assert_eq!(price("openai/m"), Ok(()));
}

#[test]
fn a_base_url_keeps_its_query_and_may_name_an_operation() {
    for (base, operation, expected) in [
        (
            "https://h/openai/v1?api-version=1",
            "responses",
            "https://h/openai/v1/responses?api-version=1",
        ),
        (
            "https://h/d/chat/completions?v=1",
            "chat/completions",
            "https://h/d/chat/completions?v=1",
        ),
        ("https://h/v1/responses/", "embeddings", "https://h/v1/embeddings"),
        ("http://h/?v=1", "embeddings", "http://h/v1/embeddings?v=1"),
    ] {
        let url = at(ProviderKind::Openai, base).url("p", operation).expect(base);
        assert_eq!(url.as_str(), expected);
    }
    let mut provider = at(ProviderKind::Anthropic, "https://h/v1/messages?a=1&b=2");
    provider.query = [("a".to_owned(), "x&y".to_owned())].into();
    assert_eq!(
        provider.endpoint("p").expect("a URL").as_str(),
        "https://h/v1/messages?b=2&a=x%26y"
    );
}

#[test]
fn presets_have_their_vendors_urls() {
    let presets = ModelsConfig::default().all_providers();
    for (name, expected) in [
        ("anthropic", "https://api.anthropic.com/v1/messages"),
        (
            "gemini",
            "https://generativelanguage.googleapis.com/v1beta/openai/chat/completions",
        ),
        ("openai", "https://api.openai.com/v1/responses"),
    ] {
        assert_eq!(presets[name].endpoint(name).expect(name).as_str(), expected);
    }
}
