//! Links over real connections on this machine.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::id::SignalId;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::{SystemClock, Timestamp};
use anthill_contracts::ports::fleet::{
    LinkState, PeerAnswer, PeerCard, PeerEvents, PeerQuestion, PeerRequestHandler, ProviderReport,
};
use anthill_contracts::ports::transport::Transport as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{
    HANDLERS_MAX, HANDSHAKES_MAX, LOGGED_REJECTIONS_MAX, Links, LinksArguments, PENDING_REQUESTS_MAX,
    PeerRequestError, PendingResponse, REJECTION_LOG_INTERVAL, await_response, request_frame,
    should_log_rejection,
};
use crate::frame::{self, Hello, LinkFrame};
use crate::testing::{ManualClock, NOW, enrol, fleet, folder};
use crate::tls::server_name;
use crate::{Credentials, FleetMember, LinkClass};

/// Far more than any of this takes.
const PATIENCE: Duration = Duration::from_secs(30);

/// Notes what it hears, and answers questions about at least one signal.
#[derive(Default)]
struct Listener {
    connected: Mutex<BTreeMap<u64, PeerCard>>,
    messages: Mutex<Vec<(u64, Vec<u8>)>>,
    provider_news: Mutex<Vec<(u64, Vec<ProviderReport>)>>,
}

impl PeerEvents for Listener {
    fn connected(&self, peer: PeerCard) {
        let mut connected = self.connected.lock().unwrap_or_else(PoisonError::into_inner);
        connected.insert(peer.node, peer);
    }

    fn gone(&self, node: u64) {
        let mut connected = self.connected.lock().unwrap_or_else(PoisonError::into_inner);
        connected.remove(&node);
    }

    fn arrived(&self, from: u64, message: Vec<u8>) {
        let mut messages = self.messages.lock().unwrap_or_else(PoisonError::into_inner);
        messages.push((from, message));
    }

    fn provider_news(&self, from: u64, news: Vec<ProviderReport>) {
        let mut heard = self.provider_news.lock().unwrap_or_else(PoisonError::into_inner);
        heard.push((from, news));
    }
}

impl PeerRequestHandler for Listener {
    fn answer(
        &self,
        from: u64,
        question: PeerQuestion,
    ) -> Pin<Box<dyn Future<Output = Result<PeerAnswer, String>> + Send + '_>> {
        let PeerQuestion::Exposed { signals } = question else {
            panic!("no test asks {question:?}")
        };
        Box::pin(async move {
            if signals.is_empty() {
                std::future::pending::<()>().await;
            }
            let runs = signals.len() as u64;
            Ok(PeerAnswer::Exposed { runs, jobs: from })
        })
    }
}

struct Node {
    links: Links,
    listener: Arc<Listener>,
    address: String,
}

impl Node {
    async fn start(credentials: &Credentials, seeds: &[&Self]) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = socket.local_addr().expect("it is bound").to_string();
        let listener = Arc::new(Listener::default());
        let links = Links::start(LinksArguments {
            credentials: credentials.clone(),
            listener: socket,
            address: address.clone(),
            seeds: seeds.iter().map(|node| node.address.clone()).collect(),
            card: PeerCard {
                node: credentials.node(),
                ..PeerCard::default()
            },
            version: "1".to_owned(),
            events: Arc::clone(&listener) as _,
            handler: Arc::clone(&listener) as _,
            clock: Arc::new(SystemClock::new()),
        });
        Self {
            links,
            listener,
            address,
        }
    }

    fn hears(&self, node: u64) -> Option<PeerCard> {
        let connected = self.listener.connected.lock();
        connected
            .unwrap_or_else(PoisonError::into_inner)
            .get(&node)
            .cloned()
    }

    fn link_to(&self, node: u64, class: LinkClass) -> Option<u64> {
        self.links.shared().state().membership.link_to(node, class)
    }

    /// Sends until something arrives there: what is sent while a link is replaced may be lost.
    async fn reaches(&self, node: u64, other: &Self) {
        until("a message", || {
            self.links.send(node, b"a fact".to_vec());
            let messages = other.listener.messages.lock();
            let mut messages = messages.unwrap_or_else(PoisonError::into_inner);
            messages.pop()
        })
        .await;
    }
}

/// Looks until there is an answer.
async fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let looking = async {
        loop {
            if let Some(found) = look() {
                return found;
            }
            time::sleep(Duration::from_millis(2)).await;
        }
    };
    let found = time::timeout(PATIENCE, looking).await;
    found.unwrap_or_else(|_| panic!("waited in vain for {what}"))
}

