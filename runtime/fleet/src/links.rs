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

use anthill_contracts::knowledge::signal::Origin;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::fleet::{
    FROM_NOW_ON, FleetNode, LinkState, PeerAnswer, PeerCard, PeerDesk, PeerEvents, PeerQuestion,
    ProviderNews, Signatures as _,
};
use anthill_contracts::ports::transport::Transport;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet, spawn_blocking};
use tokio::time::{self, MissedTickBehavior};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tracing::{debug, info, warn};

use crate::frame::{Frame, Received};
use crate::join::serve_join;
use crate::link::{self, Open, Outbox, Queue};
use crate::membership::{Action, Certificates, LinkId, Membership, MembershipArguments, Opened, in_order};
use crate::tls::{JOIN, explain, server_name};
use crate::{Class, Credentials, Enrolled, Member, metrics};

/// Maximum number of concurrent handshakes. Beyond it the oldest is aborted, or silent connections could lock the fleet
/// out.
const HANDSHAKES_MAX: usize = 256;

/// Maximum number of outstanding requests to one node.
const QUESTIONS_MAX: usize = 256;

/// Maximum number of one node's requests that are handled concurrently.
const ANSWERS_MAX: usize = 32;

/// Maximum time spent handling another node's request, however long that node is willing to wait.
const ANSWER_TIME: Duration = Duration::from_secs(30);

/// Maximum time to establish TLS and identify the peer. Other attempts do not wait for it.
const HANDSHAKE_TIME: Duration = Duration::from_secs(3);

/// Delay after a failed `accept`. Without it, an error such as running out of file descriptors would cause a busy loop.
const ACCEPT_WAIT: Duration = Duration::from_millis(100);

const TICK_EVERY: Duration = Duration::from_millis(100);

/// Minimum time between two writes of the known members. While a fleet starts, each new node changes the list.
const KEEP_EVERY: Duration = Duration::from_secs(1);

/// Interval between checks whether the certificate needs renewal.
const RENEW_EVERY: Duration = Duration::from_mins(1);

/// Minimum time between two log entries for the same address and rejection reason.
const TELL_EVERY: Duration = Duration::from_mins(1);

/// Maximum number of distinct rejections logged per interval, because any machine can try to connect.
const TOLD_MAX: usize = 32;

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
    pub desk: Arc<dyn PeerDesk>,
    pub clock: Arc<dyn Clock>,
}

/// The reason why a request to another node failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// There is no link to the node, or the link has failed.
    #[error("the node is unreachable")]
    Away,
    /// Too many requests or frames are queued for the node.
    #[error("the node's request queue is full")]
    Busy,
    #[error("the request to the node timed out")]
    Late,
    /// The node responded with an error.
    #[error("the node returned an error: {0}")]
    Refused(String),
}

/// A handle to a node's links. They are closed when the last clone is dropped.
#[derive(Clone)]
pub struct Links(Arc<Owner>);

/// Closes the links when dropped. The tasks and the shared state own each other, so they would otherwise never be
/// freed.
struct Owner(Arc<Shared>);

impl Drop for Owner {
    fn drop(&mut self) {
        drop(self.0.end());
    }
}

/// The state shared by all link tasks.
struct Shared {
    credentials: Credentials,
    events: Arc<dyn PeerEvents>,
    desk: Arc<dyn PeerDesk>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// Notified when a peer event is pending.
    news: Notify,
    /// The latest member list to persist.
    members: watch::Sender<Vec<Member>>,
}

struct State {
    membership: Membership,
    links: BTreeMap<LinkId, Link>,
    last_link: LinkId,
    tasks: JoinSet<()>,
    /// The pending event of each node: its card if it connected, or `None` if it disconnected. Only the latest is
    /// retained, which limits the size.
    news: BTreeMap<u64, Option<PeerCard>>,
    /// The time at which each rejection was last logged, by address and reason.
    refusals: BTreeMap<(IpAddr, String), Duration>,
    is_ended: bool,
}

