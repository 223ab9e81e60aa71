//! Tests of the membership state machine, alone and as five nodes on a network that drops connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{FleetNode, LinkState, PeerCard, Signatures};
use anthill_kit::extent::extent;

use super::{
    CertificateStore, FORWARD_INTERVAL, LINKS_PER_PEER_MAX, LinkId, MEMBERS_MAX, Membership,
    MembershipAction, MembershipArguments, OTHER_NODE, OpenedLink, REPORTED_REVOKED, RESTART_MARGIN_MS,
    TEXT_BYTES_MAX,
};
use crate::frame::{Hello, LinkFrame};
use crate::tls::PEER_REPORTS_REVOKED;
use crate::{CertificateInfo, FleetMember, LinkClass, Revocation};

/// Has signed every certificate of eight bytes, which are the node's number, or of nine with another key; and revocations that begin with a 1.
struct Authority;

impl CertificateStore for Authority {
    fn learn_certificate(&self, certificate: &[u8]) -> Result<CertificateInfo, String> {
        let parts = certificate
            .split_first_chunk::<8>()
            .filter(|(_, key)| key.len() <= 1);
        let (&number, key) = parts.ok_or_else(|| "a foreign certificate".to_owned())?;
        Ok(CertificateInfo {
            node: u64::from_be_bytes(number),
            name: String::new(),
            key: [key.first().copied().unwrap_or_default(); 32],
            begins: Timestamp(0),
            ends: Timestamp(9),
            tenants: None,
            groups: BTreeSet::new(),
        })
    }

    fn revoke(&self, revocation: &Revocation) -> Result<(), String> {
        match revocation.signature[0] {
            1 => Ok(()),
            _ => Err("a foreign revocation".to_owned()),
        }
    }
}

/// Of every node and for everything.
const SIGNATURE: [u8; 64] = [7; 64];

impl Signatures for Authority {
    fn sign(&self, _: &[u8]) -> [u8; 64] {
        SIGNATURE
    }

    fn is_signed(&self, _: (u64, Timestamp), _: &[u8], signature: &[u8; 64]) -> bool {
        *signature == SIGNATURE
    }

    /// Its certificate names the tenant with its own number.
    fn tenants_of(&self, (node, _): (u64, Timestamp)) -> Option<BTreeSet<u128>> {
        Some(BTreeSet::from([node.into()]))
    }

    fn groups_of(&self, _: u64) -> BTreeSet<u32> {
        BTreeSet::from([7])
    }
}

fn member(node: u64) -> FleetMember {
    FleetMember {
        card: PeerCard {
            node,
            tenants: BTreeSet::from([u128::from(node)]),
            groups: BTreeSet::from([7]),
        },
        name: format!("node-{node}"),
        address: format!("n{node}:1"),
        version: "1".to_owned(),
        certificate: node.to_be_bytes().to_vec(),
        started: 1,
        signature: SIGNATURE.to_vec(),
        former: Vec::new(),
    }
}

fn revocation(node: u64, first: u8) -> Revocation {
    Revocation {
        node,
        at: Timestamp(5),
        signature: [first; 64],
    }
}

/// A machine that knows the address of the first node.
fn machine(node: u64) -> Membership {
    successor(node, Vec::new())
}

/// The same with what an earlier process has kept.
fn successor(node: u64, members: Vec<FleetMember>) -> Membership {
    let arguments = MembershipArguments {
        me: member(node),
        certificate_expiry: Timestamp(9),
        seeds: vec!["n1:1".to_owned()],
        members,
        revocations: Vec::new(),
        rng_seed: node,
        certificates: Arc::new(Authority),
    };
    Membership::new(arguments, Duration::ZERO)
}

fn hello(members: Vec<FleetMember>) -> LinkFrame {
    LinkFrame::Hello(Hello {
        members,
        revocations: Vec::new(),
    })
}

/// Opens a link that the other node has dialled.
fn open(
    machine: &mut Membership,
    link: LinkId,
    peer: (u64, LinkClass),
    now: Duration,
) -> Vec<MembershipAction> {
    machine.on_opened(link, opened(peer, None), now)
}

/// A link whose certificates hold on.
const fn opened((node, class): (u64, LinkClass), dialled: Option<String>) -> OpenedLink {
    OpenedLink {
        node,
        class,
        dialled,
        expires_at: Duration::MAX,
    }
}

