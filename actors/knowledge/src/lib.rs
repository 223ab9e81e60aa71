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
use anthill_contracts::job::choice::{TrackRecord, chosen_signal_id};
use anthill_contracts::knowledge::recall::{RecallRequest, RunReport, SnapshotRef};
use anthill_contracts::knowledge::signal::{FactOrigin, Receipt, SignalBody};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{KnowledgeError, ReceiptRow};
use anthill_gossip::{DeferredGossip, DurabilityBarrier};
use anthill_otp::mailbox::{Envelope, MailboxPermit};
use anthill_signals::base::{
    Contribution, ContributionResult, ErasedSignals, KnowledgeBase, KnowledgeInit, KnowledgeSnapshot,
    MergeReport, Revocation, RevocationResult, SignalRejection,
};
use anthill_signals::choice::guard::Breaker;
use anthill_signals::choice::retrieval::{DocumentId, Vector};
use anthill_signals::facts::codec;
use anthill_signals::facts::fact::{Fact, TombstoneReason};
use anthill_signals::facts::replica::VersionVector;
use archive::{ArchiveQueue, SignedFact};
use bundle_versions::BundleVersions;
use embeddings::{EmbeddingContext, EmbeddingProgress};
use external::ExternalMessage;
use open_receipts::OpenReceipts;
use persistence::{ConclusionRow, NodeRow, StoredKnowledge};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use receipt_cache::ReceiptCache;
use replication::{FleetState, GossipInput, Replicator};
use run_request::RunRequest;
use tokio::task::JoinSet;
use verdicts::{OverruledRuns, VerdictMessage};
use withdrawal::WithdrawalMessage;
use write_batch::WriteBatch;

mod archive;
mod arguments;
mod backlog;
mod bundle_versions;
mod commands;
mod embeddings;
mod erasure;
mod external;
pub mod guards;
mod handle;
mod maintenance;
pub mod metrics;
mod open_receipts;
mod pages;
mod peers;
mod persistence;
mod receipt_cache;
mod receipts;
mod replication;
mod run_request;
pub mod similarity;
mod snapshots;
mod usage;
mod verdicts;
mod withdrawal;
mod write_batch;

pub use anthill_signals::base::BuiltinSignal;
pub use anthill_signals::params::Params;
pub use archive::{ArchiveClient, archive_store};
pub use arguments::KnowledgeArguments;
pub use commands::{ExposedRun, KnowledgeReport, RevokeReport, exposed_runs};
pub use external::DerivedLesson;
pub use handle::KnowledgeHandle;
use maintenance::{MaintenanceSchedule, SurveyResult};
pub use persistence::{claim_node_number, node_number};
pub use receipts::{ReceiptExpiry, delete_expired_receipts};
pub use replication::ReplicationArguments;
pub use verdicts::{JudgedRun, VerdictContext};

type Reply<T> = RpcReplyPort<Result<T, KnowledgeError>>;

