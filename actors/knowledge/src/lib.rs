//! The knowledge actor: it stores what a node has learned, serves recalls, and records the outcomes of runs.
//!
//! It is a permanent child of the node. Every acknowledged fact and receipt survives a restart. A receipt is stored
//! before it is returned, an outcome counts once, and nothing is acknowledged after a failed write.
//!
//! This crate may depend on `contracts`, `otp`, `signals` and `gossip`, and is independent of agents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ScopePath, SignalId, TenantId};
use anthill_contracts::job::choice::{TrackRecord, option_of};
use anthill_contracts::knowledge::recall::{Cut, RecallRequest, RunReport};
use anthill_contracts::knowledge::signal::{Origin, Receipt, SignalBody};
use anthill_contracts::ports::knowledge::{KnowledgeError, ReceiptRow};
use anthill_gossip::{Outgoing, Pending};
use anthill_otp::mailbox::{Mail, MailPermit};
use anthill_signals::base::{
    Contributed, Contribution, ErasedSignals, KnowledgeBase, Opening, Received, Refusal, Revocation, Revoked,
    Snapshot,
};
use anthill_signals::choice::guard::Breaker;
use anthill_signals::choice::retrieval::{DocumentId, Vector};
use anthill_signals::facts::codec;
use anthill_signals::facts::fact::{Fact, Why};
use anthill_signals::facts::replica::Versions;
use archive::{Signed, Unarchived};
use bundle_versions::BundleVersions;
use exchange::{Exchange, Fleet, Word};
use external::ExternalMessage;
use kept::{ConclusionRow, Kept, NodeRow};
use ledger::Ledger;
use meaning::{Embedding, Place};
use open_receipts::OpenReceipts;
use question::Question;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use recent::Recent;
use tokio::task::JoinSet;
use verdicts::{Overruled, VerdictMessage};
use withdrawal::WithdrawalMessage;

mod archive;
mod arguments;
mod backlog;
mod bundle_versions;
mod cuts;
mod erasure;
mod exchange;
mod external;
pub mod guards;
mod handle;
mod kept;
mod ledger;
mod meaning;
pub mod metrics;
mod open_receipts;
mod pages;
mod peers;
mod question;
mod receipts;
mod recent;
mod upkeep;
mod usage;
mod verbs;
mod verdicts;
mod withdrawal;

pub use anthill_signals::base::Builtin;
pub use anthill_signals::params::Params;
pub use archive::{Archive, archive_store};
pub use arguments::KnowledgeArguments;
pub use exchange::ExchangeArguments;
pub use external::WrittenLesson;
pub use handle::KnowledgeHandle;
pub use kept::{claim_node_number, node_number};
pub use receipts::{ReceiptExpiry, collect_receipts};
use upkeep::{Schedule, Surveyed};
pub use verbs::{Exposed, KnowledgeReport, RevokeReport, exposed};
pub use verdicts::{JudgedRun, Teaching};

type Reply<T> = RpcReplyPort<Result<T, KnowledgeError>>;