/// Opens a link that was dialled at an address.
fn dial(
    machine: &mut Membership,
    link: LinkId,
    node: u64,
    address: &str,
    now: Duration,
) -> Vec<MembershipAction> {
    let dialled = Some(address.to_owned());
    machine.on_opened(link, opened((node, LinkClass::Control), dialled), now)
}

fn closes(actions: &[MembershipAction]) -> Vec<LinkId> {
    let closed = actions.iter().filter_map(|action| match action {
        MembershipAction::Close { link, .. } => Some(*link),
        _ => None,
    });
    closed.collect()
}

/// What happens to a node.
enum Event {
    Tick,
    Opened(LinkId, OpenedLink),
    Frame(LinkId, LinkFrame),
    Closed(LinkId),
    Failed(String),
}

struct Connection {
    /// The node that has dialled, and the other one.
    ends: [u64; 2],
    /// When the last thing arrives there: nothing overtakes.
    latest: [Duration; 2],
    is_broken: bool,
}

/// Five nodes and what is between them.
struct World {
    machines: BTreeMap<u64, Membership>,
    events: BTreeMap<(Duration, u64), (u64, Event)>,
    connections: BTreeMap<LinkId, Connection>,
    /// Who was told that it can exchange facts with whom.
    connected: BTreeSet<(u64, u64)>,
    chance: fastrand::Rng,
    now: Duration,
    last: u64,
    /// Of a thousand frames, those that break their connection.
    breaks: u64,
    /// How often a node was asked for a sign of life.
    asked: usize,
    /// How often each node has measured the time to an answer.
    measured: BTreeMap<u64, usize>,
}

impl World {
    fn new(seed: u64, breaks: u64) -> Self {
        let mut world = Self {
            machines: (1..=5).map(|node| (node, machine(node))).collect(),
            events: BTreeMap::new(),
            connections: BTreeMap::new(),
            connected: BTreeSet::new(),
            chance: fastrand::Rng::with_seed(seed),
            now: Duration::ZERO,
            last: 0,
            breaks,
            asked: 0,
            measured: BTreeMap::new(),
        };
        for node in 1..=5 {
            world.schedule(Duration::from_millis(node * 7), node, Event::Tick);
        }
        world
    }

    fn schedule(&mut self, at: Duration, node: u64, event: Event) {
        self.last += 1;
        self.events.insert((at, self.last), (node, event));
    }

    fn soon(&mut self) -> Duration {
        self.now + Duration::from_micros(self.chance.u64(100..20_000))
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while let Some(entry) = self.events.first_entry() {
            if entry.key().0 > until {
                break;
            }
            let ((now, _), (node, event)) = entry.remove_entry();
            self.now = now;
            if matches!(event, Event::Tick) {
                self.schedule(now + Duration::from_millis(100), node, Event::Tick);
            }
            let machine = self.machines.get_mut(&node).expect("it is one of the five");
            let actions = match event {
                Event::Tick => machine.on_tick(now),
                Event::Opened(link, opened) => machine.on_opened(link, opened, now),
                Event::Frame(link, frame) => machine.on_frame(link, frame, now),
                Event::Closed(link) => machine.on_closed(link, "it broke", now),
                Event::Failed(address) => machine.on_dial_failed(&address, "no answer"),
            };
            for action in actions {
                self.perform(node, action);
            }
        }
        self.now = until;
    }

    fn perform(&mut self, node: u64, action: MembershipAction) {
        match action {
            MembershipAction::Dial { address, class } => self.dial(node, address, class),
            MembershipAction::Send { link, frame } => {
                self.asked += usize::from(matches!(frame, LinkFrame::Ping(_)));
                self.carry(node, link, Event::Frame(link, frame));
            }
            MembershipAction::Close { link, .. } => self.carry(node, link, Event::Closed(link)),
            MembershipAction::Connected(card) => {
                assert_eq!(card, member(card.node).card);
                self.connected.insert((node, card.node));
            }
            MembershipAction::Disconnected(other) => {
                assert!(self.connected.remove(&(node, other)), "{node} never had {other}");
            }
            MembershipAction::RecordRoundTrip(_) => *self.measured.entry(node).or_default() += 1,
            MembershipAction::SaveMembers(_) | MembershipAction::Unreachable { .. } => {}
        }
    }

