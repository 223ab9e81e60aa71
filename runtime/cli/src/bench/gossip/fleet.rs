//! An in-process fleet whose nodes each have a knowledge actor and peer links, as daemons do.
//!
//! Messages are dropped between a node's knowledge actor and its links. Dropping network packets would require root,
//! and TCP would turn the loss into delay.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ScopePath, TaskId, TenantId};
use anthill_contracts::job::spec::Quality;
use anthill_contracts::knowledge::recall::{RecallRequest, RunReport};
use anthill_contracts::knowledge::signal::{
    BundleClass, EvidenceClass, FactOrigin, Polarity, Proposal, Receipt, ScoredOutcome, SignalBody, Trigger,
    Visibility, worker_receipt,
};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::fleet::{PeerCard, PeerEvents};
use anthill_contracts::ports::knowledge::{Knowledge as _, KnowledgeError, KnowledgeStore};
use anthill_contracts::ports::transport::Transport;
use anthill_fleet::{Credentials, FLEET_DIR, JoinRights, Links, LinksArguments, join};
use anthill_knowledge::{BuiltinSignal, KnowledgeArguments, KnowledgeHandle, Params, ReplicationArguments};
use anthill_signals::base::Contribution;
use anthill_store::{KnowledgeDb, MemoryKnowledge, StoreOptions};
use futures::StreamExt as _;
use futures::future::{BoxFuture, try_join, try_join_all};
use futures::stream::FuturesUnordered;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use super::connection_error;
use crate::boot::{self, random};
use crate::open_files;

/// The largest fleet that uses stores on disk. With more nodes, the machine's single disk would dominate the results.
const NODES_ON_DISK_MAX: usize = 8;

/// In lossy mode, one in this many messages is dropped.
const DROP_ONE_IN: u128 = 10;

const JOIN_TOKEN_TTL_MS: u64 = 60_000;

/// The timeout for waiting on the fleet. Exceeding it is an error, so that a fault is not reported as a slow
/// result.
const TIMEOUT: Duration = Duration::from_mins(1);

/// File descriptors per pair of nodes: two links (control and facts) with two ends each, doubled while both nodes dial.
const FILES_PER_PAIR: usize = 8;

/// File descriptors per node, excluding links.
const FILES_PER_NODE: usize = 16;

/// The action schema of a run's strategy.
const SCHEMA: &str = "bench_way";

/// A fully connected fleet.
pub(super) struct BenchFleet {
    clock: Arc<dyn Clock>,
    nodes: Vec<BenchFleetNode>,
    /// One strategy per run; see [`run_strategy`].
    strategies: Arc<[BuiltinSignal]>,
    runs: usize,
    is_on_disk: bool,
    is_lossy: Arc<AtomicBool>,
    /// Declared last, so that it is dropped last.
    folder: TempDir,
}

struct BenchFleetNode {
    knowledge: KnowledgeHandle,
    observer: Arc<LinkObserver>,
    transport: Arc<LossyTransport>,
    store: Arc<dyn KnowledgeStore>,
    stop: Box<dyn FnOnce() + Send>,
    task: JoinHandle<()>,
}

/// Measurements of one outcome's propagation through the fleet.
pub(super) struct PropagationSample {
    /// Time until recalls on all other nodes have read the outcome.
    pub(super) visible_ms: f64,
    /// Time until the outcome was durable on its own node.
    pub(super) durable_ms: f64,
    /// Mean number of bytes that the originating node sent per peer, until the outcome was both durable and visible on all
    /// nodes.
    pub(super) message_bytes: usize,
}

/// Forwards link events to a node's knowledge actor, and publishes them to the benchmark.
struct LinkObserver {
    knowledge: KnowledgeHandle,
    /// The currently connected peers.
    peers: watch::Sender<BTreeSet<u64>>,
    /// Notified after a peer's message has been passed to the knowledge actor.
    arrivals: watch::Sender<()>,
}

impl PeerEvents for LinkObserver {
    fn connected(&self, peer: PeerCard) {
        let node = peer.node;
        self.knowledge.connected(peer);
        self.peers.send_modify(|peers| {
            peers.insert(node);
        });
    }

    fn gone(&self, node: u64) {
        self.knowledge.gone(node);
        self.peers.send_modify(|peers| {
            peers.remove(&node);
        });
    }