/// A message to the knowledge actor.
enum KnowledgeMessage {
    /// Serves a recall, or records the outcome of a run.
    Run {
        request: RunRequest,
    },
    /// Takes a snapshot of the knowledge base for a job.
    TakeSnapshot {
        job_id: JobId,
        reply: Reply<SnapshotRef>,
    },
    ReleaseSnapshot {
        job_id: JobId,
    },
    /// Lists the jobs that have a snapshot.
    GetSnapshotJobs {
        reply: Reply<Vec<JobId>>,
    },
    /// Merges facts from the archive.
    Restore {
        facts: Vec<SignedFact>,
        reply: Reply<()>,
    },
    /// Adds a signal contributed by a person or another program.
    Contribute {
        contribution: Box<Contribution>,
        /// The key of the bundle version that ships the signal.
        version: Option<Digest>,
        reply: Reply<ContributionResult>,
    },
    /// One step in recording a person's verdict.
    Verdict(VerdictMessage),
    /// Runs a closure on the actor's state, for example for an erasure.
    Visit {
        visit: erasure::StateVisitor,
        reply: Reply<()>,
    },
    /// Lists the erased signals.
    GetErased {
        reply: Reply<ErasedSignals>,
    },
    /// Revokes signals.
    Revoke {
        what: Revocation,
        why: TombstoneReason,
        tenant: u128,
        reply: Reply<RevocationResult>,
    },
    /// Imports facts from an outside source, such as a file.
    Import {
        facts: Vec<Fact>,
        reply: Reply<MergeReport>,
    },
    /// Copies the knowledge base for a report, including the search index for `scope`.
    Report {
        scope: Option<ScopePath>,
        reply: Reply<KnowledgeReport>,
    },
    /// Returns the subset of `signals` that a tenant may read.
    FilterReadable {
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
    /// Reads the track record of each option of a submission choice, such as a job shape or a role.
    GetRecords {
        options: Vec<SignalId>,
        scope: ScopePath,
        tenant: u128,
        reply: Reply<Vec<TrackRecord>>,
    },
    /// A request from an external agent, or a curation change.
    External {
        message: ExternalMessage,
    },
    /// One step in withdrawing a bundle version.
    Withdrawal(WithdrawalMessage),
    /// An input for replication.
    Gossip {
        input: GossipInput,
    },
    /// Internal: the node has joined a fleet.
    FleetJoined,
    /// Internal: a receipt lookup in the store has finished.
    ReceiptLoaded {
        found: Result<Option<ReceiptRow>, KnowledgeError>,
        request: RunRequest,
        permit: MailboxPermit,
    },
    /// Internal: the embedder has responded for these signals.
    SignalsEmbedded {
        signals: Vec<(DocumentId, String)>,
        vectors: Result<Vec<Vec<i8>>, KnowledgeError>,
    },
    /// Internal: a batch write has finished. `waiting` is the gossip that was deferred until then.
    BatchEnded {
        outcome: Result<(), KnowledgeError>,
        waiting: DeferredGossip,
    },
    /// Internal: the maintenance timer has fired.
    Tick,
    /// Starts writing the pending batch, after the messages that were queued before.
    Flush,
    /// Internal: the background scan of all facts has finished.
    SurveyFinished {
        surveyed: Box<SurveyResult>,
    },
}

struct KnowledgeActor;

struct KnowledgeState {
    arguments: KnowledgeArguments,
    myself: ActorRef<Envelope<KnowledgeMessage>>,
    base: KnowledgeBase,
    node: u64,
    incarnation: u32,
    batch: WriteBatch,
    started_at: Timestamp,
    archive_queue: ArchiveQueue,
    /// Keys of stored rows whose facts were not loaded. These rows are deleted the next time that facts are removed, rather
    /// than at startup, so that a single start with a wrong clock loses nothing.
    unloaded: BTreeSet<Vec<u8>>,
    /// The stored circuit breakers, by tenant and guard.
    breakers: BTreeMap<(u128, SignalId), Breaker>,
    /// The number of rows that were unreadable at startup.
    damaged: usize,
    recent: ReceiptCache,
    overruled: OverruledRuns,
    open_receipts: OpenReceipts,
    bundle_versions: BundleVersions,
    /// The snapshots of running jobs.
    snapshots: BTreeMap<JobId, KnowledgeSnapshot>,
    /// The error of a failed write. Memory is then ahead of the store, so the actor stops acknowledging requests and
    /// replicating.
    write_error: Option<KnowledgeError>,
    schedule: MaintenanceSchedule,
    embedding: EmbeddingProgress,
    fleet: FleetState,
    /// Replicates facts with other nodes. `None` for a standalone node.
    replicator: Option<Replicator>,
    /// Gossip that is deferred until the facts are durable.
    outgoing: DurabilityBarrier,
    /// The stream versions as last persisted.
    persisted_versions: VersionVector,
    tasks: JoinSet<()>,
}

impl Actor for KnowledgeActor {
    type Msg = Envelope<KnowledgeMessage>;
    type State = KnowledgeState;
    type Arguments = (KnowledgeArguments, FleetState);

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        (arguments, fleet): (KnowledgeArguments, FleetState),
    ) -> Result<KnowledgeState, ActorProcessingErr> {
        let mut kept = StoredKnowledge::load(&*arguments.store).await?;
        let cuts = std::mem::take(&mut kept.snapshots);
        let is_old = kept.has_old_format || kept.has_old_keys;
        let mut state = KnowledgeState::open(arguments, fleet, myself, kept);
        state.fleet.node.store(state.node, Ordering::Relaxed);
        state.persist_node();
        if is_old {
            state.rewrite_all_facts();
        }
        state.restore_vectors();
        state.restore_snapshots(cuts);
        state.reconcile().await?;
        let upgraded = state.base.upgrade_conventions(state.now());
        state.persist_and_replicate(&upgraded);
        state.overruled.runs.extend(state.base.revised_elsewhere());
        state.load_overruled_runs();
        state.embed_backlog().await;
        state.flush();
        state.start_ticker();
        state.start_replication();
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
        let mut has_concluded = false;
        for (message, permit) in mail.open() {
            has_concluded = matches!(
                message,
                KnowledgeMessage::Run {
                    request: RunRequest::Conclude { .. }
                }
            );
            state.handle_message(message, permit);
        }
        if state.must_restart() {
            return Err("the fact archive did not accept a batch".into());
        }
        while state.tasks.try_join_next().is_some() {}
        state.load_overruled_runs();
        state.report_outages();
        state.persist_breakers();
        if has_concluded {
            // Outcomes that are already in the mailbox can share this one's sync.
            let flush = Envelope::internal(KnowledgeMessage::Flush);
            return Ok(state
                .myself
                .send_message(flush)
                .map_err(|error| error.map(drop))?);
        }
        state.flush();
        Ok(())
    }
}