/// The messages that the knowledge actor handles.
enum KnowledgeMessage {
    /// Serves a recall, or records the outcome of a run.
    Decide { question: Question },
    /// Takes a snapshot of the knowledge base for a job.
    Cut { job_id: JobId, reply: Reply<Cut> },
    /// Releases a job's snapshot.
    Release { job_id: JobId },
    /// Lists the jobs that have a snapshot.
    GetReaders { reply: Reply<Vec<JobId>> },
    /// Merges facts from the archive.
    Restore { facts: Vec<Signed>, reply: Reply<()> },
    /// Adds a signal contributed by a person or another program.
    Contribute {
        contribution: Box<Contribution>,
        /// The key of the bundle version that ships the signal.
        version: Option<Digest>,
        reply: Reply<Contributed>,
    },
    /// One step in recording a person's verdict.
    Verdict(VerdictMessage),
    /// Runs a closure on the actor's state, for example for an erasure.
    Visit { visit: erasure::Visit, reply: Reply<()> },
    /// Lists the erased signals.
    GetErased { reply: Reply<ErasedSignals> },
    /// Revokes signals.
    Revoke {
        what: Revocation,
        why: Why,
        tenant: u128,
        reply: Reply<Revoked>,
    },
    /// Imports facts from an outside source, such as a file.
    Import {
        facts: Vec<Fact>,
        reply: Reply<Received>,
    },
    /// Copies the knowledge base for a report, including the search index for `scope`.
    Report {
        scope: Option<ScopePath>,
        reply: Reply<KnowledgeReport>,
    },
    /// Returns the subset of `signals` that a tenant may read.
    Readable {
        signals: Vec<SignalId>,
        tenant: u128,
        reply: Reply<Vec<SignalId>>,
    },
    /// Returns whether a tenant's runs have reported outcomes in a scope.
    HasRuns {
        scope: ScopePath,
        tenant: u128,
        reply: Reply<bool>,
    },
    /// Reads the track records of options.
    GetRecords {
        options: Vec<SignalId>,
        scope: ScopePath,
        tenant: u128,
        reply: Reply<Vec<TrackRecord>>,
    },
    /// A request from an external agent, or a curation change.
    External { message: ExternalMessage },
    /// One step in withdrawing a bundle version.
    Withdrawal(WithdrawalMessage),
    /// An input for replication.
    Exchange { word: Word },
    /// Internal: the node has joined a fleet.
    FleetFound,
    /// Internal: a receipt lookup in the store has finished.
    ReceiptFound {
        found: Result<Option<ReceiptRow>, KnowledgeError>,
        question: Question,
        permit: MailPermit,
    },
    /// Internal: the embedder has responded for these signals.
    SignalsEmbedded {
        signals: Vec<(DocumentId, String)>,
        vectors: Result<Vec<Vec<i8>>, KnowledgeError>,
    },
    /// Internal: a batch write has finished. `waiting` is the gossip that was deferred until then.
    BatchEnded {
        outcome: Result<(), KnowledgeError>,
        waiting: Pending,
    },
    /// Internal: the maintenance timer has fired.
    Ticked,
    /// Internal: a survey has finished.
    Surveyed { surveyed: Box<Surveyed> },
}

struct KnowledgeActor;

struct KnowledgeState {
    arguments: KnowledgeArguments,
    myself: ActorRef<Mail<KnowledgeMessage>>,
    base: KnowledgeBase,
    node: u64,
    inc: u32,
    ledger: Ledger,
    unarchived: Unarchived,
    /// Keys of stored rows whose facts were not loaded. They are deleted with the next removal rather than at startup,
    /// so that a single start with a wrong clock loses nothing.
    unloaded: BTreeSet<Vec<u8>>,
    /// The stored circuit breakers, by tenant and guard.
    breakers: BTreeMap<(u128, SignalId), Breaker>,
    /// The number of rows that were unreadable at startup.
    damaged: usize,
    recent: Recent,
    overruled: Overruled,
    open: OpenReceipts,
    versions: BundleVersions,
    /// The snapshots of running jobs.
    cuts: BTreeMap<JobId, Snapshot>,
    /// The error of a failed write. Memory is then ahead of the store, so the actor stops acknowledging requests and
    /// replicating.
    failed: Option<KnowledgeError>,
    schedule: Schedule,
    embedding: Embedding,
    fleet: Fleet,
    /// Replicates facts with other nodes. `None` for a standalone node.
    exchange: Option<Exchange>,
    /// Gossip that is deferred until the facts are durable.
    outgoing: Outgoing,
    /// The stream versions as last persisted.
    versions_kept: Versions,
    tasks: JoinSet<()>,
}