/// The local end of a link. Dropping it closes the connection and fails all outstanding requests.
struct Link {
    /// The peer's node number and the public key that it presented.
    peer: (u64, [u8; 32]),
    outbox: Outbox,
    questions: BTreeMap<u64, oneshot::Sender<Frame>>,
    last_number: u64,
    _open: Open,
}

/// The receiver for a request's response, or the error if the request could not be sent.
type Asked = Result<oneshot::Receiver<Frame>, AskError>;

impl Links {
    /// Starts accepting and dialling links. Must be called within a Tokio runtime.
    pub fn start(arguments: LinksArguments) -> Self {
        let LinksArguments {
            credentials,
            clock,
            card,
            ..
        } = arguments;
        let me = Member {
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
            ends: credentials.ends(),
            seeds: arguments.seeds,
            members: credentials.members(),
            revocations: credentials.revocations(),
            chance: me.card.node ^ me.started,
            certificates: Arc::new(credentials.clone()),
            me,
        };
        let (members, kept) = watch::channel(Vec::new());
        let state = State {
            membership: Membership::new(membership, clock.mono()),
            links: BTreeMap::new(),
            last_link: 0,
            tasks: JoinSet::new(),
            news: BTreeMap::new(),
            refusals: BTreeMap::new(),
            is_ended: false,
        };
        let shared = Arc::new(Shared {
            credentials,
            events: arguments.events,
            desk: arguments.desk,
            clock,
            state: Mutex::new(state),
            news: Notify::new(),
            members,
        });
        shared.begin(arguments.listener, kept);
        Self(Arc::new(Owner(shared)))
    }

    fn shared(&self) -> &Arc<Shared> {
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
            .map(|node| (node.node.clone(), unseen(node)))
            .collect();
        for found in seen {
            // The tenants come from the certificate, and everything else from the membership.
            let tenants = nodes.remove(&found.node).and_then(|node| node.tenants);
            nodes.insert(found.node.clone(), FleetNode { tenants, ..found });
        }
        in_order(nodes.into_values().collect())
    }

    /// Returns the reason why the fleet excludes this node, if it does.
    pub fn exclusion(&self) -> Option<&'static str> {
        let shared = self.shared();
        shared.state().membership.exclusion(shared.clock.now())
    }

    /// Sets the cluster's live nodes by number and address: links to them, and forgets departed nodes.
    pub fn set_live(&self, nodes: &[(u64, String)]) {
        self.shared()
            .step(|membership, now| membership.set_live(nodes, now));
    }

    /// Updates the tenants and groups that this node advertises.
    pub fn set_card(&self, card: PeerCard) {
        self.shared().step(|membership, _| membership.change_card(card));
    }

    /// Sends this node's observations of model providers to every connected node. A frame that does not fit is dropped,
    /// because the observations are resent soon.
    pub fn tell_providers(&self, news: Vec<ProviderNews>) {
        let frame = Frame::Providers(news);
        let state = self.shared().state();
        for node in state.membership.others() {
            let link = state.membership.link_to(node, Class::Control);
            if let Some(link) = link.and_then(|id| state.links.get(&id)) {
                link.outbox.push(&frame);
            }
        }
    }

    /// Sends a message to a node of the cluster, and returns whether it was queued. Part of the queue stays reserved
    /// for the link's own frames.
    pub fn relay(&self, to: u64, message: Vec<u8>) -> bool {
        let state = self.shared().state();
        let link = state
            .membership
            .link_to(to, Class::Control)
            .and_then(|id| state.links.get(&id));
        link.is_some_and(|link| {
            link.outbox.can_spare(message.len()) && link.outbox.push(&Frame::Relay(message))
        })
    }

    /// Applies changes in the credentials: a new certificate for this node, or new revocations.
    pub fn revised(&self) {
        self.shared().revise();
    }

    /// Sends a request to one node, and waits at most `within` for the response.
    pub async fn ask(
        &self,
        node: u64,
        question: PeerQuestion,
        within: Duration,
    ) -> Result<PeerAnswer, AskError> {
        let asked = self.shared().ask(node, asking(question, within));
        reply(asked, within).await.and_then(answer_in)
    }

    /// Sends a request to all other nodes concurrently. Returns a response or an error for each, after at most
    /// `within`.
    pub async fn ask_all(
        &self,
        question: PeerQuestion,
        within: Duration,
    ) -> BTreeMap<u64, Result<PeerAnswer, AskError>> {
        let shared = self.shared();
        let until = shared.clock.mono() + within;
        let nodes = shared.state().membership.others();
        let ask = |node| (node, shared.ask(node, asking(question.clone(), within)));
        let asked: Vec<(u64, Asked)> = nodes.into_iter().map(ask).collect();
        let mut answers = BTreeMap::new();
        for (node, asked) in asked {
            let left = until.saturating_sub(shared.clock.mono());
            answers.insert(node, reply(asked, left).await.and_then(answer_in));
        }
        answers
    }

    /// Closes all links and waits for their tasks to finish.
    pub async fn stop(self) {
        let mut tasks = self.shared().end();
        tasks.shutdown().await;
    }
}

