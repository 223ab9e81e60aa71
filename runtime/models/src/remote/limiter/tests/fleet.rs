//! Tests of nodes that call one provider with the same key, and exchange their observations as daemons do.

use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::fleet::ProviderRateLimit;
use futures::future::join;

use super::*;
use crate::remote::peers::PeerReports;

struct Node {
    number: u64,
    limiters: Limiters,
    peers: Arc<Mutex<PeerReports>>,
}

impl Node {
    fn hear(&self, from: u64, news: Vec<ProviderReport>) {
        let now = self.limiters.clock.mono();
        self.peers
            .lock()
            .expect("no panic while held")
            .receive(now, from, news);
        self.limiters.wake();
    }

    fn is_due(&self, news: &[ProviderReport]) -> bool {
        let now = self.limiters.clock.mono();
        self.peers
            .lock()
            .expect("no panic while held")
            .record_if_due(now, news)
    }
}

fn account(peers: Arc<Mutex<PeerReports>>) -> ProviderAccount {
    let url = "https://api.example/v1".parse().expect("a URL");
    ProviderAccount::new(&url, Some("key"), peers)
}

fn nodes(count: u64) -> Vec<Node> {
    let clock = clock();
    let node = |number| {
        let peers = Arc::new(Mutex::new(PeerReports::default()));
        peers.lock().expect("it is new").local_node = number;
        Node {
            number,
            limiters: limiters_of(account(Arc::clone(&peers)), Arc::clone(&clock)),
            peers,
        }
    };
    (1..=count).map(node).collect()
}

/// Has the nodes hear each other, before the first response can have come.
async fn exchange(nodes: &[Node]) {
    loop {
        for node in nodes {
            let news = node.limiters.peer_reports();
            if node.is_due(&news) {
                for other in nodes.iter().filter(|other| other.number != node.number) {
                    other.hear(node.number, news.clone());
                }
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Has a node hear the same each second.
async fn repeat(node: &Node, from: u64, news: &ProviderReport) {
    loop {
        node.hear(from, vec![news.clone()]);
        sleep(Duration::from_secs(1)).await;
    }
}

/// Has the callers of all nodes ask for ten minutes, while something else goes on.
async fn run_beside(nodes: &[Node], server: &Server, other: impl Future<Output = ()>) {
    let limiters: Vec<Arc<Limiter>> = nodes.iter().map(|node| node.limiters.for_model("m")).collect();
    let callers = (0..CALLERS).zip(limiters.iter().cycle());
    let callers = callers.map(|(seed, limiter)| call(limiter, server, seed));
    let all = join(other, join_all(callers));
    let end = timeout(Duration::from_mins(10), all).await;
    assert!(end.is_err(), "they ask without end");
}

#[tokio::test(start_paused = true)]
async fn three_nodes_share_a_limit_with_few_rejections() {
    let server = Server::new(Counting::Bucket, 60.0, 0.0..0.0);
    let nodes = nodes(3);
    run_beside(&nodes, &server, exchange(&nodes)).await;
    let all = 0.0..600.0;
    let accepted = server.count(Outcome::Accepted, &all);
    let refused = server.count(Outcome::Refused, &all);
    // The bucket is full at first.
    assert!(accepted * 100 >= 660 * 90, "{accepted} of 660");
    assert!(refused * 100 < accepted, "{refused} refused");
}

#[tokio::test(start_paused = true)]
async fn one_node_probes_for_all() {
    let server = Server::new(Counting::Bucket, 600.0, 100.0..160.0);
    let nodes = nodes(3);
    run_beside(&nodes, &server, exchange(&nodes)).await;
    // One node alone sends four.
    let probes = server.count(Outcome::Failed, &(110.0..160.0));
    assert!((1..=6).contains(&probes), "{probes} probes");
    let accepted = server.count(Outcome::Accepted, &(240.0..600.0));
    assert!(accepted * 100 >= 3600 * 90, "{accepted} of 3600");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lies_costs_the_others_little() {
    let server = Server::new(Counting::Bucket, 60.0, 0.0..0.0);
    let nodes = nodes(2);
    let honest = &nodes[1..];
    let pace = ProviderRateLimit {
        requests: Some(0),
        tokens: Some(0),
        ago: Millis(0),
    };
    let model = account(Arc::default()).model("m");
    let lie = model.report(1.0, Some(pace), Some(Duration::MAX));
    let lie = lie.expect("the account has a key");
    run_beside(honest, &server, repeat(&honest[0], nodes[0].number, &lie)).await;
    let accepted = server.count(Outcome::Accepted, &(0.0..600.0));
    assert!(accepted * 100 >= 600 * 90, "{accepted} of 600");
}
