//! The I/O shell of a node's links: it accepts and dials connections, and routes their frames.
//!
//! The [`Membership`] state machine makes the decisions, under one lock, and this module performs its actions. The lock
//! is held briefly, and never during disk I/O. Links are not actors, because a frame would have to pass through an
//! unbounded mailbox before it is known whether the link has capacity for it.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::knowledge::signal::FactOrigin;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::fleet::{
    FROM_NOW_ON, FleetNode, LinkState, PeerAnswer, PeerCard, PeerEvents, PeerQuestion, PeerRequestHandler,
    ProviderReport, Signatures as _,
};
use anthill_contracts::ports::transport::Transport;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet, spawn_blocking};
use tokio::time::{self, MissedTickBehavior};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tracing::{debug, info, warn};

use crate::frame::{LinkFrame, ReceivedFrame};
use crate::join::serve_join;
use crate::link::{self, ConnectionGuard, Outbox, OutboxReceiver};
use crate::membership::{
    CertificateStore, LinkId, Membership, MembershipAction, MembershipArguments, OpenedLink, sorted_by_name,
};
use crate::tls::{JOIN_PROTOCOL, describe_connection_error, server_name};
use crate::{CertificateInfo, Credentials, FleetMember, LinkClass, metrics};

/// Maximum number of concurrent handshakes. Beyond it the oldest is aborted, so that silent connections
/// cannot lock other nodes out.
const HANDSHAKES_MAX: usize = 256;

/// Maximum number of outstanding requests to one node.
const PENDING_REQUESTS_MAX: usize = 256;

/// Maximum number of one node's requests that are handled concurrently.
const HANDLERS_MAX: usize = 32;

/// Maximum time spent handling another node's request, however long that node is willing to wait.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time to establish TLS and identify the peer. A pending handshake does not delay other attempts.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Delay after a failed `accept`. Without it, an error such as running out of file descriptors would cause a busy loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// Minimum time between two writes of the known members. While a fleet starts, each new node changes the list.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between checks whether the certificate needs renewal.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// Minimum time between two log entries for the same address and rejection reason.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Maximum number of distinct rejections logged per interval, because any machine can try to connect.
const LOGGED_REJECTIONS_MAX: usize = 32;

/// Arguments of [`Links::start`].
pub struct LinksArguments {
    pub credentials: Credentials,
    pub listener: TcpListener,
    /// The `HOST:PORT` that this node advertises to the others.
    pub address: String,
    /// Addresses to dial in addition to the known members.
    pub seeds: Vec<String>,
    /// The tenants and groups that this node serves.
    pub card: PeerCard,
    pub version: String,
    /// Receives peers' connections, disconnections and messages.
    pub events: Arc<dyn PeerEvents>,
    /// Handles peers' requests.
    pub handler: Arc<dyn PeerRequestHandler>,
    pub clock: Arc<dyn Clock>,
}

/// The reason why a request to another node failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerRequestError {
    /// There is no link to the node, or the link has failed.
    #[error("the node is unreachable")]
    Unreachable,
    /// Too many requests or frames are queued for the node.
    #[error("the node's request queue is full")]
    Busy,
    #[error("the request to the node timed out")]
    TimedOut,
    /// The node responded with an error.
    #[error("the node returned an error: {0}")]
    Rejected(String),
}

/// A handle to a node's links. They are closed when the last clone is dropped.
#[derive(Clone)]
pub struct Links(Arc<LinksDropGuard>);

/// Closes the links when dropped. The tasks and the shared state own each other, so they would otherwise never be
/// freed.
struct LinksDropGuard(Arc<LinksInner>);

impl Drop for LinksDropGuard {
    fn drop(&mut self) {
        drop(self.0.shut_down());
    }
}

/// The state shared by all link tasks.
struct LinksInner {
    credentials: Credentials,
    events: Arc<dyn PeerEvents>,
    handler: Arc<dyn PeerRequestHandler>,
    clock: Arc<dyn Clock>,
    state: Mutex<LinksState>,
    /// Notified when a peer event is pending.
    events_ready: Notify,
    /// The latest member list to persist.
    members: watch::Sender<Vec<FleetMember>>,
}

