//! Tests of which settings a reload applies and which need a restart.

use anthill_contracts::job::budget::Millis;
use anthill_models::{ProviderConfig, ProviderKind};

use super::*;
use crate::config::TlsConfig;

/// A certificate of this name.
fn files(certificate: &str) -> TlsConfig {
    TlsConfig {
        certificate: PathBuf::from(certificate),
        key: PathBuf::from("key.pem"),
    }
}

#[test]
fn reload_changes_the_certificate_but_keeps_tls_on() {
    let with = |tls: Option<TlsConfig>| {
        let mut config = Config::default();
        config.serve.tls = tls;
        config
    };
    let running = with(Some(files("a.pem")));
    for (tls, expected) in [(Some(files("b.pem")), "b.pem"), (None, "a.pem")] {
        let next = merge_reloadable(&running, &with(tls));
        assert_eq!(next.serve.tls, Some(files(expected)));
    }
}

#[test]
fn reload_applies_only_reloadable_settings() {
    let running = Config::default();
    let check = |change: fn(&mut Config), [changed, waiting]: [&[&str]; 2]| {
        let mut read = running.clone();
        change(&mut read);
        let next = merge_reloadable(&running, &read);
        assert_eq!(differing_keys(&running, &next), changed);
        assert_eq!(differing_keys(&next, &read), waiting);
    };
    check(|_| {}, [&[], &[]]);
    let encrypt = |read: &mut Config| read.serve.tls = Some(files("b.pem"));
    check(encrypt, [&[], &["serve.tls"]]);
    check(|read| read.serve.agents_max = 7, [&["serve.agents_max"], &[]]);
    check(|read| read.policy.draft = true, [&["policy.draft"], &[]]);
    check(|read| read.serve.keep.jobs = Millis(7), [&["serve.keep"], &[]]);
    check(
        |read| read.telemetry.log = Some("info".to_owned()),
        [&["telemetry.log"], &[]],
    );
    check(
        |read| {
            let name = || "a".to_owned();
            let path = PathBuf::from("a.toml");
            let provider = ProviderConfig::new(ProviderKind::Openai);
            read.models.providers.insert(name(), provider);
            read.models.scripts.insert(name(), path.clone());
            read.serve.folders.insert(name(), path.into());
            read.serve.jobs_max = 7;
            read.serve.connections_max = 7;
            read.data.journal_bytes_max = Some(7);
            read.data.dir = PathBuf::from("elsewhere");
            read.knowledge.slots_max = 7;
        },
        [
            &["models.providers", "serve.folders", "serve.jobs_max"],
            &[
                "data.dir",
                "data.journal_bytes_max",
                "knowledge.slots_max",
                "models.scripts",
                "serve.connections_max",
            ],
        ],
    );
}
