//! A simulated fleet node: its disk, and a process that runs the production state machines.
//!
//! A minimal shell replaces the knowledge actor and the links. It writes one batch at a time, together with the
//! versions of its facts, while messages wait in the actor's queue.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::signal::FactOrigin;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{PeerCard, Signatures};
use anthill_fleet::membership::{CertificateStore, Membership, MembershipArguments};
use anthill_fleet::{CertificateInfo, FleetMember, Revocation};
use anthill_gossip::{
    DeferredGossip, DurabilityBarrier, Gossip, GossipConfig, GossipMessage as Message, GossipOutput,
    GossipPeer,
};
use anthill_kit::node_key::NodeKey;
use anthill_signals::base::{KnowledgeBase, KnowledgeInit};
use anthill_signals::facts::exchange::FactExchange;
use anthill_signals::facts::fact::Fact;
use anthill_signals::facts::replica::{EntryKey, Proof, VersionVector};

use super::acknowledged::Promise;
use super::scenario::{Climate, TENANTS};
use super::{Bug, Event};

/// Most messages that wait for a busy knowledge. Fewer than in the product, whose bound takes longer to reach.
pub(super) const ARRIVALS_MAX: usize = 8;

/// The tenant of this name.
pub(super) fn tenant(name: &str) -> TenantId {
    name.parse().expect("it is a name")
}

/// Its number.
pub(super) fn number_of(name: &str) -> u128 {
    FactOrigin::tenant_number(&tenant(name))
}

fn numbers_of(names: &[&str]) -> BTreeSet<u128> {
    names.iter().map(|name| number_of(name)).collect()
}

/// Facts, and what is promised with them, that become durable at once.
#[derive(Debug, Default)]
pub(super) struct Batch {
    facts: Vec<(Fact, Option<Proof>)>,
    versions: VersionVector,
    pub(super) promises: Vec<Promise>,
}

/// What outlives every process of a node.
#[derive(Debug, Default)]
pub(super) struct Disk {
    facts: BTreeMap<EntryKey, (Fact, Option<Proof>)>,
    versions: VersionVector,
    /// Runs whose end is on record.
    pub(super) concluded: BTreeSet<usize>,
    pub(super) members: Vec<FleetMember>,
    pub(super) revocations: Vec<Revocation>,
}

impl Disk {
    /// A batch is durable.
    pub(super) fn keep(&mut self, batch: Batch, bug: Option<Bug>) {
        for (fact, proof) in batch.facts {
            if bug != Some(Bug::ForgetsTombs) || !matches!(fact, Fact::Tomb { .. }) {
                self.facts.insert(fact.entry(), (fact, proof));
            }
        }
        self.versions = batch.versions;
        self.concluded
            .extend(batch.promises.iter().filter_map(|promise| match promise {
                Promise::Run(run) => Some(*run),
                _ => None,
            }));
    }
}

/// A node.
pub(super) struct Node {
    /// As its peers know it.
    pub(super) number: u64,
    /// The tenants that it works for, as its certificate has it.
    pub(super) tenants: Vec<&'static str>,
    /// Those for which it says that it works.
    claimed: Vec<&'static str>,
    pub(super) disk: Disk,
    pub(super) process: Option<Process>,
    /// How many processes it has had.
    pub(super) life: u32,
    /// Until when its process stands still.
    pub(super) paused_until: u64,
    /// Until when its disk takes nothing.
    pub(super) full_until: u64,
    /// What its clock shows, see [`Climate::CLOCK_MS`].
    pub(super) clock_ms: u64,
}

impl Node {
    /// One that has not started yet. Its address is its place.
    pub(super) fn new(place: usize, tenants: Vec<&'static str>, claimed: Vec<&'static str>) -> Self {
        Self {
            number: place as u64 + 1,
            tenants,
            claimed,
            disk: Disk::default(),
            process: None,
            life: 0,
            paused_until: 0,
            full_until: 0,
            clock_ms: Climate::CLOCK_MS,
        }
    }

