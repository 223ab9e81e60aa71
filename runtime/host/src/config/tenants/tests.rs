//! Tests of validating shared and per-tenant limits. An error names the invalid key.

use super::*;
use crate::config::{Config, Overrides};

#[track_caller]
fn check(serve: &str, expected: Result<(), &str>) {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("anthill.toml");
    std::fs::write(&file, format!("[serve]\n{serve}")).expect("the file can be written");
    let loaded = Config::load(Some(&file), Overrides::default());
    match expected {
        Ok(()) => drop(loaded.expect("it is allowed")),
        Err(words) => {
            let problem = loaded.expect_err("it is refused").message;
            assert!(problem.contains(words), "{problem}");
        }
    }
}

#[test]
fn valid_limits_are_accepted() {
    check(
        "agents_max = 8\nat_once = { \"tool:fetch\" = 2, \"role:critic\" = 1 }",
        Ok(()),
    );
    check("budget.hour = { usd = 5.0 }\nkeep = { jobs = \"7days\" }", Ok(()));
    check(
        "tenants.acme = { weight = 3, models = [\"openai/*\"], keep = \"7days\", budget = { month = { usd = 100.0 } } }",
        Ok(()),
    );
}

#[test]
fn invalid_limits_are_named_in_the_error() {
    check("agents_max = 0", Err("serve.agents_max"));
    check(&format!("agents_max = {}", AGENTS_MAX + 1), Err("100000"));
    check("at_once = { \"tenant:acme\" = 2 }", Err("at_once"));
    check("at_once = { effects = 2 }", Err("at_once"));
    check("at_once = { \"tool:fetch\" = 0 }", Err("above 0"));
    check(
        "budget.day = { steps = 7 }",
        Err("`serve.budget.day` limits steps"),
    );
    check(
        &format!("tenants.acme.weight = {}", WEIGHT_MAX + 1),
        Err("weight"),
    );
    check("tenants.acme.jobs_max = 0", Err("anthill pause tenant:acme"));
    check("tenants.acme.jobs_bytes_max = 0", Err("0 jobs, agents or bytes"));
    check("tenants.acme.models = [\"gpt\"]", Err("PROVIDER/NAME"));
    check(
        "tenants.acme.budget.month = { wall = \"1h\" }",
        Err("limits wall"),
    );
}

#[test]
fn a_tenant_may_use_the_models_that_are_listed() {
    let tenant = TenantConfig {
        models: vec!["openai/*".to_owned(), "local/small".to_owned()],
        ..TenantConfig::default()
    };
    let allows = |model: &str| tenant.allows(&model.parse().expect("it is a model"));
    assert!(allows("openai/gpt") && allows("local/small"));
    assert!(!allows("local/large") && !allows("builtin/extract"));
    assert!(TenantConfig::default().allows(&"local/large".parse().expect("it is a model")));
}
