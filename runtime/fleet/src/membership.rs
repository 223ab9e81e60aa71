//! Membership: which links a node makes and keeps, and which nodes it believes to be there, as a machine without sockets,
//! clock or chance.
//!
//! Every node has links to every other one, one of each class. Both ends may dial at once; so of two links in one class the
//! one stays that the node with the smaller number has dialled, and of two that one node has dialled the newer. Each end finds
//! that by itself. A node counts by what it says of itself over a link of its own; what others pass on of that, with its
//! signature, only serves to find it. For whom it works, and of which groups that is, it may say only as far as its certificate
//! lets it, and that is looked at where it is said and where it is heard.
//!
//! News are passed on to every link, and a link begins with everything that is known; so frames for control must all arrive,
//! and a link that cannot take one ends. Rejected was a protocol that suspects and probes by way of others (SWIM): with a link
//! to each node it finds nothing sooner, and a busy machine is taken for a dead one more often.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{FROM_NOW_ON, FleetNode, LinkState, MEMBERS_MAX, PeerCard, Signatures};
use serde_bytes::ByteBuf;

use crate::frame::{Frame, Hello};
use crate::tls::SAYS_REVOKED;
use crate::{Class, Enrolled, Member, Revocation};

/// Most links of one peer at once, in all classes and those that are to end soon among them.
const LINKS_OF_PEER_MAX: usize = 16;

/// Most bytes of a name, an address or a version of another node.
const TEXT_BYTES_MAX: usize = 255;

/// A peer that has said nothing over a link for this long is asked for a sign of life.
const PING_AFTER: Duration = Duration::from_secs(1);

/// Shortest time between two such questions of one end. It leaves the next one to the other end, so that both know how long an
/// answer takes.
const PING_EVERY: Duration = Duration::from_millis(1250);

/// A link is dead after this time without a frame.
const DEAD_AFTER: Duration = Duration::from_secs(3);

/// A tick that comes so late says that this node was stalled, and nothing of the others.
const STALLED_AFTER: Duration = Duration::from_secs(1);

/// Shortest time between two tries to reach a node. The longest is twice as much and a tick, which is less than a second.
const DIAL_EVERY_MS: u64 = 400;

/// Shortest time between two news of the same node that are passed on. It has another address when it has started again; one
/// that said more would have all others write to all others.
const PASS_ON_EVERY: Duration = Duration::from_secs(1);

/// How much newer a process is than what is kept of the one before it, in milliseconds: that may have said more since.
const SUCCESSOR_MS: u64 = 1000;

/// Why a link to a revoked node ends, and one of it.
const REVOKED: &str = "the certificate of the node was revoked";

/// Why a link ends that cannot take a frame.
const NO_ROOM: &str = "a frame could not be queued: it is too long, or the node reads too slowly";

/// Why a node has no links whose data directory was copied.
const COPIED: &str = "its data directory was copied, and the copy was started later; run only one of the two";

/// What is said of this node where others refuse it, and it has not heard of its revocation yet.
const TOLD_REVOKED: &str = "another node reports that this node was revoked";

/// Why a link ends with the certificates behind it. The next one needs valid ones.
const OUT_OF_DATE: &str = "a certificate used by the link has expired";

/// Why a link ends that was made for another node.
const OTHER_NODE: &str = "the address belongs to another node";

/// Why one of two links ends.
const REPLACED: &str = "the link was replaced by another";

/// The number of a link, as its owner gives it.
pub type LinkId = u64;

/// Knows what the authority of the fleet has signed, and the nodes whose certificates were learned.
pub trait Certificates: Signatures {
    /// What a certificate says; an error where another authority has signed it. The key is remembered for the node's
    /// signatures, also when the certificate has ended.
    fn learn(&self, certificate: &[u8]) -> Result<Enrolled, String>;

    /// Takes in a revocation; an error where the authority has not signed it.
    fn revoke(&self, revocation: &Revocation) -> Result<(), String>;
}

/// What a machine begins with.
pub struct MembershipArguments {
    /// This node, as it is to be known.
    pub me: Member,
    /// When its certificate ends.
    pub ends: Timestamp,
    /// Addresses that are tried whatever is known.
    pub seeds: Vec<String>,
    /// Nodes that were known when this one ended.
    pub members: Vec<Member>,
    /// Nodes that belong to the fleet no longer.
    pub revocations: Vec<Revocation>,
    /// Decides when nodes are dialled; another one for each node.
    pub chance: u64,
    /// Who vouches for the others.
    pub certificates: Arc<dyn Certificates>,
}