    /// When it has time for something.
    pub(super) fn free_at(&self, event: &Event) -> u64 {
        let process = self.process.as_ref().filter(|_| event.is_for_knowledge());
        let busy_until = process.map_or(0, |process| process.busy_until);
        self.paused_until.max(busy_until)
    }
}

/// The process of a node.
pub(super) struct Process {
    number: u64,
    bug: Option<Bug>,
    pub(super) membership: Membership,
    pub(super) base: KnowledgeBase,
    gossip: Gossip,
    /// Whether the exchange with other nodes has begun.
    has_fleet: bool,
    /// Whether the disk has not taken something. Memory is ahead of it then, and nothing more is told or taken in.
    pub(super) has_failed: bool,
    outgoing: DurabilityBarrier,
    /// Runs whose end is on record, or on the way there.
    concluded: BTreeSet<usize>,
    /// What the next batch takes along.
    gathering: Batch,
    writing: Option<(Batch, DeferredGossip)>,
    /// Messages that the knowledge has not looked at yet.
    arrivals: VecDeque<(u64, Vec<u8>)>,
    /// Until when the knowledge has no time.
    pub(super) busy_until: u64,
}

impl Process {
    /// Starts over what the disk of its node holds. `mono` and `wall` are the times; `chance` is another one each time.
    pub(super) fn start(
        node: &Node,
        bug: Option<Bug>,
        climate: &Climate,
        (mono, wall): (Duration, u64),
        rng_seed: u64,
    ) -> Self {
        let (number, disk) = (node.number, &node.disk);
        let card = PeerCard {
            node: number,
            tenants: numbers_of(&node.claimed),
            groups: BTreeSet::new(),
        };
        let mut config = GossipConfig::new(card.clone().into(), rng_seed);
        (config.repair_rounds, config.first_repair_rounds) = (climate.tree_rounds, u64::MAX);
        if bug == Some(Bug::TrustsSenders) {
            config.me.tenants = numbers_of(&TENANTS);
        }
        let keys = Keys {
            own: NodeKey(number),
            is_gullible: bug == Some(Bug::BelievesRelays),
        };
        let mut base = KnowledgeBase::open(KnowledgeInit {
            facts: disk.facts.values().map(|(fact, _)| fact.clone()).collect(),
            node: number,
            inc: 1,
            versions: disk.versions.clone(),
            now: wall,
            ..KnowledgeInit::default()
        });
        base.start(wall);
        for (fact, proof) in disk.facts.values() {
            if let Some(proof) = proof {
                base.store_proof(fact, proof.clone());
            }
        }
        // A node that claims too much believes itself.
        let authority = Authority {
            is_gullible: bug == Some(Bug::BelievesClaims) || node.claimed != node.tenants,
            named: Mutex::default(),
        };
        let certificate = certificate(number, &numbers_of(&node.tenants));
        authority
            .learn_certificate(&certificate)
            .expect("it has signed all of them");
        let membership = MembershipArguments {
            me: FleetMember {
                card,
                name: format!("node-{number}"),
                address: (number - 1).to_string(),
                version: "1".to_owned(),
                certificate,
                started: wall,
                signature: Vec::new(),
                former: Vec::new(),
            },
            certificate_expiry: Timestamp(u64::MAX),
            seeds: vec!["0".to_owned()],
            members: disk.members.clone(),
            revocations: disk.revocations.clone(),
            rng_seed,
            certificates: Arc::new(authority),
        };
        Self {
            number,
            bug,
            membership: Membership::new(membership, mono),
            base,
            gossip: Gossip::new(config).with_signatures(Arc::new(keys)),
            has_fleet: false,
            has_failed: false,
            outgoing: DurabilityBarrier::default(),
            concluded: disk.concluded.clone(),
            gathering: Batch::default(),
            writing: None,
            arrivals: VecDeque::new(),
            busy_until: 0,
        }
    }

    /// Facts can be exchanged with a node. A liar sends it everything.
    pub(super) fn connect(&mut self, card: PeerCard, is_liar: bool) {
        let mut peer = GossipPeer::from(card);
        if is_liar {
            peer.tenants = numbers_of(&TENANTS);
        }
        self.gossip.add_peer(peer);
    }

