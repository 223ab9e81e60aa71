//! Connects a daemon to its fleet, and routes events between the links and the daemon's components.
//!
//! Other `anthill` processes can join the node to a fleet, or revoke other nodes, while the daemon is running. The fleet
//! folder is therefore polled, on a thread that may block on the disk. Without a fleet, polling is all that this module
//! does.
//!
//! The links (connections to other nodes) are recreated with each `Incarnation`, because a new incarnation may have lost
//! state, for example after a full disk. New links announce every peer again, whereas longer-lived links would have to
//! remember what to announce.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::fleet::{
    DrainedNode, FleetControl, FleetNode, FleetQuestions, JoinToken, JoinTokenRequest, LinkState, PeerAnswer,
    PeerCard, PeerEvents, PeerQuestion, ProviderReport, RevokedNode, RotatedAuthority,
};
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::transport::Transport;
use anthill_fleet::{Credentials, Links, LinksArguments, lacks_certificate, load_listen_address};
use anthill_knowledge::{KnowledgeHandle, ReplicationArguments};
use anthill_models::Registry;
use futures::future::BoxFuture;
use members::{FleetMembers, check_all_tenants};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{self, Interval, MissedTickBehavior};

use super::cluster::Cluster;
use crate::config::FleetConfig;
use crate::notices;
use crate::services::health::{ReadinessCondition, Vitals};
use crate::telemetry::peers::{self, PeerMetrics};

pub use super::cluster::no_cluster_error;

mod cluster_fleet;
mod enrollment;
pub mod members;

pub(crate) use cluster_fleet::ClusterFleet;
pub(crate) use enrollment::enroll;
pub use enrollment::import;

/// The interval between polls of the fleet folder.
const FOLDER_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The interval between checks for provider status updates to broadcast.
const PROVIDER_STATUS_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between updates of the peer metrics.
const METRICS_INTERVAL: Duration = Duration::from_secs(1);

/// The time that other nodes have to respond to a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The dependencies of the fleet service.
pub(crate) struct FleetParts {
    /// The path of the fleet folder, which exists only if the node belongs to a fleet.
    pub(crate) folder: PathBuf,
    /// The cluster's fleet, if the node is in a cluster.
    pub(crate) cluster_fleet: Option<ClusterFleet>,
    pub(crate) config: FleetConfig,
    pub(crate) knowledge: KnowledgeHandle,
    /// The model registry, whose provider status is shared with the fleet.
    pub(crate) models: Arc<Registry>,
    /// The tenants that have API keys.
    pub(crate) tenants: watch::Receiver<BTreeSet<TenantId>>,
    /// The audit log, which records who admitted or revoked nodes.
    pub(crate) audit_log: Arc<dyn ControlStore>,
    /// The daemon's readiness.
    pub(crate) vitals: Vitals,
    pub(crate) clock: Arc<dyn Clock>,
}

/// An incarnation's connection to its fleet, if the node belongs to one. Clones share the links, which close when the
/// last clone is dropped.
#[derive(Clone)]
pub(crate) struct FleetService(Arc<FleetServiceInner>);

struct FleetServiceInner {
    parts: FleetParts,
    state: Mutex<FleetLinkState>,
}

#[derive(Default)]
struct FleetLinkState {
    linked: Option<ActiveLinks>,
    /// The credentials loaded from the fleet folder, which the knowledge actor signs with.
    credentials: Option<Credentials>,
    /// The last reported reason why there are no links. `None` if there are links, or no fleet.
    problem: Option<UserError>,
    is_ended: bool,
}

/// The running links and their background tasks.
struct ActiveLinks {
    links: Links,
    endpoint: FleetEndpoint,
    /// The address at which other nodes reach this one.
    address: String,
    _tasks: JoinSet<()>,
}

/// The fleet identity and listen address of the links. A change to either requires new links.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FleetEndpoint {
    /// The certificate of the fleet's authority.
    ca_certificate: Vec<u8>,
    listen: String,
}