impl Transport for Links {
    fn send(&self, to: u64, message: Vec<u8>) {
        let outbox = {
            let state = self.shared().state();
            let link = state.membership.link_to(to, Class::Facts);
            let link = link.and_then(|id| state.links.get(&id));
            link.map(|link| link.outbox.clone())
        };
        // Gossip recovers lost messages by itself.
        if let Some(outbox) = outbox {
            outbox.push(&Frame::Facts(message));
        }
    }
}

/// Marks a node that has a certificate but has never connected as down, unless it was revoked.
fn unseen(node: FleetNode) -> FleetNode {
    if node.state == LinkState::Revoked {
        return node;
    }
    FleetNode {
        state: LinkState::Down,
        problem: Some("it has joined but has never connected".to_owned()),
        ..node
    }
}

/// Returns a closure that builds the request frame from its number.
fn asking(question: PeerQuestion, within: Duration) -> impl FnOnce(u64) -> Frame {
    let within_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
    move |number| Frame::Question {
        number,
        within_ms,
        question,
    }
}

async fn reply(asked: Asked, within: Duration) -> Result<Frame, AskError> {
    match time::timeout(within, asked?).await {
        Ok(Ok(Frame::Nack { problem, .. })) => Err(AskError::Refused(problem)),
        Ok(Ok(frame)) => Ok(frame),
        Ok(Err(_)) => Err(AskError::Away),
        Err(_) => Err(AskError::Late),
    }
}

fn answer_in(frame: Frame) -> Result<PeerAnswer, AskError> {
    match frame {
        Frame::Answer { answer, .. } => Ok(answer),
        _ => Err(AskError::Refused("unexpected response".to_owned())),
    }
}

