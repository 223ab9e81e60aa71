//! The cluster-wide policy: the rules and draft mode that all nodes load from the control store.
//!
//! A reload publishes the node's policy. Startup does so only if the cluster has none, because there is no way to know
//! whether a local file is newer than the cluster's policy. A policy may not fit in one row, so it is written in
//! chunks, and then a head row is switched to point to them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::control::ControlSpace::Settings;
use anthill_contracts::ports::control::{ControlRow, ControlStore};
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::{codes, stored};
use serde::{Deserialize, Serialize};
use tracing::info;

use super::{LivePolicy, PolicySource};
use crate::services::cluster::Cluster;
use crate::{entropy, notices};

/// The name of the head row, which points to the current policy.
const HEAD: &str = "policy";

/// The JSON value of the head row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PolicyHead {
    /// Unique to one publication.
    id: String,
    chunks: usize,
    /// The hash of the policy's JSON.
    digest: Digest,
    /// The name of the node that published it.
    node: String,
}

impl PolicyHead {
    fn chunk_name(&self, index: usize) -> String {
        format!("{HEAD}/{}/{index}", self.id)
    }
}

/// A node's local copy of the cluster's policy, which it keeps up to date.
pub struct SharedPolicy {
    control: Arc<dyn ControlStore>,
    live: Arc<LivePolicy>,
    node: String,
    state: Mutex<SharedPolicyState>,
    /// Held for a whole sync: from before the head row is read until the policy that it points to is applied.
    syncing: tokio::sync::Mutex<()>,
}

struct SharedPolicyState {
    /// The policy of this node's configuration.
    configured: PolicySource,
    /// The policy in effect.
    applied: PolicySource,
    head: Option<PolicyHead>,
}

impl SharedPolicy {
    /// Loads the cluster's policy into `live`. If the cluster has none and `own` is not the default, publishes `own` first.
    pub async fn open(
        control: Arc<dyn ControlStore>,
        live: Arc<LivePolicy>,
        node: String,
        own: PolicySource,
    ) -> Result<Arc<Self>, UserError> {
        let state = SharedPolicyState {
            configured: own.clone(),
            applied: own.clone(),
            head: None,
        };
        let policy = Self {
            control,
            live,
            node,
            state: Mutex::new(state),
            syncing: tokio::sync::Mutex::default(),
        };
        if own != PolicySource::default() && policy.head().await?.is_none() {
            policy.replace(None, &own).await?;
        }
        policy.sync().await?;
        if let Some(warning) = policy.warning() {
            notices::notice(&warning);
        }
        Ok(Arc::new(policy))
    }

    /// Applies every policy that is published, for as long as the node is a member of `cluster`.
    pub fn follow(self: &Arc<Self>, cluster: &Cluster) {
        let policy = Arc::clone(self);
        cluster.on_change(&[Settings], move || {
            let policy = Arc::clone(&policy);
            Box::pin(async move { policy.sync().await })
        });
    }

    /// Publishes this node's policy to the cluster, and returns the configuration keys that changed.
    pub async fn publish(&self, own: PolicySource) -> Result<Vec<String>, UserError> {
        self.state().configured = own.clone();
        loop {
            let head = self.head().await?;
            self.sync().await?;
            let changed = self.state().applied.differing_keys(&own);
            // Store even an empty policy, so that a node that starts later cannot publish a stale one.
            if (changed.is_empty() && head.is_some()) || self.replace(head, &own).await? {
                self.sync().await?;
                return Ok(changed);
            }
        }
    }

    /// Returns a warning, with a remedy, if this node's configuration differs from the policy in effect.
    pub fn warning(&self) -> Option<String> {
        let state = self.state();
        let keys = state.configured.differing_keys(&state.applied);
        let head = state.head.as_ref().filter(|_| !keys.is_empty())?;
        Some(format!(
            "the cluster's policy, published by node `{}`, applies instead of the `{}` that node `{}` is configured \
             with: to apply this node's to the whole cluster, run `anthill reload` on it; otherwise update its files \
             before its next reload",
            head.node,
            keys.join("`, `"),
            self.node
        ))
    }

    async fn sync(&self) -> Result<(), UserError> {
        let _alone = self.syncing.lock().await;
        let mut unreadable = None;
        while let Some((_, head)) = self.head().await? {
            if self.state().head.as_ref() == Some(&head) {
                break;
            }
            if unreadable.as_ref() == Some(&head) {
                return Err(missing_chunk_error().into());
            }
            let mut json = Vec::new();
            for index in 0..head.chunks {
                let chunk = self.control.get(Settings, head.chunk_name(index)).await?;
                json.extend(chunk.into_iter().flat_map(|chunk| chunk.value));
            }
            if Digest::of(&json) == head.digest {
                return self
                    .apply(head, stored::decode_json("the cluster's policy", &json)?)
                    .await;
            }
            // A newer policy may have replaced the chunks in the meantime, so read the head again.
            unreadable = Some(head);
        }
        Ok(())
    }

    async fn apply(&self, head: PolicyHead, source: PolicySource) -> Result<(), UserError> {
        let compiled = source.clone();
        let compiling = tokio::task::spawn_blocking(move || compiled.compile("the cluster's policy"));
        let settings = compiling
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))?;
        self.live.replace(settings?);
        info!(published_by = head.node, "applied the cluster's policy");
        let mut state = self.state();
        state.applied = source;
        state.head = Some(head);
        Ok(())
    }

    /// Returns the head and the version of its row.
    async fn head(&self) -> Result<Option<(u64, PolicyHead)>, StoreError> {
        let row = self.control.get(Settings, HEAD.to_owned()).await?;
        let head = |row: ControlRow| {
            Ok((
                row.version,
                stored::decode_json("the cluster's policy", &row.value)?,
            ))
        };
        row.map(head).transpose()
    }

    /// Stores a policy if the head is still `old`, and returns whether it succeeded.
    async fn replace(
        &self,
        old: Option<(u64, PolicyHead)>,
        source: &PolicySource,
    ) -> Result<bool, UserError> {
        let json = encode(source)?;
        let chunks = json.chunks(ControlRow::VALUE_BYTES_MAX);
        let head = PolicyHead {
            id: format!("{:032x}", entropy::random()),
            chunks: chunks.len(),
            digest: Digest::of(&json),
            node: self.node.clone(),
        };
        for (index, chunk) in chunks.enumerate() {
            let name = head.chunk_name(index);
            let value = chunk.to_vec();
            self.control
                .swap(
                    Settings,
                    ControlRow {
                        name,
                        version: 0,
                        value,
                    },
                )
                .await?;
        }
        let (version, old) = old.unzip();
        let row = ControlRow {
            name: HEAD.to_owned(),
            version: version.unwrap_or_default(),
            value: encode(&head)?,
        };
        let is_stored = self.control.swap(Settings, row).await?;
        if let Some(unused) = if is_stored { old } else { Some(head) } {
            for index in 0..unused.chunks {
                self.control.remove(Settings, unused.chunk_name(index), 1).await?;
            }
        }
        Ok(is_stored)
    }

    fn state(&self) -> MutexGuard<'_, SharedPolicyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, UserError> {
    serde_json::to_vec(value).map_err(|error| UserError::new(&codes::DEFECT, error))
}

fn missing_chunk_error() -> StoreError {
    let detail = format!(
        "a part of the cluster's policy is missing: run `DELETE FROM anthill.control WHERE space = 'settings' AND \
         name = '{HEAD}'`, and start a node that has the policy"
    );
    StoreError::Corrupt { detail }
}

#[cfg(test)]
mod tests;
