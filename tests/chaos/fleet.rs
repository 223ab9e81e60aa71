//! Five daemons that share knowledge and run jobs, while one is killed, stopped or out of disk, or the network is
//! partitioned or loses messages.
//!
//! Each fault ends before the next starts. Afterwards, every acknowledged fact must soon be on every node, the nodes'
//! knowledge must be byte-identical, and all jobs must end as they would without faults. Each fault must fire its
//! [alerts](alerting), and no others.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use alerting::Watched;
use anthill_api::{Address, DaemonClient};
use anthill_contracts::id::SignalId;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::cli::Workplace;
use anthill_kit::counterparts::missing;
use anthill_kit::extent::endurance;
use anthill_kit::running::Running;
use anthill_kit::wait::{WAIT_MAX, wait_for, wait_up_to};
use anthill_signals::facts::codec::decode_snapshot;
use anthill_signals::facts::fact::Fact;
use futures::future::join_all;
use network::Network;
use serde_json::Value;
use tokio::runtime::Builder;

use crate::fixture::words;
use crate::history::History;
use crate::seed::dice;

mod alerting;
mod network;

/// Faults: usually, in full, and where there is time for all of them.
const FAULTS: [usize; 3] = [2, 8, 100];

const NODES: usize = 5;

/// How long a fault lasts at least. Links are dead after three seconds.
const LASTS: Duration = Duration::from_secs(5);

/// How long a node is stopped.
const STOPPED: [Duration; 3] = [LASTS, LASTS, Duration::from_secs(40)];

/// How soon after a fault is over all nodes know the same. Where other tests share the machine, much of that is waiting for it.
const HEALED_WITHIN: [Duration; 3] = [WAIT_MAX, WAIT_MAX, Duration::from_secs(5)];

/// The port of links. Each node has an address of its own, so that it finds the port free when it is started again.
const PORT: u16 = 7702;

/// The port at which each tells of its health.
const HEALTH_PORT: u16 = 7701;

/// What one job reads.
const DOCUMENTS: usize = 6;

/// A model that takes its time, so that each fault finds jobs under way.
const SCRIPT: &str = "[[rules]]\nlatency = \"1500ms\"\nextract = true\n";

const JOB: &str = "name = \"sea\"\ngoal = \"What moves the sea?\"\n[[inputs]]\npath = \"docs\"\n";

/// What happens to one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// `kill -9`, and a new start.
    Killed,
    /// It stands still, and does not know.
    Stopped,
    /// It reaches no other node, and none reaches it.
    Isolated,
    /// Its messages reach the other nodes, and theirs do not reach it.
    CutInbound,
    /// It is reached, and reaches no other node.
    CutOutbound,
    /// It can write nothing.
    FullDisk,
    /// Messages are lost between all nodes.
    Loss,
}

impl Fault {
    const ALL: [Self; 7] = [
        Self::Killed,
        Self::Isolated,
        Self::Stopped,
        Self::CutInbound,
        Self::FullDisk,
        Self::Loss,
        Self::CutOutbound,
    ];

    /// Whether the node itself does not work meanwhile.
    const fn is_out_of_order(self) -> bool {
        matches!(self, Self::Killed | Self::Stopped | Self::FullDisk)
    }

    /// Whether the other nodes lose it.
    const fn is_noticed(self) -> bool {
        !matches!(self, Self::FullDisk | Self::Loss)
    }
}

struct Node {
    place: Workplace,
    /// None while it is killed.
    running: Option<Running>,
}

struct Fleet {
    nodes: Vec<Node>,
    network: Network,
    /// What nodes have said is kept.
    acknowledged: BTreeSet<SignalId>,
    said: usize,
    /// Jobs that each daemon was given.
    jobs: usize,
    /// None where Prometheus is not installed.
    watched: Option<Watched>,
}

