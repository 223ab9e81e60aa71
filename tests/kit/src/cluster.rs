//! A cluster of real daemons that share one database, each in its own folder.
//!
//! Nodes are named `one`, `two` and so on, and keep their addresses across restarts. They receive the database URL in
//! `ANTHILL_STORE`.

use std::ops::{Deref, DerefMut};

use crate::cli::Workplace;
use crate::loopback::free_address;
use crate::served::{Served, with_defaults};
use crate::tcp_proxy::TcpProxy;

/// The names of the nodes, in the order in which they are added.
pub const NAMES: [&str; 8] = ["one", "two", "three", "four", "five", "six", "seven", "eight"];

/// Number of log lines per node that a failing test prints.
const LOG_LINES: usize = 60;

/// The nodes of one cluster, as a slice. Dropping it kills them, so declare it after its database.
#[derive(Debug)]
pub struct Cluster {
    url: String,
    nodes: Vec<Served>,
}

impl Cluster {
    /// Starts `nodes` daemons on the database at `url`, each with `config` over the defaults of [`Served`] and a 2 s lease.
    #[track_caller]
    pub fn start(url: &str, nodes: usize, config: &str) -> Self {
        let mut cluster = Self {
            url: url.to_owned(),
            nodes: Vec::new(),
        };
        for _ in 0..nodes {
            cluster.add(Workplace::default(), config);
        }
        cluster
    }

    /// Starts one more node in a prepared folder, and returns it when it is ready.
    #[track_caller]
    pub fn add(&mut self, place: Workplace, config: &str) -> &mut Served {
        self.add_via(&self.url.clone(), place, config)
    }

    /// Like [`add`](Self::add), but with a different database URL, such as a proxy's.
    #[track_caller]
    pub fn add_via(&mut self, url: &str, place: Workplace, config: &str) -> &mut Served {
        let number = self.nodes.len();
        let links = free_address();
        let defaults = format!(
            "[cluster]\nname = \"{}\"\nlease = \"2s\"\n[serve]\nlisten = \"{}\"\n[telemetry]\nmetrics_addr = \"{}\"\n\
             [fleet]\nlisten = \"{links}\"\naddress = \"{links}\"\n",
            NAMES[number],
            free_address(),
            free_address(),
        );
        let place = place.with_variable("ANTHILL_STORE", url);
        // A migrated data directory brings its admin key.
        let migrated = std::fs::read_to_string(place.path(".anthill/admin.key")).ok();
        let key = self.first().map(|first| first.admin_key.clone());
        let key = key.or(migrated.map(|key| key.trim().to_owned()));
        let node = Served::start_node(place, &with_defaults(config, &defaults), key);
        self.nodes.push(node);
        &mut self.nodes[number]
    }

    /// Returns the first admin's key, which is valid on every node.
    pub fn admin_key(&self) -> &str {
        &self.nodes[0].admin_key
    }

    /// Starts a round-robin proxy in front of the current nodes. It skips nodes that refuse the connection.
    pub fn round_robin(&self) -> TcpProxy {
        let address = |node: &Served| node.http.parse().expect("a node prints a socket address");
        TcpProxy::start(self.iter().map(address))
    }
}

impl Deref for Cluster {
    type Target = [Served];

    fn deref(&self) -> &[Served] {
        &self.nodes
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut [Served] {
        &mut self.nodes
    }
}

impl Drop for Cluster {
    #[expect(clippy::print_stderr, reason = "a failing test shows the logs of its nodes")]
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for (node, name) in self.iter().zip(NAMES) {
            let log = node.log();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(LOG_LINES)..];
            eprintln!("--- log of node {name}\n{}", last.join("\n"));
        }
    }
}
