//! A node's fact store: the replica, one writer per tenant, and the search indexes.
//!
//! Local writes and remote facts both pass through it, so that admission, indexing, near-duplicate detection and
//! counting are the same for both.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{
    BundleClass, FactOrigin, Polarity, Receipt, Signal, SignalBody, Trigger, Visibility,
};

use crate::base::{SHIPPED_RUNS_MAX, ShippedMeasurement};
use crate::beliefs::posterior::Posterior;
use crate::beliefs::view::{BeliefCache, EvidenceReader, ReadContext};
use crate::facts::exchange::MergeReport;
use crate::facts::fact::{
    Alias, ExtensionFact, Fact, ScopeId, Stamp, Tombstone, TombstoneReason, TombstoneTarget,
};
use crate::facts::lineage::{self, Revocation};
use crate::facts::replica::notes;
use crate::facts::replica::{Delta, EntryKey, Replica, VersionSpan, VersionVector};
use crate::facts::visibility::Audience;
use crate::facts::writer::FactWriter;
use crate::facts::{codec, dedup, fixed};
use crate::params::Params;
use search::SearchIndexes;
pub(super) use search::indexed_signal;

mod search;

/// A signal that ships with this version of anthill. It is judged by its evidence like any other signal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuiltinSignal {
    /// The kind of task that it applies to.
    pub scope: ScopePath,
    /// Whether it is advice or a warning.
    pub polarity: Polarity,
    /// The lesson text or action.
    pub body: SignalBody,
    /// The condition that selects tasks within the scope.
    pub trigger: Trigger,
    /// A human-readable description of its source.
    pub source: String,
    /// The shipped evidence for it, by kind of task.
    pub measured: Vec<ShippedMeasurement>,
}

/// The inputs for opening a knowledge base.
#[derive(Debug, Clone, Default)]
pub struct KnowledgeInit {
    /// The stored facts, in any order.
    pub facts: Vec<Fact>,
    /// This node's numeric ID, which is part of each of its origins. It must differ from the ID of every other node.
    pub node: u64,
    /// The incarnation number with which an origin starts if it has not written yet.
    pub inc: u32,
    /// The stored version vector. Without it, a sequence number could be reused.
    pub versions: VersionVector,
    pub builtins: Vec<BuiltinSignal>,
    pub params: Params,
    /// Groups that this node's tenants have joined.
    pub groups: BTreeSet<u32>,
    /// The current Unix time, in milliseconds.
    pub now: u64,
}

/// The result of a revocation.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct RevocationResult {
    /// The signals that the revocation names directly, sorted by ID.
    pub named: Vec<SignalId>,
    /// The named signals and all their descendants, sorted by ID.
    pub signals: Vec<SignalId>,
    /// The facts to persist and replicate.
    pub facts: Vec<Fact>,
}

/// A node's replica, with its writers and search indexes.
pub(super) struct FactStore {
    pub(super) params: Params,
    pub(super) groups: BTreeSet<u32>,
    pub(super) node: u64,
    pub(super) inc: u32,
    pub(super) replica: Replica,
    writers: BTreeMap<u128, FactWriter>,
    /// Writers use only sequence numbers above this one.
    seq_floor: u64,
    search: SearchIndexes,
    /// A lower bound on the number of lessons that still fit, by tenant and scope tree.
    pub(super) free_lesson_slots: BTreeMap<(u128, ScopeId), usize>,
    pub(super) builtin: BTreeSet<SignalId>,
    /// Digest of the built-in signals and their measurements.
    pub(super) builtin_digest: Digest,
    /// The shipped evidence for the built-in signals.
    pub(super) shipped: BTreeMap<SignalId, Vec<ShippedMeasurement>>,
}

impl FactStore {
    /// Builds the store from the stored facts.
    pub(super) fn open(init: KnowledgeInit) -> Self {
        let KnowledgeInit {
            facts,
            node,
            inc,
            versions,
            builtins,
            params,
            groups,
            now,
        } = init;
        let mut held = Self {
            search: SearchIndexes::default(),
            free_lesson_slots: BTreeMap::new(),
            builtin_digest: Digest::of(&[]),
            replica: Replica::new(&params),
            params,
            groups,
            node,
            inc,
            writers: BTreeMap::new(),
            seq_floor: 0,
            builtin: BTreeSet::new(),
            shipped: BTreeMap::new(),
        };
        for builtin in builtins {
            held.add_builtin(builtin, now);
        }
        held.builtin_digest = held.digest_builtins();
        held.restore(facts, &versions, now);
        held
    }