impl Node {
    /// A node whose links are taken here, and reached there.
    fn new(listen: SocketAddr, reached: SocketAddr) -> Self {
        let place = Workplace::new(env!("CARGO_BIN_EXE_anthill"));
        place.write(
            "anthill.toml",
            format!(
                "[telemetry]\nmetrics_addr = \"{}:{HEALTH_PORT}\"\n[serve]\nlisten = \"127.0.0.1:0\"\n\
                 [models.scripts]\n\"script.toml\" = \"script.toml\"\n\
                 [fleet]\nlisten = \"{listen}\"\naddress = \"{reached}\"\n",
                listen.ip()
            ),
        );
        place.write("script.toml", SCRIPT);
        place.write("job.toml", JOB);
        for number in 0..DOCUMENTS {
            // Each job asks for another year, and the model answers with sentences that have the words of the question.
            let years = (number + 1..=FAULTS[2]).step_by(DOCUMENTS);
            let years: Vec<String> = years.map(|year| year.to_string()).collect();
            let text = format!(
                "# Tides\n\nThe moon moves the sea in year {}.\n",
                years.join(", ")
            );
            place.write(format!("docs/tides-{number}.md"), text);
        }
        let running = None;
        Self { place, running }
    }

    fn running(&self) -> &Running {
        self.running.as_ref().expect("it was started")
    }

    /// Runs a command beside the daemon.
    #[track_caller]
    fn json(&self, line: &str) -> Value {
        self.place.run(words(line)).json()
    }

    /// Whether the daemon reaches the node of this name, or is that node.
    fn is_up(&self, name: &str) -> bool {
        let listed = self.json("node list --json");
        let mut nodes = listed["nodes"].as_array().expect("a list").iter();
        nodes.any(|node| node["name"] == name && (node["state"] == "up" || node["state"] == "here"))
    }

    /// What may leave the node, as bytes: the same for the same facts. To start a command for it would take longer than facts
    /// are on their way.
    async fn export(&self) -> Vec<u8> {
        let socket = Address::Socket(self.place.path(".anthill/anthill.sock"));
        let client = DaemonClient::new(&socket, None).expect("a socket takes no key");
        let export = client.services(None).knowledge.export(Vec::new()).await;
        export.expect("the daemon answers")
    }

    /// Lets the daemon write no file, or all of them again.
    fn limit_files(&self, limit: &str) {
        let process = self.running().id().to_string();
        let limited = Command::new("prlimit").args(["--pid", &process, limit]).status();
        assert!(limited.is_ok_and(|status| status.success()), "`prlimit {limit}`");
    }
}

impl Fleet {
    /// Five daemons that know each other.
    fn start(dice: &mut fastrand::Rng) -> Self {
        let one = dice.u8(1..);
        let other = dice.u8(..);
        let listen = |number: u8| SocketAddr::from((Ipv4Addr::new(127, one, other, number), PORT));
        let listens: Vec<SocketAddr> = (1..).take(NODES).map(listen).collect();
        let network = Network::start(listens.clone());
        let health = listens
            .iter()
            .map(|listen| format!("{}:{HEALTH_PORT}", listen.ip()));
        let health: Vec<String> = health.collect();
        let nodes = listens.iter().zip(&network.addresses);
        let mut fleet = Self {
            nodes: nodes
                .map(|(listen, reached)| Node::new(*listen, *reached))
                .collect(),
            network,
            acknowledged: BTreeSet::new(),
            said: 0,
            jobs: 0,
            // It takes a few seconds until the first look.
            watched: Watched::start(&health),
        };
        let configured = "--config anthill.toml";
        let first = &fleet.nodes[0].place;
        first
            .run(words(&format!("node ca init --name n0 {configured}")))
            .ok();
        fleet.launch(0);
        for place in 1..NODES {
            let printed = fleet.nodes[0].place.run(words("node join-token")).ok();
            let keeper = fleet.network.addresses[0];
            let token = printed.trim();
            let join = format!("node join {keeper} {token} --name n{place} {configured}");
            fleet.nodes[place].place.run(words(&join)).ok();
            fleet.launch(place);
        }
        fleet.wait_for_links();
        fleet
    }

    /// Starts the daemon of a node, and waits until it is ready.
    fn launch(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        let serve = words("serve --json --config anthill.toml");
        let running = node.running.insert(node.place.launch(serve));
        self.network.runs(place, running.id());
        wait_for("a daemon", || {
            assert!(!running.has_ended(), "it has ended: {}", running.stderr());
            running.stdout().contains("\"ready\"").then_some(())
        });
    }

