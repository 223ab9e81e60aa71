//! The system under test, and the faults that are injected into it. Each fault is over before the next starts.

use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::cluster::{Cluster, NAMES};
use anthill_kit::extent::check_speed;
use anthill_kit::postgres::{Postgres, with_hosts};
use anthill_kit::tcp_proxy::TcpProxy;
use anthill_kit::wait::{pause, wait_for};
use serde_json::json;

use super::workload::{self, LATENCY, Servers};
use crate::fixture::words;

const NODES: usize = 5;

/// The lease of the rig's nodes.
const LEASE: Duration = Duration::from_secs(2);

/// Time between two queries of the database, each of which starts a process.
const QUERY_INTERVAL: Duration = Duration::from_millis(150);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// `kill -9`, and a start after the other nodes have taken over.
    Kill,
    /// `kill -9`, and a start while the old lease still runs.
    KillAndRestart,
    /// `SIGSTOP` beyond the lease.
    Freeze,
    /// One node's connections are closed and refused beyond its lease.
    Cut,
    /// One node's connections stay open and carry nothing beyond its lease.
    BlackHole,
    /// All nodes' statements execute for a moment, but their replies are lost.
    LostReplies,
    /// The primary stops or crashes, and starts after this time.
    Absence(Duration),
    /// The primary crashes, the replica is promoted, and the old primary is rebuilt as its replica.
    Promotion,
}

impl Fault {
    /// Returns `count` faults, in shuffled rounds of every kind.
    pub(super) fn plan(count: usize, dice: &mut fastrand::Rng) -> impl Iterator<Item = Self> {
        let round = || {
            let mut all = [
                Self::Kill,
                Self::KillAndRestart,
                Self::Freeze,
                Self::Cut,
                Self::BlackHole,
                Self::LostReplies,
                Self::Absence(Duration::from_millis(dice.u64(..3000))),
                Self::Promotion,
            ];
            dice.shuffle(&mut all);
            all
        };
        std::iter::repeat_with(round).flatten().take(count)
    }
}

/// The nodes, their connections and their database.
pub(super) struct System<'a> {
    pub(super) nodes: Cluster,
    /// The longest time from a kill until the node's jobs had new owners.
    pub(super) slowest_failover: Duration,
    /// Each node's proxies in front of the two database servers.
    links: Vec<[TcpProxy; 2]>,
    primary: Postgres,
    replica: Postgres,
    servers: &'a Servers,
    cap: u64,
    /// The API keys that were created between the faults.
    keys: Vec<String>,
}

impl<'a> System<'a> {
    /// Starts everything, or returns `None` if the database is not installed.
    pub(super) fn start(servers: &'a Servers, cap: u64) -> Option<Self> {
        let primary = Postgres::start()?;
        let replica = primary.replica();
        let mut nodes = Cluster::start(&primary.url(), 0, "");
        let start = |name: &&str| {
            let links = [&primary, &replica].map(|server| TcpProxy::start([server.address()]));
            let url = with_hosts(&primary.url(), &links.each_ref().map(TcpProxy::address));
            let (place, config) = servers.node(name, cap);
            nodes.add_via(&url, place, &config);
            links
        };
        let links = NAMES[..NODES].iter().map(start).collect();
        Some(Self {
            nodes,
            slowest_failover: Duration::ZERO,
            links,
            primary,
            replica,
            servers,
            cap,
            keys: Vec::new(),
        })
    }

