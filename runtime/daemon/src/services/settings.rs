//! Drift detection for settings that should be equal on all nodes of a cluster. Each node publishes their hashes and
//! reports differences.

use std::collections::BTreeMap;
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::NodeId;
use anthill_contracts::ports::cluster::NodeCard;
use anthill_models::PriceTable;
use metrics::gauge;
use serde_json::{Value, json};
use tokio::sync::watch;
use tracing::warn;

use super::cluster::Cluster;
use crate::config::Config;
use crate::metrics::SETTINGS_DIFFERING;

/// Hashes of settings, by configuration key.
pub(crate) type SettingHashes = BTreeMap<String, Digest>;

/// The interval between comparisons of the setting hashes that the nodes have published. A comparison reads only this
/// node's cache.
const COMPARE_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the hashes of the limits and prices. Limits that depend on a machine's size are omitted.
pub(crate) fn hashes(config: &Config, imported: Option<&PriceTable>) -> SettingHashes {
    let serve = &config.serve;
    let models = &config.models;
    // Ignore the date of an import.
    let tables = [Some(PriceTable::built_in()), imported].map(|table| json!(table)["models"].take());
    let values: [(&str, Value); 9] = [
        ("serve.budget", json!(serve.budget)),
        ("serve.tenants", json!(serve.tenants)),
        (
            "serve.requests_per_second_max",
            json!(serve.requests_per_second_max),
        ),
        ("serve.keep", json!(serve.keep)),
        ("serve.degrade", json!(serve.degrade)),
        ("serve.oidc", json!(serve.oidc)),
        ("models.prices", json!(models.prices)),
        ("models.options", json!(models.options)),
        ("price tables", json!(tables)),
    ];
    let hashed = values.map(|(key, value)| (key.to_owned(), Digest::of(value.to_string().as_bytes())));
    hashed.into()
}

/// Returns the keys whose values differ between nodes. A node that does not publish a key is ignored for that key.
pub fn differing_keys(cards: &BTreeMap<NodeId, NodeCard>) -> Vec<String> {
    let mut values: BTreeMap<&String, Vec<&Digest>> = BTreeMap::new();
    for (key, hash) in cards.values().flat_map(|card| &card.settings) {
        values.entry(key).or_default().push(hash);
    }
    values.retain(|_, hashes| hashes.windows(2).any(|pair| pair[0] != pair[1]));
    values.into_keys().cloned().collect()
}

/// Describes the differences between nodes, with the remedy, if there are any.
pub fn drift_warning(cards: &BTreeMap<NodeId, NodeCard>) -> Option<String> {
    let keys = differing_keys(cards);
    let is_differing = |(key, _): &(&String, &Digest)| keys.contains(key);
    let mut groups: BTreeMap<Vec<_>, Vec<&str>> = BTreeMap::new();
    for card in cards.values().filter(|card| !card.settings.is_empty()) {
        let values = card.settings.iter().filter(is_differing).collect();
        groups.entry(values).or_default().push(&card.name);
    }
    let mut groups: Vec<String> = groups
        .values()
        .map(|names| format!("`{}`", names.join("`, `")))
        .collect();
    groups.sort();
    (!keys.is_empty()).then(|| {
        format!(
            "nodes differ in `{}` ({}), and each applies its own values: give all the same ones, and run `anthill \
             reload` on those that change",
            keys.join("`, `"),
            groups.join(" versus ")
        )
    })
}

/// Publishes this node's hashes in its card, and reports differences in the log and a gauge. Never returns.
pub(crate) async fn watch_drift(cluster: Cluster, own: watch::Receiver<SettingHashes>) {
    let mut reported = None;
    loop {
        let hashes = own.borrow().clone();
        if cluster.card().settings != hashes && cluster.is_lease_valid() {
            // The next round retries a failure.
            let _ = cluster.update_card(|card| card.settings = hashes).await;
        }
        let cards = cluster.cards();
        gauge!(SETTINGS_DIFFERING).set(u32::try_from(differing_keys(&cards).len()).unwrap_or(u32::MAX));
        let found = drift_warning(&cards);
        if let Some(problem) = found.as_ref().filter(|_| found != reported) {
            warn!(problem, "the nodes of the cluster have different settings");
        }
        reported = found;
        tokio::time::sleep(COMPARE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests;
