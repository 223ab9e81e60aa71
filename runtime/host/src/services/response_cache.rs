//! Stores the responses to requests with an idempotency key for one day.
//!
//! Each tenant has its own capacity, so a new response evicts only that tenant's oldest ones. To find those, the daemon
//! keeps the timestamps of a tenant's responses in memory until all have expired. If a tenant sends no more keys, garbage
//! collection removes its last responses.
//!
//! In a cluster, a node claims a key's row before it runs the request. A node enforces a tenant's capacity using only the
//! responses that it knows of, and removes a row only if the row has not been replaced since.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{NodeId, TenantId};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::idempotency::{IdempotencyStore, IdempotentResponse, KeyClaim, RequestKey};
use anthill_contracts::ports::services::PortFuture;
use anthill_contracts::{codes, stored};
use serde::{Deserialize, Serialize};

use super::peers::CurrentMembership;

/// Maximum number of stored responses per tenant.
const RESPONSES_MAX: usize = 1000;

const RETENTION_MS: u64 = 24 * 60 * 60 * 1000;

/// Maximum duration of a live node's claim. It is reached only if the node fails to release the claim.
const CLAIM_TIMEOUT_MS: u64 = 10 * 60 * 1000;

/// Maximum number of old responses evicted when a new one is stored, since the caller waits for this.
const EVICTIONS_MAX: usize = 8;

const PAGE_ROWS: usize = 100;

/// A stored response or claim. New fields must be appended and have a default.
#[derive(Debug, Serialize, Deserialize)]
struct StoredResponse {
    at: Timestamp,
    /// The response. While the request is still running, this is the response that a retry gets if the request is
    /// interrupted.
    given: Option<IdempotentResponse>,
    /// The node that is running the request, until its response is stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    holder: Option<NodeId>,
}

impl StoredResponse {
    fn parse_row(row: &ControlRow) -> Result<Self, UserError> {
        Ok(stored::decode("the record of an answer", &row.value)?)
    }
}

/// The times and row names of a tenant's responses, oldest first.
type ResponseTimes = VecDeque<(Timestamp, String)>;

/// The daemon's cache of responses, by idempotency key.
pub struct IdempotentResponses {
    control: Arc<dyn ControlStore>,
    peers: CurrentMembership,
    clock: Arc<dyn Clock>,
    by_tenant: tokio::sync::Mutex<BTreeMap<Option<TenantId>, ResponseTimes>>,
}

impl IdempotentResponses {
    pub fn new(control: Arc<dyn ControlStore>, peers: CurrentMembership, clock: Arc<dyn Clock>) -> Self {
        Self {
            control,
            peers,
            clock,
            by_tenant: tokio::sync::Mutex::default(),
        }
    }