struct LinksState {
    membership: Membership,
    links: BTreeMap<LinkId, LinkHandle>,
    last_link: LinkId,
    tasks: JoinSet<()>,
    /// The pending event for each node: its `PeerCard` if it connected, or `None` if it disconnected. Only the latest
    /// event per node is kept, which bounds the map's size.
    pending_events: BTreeMap<u64, Option<PeerCard>>,
    /// The time at which each rejection was last logged, by address and reason.
    logged_rejections: BTreeMap<(IpAddr, String), Duration>,
    is_stopped: bool,
}

/// The local end of a link. Dropping it closes the connection and fails all outstanding requests.
struct LinkHandle {
    /// The peer's node ID and the public key that it presented.
    peer: (u64, [u8; 32]),
    outbox: Outbox,
    pending_requests: BTreeMap<u64, oneshot::Sender<LinkFrame>>,
    last_request_number: u64,
    _open: ConnectionGuard,
}

/// The receiver for a request's response, or the error if the request could not be sent.
type PendingResponse = Result<oneshot::Receiver<LinkFrame>, PeerRequestError>;

impl Links {
    /// Starts accepting and dialling links. Must be called within a Tokio runtime.
    pub fn start(arguments: LinksArguments) -> Self {
        let LinksArguments {
            credentials,
            clock,
            card,
            ..
        } = arguments;
        let me = FleetMember {
            name: credentials.name(),
            address: arguments.address,
            version: arguments.version,
            certificate: credentials.certificate(),
            started: clock.now().0,
            signature: Vec::new(),
            former: Vec::new(),
            card,
        };
        let membership = MembershipArguments {
            certificate_expiry: credentials.expires_at(),
            seeds: arguments.seeds,
            members: credentials.members(),
            revocations: credentials.revocations(),
            rng_seed: me.card.node ^ me.started,
            certificates: Arc::new(credentials.clone()),
            me,
        };
        let (members, kept) = watch::channel(Vec::new());
        let state = LinksState {
            membership: Membership::new(membership, clock.mono()),
            links: BTreeMap::new(),
            last_link: 0,
            tasks: JoinSet::new(),
            pending_events: BTreeMap::new(),
            logged_rejections: BTreeMap::new(),
            is_stopped: false,
        };
        let shared = Arc::new(LinksInner {
            credentials,
            events: arguments.events,
            handler: arguments.handler,
            clock,
            state: Mutex::new(state),
            events_ready: Notify::new(),
            members,
        });
        shared.spawn_tasks(arguments.listener, kept);
        Self(Arc::new(LinksDropGuard(shared)))
    }

    fn shared(&self) -> &Arc<LinksInner> {
        &self.0.0
    }

    /// Lists every known node, sorted by name. Replication lag is not known at this layer and is left unset.
    pub fn nodes(&self) -> Vec<FleetNode> {
        let shared = self.shared();
        let clock = &shared.clock;
        let seen = shared.state().membership.nodes(clock.mono(), clock.now());
        let mut enrolled = shared.credentials.nodes();
        let state = shared.state();
        enrolled.retain(|node| {
            let has_departed =
                u64::from_str_radix(&node.node, 16).is_ok_and(|node| state.membership.has_departed(node));
            node.state == LinkState::Revoked
                || !has_departed
                || seen.iter().any(|seen| seen.node == node.node)
        });
        drop(state);
        let mut nodes: BTreeMap<String, FleetNode> = enrolled
            .into_iter()
            .map(|node| (node.node.clone(), mark_never_connected(node)))
            .collect();
        for found in seen {
            // The tenants come from the certificate, and everything else from the membership.
            let tenants = nodes.remove(&found.node).and_then(|node| node.tenants);
            nodes.insert(found.node.clone(), FleetNode { tenants, ..found });
        }
        sorted_by_name(nodes.into_values().collect())
    }