/// The contents of the fleet folder.
struct FleetFolderContents {
    credentials: Credentials,
    endpoint: FleetEndpoint,
    /// Whether a command has changed the folder since the last poll.
    is_changed: bool,
}

impl FleetService {
    /// Creates the service without starting any links.
    pub(crate) fn new(parts: FleetParts) -> Self {
        let fleet = Arc::new(FleetServiceInner {
            parts,
            state: Mutex::default(),
        });
        if let Some(shared) = &fleet.parts.cluster_fleet {
            let fleet = Arc::downgrade(&fleet);
            shared.cluster.set_relay_link(Box::new(move |to, message| {
                fleet
                    .upgrade()
                    .and_then(|fleet| fleet.links())
                    .is_some_and(|links| links.relay(to, message))
            }));
        }
        Self(fleet)
    }

    /// Returns the fleet API for `caller`.
    pub(crate) fn for_caller(&self, caller: &Caller) -> Arc<dyn FleetControl> {
        Arc::new(CallerFleet {
            fleet: self.clone(),
            caller: caller.clone(),
        })
    }

    /// Maintains the links whenever the node belongs to a fleet, until the service is shut down.
    pub(crate) async fn run(self) {
        let parts = &self.0.parts;
        match &parts.cluster_fleet {
            Some(shared) => tokio::select! {
                () = self.watch_folder() => {}
                () = shared.run(&parts.knowledge) => {}
            },
            None => self.watch_folder().await,
        }
    }

    async fn watch_folder(&self) {
        let mut rounds = delayed_interval(FOLDER_POLL_INTERVAL);
        // Start with new links: before this task was restarted, it may have read a revocation without
        // applying it to the existing links.
        self.stop_links().await;
        let mut known = self.0.state().credentials.clone();
        while !self.0.state().is_ended {
            rounds.tick().await;
            let problem = self.sync_with_folder(&mut known).await.err();
            self.0.state().credentials.clone_from(&known);
            let told = mem::replace(&mut self.0.state().problem, problem.clone());
            if let Some(problem) = problem.filter(|problem| told.as_ref() != Some(problem)) {
                tracing::warn!(%problem, "the node is not connected to its fleet");
            }
            let failure = self
                .exclusion_reason()
                .map(|why| format!("the node cannot take part in its fleet: {why}"));
            self.0
                .parts
                .vitals
                .report_condition(ReadinessCondition::Fleet, failure);
            if let Some(shared) = &self.0.parts.cluster_fleet {
                let live = shared.live_nodes();
                let address = self.0.state().linked.as_ref().map(|linked| {
                    linked.links.set_live_nodes(&live);
                    linked.address.clone()
                });
                shared.publish(address).await;
            }
        }
    }

    /// Returns the reason why this node is excluded from its fleet, without paths or addresses. Peers being down is not
    /// such a reason.
    fn exclusion_reason(&self) -> Option<String> {
        if let Some(why) = self
            .0
            .parts
            .cluster_fleet
            .as_ref()
            .and_then(ClusterFleet::exclusion_reason)
        {
            return Some(why.to_owned());
        }
        if let Some(links) = self.0.links() {
            return links.exclusion_reason().map(str::to_owned);
        }
        let problem = self.0.state().problem.clone()?;
        if problem.code == &codes::SPEC_VALUE {
            return Some("it cannot listen at its fleet address; the log has the details".to_owned());
        }
        let folder = self.0.parts.folder.display().to_string();
        let message = problem.message.replace(&folder, anthill_fleet::FLEET_DIR);
        Some(format!("{}: {message}", problem.code.id))
    }

    /// Closes the links permanently.
    pub(crate) async fn shutdown(&self) {
        self.0.state().is_ended = true;
        self.stop_links().await;
    }

