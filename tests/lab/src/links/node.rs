//! One node of a multi-process fleet: its part of a world, and the daemons' fact replication over real links.
//!
//! Facts are only in memory, and the world's clock is simulated. Everything else between nodes is as in production:
//! certificates from an authority, mutual TLS, signed facts and the gossip state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, SystemClock, Timestamp};
use anthill_contracts::ports::fleet::{
    MEMBERS_MAX, PeerAnswer, PeerCard, PeerEvents, PeerQuestion, PeerRequestHandler,
};
use anthill_contracts::ports::transport::Transport as _;
use anthill_fleet::{Credentials, JoinRights, Links, LinksArguments, join};
use anthill_gossip::{Gossip, GossipConfig, GossipOutput};
use futures::future::BoxFuture;
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time;

use super::{Address, Birth, Lived, Round, told};
use crate::fleet::Part;

/// Messages of others that wait. What has no room is asked for again.
const ARRIVALS: usize = 1024;

/// How often the others are asked again for what is missing.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// After this many times something is wrong that no figure should hide.
const ASKS: u32 = 240;

/// How long the others may take to join.
const TOKEN_MS: u64 = 60 * 60 * 1000;

/// Lives as the node that the standard input tells of, until that ends.
pub fn run() -> Result<(), String> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build().map_err(told)?;
    runtime.block_on(Box::pin(live()))
}

async fn live() -> Result<(), String> {
    let mut lines = lines()?;
    let birth = lines
        .recv()
        .await
        .ok_or("no node configuration on standard input")?;
    let birth: Birth = serde_json::from_str(&birth).map_err(told)?;
    let part = Part::new(&birth.world, birth.number, birth.seed);
    let (node, address) = Box::pin(Node::start(&birth, part)).await?;
    tell(&address)?;
    node.live(lines).await
}

/// What comes over the standard input, line by line.
fn lines() -> Result<mpsc::Receiver<String>, String> {
    let (said, heard) = mpsc::channel(1);
    // A read of the standard input cannot be given up, so it gets a thread that ends with the process.
    let reading = thread::Builder::new().name("input".to_owned()).spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            if said.blocking_send(line).is_err() {
                return;
            }
        }
    });
    reading.map_err(told)?;
    Ok(heard)
}

fn tell(what: &impl Serialize) -> Result<(), String> {
    let line = serde_json::to_string(what).map_err(told)?;
    writeln!(io::stdout(), "{line}").map_err(told)
}

struct Node<'a> {
    part: Part<'a>,
    gossip: Gossip,
    links: Links,
    peers: watch::Receiver<BTreeMap<u64, PeerCard>>,
    arrivals: mpsc::Receiver<(u64, Vec<u8>)>,
}

impl<'a> Node<'a> {
    /// Has a node join, or begin the fleet, and links it with the others.
    async fn start(birth: &Birth, part: Part<'a>) -> Result<(Self, Address), String> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(told)?;
        let address = listener.local_addr().map_err(told)?.to_string();
        let origin = part.origin();
        let name = format!("node-{}", origin.node);
        let folder = &birth.folder;

        let credentials = match &birth.entry {
            None => Credentials::create(folder, origin.node, &name, Arc::clone(&clock)),
            Some((keeper, token)) => {
                Box::pin(join(
                    folder,
                    keeper,
                    token,
                    origin.node,
                    &name,
                    Arc::clone(&clock),
                ))
                .await
            }
        };
        let credentials = credentials.map_err(told)?;
        let ends = Timestamp(clock.now().0 + TOKEN_MS);
        let tokens = (0..birth.others).map(|_| {
            credentials
                .create_token(ends, None, JoinRights::default())
                .map_err(told)
        });
        let tokens = tokens.collect::<Result<Vec<String>, String>>()?;

        let card = PeerCard {
            node: origin.node,
            tenants: BTreeSet::from([origin.tenant]),
            groups: BTreeSet::new(),
        };
        let (known, peers) = watch::channel(BTreeMap::new());
        let (arrived, arrivals) = mpsc::channel(ARRIVALS);
        let seed = clock.now().0 ^ origin.node;
        let links = Links::start(LinksArguments {
            credentials: credentials.clone(),
            listener,
            address: address.clone(),
            seeds: Vec::new(),
            card: card.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            events: Arc::new(Others { known, arrived }),
            handler: Arc::new(NoDesk),
            clock,
        });
        // Each round begins when everything is here, so all others are asked at once.
        let config = GossipConfig {
            fanout: MEMBERS_MAX,
            ..GossipConfig::new(card.into(), seed)
        };
        let node = Self {
            part,
            gossip: Gossip::new(config).with_signatures(Arc::new(credentials)),
            links,
            peers,
            arrivals,
        };
        Ok((node, Address { address, tokens }))
    }