    /// Returns the reason why the fleet excludes this node, if it does.
    pub fn exclusion_reason(&self) -> Option<&'static str> {
        let shared = self.shared();
        shared.state().membership.exclusion_reason(shared.clock.now())
    }

    /// Sets the cluster's live nodes, as (node ID, address). Connects to them, and forgets the nodes that have left.
    pub fn set_live_nodes(&self, nodes: &[(u64, String)]) {
        self.shared()
            .step(|membership, now| membership.set_live_nodes(nodes, now));
    }

    /// Updates the tenants and groups that this node advertises.
    pub fn set_card(&self, card: PeerCard) {
        self.shared().step(|membership, _| membership.set_card(card));
    }

    /// Sends this node's observations of model providers to every connected node. A frame that does not fit is dropped,
    /// because the observations are resent soon.
    pub fn broadcast_provider_status(&self, news: Vec<ProviderReport>) {
        let frame = LinkFrame::Providers(news);
        let state = self.shared().state();
        for node in state.membership.peer_numbers() {
            let link = state.membership.link_to(node, LinkClass::Control);
            if let Some(link) = link.and_then(|id| state.links.get(&id)) {
                link.outbox.push(&frame);
            }
        }
    }

    /// Sends a message to a node of the cluster, and returns whether it was queued. Such messages may fill only half of
    /// the send queue, so that there is always room for other control frames.
    pub fn relay(&self, to: u64, message: Vec<u8>) -> bool {
        let state = self.shared().state();
        let link = state
            .membership
            .link_to(to, LinkClass::Control)
            .and_then(|id| state.links.get(&id));
        link.is_some_and(|link| {
            link.outbox.has_spare_capacity(message.len()) && link.outbox.push(&LinkFrame::Relay(message))
        })
    }

    /// Applies changes in the credentials: a new certificate for this node, or new revocations.
    pub fn apply_credentials(&self) {
        self.shared().apply_credentials();
    }

    /// Sends a request to one node, and waits at most `within` for the response.
    pub async fn request(
        &self,
        node: u64,
        question: PeerQuestion,
        within: Duration,
    ) -> Result<PeerAnswer, PeerRequestError> {
        let asked = self.shared().send_request(node, request_frame(question, within));
        await_response(asked, within).await.and_then(extract_response)
    }

    /// Sends a request to all other nodes concurrently. Returns a response or an error for each, after at most
    /// `within`.
    pub async fn request_all(
        &self,
        question: PeerQuestion,
        within: Duration,
    ) -> BTreeMap<u64, Result<PeerAnswer, PeerRequestError>> {
        let shared = self.shared();
        let until = shared.clock.mono() + within;
        let nodes = shared.state().membership.peer_numbers();
        let ask = |node| {
            (
                node,
                shared.send_request(node, request_frame(question.clone(), within)),
            )
        };
        let asked: Vec<(u64, PendingResponse)> = nodes.into_iter().map(ask).collect();
        let mut answers = BTreeMap::new();
        for (node, asked) in asked {
            let left = until.saturating_sub(shared.clock.mono());
            answers.insert(node, await_response(asked, left).await.and_then(extract_response));
        }
        answers
    }

    /// Closes all links and waits for their tasks to finish.
    pub async fn stop(self) {
        let mut tasks = self.shared().shut_down();
        tasks.shutdown().await;
    }
}

impl Transport for Links {
    fn send(&self, to: u64, message: Vec<u8>) {
        let outbox = {
            let state = self.shared().state();
            let link = state.membership.link_to(to, LinkClass::Facts);
            let link = link.and_then(|id| state.links.get(&id));
            link.map(|link| link.outbox.clone())
        };
        // Gossip recovers lost messages by itself.
        if let Some(outbox) = outbox {
            outbox.push(&LinkFrame::Facts(message));
        }
    }
}

/// Marks a node that has a certificate but has never connected as down, unless it was revoked.
fn mark_never_connected(node: FleetNode) -> FleetNode {
    if node.state == LinkState::Revoked {
        return node;
    }
    FleetNode {
        state: LinkState::Down,
        problem: Some("it has joined but has never connected".to_owned()),
        ..node
    }
}