impl Link {
    /// Sends a request and returns the receiver for its response.
    fn ask(&mut self, frame: impl FnOnce(u64) -> Frame) -> Asked {
        if self.questions.len() >= QUESTIONS_MAX {
            self.questions.retain(|_, waiting| !waiting.is_closed());
        }
        let number = self.last_number + 1;
        if self.questions.len() >= QUESTIONS_MAX || !self.outbox.push(&frame(number)) {
            return Err(AskError::Busy);
        }
        let (waiting, answer) = oneshot::channel();
        self.last_number = number;
        self.questions.insert(number, waiting);
        Ok(answer)
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin(self: &Arc<Self>, listener: TcpListener, members: watch::Receiver<Vec<Member>>) {
        let mut state = self.state();
        let tasks = &mut state.tasks;
        tasks.spawn(Arc::clone(self).accept_all(listener));
        tasks.spawn(Arc::clone(self).tick_all());
        tasks.spawn(Arc::clone(self).tell_all());
        tasks.spawn(Arc::clone(self).keep_all(members));
        tasks.spawn(Arc::clone(self).renew_all());
    }

    /// Closes every link. Returns the tasks, which are aborted when the set is dropped.
    fn end(&self) -> JoinSet<()> {
        let mut state = self.state();
        state.is_ended = true;
        state.links.clear();
        metrics::gauge_fleet([0; 3], Timestamp(0));
        mem::take(&mut state.tasks)
    }

    /// Feeds one input to the membership state machine and performs the resulting actions.
    fn step(self: &Arc<Self>, input: impl FnOnce(&mut Membership, Duration) -> Vec<Action>) {
        let mut state = self.state();
        let actions = input(&mut state.membership, self.clock.mono());
        self.perform(&mut state, actions);
    }

    fn perform(self: &Arc<Self>, state: &mut State, actions: Vec<Action>) {
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            match action {
                Action::Dial { address, class } if !state.is_ended => {
                    state.tasks.spawn(Arc::clone(self).dial(address, class));
                }
                Action::Dial { .. } => {}
                Action::Send { link, frame } => {
                    let is_sent = state.links.get(&link).is_none_or(|link| link.outbox.push(&frame));
                    if !is_sent {
                        actions.extend(state.membership.on_full(link, self.clock.mono()));
                    }
                }
                Action::Close { link, why } => {
                    if let Some(link) = state.links.remove(&link) {
                        link.outbox.push(&Frame::End(why));
                    }
                }
                Action::Connected(card) => {
                    state.news.insert(card.node, Some(card));
                    self.news.notify_one();
                }
                Action::Gone(node) => {
                    state.news.insert(node, None);
                    self.news.notify_one();
                }
                Action::Keep(members) => {
                    self.members.send_replace(members);
                }
                Action::Measured(time) => {
                    ::metrics::histogram!(metrics::ROUND_TRIP_SECONDS).record(time.as_secs_f64());
                }
                Action::Unreached { address, why } => {
                    warn!(address, why, "a fleet node is unreachable");
                }
            }
        }
    }