    fn dial(&mut self, node: u64, address: String, class: LinkClass) {
        let number = address.trim_start_matches('n').trim_end_matches(":1");
        let other = number.parse().expect("it is the address of a node");
        if self.chance.u64(..1000) < 50 * self.breaks {
            self.schedule(self.now + Duration::from_secs(2), node, Event::Failed(address));
            return;
        }
        self.last += 1;
        let link = self.last;
        let latest = [self.soon(), self.soon()];
        let connection = Connection {
            ends: [node, other],
            latest,
            is_broken: false,
        };
        self.connections.insert(link, connection);
        let event = |node, dialled| Event::Opened(link, opened((node, class), dialled));
        self.schedule(latest[0], node, event(other, Some(address)));
        self.schedule(latest[1], other, event(node, None));
    }

    /// Brings something to the other end of a connection, behind what was sent before.
    fn carry(&mut self, node: u64, link: LinkId, event: Event) {
        let at = self.soon();
        let breaks = self.chance.u64(..1000) < self.breaks;
        let connection = self.connections.get_mut(&link).expect("it was opened");
        if connection.is_broken {
            return;
        }
        if breaks {
            self.cut(link);
            return;
        }
        let other = usize::from(connection.ends[0] == node);
        let at = at.max(connection.latest[other] + Duration::from_micros(1));
        connection.latest[other] = at;
        let node = connection.ends[other];
        self.schedule(at, node, event);
    }

    /// Breaks a connection. Every second time the ends are not told.
    fn cut(&mut self, link: LinkId) {
        let connection = self.connections.get_mut(&link).expect("it was opened");
        connection.is_broken = true;
        let ends = connection.ends;
        let latest = connection.latest;
        if self.breaks == 0 || self.chance.bool() {
            for (node, at) in ends.into_iter().zip(latest) {
                self.schedule(at.max(self.now), node, Event::Closed(link));
            }
        }
    }

    /// Each of these nodes has one link of each class to each other one, and both know the same.
    fn demand_mesh(&self, nodes: &[u64], story: &str) {
        for one in nodes {
            for other in nodes.iter().filter(|other| *other != one) {
                for class in [LinkClass::Control, LinkClass::Facts] {
                    let link = self.machines[one].link_to(*other, class);
                    assert!(link.is_some(), "{story}: {one} has no link to {other}: {class:?}");
                    let same = self.machines[other].link_to(*one, class);
                    assert_eq!(link, same, "{story}: {one} and {other}, {class:?}");
                }
                let is_told = self.connected.contains(&(*one, *other));
                assert!(is_told, "{story}: {one} was not told of {other}");
            }
        }
    }
}

#[test]
fn nodes_form_a_mesh_from_one_seed_address() {
    for seed in 0..40 {
        let mut world = World::new(seed, 10);
        world.run(Duration::from_secs(20));
        world.breaks = 0;
        world.run(Duration::from_secs(10));
        world.demand_mesh(&[1, 2, 3, 4, 5], &format!("seed {seed}"));
    }
}

#[test]
fn a_dropped_link_reconnects_within_a_second() {
    for seed in 0..20 {
        let mut world = World::new(seed, 0);
        world.run(Duration::from_secs(5));
        world.demand_mesh(&[1, 2, 3, 4, 5], &format!("before, seed {seed}"));
        for class in [LinkClass::Control, LinkClass::Facts] {
            let link = world.machines[&2].link_to(4, class);
            world.cut(link.expect("there is a mesh"));
        }
        world.run(Duration::from_secs(1));
        world.demand_mesh(&[1, 2, 3, 4, 5], &format!("behind, seed {seed}"));
    }
}

/// Both ends of every link asked twice a second, whatever they heard: a thousand frames a second at each of 64 nodes.
#[test]
fn ends_of_an_idle_link_ping_alternately() {
    let mut world = World::new(3, 0);
    world.run(Duration::from_secs(5));
    world.asked = 0;
    world.measured = BTreeMap::new();
    world.run(Duration::from_secs(20));
    // There are twenty links, and each is asked over about once a second, by either end.
    assert!((340..=450).contains(&world.asked), "{}", world.asked);
    // Each node measures over its four links for control, every other time.
    let measured: Vec<usize> = world.measured.into_values().collect();
    assert_eq!(measured.len(), 5);
    assert!(measured.iter().all(|times| *times >= 28), "{measured:?}");
}