/// Returns a closure that builds the request frame, given its request ID.
fn request_frame(question: PeerQuestion, within: Duration) -> impl FnOnce(u64) -> LinkFrame {
    let timeout_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
    move |number| LinkFrame::Request {
        number,
        timeout_ms,
        question,
    }
}

async fn await_response(response: PendingResponse, within: Duration) -> Result<LinkFrame, PeerRequestError> {
    match time::timeout(within, response?).await {
        Ok(Ok(LinkFrame::Nack { problem, .. })) => Err(PeerRequestError::Rejected(problem)),
        Ok(Ok(frame)) => Ok(frame),
        Ok(Err(_)) => Err(PeerRequestError::Unreachable),
        Err(_) => Err(PeerRequestError::TimedOut),
    }
}

fn extract_response(frame: LinkFrame) -> Result<PeerAnswer, PeerRequestError> {
    match frame {
        LinkFrame::Response { answer, .. } => Ok(answer),
        _ => Err(PeerRequestError::Rejected("unexpected response".to_owned())),
    }
}

impl LinkHandle {
    /// Sends a request and returns the receiver for its response.
    fn send_request(&mut self, frame: impl FnOnce(u64) -> LinkFrame) -> PendingResponse {
        if self.pending_requests.len() >= PENDING_REQUESTS_MAX {
            self.pending_requests.retain(|_, waiting| !waiting.is_closed());
        }
        let number = self.last_request_number + 1;
        if self.pending_requests.len() >= PENDING_REQUESTS_MAX || !self.outbox.push(&frame(number)) {
            return Err(PeerRequestError::Busy);
        }
        let (waiting, answer) = oneshot::channel();
        self.last_request_number = number;
        self.pending_requests.insert(number, waiting);
        Ok(answer)
    }
}