    /// They cannot any more.
    pub(super) fn disconnect(&mut self, node: u64) {
        self.gossip.remove_peer(node);
    }

    /// Facts of other nodes that were not taken in.
    pub(super) const fn refused_facts(&self) -> u64 {
        self.gossip.stats().rejected_facts
    }

    /// Notes that a run has ended; false where that was known.
    pub(super) fn note_end(&mut self, run: usize) -> bool {
        self.concluded.insert(run)
    }

    /// Keeps facts, and promises something once they are durable.
    pub(super) fn keep(&mut self, facts: Vec<Fact>, promise: Promise) {
        self.enter(facts);
        self.gathering.promises.push(promise);
    }

    fn enter(&mut self, facts: Vec<Fact>) {
        if self.has_fleet || self.bug != Some(Bug::ForgetsEarlier) {
            self.outgoing.record_facts(&facts, self.number);
        }
        for fact in facts {
            let proof = self.base.replica().proof(&fact).cloned();
            self.gathering.facts.push((fact, proof));
        }
    }

    /// Keeps what a call of the exchange has brought; answers the messages that may leave now.
    fn pass(&mut self, output: GossipOutput) -> Vec<Message> {
        self.enter(output.new_facts);
        if self.bug == Some(Bug::TellsEarly) {
            return output.messages;
        }
        self.outgoing.release_or_buffer(output.messages)
    }

    /// A message has arrived; answers how many wait now.
    pub(super) fn queue(&mut self, from: u64, message: Vec<u8>) -> usize {
        if self.arrivals.len() < ARRIVALS_MAX || self.bug == Some(Bug::QueuesEverything) {
            self.arrivals.push_back((from, message));
        }
        self.arrivals.len()
    }

    /// Looks at the messages that wait; answers those that may leave now.
    pub(super) fn read(&mut self, wall: u64) -> Vec<Message> {
        let mut leaving = Vec::new();
        if !self.has_fleet || self.has_failed {
            self.arrivals.clear();
        }
        while let Some((from, message)) = self.arrivals.pop_front() {
            let output = if self.bug == Some(Bug::BypassesBase) {
                let mut replica = self.base.replica().clone();
                self.gossip.on_message(&mut replica, from, &message, wall)
            } else {
                self.gossip.on_message(&mut self.base, from, &message, wall)
            };
            leaving.extend(self.pass(output));
        }
        leaving
    }

    /// Begins a round of the exchange; answers the messages that may leave now, and the time until the next round.
    pub(super) fn begin_round(&mut self, wall: u64) -> (Vec<Message>, u64) {
        self.has_fleet = true;
        if self.has_failed {
            return (Vec::new(), self.gossip.next_round_delay_ms());
        }
        let mut leaving = self.read(wall);
        let output = self.gossip.on_tick(self.base.replica());
        leaving.extend(self.pass(output));
        (leaving, self.gossip.next_round_delay_ms())
    }

    /// Looks after what time changes.
    pub(super) fn look(&mut self, wall: u64) {
        let ticked = self.base.tick(wall);
        self.enter(ticked.facts);
    }

    /// Whether something has gathered that no batch has taken along.
    pub(super) const fn is_gathering(&self) -> bool {
        !(self.gathering.facts.is_empty() && self.gathering.promises.is_empty())
    }

    /// Whether messages wait for the batch that is being written.
    pub(super) fn is_holding(&self) -> bool {
        let writing = self.writing.as_ref();
        writing.is_some_and(|(_, waiting)| !waiting.messages.is_empty())
    }

    /// Hands over what has gathered, unless there is nothing or a batch is being written; whether it did.
    pub(super) fn write(&mut self, disk: &mut Disk) -> bool {
        if !self.is_gathering() || self.writing.is_some() || self.has_failed {
            return false;
        }
        let mut batch = mem::take(&mut self.gathering);
        batch.versions = self.base.versions();
        if self.bug == Some(Bug::CountsEarly) {
            disk.versions.clone_from(&batch.versions);
        }
        self.writing = Some((batch, self.outgoing.start_batch()));
        true
    }