impl Actor for KnowledgeActor {
    type Msg = Mail<KnowledgeMessage>;
    type State = KnowledgeState;
    type Arguments = (KnowledgeArguments, Fleet);

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        (arguments, fleet): (KnowledgeArguments, Fleet),
    ) -> Result<KnowledgeState, ActorProcessingErr> {
        let mut kept = Kept::load(&*arguments.store).await?;
        let cuts = std::mem::take(&mut kept.cuts);
        let is_old = kept.is_old || kept.is_moved;
        let mut state = KnowledgeState::open(arguments, fleet, myself, kept);
        state.fleet.node.store(state.node, Ordering::Relaxed);
        state.keep_node();
        if is_old {
            state.keep_everything();
        }
        state.take_kept_vectors();
        state.restore_cuts(cuts);
        state.reconcile().await?;
        let upgraded = state.base.upgrade_conventions(state.now());
        state.keep(&upgraded);
        state.overruled.runs.extend(state.base.revised_elsewhere());
        state.read_overruled();
        state.embed_backlog().await;
        state.flush();
        state.begin_ticking();
        state.begin_exchange();
        state.embed_signals();
        state.publish_guards();
        Ok(state)
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        mail: Self::Msg,
        state: &mut KnowledgeState,
    ) -> Result<(), ActorProcessingErr> {
        for (message, permit) in mail.open() {
            state.on(message, permit);
        }
        if state.must_restart() {
            return Err("the fact archive did not accept a batch".into());
        }
        while state.tasks.try_join_next().is_some() {}
        state.read_overruled();
        state.tell_outages();
        state.keep_breakers();
        state.flush();
        Ok(())
    }
}

impl KnowledgeState {
    fn open(
        arguments: KnowledgeArguments,
        fleet: Fleet,
        myself: ActorRef<Mail<KnowledgeMessage>>,
        kept: Kept,
    ) -> Self {
        let now = arguments.clock.now();
        let Kept {
            node,
            facts,
            breakers,
            vectors,
            cuts: _,
            open,
            versions,
            mut keys,
            proofs,
            is_old,
            is_moved,
            damaged,
            newer,
        } = kept;
        let mut ledger = Ledger::default();
        if is_old {
            for (of, breaker) in &breakers {
                let (key, value) = kept::breaker_row(*of, breaker);
                ledger.put(key, Some(value));
            }
        }
        if let Some(desk) = &arguments.guards {
            desk.restore(breakers.clone());
        }
        let node = node.unwrap_or_else(|| NodeRow::new(arguments.node, now));
        let opening = Opening {
            facts,
            node: node.node,
            inc: node.inc,
            versions: node.versions,
            builtins: arguments.builtins.to_vec(),
            params: arguments.params.clone(),
            groups: arguments.groups.clone(),
            now: now.0,
        };
        let mut base = KnowledgeBase::open(opening);
        base.start(now.0);
        for key in kept::restore_proofs(&mut base, proofs) {
            ledger.put(kept::proof_key(&key), None);
        }
        tracing::info!(facts = keys.len(), damaged, newer, "knowledge store opened");
        metrics::knowledge_damaged(damaged);
        base.take_removed();
        let entries = base.replica().entries().into_iter();
        let loaded = entries.filter(|entry| entry.origin() != Origin::BUILTIN).count();
        if is_old || is_moved || loaded != keys.len() {
            for fact in base.facts() {
                keys.remove(&codec::key(&fact));
            }
        } else {
            keys.clear();
        }
        Self {
            base,
            arguments,
            myself,
            node: node.node,
            inc: node.inc,
            ledger,
            unarchived: Unarchived::default(),
            unloaded: keys,
            breakers,
            damaged,
            recent: Recent::default(),
            overruled: Overruled::default(),
            open,
            versions,
            cuts: BTreeMap::new(),
            failed: None,
            schedule: Schedule::default(),
            embedding: Embedding::with(vectors),
            fleet,
            exchange: None,
            outgoing: Outgoing::default(),
            versions_kept: Versions::new(),
            tasks: JoinSet::new(),
        }
    }

    fn now(&self) -> u64 {
        self.arguments.clock.now().0
    }

    fn report(&mut self, scope: Option<&ScopePath>) -> KnowledgeReport {
        KnowledgeReport {
            base: self.base.for_reading(scope),
            node: self.node,
            breakers: self.breakers.clone(),
            damaged: self.damaged,
            reporting: self.open.reporting.clone(),
        }
    }