    /// Waits until each daemon reaches all others.
    fn wait_for_links(&self) {
        let names: Vec<String> = (0..NODES).map(|place| format!("n{place}")).collect();
        for node in &self.nodes {
            wait_for("links to all nodes", || {
                names.iter().all(|name| node.is_up(name)).then_some(())
            });
        }
    }

    /// Has a node learn something that it did not know; whether it has said that this is kept.
    fn teach(&mut self, place: usize) -> bool {
        self.said += 1;
        let advice = format!("Look for year {} in the list of tides.", self.said);
        let contribute = ["knowledge", "contribute", "read", "--json", "--do", &advice];
        let told = self.nodes[place].place.run(contribute);
        if told.exit() != Some(0) {
            return false;
        }
        let signal: Result<SignalId, _> = told.json()["signal"].as_str().expect("an id").parse();
        self.acknowledged.insert(signal.expect("an id"))
    }

    /// Gives every daemon one more job, which goes on without the command that has handed it in.
    fn begin_jobs(&mut self) {
        self.jobs += 1;
        let goal = format!("What moves the sea in year {}?", self.jobs);
        let run = [
            "run",
            "job.toml",
            "--quiet",
            "--model",
            "scripted/script.toml",
            "--goal",
        ];
        let hand_in = |node: &Node| node.place.launch(run.into_iter().chain([goal.as_str()]));
        let _commands: Vec<Running> = self.nodes.iter().map(hand_in).collect();
        for node in &self.nodes {
            wait_for("a job under way", || {
                (jobs_of(node).len() == self.jobs).then_some(())
            });
        }
    }

    /// Begins a fault of the node at this place.
    fn begin(&mut self, fault: Fault, place: usize) {
        let others = || (0..NODES).filter(move |other| *other != place);
        let to = others().map(|other| (other, place));
        let from = others().map(|other| (place, other));
        match fault {
            Fault::Killed => {
                let running = self.nodes[place].running.take();
                running.expect("it was started").kill();
            }
            Fault::Stopped => self.nodes[place].running().stop_short(),
            Fault::Isolated => self.network.silence(to.chain(from)),
            Fault::CutInbound => self.network.silence(to),
            Fault::CutOutbound => self.network.silence(from),
            Fault::FullDisk => self.nodes[place].limit_files("--fsize=0:"),
            Fault::Loss => self.network.lose_messages(),
        }
    }

    /// Ends a fault, and waits until the node takes something in. Answers a clock that began with the end of the fault.
    fn end(&mut self, fault: Fault, place: usize) -> SystemClock {
        match fault {
            Fault::Killed => self.launch(place),
            Fault::Stopped => self.nodes[place].running().go_on(),
            Fault::FullDisk => {
                let node = &self.nodes[place];
                let openings = || {
                    node.running()
                        .stderr()
                        .matches("reopened the data directory")
                        .count()
                };
                let before = openings();
                node.limit_files("--fsize=unlimited:");
                // Until then a command would take the data directory for one without a daemon.
                wait_for("a daemon that can write", || (openings() > before).then_some(()));
            }
            Fault::Isolated | Fault::CutInbound | Fault::CutOutbound | Fault::Loss => self.network.heal(),
        }
        let clock = SystemClock::new();
        wait_for("a node that is in order", || self.teach(place).then_some(()));
        clock
    }

    /// One fault from its beginning to its end; answers how soon all nodes knew the same.
    fn disturb(&mut self, fault: Fault, place: usize) -> Duration {
        self.begin_jobs();
        // The last one to hear something is the one that the fault is for.
        for other in (0..NODES).map(|turn| (place + 1 + turn) % NODES) {
            assert!(self.teach(other), "n{other} is in order");
        }
        if let Some(watched) = &mut self.watched {
            watched.see_well();
        }
        let clock = SystemClock::new();
        self.begin(fault, place);
        for other in (0..NODES).filter(|other| *other != place || !fault.is_out_of_order()) {
            assert!(
                self.teach(other),
                "n{other} is in order while n{place} is {fault:?}"
            );
        }
        if fault.is_noticed() {
            let other = &self.nodes[(place + 1) % NODES];
            let name = format!("n{place}");
            wait_for("the others to lose the node", || {
                (!other.is_up(&name)).then_some(())
            });
        }
        if let Some(watched) = &mut self.watched {
            watched.see(fault, place);
        }
        let lasts = if fault == Fault::Stopped {
            endurance(STOPPED)
        } else {
            LASTS
        };
        wait_up_to(lasts.saturating_sub(clock.mono()), || None::<()>);
        let clock = self.end(fault, place);
        let healed = self.wait_for_same(&clock);
        self.check_jobs(fault, place);
        self.wait_for_same(&SystemClock::new());
        if let Some(watched) = &mut self.watched {
            watched.mended();
        }
        healed
    }