impl LinksInner {
    fn state(&self) -> MutexGuard<'_, LinksState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn spawn_tasks(self: &Arc<Self>, listener: TcpListener, members: watch::Receiver<Vec<FleetMember>>) {
        let mut state = self.state();
        let tasks = &mut state.tasks;
        tasks.spawn(Arc::clone(self).accept_loop(listener));
        tasks.spawn(Arc::clone(self).tick_loop());
        tasks.spawn(Arc::clone(self).event_loop());
        tasks.spawn(Arc::clone(self).save_loop(members));
        tasks.spawn(Arc::clone(self).renewal_loop());
    }

    /// Closes every link. Returns the tasks, which are aborted when the set is dropped.
    fn shut_down(&self) -> JoinSet<()> {
        let mut state = self.state();
        state.is_stopped = true;
        state.links.clear();
        metrics::set_fleet_gauges([0; 3], Timestamp(0));
        mem::take(&mut state.tasks)
    }

    /// Feeds one input to the membership state machine and performs the resulting actions.
    fn step(self: &Arc<Self>, input: impl FnOnce(&mut Membership, Duration) -> Vec<MembershipAction>) {
        let mut state = self.state();
        let actions = input(&mut state.membership, self.clock.mono());
        self.perform(&mut state, actions);
    }

    fn perform(self: &Arc<Self>, state: &mut LinksState, actions: Vec<MembershipAction>) {
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            match action {
                MembershipAction::Dial { address, class } if !state.is_stopped => {
                    state.tasks.spawn(Arc::clone(self).dial(address, class));
                }
                MembershipAction::Dial { .. } => {}
                MembershipAction::Send { link, frame } => {
                    let is_sent = state.links.get(&link).is_none_or(|link| link.outbox.push(&frame));
                    if !is_sent {
                        actions.extend(state.membership.on_queue_full(link, self.clock.mono()));
                    }
                }
                MembershipAction::Close { link, why } => {
                    if let Some(link) = state.links.remove(&link) {
                        link.outbox.push(&LinkFrame::Close(why));
                    }
                }
                MembershipAction::Connected(card) => {
                    state.pending_events.insert(card.node, Some(card));
                    self.events_ready.notify_one();
                }
                MembershipAction::Disconnected(node) => {
                    state.pending_events.insert(node, None);
                    self.events_ready.notify_one();
                }
                MembershipAction::SaveMembers(members) => {
                    self.members.send_replace(members);
                }
                MembershipAction::RecordRoundTrip(time) => {
                    ::metrics::histogram!(metrics::ROUND_TRIP_SECONDS).record(time.as_secs_f64());
                }
                MembershipAction::Unreachable { address, why } => {
                    warn!(address, why, "a fleet node is unreachable");
                }
            }
        }
    }

    async fn tick_loop(self: Arc<Self>) {
        let mut rounds = time::interval(TICK_INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            self.step(Membership::on_tick);
            self.reap_and_update_gauges();
        }
    }

    /// Reaps finished tasks, and updates the gauges of links and unreachable nodes.
    fn reap_and_update_gauges(&self) {
        let mut state = self.state();
        while state.tasks.try_join_next().is_some() {}
        if state.is_stopped {
            return;
        }
        let membership = &state.membership;
        let [control, facts] =
            [LinkClass::Control, LinkClass::Facts].map(|class| membership.link_count(class));
        let away = membership.peer_numbers().len().saturating_sub(control);
        metrics::set_fleet_gauges([control, facts, away], self.credentials.expires_at());
    }

    /// Delivers peer events without holding the lock, because a listener may send a message at once.
    async fn event_loop(self: Arc<Self>) {
        loop {
            self.events_ready.notified().await;
            let news = mem::take(&mut self.state().pending_events);
            for (node, card) in news {
                let hex = format!("{node:016x}");
                if let Some(card) = card {
                    info!(node = hex, "a fleet node connected");
                    self.events.connected(card);
                } else {
                    info!(node = hex, "a fleet node disconnected");
                    self.events.gone(node);
                }
            }
        }
    }

    /// Persists the member list whenever it changes, skipping intermediate versions.
    async fn save_loop(self: Arc<Self>, mut members: watch::Receiver<Vec<FleetMember>>) {
        while members.changed().await.is_ok() {
            let members = members.borrow_and_update().clone();
            let credentials = self.credentials.clone();
            // A panic is already logged, and the next change retries the write.
            let _ = spawn_blocking(move || credentials.save_members(members)).await;
            time::sleep(SAVE_INTERVAL).await;
        }
    }

    /// Renews the certificate before it expires.
    async fn renewal_loop(self: Arc<Self>) {
        let mut rounds = time::interval(RENEWAL_CHECK_INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut told = None;
        loop {
            rounds.tick().await;
            let problem = if self.credentials.is_renewal_due() {
                self.renew().await.err()
            } else {
                None
            };
            if let Some(problem) = problem.as_ref().filter(|_| problem != told) {
                warn!(problem, "this node's certificate has not been renewed yet");
            }
            told = problem;
        }
    }

    async fn renew(self: &Arc<Self>) -> Result<(), String> {
        let certificate = self.credentials.certificate();
        let renewed = match self.credentials.reissue(&certificate) {
            Ok(renewed) => renewed,
            Err(_) => self.request_renewal(&certificate).await?,
        };
        let credentials = self.credentials.clone();
        let renewing = spawn_blocking(move || credentials.install_renewed(&renewed)).await;
        renewing.map_err(|error| error.to_string())??;
        info!("the certificate of this node was renewed");
        self.apply_credentials();
        Ok(())
    }

    /// Asks the authority node to renew a certificate. Tries each node in turn, because it is not known which one is
    /// the authority. The others reject the request at once.
    async fn request_renewal(&self, certificate: &[u8]) -> Result<Vec<u8>, String> {
        let nodes = self.state().membership.peer_numbers();
        for node in nodes {
            let certificate = certificate.to_vec();
            let asked = self.send_request(node, |number| LinkFrame::Renewal { number, certificate });
            if let Ok(LinkFrame::Certificate { certificate, .. }) =
                await_response(asked, HANDSHAKE_TIMEOUT).await
            {
                return Ok(certificate);
            }
        }
        Err("the fleet's authority node is unreachable".to_owned())
    }

    fn apply_credentials(self: &Arc<Self>) {
        let credentials = &self.credentials;
        let name = credentials.name();
        let certificate = credentials.certificate();
        let ends = credentials.expires_at();
        self.step(|membership, _| membership.set_certificate(name, certificate, ends));
        for revocation in self.credentials.revocations() {
            self.step(|membership, now| membership.revoke(revocation, now));
        }
    }

    fn send_request(&self, node: u64, frame: impl FnOnce(u64) -> LinkFrame) -> PendingResponse {
        let mut state = self.state();
        let link = state.membership.link_to(node, LinkClass::Control);
        let link = link.and_then(|id| state.links.get_mut(&id));
        link.ok_or(PeerRequestError::Unreachable)?.send_request(frame)
    }

    /// Accepts connections, and limits the number of pending handshakes.
    async fn accept_loop(self: Arc<Self>, listener: TcpListener) {
        let mut handshakes = JoinSet::new();
        let mut open: VecDeque<(AbortHandle, SocketAddr)> = VecDeque::new();
        loop {
            let accepted = listener.accept().await;
            while handshakes.try_join_next().is_some() {}
            open.retain(|(handshake, _)| !handshake.is_finished());
            match accepted {
                Ok((stream, from)) => {
                    let handshake = handshakes.spawn(Arc::clone(&self).accept(stream, from));
                    open.push_back((handshake, from));
                }
                Err(error) => {
                    warn!(%error, "failed to accept a connection from a node");
                    time::sleep(ACCEPT_BACKOFF).await;
                }
            }
            if open.len() > HANDSHAKES_MAX
                && let Some((oldest, from)) = open.pop_front()
            {
                oldest.abort();
                self.record_rejection("room", from, "too many pending handshakes");
            }
        }
    }

    /// Performs the handshake of an incoming connection, then serves it as a join or a link.
    async fn accept(self: Arc<Self>, stream: TcpStream, from: SocketAddr) {
        // Frames are usually small and latency-sensitive.
        let _ = stream.set_nodelay(true);
        let accepting = TlsAcceptor::from(self.credentials.server_config()).accept(stream);
        let stream = match time::timeout(HANDSHAKE_TIMEOUT, accepting).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return self.record_rejection("tls", from, &describe_connection_error(&error)),
            Err(_) => return self.record_rejection("late", from, "the handshake timed out"),
        };
        let session = stream.get_ref().1;
        let protocol = session.alpn_protocol();
        if protocol == Some(JOIN_PROTOCOL) {
            let joining = serve_join(self.credentials.clone(), stream, Arc::clone(&self.clock));
            if let Err(why) = joining.await {
                self.record_rejection("join", from, &why);
            }
            return;
        }
        let mut classes = [LinkClass::Control, LinkClass::Facts].into_iter();
        let Some(class) = classes.find(|class| protocol == Some(class.protocol())) else {
            return self.record_rejection("protocol", from, "no protocol was negotiated");
        };
        let shown = session.peer_certificates().unwrap_or_default();
        match self.credentials.identify(shown) {
            Ok(shown) => self.open_link(stream.into(), &shown, class, None),
            Err(why) => self.record_rejection("certificate", from, &why),
        }
    }

    fn record_rejection(&self, reason: &'static str, from: SocketAddr, why: &str) {
        ::metrics::counter!(metrics::REJECTED_HANDSHAKES, "reason" => reason).increment(1);
        let now = self.clock.mono();
        let is_told = should_log_rejection(&mut self.state().logged_rejections, from.ip(), why, now);
        if is_told {
            warn!(%from, why, "rejected an incoming fleet connection");
        }
    }

    async fn dial(self: Arc<Self>, address: String, class: LinkClass) {
        let connecting = time::timeout(HANDSHAKE_TIMEOUT, self.connect(&address, class)).await;
        match connecting.unwrap_or_else(|_| Err(format!("no response within {HANDSHAKE_TIMEOUT:?}"))) {
            Ok((stream, shown)) => self.open_link(stream, &shown, class, Some(address)),
            Err(why) => self.step(|membership, _| membership.on_dial_failed(&address, &why)),
        }
    }

    async fn connect(
        &self,
        address: &str,
        class: LinkClass,
    ) -> Result<(TlsStream<TcpStream>, CertificateInfo), String> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.map_err(|error| error.to_string())?;
        let _ = stream.set_nodelay(true);
        let connector = TlsConnector::from(self.credentials.client_config(class));
        let stream = connector.connect(server_name(), stream).await;
        let stream = stream.map_err(|error| describe_connection_error(&error))?;
        let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let about = self.credentials.identify(shown)?;
        Ok((stream.into(), about))
    }

    /// Turns an authenticated connection into a link. `dialled` is the address, if this node dialled it.
    fn open_link(
        self: &Arc<Self>,
        stream: TlsStream<TcpStream>,
        shown: &CertificateInfo,
        class: LinkClass,
        dialled: Option<String>,
    ) {
        let opened = OpenedLink {
            node: shown.node,
            class,
            dialled,
            expires_at: self.clock.mono() + self.credentials.link_lifetime(shown),
        };
        let mut state = self.state();
        if state.is_stopped {
            return;
        }
        let peer = (shown.node, shown.key);
        self.close_superseded_links(&mut state, shown.node, shown.key);
        let id = state.last_link + 1;
        state.last_link = id;
        let (outbox, open, queue) = Outbox::new(opened.class);
        let reader = FrameDispatcher {
            shared: Arc::clone(self),
            link: id,
            node: opened.node,
            outbox: outbox.clone(),
            handlers: JoinSet::new(),
        };
        let link = LinkHandle {
            peer,
            outbox,
            pending_requests: BTreeMap::new(),
            last_request_number: 0,
            _open: open,
        };
        state.links.insert(id, link);
        state
            .tasks
            .spawn(Arc::clone(self).run_link(stream, queue, reader));
        let actions = state.membership.on_opened(id, opened, self.clock.mono());
        self.perform(&mut state, actions);
    }

    /// Closes the links to `node` that use a key other than `key`. The node has lost its old key, which may be
    /// compromised, so handshakes reject the old key from now on.
    fn close_superseded_links(self: &Arc<Self>, state: &mut LinksState, node: u64, key: [u8; 32]) {
        let is_replaced = |link: &LinkHandle| link.peer.0 == node && link.peer.1 != key;
        let replaced = state.links.iter().filter(|(_, link)| is_replaced(link));
        let replaced: Vec<LinkId> = replaced.map(|(id, _)| *id).collect();
        for id in replaced {
            state.links.remove(&id);
            let why = "the node rejoined with a different key";
            let actions = state.membership.on_closed(id, why, self.clock.mono());
            self.perform(state, actions);
        }
    }

    async fn run_link(
        self: Arc<Self>,
        stream: TlsStream<TcpStream>,
        queue: OutboxReceiver,
        mut reader: FrameDispatcher,
    ) {
        let id = reader.link;
        let why = link::run_connection(stream, queue, move |received| reader.receive(received)).await;
        debug!(link = id, why, "a link has ended");
        self.state().links.remove(&id);
        self.step(|membership, now| membership.on_closed(id, &why, now));
    }
}

