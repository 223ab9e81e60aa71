//! The membership state machine, which decides which links a node maintains and which nodes it considers up. It has no
//! sockets, clock or entropy source.
//!
//! Every node has one link of each class to every other node. Both ends may dial at once. Of two links in one class,
//! the one dialled by the node with the smaller ID wins; if the same node dialled both, the newer one wins. Each end
//! decides this independently. A node's description is authoritative only if it arrives over that node's own link; a
//! signed copy relayed by others serves only to find the node. A node may advertise only the tenants and groups that
//! its certificate allows, which both sender and receiver enforce.
//!
//! Updates are forwarded to every link, and a link starts with the full state. Control frames must therefore all
//! arrive, and a link that cannot queue one is closed. A protocol with suspicion and indirect probes (SWIM) is not
//! used, because in a full mesh it detects nothing sooner, and it mistakes a busy machine for a dead one more often.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{FROM_NOW_ON, FleetNode, LinkState, MEMBERS_MAX, PeerCard, Signatures};
use serde_bytes::ByteBuf;

use crate::frame::{Hello, LinkFrame};
use crate::tls::PEER_REPORTS_REVOKED;
use crate::{CertificateInfo, FleetMember, LinkClass, Revocation};

/// Maximum number of concurrent links to one peer, across all classes and including links that are about to close.
const LINKS_PER_PEER_MAX: usize = 16;

/// Maximum length of another node's name, address or version.
const TEXT_BYTES_MAX: usize = 255;

/// A link is pinged after being idle for this long.
const PING_AFTER: Duration = Duration::from_secs(1);

/// Minimum time between two pings from the same end of a link. It exceeds `PING_AFTER`, so that the other end
/// sends the next ping and both measure the round-trip time.
const PING_INTERVAL: Duration = Duration::from_millis(1250);

/// A link is dead after this time without a frame.
const DEAD_AFTER: Duration = Duration::from_secs(3);

/// If a tick is this late, this node itself was stalled, so the peers' silence does not show that they are down.
const STALLED_AFTER: Duration = Duration::from_secs(1);

/// Minimum time between two attempts to dial a node. With jitter, the time is at most twice this plus one tick, and so
/// stays below a second.
const DIAL_INTERVAL_MS: u64 = 400;

/// Minimum time between two forwarded updates about the same node. Without this limit, one node's frequent updates
/// would make every node write to every other. Normal updates are rare, because an address changes only on a restart.
const FORWARD_INTERVAL: Duration = Duration::from_secs(1);

/// After a restart, a node advertises a start time at least this much later than the one that its previous process
/// saved. The margin is needed because that process may have sent newer descriptions after saving.
const RESTART_MARGIN_MS: u64 = 1000;

/// Close reason: either end of the link was revoked.
const REVOKED: &str = "the certificate of the node was revoked";

/// Close reason: the link's send queue rejected a frame.
const QUEUE_FULL: &str = "a frame could not be queued: it is too long, or the node reads too slowly";

/// Close reason: a copy of this node's data directory is running.
const COPIED: &str = "its data directory was copied, and the copy was started later; run only one of the two";

/// The problem reported for this node if peers reject it as revoked before it has received the revocation itself.
const REPORTED_REVOKED: &str = "another node reports that this node was revoked";

/// Close reason: a certificate has expired. The next link needs valid ones.
const CERTIFICATE_EXPIRED: &str = "a certificate used by the link has expired";

/// Close reason: the link was dialled for a different node.
const OTHER_NODE: &str = "the address belongs to another node";

/// Close reason: a duplicate link has won.
const REPLACED: &str = "the link was replaced by another";

/// Identifies a link. Assigned by the state machine's caller.
pub type LinkId = u64;

/// Verifies certificates and revocations against the fleet's authority, and remembers them.
pub trait CertificateStore: Signatures {
    /// Verifies and parses a certificate. Returns an error if the fleet's authority did not sign it. The key is
    /// remembered for checking the node's signatures, even after the certificate expires.
    fn learn_certificate(&self, certificate: &[u8]) -> Result<CertificateInfo, String>;

    /// Records a revocation. Returns an error if the authority did not sign it.
    fn revoke(&self, revocation: &Revocation) -> Result<(), String>;
}

/// Arguments of [`Membership::new`].
pub struct MembershipArguments {
    /// The description that this node advertises.
    pub me: FleetMember,
    pub certificate_expiry: Timestamp,
    /// Addresses to dial in addition to the known members.
    pub seeds: Vec<String>,
    /// The members saved by this node's previous process.
    pub members: Vec<FleetMember>,
    pub revocations: Vec<Revocation>,
    /// Seed for the dial jitter. It should differ between nodes.
    pub rng_seed: u64,
    pub certificates: Arc<dyn CertificateStore>,
}

