//! Provider status shared between the nodes of a fleet that call a model with the same key.
//!
//! When one node hits an outage or a limit, the others learn of it within a second and need not hit it themselves. Each
//! node reports to all others: at once on a change, and every few seconds while it uses a model. A report replaces the
//! node's previous one and expires by itself. Knowledge facts are not used, because an outage is over before they are
//! stored, merged and signed.
//!
//! A node may be wrong or malicious. Local observations take precedence, which limits the harm:
//! - A node can always use an equal share of a rate, whatever the others demand (`demand.rs`).
//! - A false outage delays it at most once in ten minutes: by ten seconds and one successful probe, or by a minute and
//!   two probes if its own latest attempt failed too. It notices the end of a real outage at most a minute late
//!   (`breaker.rs`).
//! - It follows a reported rate only until the provider reports its limits. If the provider reports none, it follows
//!   the rate for one minute per hour, and outgrows a rate that was too low within a few more minutes
//!   (`rate_limit.rs`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::fleet::{MEMBERS_MAX, ProviderNews, ProviderPace};
use reqwest::Url;

use super::demand::rounded;

/// The time after which a report expires unless it is repeated.
pub(crate) const LIFETIME: Duration = Duration::from_secs(10);
/// The interval at which an unchanged report is repeated.
const REPEAT: Duration = Duration::from_secs(2);
/// The delay between one node's probe and the next node's.
const LATER: Duration = Duration::from_secs(5);
/// The domain separator of account fingerprints, so that no other hash can be mistaken for one.
const HASHED_FOR: &[u8] = b"anthill 2026 provider account";

/// The latest provider reports received from and sent to other nodes.
#[derive(Default)]
pub(crate) struct Peers {
    pub(crate) here: u64,
    heard: BTreeMap<u64, Heard>,
    /// The time and summary of this node's latest report.
    said: (Duration, Vec<Outline>),
}

/// The latest report of one node.
struct Heard {
    at: Duration,
    by_model: BTreeMap<u64, ProviderNews>,
}

/// The values whose change triggers a report at once: the model, the log2 of its request rate, and whether it has an
/// outage.
type Outline = (u64, Option<u32>, bool);

/// The combined reports of the other nodes on one model.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Others {
    /// Each node's demand, in requests per minute.
    pub(crate) wanted: Vec<f64>,
    /// The most recently learned rate of the account.
    pub(crate) pace: Option<ProviderPace>,
    /// The time at which this node may probe, if any other node reports an outage.
    pub(crate) turn: Option<Duration>,
}

impl Peers {
    /// Stores a node's report, replacing its previous one.
    pub(crate) fn hear(&mut self, now: Duration, from: u64, news: Vec<ProviderNews>) {
        self.heard.retain(|_, heard| now < heard.at + LIFETIME);
        if self.heard.len() < MEMBERS_MAX || self.heard.contains_key(&from) {
            let news = news.into_iter().take(ProviderNews::MODELS_MAX);
            let by_model = news.map(|news| (news.about, news)).collect();
            self.heard.insert(from, Heard { at: now, by_model });
        }
    }

    /// Combines the unexpired reports on the model `about`.
    pub(crate) fn of(&self, about: u64, now: Duration) -> Others {
        let fresh = self.heard.iter().filter(|(_, heard)| now < heard.at + LIFETIME);
        let said: Vec<(u64, Duration, &ProviderNews)> = fresh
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
            let is_before = *from < self.here;
            Some(if is_before {
                probe.saturating_add(LATER)
            } else {
                Duration::ZERO
            })
        });
        Others {
            pace: paces.min_by_key(|(ago, _)| *ago).map(|(_, pace)| pace),
            turn: turns.max(),
            wanted: said.iter().map(|(_, _, news)| f64::from(news.wanted)).collect(),
        }
    }

    /// Whether `news` should be sent to the other nodes now. If so, it is recorded as sent.
    pub(crate) fn is_due(&mut self, now: Duration, news: &[ProviderNews]) -> bool {
        let outline = |news: &ProviderNews| {
            let rate = news.pace.and_then(|pace| pace.requests);
            (
                news.about,
                rate.and_then(u32::checked_ilog2),
                news.closed_for.is_some(),
            )
        };
        let outlines: Vec<Outline> = news.iter().map(outline).collect();
        let (before, said) = &self.said;
        let is_due = outlines != *said || (!news.is_empty() && now >= *before + REPEAT);
        if is_due {
            self.said = (now, outlines);
        }
        is_due
    }
}

/// A provider account, with access to the reports of the nodes that share it.
#[derive(Default)]
pub(crate) struct Account {
    /// A hash of the provider's URL and the key. `None` without a key, because the same URL may then be a different
    /// server on each node.
    fingerprint: Option<Digest>,
    peers: Arc<Mutex<Peers>>,
}

/// One model of a provider account.
pub(crate) struct AccountModel {
    about: Option<u64>,
    peers: Arc<Mutex<Peers>>,
}

impl Account {
    pub(crate) fn new(url: &Url, key: Option<&str>, peers: Arc<Mutex<Peers>>) -> Self {
        let of_key = |key: &str| Digest::of_parts([HASHED_FOR, url.as_str().as_bytes(), key.as_bytes()]);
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
    pub(crate) fn others(&self, now: Duration) -> Others {
        let Some(about) = self.about else {
            return Others::default();
        };
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.of(about, now)
    }

    /// Builds this node's report on the model, or returns `None` if it has no demand or the account has no key.
    pub(crate) fn news(
        &self,
        wanted: f64,
        pace: Option<ProviderPace>,
        closed_for: Option<Duration>,
    ) -> Option<ProviderNews> {
        let wanted = rounded(wanted);
        (wanted > 0).then_some(ProviderNews {
            about: self.about?,
            wanted,
            pace,
            closed_for: closed_for.map(Into::into),
        })
    }
}

#[cfg(test)]
mod tests;
