//! Proxies and private certificate authorities.

use anthill_kit::loopback::PROVIDERS;
use anthill_kit::model_server::{ModelServer, Protocol, config_at};

use super::{Case, workplace};

/// A host that the proxy rules treat as remote, although it is 127.0.0.1 (IPv4-mapped): a request that skips the proxy stays on
/// loopback and needs no DNS lookup.
const HOST: &str = "[::ffff:7f00:1]:9";

/// Returns a configuration whose provider `fake` is at [`HOST`]; `more` is added to the provider.
fn far_config(more: &str) -> String {
    [
        PROVIDERS,
        &config_at("openai", &format!("http://{HOST}/v1"), more),
    ]
    .concat()
}

/// A job on a server behind a proxy, which the stand-in is; `more` is added to the provider.
fn far(more: &str) -> Case {
    let case = Case::of_readers(ModelServer::honest());
    case.place.write("anthill.toml", far_config(more));
    case
}

#[track_caller]
fn check_through_proxy(case: &Case) {
    case.run().ok();
    assert_eq!(case.claims(), 2);
    let calls = case.server.calls();
    assert!(
        calls
            .iter()
            .all(|call| call.target() == format!("http://{HOST}/v1/chat/completions"))
    );
}

#[test]
fn the_kit_keeps_every_provider_on_loopback() {
    let place = workplace();
    // `doctor` reports routes and sends nothing.
    let check = |options: &[&str], route: &str| {
        let report = place.run(["doctor", "--json"].iter().chain(options)).json();
        let checks = report["checks"].as_array().expect("a list");
        for provider in ["anthropic", "openai"] {
            let row = checks.iter().find(|row| row["name"] == provider);
            let row = row.expect("every provider is checked").to_string();
            assert!(row.contains(route), "{row}");
        }
    };
    let own = ["--config", "anthill.toml"];
    check(&[], "127.0.0.1:9 directly");
    place.write("own.toml", PROVIDERS.replace("127.0.0.1", "127.0.0.2"));
    check(&["--config", "own.toml"], "127.0.0.2:9 directly");
    let server = ModelServer::honest();
    server.configure(&place, Protocol::Openai, "");
    check(&own, "127.0.0.1:9 directly");
    place.write("anthill.toml", "");
    check(&own, "proxy http://127.0.0.1:9");
}

#[test]
fn every_spelling_of_the_proxy_variable_works() {
    for variable in ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"] {
        let case = far("");
        let url = case.server.url();
        check_through_proxy(&case.with_variable(variable, &url));
    }
    let case = far("");
    let address = case.server.url().replace("http://", "");
    check_through_proxy(
        &case
            .with_variable("HTTP_PROXY", "")
            .with_variable("ALL_PROXY", &address),
    );
}

#[test]
fn proxy_credentials_are_sent_but_never_shown() {
    let case = far("");
    let url = case.server.url().replace("http://", "http://me:hush-hush@");
    let case = case.with_variable("HTTP_PROXY", &url);
    check_through_proxy(&case);
    let sent = case.server.calls();
    assert!(
        sent[0]
            .header("proxy-authorization")
            .is_some_and(|value| value.starts_with("Basic "))
    );
    let doctor = case
        .place
        .run(["--config", "anthill.toml", "doctor", "--data-dir", "data"])
        .ok();
    assert!(
        doctor.contains("through the proxy") && !doctor.contains("hush"),
        "{doctor}"
    );
}

#[test]
fn no_proxy_and_proxy_none_bypass_the_proxy() {
    for (more, exceptions) in [("", "::ffff:7f00:1"), ("", "*"), ("proxy = \"none\"\n", "")] {
        let case = far(&format!("retries_max = 0\n{more}"));
        let url = case.server.url();
        let case = case
            .with_variable("HTTP_PROXY", &url)
            .with_variable("NO_PROXY", exceptions);
        let line = case.run().refused(5, "AH0305");
        assert!(line.contains(&format!("{HOST} directly")), "{line}");
        assert_eq!(case.server.calls().len(), 0);
    }
}

#[test]
fn configured_proxy_overrides_the_environment() {
    let case = far("");
    let url = case.server.url();
    case.place
        .write("anthill.toml", far_config(&format!("proxy = \"{url}\"\n")));
    check_through_proxy(
        &case
            .with_variable("HTTP_PROXY", "http://127.0.0.1:9")
            .with_variable("NO_PROXY", "*"),
    );
}

#[test]
fn loopback_server_bypasses_the_proxy() {
    let case = Case::of_readers(ModelServer::honest()).with_variable("HTTP_PROXY", "http://127.0.0.1:9");
    case.run().ok();
    assert_eq!(case.claims(), 2);
}

#[test]
fn unreachable_proxy_is_named_in_the_error() {
    let case = far("retries_max = 0\n").with_variable("HTTP_PROXY", "http://127.0.0.1:9");
    let line = case.run().refused(5, "AH0305");
    assert!(
        line.contains(&format!(
            "{HOST} through the proxy http://127.0.0.1:9 (HTTP_PROXY)"
        )),
        "{line}"
    );
}

#[test]
fn doctor_reports_each_providers_route() {
    let secure = format!("[models.providers.secure]\nkind = \"openai\"\nbase_url = \"https://{HOST}/v1\"\n");
    let case = far(&secure).with_variable("HTTPS_PROXY", "http://127.0.0.2:9");
    let doctor = case
        .place
        .run(["--config", "anthill.toml", "doctor", "--data-dir", "data"])
        .ok();
    assert!(doctor.contains(&format!("{HOST} directly")), "{doctor}");
    assert!(
        doctor.contains(&format!(
            "{HOST} through the proxy http://127.0.0.2:9 (HTTPS_PROXY)"
        )),
        "{doctor}"
    );
}

#[test]
fn invalid_proxy_or_ca_file_is_reported() {
    let case = far("").with_variable("HTTP_PROXY", "gopher://me:hush-hush@127.0.0.1:9");
    let doctor = case
        .place
        .run(["--config", "anthill.toml", "doctor", "--data-dir", "data"]);
    assert_eq!(doctor.exit(), Some(2), "{}", doctor.stdout());
    let said = doctor.stdout() + &doctor.stderr();
    assert!(said.contains("HTTP_PROXY") && !said.contains("hush"), "{said}");
    // A file is looked for beside the configuration that names it, wherever the program is called.
    let case = far("");
    let named = far_config("ca_file = \"not-there.pem\"\n");
    case.place.write("etc/anthill.toml", named);
    let doctor = case
        .place
        .run(["--config", "etc/anthill.toml", "doctor", "--data-dir", "data"]);
    assert_eq!(doctor.exit(), Some(2), "{}", doctor.stdout());
    assert!(
        doctor.stderr().contains("etc/not-there.pem"),
        "{}",
        doctor.stderr()
    );
}