    /// Waits until all nodes know the same to the last byte, and with it everything that was acknowledged. Jobs may be under way:
    /// what they teach has come to all nodes before the next of it. Answers what the clock shows then.
    #[track_caller]
    fn wait_for_same(&self, clock: &SystemClock) -> Duration {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime can be made");
        let export_all = || runtime.block_on(join_all(self.nodes.iter().map(Node::export)));
        let soon = endurance(HEALED_WITHIN);
        let is_same = wait_up_to(soon.saturating_sub(clock.mono()), || {
            let exports = export_all();
            let is_same = exports.iter().all(|export| *export == exports[0]);
            (is_same && self.acknowledged.is_subset(&signals_in(&exports[0]))).then_some(())
        });
        let took = clock.mono();
        if is_same.is_none() {
            for ((place, node), export) in self.nodes.iter().enumerate().zip(export_all()) {
                let known = signals_in(&export);
                let missing: Vec<&SignalId> = self.acknowledged.difference(&known).collect();
                let listed = node.json("node list --json");
                let log = node.running().stderr();
                eprintln!("n{place} lacks {missing:?} and sees {listed}; it says: {log}");
            }
            panic!("the nodes do not know the same after {soon:?}");
        }
        took
    }

    /// Waits until every job has ended well, and looks at what the newest of each daemon has been through.
    fn check_jobs(&self, fault: Fault, hit: usize) {
        for (place, node) in self.nodes.iter().enumerate() {
            let newest = wait_for("the end of every job", || {
                let jobs = jobs_of(node);
                let have_ended = jobs.iter().all(|job| job["status"] == "succeeded");
                have_ended.then(|| jobs[0]["job_id"].as_str().expect("an id").to_owned())
            });
            let told = node.place.run(words(&format!("job events {newest} --json")));
            let history = History::new(told.json_lines());
            history.check_ended();
            let is_left_alone = place != hit || !fault.is_out_of_order();
            assert!(
                !is_left_alone || history.leads() == 1,
                "n{place} was disturbed: {history:?}"
            );
        }
    }
}

/// The jobs of a daemon, newest first.
fn jobs_of(node: &Node) -> Vec<Value> {
    let mut listed = node.json("job list --json --limit 1000");
    std::mem::take(listed["jobs"].as_array_mut().expect("a list"))
}

/// The signals of an export.
fn signals_in(export: &[u8]) -> BTreeSet<SignalId> {
    let facts = decode_snapshot(export).expect("it is whole").into_iter();
    let signals = facts.filter_map(|fact| match fact {
        Fact::Signal { signal, .. } => Some(signal.id),
        _ => None,
    });
    signals.collect()
}

#[test]
fn five_daemons_know_the_same_after_every_fault() {
    if !Network::is_possible() {
        missing("a system that reports which process owns a connection");
        return;
    }
    let _turn = crate::five_daemons_turn();
    let mut dice = dice("five_daemons_know_the_same_after_every_fault");
    let mut fleet = Fleet::start(&mut dice);
    let faults = endurance(FAULTS);
    let first = dice.usize(..Fault::ALL.len());
    let mut longest = Duration::ZERO;
    for fault in Fault::ALL.into_iter().cycle().skip(first).take(faults) {
        let place = dice.usize(..NODES);
        let healed = fleet.disturb(fault, place);
        eprintln!("n{place} was {fault:?}: all know the same after {healed:?}");
        longest = longest.max(healed);
    }
    eprintln!(
        "{faults} faults, {} facts acknowledged, 0 lost; all know the same after {longest:?} at most",
        fleet.acknowledged.len()
    );
    if let Some(watched) = fleet.watched {
        watched.judge();
    }
}
