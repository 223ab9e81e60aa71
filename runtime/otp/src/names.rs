//! A per-node registry of actor names.
//!
//! ractor's registry and groups are process-wide statics, so two nodes in one process, as in every simulation, would
//! collide. ractor also frees a name before its actor is gone. Here a name is owned by a [`NameLease`]. Store the lease
//! in the actor's state, which is dropped only once the actor is really gone, however it stopped.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

/// The actor names of one node. Clones share the registry.
#[derive(Clone, Default)]
pub struct NameRegistry {
    inner: Arc<NameRegistryInner>,
}

/// The name belongs to another actor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the name {name} is taken")]
pub struct NameTaken {
    pub name: String,
}

impl NameRegistry {
    /// Registers `handle` under `name`. Fails if the name is taken.
    pub fn register<H>(&self, name: impl Into<String>, handle: H) -> Result<NameLease, NameTaken>
    where
        H: Clone + Send + Sync + 'static,
    {
        let name = name.into();
        let mut entries = self.inner.entries();
        if entries.contains_key(&name) {
            return Err(NameTaken { name });
        }
        entries.insert(name.clone(), Box::new(handle));
        drop(entries);
        Ok(NameLease {
            name,
            registry: Arc::clone(&self.inner),
        })
    }

    /// Waits until `name` is free, and registers `handle` under it. There is no timeout, except for the child's
    /// `start_within` if this is called from a start function.
    pub async fn claim<H>(&self, name: &str, handle: H) -> NameLease
    where
        H: Clone + Send + Sync + 'static,
    {
        loop {
            self.wait_free(name).await;
            if let Ok(lease) = self.register(name, handle.clone()) {
                return lease;
            }
        }
    }

    /// Waits until no actor holds the name.
    pub async fn wait_free(&self, name: &str) {
        loop {
            let freed = self.inner.freed.notified();
            tokio::pin!(freed);
            // Subscribe before checking, so that a release in between is not missed.
            freed.as_mut().enable();
            if !self.inner.entries().contains_key(name) {
                return;
            }
            freed.await;
        }
    }

    /// Returns the handle registered under `name`, if it has type `H`.
    pub fn find<H: Clone + 'static>(&self, name: &str) -> Option<H> {
        self.inner.entries().get(name)?.downcast_ref::<H>().cloned()
    }

    /// Returns all names, sorted.
    pub fn list(&self) -> Vec<String> {
        self.inner.entries().keys().cloned().collect()
    }
}

impl std::fmt::Debug for NameRegistry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.list()).finish()
    }
}

/// Holds a name until it is dropped.
pub struct NameLease {
    name: String,
    registry: Arc<NameRegistryInner>,
}

impl NameLease {
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Releases the name. Equivalent to dropping the lease.
    pub fn release(self) {}
}

impl Drop for NameLease {
    fn drop(&mut self) {
        let handle = self.registry.entries().remove(&self.name);
        // Drop the handle outside the lock, because that may run arbitrary code.
        drop(handle);
        self.registry.freed.notify_waiters();
    }
}

impl std::fmt::Debug for NameLease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("NameLease").field(&self.name).finish()
    }
}

#[derive(Default)]
struct NameRegistryInner {
    entries: Mutex<BTreeMap<String, Box<dyn Any + Send + Sync>>>,
    freed: Notify,
}

impl NameRegistryInner {
    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, Box<dyn Any + Send + Sync>>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
