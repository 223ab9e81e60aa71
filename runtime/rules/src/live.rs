//! The policy of a process: the operator's settings, which can be replaced at any time, and a cache of bundles' rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::call::PolicyDecision;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::policy::{CallFacts, Policy, PolicyRuling, Rules};

use crate::file::{Author, PolicyFile, PolicyFileError};
use crate::ruling::{self, RuleResult};

/// Maximum number of cached bundle files.
const CACHED_MAX: usize = 64;

/// The operator's part of the policy.
#[derive(Debug, Default)]
pub struct PolicySettings {
    pub file: PolicyFile,
    /// Whether the submitter of a job may approve its calls.
    pub self_approval: bool,
    /// Whether all tenants are in draft mode.
    pub draft: bool,
    pub draft_tenants: BTreeSet<TenantId>,
    /// Roles and tools that may use an open network in draft mode, as `BUNDLE/NAME`.
    pub draft_safe: BTreeSet<String>,
}

/// A [`Policy`] whose settings can be replaced. A replacement also applies to [`Rules`] that it returned earlier.
#[derive(Debug)]
pub struct LivePolicy {
    current: Arc<LivePolicyState>,
    compiled: Mutex<BTreeMap<Digest, Arc<PolicyFile>>>,
}

/// Returns whether a tenant is in draft mode for a reason other than the settings.
pub type DraftSwitch = Box<dyn Fn(&TenantId) -> bool + Send + Sync>;

/// Returns the time at which the data was last restored from a backup.
type RestoreTime = Box<dyn Fn() -> Option<Timestamp> + Send + Sync>;

struct LivePolicyState(
    RwLock<Arc<PolicySettings>>,
    RwLock<Option<DraftSwitch>>,
    RwLock<Option<RestoreTime>>,
);

impl std::fmt::Debug for LivePolicyState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Debug)]
struct BundleRules {
    current: Arc<LivePolicyState>,
    bundle: String,
    file: PolicyFile,
}

impl LivePolicyState {
    fn get(&self) -> Arc<PolicySettings> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl LivePolicy {
    /// Sets a callback that can put a tenant in draft mode regardless of the settings.
    pub fn set_draft_switch(&self, switch: DraftSwitch) {
        *self.current.1.write().unwrap_or_else(PoisonError::into_inner) = Some(switch);
    }

    /// Sets the callback that returns when the data was last restored from a backup.
    pub fn set_restore_time(&self, time: impl Fn() -> Option<Timestamp> + Send + Sync + 'static) {
        *self.current.2.write().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(time));
    }

    pub fn new(settings: PolicySettings) -> Self {
        Self {
            current: Arc::new(LivePolicyState(
                RwLock::new(Arc::new(settings)),
                RwLock::default(),
                RwLock::default(),
            )),
            compiled: Mutex::default(),
        }
    }

    pub fn settings(&self) -> Arc<PolicySettings> {
        self.current.get()
    }

    /// Replaces the settings for all later decisions.
    pub fn replace(&self, settings: PolicySettings) {
        *self.current.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(settings);
    }

    fn compile(&self, text: &str) -> Result<Arc<PolicyFile>, String> {
        let lock = || self.compiled.lock().unwrap_or_else(PoisonError::into_inner);
        let digest = Digest::of(text.as_bytes());
        if let Some(file) = lock().get(&digest) {
            return Ok(Arc::clone(file));
        }
        let parsed = PolicyFile::parse(text, Author::Bundle);
        let file = Arc::new(
            parsed.map_err(|errors| PolicyFileError::summary(PolicyFile::BUNDLE_FILE_NAME, &errors))?,
        );
        let mut compiled = lock();
        if compiled.len() >= CACHED_MAX {
            compiled.pop_first();
        }
        compiled.insert(digest, Arc::clone(&file));
        Ok(file)
    }
}

impl Policy for LivePolicy {
    fn rules(&self, bundle: &Bundle) -> Result<Arc<dyn Rules>, String> {
        let file = bundle.policy.as_deref().map(|text| self.compile(text));
        Ok(Arc::new(BundleRules {
            current: Arc::clone(&self.current),
            bundle: bundle.name.clone(),
            file: file.transpose()?.unwrap_or_default().for_bundle(bundle),
        }))
    }

    fn allows_self_approval(&self) -> bool {
        self.current.get().self_approval
    }
}

impl Rules for BundleRules {
    fn decide(&self, facts: &CallFacts<'_>) -> PolicyRuling {
        ruling::decide(&self.current.get().file, &self.file, facts, |_, _| {})
    }

    fn may_apply(&self, tool: &str) -> bool {
        let settings = self.current.get();
        let mut rules = settings.file.rules.iter().chain(self.file.rules.iter());
        rules.any(|rule| rule.covers(tool, &self.file.bundle_tools))
    }

    fn forbids(&self, facts: &CallFacts<'_>) -> bool {
        let mut is_denied = false;
        ruling::decide(&self.current.get().file, &self.file, facts, |rule, result| {
            is_denied |= rule.decision == PolicyDecision::Deny && *result == RuleResult::Match;
        });
        is_denied
    }

    fn is_draft(&self, tenant: &TenantId) -> bool {
        let settings = self.current.get();
        let switch = self.current.1.read().unwrap_or_else(PoisonError::into_inner);
        settings.draft
            || settings.draft_tenants.contains(tenant)
            || switch.as_ref().is_some_and(|is_on| is_on(tenant))
    }

    fn restored_at(&self) -> Option<Timestamp> {
        self.current
            .2
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .as_ref()?()
    }

    fn is_safe_in_draft(&self, name: &str) -> bool {
        let entry = format!("{}/{name}", self.bundle);
        self.current.get().draft_safe.contains(&entry)
    }
}

#[cfg(test)]
mod tests;
