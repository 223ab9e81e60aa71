//! Tests of resolving model names to providers, and of the error for an unknown name.

use std::sync::Arc;

use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::{Millis, Usd};
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::model::{
    ModelError, ModelProvider, ModelRequest, Models as _, SimulatedReply, StopReason,
};

use super::{KeyResolver, Registry, SCRIPTS_MAX};
use crate::config::{ModelsConfig, PriceConfig, ProviderConfig, ProviderKind};

fn name(text: &str) -> ModelName {
    text.parse().expect("a model name")
}

fn silent(_: &ModelRequest) -> SimulatedReply {
    SimulatedReply {
        text: String::new(),
        tool_calls: Vec::new(),
        stop: StopReason::End,
    }
}

fn registry(config: ModelsConfig, keys: KeyResolver) -> Registry {
    Registry::new(config, keys, Arc::new(SystemClock::new()), Arc::new(silent)).expect("a good configuration")
}

fn empty() -> Registry {
    registry(ModelsConfig::default(), Arc::new(|_| None))
}

fn error(registry: &Registry, model: &str) -> ModelError {
    match registry.provider(&name(model)) {
        Ok(_) => panic!("{model} was found"),
        Err(error) => error,
    }
}

fn priced(provider: &Arc<dyn ModelProvider>, model: &str) -> bool {
    let request = ModelRequest {
        model: name(model),
        system: String::new(),
        messages: Vec::new(),
        tools: Vec::new(),
        answer_schema: None,
        answer_tokens_max: 1,
        ..ModelRequest::default()
    };
    provider.worst_case(&request).priced
}

#[test]
fn the_builtin_model_is_always_available_and_free() {
    let provider = empty().provider(&ModelName::default()).expect("built in");
    assert!(priced(&provider, "builtin/extract"));
}

#[test]
fn unknown_model_error_lists_the_known_models() {
    let ModelError::Unknown { model, known } = error(&empty(), "opnai/gpt-5") else {
        panic!("another error");
    };
    assert_eq!(model, "opnai/gpt-5");
    assert!(
        known.starts_with("builtin/extract, anthropic/MODEL, gemini/MODEL, openai/MODEL"),
        "{known}"
    );
    assert!(known.ends_with("did you mean `openai/gpt-5`?"), "{known}");
    let typo = error(&empty(), "builtin/extrct").to_string();
    assert!(typo.contains("did you mean `builtin/extract`?"), "{typo}");
    let far = error(&empty(), "zzz/q").to_string();
    assert!(!far.contains("did you mean"), "{far}");
}

#[test]
fn keys_are_resolved_lazily_and_named_if_missing() {
    let missing = error(&empty(), "anthropic/claude");
    assert_eq!(
        missing,
        ModelError::KeyMissing {
            provider: "anthropic".to_owned(),
            variable: "ANTHROPIC_API_KEY".to_owned()
        }
    );
    let blank: KeyResolver = Arc::new(|_| Some("  ".to_owned()));
    let blank = registry(ModelsConfig::default(), blank);
    assert!(matches!(error(&blank, "openai/x"), ModelError::KeyMissing { .. }));
    let broken: KeyResolver = Arc::new(|_| Some("a\nb".to_owned()));
    let broken = registry(ModelsConfig::default(), broken);
    assert!(!error(&broken, "openai/x").to_string().contains("a\nb"));

    let config = ModelsConfig {
        providers: [("local".to_owned(), ProviderConfig::new(ProviderKind::Openai))].into(),
        ..ModelsConfig::default()
    };
    let never: KeyResolver = Arc::new(|variable| {
        let names_proxy = variable.to_ascii_uppercase().ends_with("_PROXY");
        assert!(names_proxy, "nothing needs {variable}");
        None
    });
    let local = registry(config, never);
    let provider = local.provider(&name("local/any/model")).expect("no key needed");
    assert!(!priced(&provider, "local/any/model"), "no price is invented");
}

#[test]
fn a_provider_is_built_once() {
    let registry = registry(ModelsConfig::default(), Arc::new(|_| Some("sk-test".to_owned())));
    let first = registry.provider(&name("openai/a")).expect("found");
    let second = registry.provider(&name("openai/b")).expect("found");
    assert!(
        Arc::ptr_eq(&first, &second),
        "its limit on concurrency holds for all its models"
    );
}

#[test]
fn reload_keeps_unchanged_providers() {
    let local = |idle_timeout| ProviderConfig {
        idle_timeout,
        ..ProviderConfig::new(ProviderKind::Openai)
    };
    let of = |one, other| ModelsConfig {
        providers: [("one".to_owned(), local(one)), ("other".to_owned(), local(other))].into(),
        ..ModelsConfig::default()
    };
    let short = Millis(1000);
    let long = Millis(2000);
    let registry = registry(of(short, short), Arc::new(|_| None));
    let provider = |model: &str| registry.provider(&name(model)).expect("found");
    let before = [provider("one/m"), provider("other/m")];
    let price = PriceConfig {
        usd_per_million_in: Usd(1),
        usd_per_million_out: Usd(1),
        ..PriceConfig::default()
    };
    let new = ModelsConfig {
        prices: [("one/*".to_owned(), price)].into(),
        ..of(short, long)
    };
    registry.change(new).expect("it can work");
    assert!(
        Arc::ptr_eq(&before[0], &provider("one/m")),
        "it has learned something"
    );
    assert!(!Arc::ptr_eq(&before[1], &provider("other/m")));
    assert!(
        priced(&before[0], "one/m"),
        "prices hold for those who have a provider"
    );
    let refused = registry.change(of(Millis(0), long));
    refused.expect_err("no time at all");
    assert!(Arc::ptr_eq(&before[0], &provider("one/m")));
}

#[test]
fn scripts_are_found_by_path_and_by_name() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("s.toml");
    std::fs::write(&path, "[[rules]]\ntext = \"hi\"").expect("written");
    let config = ModelsConfig {
        scripts: [("demo".to_owned(), path.clone())].into(),
        ..ModelsConfig::default()
    };
    let registry = registry(config, Arc::new(|_| None));
    let by_path = format!("scripted/{}", path.display());
    for model in ["scripted/demo", by_path.as_str()] {
        let provider = registry.provider(&name(model)).expect("a script");
        assert!(priced(&provider, model));
    }
    let absent = error(&registry, "scripted/none.toml");
    assert!(matches!(&absent, ModelError::Refused { .. }), "{absent}");
    assert!(absent.to_string().contains("none.toml"), "{absent}");
}

#[test]
fn open_scripts_are_limited() {
    let file = tempfile::NamedTempFile::with_suffix(".toml").expect("a file");
    std::fs::write(file.path(), "[[rules]]\ntext = \"hi\"").expect("written");
    let script = |number: usize| (format!("s{number}"), file.path().to_owned());
    let config = ModelsConfig {
        scripts: (0..=SCRIPTS_MAX).map(script).collect(),
        ..ModelsConfig::default()
    };
    let registry = registry(config, Arc::new(|_| None));
    let open = |number: usize| registry.provider(&name(&format!("scripted/s{number}"))).is_ok();
    assert!((0..SCRIPTS_MAX).all(open));
    assert!(!open(SCRIPTS_MAX));
    assert!(open(0), "it is open already");
}

#[test]
fn a_hosted_model_would_disclose_a_prompt_for_a_local_server() {
    let discloses = |server| empty().would_disclose(server, &name("openai/gpt"));
    assert_eq!(
        ["localhost:8080", "gpu", "api.groq.com", "anthropic", ""].map(discloses),
        [true, true, false, false, false]
    );
}
