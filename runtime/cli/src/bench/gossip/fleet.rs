//! Nodes that have joined one fleet, each with its knowledge behind its links, as daemons have.
//!
//! Messages are lost between the knowledge of a node and its links. Rejected: to lose packets of the network, which takes
//! root, and which TCP turns into delay.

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
    BundleClass, EvidenceClass, Origin, Outcome, Polarity, Proposal, Receipt, SignalBody, Trigger,
    Visibility, worker_receipt,
};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::fleet::{PeerCard, PeerEvents};
use anthill_contracts::ports::knowledge::{Knowledge as _, KnowledgeError, KnowledgeStore};
use anthill_contracts::ports::transport::Transport;
use anthill_fleet::{Credentials, FOLDER, Links, LinksArguments, Rights, join};
use anthill_knowledge::{Builtin, ExchangeArguments, KnowledgeArguments, KnowledgeHandle, Params};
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

use super::broken;
use crate::boot::{self, random};
use crate::open_files;

/// Most nodes that keep what they know on the disk: with more, the one disk of this machine would be measured.
const NODES_ON_DISK: usize = 8;

/// Of this many messages one is lost, where any are.
const LOSES_EACH: u128 = 10;

/// How long a node may take to join.
const TOKEN_MS: u64 = 60_000;

/// After this time something is wrong that no figure should hide.
const PATIENCE: Duration = Duration::from_mins(1);

/// Files that two nodes have open for each other: links for control and for facts, both ends of them, and as many again while
/// both nodes dial.
const FILES_OF_PAIR: usize = 8;

/// Files that a node has open for itself.
const FILES_OF_NODE: usize = 16;

/// The kind of action that says how a run works.
const SCHEMA: &str = "bench_way";

/// A fleet in which every node has links to every other one.
pub(super) struct Fleet {
    clock: Arc<dyn Clock>,
    nodes: Vec<Node>,
    /// How runs work, see [`way`].
    ways: Arc<[Builtin]>,
    /// Runs so far.
    runs: usize,
    is_on_disk: bool,
    is_lossy: Arc<AtomicBool>,
    /// Removed when the rest is gone.
    folder: TempDir,
}

struct Node {
    knowledge: KnowledgeHandle,
    observer: Arc<Observer>,
    carrier: Arc<Carrier>,
    store: Arc<dyn KnowledgeStore>,
    stop: Box<dyn FnOnce() + Send>,
    task: JoinHandle<()>,
}

/// How an outcome came to the fleet.
pub(super) struct Seen {
    /// Milliseconds until recalls on all other nodes have read it.
    pub(super) visible_ms: f64,
    /// Milliseconds until it was durable on its own node.
    pub(super) durable_ms: f64,
    /// Bytes that its node has sent to each other one meanwhile.
    pub(super) message_bytes: usize,
}

/// Hands on to the knowledge of a node what its links tell, and notes it.
struct Observer {
    knowledge: KnowledgeHandle,
    /// The nodes to which links lead.
    peers: watch::Sender<BTreeSet<u64>>,
    /// Changes when a message of another node lies before the knowledge.
    arrivals: watch::Sender<()>,
}

impl PeerEvents for Observer {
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

/// Carries the messages of a node, counts their bytes, and loses some where that is asked for.
struct Carrier {
    links: Links,
    sent_bytes: AtomicUsize,
    is_lossy: Arc<AtomicBool>,
}

impl Transport for Carrier {
    fn send(&self, to: u64, message: Vec<u8>) {
        self.sent_bytes.fetch_add(message.len(), Ordering::Relaxed);
        let is_lost = self.is_lossy.load(Ordering::Relaxed) && random().is_multiple_of(LOSES_EACH);
        if !is_lost {
            self.links.send(to, message);
        }
    }
}

impl Fleet {
    /// Starts this many nodes, which know enough ways to work for this many runs.
    pub(super) async fn start(dir: &Path, count: usize, runs: usize) -> Result<Self, UserError> {
        let files = count * (count - 1) / 2 * FILES_OF_PAIR + count * FILES_OF_NODE;
        open_files::demand(files as u64)?;
        let folder = tempfile::Builder::new().prefix("anthill-bench-").tempdir_in(dir);
        let mut fleet = Self {
            clock: boot::clock(),
            nodes: Vec::with_capacity(count),
            ways: (0..runs).map(way).collect(),
            runs: 0,
            is_on_disk: count <= NODES_ON_DISK,
            is_lossy: Arc::default(),
            folder: folder.map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?,
        };
        let mut keeper = None;
        for number in (1..).take(count) {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
                .await
                .map_err(broken)?;
            let address = listener.local_addr().map_err(broken)?.to_string();
            let credentials = Box::pin(fleet.enrol(number, keeper.as_ref())).await?;
            if keeper.is_none() {
                keeper = Some((credentials.clone(), address.clone()));
            }
            Box::pin(fleet.add(credentials, listener, address)).await?;
        }
        fleet.wait_for_links().await?;
        Ok(fleet)
    }

