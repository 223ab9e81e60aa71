//! The fleet simulator: three to nine nodes with the production state machines for membership, replication and
//! knowledge, on a faulty network and faulty disks.
//!
//! A history starts with a period of faults. While the nodes work, connections break, lose messages or fail in one
//! direction, processes freeze or crash with unsynced writes, disks fill up, clocks jump, nodes join, one is revoked,
//! and one forges facts or requests data that it may not have. Then all faults heal, and the nodes have a minute to
//! converge on a state that includes everything they acknowledged. Agreement is not checked after each step, because
//! disconnected nodes may differ and any limit on the difference would be arbitrary.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anthill_fleet::LinkFrame;
use anthill_fleet::membership::{LinkId, OpenedLink};

use self::acknowledged::Promises;
use self::network::Connection;
use self::node::{Node, Process};
use self::scenario::Climate;
use crate::oracle::Breach;
use crate::rng::Dice;

mod acknowledged;
mod invariants;
mod network;
mod node;
mod scenario;
mod seeds;
mod workload;

/// Virtual time within which the nodes must agree once everything has healed.
const SETTLE_MS_MAX: u64 = 60_000;

/// When histories begin, in milliseconds since 1970, by a clock that is ten minutes behind.
const START_MS: u64 = 1_790_000_000_000;

/// How often time passes for the membership. A busy machine is as slow.
const TICK_MS: u64 = 400;

/// How often the knowledge looks after what time changes.
const LOOK_MS: u64 = 10_000;

/// Rounds of the exchange take three times as long as on a machine that has time for them.
const PACE: u64 = 3;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// What arrives is merged and kept, and the knowledge base is not told.
    BypassesBase,
    /// How far the streams of others have come is durable before their facts are.
    CountsEarly,
    /// Other nodes are told of facts that are not durable yet.
    TellsEarly,
    /// The same, but only of those that were written before the exchange with them began.
    ForgetsEarlier,
    /// A relay is believed whatever it says that others have signed.
    BelievesRelays,
    /// Tombstones are not kept.
    ForgetsTombs,
    /// Messages of other nodes wait without a bound.
    QueuesEverything,
    /// Senders alone see to it that a node gets nothing of tenants that it does not work for.
    TrustsSenders,
    /// A node is believed to work for all tenants that it names, whatever its certificate says.
    BelievesClaims,
}

/// What was under way at a node when its process died.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Site {
    /// Facts had gathered, and no batch had taken them along.
    Append,
    /// A batch was written and not synced: it is lost.
    Sync,
    /// A batch was durable, and its process had not heard of it: nothing was acknowledged.
    Ack,
    /// Messages waited for a batch to be durable.
    Hold,
    /// Messages were on their way to other nodes.
    Send,
}

impl Site {
    /// Every site.
    const ALL: [Self; 5] = [Self::Append, Self::Sync, Self::Ack, Self::Hold, Self::Send];
}

/// What came of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Report {
    /// Everything that happened.
    events: u64,
    /// Virtual time in all, and from the end of the storm until the nodes agreed.
    virtual_ms: u64,
    /// See [`Report::virtual_ms`].
    settled_ms: u64,
    /// Runs that were concluded.
    runs: u64,
    /// Batches that a full disk has refused.
    refused_batches: u64,
    /// Processes that died.
    crashes: u64,
    /// How many of them at each site.
    sites: [u64; Site::ALL.len()],
    /// Messages between nodes that were lost.
    lost_messages: u64,
    /// Facts that were not taken in.
    refused: u64,
    /// Hash over what happened when and where.
    trace: u64,
}

/// What happens at a node.
#[derive(Debug, Clone)]
enum Event {
    /// Its process starts.
    Start,
    /// Time passes for the membership.
    Tick,
    /// A link is up.
    Opened(LinkId, OpenedLink),
    /// Something has come over a link.
    Arrived {
        link: LinkId,
        from: u64,
        frame: LinkFrame,
    },
    /// A link is gone.
    Closed(LinkId),
    /// No link has come of dialling an address.
    Failed(String),
    /// A round of the exchange is due.
    Round,
    /// The knowledge looks after what time changes.
    Look,
    /// A run has ended, or its end is told again because it was not acknowledged.
    Concluded(usize),
    /// The disk has written a batch, or has no room for it.
    Written,
    /// There is room again for a node whose disk was full.
    Reopened,
}

impl Event {
    /// Whether the knowledge has to have time for it. Messages that arrive can wait in its mailbox.
    const fn is_for_knowledge(&self) -> bool {
        matches!(
            self,
            Self::Round | Self::Look | Self::Concluded(_) | Self::Written
        )
    }

    /// Whether it is a message of the exchange that this node has sent.
    const fn is_sent_by(&self, node: u64) -> bool {
        matches!(self, Self::Arrived { from, frame: LinkFrame::Facts(_), .. } if *from == node)
    }
}

