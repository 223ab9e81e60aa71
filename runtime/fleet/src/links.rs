//! Links: the connections of a node with the others of its fleet, and what goes over them.
//!
//! What is decided is decided by [`Membership`], behind one lock; here connections are made, and what it asks for is done. The
//! lock is held for moments, and never while the disk is at work. An actor for each link was rejected: a frame would pass a
//! mailbox without a bound before it is known whether there is room for it.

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

/// Most connections at once whose other end has shown no certificate yet. For a further one the oldest gives way: silent
/// ones would else keep the fleet out.
const HANDSHAKES_MAX: usize = 256;

/// Most questions to one node at once that have no answer yet.
const QUESTIONS_MAX: usize = 256;

/// Most questions of one node that are answered at once.
const ANSWERS_MAX: usize = 32;

/// Longest time that is spent on the answer to another node, however long that would wait.
const ANSWER_TIME: Duration = Duration::from_secs(30);

/// Longest time until a connection is encrypted and its other end known. Other tries do not wait for it.
const HANDSHAKE_TIME: Duration = Duration::from_secs(3);

/// Wait after a connection could not be accepted: out of file descriptors, for example, the next try would fail as fast.
const ACCEPT_WAIT: Duration = Duration::from_millis(100);

/// How often time passes for the membership.
const TICK_EVERY: Duration = Duration::from_millis(100);

/// Shortest time between two writes of the known members: in a fleet that starts, each node brings another list.
const KEEP_EVERY: Duration = Duration::from_secs(1);

/// How often it is seen to whether the certificate needs a successor.
const RENEW_EVERY: Duration = Duration::from_mins(1);

/// How often the log repeats that connections are refused for the same reason.
const TELL_EVERY: Duration = Duration::from_mins(1);

/// Most different refusals that are logged in that time: any machine can knock.
const TOLD_MAX: usize = 32;

/// What links are made of.
pub struct LinksArguments {
    /// What this node shows and trusts.
    pub credentials: Credentials,
    /// Where the other nodes come in.
    pub listener: TcpListener,
    /// Where they reach it, `HOST:PORT`.
    pub address: String,
    /// Addresses of nodes that are tried whatever is known.
    pub seeds: Vec<String>,
    /// For whom this node works.
    pub card: PeerCard,
    /// The version of its program.
    pub version: String,
    /// Who hears of the others.
    pub events: Arc<dyn PeerEvents>,
    /// Who answers them.
    pub desk: Arc<dyn PeerDesk>,
    /// The time.
    pub clock: Arc<dyn Clock>,
}

/// Why a node has not answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// There is no link to it, or the link has broken.
    #[error("the node is unreachable")]
    Away,
    /// Too many questions wait for it.
    #[error("the node's request queue is full")]
    Busy,
    /// The time is up.
    #[error("the request to the node timed out")]
    Late,
    /// It has said why it does not.
    #[error("the node returned an error: {0}")]
    Refused(String),
}

/// The links of a node. Clones are the same; they end with the last one.
#[derive(Clone)]
pub struct Links(Arc<Owner>);

/// Ends the links when it is dropped: their tasks hold what they share, and would hold each other.
struct Owner(Arc<Shared>);

impl Drop for Owner {
    fn drop(&mut self) {
        drop(self.0.end());
    }
}

/// What all tasks share.
struct Shared {
    credentials: Credentials,
    events: Arc<dyn PeerEvents>,
    desk: Arc<dyn PeerDesk>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// There is something in the state's news.
    news: Notify,
    /// What is to be kept on the disk.
    members: watch::Sender<Vec<Member>>,
}

struct State {
    membership: Membership,
    links: BTreeMap<LinkId, Link>,
    last_link: LinkId,
    tasks: JoinSet<()>,
    /// What the events are to be told of each node: the newest alone, so that it has a bound.
    news: BTreeMap<u64, Option<PeerCard>>,
    /// When it was last told that connections are refused, by the reason.
    refusals: BTreeMap<(IpAddr, String), Duration>,
    is_ended: bool,
}

/// This end of a link. When it is dropped, the connection ends, and with it all waiting for answers.
struct Link {
    /// The number of the other node, and the key that it has shown.
    peer: (u64, [u8; 32]),
    outbox: Outbox,
    questions: BTreeMap<u64, oneshot::Sender<Frame>>,
    last_number: u64,
    _open: Open,
}

/// An answer that is on its way.
type Asked = Result<oneshot::Receiver<Frame>, AskError>;

impl Links {
    /// Meets the other nodes from now on. Called within a runtime.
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

    /// Every node that is known, by name. How far behind this one is with its facts is not known here.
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
            // What it may do stands in its certificate, and the rest is what the links have found.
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

    /// Links to these live nodes of a cluster, given by number and address, and forgets those that have departed.
    pub fn set_live(&self, nodes: &[(u64, String)]) {
        self.shared()
            .step(|membership, now| membership.set_live(nodes, now));
    }

    /// Says for whom this node works now.
    pub fn set_card(&self, card: PeerCard) {
        self.shared().step(|membership, _| membership.change_card(card));
    }

    /// Tells every node that is reached what this one finds of providers. What has no room is dropped, because all of it is
    /// said again soon.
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

    /// Sends a message to a node of the cluster, and returns whether it was queued. It leaves room for the link's own frames.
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

    /// Takes over what has changed in the credentials: a certificate of this node, or nodes that were revoked.
    pub fn revised(&self) {
        self.shared().revise();
    }