    fn on(&mut self, message: KnowledgeMessage, permit: MailPermit) {
        match message {
            KnowledgeMessage::Decide { question } => self.ask(question, permit),
            KnowledgeMessage::Cut { job_id, reply } => self.on_cut(job_id, reply, permit),
            KnowledgeMessage::Release { job_id } => self.on_release(job_id),
            KnowledgeMessage::GetReaders { reply } => {
                drop(reply.send(Ok(self.cuts.keys().copied().collect())));
            }
            KnowledgeMessage::Restore { facts, reply } => {
                self.restore(facts);
                self.answer_when_durable((), reply, permit);
            }
            // An export must not contain a fact that a crash could still lose.
            KnowledgeMessage::Report { scope, reply } => {
                self.flush_counters();
                let report = self.report(scope.as_ref());
                self.answer_when_durable(report, reply, permit);
            }
            KnowledgeMessage::Readable {
                mut signals,
                tenant,
                reply,
            } => {
                signals.retain(|signal| self.base.is_readable(*signal, tenant));
                let _ = reply.send(Ok(signals));
            }
            KnowledgeMessage::HasRuns { scope, tenant, reply } => {
                drop(reply.send(Ok(self.base.has_runs(&scope, tenant))));
            }
            KnowledgeMessage::GetRecords {
                options,
                scope,
                tenant,
                reply,
            } => {
                drop(reply.send(Ok(self.base.track_records(tenant, &scope, &options, self.now()))));
            }
            KnowledgeMessage::Contribute {
                contribution,
                version,
                reply,
            } => self.on_contribute(&contribution, version, reply, permit),
            KnowledgeMessage::Withdrawal(message) => self.on_withdrawal(message, permit),
            KnowledgeMessage::Verdict(message) => self.on_verdict(message, permit),
            KnowledgeMessage::Visit { visit, reply } => {
                visit(self);
                self.answer_when_durable((), reply, permit);
            }
            KnowledgeMessage::GetErased { reply } => drop(reply.send(Ok(self.base.erased()))),
            KnowledgeMessage::Revoke {
                what,
                why,
                tenant,
                reply,
            } => {
                let revoked = self.base.revoke(&what, why, tenant, self.now());
                self.keep(&revoked.facts);
                self.answer_when_durable(revoked, reply, permit);
            }
            KnowledgeMessage::Import { facts, reply } => {
                let imported = self.base.import(facts, self.now());
                self.keep(&imported.news);
                self.keep(&imported.written);
                self.answer_when_durable(imported, reply, permit);
            }
            KnowledgeMessage::External { message } => self.on_external(message, permit),
            KnowledgeMessage::Exchange { word } => self.on_exchange(word),
            KnowledgeMessage::FleetFound => self.begin_exchange(),
            KnowledgeMessage::ReceiptFound {
                found,
                question,
                permit,
            } => self.on_receipt_found(found, question, permit),
            KnowledgeMessage::SignalsEmbedded { signals, vectors } => {
                self.on_signals_embedded(&signals, vectors);
            }
            KnowledgeMessage::BatchEnded { outcome, waiting } => self.on_batch_ended(outcome, waiting),
            KnowledgeMessage::Ticked => self.on_ticked(),
            KnowledgeMessage::Surveyed { surveyed } => self.on_surveyed(*surveyed),
        }
    }

    /// Handles a request at once if its receipt is cached. Otherwise looks the receipt up in the store first.
    fn ask(&mut self, mut question: Question, permit: MailPermit) {
        if let Some(error) = &self.failed {
            question.fail(error.clone());
            return;
        }
        let id = question.receipt_id();
        if self.recent.receipts.contains_key(&id) {
            self.decide(question, permit);
            return;
        }
        let store = Arc::clone(&self.arguments.store);
        let myself = self.myself.clone();
        let archive = self.arguments.archive.clone();
        self.tasks.spawn(async move {
            let found = match question.drop_counted(archive.as_ref()).await {
                Ok(()) => store.receipt(id).await,
                Err(error) => Err(error),
            };
            let mail = KnowledgeMessage::ReceiptFound {
                found,
                question,
                permit,
            };
            // If the actor has stopped, the request is dropped and the caller gets an error.
            let _ = myself.send_message(Mail::own(mail));
        });
    }