/// A link whose handshake has just completed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenedLink {
    /// The peer's node ID, from its certificate.
    pub node: u64,
    pub class: LinkClass,
    /// The dialled address, or `None` if the peer dialled.
    pub dialled: Option<String>,
    /// The time at which the first of the two certificates expires.
    pub expires_at: Duration,
}

/// An action that the caller of [`Membership`] must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipAction {
    /// Dial an address, without waiting for earlier attempts.
    Dial { address: String, class: LinkClass },
    /// Send a frame. If the link cannot queue it, call [`Membership::on_queue_full`].
    Send { link: LinkId, frame: LinkFrame },
    /// Close a link after flushing its queue. The state machine has already forgotten it.
    Close {
        link: LinkId,
        /// The reason, which is sent to the peer.
        why: String,
    },
    /// Report that facts can now be exchanged with a node, or that its `PeerCard` has changed.
    Connected(PeerCard),
    /// Report that facts can no longer be exchanged with a node.
    Disconnected(u64),
    /// Persist the known members for the next start.
    SaveMembers(Vec<FleetMember>),
    /// Record the round-trip time of a ping.
    RecordRoundTrip(Duration),
    /// Warn the operator that an address is unreachable. Emitted only when the reason changes.
    Unreachable { address: String, why: String },
}

/// A configured address to dial.
#[derive(Debug)]
struct SeedAddress {
    address: String,
    /// The node that was last found at the address.
    node: Option<u64>,
    dial_at: Duration,
    problem: Option<String>,
}

/// The state of another known node.
#[derive(Debug)]
struct PeerState {
    /// The peer's description as it is relayed to other nodes, with the tenants and groups removed from its `card`.
    member: FleetMember,
    /// The time at which the peer's address was last forwarded.
    forwarded_at: Duration,
    certificate_expiry: Timestamp,
    /// The tenants and groups that the peer has advertised. Set only while there is a link to it.
    card: Option<PeerCard>,
    /// The `PeerCard` last reported through [`MembershipAction::Connected`].
    reported_card: Option<PeerCard>,
    dial_at: Duration,
    /// The time at which the control link last came up or went down.
    since: Duration,
    round_trip: Option<Duration>,
    /// The reason why a link is missing.
    problem: Option<String>,
}

#[derive(Debug)]
struct TrackedLink {
    node: u64,
    class: LinkClass,
    dialled: Option<String>,
    /// Whether the peer has shown that it also has the link. Only then is the link used.
    is_confirmed: bool,
    received_at: Duration,
    pinged_at: Duration,
    expires_at: Duration,
}

/// The membership state machine. Each input returns actions that must be performed in order.
pub struct Membership {
    me: FleetMember,
    certificate_expiry: Timestamp,
    seeds: Vec<SeedAddress>,
    peers: BTreeMap<u64, PeerState>,
    revocations: BTreeMap<u64, Revocation>,
    links: BTreeMap<LinkId, TrackedLink>,
    rng: fastrand::Rng,
    certificates: Arc<dyn CertificateStore>,
    started_at: Duration,
    last_tick: Duration,
    actions: Vec<MembershipAction>,
    /// Whether the known members have changed and must be persisted.
    is_dirty: bool,
    /// Whether a process that started later is using this node's ID and key.
    is_copied: bool,
    /// In a cluster, the IDs of the live nodes. Any other node is remembered only while there is a link to it.
    live: Option<BTreeSet<u64>>,
}

impl Membership {
    /// Creates a state machine without links. Saved members that no longer verify are skipped.
    pub fn new(arguments: MembershipArguments, now: Duration) -> Self {
        let mut seeds = arguments.seeds;
        seeds.retain(|address| *address != arguments.me.address);
        let seeds = seeds.into_iter().map(|address| SeedAddress::new(address, now));
        let revocations = arguments.revocations.into_iter();
        let mut me = arguments.me;
        let members = arguments.members;
        if let Some(before) = members.iter().find(|one| one.card.node == me.card.node) {
            // The clock may have been set back since the previous process started.
            me.started = me.started.max(before.started.saturating_add(RESTART_MARGIN_MS));
        }
        me.sign(&*arguments.certificates);
        let mut machine = Self {
            me,
            certificate_expiry: arguments.certificate_expiry,
            seeds: seeds.collect(),
            peers: BTreeMap::new(),
            revocations: revocations.map(|one| (one.node, one)).collect(),
            links: BTreeMap::new(),
            rng: fastrand::Rng::with_seed(arguments.rng_seed),
            certificates: arguments.certificates,
            started_at: now,
            last_tick: now,
            actions: Vec::new(),
            is_dirty: false,
            is_copied: false,
            live: None,
        };
        for member in members {
            if member.card.node != machine.local_node() {
                // Ignore errors: the member's certificate may come from a previous authority of the fleet.
                let _ = machine.merge_member(member, None, now);
            }
        }
        // Persist this process's start time for the next process.
        machine.is_dirty = true;
        machine
    }