/// A link that has come up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opened {
    /// The node behind it, as its certificate has it.
    pub node: u64,
    /// What it is for.
    pub class: Class,
    /// The address that was dialled; none where the other node has dialled.
    pub dialled: Option<String>,
    /// When the first of the two certificates ends.
    pub until: Duration,
}

/// What the owner of a machine is to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Dial an address, without waiting for earlier tries.
    Dial {
        /// The address.
        address: String,
        /// What the link is for.
        class: Class,
    },
    /// Send a frame. The machine is to be told where a link has no room for it.
    Send {
        /// The link.
        link: LinkId,
        /// The frame.
        frame: Frame,
    },
    /// End a link behind what was sent over it. The machine knows it no longer.
    Close {
        /// The link.
        link: LinkId,
        /// Why, for the other end.
        why: String,
    },
    /// Facts can be exchanged with a node from now on, or it works for others than before.
    Connected(PeerCard),
    /// They cannot any more.
    Gone(u64),
    /// Keep the known nodes for the next start.
    Keep(Vec<Member>),
    /// A ping was answered after this time.
    Measured(Duration),
    /// Tell the operator that no link is had by an address, and why. Said once for each reason.
    Unreached {
        /// The address.
        address: String,
        /// The reason.
        why: String,
    },
}

/// An address of the configuration.
#[derive(Debug)]
struct Seed {
    address: String,
    /// The node that was found there last.
    node: Option<u64>,
    dial_at: Duration,
    problem: Option<String>,
}

/// Another node.
#[derive(Debug)]
struct Peer {
    /// Without its card, as others are told of it.
    member: Member,
    /// When others were told where it is.
    passed_on: Duration,
    ends: Timestamp,
    /// What it has said of itself, as long as it has a link.
    card: Option<PeerCard>,
    /// What was told of it: see [`Action::Connected`].
    told: Option<PeerCard>,
    dial_at: Duration,
    /// Since when there is a link for control, or none.
    since: Duration,
    round_trip: Option<Duration>,
    /// Why a link is missing.
    problem: Option<String>,
}

#[derive(Debug)]
struct Link {
    node: u64,
    class: Class,
    dialled: Option<String>,
    /// Whether the other end has shown that it has the link as well: it counts from then on.
    is_proven: bool,
    heard: Duration,
    pinged: Duration,
    until: Duration,
}

/// The machine. Every input answers with what is to be done, in this order.
pub struct Membership {
    me: Member,
    ends: Timestamp,
    seeds: Vec<Seed>,
    peers: BTreeMap<u64, Peer>,
    revocations: BTreeMap<u64, Revocation>,
    links: BTreeMap<LinkId, Link>,
    chance: fastrand::Rng,
    certificates: Arc<dyn Certificates>,
    began: Duration,
    ticked: Duration,
    actions: Vec<Action>,
    /// Whether what is known has changed, and is to be kept.
    is_changed: bool,
    /// Whether a later process uses the number and the key of this node.
    is_copied: bool,
    /// In a cluster, the live nodes. Others are known only while they have a link.
    live: Option<BTreeSet<u64>>,
}

impl Membership {
    /// A machine without links. What is no longer believed of its arguments is left out.
    pub fn new(arguments: MembershipArguments, now: Duration) -> Self {
        let mut seeds = arguments.seeds;
        seeds.retain(|address| *address != arguments.me.address);
        let seeds = seeds.into_iter().map(|address| Seed::new(address, now));
        let revocations = arguments.revocations.into_iter();
        let mut me = arguments.me;
        let members = arguments.members;
        if let Some(before) = members.iter().find(|one| one.card.node == me.card.node) {
            // The clock may have gone back since.
            me.started = me.started.max(before.started.saturating_add(SUCCESSOR_MS));
        }
        me.sign(&*arguments.certificates);
        let mut machine = Self {
            me,
            ends: arguments.ends,
            seeds: seeds.collect(),
            peers: BTreeMap::new(),
            revocations: revocations.map(|one| (one.node, one)).collect(),
            links: BTreeMap::new(),
            chance: fastrand::Rng::with_seed(arguments.chance),
            certificates: arguments.certificates,
            began: now,
            ticked: now,
            actions: Vec::new(),
            is_changed: false,
            is_copied: false,
            live: None,
        };
        for member in members {
            if member.card.node != machine.number() {
                // Its certificate may be of an authority that the fleet had before.
                let _ = machine.take(member, None, now);
            }
        }
        // The next process is to know of this one.
        machine.is_changed = true;
        machine
    }