    /// Reads the fleet folder and updates the links to match. `known` holds the previously loaded credentials.
    async fn sync_with_folder(&self, known: &mut Option<Credentials>) -> Result<(), UserError> {
        let shared = Arc::clone(&self.0);
        let before = known.clone();
        let reading = spawn_blocking(move || shared.parts.read_folder(before)).await;
        let found = match reading.unwrap_or_else(|error| Err(UserError::new(&codes::DEFECT, error))) {
            // The operator has removed the folder in order to leave the fleet.
            Err(problem) if problem.code == &codes::FLEET_NONE => {
                self.stop_links().await;
                return Ok(());
            }
            found => found?,
        };
        let Some(found) = found else { return Ok(()) };
        if known.is_none() {
            self.start_replication(&found.credentials).await;
            *known = Some(found.credentials.clone());
        }
        let links = {
            let state = self.0.state();
            let linked = state.linked.as_ref();
            let linked = linked.filter(|linked| linked.endpoint == found.endpoint);
            linked.map(|linked| linked.links.clone())
        };
        match links {
            Some(links) if found.is_changed => links.apply_credentials(),
            Some(_) => {}
            None => {
                self.stop_links().await;
                self.start_links(found).await?;
            }
        }
        Ok(())
    }

    /// Starts the knowledge actor's replication, which uses whichever links are open at the time. Returns once the actor has
    /// published this node's fleet number.
    async fn start_replication(&self, credentials: &Credentials) {
        let knowledge = &self.0.parts.knowledge;
        // The data directory's owner uses the default tenant, so replicate it even before the first job.
        knowledge.add_tenants(&[TenantId::default()]);
        knowledge.start_replication(ReplicationArguments {
            transport: Arc::new(FleetTransport(Arc::downgrade(&self.0))),
            signatures: Arc::new(credentials.clone()),
        });
        let mut cards = knowledge.subscribe_card();
        // Fails only if the knowledge actor has stopped, which also ends this incarnation.
        let _ = cards.wait_for(|card| card.node != 0).await;
    }

    /// Binds the fleet listener and starts the links.
    async fn start_links(&self, contents: FleetFolderContents) -> Result<(), UserError> {
        let FleetFolderContents {
            credentials,
            endpoint,
            ..
        } = contents;
        let parts = &self.0.parts;
        let mut cards = parts.knowledge.subscribe_card();
        let card = cards.borrow_and_update().clone();
        if card.node != credentials.node() {
            let message = format!(
                "the certificate in `{}` is for node {:016x}, but the local knowledge belongs to node {:016x}",
                parts.folder.display(),
                credentials.node(),
                card.node
            );
            return Err(UserError::new(&codes::FLEET_INVALID, message));
        }
        let key = parts
            .cluster_fleet
            .as_ref()
            .map_or("fleet.listen", |_| "--node-address` or `fleet.listen");
        let rejected = |error: io::Error| bind_error(&endpoint.listen, &error, key);
        let listener = parts.bind(&endpoint.listen).await.map_err(rejected)?;
        let bound = listener.local_addr().map_err(rejected)?;
        let address = parts.config.address.clone();
        let address = address.unwrap_or_else(|| advertised_address(&endpoint.listen, bound));
        let reached = format!("the other nodes of the fleet reach this one at {address}");
        let arguments = LinksArguments {
            address: address.clone(),
            credentials,
            listener,
            seeds: parts.config.seeds.clone(),
            card,
            version: crate::version::with_commit(),
            events: Arc::new(EventRouter {
                cluster: parts.cluster_fleet.as_ref().map(|shared| shared.cluster.clone()),
                knowledge: parts.knowledge.clone(),
                models: Arc::clone(&parts.models),
            }),
            handler: Arc::new(parts.knowledge.clone()),
            clock: Arc::clone(&parts.clock),
        };
        let mut state = self.0.state();
        if state.is_ended {
            return Ok(());
        }
        parts.models.enter_fleet(arguments.card.node);
        let links = Links::start(arguments);
        if let Some(shared) = &parts.cluster_fleet {
            links.set_live_nodes(&shared.live_nodes());
        }
        let telling = parts.spawn_link_tasks(&links, cards);
        state.linked = Some(ActiveLinks {
            links,
            endpoint,
            address,
            _tasks: telling,
        });
        drop(state);
        notices::notice(&reached);
        Ok(())
    }