    /// What was being written is durable; answers it, and the messages that may leave now.
    pub(super) fn written(&mut self) -> Option<(Batch, Vec<Message>)> {
        let (batch, waiting) = self.writing.take()?;
        let DeferredGossip {
            local_facts,
            mut messages,
        } = self.outgoing.finish_batch(waiting);
        if !local_facts.is_empty() && self.has_fleet {
            messages.extend(
                self.gossip
                    .on_local_facts(self.base.replica(), &local_facts)
                    .messages,
            );
        }
        Some((batch, messages))
    }

    /// What was being written is lost, because there is no room for it.
    pub(super) fn fail(&mut self) {
        self.writing = None;
        self.has_failed = true;
    }

    /// What was being written when the process has died.
    pub(super) fn unsynced(self) -> Option<Batch> {
        self.writing.map(|(batch, _)| batch)
    }

    /// Changes evidence of another node, and tells all others that this is what it has said.
    pub(super) fn forge(&mut self, wall: u64) -> Vec<Message> {
        let forged = self.base.facts().into_iter().find_map(|fact| match fact {
            Fact::Cell {
                origin,
                key,
                mut cell,
            } if origin.node != self.number => {
                cell.total += 100;
                cell.stamp.seq += 1_000;
                Some(Fact::Cell { origin, key, cell })
            }
            _ => None,
        });
        let Some(forged) = forged else {
            return Vec::new();
        };
        self.base.import(vec![forged.clone()], wall);
        self.base.store_proof(&forged, vec![0; 64].into_boxed_slice());
        self.gossip
            .on_local_facts(self.base.replica(), &[forged])
            .messages
    }
}

/// The authority of the fleet. It has signed every certificate and every revocation.
struct Authority {
    /// Whether every node may work for all tenants.
    is_gullible: bool,
    /// The tenants that the certificates name that were learned.
    named: Mutex<BTreeMap<u64, BTreeSet<u128>>>,
}

/// The certificate of a node: its number, and those of the tenants for which it may work.
fn certificate(node: u64, tenants: &BTreeSet<u128>) -> Vec<u8> {
    let tenants = tenants.iter().flat_map(|tenant| tenant.to_be_bytes());
    node.to_be_bytes().into_iter().chain(tenants).collect()
}

impl Signatures for Authority {
    fn sign(&self, _: &[u8]) -> [u8; 64] {
        [1; 64]
    }

    fn is_signed(&self, _: (u64, Timestamp), _: &[u8], signature: &[u8; 64]) -> bool {
        *signature == [1; 64]
    }

    fn tenants_of(&self, (node, _): (u64, Timestamp)) -> Option<BTreeSet<u128>> {
        let named = self.named.lock().expect("no history panics with it");
        (!self.is_gullible).then(|| named.get(&node).cloned().unwrap_or_default())
    }
}

impl CertificateStore for Authority {
    fn learn_certificate(&self, certificate: &[u8]) -> Result<CertificateInfo, String> {
        let (number, tenants) = certificate
            .split_first_chunk::<8>()
            .ok_or("a foreign certificate")?;
        let node = u64::from_be_bytes(*number);
        let (tenants, _) = tenants.as_chunks::<16>();
        let tenants = tenants.iter().copied().map(u128::from_be_bytes);
        let mut named = self.named.lock().expect("no history panics with it");
        named.insert(node, tenants.collect());
        Ok(CertificateInfo {
            node,
            name: String::new(),
            key: [0; 32],
            begins: Timestamp(0),
            ends: Timestamp(u64::MAX),
            tenants: None,
            groups: BTreeSet::new(),
        })
    }

    fn revoke(&self, _: &Revocation) -> Result<(), String> {
        Ok(())
    }
}

/// The key of a node, and what it knows of those of others.
struct Keys {
    own: NodeKey,
    /// Whether it takes every signature for a true one.
    is_gullible: bool,
}

impl Signatures for Keys {
    fn sign(&self, bytes: &[u8]) -> [u8; 64] {
        self.own.sign(bytes)
    }

    fn is_signed(&self, by: (u64, Timestamp), bytes: &[u8], signed: &[u8; 64]) -> bool {
        self.is_gullible || self.own.is_signed(by, bytes, signed)
    }
}
