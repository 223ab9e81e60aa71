//! Tests of the membership state machine, alone and as five nodes on a network that drops connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{FleetNode, LinkState, PeerCard, Signatures};
use anthill_kit::extent::extent;

use super::{
    Action, Certificates, LINKS_OF_PEER_MAX, LinkId, MEMBERS_MAX, Membership, MembershipArguments,
    OTHER_NODE, Opened, PASS_ON_EVERY, SUCCESSOR_MS, TEXT_BYTES_MAX, TOLD_REVOKED,
};
use crate::frame::{Frame, Hello};
use crate::tls::SAYS_REVOKED;
use crate::{Class, Enrolled, Member, Revocation};

/// Has signed every certificate of eight bytes, which are the node's number, or of nine with another key; and revocations that begin with a 1.
struct Authority;

impl Certificates for Authority {
    fn learn(&self, certificate: &[u8]) -> Result<Enrolled, String> {
        let parts = certificate
            .split_first_chunk::<8>()
            .filter(|(_, key)| key.len() <= 1);
        let (&number, key) = parts.ok_or_else(|| "a foreign certificate".to_owned())?;
        Ok(Enrolled {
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

fn member(node: u64) -> Member {
    Member {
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
fn successor(node: u64, members: Vec<Member>) -> Membership {
    let arguments = MembershipArguments {
        me: member(node),
        ends: Timestamp(9),
        seeds: vec!["n1:1".to_owned()],
        members,
        revocations: Vec::new(),
        chance: node,
        certificates: Arc::new(Authority),
    };
    Membership::new(arguments, Duration::ZERO)
}

fn hello(members: Vec<Member>) -> Frame {
    Frame::Hello(Hello {
        members,
        revocations: Vec::new(),
    })
}

/// Opens a link that the other node has dialled.
fn open(machine: &mut Membership, link: LinkId, peer: (u64, Class), now: Duration) -> Vec<Action> {
    machine.on_opened(link, opened(peer, None), now)
}

/// A link whose certificates hold on.
const fn opened((node, class): (u64, Class), dialled: Option<String>) -> Opened {
    Opened {
        node,
        class,
        dialled,
        until: Duration::MAX,
    }
}

/// Opens a link that was dialled at an address.
fn dial(machine: &mut Membership, link: LinkId, node: u64, address: &str, now: Duration) -> Vec<Action> {
    let dialled = Some(address.to_owned());
    machine.on_opened(link, opened((node, Class::Control), dialled), now)
}

fn closes(actions: &[Action]) -> Vec<LinkId> {
    let closed = actions.iter().filter_map(|action| match action {
        Action::Close { link, .. } => Some(*link),
        _ => None,
    });
    closed.collect()
}

/// What happens to a node.
enum Event {
    Tick,
    Opened(LinkId, Opened),
    Frame(LinkId, Frame),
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
                Event::Failed(address) => machine.on_failed(&address, "no answer"),
            };
            for action in actions {
                self.perform(node, action);
            }
        }
        self.now = until;
    }

    fn perform(&mut self, node: u64, action: Action) {
        match action {
            Action::Dial { address, class } => self.dial(node, address, class),
            Action::Send { link, frame } => {
                self.asked += usize::from(matches!(frame, Frame::Ping(_)));
                self.carry(node, link, Event::Frame(link, frame));
            }
            Action::Close { link, .. } => self.carry(node, link, Event::Closed(link)),
            Action::Connected(card) => {
                assert_eq!(card, member(card.node).card);
                self.connected.insert((node, card.node));
            }
            Action::Gone(other) => {
                assert!(self.connected.remove(&(node, other)), "{node} never had {other}");
            }
            Action::Measured(_) => *self.measured.entry(node).or_default() += 1,
            Action::Keep(_) | Action::Unreached { .. } => {}
        }
    }

    fn dial(&mut self, node: u64, address: String, class: Class) {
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
                for class in [Class::Control, Class::Facts] {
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
fn nodes_that_know_one_address_find_each_other_whatever_has_happened() {
    for seed in 0..40 {
        let mut world = World::new(seed, 10);
        world.run(Duration::from_secs(20));
        world.breaks = 0;
        world.run(Duration::from_secs(10));
        world.demand_mesh(&[1, 2, 3, 4, 5], &format!("seed {seed}"));
    }
}

#[test]
fn a_link_that_is_cut_comes_back_within_a_second() {
    for seed in 0..20 {
        let mut world = World::new(seed, 0);
        world.run(Duration::from_secs(5));
        world.demand_mesh(&[1, 2, 3, 4, 5], &format!("before, seed {seed}"));
        for class in [Class::Control, Class::Facts] {
            let link = world.machines[&2].link_to(4, class);
            world.cut(link.expect("there is a mesh"));
        }
        world.run(Duration::from_secs(1));
        world.demand_mesh(&[1, 2, 3, 4, 5], &format!("behind, seed {seed}"));
    }
}

/// Both ends of every link asked twice a second, whatever they heard: a thousand frames a second at each of 64 nodes.
#[test]
fn the_ends_of_a_silent_link_ask_for_a_sign_of_life_in_turns() {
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
            for class in [Class::Control, Class::Facts] {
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
fn a_node_that_another_one_takes_for_revoked_says_so_of_itself() {
    let mut machine = machine(1);
    let now = Duration::ZERO;
    open(&mut machine, 7, (2, Class::Control), now);
    machine.on_frame(7, hello(vec![member(2), member(3)]), now);
    machine.on_closed(7, SAYS_REVOKED, now);
    machine.on_failed("n3:1", "no answer");
    let nodes = machine.nodes(now, Timestamp(0));
    let told = nodes.iter().map(|node| (node.state, node.problem.as_deref()));
    let expected = [
        (LinkState::Here, Some(TOLD_REVOKED)),
        (LinkState::Unknown, None),
        (LinkState::Down, Some("no answer")),
    ];
    assert_eq!(told.collect::<Vec<_>>(), expected);
}

#[test]
fn a_node_without_links_is_excluded_only_once_its_certificate_expires() {
    let alone = machine(1);
    assert_eq!(alone.exclusion(Timestamp(8)), None);
    assert!(
        alone
            .exclusion(Timestamp(9))
            .is_some_and(|why| why.contains("expired"))
    );
}

#[test]
fn silence_ends_a_link_unless_this_node_was_stalled_itself() {
    let mut machine = machine(1);
    open(&mut machine, 7, (2, Class::Control), Duration::ZERO);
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
fn a_link_ends_with_the_certificates_behind_it() {
    let mut machine = machine(1);
    let until = Duration::from_secs(2);
    let link = opened((2, Class::Control), None);
    machine.on_opened(7, Opened { until, ..link }, Duration::ZERO);
    machine.on_frame(7, hello(vec![member(2)]), Duration::ZERO);
    assert!(closes(&machine.on_tick(until / 2)).is_empty());
    assert_eq!(closes(&machine.on_tick(until)), [7]);
}

/// One node of a tenant got what every other tenant had learned, because it had asked for it, and what any group shares.
#[test]
fn a_node_works_for_no_tenant_and_is_of_no_group_that_its_certificate_does_not_name() {
    let mut machine = machine(1);
    let claims = |node: u64| {
        let mut claimed = member(node);
        claimed.card.tenants = (0..9).collect();
        claimed.card.groups = (0..9).collect();
        claimed
    };
    open(&mut machine, 7, (2, Class::Facts), Duration::ZERO);
    machine.on_frame(7, Frame::Ping(0), Duration::ZERO);
    open(&mut machine, 8, (2, Class::Control), Duration::ZERO);
    let actions = machine.on_frame(8, hello(vec![claims(2)]), Duration::ZERO);
    assert!(
        actions.contains(&Action::Connected(member(2).card)),
        "{actions:?}"
    );

    let said = machine.change_card(claims(1).card).into_iter();
    let said = said.filter_map(|action| match action {
        Action::Send {
            frame: Frame::Hello(hello),
            ..
        } => Some(hello.members[0].card.clone()),
        _ => None,
    });
    assert_eq!(said.collect::<Vec<_>>(), [member(1).card]);
}

/// What is to be kept.
fn kept(actions: &[Action]) -> Option<Vec<Member>> {
    actions.iter().find_map(|action| match action {
        Action::Keep(members) => Some(members.clone()),
        _ => None,
    })
}

/// The address of a node that is gone was given to another one, which calls itself otherwise. Each try took the place of the
/// link to that one, twice a second.
#[test]
fn a_try_that_leads_to_another_node_leaves_its_link_alone() {
    let mut machine = machine(1);
    let now = Duration::ZERO;
    open(&mut machine, 7, (2, Class::Control), now);
    machine.on_frame(7, hello(vec![member(2), member(3)]), now);
    let actions = dial(&mut machine, 8, 2, "n3:1", now);
    assert_eq!(closes(&actions), [8]);
    assert_eq!(machine.link_to(2, Class::Control), Some(7));
    let problems = machine.nodes(now, Timestamp(0)).into_iter();
    let problems: Vec<Option<String>> = problems.map(|node| node.problem).collect();
    assert_eq!(problems[2].as_deref(), Some(OTHER_NODE));
    let again = dial(&mut machine, 9, 2, "n3:1", now);
    let is_told = |action: &Action| matches!(action, Action::Unreached { .. });
    assert!(!again.iter().any(is_told), "once is enough");
}

#[test]
fn of_a_node_and_its_copy_the_one_that_has_started_later_stays() {
    let mut machine = machine(1);
    let now = Duration::ZERO;
    let told = |started| Member { started, ..member(1) };
    open(&mut machine, 7, (2, Class::Control), now);
    let unsigned = Member {
        signature: Vec::new(),
        ..told(9)
    };
    machine.on_frame(7, hello(vec![member(2), told(1), unsigned]), now);
    assert_eq!(machine.link_to(2, Class::Control), Some(7));
    assert_eq!(closes(&machine.on_frame(7, hello(vec![told(2)]), now)), [7]);
    assert_eq!(closes(&open(&mut machine, 8, (2, Class::Control), now)), [8]);
    let later = machine.on_tick(Duration::from_secs(1));
    assert!(!later.iter().any(|action| matches!(action, Action::Dial { .. })));
    assert!(machine.nodes(now, Timestamp(0))[0].problem.is_some());

    // What an earlier process has said is no copy, though the clock has gone back since.
    let mut next = successor(1, vec![told(SUCCESSOR_MS)]);
    open(&mut next, 7, (2, Class::Control), now);
    next.on_frame(7, hello(vec![member(2), told(2 * SUCCESSOR_MS)]), now);
    assert_eq!(next.link_to(2, Class::Control), Some(7));
    let kept = kept(&successor(1, Vec::new()).on_tick(now)).expect("it keeps itself");
    assert_eq!((kept[0].card.node, kept[0].card.tenants.len()), (1, 0));
}

#[test]
fn certificates_that_a_node_has_had_are_kept_up_to_the_bound() {
    let mut machine = machine(1);
    let now = Duration::ZERO;
    open(&mut machine, 7, (2, Class::Control), now);
    let certificate = |node: u64, key: u8| [&node.to_be_bytes()[..], &[key]].concat();
    let mut former = Vec::new();
    for key in (1..).take(Member::FORMER_MAX + 2) {
        let renewed = Member {
            certificate: certificate(2, key),
            former: vec![certificate(3, 9).into(), vec![1].into()],
            ..member(2)
        };
        let kept = kept(&machine.on_frame(7, hello(vec![renewed]), now));
        former.clone_from(&kept.expect("it has changed")[1].former);
    }
    let expected: Vec<Vec<u8>> = (1..)
        .take(Member::FORMER_MAX)
        .map(|key| certificate(2, key))
        .collect();
    assert_eq!(former, expected, "and none of another node or fleet");
}

/// Each node passes news on to all others, so one that has some all the time would keep every link of the fleet busy.
#[test]
fn a_node_that_moves_all_the_time_is_not_passed_on_all_the_time() {
    let mut machine = machine(1);
    for node in [2, 3] {
        open(&mut machine, node, (node, Class::Control), Duration::ZERO);
        machine.on_frame(node, hello(vec![member(node)]), Duration::ZERO);
    }
    let mut passed_on = 0;
    for moment in 1..=100 {
        let moved = Member {
            address: format!("n2:{moment}"),
            ..member(2)
        };
        let actions = machine.on_frame(2, hello(vec![moved]), PASS_ON_EVERY * moment / 50);
        let is_told = |action: &&Action| matches!(action, Action::Send { link: 3, .. });
        passed_on += actions.iter().filter(is_told).count();
    }
    assert_eq!(passed_on, 2);
}

#[test]
fn a_node_that_says_what_cannot_be_has_no_link() {
    let check = |member: Member, is_closed: bool| {
        let mut machine = machine(1);
        open(&mut machine, 7, (2, Class::Control), Duration::ZERO);
        let name = member.name.clone();
        let actions = machine.on_frame(7, hello(vec![member]), Duration::ZERO);
        assert_eq!(!closes(&actions).is_empty(), is_closed, "{name}");
    };
    let named = |name: String| Member { name, ..member(2) };
    check(named("n".repeat(TEXT_BYTES_MAX)), false);
    check(named("n".repeat(TEXT_BYTES_MAX + 1)), true);
    check(named("\u{1b}[2J".to_owned()), true);
    let certificate = vec![1, 2, 3];
    check(
        Member {
            certificate,
            ..member(3)
        },
        true,
    );
    let certificate = member(4).certificate;
    check(
        Member {
            certificate,
            ..member(3)
        },
        true,
    );
    // It would lead this node to a wrong address for the third one.
    let signature = vec![8; 64];
    check(
        Member {
            signature,
            ..member(3)
        },
        true,
    );
    let mut machine = machine(1);
    open(&mut machine, 7, (2, Class::Control), Duration::ZERO);
    let forged = Frame::Hello(Hello {
        members: vec![member(2)],
        revocations: vec![revocation(3, 2)],
    });
    assert_eq!(closes(&machine.on_frame(7, forged, Duration::ZERO)), [7]);
}

/// A node of the fleet cannot fill the memory of another one, or take the place of those that are there.
#[test]
fn hostile_hellos_leave_room_for_honest_nodes() {
    let mut machine = machine(1);
    let now = Duration::ZERO;
    for number in 0..extent(500, 10_000) {
        open(&mut machine, number, (2, Class::Control), now);
        let invented = (0..MEMBERS_MAX as u64).map(|index| member(1_000 + number * 100 + index));
        let members = [member(2)].into_iter().chain(invented).collect();
        machine.on_frame(number, hello(members), now);
    }
    assert_eq!(machine.nodes(now, Timestamp(0)).len(), MEMBERS_MAX);
    assert_eq!(machine.count(Class::Control), 1);
    open(&mut machine, 20_000, (3, Class::Control), now);
    machine.on_frame(20_000, hello(vec![member(3)]), now);
    assert!(machine.link_to(3, Class::Control).is_some());
    assert_eq!(machine.nodes(now, Timestamp(0)).len(), MEMBERS_MAX);

    // Links that say nothing have a bound as well.
    let links = 30_000..=30_000 + LINKS_OF_PEER_MAX as u64;
    let opened = links.map(|link| closes(&open(&mut machine, link, (4, Class::Facts), now)));
    let refused: Vec<LinkId> = opened.flatten().collect();
    assert_eq!(refused, [30_000 + LINKS_OF_PEER_MAX as u64]);
}

/// Nodes with empty disks get a new number at each start, and peers pass on the nodes that they still remember.
#[test]
fn a_cluster_dials_its_live_nodes_and_forgets_those_that_have_departed() {
    let mut machine = machine(1);
    let mut now = Duration::ZERO;
    for node in 2..2 + 2 * MEMBERS_MAX as u64 {
        let address = member(node).address;
        machine.set_live(&[(1, member(1).address), (node, address.clone())], now);
        let mut dials = machine.on_tick(now);
        dials.retain(|action| matches!(action, Action::Dial { .. }));
        let class = Class::Control;
        let dialled = address.clone();
        assert_eq!(dials, [Action::Dial { address, class }]);
        dial(&mut machine, node, node, &dialled, now);
        machine.on_frame(node, hello(vec![member(node), member(node + 1000)]), now);
        assert_eq!(machine.others(), [node]);
        machine.on_closed(node, "it died", now);
        now += Duration::from_secs(1);
    }
}
