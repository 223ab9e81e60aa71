//! The sealed (hash-protected) state of the audit log's hash chains: both ends of each chain, and a root that
//! counts all entries.
//!
//! A state that does not match its seal is treated as missing. A missing chain is detected because the root's
//! count then differs from the chains' total.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::AuditLogReport;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{ChainVerifier, StoredAuditEntry, describe_owner};
use crate::journal::GENESIS;

/// The name of the root, which is not a valid tenant name.
pub const ROOT: &str = "*";

/// Maximum number of violations that the root records.
const FINDINGS_MAX: usize = 20;

/// The stored state of a chain or of the root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedState {
    /// A tenant name, the empty string for entries without a tenant, or [`ROOT`].
    pub name: String,
    /// The state, as JSON.
    pub state: String,
    /// A hash over `name` and `state`.
    pub seal: Vec<u8>,
}

/// The state of the root and of some or all hash chains. It also tracks the changes that a writer must store.
#[derive(Debug, Default)]
pub struct AuditChains {
    root: RootState,
    chains: BTreeMap<String, ChainState>,
    /// The root as it is stored; `None` if it is missing or damaged.
    stored_root: Option<RootState>,
    changed: BTreeSet<String>,
}

/// The two ends of one hash chain.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct ChainState {
    /// The chain hash of the last entry that retention removed. The oldest stored entry continues from it.
    anchor: Digest,
    /// The chain hash of the newest entry.
    head: Digest,
    /// Number of entries ever appended.
    length: u64,
}

/// The state of the log as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RootState {
    /// Sequence number of the newest entry. Numbers are not reused after a removal.
    number: i64,
    /// Sum of the lengths of all chains.
    length: u64,
    /// Violations that are recorded here because a later write has removed the evidence for them.
    findings: Vec<TamperFinding>,
}

/// An integrity violation that is reported until all entries that it may affect have expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TamperFinding {
    flaw: String,
    /// Time of the first entry appended after the violation was found. The affected rows' own times cannot be used, because
    /// they may have been tampered with.
    until: Option<Timestamp>,
}

