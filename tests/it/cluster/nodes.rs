//! The leases of nodes that freeze, crash and stop.

use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;
use anthill_kit::wait::wait_for;

#[test]
fn a_silent_node_is_expired_and_joins_again_under_a_new_id() {
    let Some(server) = Postgres::start() else { return };
    let url = server.url();
    let mut cluster = Cluster::start(&url, 3, "");
    let nodes = || -> Vec<String> {
        let rows = server.psql(&url, "SELECT node_id FROM anthill.nodes ORDER BY rank");
        rows.lines().map(str::to_owned).collect()
    };
    let wait_for_metric = |cluster: &Cluster, node: usize, name: &str, value: f64| {
        let name = format!("anthill_cluster_{name}");
        wait_for(&name, || {
            (cluster[node].metric(&name) == Some(value)).then_some(())
        });
    };
    let before = nodes();

    cluster[1].freeze();
    cluster[2].kill();
    cluster[2].restart();
    wait_for("the expiry of both", || {
        let nodes = nodes();
        (!nodes.contains(&before[1]) && !nodes.contains(&before[2])).then_some(())
    });
    cluster[1].thaw();
    wait_for_metric(&cluster, 1, "leases_lost_total", 1.0);
    wait_for("the node's return", || (nodes().len() == 3).then_some(()));
    wait_for("its readiness", || {
        (cluster[1].ask_after_health("/readyz").status == 200).then_some(())
    });
    assert_eq!(nodes()[0], before[0]);

    let expired = cluster
        .iter()
        .filter_map(|node| node.metric("anthill_cluster_leases_expired_total"));
    assert_eq!(expired.reduce(|sum, count| sum + count), Some(2.0));
    wait_for_metric(&cluster, 1, "nodes", 3.0);
    let remaining = cluster[0].metric("anthill_cluster_lease_remaining_seconds");
    assert!(remaining.is_some_and(|seconds| seconds <= 1.8), "{remaining:?}");

    cluster[0].ask_to_stop();
    wait_for("its end", || cluster[0].has_ended().then_some(()));
    assert!(
        !nodes().contains(&before[0]),
        "a node that stops removes its own row"
    );
}
