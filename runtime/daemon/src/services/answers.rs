//! What was answered to requests with an idempotency key, on record for a day.
//!
//! Each tenant has room for some answers, and for a new one its own oldest one goes: no tenant costs another one its answers.
//! So it is known in memory when those of a tenant were given, from the first one on that a daemon keeps for it and until the
//! last one is over. Of a tenant that sends no further key the last ones go with the next collection.
//!
//! In a cluster, a node claims a key's row before it runs the request. Each node counts the answers that it knows against the
//! tenant's room, and removes a row only if it is still the one that it knows.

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

/// Most answers that are kept for one tenant.
const ANSWERS_MAX: usize = 1000;

/// How long an answer is kept, in milliseconds.
const KEPT_FOR: u64 = 24 * 60 * 60 * 1000;

/// How long the claim of a live node lasts, in milliseconds. It ends earlier unless the node fails to release it.
const CLAIMED_FOR: u64 = 10 * 60 * 1000;

/// Old answers that go at most when a new one is kept: its caller waits for it.
const REMOVED_AT_ONCE: usize = 8;

/// Answers that are read at once.
const PAGE_ROWS: usize = 100;

/// An answer on record. Fields are only ever added at the end, with a default.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    at: Timestamp,
    /// The answer; in a claim, the one that applies if the request is interrupted.
    given: Option<GivenAnswer>,
    /// The node that is running the request, in a claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    holder: Option<NodeId>,
}

impl Record {
    fn read(row: &ControlRow) -> Result<Self, UserError> {
        Ok(stored::decode("the record of an answer", &row.value)?)
    }
}

/// When the answers of a tenant were given, with their names, the oldest first.
type Ages = VecDeque<(Timestamp, String)>;

/// The answers of a daemon.
pub(crate) struct KeptAnswers {
    control: Arc<dyn ControlStore>,
    peers: Peers,
    clock: Arc<dyn Clock>,
    known: tokio::sync::Mutex<BTreeMap<Option<TenantId>, Ages>>,
}

impl KeptAnswers {
    /// Over the store of a daemon's small facts.
    pub(crate) fn new(control: Arc<dyn ControlStore>, peers: Peers, clock: Arc<dyn Clock>) -> Self {
        Self {
            control,
            peers,
            clock,
            known: tokio::sync::Mutex::default(),
        }
    }

    /// Reads how old the answers of a tenant are, whose names begin like this.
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
                    // It can be given to no request any more.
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

    /// Returns a record with the version of its row; 0 and nothing if there is none.
    async fn read(&self, name: &str) -> Result<(u64, Option<Record>), UserError> {
        match self.control.get(ControlSpace::Answers, name.to_owned()).await? {
            Some(row) => Ok((row.version, Some(Record::read(&row)?))),
            None => Ok((0, None)),
        }
    }

    /// Replaces a version of a row, and returns whether it was still the stored one.
    async fn write(&self, name: &str, version: u64, record: &Record) -> Result<bool, UserError> {
        let value = rmp_serde::to_vec(record).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let name = name.to_owned();
        Ok(self
            .control
            .swap(ControlSpace::Answers, ControlRow { name, version, value })
            .await?)
    }

    /// Removes a row if its record meets a condition.
    async fn remove_if(&self, name: &str, condition: impl FnOnce(Record) -> bool) -> Result<(), UserError> {
        let (version, record) = self.read(name).await?;
        if record.is_some_and(condition) {
            self.control
                .remove(ControlSpace::Answers, name.to_owned(), version)
                .await?;
        }
        Ok(())
    }

    /// Removes some of the answers of a tenant that are over, or for which there is no room.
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
            // One that is over may have had the same name.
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

/// Removes the answers that are over, of all tenants.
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

/// How the names of a tenant's answers begin. No tenant's name has a slash.
pub(super) fn beginning_of(tenant: Option<&TenantId>) -> String {
    format!("{}/", tenant.map_or("", TenantId::as_str))
}

/// Under which name an answer is on record. No key has a space, so no caller can make up the name of another one's answer; a
/// slash may stand in both.
fn name_of(key: &RequestKey) -> String {
    let beginning = beginning_of(key.tenant.as_ref());
    format!("{beginning}{} {}", key.caller, key.key)
}

const fn is_over(at: Timestamp, now: Timestamp) -> bool {
    now.0.saturating_sub(at.0) >= KEPT_FOR
}

#[cfg(test)]
mod tests;