    fn digest_builtins(&self) -> Digest {
        let mut parts: Vec<Vec<u8>> = vec![b"known v1".to_vec()];
        parts.extend(
            self.builtin
                .iter()
                .map(|id| [id.as_bytes().as_slice(), &[0]].concat()),
        );
        for (signal, measured) in &self.shipped {
            for one in measured {
                let runs = one.runs.to_le_bytes();
                let gain = one.gain_milli.to_le_bytes();
                parts.push([signal.as_bytes(), one.scope.as_str().as_bytes(), &runs, &gain].concat());
            }
        }
        Digest::of_parts(parts.iter().map(Vec::as_slice))
    }

    /// Returns a copy for reports. Signals and indexes are shared, not copied.
    pub(super) fn copy_for_reports(&self, scope: Option<&ScopePath>) -> Self {
        Self {
            params: self.params.clone(),
            groups: self.groups.clone(),
            replica: self.replica.copy_for_reports(),
            writers: self.writers.clone(),
            search: self.search.copy_for_reports(scope),
            free_lesson_slots: BTreeMap::new(),
            builtin: self.builtin.clone(),
            shipped: self.shipped.clone(),
            ..*self
        }
    }

    /// Returns the number of changes so far, including new embeddings, and the number of those that were removals or
    /// revocations.
    pub(super) const fn change_counts(&self) -> (u64, u64) {
        let (changes, removals) = self.replica.change_counts();
        (changes + self.search.embedding_count, removals)
    }

    /// Returns the audience that consists of these tenants on this node.
    pub(super) const fn audience<'a>(&'a self, tenants: &'a BTreeSet<u128>) -> Audience<'a> {
        Audience {
            node: self.node,
            tenants,
            groups: &self.groups,
        }
    }

    /// Computes a tenant's beliefs at time `now`.
    pub(super) fn compute_beliefs(&self, tenant: u128, now: u64) -> BeliefCache {
        BeliefCache::compute(&self.replica, self.origin(tenant), now, &self.params)
    }

    /// Returns an evidence reader for the default bundle class.
    pub(super) fn reader<'a>(&'a self, view: &'a BeliefCache, now: u64) -> EvidenceReader<'a> {
        ReadContext {
            view,
            bundle: BundleClass::default(),
            now,
            params: &self.params,
        }
        .reader(&self.replica)
    }