    /// Runs the timers. Must be called every 100 ms.
    pub fn on_tick(&mut self, now: Duration) -> Vec<MembershipAction> {
        if now.saturating_sub(self.last_tick) > STALLED_AFTER {
            // Frames that peers sent in the meantime have not been read yet.
            for link in self.links.values_mut() {
                link.received_at = now;
            }
        }
        self.last_tick = now;
        let is_silent = |link: &TrackedLink| now.saturating_sub(link.received_at) >= DEAD_AFTER;
        for id in self.links_where(is_silent) {
            self.close(id, "no response for 3 seconds", now);
        }
        for id in self.links_where(|link| link.expires_at <= now) {
            self.close(id, CERTIFICATE_EXPIRED, now);
        }
        let is_due = |link: &TrackedLink| {
            now.saturating_sub(link.received_at) >= PING_AFTER
                && now.saturating_sub(link.pinged_at) >= PING_INTERVAL
        };
        for id in self.links_where(is_due) {
            self.ping(id, now);
        }
        self.forget_departed();
        if !self.is_revoked(self.local_node()) && !self.is_copied {
            self.dial_due(now);
        }
        self.take_actions()
    }

    /// Handles a new link on which both ends have presented valid certificates.
    pub fn on_opened(&mut self, id: LinkId, opened: OpenedLink, now: Duration) -> Vec<MembershipAction> {
        let OpenedLink {
            node,
            class,
            dialled,
            expires_at,
        } = opened;
        let link = TrackedLink {
            node,
            class,
            dialled,
            is_confirmed: false,
            received_at: now,
            pinged_at: now,
            expires_at,
        };
        let rejection = self.rejection_reason(&link);
        for seed in &mut self.seeds {
            if link.dialled.as_ref() == Some(&seed.address) {
                seed.node = Some(node);
                if rejection.is_none() {
                    seed.problem = None;
                }
            }
        }
        if let (Some(OTHER_NODE), Some(address)) = (rejection, &link.dialled) {
            self.record_problem(address, OTHER_NODE);
        }
        self.links.insert(id, link);
        if let Some(why) = rejection {
            self.close(id, why, now);
        } else {
            if class == LinkClass::Control {
                self.send_full_state(id);
            }
            self.ping(id, now);
        }
        self.take_actions()
    }