impl AuditChains {
    /// Loads the stored states. An append needs only the root and its own chain, unless the root is lost. All other
    /// operations need every chain.
    pub fn open(rows: &[SealedState]) -> Self {
        let (roots, chains): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.name == ROOT);
        let chains = chains
            .into_iter()
            .filter_map(|row| Some((row.name.clone(), row.unseal()?)));
        let stored_root: Option<RootState> = roots.first().and_then(|row| row.unseal());
        let mut ends = Self {
            root: stored_root.clone().unwrap_or_default(),
            chains: chains.collect(),
            stored_root,
            changed: BTreeSet::new(),
        };
        if ends.is_root_lost() {
            ends.root.length = ends.length();
            ends.record_finding("the root of the hash chains was changed or removed".to_owned());
        }
        ends
    }

    /// Whether the stored root is missing or corrupt. If so, a new root replaces it and records the loss as a violation.
    pub const fn is_root_lost(&self) -> bool {
        self.stored_root.is_none()
    }

    /// Returns the changed states, which the caller must store.
    pub fn changes(&self) -> Vec<SealedState> {
        let chains = self
            .changed
            .iter()
            .map(|name| SealedState::new(name, &self.chains[name]));
        let is_root_changed = self.stored_root.as_ref() != Some(&self.root);
        let root = is_root_changed.then(|| SealedState::new(ROOT, &self.root));
        chains.chain(root).collect()
    }

    /// Assigns an entry its sequence number and adds it to its hash chain. `highest` is the highest stored sequence number.
    pub fn append(&mut self, entry: &mut StoredAuditEntry, highest: i64) {
        entry.number = highest.max(self.root.number).saturating_add(1);
        self.link(entry);
        for finding in &mut self.root.findings {
            finding.until.get_or_insert(Timestamp(entry.at.cast_unsigned()));
        }
    }

    /// Adds an entry that already has a sequence number to its hash chain.
    pub(crate) fn link(&mut self, entry: &mut StoredAuditEntry) {
        let name = entry.chain().to_owned();
        self.changed.insert(name.clone());
        let chain = self.chains.entry(name).or_insert(ChainState {
            anchor: GENESIS,
            head: GENESIS,
            length: 0,
        });
        chain.head = entry.link_after(chain.head);
        chain.length += 1;
        (self.root.number, self.root.length) = (entry.number, self.root.length + 1);
        entry.link = chain.head.as_bytes().to_vec();
    }

    /// Starts a verification at the oldest stored entry of each chain.
    pub fn start_verification(&self) -> ChainVerifier {
        let anchors = self
            .chains
            .iter()
            .map(|(name, chain)| (name.clone(), chain.anchor));
        ChainVerifier {
            anchors: anchors.collect(),
            ..ChainVerifier::default()
        }
    }

    /// Whether the chains still start where `walk` started, which means that no entry was removed since.
    pub fn has_same_anchors(&self, walk: &ChainVerifier) -> bool {
        let anchor = |name| self.chains.get(name).map(|chain| &chain.anchor);
        walk.anchors
            .iter()
            .all(|(name, start)| anchor(name) == Some(start))
    }

    /// Completes a verification of all entries by comparing the last link of each chain with its sealed head.
    pub fn report(&self, walk: ChainVerifier) -> AuditLogReport {
        let mut report = walk.report;
        for (name, chain) in &self.chains {
            if *walk.last_links.get(name).unwrap_or(&chain.anchor) != chain.head {
                report.flaws.push(describe_missing_end(name));
            }
        }
        report.flaws.extend(self.describe_missing_chains());
        let findings = self.root.findings.iter();
        report.flaws.extend(findings.map(|finding| finding.flaw.clone()));
        let chains = self.chains.iter();
        let heads = chains.flat_map(|(name, chain)| [name.as_bytes(), chain.head.as_bytes()]);
        report.head = (!self.chains.is_empty()).then(|| Digest::of_parts(heads));
        report
    }

    /// Moves the start of each chain past the entries that `walk` visited, which are being removed. Records any violations
    /// among those entries in the root.
    pub fn advance_anchors(&mut self, walk: ChainVerifier) {
        for (name, anchor) in walk.last_links {
            if let Some(chain) = self.chains.get_mut(&name) {
                chain.anchor = anchor;
                self.changed.insert(name);
            }
        }
        for error in walk.report.flaws {
            self.record_finding(error);
        }
    }

    /// Removes the recorded violations older than `before`. `occupied` names the chains that have stored entries.
    pub fn expire(&mut self, before: Timestamp, occupied: &BTreeSet<String>) {
        let findings = &mut self.root.findings;
        findings.retain(|finding| finding.until.is_none_or(|until| until >= before));
        // Retention cannot expire a missing chain or chain end, which has no row. Turn it into a finding,
        // which does expire.
        let mut errors = Vec::from_iter(self.describe_missing_chains());
        self.root.length = self.length();
        for (name, chain) in &mut self.chains {
            if chain.anchor != chain.head && !occupied.contains(name) {
                errors.push(describe_missing_end(name));
                chain.anchor = chain.head;
                self.changed.insert(name.clone());
            }
        }
        for error in errors {
            self.record_finding(error);
        }
    }

    /// Records a violation in the root. If the root already has `FINDINGS_MAX`, replaces the newest one, which would have
    /// expired no later than this one.
    fn record_finding(&mut self, flaw: String) {
        self.root.findings.truncate(FINDINGS_MAX - 1);
        self.root.findings.push(TamperFinding { flaw, until: None });
    }

    /// Returns the number of entries ever appended to the chains.
    fn length(&self) -> u64 {
        self.chains.values().map(|chain| chain.length).sum()
    }

    /// Describes the difference between the root's count of entries and that of the chains, if there is one.
    fn describe_missing_chains(&self) -> Option<String> {
        let written = self.root.length;
        let chained = self.length();
        (written != chained).then(|| {
            format!("a chain was changed or removed: {written} entries were written, but the chains account for {chained}")
        })
    }
}

impl SealedState {
    fn new(name: &str, state: &impl Serialize) -> Self {
        // Both kinds of state are plain structs, whose encoding cannot fail.
        let state = serde_json::to_string(state).unwrap_or_default();
        Self {
            name: name.to_owned(),
            seal: seal(name, &state).as_bytes().to_vec(),
            state,
        }
    }

    fn unseal<T: DeserializeOwned>(&self) -> Option<T> {
        let is_intact = self.seal == seal(&self.name, &self.state).as_bytes();
        serde_json::from_str(&self.state).ok().filter(|_| is_intact)
    }
}

fn seal(name: &str, state: &str) -> Digest {
    Digest::of_parts(["audit seal", name, state].map(str::as_bytes))
}

/// Describes a chain whose stored entries do not end at its head.
fn describe_missing_end(name: &str) -> String {
    format!(
        "the newest entries {} were removed or replaced",
        describe_owner(name)
    )
}