    /// Stops the links, if any, and reports all peers as gone to the knowledge actor.
    async fn stop_links(&self) {
        let linked = self.0.state().linked.take();
        let Some(ActiveLinks { links, .. }) = linked else {
            return;
        };
        let nodes = links.nodes();
        links.stop().await;
        for node in nodes.iter().filter_map(node_number) {
            self.0.parts.knowledge.gone(node);
        }
    }

    async fn nodes(&self) -> Result<Vec<FleetNode>, UserError> {
        let mut nodes = self.linked_nodes().await?;
        if let Some(shared) = &self.0.parts.cluster_fleet {
            shared.merge_cluster_nodes(&mut nodes);
        }
        Ok(nodes)
    }

    async fn linked_nodes(&self) -> Result<Vec<FleetNode>, UserError> {
        let Some(links) = self.0.links() else {
            return self.stored_nodes().await;
        };
        let lags = self.0.parts.knowledge.peer_lags();
        let mut nodes = links.nodes();
        for node in &mut nodes {
            // The lag of a disconnected node is unknown.
            node.lag = node_number(node).and_then(|number| lags.get(&number)).copied();
        }
        Ok(nodes)
    }

    /// Lists the fleet's nodes from the fleet folder. Used while the links are still starting, or if they cannot start.
    async fn stored_nodes(&self) -> Result<Vec<FleetNode>, UserError> {
        let problem = self.0.state().problem.clone();
        let why = problem.map_or_else(
            || "its links are starting".to_owned(),
            |problem| problem.for_callers().message,
        );
        let shared = Arc::clone(&self.0);
        let reading = spawn_blocking(move || {
            let FleetParts { folder, clock, .. } = &shared.parts;
            let credentials = Credentials::open(folder, Arc::clone(clock))?;
            credentials
                .map(|known| nodes_without_links(&known, &why))
                .ok_or_else(no_fleet_error)
        });
        reading
            .await
            .unwrap_or_else(|error| Err(UserError::new(&codes::DEFECT, error)))
    }
}

impl FleetParts {
    /// Binds the fleet listener. A cluster node without a configured address falls back to any free port if the default
    /// one is in use.
    async fn bind(&self, listen: &str) -> io::Result<TcpListener> {
        let is_free_to_move = self.cluster_fleet.is_some()
            && (&self.config.listen, &self.config.address, listen) == (&None, &None, FleetConfig::LISTEN);
        match TcpListener::bind(listen).await {
            Err(_) if is_free_to_move => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await,
            bound => bound,
        }
    }

    /// Reads the fleet folder. Returns `None` if the node belongs to no fleet. Performs blocking I/O.
    fn read_folder(&self, known: Option<Credentials>) -> Result<Option<FleetFolderContents>, UserError> {
        let listen = listen_address(&self.config, &self.folder)?;
        // `refresh` reports a change only once, and the change may be a revocation, so nothing after this may
        // fail.
        let (credentials, is_changed) = match known {
            Some(credentials) => {
                let is_changed = credentials.refresh()?;
                (credentials, is_changed)
            }
            None => match Credentials::open(&self.folder, Arc::clone(&self.clock))? {
                Some(credentials) => (credentials, true),
                None if lacks_certificate(&self.folder) => return Err(unfinished_join_error(&self.folder)),
                None => return Ok(None),
            },
        };
        let endpoint = FleetEndpoint {
            ca_certificate: credentials.authority_certificate(),
            listen,
        };
        Ok(Some(FleetFolderContents {
            credentials,
            endpoint,
            is_changed,
        }))
    }