    fn arrived(&self, from: u64, message: Vec<u8>) {
        self.knowledge.arrived(from, message);
        self.arrivals.send_replace(());
    }
}

/// A transport that counts the bytes sent and, in lossy mode, drops some messages.
struct LossyTransport {
    links: Links,
    sent_bytes: AtomicUsize,
    is_lossy: Arc<AtomicBool>,
}

impl Transport for LossyTransport {
    fn send(&self, to: u64, message: Vec<u8>) {
        self.sent_bytes.fetch_add(message.len(), Ordering::Relaxed);
        let is_lost = self.is_lossy.load(Ordering::Relaxed) && random().is_multiple_of(DROP_ONE_IN);
        if !is_lost {
            self.links.send(to, message);
        }
    }
}

impl BenchFleet {
    /// Starts `count` nodes, with enough built-in strategies for `runs` runs.
    pub(super) async fn start(dir: &Path, count: usize, runs: usize) -> Result<Self, UserError> {
        let files = count * (count - 1) / 2 * FILES_PER_PAIR + count * FILES_PER_NODE;
        open_files::require_limit(files as u64)?;
        let folder = tempfile::Builder::new().prefix("anthill-bench-").tempdir_in(dir);
        let mut fleet = Self {
            clock: boot::clock(),
            nodes: Vec::with_capacity(count),
            strategies: (0..runs).map(run_strategy).collect(),
            runs: 0,
            is_on_disk: count <= NODES_ON_DISK_MAX,
            is_lossy: Arc::default(),
            folder: folder.map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?,
        };
        let mut keeper = None;
        for number in (1..).take(count) {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
                .await
                .map_err(connection_error)?;
            let address = listener.local_addr().map_err(connection_error)?.to_string();
            let credentials = Box::pin(fleet.enrol(number, keeper.as_ref())).await?;
            if keeper.is_none() {
                keeper = Some((credentials.clone(), address.clone()));
            }
            Box::pin(fleet.start_node(credentials, listener, address)).await?;
        }
        fleet.wait_for_links().await?;
        Ok(fleet)
    }

    /// Adds a node to the fleet through `keeper`, the node with the certificate authority. Creates the fleet if that is
    /// `None`.
    async fn enrol(
        &self,
        number: u64,
        keeper: Option<&(Credentials, String)>,
    ) -> Result<Credentials, UserError> {
        let name = node_name(number);
        let clock = Arc::clone(&self.clock);
        let folder = self.folder.path().join(&name).join(FLEET_DIR);
        let Some((keeper, address)) = keeper else {
            return Credentials::create(&folder, number, &name, clock);
        };
        let ends = Timestamp(clock.now().0 + JOIN_TOKEN_TTL_MS);
        let token = keeper.create_token(ends, None, JoinRights::default())?;
        join(&folder, address, &token, number, &name, clock).await
    }

    /// Starts an enrolled node.
    async fn start_node(
        &mut self,
        credentials: Credentials,
        listener: TcpListener,
        address: String,
    ) -> Result<(), UserError> {
        let number = credentials.node();
        let store: Arc<dyn KnowledgeStore> = if self.is_on_disk {
            let data_dir = self.folder.path().join(node_name(number));
            Arc::new(KnowledgeDb::open(&data_dir, StoreOptions::default())?)
        } else {
            Arc::new(MemoryKnowledge::default())
        };
        let arguments = KnowledgeArguments {
            builtins: Arc::clone(&self.strategies),
            // Disable the control group, whose recalls return no signals.
            params: Params {
                control_share: 0.0,
                ..Params::default()
            },
            ..KnowledgeArguments::new(Arc::clone(&store), Arc::clone(&self.clock), number)
        };
        let knowledge = KnowledgeHandle::unbound(&arguments);
        let observer = Arc::new(LinkObserver {
            knowledge: knowledge.clone(),
            peers: watch::Sender::default(),
            arrivals: watch::Sender::default(),
        });
        let tenant = TenantId::default();
        let links = Links::start(LinksArguments {
            credentials: credentials.clone(),
            listener,
            address,
            seeds: Vec::new(),
            card: PeerCard {
                node: number,
                tenants: BTreeSet::from([FactOrigin::tenant_number(&tenant)]),
                groups: BTreeSet::new(),
            },
            version: env!("CARGO_PKG_VERSION").to_owned(),
            events: Arc::clone(&observer) as _,
            handler: Arc::new(knowledge.clone()),
            clock: Arc::clone(&self.clock),
        });
        let transport = Arc::new(LossyTransport {
            links,
            sent_bytes: AtomicUsize::new(0),
            is_lossy: Arc::clone(&self.is_lossy),
        });
        knowledge.add_tenants(&[tenant]);
        // The knowledge actor and the links now form a reference cycle. Both are stopped at the end, and freed when the
        // process exits.
        knowledge.start_replication(ReplicationArguments {
            transport: Arc::clone(&transport) as _,
            signatures: Arc::new(credentials),
        });
        let spawned = knowledge.spawn(arguments).await;
        let (cell, task) = spawned.map_err(|error| UserError::new(&codes::KNOWLEDGE_AWAY, error))?;
        self.nodes.push(BenchFleetNode {
            knowledge,
            observer,
            transport,
            store,
            stop: Box::new(move || cell.stop(None)),
            task,
        });
        Ok(())
    }