    /// Asks one node, and waits at most this long.
    pub async fn ask(
        &self,
        node: u64,
        question: PeerQuestion,
        within: Duration,
    ) -> Result<PeerAnswer, AskError> {
        let asked = self.shared().ask(node, asking(question, within));
        reply(asked, within).await.and_then(answer_in)
    }

    /// Asks every other node at once. Of each there is an answer or an error within this time.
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

    /// Ends all links, and returns when nothing of them is left.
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
        // What is lost on the way is found by the exchange itself.
        if let Some(outbox) = outbox {
            outbox.push(&Frame::Facts(message));
        }
    }
}

/// A node that has a certificate, and never had a link.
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

/// A question, once it has a number.
fn asking(question: PeerQuestion, within: Duration) -> impl FnOnce(u64) -> Frame {
    let within_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
    move |number| Frame::Question {
        number,
        within_ms,
        question,
    }
}

/// Waits for the frame that answers.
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
    /// Sends what is to be answered.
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

    /// Ends every link. What is answered holds the tasks, which end when it is dropped.
    fn end(&self) -> JoinSet<()> {
        let mut state = self.state();
        state.is_ended = true;
        state.links.clear();
        metrics::gauge_fleet([0; 3], Timestamp(0));
        mem::take(&mut state.tasks)
    }

    /// Gives the membership an input, and does what it asks for.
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

    /// Lets time pass for the membership.
    async fn tick_all(self: Arc<Self>) {
        let mut rounds = time::interval(TICK_EVERY);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            self.step(Membership::on_tick);
            self.see_to_tasks();
        }
    }

    /// Forgets tasks that have ended, and counts the links and what is missing.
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

    /// Tells who comes and goes, without the lock: who hears of it may send something at once.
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

    /// Keeps the members on the disk, the newest list alone.
    async fn keep_all(self: Arc<Self>, mut members: watch::Receiver<Vec<Member>>) {
        while members.changed().await.is_ok() {
            let members = members.borrow_and_update().clone();
            let credentials = self.credentials.clone();
            // Had it panicked, the log would say so, and the next change tries again.
            let _ = spawn_blocking(move || credentials.keep_members(members)).await;
            time::sleep(KEEP_EVERY).await;
        }
    }

    /// Sees to it that the certificate does not end.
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

    /// Asks one node after the other, because it is not known which one keeps the authority. The others refuse at once.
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

    /// Accepts connections. Those whose other end is not known yet have a bound.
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

    /// Finds out who has come and what for.
    async fn accept(self: Arc<Self>, stream: TcpStream, from: SocketAddr) {
        // Most frames are small, and wanted at once.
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

    /// Makes a link of a connection whose other end is known. `dialled` is the address that has led there.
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

    /// Ends the links that a node has by another key than this one. It has lost that key, which may be in other hands, and
    /// handshakes refuse it from now on.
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

/// Takes what comes over one link.
struct Reader {
    shared: Arc<Shared>,
    link: LinkId,
    node: u64,
    outbox: Outbox,
    /// Answers that are being found; they end with the link.
    answers: JoinSet<()>,
}

impl Reader {
    /// Takes a frame. An error ends the link.
    fn receive(&mut self, received: Received) -> Result<(), String> {
        let id = self.link;
        let now = self.shared.clock.mono();
        if !self.shared.state().membership.on_heard(id, now) {
            // It is closed already, and only sends what still waits.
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

    /// Hands an answer to who waits for it, if there still is one.
    fn answered(&self, number: u64, frame: Frame) {
        let mut state = self.shared.state();
        let link = state.links.get_mut(&self.link);
        if let Some(waiting) = link.and_then(|link| link.questions.remove(&number)) {
            let _ = waiting.send(frame);
        }
    }

    /// Finds the answer to a question beside what else comes.
    fn answer(&mut self, number: u64, within: Duration, question: PeerQuestion) {
        while self.answers.try_join_next().is_some() {}
        if self.answers.len() >= ANSWERS_MAX {
            let problem = "too many concurrent requests".to_owned();
            self.outbox.push(&Frame::Nack { number, problem });
            return;
        }
        let tenant = match &question {
            PeerQuestion::Receipt(call) => call.tenant.as_ref().map(Origin::tenant_number),
            // The answer counts the runs of all tenants.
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

    /// A new certificate for the node behind this link, and for no other one.
    fn renewed(&self, certificate: &[u8]) -> Result<Vec<u8>, String> {
        let credentials = &self.shared.credentials;
        if credentials.learn(certificate)?.node != self.node {
            return Err("invalid certificate: expected the requesting node's certificate".to_owned());
        }
        credentials.reissue(certificate)
    }
}

/// Whether a refusal is to be logged, which is noted then: the same machine has not been refused for the same of late.
fn is_news(told: &mut BTreeMap<(IpAddr, String), Duration>, from: IpAddr, why: &str, now: Duration) -> bool {
    told.retain(|_, at| now.saturating_sub(*at) < TELL_EVERY);
    // Times and numbers in it differ from one try to the next.
    let refusal = (from, why.replace(|letter: char| letter.is_ascii_digit(), ""));
    let is_news = told.len() < TOLD_MAX && !told.contains_key(&refusal);
    if is_news {
        told.insert(refusal, now);
    }
    is_news
}

#[cfg(test)]
mod tests;