/// Dispatches the incoming frames of one link.
struct FrameDispatcher {
    shared: Arc<LinksInner>,
    link: LinkId,
    node: u64,
    outbox: Outbox,
    /// Running request handlers, which are aborted with the link.
    handlers: JoinSet<()>,
}

impl FrameDispatcher {
    /// Handles a frame. An error closes the link.
    fn receive(&mut self, received: ReceivedFrame) -> Result<(), String> {
        let id = self.link;
        let now = self.shared.clock.mono();
        if !self.shared.state().membership.on_activity(id, now) {
            // The link is already closed, and is only flushing its queue.
            return Ok(());
        }
        let number = received.number;
        match received.frame {
            Ok(LinkFrame::Facts(message)) => self.shared.events.arrived(self.node, message),
            Ok(LinkFrame::Relay(message)) => self.shared.events.relayed(self.node, message),
            Ok(LinkFrame::Providers(news)) => self.shared.events.provider_news(self.node, news),
            Ok(LinkFrame::Request {
                timeout_ms, question, ..
            }) => self.handle_request(number, Duration::from_millis(timeout_ms), question),
            Ok(LinkFrame::Renewal { certificate, .. }) => {
                let frame = match self.handle_renewal(&certificate) {
                    Ok(certificate) => LinkFrame::Certificate { number, certificate },
                    Err(problem) => LinkFrame::Nack { number, problem },
                };
                self.outbox.push(&frame);
            }
            Ok(
                frame @ (LinkFrame::Response { .. } | LinkFrame::Certificate { .. } | LinkFrame::Nack { .. }),
            ) => {
                self.handle_response(number, frame);
            }
            Ok(LinkFrame::Close(why)) => return Err(why),
            Ok(frame) => self
                .shared
                .step(|membership, now| membership.on_frame(id, frame, now)),
            Err(problem) => {
                debug!(link = id, problem, "a frame cannot be read");
                self.outbox.push(&LinkFrame::Nack { number, problem });
            }
        }
        Ok(())
    }

