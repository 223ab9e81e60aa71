//! What the other nodes of a fleet find of the models that this one asks with the same key.
//!
//! An outage or a limit that one node has met is known to the others within a second, and none of them has to meet it anew.
//! Each node tells all others: at once where something is new, and every few seconds while it asks a model at all. What it
//! has said last takes the place of everything before, and ends by itself. Rejected: facts of the knowledge. They are kept,
//! merged and signed, and an outage is over before all of that has been done.
//!
//! A node may be wrong, or lie. What this one finds itself counts for more, so the harm has bounds:
//! - Of a rate that is shared it keeps an equal part, whatever the others ask for (`demand.rs`).
//! - For an outage that is none it waits once in ten minutes: ten seconds and for one answer, or a minute and for two where its
//!   own latest try failed as well. Of the end of a true outage it hears a minute late at most (`breaker.rs`).
//! - By a rate that others name it goes until the provider names its limits. Where it names none, that is for a minute in each
//!   hour, and a rate that was too low is outgrown within some minutes more (`pace.rs`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::fleet::{MEMBERS_MAX, ProviderNews, ProviderPace};
use reqwest::Url;

use super::demand::rounded;

/// How long something counts that is not said again.
pub(crate) const LIFETIME: Duration = Duration::from_secs(10);
/// How often something is said again of which nothing is new.
const REPEAT: Duration = Duration::from_secs(2);
/// How much later than the node before it another one probes.
const LATER: Duration = Duration::from_secs(5);
/// What the fingerprint of an account is for, so that no hash made elsewhere is taken for one.
const HASHED_FOR: &[u8] = b"anthill 2026 provider account";

/// What the nodes say to each other.
#[derive(Default)]
pub(crate) struct Peers {
    /// The number of this node.
    pub(crate) here: u64,
    heard: BTreeMap<u64, Heard>,
    /// When this node has said something, and the outline of it.
    said: (Duration, Vec<Outline>),
}

/// What one node has said last.
struct Heard {
    at: Duration,
    by_model: BTreeMap<u64, ProviderNews>,
}

/// What others hear of at once when it changes: which model, the size of its rate, and whether it is out of order.
type Outline = (u64, Option<u32>, bool);

/// What the other nodes find of one model.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Others {
    /// How many requests a minute each of them asks for.
    pub(crate) wanted: Vec<f64>,
    /// The rate of the account, as it was learned last.
    pub(crate) pace: Option<ProviderPace>,
    /// When it is this node's turn to probe, where some of them find the model out of order.
    pub(crate) turn: Option<Duration>,
}

impl Peers {
    /// Takes in what a node says.
    pub(crate) fn hear(&mut self, now: Duration, from: u64, news: Vec<ProviderNews>) {
        self.heard.retain(|_, heard| now < heard.at + LIFETIME);
        if self.heard.len() < MEMBERS_MAX || self.heard.contains_key(&from) {
            let news = news.into_iter().take(ProviderNews::MODELS_MAX);
            let by_model = news.map(|news| (news.about, news)).collect();
            self.heard.insert(from, Heard { at: now, by_model });
        }
    }

    /// What counts now of a model.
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
            // The smallest number goes first.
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

    /// Whether the others are to hear this now, which is what this node finds. It counts as said then.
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

/// An account at a provider, and what the nodes say that use it.
#[derive(Default)]
pub(crate) struct Account {
    /// Of the provider's address and the key. A server that asks for no key may be another one on each node.
    fingerprint: Option<Digest>,
    peers: Arc<Mutex<Peers>>,
}

/// A model of an account.
pub(crate) struct AccountModel {
    about: Option<u64>,
    peers: Arc<Mutex<Peers>>,
}

impl Account {
    /// The one that this key opens at this address.
    pub(crate) fn new(url: &Url, key: Option<&str>, peers: Arc<Mutex<Peers>>) -> Self {
        let of_key = |key: &str| Digest::of_parts([HASHED_FOR, url.as_str().as_bytes(), key.as_bytes()]);
        Self {
            fingerprint: key.map(of_key),
            peers,
        }
    }

    /// One of its models.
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
    /// What the other nodes find of it.
    pub(crate) fn others(&self, now: Duration) -> Others {
        let Some(about) = self.about else {
            return Others::default();
        };
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.of(about, now)
    }

    /// What the others hear of it; nothing while this node does not ask it.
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