    /// Injects a fault while a random node is at work, ends it, and waits until every node is ready again.
    pub(super) fn inject(&mut self, fault: Fault, dice: &mut fastrand::Rng) {
        let victim = dice.usize(..NODES);
        let clock = SystemClock::new();
        eprintln!(
            "fault {}: {fault:?} at node {}, {}",
            self.keys.len() + 1,
            NAMES[victim],
            clock.now()
        );
        // An audited change shortly before each fault must survive it.
        let request = json!({ "name": format!("key-{}", self.keys.len()), "role": "viewer" });
        self.keys.push(wait_for("a key", || {
            let reply = self.nodes[victim].admin(("POST", "/v1/keys"), Some(&request));
            // On a busy machine a node may be late with a renewal.
            assert!([200, 503].contains(&reply.status), "{}", reply.text());
            reply.json()["key"].as_str().map(str::to_owned)
        }));
        let calls = || self.servers.records().model_calls_of(NAMES[victim]);
        let before = calls();
        wait_for("a job on the node", || (calls() > before).then_some(()));
        pause(LATENCY.mul_f64(2.0 * dice.f64()));
        match fault {
            Fault::Kill => {
                self.nodes[victim].kill();
                let took = self.wait_for_failover(victim);
                check_speed("a failover", took, LEASE + Duration::from_secs(2));
                self.slowest_failover = self.slowest_failover.max(took);
                self.nodes[victim].restart();
            }
            Fault::KillAndRestart => self.nodes[victim].restart(),
            Fault::Freeze => {
                self.nodes[victim].freeze();
                self.wait_for_failover(victim);
                self.nodes[victim].thaw();
            }
            Fault::Cut => self.isolate(victim, TcpProxy::cut),
            Fault::BlackHole => self.isolate(victim, TcpProxy::black_hole),
            Fault::LostReplies => {
                self.links.iter().flatten().for_each(TcpProxy::drop_replies);
                pause(2 * LATENCY);
                self.links.iter().flatten().for_each(TcpProxy::heal);
            }
            Fault::Absence(time) => {
                let stop = [Postgres::stop, Postgres::crash][dice.usize(..2)];
                stop(&mut self.primary);
                self.check_absence(time);
                self.primary.restart();
            }
            Fault::Promotion => {
                self.primary.crash();
                self.replica.promote();
                std::mem::swap(&mut self.primary, &mut self.replica);
                self.replica.follow(&self.primary);
            }
        }
        self.wait_until_whole();
    }

    /// Raises the capped tenant's budget on every node.
    pub(super) fn lift_cap(&self) {
        for node in self.nodes.iter() {
            let config = node.place.read("anthill.toml");
            let cap = format!("tokens_out = {}", self.cap);
            node.place
                .write("anthill.toml", config.replace(&cap, "tokens_out = 1000000000"));
            node.place.run(["reload"]).ok();
        }
    }

    /// Checks that every key works on every node and is in the audit log, and that all chains verify.
    pub(super) fn check_keys_and_audit(&self) {
        let audit = self.nodes[3]
            .place
            .run(words("audit list --json --limit 1000"))
            .ok();
        for (number, key) in self.keys.iter().enumerate() {
            assert!(audit.contains(&format!("key-{number}")), "key {number}: {audit}");
            for node in self.nodes.iter() {
                assert_eq!(
                    node.call(("GET", "/v1/jobs?limit=1"), Some(key), None).status,
                    200
                );
            }
        }
        self.nodes[4].place.run(words("audit verify")).ok();
    }

    fn isolate(&self, victim: usize, fault: fn(&TcpProxy)) {
        self.links[victim].iter().for_each(fault);
        self.wait_for_failover(victim);
        self.check_unready(victim);
        self.links[victim].iter().for_each(TcpProxy::heal);
    }

    /// Waits while the database is down, and checks that no node then pretends otherwise.
    fn check_absence(&self, time: Duration) {
        pause(time);
        if time > LEASE {
            (0..NODES).for_each(|node| self.check_unready(node));
        }
    }

    /// Checks that a node without a lease is alive, is not ready and acknowledges nothing.
    fn check_unready(&self, number: usize) {
        let node = &self.nodes[number];
        let submitted = node.admin(("POST", "/v1/jobs"), Some(&workload::job(u64::from(u32::MAX))));
        let [alive, ready] = ["/healthz", "/readyz"].map(|path| node.ask_after_health(path).status);
        assert_eq!(
            (alive, ready, submitted.status),
            (200, 503, 503),
            "{}",
            submitted.text()
        );
    }

    /// Waits until a node has been expired and its jobs have been claimed, and returns how long that took.
    fn wait_for_failover(&self, victim: usize) -> Duration {
        self.wait_for_sql(&format!(
            "NOT EXISTS (SELECT FROM anthill.nodes WHERE card::json->>'name' = '{}') \
             AND NOT EXISTS (SELECT FROM anthill.jobs WHERE wake_at = 0)",
            NAMES[victim]
        ))
    }

    fn wait_until_whole(&mut self) {
        self.wait_for_sql(&format!(
            "count(*) = {NODES} AND count(DISTINCT card::json->>'name') = {NODES} FROM anthill.nodes"
        ));
        for (node, name) in self.nodes.iter_mut().zip(NAMES) {
            wait_for(&format!("node {name} to be ready"), || {
                assert!(!node.has_ended(), "node {name} has exited");
                (node.ask_after_health("/readyz").status == 200).then_some(())
            });
        }
    }

    fn wait_for_sql(&self, condition: &str) -> Duration {
        let clock = SystemClock::new();
        let query = format!("SELECT {condition}");
        wait_for(condition, || {
            pause(QUERY_INTERVAL);
            (self.primary.psql(&self.primary.url(), &query) == "t").then(|| clock.mono())
        })
    }
}