    fn on_receipt_found(
        &mut self,
        found: Result<Option<ReceiptRow>, KnowledgeError>,
        question: Question,
        permit: MailPermit,
    ) {
        let is_known = self.recent.receipts.contains_key(&question.receipt_id());
        let read = found.and_then(|row| {
            let read = |row: ReceiptRow| Ok((kept::receipt_of(&row)?, row.conclusion.is_some()));
            row.map(read).transpose()
        });
        match read {
            Err(error) => question.fail(error),
            Ok(Some((receipt, is_concluded))) if !is_known => {
                self.recent.put(receipt, is_concluded);
                self.decide(question, permit);
            }
            Ok(_) => self.decide(question, permit),
        }
    }

    /// Handles a request whose receipt, if it exists, is now cached.
    fn decide(&mut self, question: Question, permit: MailPermit) {
        if let Some(error) = &self.failed {
            question.fail(error.clone());
            return;
        }
        match question {
            Question::Recall { ask, vector, reply } => self.recall(&ask, vector.as_ref(), reply, permit),
            Question::Conclude { conclusion, reply } => match self.conclude(*conclusion, None) {
                Ok(()) => self.answer_when_durable((), reply, permit),
                Err(error) => {
                    let _ = reply.send(Err(error));
                }
            },
        }
    }

    fn recall(
        &mut self,
        ask: &RecallRequest,
        vector: Option<&Vector>,
        reply: Reply<Receipt>,
        permit: MailPermit,
    ) {
        if let Some((receipt, _)) = self.recent.receipts.get(&ask.receipt_id) {
            let receipt = receipt.clone();
            self.answer_when_durable(receipt, reply, permit);
            return;
        }
        let now = self.now();
        let enlisted = self.base.enlist(ask, now);
        self.keep(&enlisted);
        self.ensure_tenant(&ask.tenant);
        let receipt = match (ask.cut, self.cuts.get(&ask.job_id)) {
            (None, _) => self.base.recall_with(ask, vector, now),
            (Some(cut), Some(snapshot)) if snapshot.cut == cut => {
                self.base.recall_at(snapshot, ask, vector, now)
            }
            (Some(_), _) => return drop(reply.send(Err(KnowledgeError::CutGone))),
        };
        self.issue(&receipt);
        self.answer_when_durable(receipt, reply, permit);
    }

    /// Queues a new receipt for storage and caches it, before it is returned.
    fn issue(&mut self, receipt: &Receipt) {
        question::told(receipt);
        metrics::knowledge_recalled(receipt);
        self.ledger.issue(kept::receipt_row(receipt));
        self.recent.put(receipt.clone(), false);
    }

    fn conclude(
        &mut self,
        mut conclusion: RunReport,
        used: Option<Vec<SignalId>>,
    ) -> Result<(), KnowledgeError> {
        let id = conclusion.receipt.receipt_id;
        if option_of(&conclusion.receipt).is_some() {
            // The receipt of a choice is derived from the job's journal.
            conclusion.receipt.at = conclusion.at;
            self.accept(&conclusion.receipt);
        } else if self.arguments.archive.is_some() {
            // After a failover the receipt is known only from the job's journal.
            self.accept(&conclusion.receipt);
        }
        let Some((receipt, is_concluded)) = self.recent.receipts.get_mut(&id) else {
            return Err(KnowledgeError::Refused {
                detail: format!(
                    "{id} not found: it was issued by another node, has expired, or was deleted with its job"
                ),
            });
        };
        if std::mem::replace(is_concluded, true) {
            return Ok(());
        }
        // Credit the receipt as it was issued, not the copy in the report.
        conclusion.receipt.clone_from(receipt);
        if let Some(used) = &used {
            conclusion.receipt.credit_only(used);
        }
        if self.versions.is_withdrawn(conclusion.version)
            || self.cluster_verdict(&conclusion.receipt).is_some()
        {
            conclusion.outcomes.clear();
        }
        let now = self.arguments.clock.now();
        let concluded = self.base.conclude(&conclusion, now.0);
        metrics::knowledge_concluded(&concluded);
        let mut row = ConclusionRow::new(&conclusion, &concluded, now);
        row.used = used;
        self.ledger.conclude(id, kept::encode(&row));
        self.recent.conclude(id, row);
        if !conclusion.outcomes.is_empty() {
            self.archive_outcome((conclusion.receipt.job_id, id));
        }
        self.keep(&concluded.facts);
        Ok(())
    }

