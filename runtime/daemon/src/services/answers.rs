//! Stores the responses to requests with an idempotency key for one day.
//!
//! Each tenant has its own capacity, and a new response evicts only that tenant's oldest. To do so, the daemon tracks
//! the times of a tenant's responses in memory, from the first that it stores until the last has expired. If a tenant
//! sends no more keys, garbage collection removes its last responses.
//!
//! In a cluster, a node claims a key's row before it runs the request. Each node counts only the responses that it
//! knows of against the tenant's capacity, and removes a row only if it has not been replaced since.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{NodeId, TenantId};
use anthill_contracts::ports::answers::{GivenAnswer, GivenAnswers, KeyClaim, RequestKey};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::colony::Answer;
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::{codes, stored};
use serde::{Deserialize, Serialize};

use super::peers::Peers;

/// Maximum number of stored responses per tenant.
const ANSWERS_MAX: usize = 1000;

const KEPT_FOR: u64 = 24 * 60 * 60 * 1000;

/// Maximum duration of a live node's claim. It is reached only if the node fails to release the claim.
const CLAIMED_FOR: u64 = 10 * 60 * 1000;

/// Maximum number of old responses evicted when a new one is stored, since the caller waits for this.
const REMOVED_AT_ONCE: usize = 8;

/// The number of rows read per page.
const PAGE_ROWS: usize = 100;

/// A stored response or claim. New fields must be appended and have a default.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    at: Timestamp,
    /// The response. In a claim, the response to use if the request is interrupted.
    given: Option<GivenAnswer>,
    /// In a claim, the node that is running the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    holder: Option<NodeId>,
}

impl Record {
    fn read(row: &ControlRow) -> Result<Self, UserError> {
        Ok(stored::decode("the record of an answer", &row.value)?)
    }
}

/// The times and row names of a tenant's responses, oldest first.
type Ages = VecDeque<(Timestamp, String)>;

/// The daemon's cache of responses, by idempotency key.
pub(crate) struct KeptAnswers {
    control: Arc<dyn ControlStore>,
    peers: Peers,
    clock: Arc<dyn Clock>,
    known: tokio::sync::Mutex<BTreeMap<Option<TenantId>, Ages>>,
}

impl KeptAnswers {
    pub(crate) fn new(control: Arc<dyn ControlStore>, peers: Peers, clock: Arc<dyn Clock>) -> Self {
        Self {
            control,
            peers,
            clock,
            known: tokio::sync::Mutex::default(),
        }
    }

    /// Loads the times of the responses whose row names have the tenant prefix `beginning`.
    async fn ages(&self, beginning: &str) -> Result<Ages, UserError> {
        let mut found = Vec::new();
        let mut after = beginning.to_owned();
        loop {
            let page = self
                .control
                .list(ControlSpace::Answers, after.clone(), PAGE_ROWS)
                .await?;
            for row in page.iter().take_while(|row| row.name.starts_with(beginning)) {
                let name = row.name.clone();
                let version = row.version;
                match Record::read(row) {
                    Ok(record) => found.push((record.at, name)),
                    // An unreadable record can never be replayed.
                    Err(_) => {
                        self.control.remove(ControlSpace::Answers, name, version).await?;
                    }
                }
            }
            match page.last().filter(|last| last.name.starts_with(beginning)) {
                Some(last) => after.clone_from(&last.name),
                None => break,
            }
        }
        found.sort_unstable();
        Ok(found.into())
    }

    /// Returns a row's version and record, or `(0, None)` if there is no such row.
    async fn read(&self, name: &str) -> Result<(u64, Option<Record>), UserError> {
        match self.control.get(ControlSpace::Answers, name.to_owned()).await? {
            Some(row) => Ok((row.version, Some(Record::read(&row)?))),
            None => Ok((0, None)),
        }
    }

    /// Writes a row if it is still at `version`, and returns whether it succeeded.
    async fn write(&self, name: &str, version: u64, record: &Record) -> Result<bool, UserError> {
        let value = rmp_serde::to_vec(record).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let name = name.to_owned();
        Ok(self
            .control
            .swap(ControlSpace::Answers, ControlRow { name, version, value })
            .await?)
    }