/// Two nodes, of which the second knows the address of the first.
async fn pair(one: &Credentials, other: &Credentials) -> [Node; 2] {
    let first = Node::start(one, &[]).await;
    let second = Node::start(other, &[&first]).await;
    until("the second node", || first.hears(2)).await;
    until("the first node", || second.hears(1)).await;
    [first, second]
}

/// A node that has a link for control, and does only what it is told to.
struct Puppet(TlsStream<TcpStream>);

impl Puppet {
    async fn dial(credentials: &Credentials, node: &Node) -> Self {
        let stream = TcpStream::connect(&node.address).await.expect("it listens");
        let connector = TlsConnector::from(credentials.client_config(LinkClass::Control));
        let stream = connector.connect(server_name(), stream).await;
        let mut puppet = Self(stream.expect("they are of one fleet"));
        let mut me = FleetMember {
            card: PeerCard {
                node: credentials.node(),
                ..PeerCard::default()
            },
            name: credentials.name(),
            address: String::new(),
            version: "1".to_owned(),
            certificate: credentials.certificate(),
            started: 1,
            signature: Vec::new(),
            former: Vec::new(),
        };
        me.sign(credentials);
        let hello = Hello {
            members: vec![me],
            revocations: Vec::new(),
        };
        puppet.send(&LinkFrame::Hello(hello).encode()).await;
        until("its hello", || {
            node.link_to(credentials.node(), LinkClass::Control)
        })
        .await;
        puppet
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.expect("the link is open");
        self.0.flush().await.expect("the link is open");
    }

    /// The number of the next question that is refused.
    async fn refused(&mut self) -> u64 {
        loop {
            let received = frame::read(&mut self.0, LinkClass::Control).await;
            let received = received.expect("the link is open");
            if let Ok(LinkFrame::Nack { number, .. }) = received.frame {
                return number;
            }
        }
    }
}

fn question(signals: usize) -> PeerQuestion {
    PeerQuestion::Exposed {
        signals: vec![SignalId::from_bytes([1; 16]); signals],
    }
}

#[tokio::test]
async fn two_nodes_connect_and_reconnect() {
    let credentials = fleet(2);
    let [first, second] = pair(&credentials[0], &credentials[1]).await;
    first.reaches(2, &second).await;
    second.reaches(1, &first).await;
    let expected = Ok(PeerAnswer::Exposed { runs: 3, jobs: 1 });
    let all = first.links.request_all(question(3), PATIENCE).await;
    assert_eq!(all, BTreeMap::from([(2, expected)]));
    let states = first.links.nodes().into_iter().map(|node| node.state);
    assert_eq!(states.collect::<Vec<_>>(), [LinkState::Here, LinkState::Up]);

    for class in [LinkClass::Control, LinkClass::Facts] {
        let before = until("a link", || first.link_to(2, class)).await;
        first.links.shared().state().links.remove(&before);
        until("another link", || {
            first.link_to(2, class).filter(|link| *link != before)
        })
        .await;
    }
    first.reaches(2, &second).await;

    second.links.stop().await;
    until("the end of the second node", || {
        first.hears(2).is_none().then_some(())
    })
    .await;
}

#[tokio::test]
async fn provider_updates_reach_peers() {
    let credentials = fleet(2);
    let [first, second] = pair(&credentials[0], &credentials[1]).await;
    let news = vec![ProviderReport {
        about: 7,
        wanted: 60,
        pace: None,
        closed_for: Some(Millis(5_000)),
    }];
    let heard = until("news of a provider", || {
        first.links.broadcast_provider_status(news.clone());
        let heard = second.listener.provider_news.lock();
        heard.unwrap_or_else(PoisonError::into_inner).pop()
    })
    .await;
    assert_eq!(heard, (1, news));
}

#[tokio::test]
async fn a_query_times_out_at_its_deadline() {
    let credentials = fleet(2);
    let node = Node::start(&credentials[0], &[]).await;
    let within = Duration::from_millis(50);
    let ask = || {
        node.links
            .shared()
            .send_request(2, request_frame(question(1), within))
    };
    assert!(matches!(ask(), Err(PeerRequestError::Unreachable)));
    let puppet = Puppet::dial(&credentials[1], &node).await;
    assert_eq!(
        await_response(ask(), within).await,
        Err(PeerRequestError::TimedOut)
    );

    let waiting: Vec<PendingResponse> = (0..PENDING_REQUESTS_MAX).map(|_| ask()).collect();
    assert!(waiting.iter().all(Result::is_ok));
    assert!(matches!(ask(), Err(PeerRequestError::Busy)));
    drop(waiting);
    let asked = ask();
    drop(puppet);
    assert_eq!(
        await_response(asked, PATIENCE).await,
        Err(PeerRequestError::Unreachable)
    );
}