    async fn wait_for_links(&self) -> Result<(), UserError> {
        for node in &self.nodes {
            let mut peers = node.observer.peers.subscribe();
            let whole = peers.wait_for(|peers| peers.len() + 1 == self.nodes.len());
            if timeout(TIMEOUT, whole).await.is_err() {
                return Err(timeout_error("the nodes are not fully connected"));
            }
        }
        Ok(())
    }

    pub(super) const fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(super) const fn is_on_disk(&self) -> bool {
        self.is_on_disk
    }

    pub(super) fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    /// Starts dropping 10 % of messages.
    pub(super) fn enable_message_loss(&self) {
        self.is_lossy.store(true, Ordering::Relaxed);
    }

    /// Contributes the next run's strategy on the node at index `place`, as a starting job would. This sends the
    /// scope's name to the fleet in advance, so that the name is not part of the measured message.
    pub(super) async fn start_run(&self, place: usize) -> Result<(), UserError> {
        let way = run_strategy(self.runs);
        let contribution = Contribution {
            scope: way.scope,
            proposal: Proposal {
                polarity: way.polarity,
                body: way.body,
                trigger: way.trigger,
                parents: Vec::new(),
                source: way.source,
            },
            tenant: FactOrigin::tenant_number(&TenantId::default()),
            share: Visibility::default(),
            born_in: None,
            bundle: BundleClass::default(),
        };
        self.nodes[place].knowledge.contribute(contribution).await?;
        Ok(())
    }

    /// Ends the next run successfully on the node at index `place`, and waits until all other nodes see the outcome.
    pub(super) async fn finish_run(&mut self, place: usize) -> Result<PropagationSample, UserError> {
        let run = self.runs;
        let own = &self.nodes[place];
        self.runs += 1;
        let receipt = own.knowledge.recall(recall_request(run)).await?;
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != place);
        // Subscribe first: a message may arrive before the run's own node reports completion.
        let looks = others.map(|(_, node)| {
            let arrivals = node.observer.arrivals.subscribe();
            wait_for_outcome(node.knowledge.clone(), run, arrivals)
        });
        // Recall from a spawned task, as agents do. On the benchmark's own thread, the recalls would wait for
        // a core while the nodes use all of them.
        let mut looking = JoinSet::new();
        looking.spawn(try_join_all(looks));
        let sent_before = own.transport.sent_bytes.load(Ordering::Relaxed);
        let started = self.clock.mono();
        let at = self.clock.now();
        let concluding = async {
            own.knowledge.conclude(success_report(receipt, at)).await?;
            Ok::<Duration, UserError>(self.clock.mono().saturating_sub(started))
        };
        let looked = async {
            let mut last = at;
            while let Some(joined) = looking.join_next().await {
                let seen = joined.map_err(|error| UserError::new(&codes::DEFECT, error))??;
                last = seen.into_iter().fold(last, Timestamp::max);
            }
            Ok::<Timestamp, UserError>(last)
        };
        let ended = timeout(TIMEOUT, try_join(concluding, looked)).await;
        let (durable, last) = ended.map_err(|_| timeout_error("an outcome has not reached every node"))??;
        let sent_bytes = own.transport.sent_bytes.load(Ordering::Relaxed) - sent_before;
        Ok(PropagationSample {
            visible_ms: last.0.saturating_sub(at.0) as f64,
            durable_ms: durable.as_secs_f64() * 1e3,
            message_bytes: sent_bytes / (self.nodes.len() - 1),
        })
    }

    /// Stops all nodes and deletes their data.
    pub(super) async fn stop(self) -> Result<(), UserError> {
        for node in self.nodes {
            node.transport.links.clone().stop().await;
            (node.stop)();
            // All writes have been acknowledged, so the task's result does not matter.
            let _ = node.task.await;
            node.store.close()?;
        }
        let removed = self.folder.close();
        removed.map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))
    }
}