    /// Loads the timestamps of one tenant's responses. `beginning` is that tenant's row name prefix.
    async fn load_times(&self, beginning: &str) -> Result<ResponseTimes, UserError> {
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
                match StoredResponse::parse_row(row) {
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
    async fn read(&self, name: &str) -> Result<(u64, Option<StoredResponse>), UserError> {
        match self.control.get(ControlSpace::Answers, name.to_owned()).await? {
            Some(row) => Ok((row.version, Some(StoredResponse::parse_row(&row)?))),
            None => Ok((0, None)),
        }
    }

    /// Writes a row if it is still at `version`, and returns whether it succeeded.
    async fn write(&self, name: &str, version: u64, record: &StoredResponse) -> Result<bool, UserError> {
        let value = rmp_serde::to_vec(record).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let name = name.to_owned();
        Ok(self
            .control
            .swap(ControlSpace::Answers, ControlRow { name, version, value })
            .await?)
    }

    /// Removes a row if its record satisfies `condition`.
    async fn remove_if(
        &self,
        name: &str,
        condition: impl FnOnce(StoredResponse) -> bool,
    ) -> Result<(), UserError> {
        let (version, record) = self.read(name).await?;
        if record.is_some_and(condition) {
            self.control
                .remove(ControlSpace::Answers, name.to_owned(), version)
                .await?;
        }
        Ok(())
    }

    /// Evicts some of a tenant's responses that have expired or exceed its capacity.
    async fn evict(&self, ages: &mut ResponseTimes, now: Timestamp) -> Result<(), UserError> {
        for _ in 0..EVICTIONS_MAX {
            let is_needed = ages.len() > RESPONSES_MAX;
            let oldest = ages.front().filter(|(at, _)| is_needed || is_expired(*at, now));
            let Some((at, name)) = oldest else { break };
            self.remove_if(name, |record| record.at <= *at).await?;
            ages.pop_front();
        }
        Ok(())
    }
}

impl IdempotencyStore for IdempotentResponses {
    fn claim(&self, key: RequestKey, interrupted: Option<IdempotentResponse>) -> PortFuture<'_, KeyClaim> {
        Box::pin(async move {
            let name = row_name(&key);
            let at = self.clock.now();
            let claim = StoredResponse {
                at,
                given: interrupted,
                holder: self.peers.local_id(),
            };
            loop {
                let (version, record) = self.read(&name).await?;
                if let Some(record) = record.filter(|record| !is_expired(record.at, at)) {
                    if let Some(holder) = record.holder
                        && at.0.saturating_sub(record.at.0) < CLAIM_TIMEOUT_MS
                        && self.peers.is_live_peer(holder).await?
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

    fn keep(&self, key: RequestKey, given: IdempotentResponse) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let name = row_name(&key);
            let at = self.clock.now();
            let given = Some(given);
            let holder = None;
            let record = StoredResponse { at, given, holder };
            while !self.write(&name, self.read(&name).await?.0, &record).await? {}
            let mut known = self.by_tenant.lock().await;
            known.retain(|_, ages| ages.back().is_some_and(|(last, _)| !is_expired(*last, at)));
            let beginning = tenant_prefix(key.tenant.as_ref());
            let ages = match known.entry(key.tenant) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(self.load_times(&beginning).await?),
            };
            // An expired response may have had the same name.
            ages.retain(|(_, other)| *other != name);
            ages.push_back((at, name));
            self.evict(ages, at).await
        })
    }

    fn forget(&self, key: RequestKey) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let own_id = self.peers.local_id();
            self.remove_if(&row_name(&key), |record| record.holder == own_id)
                .await
        })
    }
}

/// Removes the expired responses of all tenants.
pub async fn remove_expired(control: &dyn ControlStore, now: Timestamp) -> Result<(), UserError> {
    let mut after = String::new();
    loop {
        let listing = control.list(ControlSpace::Answers, after.clone(), PAGE_ROWS);
        let rows = listing.await?;
        let Some(last) = rows.last() else { return Ok(()) };
        after.clone_from(&last.name);
        for row in rows {
            if StoredResponse::parse_row(&row).is_ok_and(|record| is_expired(record.at, now)) {
                control
                    .remove(ControlSpace::Answers, row.name, row.version)
                    .await?;
            }
        }
    }
}

/// Returns the prefix of a tenant's row names. Tenant names contain no slash.
pub(super) fn tenant_prefix(tenant: Option<&TenantId>) -> String {
    format!("{}/", tenant.map_or("", TenantId::as_str))
}

/// Returns the row name for a key. The separator is a space, which keys cannot contain, so no caller can forge
/// another's row name. A slash would not do, because both caller names and keys may contain one.
fn row_name(key: &RequestKey) -> String {
    let beginning = tenant_prefix(key.tenant.as_ref());
    format!("{beginning}{} {}", key.caller, key.key)
}

const fn is_expired(at: Timestamp, now: Timestamp) -> bool {
    now.0.saturating_sub(at.0) >= RETENTION_MS
}

#[cfg(test)]
mod tests;