    /// Removes a row if its record satisfies `condition`.
    async fn remove_if(&self, name: &str, condition: impl FnOnce(Record) -> bool) -> Result<(), UserError> {
        let (version, record) = self.read(name).await?;
        if record.is_some_and(condition) {
            self.control
                .remove(ControlSpace::Answers, name.to_owned(), version)
                .await?;
        }
        Ok(())
    }

    /// Evicts some of a tenant's responses that have expired or exceed its capacity.
    async fn make_room(&self, ages: &mut Ages, now: Timestamp) -> Result<(), UserError> {
        for _ in 0..REMOVED_AT_ONCE {
            let is_needed = ages.len() > ANSWERS_MAX;
            let oldest = ages.front().filter(|(at, _)| is_needed || is_over(*at, now));
            let Some((at, name)) = oldest else { break };
            self.remove_if(name, |record| record.at <= *at).await?;
            ages.pop_front();
        }
        Ok(())
    }
}

impl GivenAnswers for KeptAnswers {
    fn claim(&self, key: RequestKey, interrupted: Option<GivenAnswer>) -> Answer<'_, KeyClaim> {
        Box::pin(async move {
            let name = name_of(&key);
            let at = self.clock.now();
            let claim = Record {
                at,
                given: interrupted,
                holder: self.peers.own_id(),
            };
            loop {
                let (version, record) = self.read(&name).await?;
                if let Some(record) = record.filter(|record| !is_over(record.at, at)) {
                    if let Some(holder) = record.holder
                        && at.0.saturating_sub(record.at.0) < CLAIMED_FOR
                        && self.peers.has(holder).await?
                    {
                        return Ok(KeyClaim::InFlight);
                    }
                    if let Some(given) = record.given {
                        return Ok(KeyClaim::Answered(given));
                    }
                }
                let is_needless = claim.holder.is_none() && claim.given.is_none();
                if is_needless || self.write(&name, version, &claim).await? {
                    return Ok(KeyClaim::Granted);
                }
            }
        })
    }

    fn keep(&self, key: RequestKey, given: GivenAnswer) -> Answer<'_, ()> {
        Box::pin(async move {
            let name = name_of(&key);
            let at = self.clock.now();
            let given = Some(given);
            let holder = None;
            let record = Record { at, given, holder };
            while !self.write(&name, self.read(&name).await?.0, &record).await? {}
            let mut known = self.known.lock().await;
            known.retain(|_, ages| ages.back().is_some_and(|(last, _)| !is_over(*last, at)));
            let beginning = beginning_of(key.tenant.as_ref());
            let ages = match known.entry(key.tenant) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(self.ages(&beginning).await?),
            };
            // An expired response may have had the same name.
            ages.retain(|(_, other)| *other != name);
            ages.push_back((at, name));
            self.make_room(ages, at).await
        })
    }

    fn forget(&self, key: RequestKey) -> Answer<'_, ()> {
        Box::pin(async move {
            let own_id = self.peers.own_id();
            self.remove_if(&name_of(&key), |record| record.holder == own_id)
                .await
        })
    }
}

/// Removes the expired responses of all tenants.
pub(crate) async fn forget_old(control: &dyn ControlStore, now: Timestamp) -> Result<(), UserError> {
    let mut after = String::new();
    loop {
        let listing = control.list(ControlSpace::Answers, after.clone(), PAGE_ROWS);
        let rows = listing.await?;
        let Some(last) = rows.last() else { return Ok(()) };
        after.clone_from(&last.name);
        for row in rows {
            if Record::read(&row).is_ok_and(|record| is_over(record.at, now)) {
                control
                    .remove(ControlSpace::Answers, row.name, row.version)
                    .await?;
            }
        }
    }
}

/// Returns the prefix of a tenant's row names. Tenant names contain no slash.
pub(super) fn beginning_of(tenant: Option<&TenantId>) -> String {
    format!("{}/", tenant.map_or("", TenantId::as_str))
}

/// Returns the row name for a key. The separator is a space, which keys cannot contain, so no caller can forge
/// another's row name. A slash would not do, because both caller names and keys may contain one.
fn name_of(key: &RequestKey) -> String {
    let beginning = beginning_of(key.tenant.as_ref());
    format!("{beginning}{} {}", key.caller, key.key)
}

const fn is_over(at: Timestamp, now: Timestamp) -> bool {
    now.0.saturating_sub(at.0) >= KEPT_FOR
}

#[cfg(test)]
mod tests;