    /// Spawns the tasks that publish this node's card and provider status, subscribe to tenants, and record peer
    /// metrics.
    fn spawn_link_tasks(&self, links: &Links, cards: watch::Receiver<PeerCard>) -> JoinSet<()> {
        let mut telling = JoinSet::new();
        telling.spawn(publish_card(links.clone(), cards));
        telling.spawn(broadcast_provider_status(links.clone(), Arc::clone(&self.models)));
        telling.spawn(subscribe_to_tenants(self.knowledge.clone(), self.tenants.clone()));
        telling.spawn(record_peer_metrics(links.clone(), self.knowledge.clone()));
        telling
    }
}

impl FleetServiceInner {
    fn state(&self) -> MutexGuard<'_, FleetLinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn links(&self) -> Option<Links> {
        self.state().linked.as_ref().map(|linked| linked.links.clone())
    }
}

/// Publishes the node's card, which lists the tenants that it serves, whenever it changes.
async fn publish_card(links: Links, mut cards: watch::Receiver<PeerCard>) {
    while cards.changed().await.is_ok() {
        let card = cards.borrow_and_update().clone();
        links.set_card(card);
    }
}

/// Broadcasts this node's provider status updates as they occur.
async fn broadcast_provider_status(links: Links, models: Arc<Registry>) {
    let mut rounds = delayed_interval(PROVIDER_STATUS_INTERVAL);
    loop {
        rounds.tick().await;
        if let Some(news) = models.poll_peer_update() {
            links.broadcast_provider_status(news);
        }
    }
}

/// Starts replicating a tenant's knowledge as soon as it has an API key, instead of at its first job.
async fn subscribe_to_tenants(knowledge: KnowledgeHandle, mut tenants: watch::Receiver<BTreeSet<TenantId>>) {
    loop {
        let known: Vec<TenantId> = tenants.borrow_and_update().iter().cloned().collect();
        knowledge.add_tenants(&known);
        if tenants.changed().await.is_err() {
            return;
        }
    }
}

/// Periodically records each peer's round-trip time and the number of its facts that this node lacks.
async fn record_peer_metrics(links: Links, knowledge: KnowledgeHandle) {
    let mut rounds = delayed_interval(METRICS_INTERVAL);
    let _shown = PeerMetricsGuard;
    loop {
        rounds.tick().await;
        let lags = knowledge.peer_lags();
        let mut others = links.nodes();
        others.retain(|node| matches!(node.state, LinkState::Up | LinkState::Down));
        let measured = others.iter().map(|node| PeerMetrics {
            name: node.name.clone(),
            missing_facts: node_number(node)
                .and_then(|number| lags.get(&number).copied())
                .unwrap_or_default(),
            round_trip: Duration::from_micros(node.round_trip_us.unwrap_or_default()),
        });
        peers::set(measured.collect());
    }
}

/// A guard that removes all peers from the metrics when the links close.
struct PeerMetricsGuard;

impl Drop for PeerMetricsGuard {
    fn drop(&mut self) {
        peers::set(Vec::new());
    }
}

/// Returns an interval that does not catch up on missed ticks.
fn delayed_interval(period: Duration) -> Interval {
    let mut rounds = time::interval(period);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    rounds
}

/// Returns the fleet listen address. The configured address takes precedence, then the one that a CLI command stored in the
/// fleet folder, then the default.
pub fn listen_address(config: &FleetConfig, folder: &Path) -> Result<String, UserError> {
    let listen = match &config.listen {
        Some(listen) => Some(listen.clone()),
        None => load_listen_address(folder)?,
    };
    Ok(listen.unwrap_or_else(|| FleetConfig::LISTEN.to_owned()))
}

/// Returns the error for a listen address that cannot be bound. `key` names the setting that changes it.
pub fn bind_error(listen: &str, error: &io::Error, key: &str) -> UserError {
    let message = format!(
        "cannot listen for fleet links on {listen}: {error}: expected a free local address in `{key}`, \
         such as 127.0.0.1:7703"
    );
    UserError::new(&codes::SPEC_VALUE, message)
}

/// Returns the address to advertise: the host of `listen` with the bound port, since port 0 means any free port.
fn advertised_address(listen: &str, bound: SocketAddr) -> String {
    let host = listen.rsplit_once(':').map_or(listen, |(host, _)| host);
    format!("{host}:{}", bound.port())
}