    /// Delivers a response to the requester, if it is still waiting.
    fn handle_response(&self, number: u64, frame: LinkFrame) {
        let mut state = self.shared.state();
        let link = state.links.get_mut(&self.link);
        if let Some(waiting) = link.and_then(|link| link.pending_requests.remove(&number)) {
            let _ = waiting.send(frame);
        }
    }

    /// Handles a request in a separate task, so that further frames can be read.
    fn handle_request(&mut self, number: u64, within: Duration, question: PeerQuestion) {
        while self.handlers.try_join_next().is_some() {}
        if self.handlers.len() >= HANDLERS_MAX {
            let problem = "too many concurrent requests".to_owned();
            self.outbox.push(&LinkFrame::Nack { number, problem });
            return;
        }
        let tenant = match &question {
            PeerQuestion::Receipt(call) => call.tenant.as_ref().map(FactOrigin::tenant_number),
            // The response counts the runs of all tenants, so a node limited to some tenants may not ask.
            PeerQuestion::Exposed { .. } => None,
        };
        let allowed = self.shared.credentials.tenants_of((self.node, FROM_NOW_ON));
        if allowed.is_some_and(|allowed| tenant.is_none_or(|tenant| !allowed.contains(&tenant))) {
            let problem = "a node that is limited to some tenants cannot query other nodes".to_owned();
            self.outbox.push(&LinkFrame::Nack { number, problem });
            return;
        }
        let service = Arc::clone(&self.shared.handler);
        let outbox = self.outbox.clone();
        let node = self.node;
        self.handlers.spawn(async move {
            let answer = time::timeout(within.min(HANDLER_TIMEOUT), service.answer(node, question)).await;
            let frame = match answer.unwrap_or_else(|_| Err("the request timed out".to_owned())) {
                Ok(answer) => LinkFrame::Response { number, answer },
                Err(problem) => LinkFrame::Nack { number, problem },
            };
            outbox.push(&frame);
        });
    }

    /// Reissues a certificate, but only for the node at the other end of this link.
    fn handle_renewal(&self, certificate: &[u8]) -> Result<Vec<u8>, String> {
        let credentials = &self.shared.credentials;
        if credentials.learn_certificate(certificate)?.node != self.node {
            return Err("invalid certificate: expected the requesting node's certificate".to_owned());
        }
        credentials.reissue(certificate)
    }
}

/// Returns whether a rejection should be logged, and if so records it. Recent repeats for the same address and reason
/// are suppressed.
fn should_log_rejection(
    told: &mut BTreeMap<(IpAddr, String), Duration>,
    from: IpAddr,
    why: &str,
    now: Duration,
) -> bool {
    told.retain(|_, at| now.saturating_sub(*at) < REJECTION_LOG_INTERVAL);
    // Ignore digits, because times and numbers differ between attempts.
    let rejection = (from, why.replace(|letter: char| letter.is_ascii_digit(), ""));
    let is_news = told.len() < LOGGED_REJECTIONS_MAX && !told.contains_key(&rejection);
    if is_news {
        told.insert(rejection, now);
    }
    is_news
}

#[cfg(test)]
mod tests;