    async fn tick_all(self: Arc<Self>) {
        let mut rounds = time::interval(TICK_EVERY);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            self.step(Membership::on_tick);
            self.see_to_tasks();
        }
    }

    /// Reaps finished tasks, and updates the gauges of links and unreachable nodes.
    fn see_to_tasks(&self) {
        let mut state = self.state();
        while state.tasks.try_join_next().is_some() {}
        if state.is_ended {
            return;
        }
        let membership = &state.membership;
        let [control, facts] = [Class::Control, Class::Facts].map(|class| membership.count(class));
        let away = membership.others().len().saturating_sub(control);
        metrics::gauge_fleet([control, facts, away], self.credentials.ends());
    }

    /// Delivers peer events without holding the lock, because a listener may send a message at once.
    async fn tell_all(self: Arc<Self>) {
        loop {
            self.news.notified().await;
            let news = mem::take(&mut self.state().news);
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
    async fn keep_all(self: Arc<Self>, mut members: watch::Receiver<Vec<Member>>) {
        while members.changed().await.is_ok() {
            let members = members.borrow_and_update().clone();
            let credentials = self.credentials.clone();
            // A panic is already logged, and the next change retries the write.
            let _ = spawn_blocking(move || credentials.keep_members(members)).await;
            time::sleep(KEEP_EVERY).await;
        }
    }

    /// Renews the certificate before it expires.
    async fn renew_all(self: Arc<Self>) {
        let mut rounds = time::interval(RENEW_EVERY);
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
            Err(_) => self.ask_for_renewal(&certificate).await?,
        };
        let credentials = self.credentials.clone();
        let renewing = spawn_blocking(move || credentials.renew(&renewed)).await;
        renewing.map_err(|error| error.to_string())??;
        info!("the certificate of this node was renewed");
        self.revise();
        Ok(())
    }

    /// Tries each node in turn, because it is not known which one is the authority. The others reject the request at
    /// once.
    async fn ask_for_renewal(&self, certificate: &[u8]) -> Result<Vec<u8>, String> {
        let nodes = self.state().membership.others();
        for node in nodes {
            let certificate = certificate.to_vec();
            let asked = self.ask(node, |number| Frame::Renewal { number, certificate });
            if let Ok(Frame::Certificate { certificate, .. }) = reply(asked, HANDSHAKE_TIME).await {
                return Ok(certificate);
            }
        }
        Err("the fleet's authority node is unreachable".to_owned())
    }

    fn revise(self: &Arc<Self>) {
        let credentials = &self.credentials;
        let name = credentials.name();
        let certificate = credentials.certificate();
        let ends = credentials.ends();
        self.step(|membership, _| membership.renew(name, certificate, ends));
        for revocation in self.credentials.revocations() {
            self.step(|membership, now| membership.revoke(revocation, now));
        }
    }

    fn ask(&self, node: u64, frame: impl FnOnce(u64) -> Frame) -> Asked {
        let mut state = self.state();
        let link = state.membership.link_to(node, Class::Control);
        let link = link.and_then(|id| state.links.get_mut(&id));
        link.ok_or(AskError::Away)?.ask(frame)
    }

    /// Accepts connections, and limits the number of pending handshakes.
    async fn accept_all(self: Arc<Self>, listener: TcpListener) {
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
                    time::sleep(ACCEPT_WAIT).await;
                }
            }
            if open.len() > HANDSHAKES_MAX
                && let Some((oldest, from)) = open.pop_front()
            {
                oldest.abort();
                self.refuse("room", from, "too many pending handshakes");
            }
        }
    }

    /// Performs the handshake of an incoming connection, then serves it as a join or a link.
    async fn accept(self: Arc<Self>, stream: TcpStream, from: SocketAddr) {
        // Frames are usually small and latency-sensitive.
        let _ = stream.set_nodelay(true);
        let accepting = TlsAcceptor::from(self.credentials.server_config()).accept(stream);
        let stream = match time::timeout(HANDSHAKE_TIME, accepting).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return self.refuse("tls", from, &explain(&error)),
            Err(_) => return self.refuse("late", from, "the handshake timed out"),
        };
        let session = stream.get_ref().1;
        let protocol = session.alpn_protocol();
        if protocol == Some(JOIN) {
            let joining = serve_join(self.credentials.clone(), stream, Arc::clone(&self.clock));
            if let Err(why) = joining.await {
                self.refuse("join", from, &why);
            }
            return;
        }
        let mut classes = [Class::Control, Class::Facts].into_iter();
        let Some(class) = classes.find(|class| protocol == Some(class.protocol())) else {
            return self.refuse("protocol", from, "no protocol was negotiated");
        };
        let shown = session.peer_certificates().unwrap_or_default();
        match self.credentials.identify(shown) {
            Ok(shown) => self.open(stream.into(), &shown, class, None),
            Err(why) => self.refuse("certificate", from, &why),
        }
    }

    fn refuse(&self, reason: &'static str, from: SocketAddr, why: &str) {
        ::metrics::counter!(metrics::REFUSED_HANDSHAKES, "reason" => reason).increment(1);
        let now = self.clock.mono();
        let is_told = is_news(&mut self.state().refusals, from.ip(), why, now);
        if is_told {
            warn!(%from, why, "rejected an incoming fleet connection");
        }
    }

    async fn dial(self: Arc<Self>, address: String, class: Class) {
        let connecting = time::timeout(HANDSHAKE_TIME, self.connect(&address, class)).await;
        match connecting.unwrap_or_else(|_| Err(format!("no response within {HANDSHAKE_TIME:?}"))) {
            Ok((stream, shown)) => self.open(stream, &shown, class, Some(address)),
            Err(why) => self.step(|membership, _| membership.on_failed(&address, &why)),
        }
    }

    async fn connect(&self, address: &str, class: Class) -> Result<(TlsStream<TcpStream>, Enrolled), String> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.map_err(|error| error.to_string())?;
        let _ = stream.set_nodelay(true);
        let connector = TlsConnector::from(self.credentials.client_config(class));
        let stream = connector.connect(server_name(), stream).await;
        let stream = stream.map_err(|error| explain(&error))?;
        let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let about = self.credentials.identify(shown)?;
        Ok((stream.into(), about))
    }

    /// Turns an authenticated connection into a link. `dialled` is the address, if this node dialled it.
    fn open(
        self: &Arc<Self>,
        stream: TlsStream<TcpStream>,
        shown: &Enrolled,
        class: Class,
        dialled: Option<String>,
    ) {
        let opened = Opened {
            node: shown.node,
            class,
            dialled,
            until: self.clock.mono() + self.credentials.time_with(shown),
        };
        let mut state = self.state();
        if state.is_ended {
            return;
        }
        let peer = (shown.node, shown.key);
        self.end_replaced(&mut state, shown.node, shown.key);
        let id = state.last_link + 1;
        state.last_link = id;
        let (outbox, open, queue) = Outbox::new(opened.class);
        let reader = Reader {
            shared: Arc::clone(self),
            link: id,
            node: opened.node,
            outbox: outbox.clone(),
            answers: JoinSet::new(),
        };
        let link = Link {
            peer,
            outbox,
            questions: BTreeMap::new(),
            last_number: 0,
            _open: open,
        };
        state.links.insert(id, link);
        state.tasks.spawn(Arc::clone(self).carry(stream, queue, reader));
        let actions = state.membership.on_opened(id, opened, self.clock.mono());
        self.perform(&mut state, actions);
    }

    /// Closes the node's links that use a key other than `key`. The node has lost that key, which may be compromised,
    /// and handshakes reject it from now on.
    fn end_replaced(self: &Arc<Self>, state: &mut State, node: u64, key: [u8; 32]) {
        let is_replaced = |link: &Link| link.peer.0 == node && link.peer.1 != key;
        let replaced = state.links.iter().filter(|(_, link)| is_replaced(link));
        let replaced: Vec<LinkId> = replaced.map(|(id, _)| *id).collect();
        for id in replaced {
            state.links.remove(&id);
            let why = "the node rejoined with a different key";
            let actions = state.membership.on_closed(id, why, self.clock.mono());
            self.perform(state, actions);
        }
    }

    async fn carry(self: Arc<Self>, stream: TlsStream<TcpStream>, queue: Queue, mut reader: Reader) {
        let id = reader.link;
        let why = link::carry(stream, queue, move |received| reader.receive(received)).await;
        debug!(link = id, why, "a link has ended");
        self.state().links.remove(&id);
        self.step(|membership, now| membership.on_closed(id, &why, now));
    }
}