    /// Has a node join at the address of the one that keeps the authority; the first node makes it.
    async fn enrol(
        &self,
        number: u64,
        keeper: Option<&(Credentials, String)>,
    ) -> Result<Credentials, UserError> {
        let name = name_of(number);
        let clock = Arc::clone(&self.clock);
        let folder = self.folder.path().join(&name).join(FOLDER);
        let Some((keeper, address)) = keeper else {
            return Credentials::create(&folder, number, &name, clock);
        };
        let ends = Timestamp(clock.now().0 + TOKEN_MS);
        let token = keeper.create_token(ends, None, Rights::default())?;
        join(&folder, address, &token, number, &name, clock).await
    }

    /// Starts a node that has joined.
    async fn add(
        &mut self,
        credentials: Credentials,
        listener: TcpListener,
        address: String,
    ) -> Result<(), UserError> {
        let number = credentials.node();
        let store: Arc<dyn KnowledgeStore> = if self.is_on_disk {
            let data_dir = self.folder.path().join(name_of(number));
            Arc::new(KnowledgeDb::open(&data_dir, StoreOptions::default())?)
        } else {
            Arc::new(MemoryKnowledge::default())
        };
        let arguments = KnowledgeArguments {
            builtins: Arc::clone(&self.ways),
            // A recall of the control arm reads nothing.
            params: Params {
                control_share: 0.0,
                ..Params::default()
            },
            ..KnowledgeArguments::new(Arc::clone(&store), Arc::clone(&self.clock), number)
        };
        let knowledge = KnowledgeHandle::unbound(&arguments);
        let observer = Arc::new(Observer {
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
                tenants: BTreeSet::from([Origin::tenant_number(&tenant)]),
                groups: BTreeSet::new(),
            },
            version: env!("CARGO_PKG_VERSION").to_owned(),
            events: Arc::clone(&observer) as _,
            desk: Arc::new(knowledge.clone()),
            clock: Arc::clone(&self.clock),
        });
        let carrier = Arc::new(Carrier {
            links,
            sent_bytes: AtomicUsize::new(0),
            is_lossy: Arc::clone(&self.is_lossy),
        });
        knowledge.work_for(&[tenant]);
        // It holds the links from now on, and they hold it: both are stopped in the end, and go with the process.
        knowledge.begin_exchange(ExchangeArguments {
            transport: Arc::clone(&carrier) as _,
            signatures: Arc::new(credentials),
        });
        let spawned = knowledge.spawn(arguments).await;
        let (cell, task) = spawned.map_err(|error| UserError::new(&codes::KNOWLEDGE_AWAY, error))?;
        self.nodes.push(Node {
            knowledge,
            observer,
            carrier,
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
            if timeout(PATIENCE, whole).await.is_err() {
                return Err(late("the nodes are not fully connected"));
            }
        }
        Ok(())
    }

    /// How many nodes there are.
    pub(super) const fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether they keep what they know on the disk.
    pub(super) const fn is_on_disk(&self) -> bool {
        self.is_on_disk
    }

    /// The clocks of all nodes.
    pub(super) fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    /// One of ten messages is lost from now on.
    pub(super) fn lose_messages(&self) {
        self.is_lossy.store(true, Ordering::Relaxed);
    }

    /// Tells the node at this place how the next run works, as the start of a job does. So the kind of task has its name in the
    /// fleet before there is an outcome, and does not travel with that.
    pub(super) async fn begin(&self, place: usize) -> Result<(), UserError> {
        let way = way(self.runs);
        let contribution = Contribution {
            scope: way.scope,
            proposal: Proposal {
                polarity: way.polarity,
                body: way.body,
                trigger: way.trigger,
                parents: Vec::new(),
                source: way.source,
            },
            tenant: Origin::tenant_number(&TenantId::default()),
            share: Visibility::default(),
            born_in: None,
            bundle: BundleClass::default(),
        };
        self.nodes[place].knowledge.contribute(contribution).await?;
        Ok(())
    }