    /// To be called every 100 ms.
    pub fn on_tick(&mut self, now: Duration) -> Vec<Action> {
        if now.saturating_sub(self.ticked) > STALLED_AFTER {
            // What the others have sent meanwhile lies unread.
            for link in self.links.values_mut() {
                link.heard = now;
            }
        }
        self.ticked = now;
        let is_silent = |link: &Link| now.saturating_sub(link.heard) >= DEAD_AFTER;
        for id in self.links_where(is_silent) {
            self.close(id, "no response for 3 seconds", now);
        }
        for id in self.links_where(|link| link.until <= now) {
            self.close(id, OUT_OF_DATE, now);
        }
        let is_due = |link: &Link| {
            now.saturating_sub(link.heard) >= PING_AFTER && now.saturating_sub(link.pinged) >= PING_EVERY
        };
        for id in self.links_where(is_due) {
            self.ping(id, now);
        }
        self.forget_departed();
        if !self.is_revoked(self.number()) && !self.is_copied {
            self.dial_due(now);
        }
        self.finish()
    }

    /// A link is up: both ends have shown certificates of the fleet.
    pub fn on_opened(&mut self, id: LinkId, opened: Opened, now: Duration) -> Vec<Action> {
        let Opened {
            node,
            class,
            dialled,
            until,
        } = opened;
        let link = Link {
            node,
            class,
            dialled,
            is_proven: false,
            heard: now,
            pinged: now,
            until,
        };
        let refusal = self.refusal(&link);
        for seed in &mut self.seeds {
            if link.dialled.as_ref() == Some(&seed.address) {
                seed.node = Some(node);
                if refusal.is_none() {
                    seed.problem = None;
                }
            }
        }
        if let (Some(OTHER_NODE), Some(address)) = (refusal, &link.dialled) {
            self.note_problem(address, OTHER_NODE);
        }
        self.links.insert(id, link);
        if let Some(why) = refusal {
            self.close(id, why, now);
        } else {
            if class == Class::Control {
                self.say_all(id);
            }
            self.ping(id, now);
        }
        self.finish()
    }