/// Dispatches the incoming frames of one link.
struct Reader {
    shared: Arc<Shared>,
    link: LinkId,
    node: u64,
    outbox: Outbox,
    /// Running request handlers, which are aborted with the link.
    answers: JoinSet<()>,
}

impl Reader {
    /// Handles a frame. An error closes the link.
    fn receive(&mut self, received: Received) -> Result<(), String> {
        let id = self.link;
        let now = self.shared.clock.mono();
        if !self.shared.state().membership.on_heard(id, now) {
            // The link is already closed, and is only flushing its queue.
            return Ok(());
        }
        let number = received.number;
        match received.frame {
            Ok(Frame::Facts(message)) => self.shared.events.arrived(self.node, message),
            Ok(Frame::Relay(message)) => self.shared.events.relayed(self.node, message),
            Ok(Frame::Providers(news)) => self.shared.events.provider_news(self.node, news),
            Ok(Frame::Question {
                within_ms, question, ..
            }) => self.answer(number, Duration::from_millis(within_ms), question),
            Ok(Frame::Renewal { certificate, .. }) => {
                let frame = match self.renewed(&certificate) {
                    Ok(certificate) => Frame::Certificate { number, certificate },
                    Err(problem) => Frame::Nack { number, problem },
                };
                self.outbox.push(&frame);
            }
            Ok(frame @ (Frame::Answer { .. } | Frame::Certificate { .. } | Frame::Nack { .. })) => {
                self.answered(number, frame);
            }
            Ok(Frame::End(why)) => return Err(why),
            Ok(frame) => self
                .shared
                .step(|membership, now| membership.on_frame(id, frame, now)),
            Err(problem) => {
                debug!(link = id, problem, "a frame cannot be read");
                self.outbox.push(&Frame::Nack { number, problem });
            }
        }
        Ok(())
    }