    /// Stores a receipt that was not issued here, unless it is already cached.
    fn accept(&mut self, receipt: &Receipt) {
        if !self.recent.receipts.contains_key(&receipt.receipt_id) {
            self.ledger.issue(kept::receipt_row(receipt));
            self.recent.put(receipt.clone(), false);
        }
    }

    fn on_contribute(
        &mut self,
        contribution: &Contribution,
        version: Option<Digest>,
        reply: Reply<Contributed>,
        permit: MailPermit,
    ) {
        let taken = self.base.contribute(contribution, self.now());
        match taken {
            Ok(contributed) => {
                let by = version.map(|version| (version, contribution.tenant));
                self.versions
                    .note(contributed.signal, by, contributed.is_new, &mut self.ledger);
                self.keep(&contributed.facts);
                self.answer_when_durable(contributed, reply, permit);
            }
            Err(Refusal { detail }) => drop(reply.send(Err(KnowledgeError::Refused { detail }))),
        }
    }

    /// Restores the embeddings that an earlier process stored.
    fn take_kept_vectors(&mut self) {
        if let Some(embedder) = &self.arguments.embedder {
            self.embedding.take_kept(&mut Place {
                base: &mut self.base,
                ledger: &mut self.ledger,
                embedder: &**embedder,
            });
        }
    }

    /// Requests the next batch of missing embeddings, unless one is in flight.
    fn embed_signals(&mut self) {
        let Some(embedder) = self.arguments.embedder.clone() else {
            return;
        };
        let wanted = self.embedding.wanted(&mut self.base);
        if wanted.is_empty() {
            return;
        }
        let myself = self.myself.clone();
        let task = self.tasks.spawn(async move {
            let (signals, vectors) = meaning::of_signals(&*embedder, wanted).await;
            // If the actor has stopped, its successor requests the vectors again.
            let _ = myself.send_message(Mail::own(KnowledgeMessage::SignalsEmbedded { signals, vectors }));
        });
        self.embedding.begin(task);
    }

    fn on_signals_embedded(
        &mut self,
        signals: &[(DocumentId, String)],
        vectors: Result<Vec<Vec<i8>>, KnowledgeError>,
    ) {
        let Some(embedder) = self.arguments.embedder.clone() else {
            return;
        };
        let place = &mut Place {
            base: &mut self.base,
            ledger: &mut self.ledger,
            embedder: &*embedder,
        };
        if self.embedding.on_answer(place, signals, vectors) {
            self.embed_signals();
        }
    }

    /// Starts replication, either now or when the node joins a fleet.
    fn begin_exchange(&mut self) {
        let given = self.fleet.exchange.borrow().clone();
        let Some(given) = given else {
            let mut fleet = self.fleet.exchange.subscribe();
            let myself = self.myself.clone();
            self.tasks.spawn(async move {
                if fleet.wait_for(Option::is_some).await.is_ok() {
                    // If the actor has stopped, its successor checks for a fleet at startup.
                    let _ = myself.send_message(Mail::own(KnowledgeMessage::FleetFound));
                }
            });
            return;
        };
        let groups = self.arguments.groups.clone();
        // This candidate node number is random at each start, so it can serve as a seed.
        let seed = self.arguments.node;
        self.exchange = Some(Exchange::new(given, self.node, groups, self.fleet.clone(), seed));
        self.await_round();
    }