#[test]
fn a_revoked_node_is_cut_off_everywhere_within_a_second() {
    let mut world = World::new(7, 0);
    world.run(Duration::from_secs(5));
    let first = world.machines.get_mut(&1).expect("there are five");
    let actions = first.revoke(revocation(5, 1), world.now);
    assert!(kept(&actions).is_some(), "the next process knows it, too");
    for action in actions {
        world.perform(1, action);
    }
    for time in [1, 10] {
        world.run(Duration::from_secs(time));
        world.demand_mesh(&[1, 2, 3, 4], "behind the revocation");
        for node in 1..=4 {
            for class in [LinkClass::Control, LinkClass::Facts] {
                assert_eq!(world.machines[&node].link_to(5, class), None);
                assert_eq!(world.machines[&5].link_to(node, class), None);
            }
        }
    }
    let nodes = world.machines[&3].nodes(world.now, Timestamp(60_000));
    let states: Vec<LinkState> = nodes.iter().map(|node| node.state).collect();
    let up = LinkState::Up;
    let here = LinkState::Here;
    assert_eq!(states, [up, up, here, up, LinkState::Revoked]);
    assert_eq!(nodes[4].since, Some(revocation(5, 1).at));
    // Nothing is wrong with the others.
    let nodes = world.machines[&5].nodes(world.now, Timestamp(60_000));
    let is_unknown = |node: &&FleetNode| node.state == LinkState::Unknown && node.problem.is_none();
    assert_eq!(nodes.iter().filter(is_unknown).count(), 4);
}

#[test]
fn node_reports_that_a_peer_considers_it_revoked() {
    let mut machine = machine(1);
    let now = Duration::ZERO;
    open(&mut machine, 7, (2, LinkClass::Control), now);
    machine.on_frame(7, hello(vec![member(2), member(3)]), now);
    machine.on_closed(7, PEER_REPORTS_REVOKED, now);
    machine.on_dial_failed("n3:1", "no answer");
    let nodes = machine.nodes(now, Timestamp(0));
    let told = nodes.iter().map(|node| (node.state, node.problem.as_deref()));
    let expected = [
        (LinkState::Here, Some(REPORTED_REVOKED)),
        (LinkState::Unknown, None),
        (LinkState::Down, Some("no answer")),
    ];
    assert_eq!(told.collect::<Vec<_>>(), expected);
}

#[test]
fn isolated_node_is_excluded_only_on_certificate_expiry() {
    let alone = machine(1);
    assert_eq!(alone.exclusion_reason(Timestamp(8)), None);
    assert!(
        alone
            .exclusion_reason(Timestamp(9))
            .is_some_and(|why| why.contains("expired"))
    );
}

#[test]
fn silence_ends_a_link_unless_this_node_was_stalled_itself() {
    let mut machine = machine(1);
    open(&mut machine, 7, (2, LinkClass::Control), Duration::ZERO);
    machine.on_frame(7, hello(vec![member(2)]), Duration::ZERO);
    let second = Duration::from_secs;
    // It was stopped for 40 seconds, and so were its eyes.
    for time in [40, 41, 42] {
        assert!(closes(&machine.on_tick(second(time))).is_empty(), "{time}");
    }
    assert_eq!(closes(&machine.on_tick(second(43))), [7]);
}

/// A node whose certificate had ended went on over the links that it had.
#[test]
fn a_link_closes_when_its_certificates_expire() {
    let mut machine = machine(1);
    let expires_at = Duration::from_secs(2);
    let link = opened((2, LinkClass::Control), None);
    machine.on_opened(7, OpenedLink { expires_at, ..link }, Duration::ZERO);
    machine.on_frame(7, hello(vec![member(2)]), Duration::ZERO);
    assert!(closes(&machine.on_tick(expires_at / 2)).is_empty());
    assert_eq!(closes(&machine.on_tick(expires_at)), [7]);
}

/// One node of a tenant got what every other tenant had learned, because it had asked for it, and what any group shares.
#[test]
fn certificate_restricts_a_nodes_tenants_and_groups() {
    let mut machine = machine(1);
    let claims = |node: u64| {
        let mut claimed = member(node);
        claimed.card.tenants = (0..9).collect();
        claimed.card.groups = (0..9).collect();
        claimed
    };
    open(&mut machine, 7, (2, LinkClass::Facts), Duration::ZERO);
    machine.on_frame(7, LinkFrame::Ping(0), Duration::ZERO);
    open(&mut machine, 8, (2, LinkClass::Control), Duration::ZERO);
    let actions = machine.on_frame(8, hello(vec![claims(2)]), Duration::ZERO);
    assert!(
        actions.contains(&MembershipAction::Connected(member(2).card)),
        "{actions:?}"
    );

    let said = machine.set_card(claims(1).card).into_iter();
    let said = said.filter_map(|action| match action {
        MembershipAction::Send {
            frame: LinkFrame::Hello(hello),
            ..
        } => Some(hello.members[0].card.clone()),
        _ => None,
    });
    assert_eq!(said.collect::<Vec<_>>(), [member(1).card]);
}