/// Something that is to happen at a node, unless its process dies before.
#[derive(Debug)]
struct Due {
    place: usize,
    life: u32,
    event: Event,
}

/// A fleet and everything around it.
struct Fleet {
    bug: Option<Bug>,
    climate: Climate,
    dice: Dice,
    /// Milliseconds since the history began.
    now: u64,
    /// Added to all clocks.
    epoch_ms: u64,
    is_stormy: bool,
    /// Orders what happens at one time.
    last: u64,
    events: BTreeMap<(u64, u64), Due>,
    nodes: Vec<Node>,
    connections: BTreeMap<LinkId, Connection>,
    /// From where to where nothing gets through.
    cuts: BTreeSet<(usize, usize)>,
    promises: Promises,
    /// The node that belongs to the fleet no longer.
    revoked: Option<usize>,
    report: Report,
}

impl Fleet {
    /// The fleet of a seed, with a planted bug or none.
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut dice = Dice::new(seed);
        let climate = Climate::draw(&mut dice);
        let nodes = (0..climate.nodes).map(|place| {
            let tenants = Climate::tenants(place, &mut dice);
            let claimed = climate.claimed(place, &tenants);
            Node::new(place, tenants, claimed)
        });
        Self {
            bug,
            nodes: nodes.collect(),
            climate,
            dice,
            now: 0,
            epoch_ms: 0,
            is_stormy: true,
            last: 0,
            events: BTreeMap::new(),
            connections: BTreeMap::new(),
            cuts: BTreeSet::new(),
            promises: Promises::default(),
            revoked: None,
            report: Report::default(),
        }
    }

    /// Plays the history to its end.
    fn run(mut self) -> Result<Report, Breach> {
        for place in 0..self.nodes.len() {
            let is_joining = place + self.climate.joiners >= self.nodes.len();
            let (least, most) = if is_joining {
                (1_000, self.climate.storm_ms)
            } else {
                (0, 300)
            };
            let at = self.dice.between(least, most);
            self.schedule(at, place, Event::Start);
        }
        while self.now < self.climate.storm_ms {
            let pause = self.dice.between(20, 250);
            self.run_until(self.now + pause)?;
            self.stir();
        }
        let awake = self.nodes.iter().map(|node| node.paused_until).max();
        self.run_until(awake.unwrap_or(0).max(self.now))?;
        self.heal();
        self.settle()?;
        self.report.virtual_ms = self.now;
        self.report.runs = self.promises.runs.len() as u64;
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        self.report.refused = processes.map(Process::refused_facts).sum();
        Ok(self.report)
    }

    /// The storm is over: what was cut is whole, disks have room, and all clocks are right. What a clock far ahead has
    /// written has its time now.
    fn heal(&mut self) {
        self.is_stormy = false;
        self.cuts.clear();
        for node in &mut self.nodes {
            node.clock_ms = Climate::CLOCK_MS;
            node.full_until = 0;
        }
        if self.climate.is_skewed {
            self.epoch_ms += 2 * Climate::CLOCK_MS;
        }
    }

    /// Lets time pass until the nodes agree.
    fn settle(&mut self) -> Result<(), Breach> {
        let healed = self.now;
        let mut pause = 2_000;
        loop {
            self.run_until(self.now + pause)?;
            self.ensure_lawful()?;
            let time = self.now - healed;
            match self.ensure_settled() {
                Ok(()) => {
                    self.report.settled_ms = time;
                    return Ok(());
                }
                Err(breach) if time >= SETTLE_MS_MAX => return Err(breach),
                Err(_) => pause += pause / 2,
            }
        }
    }

    /// Lets everything happen up to a time.
    fn run_until(&mut self, until: u64) -> Result<(), Breach> {
        while let Some(entry) = self.events.first_entry() {
            if entry.key().0 > until {
                break;
            }
            let ((at, order), due) = entry.remove_entry();
            self.now = at;
            let node = &self.nodes[due.place];
            if node.life != due.life {
                continue;
            }
            let free_at = node.free_at(&due.event);
            if free_at > at {
                self.events.insert((free_at, order), due);
                continue;
            }
            self.report.events += 1;
            let step = (at << 8) ^ due.place as u64;
            self.report.trace = (self.report.trace ^ step).wrapping_mul(0x0100_0000_01b3);
            self.take(due.place, due.event)?;
        }
        self.now = until;
        Ok(())
    }

    fn schedule(&mut self, at: u64, place: usize, event: Event) {
        let life = self.nodes[place].life;
        self.schedule_for((place, life), at, event);
    }

    /// The same for one process of a node, which may be dead by now.
    fn schedule_for(&mut self, (place, life): (usize, u32), at: u64, event: Event) {
        self.last += 1;
        self.events.insert((at, self.last), Due { place, life, event });
    }

    /// What the machines of a node take for the time since their start.
    const fn mono(&self) -> Duration {
        Duration::from_millis(self.now)
    }

    /// What the clock of a node shows.
    fn wall(&self, place: usize) -> u64 {
        START_MS + self.epoch_ms + self.now + self.nodes[place].clock_ms
    }

    fn take(&mut self, place: usize, event: Event) -> Result<(), Breach> {
        let mono = self.mono();
        let wall = self.wall(place);
        let Some(process) = self.nodes[place].process.as_mut() else {
            // All other events are for a process.
            self.start(place);
            return Ok(());
        };
        match event {
            Event::Start => {}
            Event::Tick => {
                let actions = process.membership.on_tick(mono);
                self.schedule(self.now + TICK_MS, place, Event::Tick);
                self.perform(place, actions);
            }
            Event::Opened(link, opened) => {
                let actions = process.membership.on_opened(link, opened, mono);
                self.perform(place, actions);
            }
            Event::Arrived { link, from, frame } => self.receive(place, link, from, frame)?,
            Event::Closed(link) => {
                let actions = process.membership.on_closed(link, "it has broken", mono);
                self.perform(place, actions);
            }
            Event::Failed(address) => {
                let actions = process.membership.on_dial_failed(&address, "no answer");
                self.perform(place, actions);
            }
            Event::Round => {
                let (messages, pause) = process.begin_round(wall);
                self.schedule(self.now + PACE * pause, place, Event::Round);
                self.send(place, messages);
            }
            Event::Look => {
                process.look(wall);
                self.schedule(self.now + LOOK_MS, place, Event::Look);
            }
            Event::Concluded(run) => self.conclude(place, run),
            Event::Written => self.written(place),
            // A daemon begins its node anew then, as a new process would.
            Event::Reopened => self.crash(place),
        }
        self.write(place);
        Ok(())
    }

    /// Starts the process of a node over what its disk holds. Its leads tell again how runs have ended that were not
    /// acknowledged.
    fn start(&mut self, place: usize) {
        let times = (self.mono(), self.wall(place));
        let chance = self.dice.any();
        let node = &mut self.nodes[place];
        node.process = Some(Process::start(node, self.bug, &self.climate, times, chance));
        // A node may write something before it has found its fleet.
        for (event, most) in [
            (Event::Tick, TICK_MS),
            (Event::Round, 2_000),
            (Event::Look, LOOK_MS),
        ] {
            let at = self.now + self.dice.between(0, most);
            self.schedule(at, place, event);
        }
        for run in self.promises.open_runs(place, &self.nodes[place].disk) {
            let at = self.now + self.dice.between(0, 3_000);
            self.schedule(at, place, Event::Concluded(run));
        }
    }

    /// Has the disk of a node write what has gathered, unless it is at work already.
    fn write(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        if node
            .process
            .as_mut()
            .is_some_and(|process| process.write(&mut node.disk))
        {
            let at = self.now + self.dice.between(1, self.climate.write_ms_max);
            self.schedule(at, place, Event::Written);
        }
    }

    /// A batch is durable: what it holds is promised, and what has waited for it leaves. A full disk has not taken it: then the
    /// node says and takes in nothing more until there is room.
    fn written(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        if node.full_until > self.now {
            if let Some(process) = &mut node.process {
                process.fail();
            }
            let at = node.full_until + self.dice.between(0, 1_000);
            self.report.refused_batches += 1;
            self.schedule(at, place, Event::Reopened);
            return;
        }
        let Some((batch, messages)) = node.process.as_mut().and_then(Process::written) else {
            return;
        };
        for promise in &batch.promises {
            self.promises.give(place, *promise);
        }
        node.disk.keep(batch, self.bug);
        self.send(place, messages);
    }

    /// Ends the process of a node without a word. A batch may be durable before its process hears of that.
    fn crash(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        let Some(process) = node.process.take() else {
            return;
        };
        node.life += 1;
        node.paused_until = 0;
        self.report.crashes += 1;
        let is_sending = self.events.values().any(|due| due.event.is_sent_by(node.number));
        let mut count = |site: Site, is_hit: bool| self.report.sites[site as usize] += u64::from(is_hit);
        count(Site::Append, process.is_gathering());
        count(Site::Hold, process.is_holding());
        count(Site::Send, is_sending);
        if let Some(batch) = process.unsynced() {
            let is_durable = self.dice.one_in(2);
            count(Site::Ack, is_durable);
            count(Site::Sync, !is_durable);
            if is_durable {
                node.disk.keep(batch, self.bug);
            }
        }
        self.break_all(place);
        let at = self.now + self.dice.between(100, 3_000);
        self.schedule(at, place, Event::Start);
    }
}