impl KnowledgeState {
    fn open(
        arguments: KnowledgeArguments,
        fleet: FleetState,
        myself: ActorRef<Envelope<KnowledgeMessage>>,
        knowledge: StoredKnowledge,
    ) -> Self {
        let now = arguments.clock.now();
        let StoredKnowledge {
            node,
            facts,
            breakers,
            vectors,
            snapshots: _,
            open_receipts,
            bundle_versions,
            mut keys,
            proofs,
            has_old_format,
            has_old_keys,
            damaged,
            newer,
        } = knowledge;
        let mut batch = WriteBatch::default();
        if has_old_format {
            for (of, breaker) in &breakers {
                let (key, value) = persistence::breaker_row(*of, breaker);
                batch.put(key, Some(value));
            }
        }
        if let Some(service) = &arguments.guards {
            service.restore_breakers(breakers.clone());
        }
        let node = node.unwrap_or_else(|| NodeRow::new(arguments.node, now));
        let opening = KnowledgeInit {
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
        for key in persistence::restore_proofs(&mut base, proofs) {
            batch.put(persistence::proof_key(&key), None);
        }
        tracing::info!(facts = keys.len(), damaged, newer, "knowledge store opened");
        metrics::record_damaged_rows(damaged);
        base.take_removed();
        let entries = base.replica().entries().into_iter();
        let loaded = entries.filter(|row| row.origin() != FactOrigin::BUILTIN).count();
        if has_old_format || has_old_keys || loaded != keys.len() {
            for fact in base.facts() {
                keys.remove(&codec::row_key(&fact));
            }
        } else {
            keys.clear();
        }
        Self {
            base,
            arguments,
            myself,
            node: node.node,
            incarnation: node.inc,
            started_at: now,
            batch,
            archive_queue: ArchiveQueue::default(),
            unloaded: keys,
            breakers,
            damaged,
            recent: ReceiptCache::default(),
            overruled: OverruledRuns::default(),
            open_receipts,
            bundle_versions,
            snapshots: BTreeMap::new(),
            write_error: None,
            schedule: MaintenanceSchedule::default(),
            embedding: EmbeddingProgress::new(vectors),
            fleet,
            replicator: None,
            outgoing: DurabilityBarrier::default(),
            persisted_versions: VersionVector::new(),
            tasks: JoinSet::new(),
        }
    }

    fn now(&self) -> u64 {
        self.arguments.clock.now().0
    }

    fn report(&mut self, scope: Option<&ScopePath>) -> KnowledgeReport {
        KnowledgeReport {
            base: self.base.copy_for_reports(scope),
            node: self.node,
            breakers: self.breakers.clone(),
            damaged: self.damaged,
            reporting: self.open_receipts.reporting.clone(),
        }
    }

    fn handle_message(&mut self, message: KnowledgeMessage, permit: MailboxPermit) {
        match message {
            KnowledgeMessage::Run { request } => self.on_run_request(request, permit),
            KnowledgeMessage::TakeSnapshot { job_id, reply } => self.on_take_snapshot(job_id, reply, permit),
            KnowledgeMessage::ReleaseSnapshot { job_id } => self.release_snapshot(job_id),
            KnowledgeMessage::GetSnapshotJobs { reply } => {
                drop(reply.send(Ok(self.snapshots.keys().copied().collect())));
            }
            KnowledgeMessage::Restore { facts, reply } => {
                self.restore(facts);
                self.reply_when_durable((), reply, permit);
            }
            // An export must not contain a fact that a crash could still lose.
            KnowledgeMessage::Report { scope, reply } => {
                self.flush_counters();
                let report = self.report(scope.as_ref());
                self.reply_when_durable(report, reply, permit);
            }
            KnowledgeMessage::FilterReadable {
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
                self.reply_when_durable((), reply, permit);
            }
            KnowledgeMessage::GetErased { reply } => drop(reply.send(Ok(self.base.erased_signals()))),
            KnowledgeMessage::Revoke {
                what,
                why,
                tenant,
                reply,
            } => {
                let revoked = self.base.revoke(&what, why, tenant, self.now());
                self.persist_and_replicate(&revoked.facts);
                self.reply_when_durable(revoked, reply, permit);
            }
            KnowledgeMessage::Import { facts, reply } => {
                let imported = self.base.import(facts, self.now());
                self.persist_and_replicate(&imported.new_facts);
                self.persist_and_replicate(&imported.written);
                self.reply_when_durable(imported, reply, permit);
            }
            KnowledgeMessage::External { message } => self.on_external(message, permit),
            KnowledgeMessage::Gossip { input } => self.on_gossip(input),
            KnowledgeMessage::FleetJoined => self.start_replication(),
            KnowledgeMessage::ReceiptLoaded {
                found,
                request,
                permit,
            } => self.on_receipt_loaded(found, request, permit),
            KnowledgeMessage::SignalsEmbedded { signals, vectors } => {
                self.on_signals_embedded(&signals, vectors);
            }
            KnowledgeMessage::BatchEnded { outcome, waiting } => self.on_batch_ended(outcome, waiting),
            KnowledgeMessage::Flush => {}
            KnowledgeMessage::Tick => self.on_tick(),
            KnowledgeMessage::SurveyFinished { surveyed } => self.on_survey_finished(*surveyed),
        }
    }

    /// Handles a request at once if its receipt is cached. Otherwise looks the receipt up in the store first.
    fn on_run_request(&mut self, mut request: RunRequest, permit: MailboxPermit) {
        if let Some(error) = &self.write_error {
            request.fail(error.clone());
            return;
        }
        let id = request.receipt_id();
        if self.recent.receipts.contains_key(&id) {
            self.serve_run_request(request, permit);
            return;
        }
        let store = Arc::clone(&self.arguments.store);
        let myself = self.myself.clone();
        let archive = self.arguments.archive.clone();
        self.tasks.spawn(async move {
            let found = match request.drop_counted_outcomes(archive.as_ref()).await {
                Ok(()) => store.receipt(id).await,
                Err(error) => Err(error),
            };
            let mail = KnowledgeMessage::ReceiptLoaded {
                found,
                request,
                permit,
            };
            // If the actor has stopped, the request is dropped and the caller gets an error.
            let _ = myself.send_message(Envelope::internal(mail));
        });
    }

    fn on_receipt_loaded(
        &mut self,
        found: Result<Option<ReceiptRow>, KnowledgeError>,
        question: RunRequest,
        permit: MailboxPermit,
    ) {
        let is_known = self.recent.receipts.contains_key(&question.receipt_id());
        let read = found.and_then(|row| {
            let read = |row: ReceiptRow| Ok((persistence::decode_receipt(&row)?, row.conclusion.is_some()));
            row.map(read).transpose()
        });
        match read {
            Err(error) => question.fail(error),
            Ok(Some((receipt, is_concluded))) if !is_known => {
                self.recent.put(receipt, is_concluded);
                self.serve_run_request(question, permit);
            }
            Ok(_) => self.serve_run_request(question, permit),
        }
    }

    /// Handles a request whose receipt, if it exists, is now cached.
    fn serve_run_request(&mut self, question: RunRequest, permit: MailboxPermit) {
        if let Some(error) = &self.write_error {
            question.fail(error.clone());
            return;
        }
        match question {
            RunRequest::Recall {
                request,
                vector,
                reply,
            } => self.recall(&request, vector.as_ref(), reply, permit),
            RunRequest::Conclude {
                conclusion,
                was_stored,
                reply,
            } => {
                if was_stored && !self.recent.receipts.contains_key(&conclusion.receipt.receipt_id) {
                    let detail = "the receipt was deleted with its job".to_owned();
                    return drop(reply.send(Err(KnowledgeError::Refused { detail })));
                }
                if self.may_have_lost(&conclusion.receipt) {
                    self.adopt_receipt(&conclusion.receipt);
                }
                match self.conclude(*conclusion, None) {
                    Ok(()) => self.reply_when_durable((), reply, permit),
                    Err(error) => drop(reply.send(Err(error))),
                }
            }
        }
    }

    fn recall(
        &mut self,
        ask: &RecallRequest,
        vector: Option<&Vector>,
        reply: Reply<Receipt>,
        permit: MailboxPermit,
    ) {
        if let Some((receipt, _)) = self.recent.receipts.get(&ask.receipt_id) {
            let receipt = receipt.clone();
            self.reply_when_durable(receipt, reply, permit);
            return;
        }
        let now = self.now();
        let enlisted = self.base.register_models(ask, now);
        self.persist_and_replicate(&enlisted);
        self.ensure_tenant_guards(&ask.tenant);
        let receipt = match (ask.cut, self.snapshots.get(&ask.job_id)) {
            (None, _) => self.base.recall_with_vector(ask, vector, now),
            (Some(cut), Some(snapshot)) if snapshot.cut == cut => {
                self.base.recall_at(snapshot, ask, vector, now)
            }
            (Some(_), _) => return drop(reply.send(Err(KnowledgeError::CutGone))),
        };
        self.issue_receipt(&receipt);
        self.reply_when_written(receipt, reply, permit, false);
    }

    /// Queues a new receipt for storage and caches it, before it is returned.
    fn issue_receipt(&mut self, receipt: &Receipt) {
        run_request::log_model_choice(receipt);
        metrics::record_recall(receipt);
        self.batch.add_receipt(persistence::receipt_row(receipt));
        self.recent.put(receipt.clone(), false);
    }

    fn conclude(
        &mut self,
        mut conclusion: RunReport,
        used: Option<Vec<SignalId>>,
    ) -> Result<(), KnowledgeError> {
        let id = conclusion.receipt.receipt_id;
        if chosen_signal_id(&conclusion.receipt).is_some() {
            // The receipt of a choice is derived from the job's journal.
            conclusion.receipt.at = conclusion.at;
            self.adopt_receipt(&conclusion.receipt);
        } else if self.arguments.archive.is_some() {
            // After a failover, the receipt is known only from the job's journal.
            self.adopt_receipt(&conclusion.receipt);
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
        if self.bundle_versions.is_withdrawn(conclusion.version)
            || self.cluster_verdict(&conclusion.receipt).is_some()
        {
            conclusion.outcomes.clear();
        }
        let now = self.arguments.clock.now();
        let concluded = self.base.record_outcome(&conclusion, now.0);
        metrics::record_conclusion(&concluded);
        let mut row = ConclusionRow::new(&conclusion, &concluded, now);
        row.used = used;
        self.batch.add_conclusion(id, persistence::encode(&row));
        self.recent.put_conclusion(id, row);
        if !conclusion.outcomes.is_empty() {
            self.archive_outcome((conclusion.receipt.job_id, id));
        }
        self.persist_and_replicate(&concluded.facts);
        Ok(())
    }

    /// Whether a power failure may have lost a job's receipt: an earlier process issued it, and it is too young to have expired.
    fn may_have_lost(&self, receipt: &Receipt) -> bool {
        receipt.external.is_none()
            && chosen_signal_id(receipt).is_none()
            && receipt.at < self.started_at
            && self.now().saturating_sub(receipt.at.0) < self.arguments.params.receipt_life_ms
    }

    /// Stores a receipt that was not issued here, unless it is already cached.
    fn adopt_receipt(&mut self, receipt: &Receipt) {
        if !self.recent.receipts.contains_key(&receipt.receipt_id) {
            self.batch.add_receipt(persistence::receipt_row(receipt));
            self.recent.put(receipt.clone(), false);
        }
    }

    fn on_contribute(
        &mut self,
        contribution: &Contribution,
        version: Option<Digest>,
        reply: Reply<ContributionResult>,
        permit: MailboxPermit,
    ) {
        let taken = self.base.contribute(contribution, self.now());
        match taken {
            Ok(contributed) => {
                let by = version.map(|version| (version, contribution.tenant));
                self.bundle_versions.record_contributor(
                    contributed.signal,
                    by,
                    contributed.is_new,
                    &mut self.batch,
                );
                self.persist_and_replicate(&contributed.facts);
                self.reply_when_durable(contributed, reply, permit);
            }
            Err(SignalRejection { detail }) => drop(reply.send(Err(KnowledgeError::Refused { detail }))),
        }
    }

    /// Restores the embeddings that an earlier process stored.
    fn restore_vectors(&mut self) {
        if let Some(embedder) = &self.arguments.embedder {
            self.embedding.restore(&mut EmbeddingContext {
                base: &mut self.base,
                batch: &mut self.batch,
                embedder: &**embedder,
            });
        }
    }

    /// Requests the next batch of missing embeddings, unless one is in flight.
    fn embed_signals(&mut self) {
        let Some(embedder) = self.arguments.embedder.clone() else {
            return;
        };
        let wanted = self.embedding.next_batch(&mut self.base);
        if wanted.is_empty() {
            return;
        }
        let myself = self.myself.clone();
        let task = self.tasks.spawn(async move {
            let (signals, vectors) = embeddings::embed_signals(&*embedder, wanted).await;
            // If the actor has stopped, its successor requests the vectors again.
            let _ = myself.send_message(Envelope::internal(KnowledgeMessage::SignalsEmbedded {
                signals,
                vectors,
            }));
        });
        self.embedding.set_in_flight(task);
    }

    fn on_signals_embedded(
        &mut self,
        signals: &[(DocumentId, String)],
        vectors: Result<Vec<Vec<i8>>, KnowledgeError>,
    ) {
        let Some(embedder) = self.arguments.embedder.clone() else {
            return;
        };
        let place = &mut EmbeddingContext {
            base: &mut self.base,
            batch: &mut self.batch,
            embedder: &*embedder,
        };
        if self.embedding.on_response(place, signals, vectors) {
            self.embed_signals();
        }
    }

    /// Starts replication, either now or when the node joins a fleet.
    fn start_replication(&mut self) {
        let given = self.fleet.replication.borrow().clone();
        let Some(given) = given else {
            let mut fleet = self.fleet.replication.subscribe();
            let myself = self.myself.clone();
            self.tasks.spawn(async move {
                if fleet.wait_for(Option::is_some).await.is_ok() {
                    // If the actor has stopped, its successor checks for a fleet at startup.
                    let _ = myself.send_message(Envelope::internal(KnowledgeMessage::FleetJoined));
                }
            });
            return;
        };
        let groups = self.arguments.groups.clone();
        // The fallback node number in the arguments is random at each start, so it can serve as a seed.
        let seed = self.arguments.node;
        self.replicator = Some(Replicator::new(
            given,
            self.node,
            groups,
            self.fleet.clone(),
            seed,
        ));
        self.schedule_round();
    }

    /// Passes an input to the replicator. Does nothing after a failed write, because peers would otherwise receive facts that
    /// this node will lose.
    fn on_gossip(&mut self, input: GossipInput) {
        let now = self.now();
        let is_round = matches!(input, GossipInput::Round);
        let Some(exchange) = self.replicator.as_mut().filter(|_| self.write_error.is_none()) else {
            return;
        };
        let (news, messages) = exchange.handle(input, &mut self.base, now);
        self.persist_and_replicate(&news);
        let messages = self.outgoing.release_or_buffer(messages);
        if let Some(exchange) = &self.replicator {
            exchange.send(messages);
        }
        if is_round {
            self.delete_unloaded_rows();
            self.schedule_round();
        }
    }

    /// Schedules the next gossip round. Each round schedules its successor, so rounds do not pile up while the actor is
    /// busy.
    fn schedule_round(&mut self) {
        let Some(exchange) = &mut self.replicator else {
            return;
        };
        let pause = exchange.next_round_delay();
        let myself = self.myself.clone();
        self.tasks.spawn(async move {
            tokio::time::sleep(pause).await;
            let input = GossipInput::Round;
            // If the actor has stopped, its successor schedules its own rounds.
            let _ = myself.send_message(Envelope::internal(KnowledgeMessage::Gossip { input }));
        });
    }

    fn publish_guards(&self) {
        if let Some(service) = &self.arguments.guards {
            service.refresh(&self.base, self.now());
        }
    }

    /// Publishes a tenant's guards before its first run starts.
    fn ensure_tenant_guards(&self, tenant: &TenantId) {
        let tenant = FactOrigin::tenant_number(tenant);
        if self
            .arguments
            .guards
            .as_ref()
            .is_some_and(|service| service.register_tenant(tenant))
        {
            self.publish_guards();
        }
    }

    /// Records the tool outages detected here as facts, so that all of the tenant's nodes stop calling those tools.
    /// This happens within one gossip round in a fleet, and by the next tick on a standalone node.
    fn report_outages(&mut self) {
        let found = self
            .arguments
            .guards
            .as_ref()
            .map(|service| service.take_outages());
        let mut facts = Vec::new();
        let now = self.now();
        for (tenant, outage) in found.unwrap_or_default() {
            match self.base.record_outage(&outage, tenant, now) {
                Ok(noted) => facts.extend(noted.facts),
                Err(SignalRejection { detail }) => tracing::warn!(detail, "failed to report an outage"),
            }
        }
        self.persist_and_replicate(&facts);
    }

    /// Adds changed breakers to the pending batch. A run concludes after its tool calls, so the breaker
    /// changes that they caused are durable no later than its conclusion.
    fn persist_breakers(&mut self) {
        let Some(service) = &self.arguments.guards else {
            return;
        };
        for (of, breaker) in service.take_changed_breakers() {
            if let Some(breaker) = breaker {
                let (key, value) = persistence::breaker_row(of, &breaker);
                self.batch.put(key, Some(value));
                self.breakers.insert(of, breaker);
            } else {
                self.batch.put(persistence::breaker_key(of), None);
                self.breakers.remove(&of);
            }
        }
    }

    /// Queues facts for the store, the archive and the peers, along with the updated stream versions.
    fn persist_and_replicate(&mut self, facts: &[Fact]) {
        self.outgoing.record_facts(facts, self.node);
        self.archive_new(facts);
        self.persist_locally(facts);
    }

    /// Like [`Self::persist_and_replicate`], but for facts that neither the peers nor the archive need from this node.
    fn persist_locally(&mut self, facts: &[Fact]) {
        if facts.is_empty() {
            return;
        }
        for fact in facts {
            // A tombstone or a limit may have rejected or removed the fact.
            if self.base.replica().fact(fact.entry()).is_none() {
                continue;
            }
            self.track_revision(fact);
            let (key, value) = codec::encode_row(fact);
            let proof = self.base.replica().proof(fact).map(persistence::proof_value);
            if proof.is_some() || fact.origin().node != self.node {
                self.batch.put(persistence::proof_key(&key), proof);
            }
            self.unloaded.remove(&key);
            self.batch.put(key, Some(value));
        }
        self.persist_node();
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
    fn rewrite_all_facts(&mut self) {
        let facts = self.base.facts();
        self.persist_and_replicate(&facts);
        self.delete_unloaded_rows();
        tracing::info!(facts = facts.len(), "migrated knowledge from an older version");
    }

    fn persist_node(&mut self) {
        self.persisted_versions = self.base.versions();
        let (key, value) = persistence::node_row(&NodeRow {
            node: self.node,
            inc: self.incarnation,
            versions: self.persisted_versions.clone(),
        });
        self.batch.put(key, Some(value));
    }

    /// Deletes the rows of facts that the base has removed.
    fn delete_removed_rows(&mut self) {
        let mut removed = self.base.take_removed();
        removed.retain(|fact| self.base.replica().fact(fact.entry()).is_none());
        if !removed.is_empty() {
            self.unloaded.extend(removed.iter().map(codec::row_key));
            self.delete_unloaded_rows();
            self.archive_removal(removed);
        }
    }

    fn delete_unloaded_rows(&mut self) {
        for key in std::mem::take(&mut self.unloaded) {
            self.batch.put(persistence::proof_key(&key), None);
            self.batch.put(key, None);
        }
    }

    fn reply_when_durable<T: Send + 'static>(&mut self, answer: T, reply: Reply<T>, permit: MailboxPermit) {
        self.reply_when_written(answer, reply, permit, true);
    }

    fn reply_when_written<T: Send + 'static>(
        &mut self,
        answer: T,
        reply: Reply<T>,
        permit: MailboxPermit,
        needs_sync: bool,
    ) {
        if let Some(error) = &self.write_error {
            let _ = reply.send(Err(error.clone()));
            return;
        }
        self.batch.add_waiter(
            Box::new(move |outcome| {
                drop(permit);
                // A caller that has given up retries with the same id.
                let _ = reply.send(outcome.map(|()| answer));
            }),
            needs_sync,
        );
    }

    /// Starts writing the pending batch, unless a write is in flight.
    fn flush(&mut self) {
        self.delete_removed_rows();
        self.persist_undo_log();
        let Some((batch, waiters, needs_sync)) = self.batch.start_write() else {
            return;
        };
        if let Some(error) = &self.write_error {
            let error = error.clone();
            for waiter in waiters {
                waiter(Err(error.clone()));
            }
            self.batch.finish_write();
            return;
        }
        let waiting = self.outgoing.start_batch();
        let archiving = self.take_archive_write();
        let store = Arc::clone(&self.arguments.store);
        let myself = self.myself.clone();
        self.tasks.spawn(async move {
            let outcome = match archiving.await {
                Ok(()) if needs_sync => store.commit(batch).await,
                Ok(()) => store.commit_unsynced(batch).await,
                failed => failed,
            };
            for waiter in waiters {
                waiter(outcome.clone());
            }
            let _ = myself.send_message(Envelope::internal(KnowledgeMessage::BatchEnded {
                outcome,
                waiting,
            }));
        });
    }

    fn on_batch_ended(&mut self, outcome: Result<(), KnowledgeError>, waiting: DeferredGossip) {
        self.batch.finish_write();
        if let Err(error) = outcome {
            self.write_error = Some(error.clone());
            if !self.must_restart() {
                tracing::error!(%error, "cannot store knowledge; further updates are rejected");
                metrics::record_write_failure();
            }
            return;
        }
        let batch = self.outgoing.finish_batch(waiting);
        // A standalone node sends nothing. Peers pull its earlier facts once it joins a fleet.
        if let Some(exchange) = &mut self.replicator {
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