    /// Returns the task text that may be linked to `lesson`. The text is empty if the task is private but another run has
    /// shared the lesson, because a linked text would be replicated with the lesson.
    pub(super) fn linkable_task<'a>(&self, run: &'a Receipt, lesson: SignalId, share: Visibility) -> &'a str {
        let may_link =
            share != Visibility::Private || self.replica.claims(lesson).all(|claim| claim.share == share);
        run.task_text().filter(|_| may_link).unwrap_or_default()
    }

    /// Writes a note for a tenant.
    pub(super) fn write_note(&mut self, tenant: u128, note: ExtensionFact, now: u64) -> Option<Fact> {
        let (writer, replica) = self.writer_for(tenant);
        writer.write_extension(replica, note, now)
    }

    /// Returns whether a quarter of the lifetime of a fact written at `at` has passed.
    pub(super) const fn needs_renewal(&self, at: u64, now: u64) -> bool {
        fixed::is_expired(
            now.saturating_sub(at).saturating_mul(4),
            self.params.slow_half_life_ms,
        )
    }

    /// Returns whether a signal exists, and is neither revoked nor superseded for a tenant.
    pub(super) fn is_in_use(&self, id: SignalId, tenant: u128) -> bool {
        self.replica.signal(id).is_some() && !self.is_withdrawn(id, tenant)
    }

    /// Returns whether a signal is revoked, or superseded for a tenant.
    fn is_withdrawn(&self, id: SignalId, tenant: u128) -> bool {
        self.replica.is_signal_revoked(id) || notes::successor(&self.replica, id, tenant).is_some()
    }

    /// Returns the ID of a signal. The legacy ID of knowledge format 3 is used if exactly this text is stored
    /// under it, or if that ID was erased and nothing is stored under the current ID.
    pub(super) fn resolve_id(&self, scope: &ScopePath, polarity: Polarity, body: &SignalBody) -> SignalId {
        let exact = dedup::signal_id(scope, polarity, body);
        let legacy = dedup::legacy_id(scope, polarity, body);
        let is_legacy = match self.replica.signal(legacy) {
            Some(stored) => dedup::signal_id(scope, polarity, &stored.body) == exact,
            None => self.replica.is_signal_revoked(legacy) && self.replica.signal(exact).is_none(),
        };
        if is_legacy { legacy } else { exact }
    }

    /// Returns the facts that may be shared with a caller who acts for `tenant`.
    pub(super) fn facts_shared_with(&self, tenant: u128) -> Vec<Fact> {
        let tenants = BTreeSet::from([tenant]);
        let groups = BTreeSet::new();
        let reader = Audience {
            node: 0,
            tenants: &tenants,
            groups: &groups,
        };
        let own: BTreeSet<u128> = self.tenant_numbers().collect();
        let mut facts = self.facts();
        facts.retain(|fact| reader.may_be_sent(&self.replica, fact, &own));
        facts
    }

    /// Removes every fact that a tenant of this node may not read. The tenant's own facts and those shared with it
    /// remain.
    pub(super) fn restrict_to_tenant(&mut self, tenant: u128) {
        let tenants = BTreeSet::from([tenant]);
        let groups = self.groups.clone();
        let reader = Audience {
            node: self.node,
            tenants: &tenants,
            groups: &groups,
        };
        let replica = &mut self.replica;
        if replica.origins().all(|origin| reader.serves(origin)) {
            return;
        }
        // A tenant keeps its own evidence even if the signal was first claimed by another tenant that is
        // invisible to it.
        let may_read = |replica: &Replica, entry: EntryKey| {
            reader.serves(entry.origin())
                || replica
                    .fact(entry)
                    .is_some_and(|fact| reader.may_read(replica, &fact))
        };
        retain_entries(replica, may_read);
        let claims = replica.signals().flat_map(|signal| replica.claims(signal.id));
        let mut authors: Vec<FactOrigin> = claims.map(|claim| claim.author).collect();
        authors.sort_unstable();
        authors.dedup();
        authors.retain(|author| *author != FactOrigin::BUILTIN);
        // A fact about an unreadable signal would reveal that the signal exists.
        retain_entries(replica, |replica, entry| match entry {
            EntryKey::Alias(alias, _) => replica
                .signal(alias.stands)
                .and(replica.signal(alias.follows))
                .is_some(),
            EntryKey::Tomb(_, origin) if reader.serves(origin) => true,
            EntryKey::Tomb(TombstoneTarget::Signal(signal), _) => replica.signal(signal).is_some(),
            EntryKey::Tomb(TombstoneTarget::Origin(origin), _) => authors.contains(&origin),
            EntryKey::Tomb(TombstoneTarget::Tenant(tenant), _) => {
                authors.iter().any(|author| author.tenant == tenant)
            }
            _ => true,
        });
        self.reindex_stale();
    }

    /// Merges remote facts, from gossip or from an import.
    pub(super) fn receive(&mut self, mut delta: Delta, now: u64) -> MergeReport {
        let mut received = MergeReport::default();
        let all = delta.facts.len();
        delta.facts.retain(|fact| self.is_acceptable(fact));
        received.rejected = all - delta.facts.len();
        for fact in &delta.facts {
            if fact.origin().node == self.node {
                self.bump_incarnation(fact.origin().tenant, fact.stamp());
            }
            if let Fact::Other { origin, other, .. } = fact {
                self.hide_from_snapshots(other, *origin);
            }
        }
        self.replica
            .merge_delta(delta, now, |fact, merged| received.record(fact, merged));
        let tombs = received.new_facts.iter().filter_map(|fact| match fact {
            Fact::Tomb { tomb, .. } => Some(tomb),
            _ => None,
        });
        self.reindex_tombstoned(tombs);
        let mut noted = BTreeSet::new();
        for fact in &received.new_facts {
            let Fact::Signal { signal, .. } = fact else {
                noted.extend(indexed_signal(fact));
                continue;
            };
            let tenant = signal.author.tenant;
            self.free_lesson_slots
                .entry((tenant, ScopeId::for_tree(&signal.scope)))
                .and_modify(|room| *room = room.saturating_sub(1));
            match self.admit(signal.id) {
                Some(near) => received.written.extend(self.write_aliases(near, tenant)),
                None => received.invalid_signals += 1,
            }
        }
        for id in noted {
            self.reindex(id);
        }
        received
    }

    /// Writes aliases for the near-duplicate pairs in which this node authored one of the signals. Each pair is thus
    /// written by its authors' nodes, not by the whole fleet.
    fn write_aliases(&mut self, near: Vec<Alias>, tenant: u128) -> Vec<Fact> {
        let is_own = |signal: SignalId| {
            let signal = self.replica.signal(signal);
            signal.is_some_and(|signal| signal.author == self.origin(tenant))
        };
        let own: Vec<Alias> = near
            .into_iter()
            .filter(|alias| is_own(alias.stands) || is_own(alias.follows))
            .collect();
        let mut facts = Vec::new();
        for alias in own {
            let (writer, replica) = self.writer_for(tenant);
            facts.extend(writer.write_alias(replica, alias));
        }
        facts
    }

    /// Returns the numeric IDs of the tenants for which this node has written facts, in ascending order.
    pub(super) fn tenant_numbers(&self) -> impl Iterator<Item = u128> {
        self.writers.keys().copied()
    }

    /// Returns this node's origin for a tenant.
    pub(super) const fn origin(&self, tenant: u128) -> FactOrigin {
        FactOrigin {
            tenant,
            node: self.node,
        }
    }

    /// Returns the version vector, which must be persisted with the facts.
    pub(super) fn versions(&self) -> VersionVector {
        let mut versions = self.replica.versions().clone();
        versions.retain(|stream, _| stream.origin != FactOrigin::BUILTIN);
        versions
    }

    /// Returns the facts to persist or export, which are all except the built-in ones. Each origin's facts are in write
    /// order.
    pub(super) fn facts(&self) -> Vec<Fact> {
        let mut facts: Vec<Fact> = self.replica.facts().collect();
        facts.retain(|fact| fact.origin() != FactOrigin::BUILTIN);
        facts.sort_by_key(|fact| (fact.origin(), fact.stamp()));
        facts
    }

    /// Whether a remote fact is admissible at all.
    fn is_acceptable(&self, fact: &Fact) -> bool {
        let origin = fact.origin();
        if origin == FactOrigin::BUILTIN {
            return false;
        }
        if let Fact::Signal { signal, .. } = fact {
            let is_private = signal.share == Visibility::Private && origin.node != self.node;
            if is_private {
                return false;
            }
        }
        codec::check(fact).is_ok()
    }

    /// Loads the stored facts. Unlike in `receive`, finding this node's own facts does not start a new
    /// incarnation.
    fn restore(&mut self, facts: Vec<Fact>, versions: &VersionVector, now: u64) {
        let spans = versions.iter().map(|(stream, head)| VersionSpan {
            stream: *stream,
            after: 0,
            upto: *head,
        });
        let spans = spans.collect();
        self.replica.restore(facts, &VersionVector::new(), now);
        let facts = Vec::new();
        self.replica.merge_delta(Delta { spans, facts }, now, |_, _| {});
        let own: BTreeSet<u128> = self.local_origins().map(|origin| origin.tenant).collect();
        for tenant in own {
            self.writer_for(tenant);
        }
    }

    /// Returns this node's origins that have written facts.
    fn local_origins(&self) -> impl Iterator<Item = FactOrigin> {
        let streams = self.replica.versions().into_keys().map(|stream| stream.origin);
        streams.filter(|origin| origin.node == self.node && *origin != FactOrigin::BUILTIN)
    }

    /// Writes a tombstone, on behalf of a tenant, for an origin that has equivocated (written conflicting facts). Does
    /// nothing for this node's own origins, or if an equally strong tombstone exists.
    pub(super) fn tombstone_equivocator(
        &mut self,
        origin: FactOrigin,
        tenant: u128,
        now: u64,
    ) -> Option<Fact> {
        let target = TombstoneTarget::Origin(origin);
        let stands = self
            .replica
            .tombstone(target)
            .is_some_and(|tomb| tomb.why >= TombstoneReason::Equivocation);
        if stands || origin.node == self.node {
            return None;
        }
        let tomb = Tombstone {
            target,
            why: TombstoneReason::Equivocation,
            by: self.origin(tenant),
            at: now,
        };
        self.write_tombstones(&[tomb], tenant).pop()
    }

    pub(super) fn set_seq_floor(&mut self, count: u64) {
        self.seq_floor = count;
        for writer in self.writers.values_mut() {
            *writer = writer.with_seq_floor(count);
        }
    }

    /// Starts a new incarnation if `seen` is ahead of the writer's stamp. `seen` is the stamp of one of this node's own
    /// facts, so it can only be ahead if the node has lost its latest writes.
    fn bump_incarnation(&mut self, tenant: u128, seen: Stamp) {
        let (writer, _) = self.writer_for(tenant);
        if seen > writer.stamp {
            writer.stamp = Stamp {
                inc: seen.inc.saturating_add(1),
                seq: 0,
            };
        }
    }

    /// Returns this node's writer for a tenant, and the replica that it writes to.
    pub(super) fn writer_for(&mut self, tenant: u128) -> (&mut FactWriter, &mut Replica) {
        let origin = self.origin(tenant);
        let inc = self.inc;
        let count = self.seq_floor;
        let replica = &mut self.replica;
        let writer = self
            .writers
            .entry(tenant)
            .or_insert_with(|| FactWriter::resume(replica, origin, inc).with_seq_floor(count));
        (writer, replica)
    }

    fn add_builtin(&mut self, builtin: BuiltinSignal, now: u64) {
        let BuiltinSignal {
            scope,
            polarity,
            body,
            trigger,
            source,
            mut measured,
        } = builtin;
        let signal = Signal {
            id: dedup::signal_id(&scope, polarity, &body),
            tokens: estimate_tokens(&body),
            scope,
            polarity,
            body,
            trigger,
            parents: Vec::new(),
            author: FactOrigin::BUILTIN,
            born_in: None,
            created: anthill_contracts::ports::clock::Timestamp(0),
            bundle: BundleClass::default(),
            share: Visibility::Private,
            source,
        };
        self.builtin.insert(signal.id);
        for one in &mut measured {
            one.runs = one.runs.min(SHIPPED_RUNS_MAX);
        }
        if !measured.is_empty() {
            self.shipped.insert(signal.id, measured);
        }
        let fact = Fact::Signal {
            stamp: Stamp::default(),
            signal: Box::new(signal),
        };
        self.replica.merge(fact, now);
    }

    /// Returns the posterior of a signal's gain in a scope, or in the nearest known ancestor if the scope is unknown.
    pub(super) fn posterior(
        &self,
        reader: &ReadContext<'_>,
        signal: SignalId,
        scope: &ScopePath,
    ) -> Posterior {
        let known = reader
            .reader(&self.replica)
            .posterior(signal, self.known_scope(scope));
        self.shipped_evidence(signal, scope).map_or(known, |shipped| {
            let gain = f64::from(shipped.gain_milli) / 1000.0;
            known.with_external_runs(f64::from(shipped.runs), gain, &self.params)
        })
    }

    /// Returns the scope if it is known, and otherwise its nearest known ancestor.
    pub(super) fn known_scope(&self, scope: &ScopePath) -> ScopeId {
        let known = scope
            .lineage()
            .map(|path| ScopeId::from_path(&path))
            .find(|scope| self.replica.scope_path(*scope).is_some());
        known.unwrap_or_else(|| ScopeId::from_path(scope))
    }

    /// Writes the paths of a scope and its ancestors, unless one of the tenant's nodes already has. Paths that another
    /// tenant wrote are not visible to this one.
    pub(super) fn write_scope_paths(&mut self, tenant: u128, scope: &ScopePath) -> Vec<Fact> {
        let mut unnamed: Vec<ScopePath> = scope.lineage().collect();
        unnamed.retain(|path| !self.replica.has_scope_path(ScopeId::from_path(path), tenant));
        let (writer, replica) = self.writer_for(tenant);
        let facts = unnamed.iter().map(|path| writer.write_scope(replica, path));
        facts.collect()
    }

    /// Whether a signal exists for a tenant of this node. Claims that are invisible to the tenant or come from revoked
    /// origins do not count. This node's own claim counts even if it is revoked, so that it is never written twice.
    pub(super) fn has_signal(&self, tenant: u128, signal: SignalId) -> bool {
        let tenants = BTreeSet::from([tenant]);
        let own = self.origin(tenant);
        let reader = self.audience(&tenants);
        let counts = |author: FactOrigin| author == own || !self.replica.is_revoked(author);
        self.replica
            .claims(signal)
            .any(|claim| reader.may_see(claim.author, claim.share) && counts(claim.author))
    }

    /// Returns the shipped evidence of a signal for a scope, or for its nearest ancestor that has any.
    pub(super) fn shipped_evidence(
        &self,
        signal: SignalId,
        scope: &ScopePath,
    ) -> Option<&ShippedMeasurement> {
        let measured = self.shipped.get(&signal)?;
        scope
            .lineage()
            .find_map(|scope| measured.iter().find(|one| one.scope == scope))
    }

    /// Returns all shipped evidence of a signal.
    pub(super) fn all_shipped_evidence(&self, signal: SignalId) -> &[ShippedMeasurement] {
        self.shipped.get(&signal).map_or(&[], Vec::as_slice)
    }

    /// Revokes signals and everything derived from them, on all of a tenant's nodes. They stay readable for auditing,
    /// unless [`TombstoneReason::Erasure`] also deletes their content.
    pub(super) fn revoke(
        &mut self,
        what: &Revocation,
        reason: TombstoneReason,
        tenant: u128,
        now: u64,
    ) -> RevocationResult {
        let named = lineage::roots(&self.replica, what);
        let signals = lineage::affected_signals(&self.replica, what)
            .into_iter()
            .collect();
        let tombs = lineage::tombstones_for(&self.replica, what, reason, self.origin(tenant), now);
        RevocationResult {
            named,
            signals,
            facts: self.write_tombstones(&tombs, tenant),
        }
    }

    /// Writes tombstones for descendants of revoked signals that arrived after the revocation.
    pub(super) fn write_overdue_tombstones(&mut self, tenant: u128, now: u64) -> Vec<Fact> {
        let tombs = lineage::overdue_tombstones(&self.replica, self.origin(tenant), now);
        self.write_tombstones(&tombs, tenant)
    }

    fn write_tombstones(&mut self, tombs: &[Tombstone], tenant: u128) -> Vec<Fact> {
        let (writer, replica) = self.writer_for(tenant);
        let facts = tombs
            .iter()
            .map(|tomb| writer.write_tombstone(replica, tomb.target, tomb.why, tomb.at))
            .collect();
        self.reindex_tombstoned(tombs);
        facts
    }

    /// Updates the search index for these tombstones, so that it drops erased signals and uses only the claims of
    /// unrevoked origins.
    fn reindex_tombstoned<'a>(&mut self, tombs: impl IntoIterator<Item = &'a Tombstone>) {
        let mut has_fallen = false;
        for tomb in tombs {
            let TombstoneTarget::Signal(signal) = tomb.target else {
                has_fallen = true;
                continue;
            };
            self.reindex(signal);
        }
        if has_fallen {
            self.reindex_stale();
        }
    }
}

/// Removes the entries that `keep` rejects. All entries are tested before the first is removed.
fn retain_entries(replica: &mut Replica, keep: impl Fn(&Replica, EntryKey) -> bool) {
    let mut entries = replica.entries();
    entries.retain(|entry| !keep(replica, *entry));
    for entry in entries {
        replica.remove(entry);
    }
}

/// Estimates the token count of a body: a quarter of its characters, plus a few tokens for the surrounding markup.
pub(super) fn estimate_tokens(body: &SignalBody) -> u16 {
    let chars = match body {
        SignalBody::Text { text } => text.chars().count(),
        SignalBody::Action { schema, args } => schema.chars().count() + args.chars().count(),
    };
    u16::try_from(chars.div_ceil(4) + 4).unwrap_or(u16::MAX)
}