/// Sends facts over the current links. The reference is weak to avoid a cycle: the links hold the knowledge actor's
/// handle, and the actor holds this transport.
struct FleetTransport(Weak<FleetServiceInner>);

impl Transport for FleetTransport {
    fn send(&self, to: u64, message: Vec<u8>) {
        // Without links the message is dropped. The peer requests the missing facts again later.
        if let Some(links) = self.0.upgrade().and_then(|shared| shared.links()) {
            links.send(to, message);
        }
    }
}

/// Routes each event from other nodes to the component that handles it.
struct EventRouter {
    knowledge: KnowledgeHandle,
    models: Arc<Registry>,
    cluster: Option<Cluster>,
}

impl PeerEvents for EventRouter {
    fn connected(&self, peer: PeerCard) {
        self.knowledge.connected(peer);
    }

    fn gone(&self, node: u64) {
        self.knowledge.gone(node);
    }

    fn arrived(&self, from: u64, message: Vec<u8>) {
        self.knowledge.arrived(from, message);
    }

    fn relayed(&self, from: u64, message: Vec<u8>) {
        if let Some(cluster) = &self.cluster {
            cluster.on_relayed(from, &message);
        }
    }

    fn provider_news(&self, from: u64, news: Vec<ProviderReport>) {
        self.models.apply_peer_update(from, news);
    }
}

impl FleetQuestions for FleetService {
    fn ask(&self, node: u64, question: PeerQuestion) -> BoxFuture<'_, Option<Result<PeerAnswer, String>>> {
        Box::pin(async move {
            let Some(links) = self.0.links() else {
                let is_member = self.0.parts.folder.exists();
                return is_member.then(|| Err("this node has no links to its fleet".to_owned()));
            };
            match links.request(node, question, QUERY_TIMEOUT).await {
                Ok(answer) => Some(Ok(answer)),
                Err(error) => {
                    let is_other =
                        |one: &&FleetNode| !matches!(one.state, LinkState::Here | LinkState::Revoked);
                    let nodes = links.nodes();
                    let issuer = nodes
                        .iter()
                        .filter(is_other)
                        .find(|one| node_number(one) == Some(node))?;
                    Some(Err(format!("node `{}`: {error}", issuer.name)))
                }
            }
        })
    }

    fn ask_all(&self, question: PeerQuestion) -> BoxFuture<'_, Vec<(String, Result<PeerAnswer, String>)>> {
        Box::pin(async move {
            let Some(links) = self.0.links() else {
                return Vec::new();
            };
            let mut names = node_names(&links.nodes());
            let answers = links.request_all(question, QUERY_TIMEOUT).await.into_iter();
            let told = answers.map(|(node, answer)| {
                let name = names.remove(&node).unwrap_or_else(|| format!("{node:016x}"));
                (name, answer.map_err(|error| error.to_string()))
            });
            told.collect()
        })
    }
}

/// The fleet API of one caller.
struct CallerFleet {
    fleet: FleetService,
    caller: Caller,
}

impl CallerFleet {
    /// Returns the cluster's fleet, if there is one. Fails if the caller may not modify the fleet.
    fn cluster_fleet(&self) -> Result<Option<&ClusterFleet>, UserError> {
        check_all_tenants(&self.caller)?;
        Ok(self.fleet.0.parts.cluster_fleet.as_ref())
    }

    async fn members(&self) -> Result<FleetMembers<'_>, UserError> {
        let FleetParts { folder, clock, .. } = &self.fleet.0.parts;
        FleetMembers::open(folder.clone(), &self.caller, Arc::clone(clock)).await
    }
}