    /// Why a new link is not wanted, if it is not.
    fn refusal(&self, link: &Link) -> Option<&'static str> {
        let Link { node, class, .. } = *link;
        let is_for_other = |peer: &Peer| {
            peer.member.card.node != node && Some(&peer.member.address) == link.dialled.as_ref()
        };
        if node == self.number() {
            Some("the address belongs to this node")
        } else if self.is_copied {
            Some(COPIED)
        } else if self.is_revoked(node) || self.is_revoked(self.number()) {
            Some(REVOKED)
        } else if self.links_where(|link| link.node == node).len() >= LINKS_OF_PEER_MAX {
            Some("the node has too many links")
        } else if self.link_to(node, class).is_some() && self.peers.values().any(is_for_other) {
            // Each try to reach the other node would take the place of a link that works.
            Some(OTHER_NODE)
        } else {
            None
        }
    }

    /// A link has broken.
    pub fn on_closed(&mut self, id: LinkId, why: &str, now: Duration) -> Vec<Action> {
        self.forget(id, why, now);
        self.finish()
    }

    /// A frame did not fit what waits for a link already.
    pub fn on_full(&mut self, id: LinkId, now: Duration) -> Vec<Action> {
        // A missing ping does no harm among facts; a missing revocation would among the others.
        let link = self.links.get(&id);
        if link.is_some_and(|link| link.class == Class::Control) {
            self.close(id, NO_ROOM, now);
        }
        self.finish()
    }

    /// No link has come of dialling an address.
    pub fn on_failed(&mut self, address: &str, why: &str) -> Vec<Action> {
        self.note_problem(address, why);
        self.finish()
    }

    fn note_problem(&mut self, address: &str, why: &str) {
        let peers = self.peers.values_mut();
        let of_peers = peers.filter(|peer| peer.member.address == address);
        let seeds = self.seeds.iter_mut().filter(|seed| seed.address == address);
        let problems = of_peers.map(|peer| &mut peer.problem);
        let mut is_new = false;
        for problem in problems.chain(seeds.map(|seed| &mut seed.problem)) {
            is_new |= problem.as_deref() != Some(why);
            *problem = Some(why.to_owned());
        }
        if is_new {
            let address = address.to_owned();
            let why = why.to_owned();
            self.actions.push(Action::Unreached { address, why });
        }
    }

    /// Something has come over a link. Answers whether the link still counts.
    pub fn on_heard(&mut self, id: LinkId, now: Duration) -> bool {
        let Some(link) = self.links.get_mut(&id) else {
            return false;
        };
        // Until a node has said for whom it works, its signs of life win it no time.
        if link.is_proven {
            link.heard = now;
        }
        true
    }

    /// A frame has come. Questions, answers and facts are for others, and signs of life here.
    pub fn on_frame(&mut self, id: LinkId, frame: Frame, now: Duration) -> Vec<Action> {
        let Some(link) = self.links.get(&id) else {
            return Vec::new();
        };
        let node = link.node;
        let class = link.class;
        match frame {
            Frame::Hello(hello) => {
                if let Err(problem) = self.believe(id, hello, now) {
                    self.close(id, &problem, now);
                }
            }
            Frame::Ping(number) => self.send(id, Frame::Pong(number)),
            Frame::Pong(number) if class == Class::Control => self.measure(node, number, now),
            _ => {}
        }
        if class == Class::Facts {
            self.prove(id, now);
        }
        self.on_heard(id, now);
        self.finish()
    }

    /// This node works for others than before.
    pub fn change_card(&mut self, card: PeerCard) -> Vec<Action> {
        self.me.card = card;
        self.say_anew();
        self.finish()
    }

    /// Sets the live nodes of the cluster, with their addresses, which replace the seeds.
    pub fn set_live(&mut self, nodes: &[(u64, String)], now: Duration) -> Vec<Action> {
        let others = nodes
            .iter()
            .filter(|(node, _)| *node != self.number() && !self.is_revoked(*node));
        let mut addresses: BTreeSet<&String> = others.map(|(_, address)| address).collect();
        addresses.remove(&self.me.address);
        self.seeds.retain(|seed| addresses.remove(&seed.address));
        let added = addresses
            .into_iter()
            .map(|address| Seed::new(address.clone(), now));
        self.seeds.extend(added);
        self.live = Some(nodes.iter().map(|(node, _)| *node).collect());
        self.forget_departed();
        self.finish()
    }

    /// Returns whether a node is not, or no longer, a live node of this node's cluster.
    pub fn has_departed(&self, node: u64) -> bool {
        self.live.as_ref().is_some_and(|live| !live.contains(&node))
    }

    fn forget_departed(&mut self) {
        let Some(live) = &self.live else { return };
        let is_linked = |node: &u64| self.links.values().any(|link| link.node == *node);
        self.peers
            .retain(|node, _| live.contains(node) || is_linked(node));
    }

    /// This node has this name, and a certificate that ends then.
    pub fn renew(&mut self, name: String, certificate: Vec<u8>, ends: Timestamp) -> Vec<Action> {
        if self.me.certificate != certificate {
            self.me.name = name;
            self.me.certificate = certificate;
            self.ends = ends;
            self.say_anew();
        }
        self.finish()
    }

    /// The operator has revoked a node here, now or before.
    pub fn revoke(&mut self, revocation: Revocation, now: Duration) -> Vec<Action> {
        if !self.is_revoked(revocation.node) {
            self.cut_off(revocation, None, now);
        }
        self.finish()
    }

    /// The link that carries this class to a node.
    pub fn link_to(&self, node: u64, class: Class) -> Option<LinkId> {
        let mut links = self.links.iter();
        let found = links.find(|(_, link)| link.node == node && link.class == class && link.is_proven);
        found.map(|(id, _)| *id)
    }

    /// How many nodes have a link of this class.
    pub fn count(&self, class: Class) -> usize {
        self.links_where(|link| link.class == class && link.is_proven)
            .len()
    }

    /// The numbers of the other nodes that belong to the fleet, reached or not.
    pub fn others(&self) -> Vec<u64> {
        let numbers = self.peers.keys().copied();
        numbers.filter(|node| !self.is_revoked(*node)).collect()
    }

    /// Every node that is known, by name; `wall` is what the wall clock says now.
    pub fn nodes(&self, now: Duration, wall: Timestamp) -> Vec<FleetNode> {
        let row = |member: &Member, ends: Timestamp, (state, since): (LinkState, Duration)| {
            let revocation = self.revocations.get(&member.card.node);
            let since = Timestamp(wall.0.saturating_sub(millis(now.saturating_sub(since))));
            FleetNode {
                node: format!("{:016x}", member.card.node),
                name: member.name.clone(),
                address: member.address.clone(),
                state: revocation.map_or(state, |_| LinkState::Revoked),
                since: Some(revocation.map_or(since, |revoked| revoked.at)),
                round_trip_us: None,
                lag: None,
                certificate_ends: ends,
                version: member.release(),
                commit: member.commit(),
                problem: None,
                tenants: None,
                cluster: None,
            }
        };
        let mut me = row(&self.me, self.ends, (LinkState::Here, self.began));
        me.problem = self.own_problem().map(str::to_owned);
        let mut nodes = vec![me];
        for (node, peer) in &self.peers {
            let state = self.state_of(*node, peer);
            let known = row(&peer.member, peer.ends, (state, peer.since));
            let is_lacking = match known.state {
                LinkState::Up => self.link_to(*node, Class::Facts).is_none(),
                LinkState::Down => true,
                LinkState::Here | LinkState::Revoked | LinkState::Unknown => false,
            };
            nodes.push(FleetNode {
                round_trip_us: peer.round_trip.map(micros),
                problem: peer.problem.clone().filter(|_| is_lacking),
                ..known
            });
        }
        in_order(nodes)
    }

    /// How another node is reached that was not revoked.
    fn state_of(&self, node: u64, peer: &Peer) -> LinkState {
        if self.link_to(node, Class::Control).is_some() {
            LinkState::Up
        } else if self.is_copied || self.is_revoked(self.number()) || peer.refuses_this_node() {
            LinkState::Unknown
        } else {
            LinkState::Down
        }
    }

    /// Returns the reason why the fleet excludes this node, if it does. Peers that are down are no such reason.
    pub fn exclusion(&self, wall: Timestamp) -> Option<&'static str> {
        if self.is_revoked(self.number()) {
            return Some("it was revoked; its machine can join as a new node with a different `--data-dir`");
        }
        let expired = "its certificate has expired; join again with `anthill node join ADDRESS TOKEN`";
        self.own_problem()
            .or_else(|| (self.ends <= wall).then_some(expired))
    }

    /// Why this node has no links, or loses them, for a reason of its own.
    fn own_problem(&self) -> Option<&'static str> {
        if self.is_copied {
            return Some(COPIED);
        }
        let is_told = self.peers.values().any(Peer::refuses_this_node);
        (is_told && !self.is_revoked(self.number())).then_some(TOLD_REVOKED)
    }

    const fn number(&self) -> u64 {
        self.me.card.node
    }

    fn is_revoked(&self, node: u64) -> bool {
        self.revocations.contains_key(&node)
    }

    fn links_where(&self, is_meant: impl Fn(&Link) -> bool) -> Vec<LinkId> {
        let meant = self.links.iter().filter(|(_, link)| is_meant(link));
        meant.map(|(id, _)| *id).collect()
    }

    fn finish(&mut self) -> Vec<Action> {
        if mem::take(&mut self.is_changed) {
            let me = Member {
                card: blank(self.number()),
                ..self.me.clone()
            };
            let others = self.peers.values().map(|peer| peer.member.clone());
            let members = [me].into_iter().chain(others);
            self.actions.push(Action::Keep(members.collect()));
        }
        mem::take(&mut self.actions)
    }

    fn send(&mut self, link: LinkId, frame: Frame) {
        self.actions.push(Action::Send { link, frame });
    }

    fn ping(&mut self, id: LinkId, now: Duration) {
        if let Some(link) = self.links.get_mut(&id) {
            link.pinged = now;
            self.send(id, Frame::Ping(micros(now)));
        }
    }

    fn measure(&mut self, node: u64, number: u64, now: Duration) {
        let time = now.saturating_sub(Duration::from_micros(number));
        if let Some(peer) = self.peers.get_mut(&node).filter(|_| time < DEAD_AFTER) {
            peer.round_trip = Some(time);
            self.actions.push(Action::Measured(time));
        }
    }

    /// Says everything that is known over a link for control.
    fn say_all(&mut self, id: LinkId) {
        let others = self.peers.values().map(|peer| &peer.member);
        // What the node has not said itself is believed here alone.
        let others = others.filter(|member| !member.signature.is_empty()).cloned();
        let hello = Hello {
            members: [self.described()].into_iter().chain(others).collect(),
            revocations: self.revocations.values().cloned().collect(),
        };
        self.send(id, Frame::Hello(hello));
    }

    /// Says what has changed with this node.
    fn say_anew(&mut self) {
        self.me.started += 1;
        self.me.sign(&*self.certificates);
        self.is_changed = true;
        let hello = Hello {
            members: vec![self.described()],
            revocations: Vec::new(),
        };
        self.spread(&hello, None);
    }

    /// This node, as the others are told of it.
    fn described(&self) -> Member {
        Member {
            card: self.allowed(self.me.card.clone()),
            ..self.me.clone()
        }
    }

    /// A card without the tenants for which its node may not work, and without groups that are not theirs.
    fn allowed(&self, mut card: PeerCard) -> PeerCard {
        if let Some(allowed) = self.certificates.tenants_of((card.node, FROM_NOW_ON)) {
            card.tenants.retain(|tenant| allowed.contains(tenant));
            let groups = self.certificates.groups_of(card.node);
            card.groups.retain(|group| groups.contains(group));
        }
        card
    }

    /// Passes news on over all links for control but the one by which they have come. Those that are not proven yet are among
    /// them, because everything was said over them before.
    fn spread(&mut self, news: &Hello, source: Option<LinkId>) {
        for id in self.links_where(|link| link.class == Class::Control) {
            if Some(id) != source {
                self.send(id, Frame::Hello(news.clone()));
            }
        }
    }

    /// Takes in what another node says. An error where it says what the authority has not signed.
    fn believe(&mut self, id: LinkId, hello: Hello, now: Duration) -> Result<(), String> {
        let Some(by) = self.links.get(&id).map(|link| link.node) else {
            return Ok(());
        };
        for revocation in hello.revocations {
            if !self.is_revoked(revocation.node) {
                self.certificates.revoke(&revocation)?;
                self.cut_off(revocation, Some(id), now);
            }
        }
        let mut news = Hello::default();
        for member in hello.members.into_iter().take(MEMBERS_MAX) {
            let node = member.card.node;
            if node == self.number() {
                self.give_way_to(&member, now);
            }
            // What a revoked node has written stays, so one that joins later has to know its key; nothing new is believed of it.
            let is_closed = self.is_revoked(node) && self.peers.contains_key(&node);
            if node == self.number() || is_closed || !self.links.contains_key(&id) {
                continue;
            }
            if node != by && self.has_departed(node) {
                // It may also be so new that its card has not been read yet, and its facts may already be relayed.
                self.certificates.learn(&member.certificate)?;
                continue;
            }
            let before = self
                .peers
                .get(&node)
                .map(|peer| peer.member.certificate.clone().into());
            let former: Vec<ByteBuf> = member
                .former
                .iter()
                .take(Member::FORMER_MAX)
                .cloned()
                .chain(before)
                .collect();
            let is_news = self.take(member, Some(by), now)?;
            if let Some(peer) = self.peers.get_mut(&node) {
                self.is_changed |= peer
                    .member
                    .keep_former(former, |one| self.certificates.learn(one).ok());
            }
            if is_news {
                news.members.push(self.peers[&node].member.clone());
            }
            if node == by {
                self.prove(id, now);
                self.tell(node);
            }
        }
        if !news.members.is_empty() {
            self.spread(&news, Some(id));
        }
        Ok(())
    }

    /// Takes in what a node says of itself or of another one, or what was kept where no node says it. Answers whether others
    /// should hear of it.
    fn take(&mut self, mut member: Member, by: Option<u64>, now: Duration) -> Result<bool, String> {
        let node = member.card.node;
        let is_own = by == Some(node);
        let card = mem::replace(&mut member.card, blank(node));
        let known = self.peers.get(&node);
        if by.is_some() {
            // Only those that were looked at are kept.
            member.former = known.map_or_else(Vec::new, |peer| peer.member.former.clone());
        }
        let is_older = |peer: &Peer| peer.card.is_some() || member.started <= peer.member.started;
        if !is_own && known.is_some_and(is_older) {
            return Ok(false);
        }
        let texts = [&member.name, &member.address, &member.version];
        if !texts.into_iter().all(|text| is_plain(text)) {
            return Err("invalid node description: expected short, single-line names".to_owned());
        }
        if known.is_none() && !self.make_room(is_own) {
            let problem = format!("the fleet has reached its limit of {MEMBERS_MAX} nodes");
            return if is_own { Err(problem) } else { Ok(false) };
        }
        let known = self.peers.get(&node);
        let checked = known.filter(|peer| peer.member.certificate == member.certificate);
        let ends = match checked {
            Some(peer) => peer.ends,
            None => self.check(&member)?,
        };
        // Of itself, too: what is passed on has to hold for the others.
        if by.is_some() && !member.is_signed(&*self.certificates, Timestamp(member.started)) {
            return Err("invalid node description: not signed by that node".to_owned());
        }
        let is_news = known.is_none_or(|peer| {
            peer.member.address != member.address && now >= peer.passed_on + PASS_ON_EVERY
        });
        self.is_changed |= known.is_none_or(|peer| peer.member != member);
        // Only now is its newest certificate known.
        let card = is_own.then(|| self.allowed(card));
        let dial_at = self.soon(now);
        let peer = self.peers.entry(node).or_insert_with(|| Peer {
            member: member.clone(),
            passed_on: Duration::ZERO,
            ends,
            card: None,
            told: None,
            dial_at,
            since: now,
            round_trip: None,
            problem: None,
        });
        peer.member = member;
        peer.ends = ends;
        if is_news && by.is_some() {
            peer.passed_on = now;
        }
        if is_own {
            peer.card = card;
        }
        Ok(is_news)
    }

    /// When the certificate ends that is told of a node.
    fn check(&self, member: &Member) -> Result<Timestamp, String> {
        let about = self.certificates.learn(&member.certificate)?;
        if about.node != member.card.node {
            return Err("invalid node description: the certificate is for another node".to_owned());
        }
        Ok(about.ends)
    }

    /// Ends all links where a process that has started later describes this node with its key: one of the two has a copy of the
    /// data directory. They would take each other's links for ever, and each would begin a new incarnation for every fact of
    /// the other one.
    fn give_way_to(&mut self, told: &Member, now: Duration) {
        if self.is_copied || told.started <= self.me.started {
            return;
        }
        // Who has a key that this node has lost must not end its links.
        if !told.is_signed(&*self.certificates, FROM_NOW_ON) {
            return;
        }
        self.is_copied = true;
        let address = told.address.clone();
        let why = COPIED.to_owned();
        self.actions.push(Action::Unreached { address, why });
        for id in self.links_where(|_| true) {
            self.close(id, COPIED, now);
        }
    }

    /// Whether one more node may be known. For one that is here, another one is forgotten that has long been away.
    fn make_room(&mut self, is_here: bool) -> bool {
        if self.peers.len() < MEMBERS_MAX - 1 {
            return true;
        }
        let is_away = |node: u64| !self.links.values().any(|link| link.node == node);
        let away = self.peers.iter().filter(|(node, _)| is_away(**node));
        let oldest = away.min_by_key(|(node, peer)| (!self.is_revoked(**node), peer.since));
        let oldest = oldest.map(|(node, _)| *node).filter(|_| is_here);
        oldest.is_some_and(|node| self.peers.remove(&node).is_some())
    }

    /// Ends every link of a revoked node, or all where it is this one, and has the others do the same.
    fn cut_off(&mut self, revocation: Revocation, source: Option<LinkId>, now: Duration) {
        let node = revocation.node;
        let is_me = revocation.node == self.number();
        self.revocations.insert(node, revocation.clone());
        self.is_changed = true;
        let news = Hello {
            members: Vec::new(),
            revocations: vec![revocation],
        };
        self.spread(&news, source);
        for id in self.links_where(|link| link.node == node || is_me) {
            self.close(id, REVOKED, now);
        }
    }

    /// A link counts from now on, unless another one has the better right.
    fn prove(&mut self, id: LinkId, now: Duration) {
        let Some(link) = self.links.get(&id).filter(|link| !link.is_proven) else {
            return;
        };
        let node = link.node;
        let class = link.class;
        let is_dialled = link.dialled.is_some();
        let rival = self.link_to(node, class);
        if let Some(link) = self.links.get_mut(&id) {
            link.is_proven = true;
            link.heard = now;
        }
        if let Some(rival) = rival {
            let is_other_way = self.links[&rival].dialled.is_some() != is_dialled;
            let is_dialler_smaller = is_dialled == (self.number() < node);
            let is_lost = is_other_way && !is_dialler_smaller;
            self.close(if is_lost { id } else { rival }, REPLACED, now);
        } else if let Some(peer) = self.peers.get_mut(&node) {
            peer.problem = None;
            if class == Class::Control {
                peer.since = now;
            }
        }
        if class == Class::Control {
            // Whose turn it is to dial for facts may have changed.
            self.dial(node, now);
        }
        self.tell(node);
    }

    fn close(&mut self, id: LinkId, why: &str, now: Duration) {
        let action = Action::Close {
            link: id,
            why: why.to_owned(),
        };
        self.actions.push(action);
        self.forget(id, why, now);
    }

    fn forget(&mut self, id: LinkId, why: &str, now: Duration) {
        let Some(link) = self.links.remove(&id) else {
            return;
        };
        let other = self.link_to(link.node, link.class);
        if let Some(other) = other.filter(|_| link.is_proven && link.class == Class::Control) {
            // What was on its way over the lost link is said again.
            self.say_all(other);
        }
        let dial_at = self.soon(now);
        let is_last = !self.links.values().any(|other| other.node == link.node);
        if let Some(peer) = self.peers.get_mut(&link.node) {
            if other.is_none() {
                peer.problem = Some(why.to_owned());
            }
            if other.is_none() && link.is_proven {
                peer.dial_at = dial_at;
                if link.class == Class::Control {
                    peer.since = now;
                    peer.round_trip = None;
                }
            }
            if is_last {
                peer.card = None;
            }
        }
        self.tell(link.node);
    }

    /// Tells whether facts can be exchanged with a node, where that has changed.
    fn tell(&mut self, node: u64) {
        let has_link = self.link_to(node, Class::Facts).is_some();
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let card = peer.card.as_ref().filter(|_| has_link);
        if card == peer.told.as_ref() {
            return;
        }
        let action = card.map_or(Action::Gone(node), |card| Action::Connected(card.clone()));
        peer.told = card.cloned();
        self.actions.push(action);
    }

    /// A moment that is near and another one for each node, so that they do not all dial at once.
    fn soon(&mut self, now: Duration) -> Duration {
        now + Duration::from_millis(self.chance.u64(..DIAL_EVERY_MS))
    }

    /// Dials every node that lacks a link, and every seed that leads to none, if it is time.
    fn dial_due(&mut self, now: Duration) {
        let due = self.peers.iter().filter(|(_, peer)| peer.dial_at <= now);
        let due: Vec<u64> = due.map(|(node, _)| *node).collect();
        for node in due {
            self.dial(node, now);
        }
        let mut seeds = mem::take(&mut self.seeds);
        for seed in &mut seeds {
            if seed.dial_at <= now && self.lacks(seed) {
                seed.dial_at = self.later(now);
                let address = seed.address.clone();
                let class = Class::Control;
                self.actions.push(Action::Dial { address, class });
            }
        }
        self.seeds = seeds;
    }

    /// Whether a seed may lead to a node that has no link. One that is known by the same address is dialled for itself.
    fn lacks(&self, seed: &Seed) -> bool {
        let is_known = self
            .peers
            .values()
            .any(|peer| peer.member.address == seed.address);
        let has_link = |node| self.link_to(node, Class::Control).is_some();
        let is_done = |node| node == self.number() || self.is_revoked(node) || has_link(node);
        !is_known && !seed.node.is_some_and(is_done)
    }

    fn later(&mut self, now: Duration) -> Duration {
        self.soon(now) + Duration::from_millis(DIAL_EVERY_MS)
    }

    /// Dials a node for the link that it lacks. The one for facts goes the way of the one for control, and is dialled by the
    /// same end.
    fn dial(&mut self, node: u64, now: Duration) {
        let later = self.later(now);
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        peer.dial_at = later;
        let address = peer.member.address.clone();
        let (address, class) = match self.link_to(node, Class::Control) {
            None => (
                Some(address).filter(|address| !self.is_taken(address, node)),
                Class::Control,
            ),
            Some(id) => (self.links[&id].dialled.clone(), Class::Facts),
        };
        let is_wanted = !self.is_revoked(node) && self.link_to(node, class).is_none();
        if let Some(address) = address.filter(|_| is_wanted) {
            self.actions.push(Action::Dial { address, class });
        }
    }

    /// Whether an address leads to another node than this one by now, or nowhere.
    fn is_taken(&self, address: &str, node: u64) -> bool {
        let is_other = |(other, peer): (&u64, &Peer)| {
            *other != node && peer.card.is_some() && peer.member.address == address
        };
        address.is_empty() || address == self.me.address || self.peers.iter().any(is_other)
    }
}

impl Seed {
    const fn new(address: String, now: Duration) -> Self {
        Self {
            address,
            node: None,
            dial_at: now,
            problem: None,
        }
    }
}

impl Peer {
    /// Whether the node has no link because it takes this one for revoked.
    fn refuses_this_node(&self) -> bool {
        self.problem.as_deref() == Some(SAYS_REVOKED)
    }
}

/// Nodes by their names.
pub(crate) fn in_order(mut nodes: Vec<FleetNode>) -> Vec<FleetNode> {
    nodes.sort_by(|one, other| (&one.name, &one.node).cmp(&(&other.name, &other.node)));
    nodes
}

/// The card of a node that has not said for whom it works.
fn blank(node: u64) -> PeerCard {
    PeerCard {
        node,
        ..PeerCard::default()
    }
}

/// Whether a text of another node is fit for a log and a terminal.
fn is_plain(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && !text.chars().any(char::is_control)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