/// What is to be kept.
fn kept(actions: &[MembershipAction]) -> Option<Vec<FleetMember>> {
    actions.iter().find_map(|action| match action {
        MembershipAction::SaveMembers(members) => Some(members.clone()),
        _ => None,
    })
}

/// The address of a node that is gone was given to another one, which calls itself otherwise. Each try took the place of the
/// link to that one, twice a second.
#[test]
fn dialing_the_wrong_node_keeps_its_existing_link() {
    let mut machine = machine(1);
    let now = Duration::ZERO;
    open(&mut machine, 7, (2, LinkClass::Control), now);
    machine.on_frame(7, hello(vec![member(2), member(3)]), now);
    let actions = dial(&mut machine, 8, 2, "n3:1", now);
    assert_eq!(closes(&actions), [8]);
    assert_eq!(machine.link_to(2, LinkClass::Control), Some(7));
    let problems = machine.nodes(now, Timestamp(0)).into_iter();
    let problems: Vec<Option<String>> = problems.map(|node| node.problem).collect();
    assert_eq!(problems[2].as_deref(), Some(OTHER_NODE));
    let again = dial(&mut machine, 9, 2, "n3:1", now);
    let is_told = |action: &MembershipAction| matches!(action, MembershipAction::Unreachable { .. });
    assert!(!again.iter().any(is_told), "once is enough");
}

#[test]
fn the_later_started_duplicate_node_wins() {
    let mut machine = machine(1);
    let now = Duration::ZERO;
    let told = |started| FleetMember { started, ..member(1) };
    open(&mut machine, 7, (2, LinkClass::Control), now);
    let unsigned = FleetMember {
        signature: Vec::new(),
        ..told(9)
    };
    machine.on_frame(7, hello(vec![member(2), told(1), unsigned]), now);
    assert_eq!(machine.link_to(2, LinkClass::Control), Some(7));
    assert_eq!(closes(&machine.on_frame(7, hello(vec![told(2)]), now)), [7]);
    assert_eq!(closes(&open(&mut machine, 8, (2, LinkClass::Control), now)), [8]);
    let later = machine.on_tick(Duration::from_secs(1));
    assert!(
        !later
            .iter()
            .any(|action| matches!(action, MembershipAction::Dial { .. }))
    );
    assert!(machine.nodes(now, Timestamp(0))[0].problem.is_some());

    // What an earlier process has said is no copy, though the clock has gone back since.
    let mut next = successor(1, vec![told(RESTART_MARGIN_MS)]);
    open(&mut next, 7, (2, LinkClass::Control), now);
    next.on_frame(7, hello(vec![member(2), told(2 * RESTART_MARGIN_MS)]), now);
    assert_eq!(next.link_to(2, LinkClass::Control), Some(7));
    let kept = kept(&successor(1, Vec::new()).on_tick(now)).expect("it keeps itself");
    assert_eq!((kept[0].card.node, kept[0].card.tenants.len()), (1, 0));
}

#[test]
fn former_certificates_are_kept_up_to_a_limit() {
    let mut machine = machine(1);
    let now = Duration::ZERO;
    open(&mut machine, 7, (2, LinkClass::Control), now);
    let certificate = |node: u64, key: u8| [&node.to_be_bytes()[..], &[key]].concat();
    let mut former = Vec::new();
    for key in (1..).take(FleetMember::FORMER_MAX + 2) {
        let renewed = FleetMember {
            certificate: certificate(2, key),
            former: vec![certificate(3, 9).into(), vec![1].into()],
            ..member(2)
        };
        let kept = kept(&machine.on_frame(7, hello(vec![renewed]), now));
        former.clone_from(&kept.expect("it has changed")[1].former);
    }
    let expected: Vec<Vec<u8>> = (1..)
        .take(FleetMember::FORMER_MAX)
        .map(|key| certificate(2, key))
        .collect();
    assert_eq!(former, expected, "and none of another node or fleet");
}