    /// Has the next run end well on the node at this place, and waits until all others see that.
    pub(super) async fn conclude(&mut self, place: usize) -> Result<Seen, UserError> {
        let run = self.runs;
        let own = &self.nodes[place];
        self.runs += 1;
        let receipt = own.knowledge.recall(question(run)).await?;
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != place);
        // Each listens from here on: a message may come before the run's own node says that it is done.
        let looks = others.map(|(_, node)| {
            let arrivals = node.observer.arrivals.subscribe();
            sees(node.knowledge.clone(), run, arrivals)
        });
        // In a task, as agents ask: the thread of the bench would wait for a core while the nodes are at work on all of them.
        let mut looking = JoinSet::new();
        looking.spawn(try_join_all(looks));
        let sent_before = own.carrier.sent_bytes.load(Ordering::Relaxed);
        let began = self.clock.mono();
        let at = self.clock.now();
        let concluding = async {
            own.knowledge.conclude(success(receipt, at)).await?;
            Ok::<Duration, UserError>(self.clock.mono().saturating_sub(began))
        };
        let looked = async {
            let mut last = at;
            while let Some(joined) = looking.join_next().await {
                let seen = joined.map_err(|error| UserError::new(&codes::DEFECT, error))??;
                last = seen.into_iter().fold(last, Timestamp::max);
            }
            Ok::<Timestamp, UserError>(last)
        };
        let ended = timeout(PATIENCE, try_join(concluding, looked)).await;
        let (durable, last) = ended.map_err(|_| late("an outcome has not reached every node"))??;
        let sent_bytes = own.carrier.sent_bytes.load(Ordering::Relaxed) - sent_before;
        Ok(Seen {
            visible_ms: last.0.saturating_sub(at.0) as f64,
            durable_ms: durable.as_secs_f64() * 1e3,
            message_bytes: sent_bytes / (self.nodes.len() - 1),
        })
    }

    /// Stops all nodes, and removes what they have kept.
    pub(super) async fn stop(self) -> Result<(), UserError> {
        for node in self.nodes {
            node.carrier.links.clone().stop().await;
            (node.stop)();
            // What it was asked to keep has been acknowledged by now; how its task ended changes nothing.
            let _ = node.task.await;
            node.store.close()?;
        }
        let removed = self.folder.close();
        removed.map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))
    }
}

/// Waits until a recall on a node reads the outcome of a run, and answers when it was made. One begins behind each message
/// that comes, and does not wait for the one before: receipts are answered when they are durable.
async fn sees(
    knowledge: KnowledgeHandle,
    run: usize,
    mut arrivals: watch::Receiver<()>,
) -> Result<Timestamp, UserError> {
    let mut recalls: FuturesUnordered<BoxFuture<'_, Result<Receipt, KnowledgeError>>> =
        FuturesUnordered::new();
    loop {
        tokio::select! {
            Ok(()) = arrivals.changed() => recalls.push(knowledge.recall(question(run))),
            Some(receipt) = recalls.next() => {
                let receipt = receipt?;
                if reads_outcome(&receipt) {
                    return Ok(receipt.at);
                }
            }
        }
    }
}

fn name_of(node: u64) -> String {
    format!("node-{node}")
}

fn late(what: &str) -> UserError {
    UserError::new(&codes::DEFECT, format!("{what} after {PATIENCE:?}"))
}

/// The kind of task of a run. No other run has the same, so nothing is known of it before.
fn scope(run: usize) -> ScopePath {
    let scope = format!("bench-{run}").parse();
    scope.expect("a word and a number are a name")
}

fn way_arguments(run: usize) -> String {
    format!("{{\"run\":{run}}}")
}

/// The only way to do the task of a run, so that each recall for it is shown that one.
fn way(run: usize) -> Builtin {
    Builtin {
        scope: scope(run),
        polarity: Polarity::Do,
        body: SignalBody::Action {
            schema: SCHEMA.to_owned(),
            args: way_arguments(run),
        },
        trigger: Trigger::default(),
        source: "bench".to_owned(),
        measured: Vec::new(),
    }
}

/// What an agent asks before it does the task of a run.
fn question(run: usize) -> RecallRequest {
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
        scope: scope(run),
        bundle: BundleClass::default(),
        text: String::new(),
        state: BTreeMap::new(),
        schemas: vec![SCHEMA.to_owned()],
        ways: BTreeMap::from([(SCHEMA.to_owned(), vec![way_arguments(run)])]),
        reads_text: false,
        tokens_max: 512,
        slots_max: 1,
        models: Vec::new(),
        quality_min: Quality::default(),
        judge: EvidenceClass::Test,
    }
}

/// The end of a run that has done everything right.
fn success(receipt: Receipt, at: Timestamp) -> RunReport {
    let outcome = Outcome {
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

/// Whether the way that was shown is known to gain something: before the run nothing was known of it, and zero expected.
fn reads_outcome(receipt: &Receipt) -> bool {
    receipt.exposures.iter().any(|exposure| exposure.mean_micro > 0)
}