    /// Returns the reason to reject a new link, if any.
    fn rejection_reason(&self, link: &TrackedLink) -> Option<&'static str> {
        let TrackedLink { node, class, .. } = *link;
        let is_for_other = |peer: &PeerState| {
            peer.member.card.node != node && Some(&peer.member.address) == link.dialled.as_ref()
        };
        if node == self.local_node() {
            Some("the address belongs to this node")
        } else if self.is_copied {
            Some(COPIED)
        } else if self.is_revoked(node) || self.is_revoked(self.local_node()) {
            Some(REVOKED)
        } else if self.links_where(|link| link.node == node).len() >= LINKS_PER_PEER_MAX {
            Some("the node has too many links")
        } else if self.link_to(node, class).is_some() && self.peers.values().any(is_for_other) {
            // The dialled address is recorded for another peer. Accepting would let each attempt to reach
            // that peer replace a working link.
            Some(OTHER_NODE)
        } else {
            None
        }
    }

    /// Handles a link that has closed or failed.
    pub fn on_closed(&mut self, id: LinkId, why: &str, now: Duration) -> Vec<MembershipAction> {
        self.remove_link(id, why, now);
        self.take_actions()
    }

    /// Handles a frame that did not fit into a link's send queue.
    pub fn on_queue_full(&mut self, id: LinkId, now: Duration) -> Vec<MembershipAction> {
        // A facts link can afford to lose a ping, but a control link must not lose a revocation.
        let link = self.links.get(&id);
        if link.is_some_and(|link| link.class == LinkClass::Control) {
            self.close(id, QUEUE_FULL, now);
        }
        self.take_actions()
    }

    /// Handles a failed attempt to dial an address.
    pub fn on_dial_failed(&mut self, address: &str, why: &str) -> Vec<MembershipAction> {
        self.record_problem(address, why);
        self.take_actions()
    }

    fn record_problem(&mut self, address: &str, why: &str) {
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
            self.actions.push(MembershipAction::Unreachable { address, why });
        }
    }

    /// Records activity on a link. Returns whether the link is still open.
    pub fn on_activity(&mut self, id: LinkId, now: Duration) -> bool {
        let Some(link) = self.links.get_mut(&id) else {
            return false;
        };
        // Activity extends the timeout only after the link is confirmed. A control link is confirmed when the
        // peer's card arrives.
        if link.is_confirmed {
            link.received_at = now;
        }
        true
    }

    /// Handles a frame. Requests, responses and facts are handled elsewhere, and count here only as activity.
    pub fn on_frame(&mut self, id: LinkId, frame: LinkFrame, now: Duration) -> Vec<MembershipAction> {
        let Some(link) = self.links.get(&id) else {
            return Vec::new();
        };
        let node = link.node;
        let class = link.class;
        match frame {
            LinkFrame::Hello(hello) => {
                if let Err(problem) = self.merge_hello(id, hello, now) {
                    self.close(id, &problem, now);
                }
            }
            LinkFrame::Ping(number) => self.send(id, LinkFrame::Pong(number)),
            LinkFrame::Pong(number) if class == LinkClass::Control => {
                self.record_round_trip(node, number, now);
            }
            _ => {}
        }
        if class == LinkClass::Facts {
            self.confirm_link(id, now);
        }
        self.on_activity(id, now);
        self.take_actions()
    }

    /// Updates and advertises the tenants and groups that this node serves.
    pub fn set_card(&mut self, card: PeerCard) -> Vec<MembershipAction> {
        self.me.card = card;
        self.announce_self();
        self.take_actions()
    }

    /// Sets the live nodes of the cluster. Their addresses replace the configured seed addresses.
    pub fn set_live_nodes(&mut self, nodes: &[(u64, String)], now: Duration) -> Vec<MembershipAction> {
        let others = nodes
            .iter()
            .filter(|(node, _)| *node != self.local_node() && !self.is_revoked(*node));
        let mut addresses: BTreeSet<&String> = others.map(|(_, address)| address).collect();
        addresses.remove(&self.me.address);
        self.seeds.retain(|seed| addresses.remove(&seed.address));
        let added = addresses
            .into_iter()
            .map(|address| SeedAddress::new(address.clone(), now));
        self.seeds.extend(added);
        self.live = Some(nodes.iter().map(|(node, _)| *node).collect());
        self.forget_departed();
        self.take_actions()
    }

    /// Returns whether this node is in a cluster whose live nodes do not include `node`.
    pub fn has_departed(&self, node: u64) -> bool {
        self.live.as_ref().is_some_and(|live| !live.contains(&node))
    }

    fn forget_departed(&mut self) {
        let Some(live) = &self.live else { return };
        let is_linked = |node: &u64| self.links.values().any(|link| link.node == *node);
        self.peers
            .retain(|node, _| live.contains(node) || is_linked(node));
    }

    /// Sets this node's name, certificate and expiry time, and advertises them if the certificate has changed.
    pub fn set_certificate(
        &mut self,
        name: String,
        certificate: Vec<u8>,
        ends: Timestamp,
    ) -> Vec<MembershipAction> {
        if self.me.certificate != certificate {
            self.me.name = name;
            self.me.certificate = certificate;
            self.certificate_expiry = ends;
            self.announce_self();
        }
        self.take_actions()
    }

    /// Applies a revocation from the local records. Does nothing if the node is already revoked.
    pub fn revoke(&mut self, revocation: Revocation, now: Duration) -> Vec<MembershipAction> {
        if !self.is_revoked(revocation.node) {
            self.apply_revocation(revocation, None, now);
        }
        self.take_actions()
    }

    /// Returns the confirmed link of the given class to a node.
    pub fn link_to(&self, node: u64, class: LinkClass) -> Option<LinkId> {
        let mut links = self.links.iter();
        let found = links.find(|(_, link)| link.node == node && link.class == class && link.is_confirmed);
        found.map(|(id, _)| *id)
    }

    /// Returns the number of nodes with a confirmed link of the given class.
    pub fn link_count(&self, class: LinkClass) -> usize {
        self.links_where(|link| link.class == class && link.is_confirmed)
            .len()
    }

    /// Returns the IDs of the other nodes that are not revoked, whether reachable or not.
    pub fn peer_numbers(&self) -> Vec<u64> {
        let numbers = self.peers.keys().copied();
        numbers.filter(|node| !self.is_revoked(*node)).collect()
    }

    /// Lists every known node, sorted by name. `wall` is the current wall-clock time.
    pub fn nodes(&self, now: Duration, wall: Timestamp) -> Vec<FleetNode> {
        let row = |member: &FleetMember, ends: Timestamp, (state, since): (LinkState, Duration)| {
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
        let mut me = row(
            &self.me,
            self.certificate_expiry,
            (LinkState::Here, self.started_at),
        );
        me.problem = self.local_problem().map(str::to_owned);
        let mut nodes = vec![me];
        for (node, peer) in &self.peers {
            let state = self.peer_link_state(*node, peer);
            let known = row(&peer.member, peer.certificate_expiry, (state, peer.since));
            let is_lacking = match known.state {
                LinkState::Up => self.link_to(*node, LinkClass::Facts).is_none(),
                LinkState::Down => true,
                LinkState::Here | LinkState::Revoked | LinkState::Unknown => false,
            };
            nodes.push(FleetNode {
                round_trip_us: peer.round_trip.map(micros),
                problem: peer.problem.clone().filter(|_| is_lacking),
                ..known
            });
        }
        sorted_by_name(nodes)
    }

    /// Returns the link state of a peer that is not revoked.
    fn peer_link_state(&self, node: u64, peer: &PeerState) -> LinkState {
        if self.link_to(node, LinkClass::Control).is_some() {
            LinkState::Up
        } else if self.is_copied || self.is_revoked(self.local_node()) || peer.reports_us_revoked() {
            LinkState::Unknown
        } else {
            LinkState::Down
        }
    }

    /// Returns the reason why the fleet excludes this node, if it does. Peers being down is not such a reason.
    pub fn exclusion_reason(&self, wall: Timestamp) -> Option<&'static str> {
        if self.is_revoked(self.local_node()) {
            return Some("it was revoked; its machine can join as a new node with a different `--data-dir`");
        }
        let expired = "its certificate has expired; join again with `anthill node join ADDRESS TOKEN`";
        self.local_problem()
            .or_else(|| (self.certificate_expiry <= wall).then_some(expired))
    }

    /// Returns the problem on this node, if any, that explains its missing links.
    fn local_problem(&self) -> Option<&'static str> {
        if self.is_copied {
            return Some(COPIED);
        }
        let is_told = self.peers.values().any(PeerState::reports_us_revoked);
        (is_told && !self.is_revoked(self.local_node())).then_some(REPORTED_REVOKED)
    }

    const fn local_node(&self) -> u64 {
        self.me.card.node
    }

    fn is_revoked(&self, node: u64) -> bool {
        self.revocations.contains_key(&node)
    }

    fn links_where(&self, is_meant: impl Fn(&TrackedLink) -> bool) -> Vec<LinkId> {
        let meant = self.links.iter().filter(|(_, link)| is_meant(link));
        meant.map(|(id, _)| *id).collect()
    }

    fn take_actions(&mut self) -> Vec<MembershipAction> {
        if mem::take(&mut self.is_dirty) {
            let me = FleetMember {
                card: blank_card(self.local_node()),
                ..self.me.clone()
            };
            let others = self.peers.values().map(|peer| peer.member.clone());
            let members = [me].into_iter().chain(others);
            self.actions
                .push(MembershipAction::SaveMembers(members.collect()));
        }
        mem::take(&mut self.actions)
    }

    fn send(&mut self, link: LinkId, frame: LinkFrame) {
        self.actions.push(MembershipAction::Send { link, frame });
    }

    fn ping(&mut self, id: LinkId, now: Duration) {
        if let Some(link) = self.links.get_mut(&id) {
            link.pinged_at = now;
            self.send(id, LinkFrame::Ping(micros(now)));
        }
    }

    fn record_round_trip(&mut self, node: u64, number: u64, now: Duration) {
        let time = now.saturating_sub(Duration::from_micros(number));
        if let Some(peer) = self.peers.get_mut(&node).filter(|_| time < DEAD_AFTER) {
            peer.round_trip = Some(time);
            self.actions.push(MembershipAction::RecordRoundTrip(time));
        }
    }

    /// Sends all known members and revocations over a control link.
    fn send_full_state(&mut self, id: LinkId) {
        let others = self.peers.values().map(|peer| &peer.member);
        // A description that its node has not signed is trusted only locally.
        let others = others.filter(|member| !member.signature.is_empty()).cloned();
        let hello = Hello {
            members: [self.advertised_member()].into_iter().chain(others).collect(),
            revocations: self.revocations.values().cloned().collect(),
        };
        self.send(id, LinkFrame::Hello(hello));
    }

    /// Signs this node's changed description and broadcasts it.
    fn announce_self(&mut self) {
        self.me.started += 1;
        self.me.sign(&*self.certificates);
        self.is_dirty = true;
        let hello = Hello {
            members: vec![self.advertised_member()],
            revocations: Vec::new(),
        };
        self.broadcast(&hello, None);
    }

    /// Returns this node's description as it is advertised.
    fn advertised_member(&self) -> FleetMember {
        FleetMember {
            card: self.restrict_card(self.me.card.clone()),
            ..self.me.clone()
        }
    }

    /// Removes from a `PeerCard` the tenants and groups that its node's certificate does not allow.
    fn restrict_card(&self, mut card: PeerCard) -> PeerCard {
        if let Some(allowed) = self.certificates.tenants_of((card.node, FROM_NOW_ON)) {
            card.tenants.retain(|tenant| allowed.contains(tenant));
            let groups = self.certificates.groups_of(card.node);
            card.groups.retain(|group| groups.contains(group));
        }
        card
    }

    /// Sends an update over all control links except `source`. Unconfirmed links are included, because they have
    /// already been sent the full state.
    fn broadcast(&mut self, news: &Hello, source: Option<LinkId>) {
        for id in self.links_where(|link| link.class == LinkClass::Control) {
            if Some(id) != source {
                self.send(id, LinkFrame::Hello(news.clone()));
            }
        }
    }

    /// Merges a peer's hello. Returns an error if it contains anything invalid, such as data that the authority has not
    /// signed.
    fn merge_hello(&mut self, id: LinkId, hello: Hello, now: Duration) -> Result<(), String> {
        let Some(by) = self.links.get(&id).map(|link| link.node) else {
            return Ok(());
        };
        for revocation in hello.revocations {
            if !self.is_revoked(revocation.node) {
                self.certificates.revoke(&revocation)?;
                self.apply_revocation(revocation, Some(id), now);
            }
        }
        let mut news = Hello::default();
        for member in hello.members.into_iter().take(MEMBERS_MAX) {
            let node = member.card.node;
            if node == self.local_node() {
                self.yield_to_copy(&member, now);
            }
            // A revoked node's facts remain, so nodes that join later need its key. No updates about it are accepted.
            let is_closed = self.is_revoked(node) && self.peers.contains_key(&node);
            if node == self.local_node() || is_closed || !self.links.contains_key(&id) {
                continue;
            }
            if node != by && self.has_departed(node) {
                // Learn its key anyway: the node may just be too new to be in the live set, while its facts
                // are already being relayed.
                self.certificates.learn_certificate(&member.certificate)?;
                continue;
            }
            let before = self
                .peers
                .get(&node)
                .map(|peer| peer.member.certificate.clone().into());
            let former: Vec<ByteBuf> = member
                .former
                .iter()
                .take(FleetMember::FORMER_MAX)
                .cloned()
                .chain(before)
                .collect();
            let is_news = self.merge_member(member, Some(by), now)?;
            if let Some(peer) = self.peers.get_mut(&node) {
                self.is_dirty |= peer
                    .member
                    .add_former_certificates(former, |one| self.certificates.learn_certificate(one).ok());
            }
            if is_news {
                news.members.push(self.peers[&node].member.clone());
            }
            if node == by {
                self.confirm_link(id, now);
                self.report_connectivity(node);
            }
        }
        if !news.members.is_empty() {
            self.broadcast(&news, Some(id));
        }
        Ok(())
    }

    /// Merges a member's description, and returns whether to forward it. `by` is the node that sent the description, or
    /// `None` if it was loaded from disk.
    fn merge_member(
        &mut self,
        mut member: FleetMember,
        by: Option<u64>,
        now: Duration,
    ) -> Result<bool, String> {
        let node = member.card.node;
        let is_own = by == Some(node);
        let card = mem::replace(&mut member.card, blank_card(node));
        let known = self.peers.get(&node);
        if by.is_some() {
            // Retain only former certificates that have already been verified.
            member.former = known.map_or_else(Vec::new, |peer| peer.member.former.clone());
        }
        let is_older = |peer: &PeerState| peer.card.is_some() || member.started <= peer.member.started;
        if !is_own && known.is_some_and(is_older) {
            return Ok(false);
        }
        let texts = [&member.name, &member.address, &member.version];
        if !texts.into_iter().all(|text| is_safe_text(text)) {
            return Err("invalid node description: expected short, single-line names".to_owned());
        }
        if known.is_none() && !self.ensure_peer_capacity(is_own) {
            let problem = format!("the fleet has reached its limit of {MEMBERS_MAX} nodes");
            return if is_own { Err(problem) } else { Ok(false) };
        }
        let known = self.peers.get(&node);
        let checked = known.filter(|peer| peer.member.certificate == member.certificate);
        let certificate_expiry = match checked {
            Some(peer) => peer.certificate_expiry,
            None => self.verify_certificate(&member)?,
        };
        // Also check a node's description of itself, because the nodes that it is forwarded to must be able to verify
        // it.
        if by.is_some() && !member.is_signed(&*self.certificates, Timestamp(member.started)) {
            return Err("invalid node description: not signed by that node".to_owned());
        }
        let is_news = known.is_none_or(|peer| {
            peer.member.address != member.address && now >= peer.forwarded_at + FORWARD_INTERVAL
        });
        self.is_dirty |= known.is_none_or(|peer| peer.member != member);
        // Restrict the card last, because this needs the node's newest certificate, which was verified above.
        let card = is_own.then(|| self.restrict_card(card));
        let dial_at = self.first_dial_time(now);
        let peer = self.peers.entry(node).or_insert_with(|| PeerState {
            member: member.clone(),
            forwarded_at: Duration::ZERO,
            certificate_expiry,
            card: None,
            reported_card: None,
            dial_at,
            since: now,
            round_trip: None,
            problem: None,
        });
        peer.member = member;
        peer.certificate_expiry = certificate_expiry;
        if is_news && by.is_some() {
            peer.forwarded_at = now;
        }
        if is_own {
            peer.card = card;
        }
        Ok(is_news)
    }

    /// Verifies a member's certificate and returns its expiry time.
    fn verify_certificate(&self, member: &FleetMember) -> Result<Timestamp, String> {
        let about = self.certificates.learn_certificate(&member.certificate)?;
        if about.node != member.card.node {
            return Err("invalid node description: the certificate is for another node".to_owned());
        }
        Ok(about.ends)
    }

    /// Closes all links if `told` describes this node, is signed with its key, and comes from a process that started
    /// later. That means that the data directory was copied. If both processes stayed connected, they would steal each
    /// other's links forever, and each would start a new incarnation for every fact from the other.
    fn yield_to_copy(&mut self, told: &FleetMember, now: Duration) {
        if self.is_copied || told.started <= self.me.started {
            return;
        }
        // A key that this node has lost must not be enough to close its links.
        if !told.is_signed(&*self.certificates, FROM_NOW_ON) {
            return;
        }
        self.is_copied = true;
        let address = told.address.clone();
        let why = COPIED.to_owned();
        self.actions.push(MembershipAction::Unreachable { address, why });
        for id in self.links_where(|_| true) {
            self.close(id, COPIED, now);
        }
    }

    /// Returns whether there is room for another peer. If the table is full and the new peer is connected (`is_here`),
    /// evicts a peer without links: preferably a revoked one, and otherwise the one that has been down the longest.
    fn ensure_peer_capacity(&mut self, is_here: bool) -> bool {
        if self.peers.len() < MEMBERS_MAX - 1 {
            return true;
        }
        let is_away = |node: u64| !self.links.values().any(|link| link.node == node);
        let away = self.peers.iter().filter(|(node, _)| is_away(**node));
        let oldest = away.min_by_key(|(node, peer)| (!self.is_revoked(**node), peer.since));
        let oldest = oldest.map(|(node, _)| *node).filter(|_| is_here);
        oldest.is_some_and(|node| self.peers.remove(&node).is_some())
    }

    /// Records and broadcasts a revocation, and closes the revoked node's links. If this node is revoked, all links are
    /// closed.
    fn apply_revocation(&mut self, revocation: Revocation, source: Option<LinkId>, now: Duration) {
        let node = revocation.node;
        let is_me = revocation.node == self.local_node();
        self.revocations.insert(node, revocation.clone());
        self.is_dirty = true;
        let news = Hello {
            members: Vec::new(),
            revocations: vec![revocation],
        };
        self.broadcast(&news, source);
        for id in self.links_where(|link| link.node == node || is_me) {
            self.close(id, REVOKED, now);
        }
    }

    /// Marks a link as confirmed. If another confirmed link of the same class leads to the same node, closes one of the
    /// two, by the rule in the module documentation.
    fn confirm_link(&mut self, id: LinkId, now: Duration) {
        let Some(link) = self.links.get(&id).filter(|link| !link.is_confirmed) else {
            return;
        };
        let node = link.node;
        let class = link.class;
        let is_dialled = link.dialled.is_some();
        let rival = self.link_to(node, class);
        if let Some(link) = self.links.get_mut(&id) {
            link.is_confirmed = true;
            link.received_at = now;
        }
        if let Some(rival) = rival {
            let is_other_way = self.links[&rival].dialled.is_some() != is_dialled;
            let is_dialler_smaller = is_dialled == (self.local_node() < node);
            let is_lost = is_other_way && !is_dialler_smaller;
            self.close(if is_lost { id } else { rival }, REPLACED, now);
        } else if let Some(peer) = self.peers.get_mut(&node) {
            peer.problem = None;
            if class == LinkClass::Control {
                peer.since = now;
            }
        }
        if class == LinkClass::Control {
            // The end that must dial the facts link may have changed.
            self.dial(node, now);
        }
        self.report_connectivity(node);
    }

    fn close(&mut self, id: LinkId, why: &str, now: Duration) {
        let action = MembershipAction::Close {
            link: id,
            why: why.to_owned(),
        };
        self.actions.push(action);
        self.remove_link(id, why, now);
    }

    fn remove_link(&mut self, id: LinkId, why: &str, now: Duration) {
        let Some(link) = self.links.remove(&id) else {
            return;
        };
        let other = self.link_to(link.node, link.class);
        if let Some(other) = other.filter(|_| link.is_confirmed && link.class == LinkClass::Control) {
            // Resend the full state, because frames on the lost link may not have arrived.
            self.send_full_state(other);
        }
        let dial_at = self.first_dial_time(now);
        let is_last = !self.links.values().any(|other| other.node == link.node);
        if let Some(peer) = self.peers.get_mut(&link.node) {
            if other.is_none() {
                peer.problem = Some(why.to_owned());
            }
            if other.is_none() && link.is_confirmed {
                peer.dial_at = dial_at;
                if link.class == LinkClass::Control {
                    peer.since = now;
                    peer.round_trip = None;
                }
            }
            if is_last {
                peer.card = None;
            }
        }
        self.report_connectivity(link.node);
    }

    /// Emits `Connected` or `Disconnected` for a node if its facts link or its `PeerCard` has changed since the last report.
    fn report_connectivity(&mut self, node: u64) {
        let has_link = self.link_to(node, LinkClass::Facts).is_some();
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let card = peer.card.as_ref().filter(|_| has_link);
        if card == peer.reported_card.as_ref() {
            return;
        }
        let action = card.map_or(MembershipAction::Disconnected(node), |card| {
            MembershipAction::Connected(card.clone())
        });
        peer.reported_card = card.cloned();
        self.actions.push(action);
    }

    /// Returns a random time in the near future, so that nodes do not all dial at once.
    fn first_dial_time(&mut self, now: Duration) -> Duration {
        now + Duration::from_millis(self.rng.u64(..DIAL_INTERVAL_MS))
    }

    /// Dials each peer that lacks a link, and each seed address that may lead to an unlinked node, once its retry is due.
    fn dial_due(&mut self, now: Duration) {
        let due = self.peers.iter().filter(|(_, peer)| peer.dial_at <= now);
        let due: Vec<u64> = due.map(|(node, _)| *node).collect();
        for node in due {
            self.dial(node, now);
        }
        let mut seeds = mem::take(&mut self.seeds);
        for seed in &mut seeds {
            if seed.dial_at <= now && self.should_dial_seed(seed) {
                seed.dial_at = self.redial_time(now);
                let address = seed.address.clone();
                let class = LinkClass::Control;
                self.actions.push(MembershipAction::Dial { address, class });
            }
        }
        self.seeds = seeds;
    }

    /// Returns whether a seed address may lead to a node that has no link. False if a known peer has that address,
    /// because that peer is dialled anyway.
    fn should_dial_seed(&self, seed: &SeedAddress) -> bool {
        let is_known = self
            .peers
            .values()
            .any(|peer| peer.member.address == seed.address);
        let has_link = |node| self.link_to(node, LinkClass::Control).is_some();
        let is_done = |node| node == self.local_node() || self.is_revoked(node) || has_link(node);
        !is_known && !seed.node.is_some_and(is_done)
    }

    fn redial_time(&mut self, now: Duration) -> Duration {
        self.first_dial_time(now) + Duration::from_millis(DIAL_INTERVAL_MS)
    }

    /// Dials whichever link to a node is missing. The facts link is dialled only by the node that dialled the control
    /// link, using the same address.
    fn dial(&mut self, node: u64, now: Duration) {
        let later = self.redial_time(now);
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        peer.dial_at = later;
        let address = peer.member.address.clone();
        let (address, class) = match self.link_to(node, LinkClass::Control) {
            None => (
                Some(address).filter(|address| !self.is_stale_address(address, node)),
                LinkClass::Control,
            ),
            Some(id) => (self.links[&id].dialled.clone(), LinkClass::Facts),
        };
        let is_wanted = !self.is_revoked(node) && self.link_to(node, class).is_none();
        if let Some(address) = address.filter(|_| is_wanted) {
            self.actions.push(MembershipAction::Dial { address, class });
        }
    }

    /// Returns whether an address is empty or now belongs to a node other than `node`.
    fn is_stale_address(&self, address: &str, node: u64) -> bool {
        let is_other = |(other, peer): (&u64, &PeerState)| {
            *other != node && peer.card.is_some() && peer.member.address == address
        };
        address.is_empty() || address == self.me.address || self.peers.iter().any(is_other)
    }
}

impl SeedAddress {
    const fn new(address: String, now: Duration) -> Self {
        Self {
            address,
            node: None,
            dial_at: now,
            problem: None,
        }
    }
}

impl PeerState {
    /// Returns whether the peer has no link because it considers this node revoked.
    fn reports_us_revoked(&self) -> bool {
        self.problem.as_deref() == Some(PEER_REPORTS_REVOKED)
    }
}

pub(crate) fn sorted_by_name(mut nodes: Vec<FleetNode>) -> Vec<FleetNode> {
    nodes.sort_by(|one, other| (&one.name, &one.node).cmp(&(&other.name, &other.node)));
    nodes
}

/// Returns a `PeerCard` without tenants or groups.
fn blank_card(node: u64) -> PeerCard {
    PeerCard {
        node,
        ..PeerCard::default()
    }
}

/// Returns whether a peer's text is safe for logs and terminals.
fn is_safe_text(text: &str) -> bool {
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