/// Each node passes news on to all others, so one that has some all the time would keep every link of the fleet busy.
#[test]
fn frequent_address_changes_are_throttled() {
    let mut machine = machine(1);
    for node in [2, 3] {
        open(&mut machine, node, (node, LinkClass::Control), Duration::ZERO);
        machine.on_frame(node, hello(vec![member(node)]), Duration::ZERO);
    }
    let mut passed_on = 0;
    for moment in 1..=100 {
        let moved = FleetMember {
            address: format!("n2:{moment}"),
            ..member(2)
        };
        let actions = machine.on_frame(2, hello(vec![moved]), FORWARD_INTERVAL * moment / 50);
        let is_told = |action: &&MembershipAction| matches!(action, MembershipAction::Send { link: 3, .. });
        passed_on += actions.iter().filter(is_told).count();
    }
    assert_eq!(passed_on, 2);
}

#[test]
fn an_invalid_hello_closes_the_link() {
    let check = |member: FleetMember, is_closed: bool| {
        let mut machine = machine(1);
        open(&mut machine, 7, (2, LinkClass::Control), Duration::ZERO);
        let name = member.name.clone();
        let actions = machine.on_frame(7, hello(vec![member]), Duration::ZERO);
        assert_eq!(!closes(&actions).is_empty(), is_closed, "{name}");
    };
    let named = |name: String| FleetMember { name, ..member(2) };
    check(named("n".repeat(TEXT_BYTES_MAX)), false);
    check(named("n".repeat(TEXT_BYTES_MAX + 1)), true);
    check(named("\u{1b}[2J".to_owned()), true);
    let certificate = vec![1, 2, 3];
    check(
        FleetMember {
            certificate,
            ..member(3)
        },
        true,
    );
    let certificate = member(4).certificate;
    check(
        FleetMember {
            certificate,
            ..member(3)
        },
        true,
    );
    // It would lead this node to a wrong address for the third one.
    let signature = vec![8; 64];
    check(
        FleetMember {
            signature,
            ..member(3)
        },
        true,
    );
    let mut machine = machine(1);
    open(&mut machine, 7, (2, LinkClass::Control), Duration::ZERO);
    let forged = LinkFrame::Hello(Hello {
        members: vec![member(2)],
        revocations: vec![revocation(3, 2)],
    });
    assert_eq!(closes(&machine.on_frame(7, forged, Duration::ZERO)), [7]);
}

/// A node of the fleet cannot fill the memory of another one, or take the place of those that are there.
#[test]
fn hostile_hellos_do_not_crowd_out_honest_nodes() {
    let mut machine = machine(1);
    let now = Duration::ZERO;
    for number in 0..extent(500, 10_000) {
        open(&mut machine, number, (2, LinkClass::Control), now);
        let invented = (0..MEMBERS_MAX as u64).map(|index| member(1_000 + number * 100 + index));
        let members = [member(2)].into_iter().chain(invented).collect();
        machine.on_frame(number, hello(members), now);
    }
    assert_eq!(machine.nodes(now, Timestamp(0)).len(), MEMBERS_MAX);
    assert_eq!(machine.link_count(LinkClass::Control), 1);
    open(&mut machine, 20_000, (3, LinkClass::Control), now);
    machine.on_frame(20_000, hello(vec![member(3)]), now);
    assert!(machine.link_to(3, LinkClass::Control).is_some());
    assert_eq!(machine.nodes(now, Timestamp(0)).len(), MEMBERS_MAX);

    // Links that say nothing have a bound as well.
    let links = 30_000..=30_000 + LINKS_PER_PEER_MAX as u64;
    let opened = links.map(|link| closes(&open(&mut machine, link, (4, LinkClass::Facts), now)));
    let refused: Vec<LinkId> = opened.flatten().collect();
    assert_eq!(refused, [30_000 + LINKS_PER_PEER_MAX as u64]);
}

/// Nodes with empty disks get a new number at each start, and peers pass on the nodes that they still remember.
#[test]
fn cluster_dials_live_nodes_and_forgets_departed_ones() {
    let mut machine = machine(1);
    let mut now = Duration::ZERO;
    for node in 2..2 + 2 * MEMBERS_MAX as u64 {
        let address = member(node).address;
        machine.set_live_nodes(&[(1, member(1).address), (node, address.clone())], now);
        let mut dials = machine.on_tick(now);
        dials.retain(|action| matches!(action, MembershipAction::Dial { .. }));
        let class = LinkClass::Control;
        let dialled = address.clone();
        assert_eq!(dials, [MembershipAction::Dial { address, class }]);
        dial(&mut machine, node, node, &dialled, now);
        machine.on_frame(node, hello(vec![member(node), member(node + 1000)]), now);
        assert_eq!(machine.peer_numbers(), [node]);
        machine.on_closed(node, "it died", now);
        now += Duration::from_secs(1);
    }
}