    /// Passes an input to the replicator. Does nothing after a failed write, because peers would otherwise retain facts
    /// that this node loses.
    fn on_exchange(&mut self, word: Word) {
        let now = self.now();
        let is_round = matches!(word, Word::Round);
        let Some(exchange) = self.exchange.as_mut().filter(|_| self.failed.is_none()) else {
            return;
        };
        let (news, messages) = exchange.on(word, &mut self.base, now);
        self.keep(&news);
        let messages = self.outgoing.pass(messages);
        if let Some(exchange) = &self.exchange {
            exchange.carry(messages);
        }
        if is_round {
            self.drop_unloaded();
            self.await_round();
        }
    }

    /// Schedules the next gossip round. Each round schedules its successor, so rounds do not pile up while the actor is
    /// busy.
    fn await_round(&mut self) {
        let Some(exchange) = &mut self.exchange else {
            return;
        };
        let pause = exchange.pause();
        let myself = self.myself.clone();
        self.tasks.spawn(async move {
            tokio::time::sleep(pause).await;
            let word = Word::Round;
            // If the actor has stopped, its successor schedules its own rounds.
            let _ = myself.send_message(Mail::own(KnowledgeMessage::Exchange { word }));
        });
    }

    /// Publishes the active guards to the executor.
    fn publish_guards(&self) {
        if let Some(desk) = &self.arguments.guards {
            desk.refresh(&self.base, self.now());
        }
    }

    /// Publishes a tenant's guards before its first run starts.
    fn ensure_tenant(&self, tenant: &TenantId) {
        let tenant = Origin::tenant_number(tenant);
        if self
            .arguments
            .guards
            .as_ref()
            .is_some_and(|desk| desk.expect(tenant))
        {
            self.publish_guards();
        }
    }

    /// Records the tool outages detected here as facts, so that all of the tenant's nodes stop calling those tools.
    /// This happens within one gossip round in a fleet, and by the next tick on a standalone node.
    fn tell_outages(&mut self) {
        let found = self.arguments.guards.as_ref().map(|desk| desk.outages());
        let mut facts = Vec::new();
        let now = self.now();
        for (tenant, outage) in found.unwrap_or_default() {
            match self.base.note_outage(&outage, tenant, now) {
                Ok(noted) => facts.extend(noted.facts),
                Err(Refusal { detail }) => tracing::warn!(detail, "failed to report an outage"),
            }
        }
        self.keep(&facts);
    }

    /// Adds changed breakers to the pending batch. A run concludes after its tool calls, so their effect on breakers is
    /// durable no later than the conclusion.
    fn keep_breakers(&mut self) {
        let Some(desk) = &self.arguments.guards else {
            return;
        };
        for (of, breaker) in desk.changed() {
            if let Some(breaker) = breaker {
                let (key, value) = kept::breaker_row(of, &breaker);
                self.ledger.put(key, Some(value));
                self.breakers.insert(of, breaker);
            } else {
                self.ledger.put(kept::breaker_key(of), None);
                self.breakers.remove(&of);
            }
        }
    }

    /// Queues facts for the store, the archive and the peers, along with the updated stream versions.
    fn keep(&mut self, facts: &[Fact]) {
        self.outgoing.note(facts, self.node);
        self.archive_new(facts);
        self.keep_locally(facts);
    }