    /// Lives through the rounds that it is told of.
    async fn live(mut self, mut lines: mpsc::Receiver<String>) -> Result<(), String> {
        let mut asking = time::interval(ASK_EVERY);
        let mut next: Option<Round> = None;
        let mut asked = 0;
        loop {
            tokio::select! {
                Some((from, message)) = self.arrivals.recv() => self.take(from, &message),
                _ = asking.tick() => {
                    asked += 1;
                    if next.is_some() && asked > ASKS {
                        return Err("timed out waiting for facts from other nodes".to_owned());
                    }
                    self.ask();
                }
                line = lines.recv() => {
                    let Some(line) = line else { return Ok(()) };
                    next = Some(serde_json::from_str(&line).map_err(told)?);
                    asked = 0;
                    self.ask();
                }
            }
            if let Some(round) = next.take_if(|round| self.has(round)) {
                let came_to = self.part.live(round.number);
                let own = self.part.origin();
                let mut heads = self.part.facts().versions();
                heads.retain(|stream, _| stream.origin == own);
                tell(&Lived {
                    heads: heads.into_iter().collect(),
                    came_to,
                })?;
            }
        }
    }

    /// Whether everything is here that must be before a round.
    fn has(&mut self, round: &Round) -> bool {
        let held = self.part.facts().versions();
        let mut heads = round.heads.iter();
        heads.all(|(stream, head)| held.get(stream).is_some_and(|held| held >= head))
    }

    fn ask(&mut self) {
        self.meet();
        let output = self.gossip.on_tick(self.part.facts());
        self.carry(output);
    }

    fn take(&mut self, from: u64, message: &[u8]) {
        self.meet();
        let now = self.part.next_arrivals();
        let output = self.gossip.on_message(self.part.facts(), from, message, now);
        self.carry(output);
    }

    /// Goes by the links that there are now.
    fn meet(&mut self) {
        if self.peers.has_changed().unwrap_or(false) {
            let cards = self.peers.borrow_and_update().clone();
            self.gossip.set_peers(cards);
        }
    }

    fn carry(&self, output: GossipOutput) {
        for message in output.messages {
            self.links.send(message.to, message.bytes);
        }
    }
}

/// Hears of the others for the node, which looks when it has time.
struct Others {
    known: watch::Sender<BTreeMap<u64, PeerCard>>,
    arrived: mpsc::Sender<(u64, Vec<u8>)>,
}

impl PeerEvents for Others {
    fn connected(&self, peer: PeerCard) {
        self.known
            .send_modify(|known| drop(known.insert(peer.node, peer)));
    }

    fn gone(&self, node: u64) {
        self.known.send_modify(|known| drop(known.remove(&node)));
    }

    fn arrived(&self, from: u64, message: Vec<u8>) {
        // What finds no room is asked for again.
        let _ = self.arrived.try_send((from, message));
    }
}

/// These nodes keep nothing that others could ask for.
struct NoDesk;

impl PeerRequestHandler for NoDesk {
    fn answer(&self, _: u64, _: PeerQuestion) -> BoxFuture<'_, Result<PeerAnswer, String>> {
        Box::pin(async { Err("lab nodes store no data".to_owned()) })
    }
}
