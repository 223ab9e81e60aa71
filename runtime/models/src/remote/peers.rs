//! Provider status shared between the nodes of a fleet that call a model with the same key.
//!
//! When one node hits an outage or a limit, the others learn of it within a second and need not hit it
//! themselves. Each node reports to all others: at once on a change, and every few seconds while it uses a
//! model. A report replaces the node's previous one and expires by itself. Reports are not sent as knowledge
//! facts, because an outage would be over before a fact was stored, merged and signed.
//!
//! A node may be wrong or malicious. Local observations take precedence, which limits the harm:
//! - A node can always use an equal share of a rate, whatever the others demand (`demand.rs`).
//! - A falsely reported outage delays a node at most once in ten minutes: by ten seconds and one successful
//!   probe, or by a minute and two probes if its own latest attempt failed too. The node notices the end of a
//!   real outage at most a minute late (`breaker.rs`).
//! - A node follows a rate reported by others only until the provider reports its limits. If the provider
//!   reports none, the node follows that rate for one minute per hour, and recovers from a rate that was too
//!   low within a few more minutes (`rate_limit.rs`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::fleet::{MEMBERS_MAX, ProviderRateLimit, ProviderReport};
use reqwest::Url;

use super::demand::round_rate;

/// The time after which a report expires unless it is repeated.
pub(crate) const REPORT_LIFETIME: Duration = Duration::from_secs(10);
/// The interval at which an unchanged report is repeated.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The delay between one node's probe and the next node's.
const PROBE_STAGGER: Duration = Duration::from_secs(5);
/// The domain separator of account fingerprints, so that no other hash can be mistaken for one.
const FINGERPRINT_DOMAIN: &[u8] = b"anthill 2026 provider account";

/// The latest provider reports received from and sent to other nodes.
#[derive(Default)]
pub(crate) struct PeerReports {
    pub(crate) local_node: u64,
    received: BTreeMap<u64, ReceivedReport>,
    /// The time and summary of this node's latest report.
    last_sent: (Duration, Vec<ReportSummary>),
}

/// The latest report of one node.
struct ReceivedReport {
    at: Duration,
    by_model: BTreeMap<u64, ProviderReport>,
}

/// The parts of a report that cause it to be sent at once if they change: the model, the log2 of the model's
/// request rate, and whether the model has an outage.
type ReportSummary = (u64, Option<u32>, bool);

/// The combined reports of the other nodes on one model.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct PeerModelStatus {
    /// Each node's demand, in requests per minute.
    pub(crate) demands: Vec<f64>,
    /// The account's rate limit, as most recently observed by any other node.
    pub(crate) pace: Option<ProviderRateLimit>,
    /// The time at which this node may probe, if any other node reports an outage.
    pub(crate) probe_at: Option<Duration>,
}

impl PeerReports {
    /// Stores a node's report, replacing its previous one.
    pub(crate) fn receive(&mut self, now: Duration, from: u64, news: Vec<ProviderReport>) {
        self.received.retain(|_, heard| now < heard.at + REPORT_LIFETIME);
        if self.received.len() < MEMBERS_MAX || self.received.contains_key(&from) {
            let news = news.into_iter().take(ProviderReport::MODELS_MAX);
            let by_model = news.map(|news| (news.about, news)).collect();
            self.received.insert(from, ReceivedReport { at: now, by_model });
        }
    }

    /// Combines the unexpired reports on the model whose fingerprint is `about`.
    pub(crate) fn model_status(&self, about: u64, now: Duration) -> PeerModelStatus {
        let fresh = self
            .received
            .iter()
            .filter(|(_, heard)| now < heard.at + REPORT_LIFETIME);
        let said: Vec<(u64, Duration, &ProviderReport)> = fresh
            .filter_map(|(from, heard)| Some((*from, heard.at, heard.by_model.get(&about)?)))
            .collect();
        let paces = said.iter().filter_map(|(_, at, news)| {
            let pace = news.pace?;
            let ago = now.saturating_sub(*at).saturating_add(pace.ago.duration());
            Some((ago, pace))
        });
        let turns = said.iter().filter_map(|(from, at, news)| {
            let probe = at.saturating_add(news.closed_for?.duration());
            // The node with the lowest number probes first.
            let is_before = *from < self.local_node;
            Some(if is_before {
                probe.saturating_add(PROBE_STAGGER)
            } else {
                Duration::ZERO
            })
        });
        PeerModelStatus {
            pace: paces.min_by_key(|(ago, _)| *ago).map(|(_, pace)| pace),
            probe_at: turns.max(),
            demands: said.iter().map(|(_, _, news)| f64::from(news.wanted)).collect(),
        }
    }

    /// Whether `news` should be sent to the other nodes now. If so, it is recorded as sent.
    pub(crate) fn record_if_due(&mut self, now: Duration, news: &[ProviderReport]) -> bool {
        let outline = |news: &ProviderReport| {
            let rate = news.pace.and_then(|pace| pace.requests);
            (
                news.about,
                rate.and_then(u32::checked_ilog2),
                news.closed_for.is_some(),
            )
        };
        let outlines: Vec<ReportSummary> = news.iter().map(outline).collect();
        let (before, said) = &self.last_sent;
        let is_due = outlines != *said || (!news.is_empty() && now >= *before + REPORT_INTERVAL);
        if is_due {
            self.last_sent = (now, outlines);
        }
        is_due
    }
}

/// A provider account, with access to the reports of the nodes that share it.
#[derive(Default)]
pub(crate) struct ProviderAccount {
    /// A hash of the provider's URL and the key. `None` without a key, because the same URL may then be a different
    /// server on each node.
    fingerprint: Option<Digest>,
    peers: Arc<Mutex<PeerReports>>,
}

/// One model of a provider account.
pub(crate) struct AccountModel {
    about: Option<u64>,
    peers: Arc<Mutex<PeerReports>>,
}

impl ProviderAccount {
    pub(crate) fn new(url: &Url, key: Option<&str>, peers: Arc<Mutex<PeerReports>>) -> Self {
        let of_key =
            |key: &str| Digest::of_parts([FINGERPRINT_DOMAIN, url.as_str().as_bytes(), key.as_bytes()]);
        Self {
            fingerprint: key.map(of_key),
            peers,
        }
    }

    pub(crate) fn model(&self, name: &str) -> AccountModel {
        let about = self.fingerprint.and_then(|account| {
            let model = Digest::of_parts([account.as_bytes().as_slice(), name.as_bytes()]);
            model.as_bytes().first_chunk().copied().map(u64::from_le_bytes)
        });
        AccountModel {
            about,
            peers: Arc::clone(&self.peers),
        }
    }
}

impl AccountModel {
    /// Returns the other nodes' combined reports on this model.
    pub(crate) fn peer_status(&self, now: Duration) -> PeerModelStatus {
        let Some(about) = self.about else {
            return PeerModelStatus::default();
        };
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.model_status(about, now)
    }

    /// Builds this node's report on the model, or returns `None` if it has no demand or the account has no key.
    pub(crate) fn report(
        &self,
        wanted: f64,
        pace: Option<ProviderRateLimit>,
        closed_for: Option<Duration>,
    ) -> Option<ProviderReport> {
        let wanted = round_rate(wanted);
        (wanted > 0).then_some(ProviderReport {
            about: self.about?,
            wanted,
            pace,
            closed_for: closed_for.map(Into::into),
        })
    }
}

#[cfg(test)]
mod tests;