#[tokio::test]
async fn unanswerable_queries_are_rejected_immediately() {
    let credentials = fleet(2);
    let node = Node::start(&credentials[0], &[]).await;
    let mut puppet = Puppet::dial(&credentials[1], &node).await;
    // A kind of a newer program, without a body.
    let unknown = [&[0, 0, 0, 0, 99][..], &7_u64.to_be_bytes()].concat();
    puppet.send(&unknown).await;
    assert_eq!(puppet.refused().await, 7);

    let most = HANDLERS_MAX as u64;
    for number in 1..=most + 1 {
        let frame = LinkFrame::Request {
            number,
            timeout_ms: 60_000,
            question: question(0),
        };
        puppet.send(&frame.encode()).await;
    }
    assert_eq!(puppet.refused().await, most + 1);
}

#[tokio::test]
async fn idle_handshakes_do_not_block_members() {
    let credentials = fleet(2);
    let first = Node::start(&credentials[0], &[]).await;
    let mut strangers = Vec::new();
    for _ in 0..=HANDSHAKES_MAX {
        let stranger = TcpStream::connect(&first.address).await;
        strangers.push(stranger.expect("it listens"));
    }
    // The oldest gives way before its time is over.
    let mut byte = [0];
    let ended = time::timeout(Duration::from_secs(2), strangers[0].read(&mut byte)).await;
    assert!(ended.is_ok());
    let _second = Node::start(&credentials[1], &[&first]).await;
    until("the second node", || first.hears(2)).await;
}

#[tokio::test]
async fn a_revoked_node_loses_its_links_and_knows_why() {
    let credentials = fleet(2);
    let [first, second] = pair(&credentials[0], &credentials[1]).await;
    credentials[0].revoke_node(2).expect("it keeps the authority");
    first.links.apply_credentials();
    assert_eq!(first.link_to(2, LinkClass::Control), None);
    until("the revocation", || {
        let nodes = second.links.nodes();
        (nodes[1].state == LinkState::Revoked).then_some(())
    })
    .await;
    assert_eq!(second.link_to(1, LinkClass::Control), None);
}

/// The old key kept its links, and the new one got none where the other node had dialled them.
#[tokio::test]
async fn node_with_a_new_key_replaces_its_old_links() {
    let credentials = fleet(2);
    let old = Node::start(&credentials[1], &[]).await;
    let first = Node::start(&credentials[0], &[&old]).await;
    first.reaches(2, &old).await;
    let returned = enrol(&credentials[0], 2, ManualClock::at(Timestamp(NOW.0 + 1000)));
    let new = Node::start(&returned, &[&first]).await;
    first.reaches(2, &new).await;
}

#[tokio::test]
async fn certificates_are_renewed_locally_and_over_a_link() {
    let clock = ManualClock::at(NOW);
    let keeper = Credentials::create(&folder(), 1, "node-1", Arc::clone(&clock) as _);
    let keeper = keeper.expect("the folder is new");
    let member = enrol(&keeper, 2, Arc::clone(&clock) as _);
    let before = member.expires_at();
    assert_eq!(keeper.expires_at(), before);
    clock.advance(25 * 24 * 60 * 60 * 1000);
    let [first, second] = pair(&keeper, &member).await;
    until("a new certificate of the keeper", || {
        (keeper.expires_at() > before).then_some(())
    })
    .await;
    // Its own turn came before it had a link, and comes again after a minute.
    second.links.shared().renew().await.expect("the keeper is there");
    assert!(member.expires_at() > before);
    until("the news", || {
        let nodes = first.links.nodes();
        (nodes[1].certificate_ends == member.expires_at()).then_some(())
    })
    .await;
}

/// A token that was used before kept a wrong clock out of the log for a minute.
#[test]
fn rejection_logs_are_rate_limited_per_cause() {
    let mut told = BTreeMap::new();
    let mut logs = |host: usize, why, at| {
        let from = IpAddr::from([10, 0, 0, u8::try_from(host).expect("it is small")]);
        should_log_rejection(&mut told, from, why, at)
    };
    assert!(logs(0, "the token has already been used", Duration::ZERO));
    assert!(logs(0, "its clock is 70 s behind", Duration::ZERO));
    assert!(!logs(0, "its clock is 71 s behind", Duration::ZERO));
    let others = (1..LOGGED_REJECTIONS_MAX).filter(|host| logs(*host, "no certificate", Duration::ZERO));
    assert_eq!(others.count(), LOGGED_REJECTIONS_MAX - 2);
    assert!(logs(0, "the token has already been used", REJECTION_LOG_INTERVAL));
}
