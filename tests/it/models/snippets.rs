//! The provider snippets of the guide, run from its text against a mock server.

use anthill_kit::model_server::{Call, Protocol};

use super::{Rig, search_once};
use crate::manual::read;
use crate::served::commands::shell;

const BEARER: Option<(&str, &str)> = Some(("authorization", "Bearer KEY"));

/// Returns the one block of this language in the guide or its reference that contains the marker. It has at most
/// five lines.
#[track_caller]
pub(super) fn snippet(language: &str, marker: &str) -> String {
    let page = read("docs/guides/models.md") + &read("docs/reference/models.md");
    let fence = format!("```{language}\n");
    let blocks = page
        .split(&fence)
        .skip(1)
        .filter_map(|rest| rest.split("```").next());
    let found: Vec<&str> = blocks.filter(|block| block.contains(marker)).collect();
    let [block] = found[..] else {
        panic!("{marker}: {found:?}")
    };
    assert!(block.lines().count() <= 5, "{block}");
    block.to_owned()
}

/// Checks that a tool loop went to this target, with the key in this header and in no other.
#[track_caller]
pub(super) fn assert_sent(calls: &[Call], target: &str, key: Option<(&str, &str)>) {
    assert_eq!(calls.len(), 2, "{target}");
    for call in calls {
        assert_eq!(call.target(), target);
        let names = ["authorization", "x-api-key", "api-key"].into_iter();
        let keys: Vec<_> = names
            .filter_map(|name| Some((name, call.header(name)?)))
            .collect();
        assert_eq!(keys, key.as_slice(), "{target}");
    }
}

/// The job has a dollar limit, and the configuration has no prices.
#[test]
fn the_presets_need_only_a_key() {
    for (name, kind, base, more, target, key) in [
        ("openai", "responses", "/v1", "", "/v1/responses", BEARER),
        (
            "anthropic",
            "anthropic",
            "",
            "",
            "/v1/messages",
            Some(("x-api-key", "KEY")),
        ),
        (
            "gemini",
            "openai",
            "/v1beta/openai",
            "",
            "/v1beta/openai/chat/completions",
            BEARER,
        ),
    ] {
        let rig = Rig::new(Protocol::Openai, search_once).with_tools("");
        let url = rig.server.url();
        let config =
            format!("[models.providers.{name}]\nkind = \"{kind}\"\nbase_url = \"{url}{base}\"\n{more}");
        rig.place.write("anthill.toml", config);
        let script = snippet("console", &format!("--model {name}/")).replace("$ ", "");
        shell(
            &rig.place,
            &format!("export ANTHILL_CONFIG=anthill.toml\n{script}"),
        )
        .end()
        .ok();
        assert_sent(&rig.server.calls(), target, key);
        assert_ne!(rig.shown()["job"]["spent"]["usd_micro"], 0, "{name}");
    }
}

#[test]
fn every_configured_provider_runs_a_tool_loop() {
    let deployed = "/openai/deployments/DEPLOYMENT/chat/completions?api-version=2024-10-21";
    let chat = "/v1/chat/completions";
    for (marker, model, target, key) in [
        (
            "azure.com/openai/v1",
            "azure/DEPLOYMENT",
            "/openai/v1/responses",
            BEARER,
        ),
        (
            "api-version",
            "azure/DEPLOYMENT",
            deployed,
            Some(("api-key", "KEY")),
        ),
        (
            "openrouter",
            "openrouter/VENDOR/MODEL",
            "/api/v1/chat/completions",
            BEARER,
        ),
        ("providers.ollama", "ollama/qwen3:8b", chat, None),
        ("providers.vllm", "vllm/Qwen/Qwen3-8B", chat, None),
        ("providers.llama", "llama/MODEL", chat, None),
    ] {
        let mut rig = Rig::new(Protocol::Openai, search_once).with_tools("");
        rig.place = rig
            .place
            .with_variable("AZURE_API_KEY", "KEY")
            .with_variable("OPENROUTER_API_KEY", "KEY");
        let text = snippet("toml", marker);
        let (before, url) = text.split_once("base_url = \"").expect("a base URL");
        let path = url.splitn(4, '/').nth(3).expect("a path");
        let config = format!("{before}base_url = \"{}/{path}", rig.server.url());
        rig.place.write("anthill.toml", config);
        // Only the snippets of local servers have prices.
        let budget = if key.is_some() { "usd=none" } else { "usd=1" };
        rig.command(&["run", "job.toml", "--model", model, "--budget", budget])
            .ok();
        let calls = rig.server.calls();
        assert_sent(&calls, target, key);
        assert_eq!(
            calls[0].body()["model"],
            model.split_once('/').expect("a provider").1
        );
    }
}
