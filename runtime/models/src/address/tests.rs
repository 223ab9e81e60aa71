//! Local and hosted addresses.

use super::*;

#[test]
fn local_and_hosted_servers_are_distinguished() {
    for address in [
        "127.0.0.1",
        "localhost",
        "[::1]:80",
        "gpu",
        "gpu:8000",
        "llm.ai.svc",
        "gpu.example.com:8000",
        "ollama.anthill.invalid",
    ] {
        assert!(is_local(address), "{address}");
    }
    for address in [
        "",
        "api.openai.com",
        "api.groq.com:443",
        "groq.anthill.invalid",
        "anthill.invalid",
    ] {
        assert!(!is_local(address), "{address}");
    }
}

#[test]
fn an_address_matches_by_host_and_port() {
    let url = Url::parse("http://127.0.0.1:8080/v1").expect("a URL");
    let matched = [
        "localhost:8080",
        "[::1]:8080",
        "127.0.0.1",
        "127.0.0.1:8081",
        "gpu:8080",
        "",
    ]
    .map(|address| matches(address, &url));
    assert_eq!(matched, [true, true, true, false, false, false]);
}