    /// Like [`Self::keep`], but for facts that neither the peers nor the archive need from this node.
    fn keep_locally(&mut self, facts: &[Fact]) {
        if facts.is_empty() {
            return;
        }
        for fact in facts {
            // A tombstone or a limit may have rejected or removed the fact.
            if self.base.replica().fact(fact.entry()).is_none() {
                continue;
            }
            self.note_revision(fact);
            let (key, value) = codec::row(fact);
            let proof = self.base.replica().proof(fact).map(kept::proof_value);
            if proof.is_some() || fact.origin().node != self.node {
                self.ledger.put(kept::proof_key(&key), proof);
            }
            self.unloaded.remove(&key);
            self.ledger.put(key, Some(value));
        }
        self.keep_node();
        if facts
            .iter()
            .any(|fact| matches!(fact, Fact::Signal { .. } | Fact::Other { .. }))
        {
            self.embed_signals();
        }
        if facts.iter().any(may_change_guards) {
            self.publish_guards();
        }
    }

    /// Rewrites every fact in the current format, and deletes rows with outdated keys.
    fn keep_everything(&mut self) {
        let facts = self.base.facts();
        self.keep(&facts);
        self.drop_unloaded();
        tracing::info!(facts = facts.len(), "migrated knowledge from an older version");
    }

    fn keep_node(&mut self) {
        self.versions_kept = self.base.versions();
        let (key, value) = kept::node_row(&NodeRow {
            node: self.node,
            inc: self.inc,
            versions: self.versions_kept.clone(),
        });
        self.ledger.put(key, Some(value));
    }

    /// Deletes the rows of facts that the base has removed.
    fn drop_removed(&mut self) {
        let mut removed = self.base.take_removed();
        removed.retain(|fact| self.base.replica().fact(fact.entry()).is_none());
        if !removed.is_empty() {
            self.unloaded.extend(removed.iter().map(codec::key));
            self.drop_unloaded();
            self.archive_removal(removed);
        }
    }

    fn drop_unloaded(&mut self) {
        for key in std::mem::take(&mut self.unloaded) {
            self.ledger.put(kept::proof_key(&key), None);
            self.ledger.put(key, None);
        }
    }

    fn answer_when_durable<T: Send + 'static>(&mut self, answer: T, reply: Reply<T>, permit: MailPermit) {
        if let Some(error) = &self.failed {
            let _ = reply.send(Err(error.clone()));
            return;
        }
        self.ledger.wait(Box::new(move |outcome| {
            drop(permit);
            // A caller that has given up retries with the same id.
            let _ = reply.send(outcome.map(|()| answer));
        }));
    }

    /// Starts writing the pending batch, unless a write is in flight.
    fn flush(&mut self) {
        self.drop_removed();
        self.keep_history();
        let Some((batch, waiters)) = self.ledger.next() else {
            return;
        };
        if let Some(error) = &self.failed {
            let error = error.clone();
            for waiter in waiters {
                waiter(Err(error.clone()));
            }
            self.ledger.written();
            return;
        }
        let waiting = self.outgoing.begin();
        let archiving = self.archiving();
        let store = Arc::clone(&self.arguments.store);
        let myself = self.myself.clone();
        self.tasks.spawn(async move {
            let outcome = match archiving.await {
                Ok(()) => store.commit(batch).await,
                failed => failed,
            };
            for waiter in waiters {
                waiter(outcome.clone());
            }
            let _ = myself.send_message(Mail::own(KnowledgeMessage::BatchEnded { outcome, waiting }));
        });
    }

    fn on_batch_ended(&mut self, outcome: Result<(), KnowledgeError>, waiting: Pending) {
        self.ledger.written();
        if let Err(error) = outcome {
            self.failed = Some(error.clone());
            if !self.must_restart() {
                tracing::error!(%error, "cannot store knowledge; further updates are rejected");
                metrics::knowledge_failed();
            }
            return;
        }
        let batch = self.outgoing.end(waiting);
        // A standalone node sends nothing. Peers pull its earlier facts once it joins a fleet.
        if let Some(exchange) = &mut self.exchange {
            exchange.release(&self.base, batch);
        }
    }
}

/// Returns whether a fact may activate or revoke a guard.
fn may_change_guards(fact: &Fact) -> bool {
    match fact {
        Fact::Signal { signal, .. } => matches!(signal.body, SignalBody::Action { .. }),
        _ => matches!(fact, Fact::Tomb { .. }),
    }
}

#[cfg(test)]
mod tests;