impl FleetControl for CallerFleet {
    fn nodes(&self) -> BoxFuture<'_, Result<Vec<FleetNode>, UserError>> {
        Box::pin(async move {
            let mut nodes = self.fleet.nodes().await?;
            if self.caller.tenant.is_some() || self.caller.role < CallerRole::Operator {
                nodes.iter_mut().for_each(redact_details);
            }
            if let Some(own) = &self.caller.tenant {
                let named = nodes.iter_mut().filter_map(|node| node.tenants.as_mut());
                named.for_each(|tenants| tenants.retain(|tenant| tenant == own));
            }
            Ok(nodes)
        })
    }

    fn create_token(&self, request: JoinTokenRequest) -> BoxFuture<'_, Result<JoinToken, UserError>> {
        let trail = &*self.fleet.0.parts.audit_log;
        Box::pin(async move {
            if self.cluster_fleet()?.is_some() {
                return Err(unneeded_in_cluster_error());
            }
            self.members().await?.create_token(request, trail).await
        })
    }

    fn revoke(&self, node: String) -> BoxFuture<'_, Result<RevokedNode, UserError>> {
        let trail = &*self.fleet.0.parts.audit_log;
        Box::pin(async move {
            let Some(shared) = self.cluster_fleet()? else {
                return self.members().await?.revoke(&node, trail).await;
            };
            let listed = self.fleet.nodes().await?;
            let all = self.fleet.stored_nodes().await?;
            shared.revoke(&self.caller, &node, [&listed, &all]).await
        })
    }

    fn drain(&self, node: Option<String>) -> BoxFuture<'_, Result<DrainedNode, UserError>> {
        Box::pin(async move {
            let shared = self.cluster_fleet()?.ok_or_else(no_cluster_error)?;
            let listed = self.fleet.nodes().await?;
            shared.drain(&self.caller, node.as_deref(), &listed).await
        })
    }

    fn rotate_authority(&self) -> BoxFuture<'_, Result<RotatedAuthority, UserError>> {
        Box::pin(async move {
            self.cluster_fleet()?
                .ok_or_else(no_cluster_error)?
                .rotate(&self.caller)
                .await
        })
    }
}

/// Removes a node's details for an unprivileged caller, leaving its name and state. Addresses and problems are only for
/// operators, and the replication lag would reveal how much is written on that node.
fn redact_details(node: &mut FleetNode) {
    node.address.clear();
    node.round_trip_us = None;
    node.lag = None;
    node.problem = None;
    node.cluster = None;
}

/// Parses the node number that identifies a node in facts.
pub(crate) fn node_number(node: &FleetNode) -> Option<u64> {
    u64::from_str_radix(&node.node, 16).ok()
}

/// Maps node numbers to names.
pub fn node_names(nodes: &[FleetNode]) -> BTreeMap<u64, String> {
    let named = nodes
        .iter()
        .filter_map(|node| Some((node_number(node)?, node.name.clone())));
    named.collect()
}

/// Lists the fleet's nodes from the credentials alone. This node's entry gets `why` as its problem.
pub fn nodes_without_links(credentials: &Credentials, why: &str) -> Vec<FleetNode> {
    let mut nodes = credentials.nodes();
    for node in nodes.iter_mut().filter(|node| node.state == LinkState::Here) {
        node.problem = Some(why.to_owned());
    }
    nodes
}

/// Returns the error for a node that has a key but no certificate.
fn unfinished_join_error(folder: &Path) -> UserError {
    let message = format!(
        "`{0}/node.pem` is missing, because `anthill node join` has not succeeded or the file was lost; join again, or rename \
         `{0}` to run without a fleet",
        folder.display()
    );
    UserError::new(&codes::FLEET_INVALID, message)
}

/// Returns the error for a fleet command that is unnecessary in a cluster.
pub fn unneeded_in_cluster_error() -> UserError {
    let message = "a cluster creates its own authority and needs no tokens: a node joins when it is started with `anthill serve \
                   --store URL`, or with ANTHILL_STORE set";
    UserError::new(&codes::USAGE, message)
}

/// Returns the error for a node that belongs to no fleet.
pub fn no_fleet_error() -> UserError {
    UserError::new(&codes::FLEET_NONE, "this node does not belong to a fleet")
}

#[cfg(test)]
mod tests;