    /// Delivers a response to the requester, if it is still waiting.
    fn answered(&self, number: u64, frame: Frame) {
        let mut state = self.shared.state();
        let link = state.links.get_mut(&self.link);
        if let Some(waiting) = link.and_then(|link| link.questions.remove(&number)) {
            let _ = waiting.send(frame);
        }
    }

    /// Handles a request in a separate task, so that further frames can be read.
    fn answer(&mut self, number: u64, within: Duration, question: PeerQuestion) {
        while self.answers.try_join_next().is_some() {}
        if self.answers.len() >= ANSWERS_MAX {
            let problem = "too many concurrent requests".to_owned();
            self.outbox.push(&Frame::Nack { number, problem });
            return;
        }
        let tenant = match &question {
            PeerQuestion::Receipt(call) => call.tenant.as_ref().map(Origin::tenant_number),
            // The response counts the runs of all tenants.
            PeerQuestion::Exposed { .. } => None,
        };
        let allowed = self.shared.credentials.tenants_of((self.node, FROM_NOW_ON));
        if allowed.is_some_and(|allowed| tenant.is_none_or(|tenant| !allowed.contains(&tenant))) {
            let problem = "a node that is limited to some tenants cannot query other nodes".to_owned();
            self.outbox.push(&Frame::Nack { number, problem });
            return;
        }
        let desk = Arc::clone(&self.shared.desk);
        let outbox = self.outbox.clone();
        let node = self.node;
        self.answers.spawn(async move {
            let answer = time::timeout(within.min(ANSWER_TIME), desk.answer(node, question)).await;
            let frame = match answer.unwrap_or_else(|_| Err("the request timed out".to_owned())) {
                Ok(answer) => Frame::Answer { number, answer },
                Err(problem) => Frame::Nack { number, problem },
            };
            outbox.push(&frame);
        });
    }

    /// Reissues a certificate, but only for the node at the other end of this link.
    fn renewed(&self, certificate: &[u8]) -> Result<Vec<u8>, String> {
        let credentials = &self.shared.credentials;
        if credentials.learn(certificate)?.node != self.node {
            return Err("invalid certificate: expected the requesting node's certificate".to_owned());
        }
        credentials.reissue(certificate)
    }
}

/// Returns whether a rejection should be logged, and if so records it. Recent repeats for the same address and reason
/// are suppressed.
fn is_news(told: &mut BTreeMap<(IpAddr, String), Duration>, from: IpAddr, why: &str, now: Duration) -> bool {
    told.retain(|_, at| now.saturating_sub(*at) < TELL_EVERY);
    // Ignore digits, because times and numbers differ between attempts.
    let refusal = (from, why.replace(|letter: char| letter.is_ascii_digit(), ""));
    let is_news = told.len() < TOLD_MAX && !told.contains_key(&refusal);
    if is_news {
        told.insert(refusal, now);
    }
    is_news
}

#[cfg(test)]
mod tests;