/// Waits until a recall on a node reflects a run's outcome, and returns that recall's timestamp. Each arriving message
/// starts a new recall. Recalls overlap, because each is slow: it returns only once its receipt is durable.
async fn wait_for_outcome(
    knowledge: KnowledgeHandle,
    run: usize,
    mut arrivals: watch::Receiver<()>,
) -> Result<Timestamp, UserError> {
    let mut recalls: FuturesUnordered<BoxFuture<'_, Result<Receipt, KnowledgeError>>> =
        FuturesUnordered::new();
    loop {
        tokio::select! {
            Ok(()) = arrivals.changed() => recalls.push(knowledge.recall(recall_request(run))),
            Some(receipt) = recalls.next() => {
                let receipt = receipt?;
                if reflects_outcome(&receipt) {
                    return Ok(receipt.at);
                }
            }
        }
    }
}

fn node_name(node: u64) -> String {
    format!("node-{node}")
}

fn timeout_error(what: &str) -> UserError {
    UserError::new(&codes::DEFECT, format!("{what} after {TIMEOUT:?}"))
}

/// Returns a scope that is unique to a run, so that there is no prior knowledge of it.
fn run_scope(run: usize) -> ScopePath {
    let scope = format!("bench-{run}").parse();
    scope.expect("a word and a number are a name")
}

fn strategy_arguments(run: usize) -> String {
    format!("{{\"run\":{run}}}")
}

/// Returns the strategy for a run's task. Every recall for the task selects it, because the task has no other.
fn run_strategy(run: usize) -> BuiltinSignal {
    BuiltinSignal {
        scope: run_scope(run),
        polarity: Polarity::Do,
        body: SignalBody::Action {
            schema: SCHEMA.to_owned(),
            args: strategy_arguments(run),
        },
        trigger: Trigger::default(),
        source: "bench".to_owned(),
        measured: Vec::new(),
    }
}

/// Returns the request that an agent would make before a run's task.
fn recall_request(run: usize) -> RecallRequest {
    let job_id = JobId::new(0, random());
    let task_id = TaskId::derive(job_id, "bench", None);
    RecallRequest {
        receipt_id: worker_receipt(task_id, 0),
        job_id,
        task_id,
        seed: Digest::of(task_id.as_bytes()),
        cut: None,
        peers: 1,
        tenant: TenantId::default(),
        scope: run_scope(run),
        bundle: BundleClass::default(),
        text: String::new(),
        state: BTreeMap::new(),
        schemas: vec![SCHEMA.to_owned()],
        ways: BTreeMap::from([(SCHEMA.to_owned(), vec![strategy_arguments(run)])]),
        reads_text: false,
        tokens_max: 512,
        slots_max: 1,
        models: Vec::new(),
        quality_min: Quality::default(),
        judge: EvidenceClass::Test,
    }
}

/// Returns the report of a run with a perfect score.
fn success_report(receipt: Receipt, at: Timestamp) -> RunReport {
    let outcome = ScoredOutcome {
        receipt_id: receipt.receipt_id,
        score_milli: 1000,
        class: EvidenceClass::Test,
        harm: false,
        at,
    };
    RunReport {
        receipt,
        outcomes: vec![outcome],
        proposals: Vec::new(),
        share: Visibility::default(),
        at,
        spent: None,
        refused: false,
        version: None,
    }
}

/// Whether a receipt reflects the run's outcome. The strategy's expected gain is zero before the run, and
/// positive afterwards.
fn reflects_outcome(receipt: &Receipt) -> bool {
    receipt.exposures.iter().any(|exposure| exposure.mean_micro > 0)
}
