//! Tests of the cluster alerts and dashboard, on two real nodes of which one loses its database connection.

use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::{Postgres, with_hosts};
use anthill_kit::prometheus::{Prometheus, program};
use anthill_kit::stretched::{self, Alert, Episode};
use anthill_kit::tcp_proxy::TcpProxy;
use anthill_kit::wait::wait_for;
use serde_json::json;

use super::configure;
use super::every::Fired;
use crate::cli::workplace;
use crate::observability::panels;

/// The alerts that fire here: three while node `one` is cut off, and two afterwards.
pub(super) const FIRED: [Fired; 5] = [
    [
        "AnthillDatabaseDown",
        "one",
        "a node's connections to the database are cut",
    ],
    [
        "AnthillJobsFailedOver",
        "two",
        "the other node takes over its job",
    ],
    [
        "AnthillJobsUnclaimed",
        "two",
        "only the node that is cut off has a job's folder",
    ],
    ["AnthillLeaseLost", "one", "the node that was cut off reconnects"],
    [
        "AnthillSettingsDiffer",
        "two",
        "a budget is raised on one of two nodes",
    ],
];

const SHARED: &str = "[serve.budget]\nday = { usd = 5.0 }\n[serve.folders]\nshared = \"docs\"\n";

#[test]
#[ignore = "slow: run by .ci/long"]
fn disconnected_node_shows_in_cluster_alerts_and_panels() {
    let (Some(place), Some(promtool), Some(postgres)) =
        (Prometheus::place(), program("promtool"), Postgres::start())
    else {
        return;
    };
    let folder = || {
        let place = workplace();
        place.write("docs/ants.md", "# Ants\n\nAnts follow trails.\n");
        place.write("script.toml", "[[rules]]\nlatency = \"4m\"\nextract = true\n");
        place
    };
    let link = TcpProxy::start([postgres.address()]);
    let mut nodes = Cluster::start(&postgres.url(), 0, "");
    let linked = with_hosts(&postgres.url(), &[link.address()]);
    let one = nodes.add_via(&linked, folder(), &format!("{SHARED}own = \"docs\"\n"));
    for path in ["shared", "own"] {
        let job = json!({ "name": path, "goal": "Why?", "model": "scripted/script.toml", "inputs": [{ "path": path }] });
        let reply = one.admin(("POST", "/v1/jobs"), Some(&job));
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    nodes.add(folder(), SHARED);
    let prometheus = Prometheus::watch(place, [("one", &*nodes[0].health), ("two", &*nodes[1].health)]);
    let look = || stretched::look(&prometheus, prometheus.now(), 2);
    let well = look();
    let episode = |fired: &[Fired]| {
        let alerts: Vec<Alert> = fired.iter().map(|[alert, node, _]| [*alert, *node]).collect();
        stretched::wait_for_begin(&prometheus, &alerts);
        Episode {
            well: well.clone(),
            faulty: vec![look()],
            minutes: 20,
            alerts,
        }
    };

    link.cut();
    // The node's own polling is not retried, but a client's request is.
    assert_eq!(nodes[0].admin(("GET", "/v1/jobs"), None).status, 503);
    let cut = episode(&FIRED[..3]);
    link.heal();
    configure(&nodes[1], ["usd = 5.0", "usd = 6.0"]);
    let healed = episode(&FIRED[3..]);
    configure(&nodes[1], ["usd = 6.0", "usd = 5.0"]);
    wait_for("two healthy nodes", || {
        let faults = "anthill_daemon_differing_settings > 0 or anthill_supervisors_unclaimed_jobs > 0";
        let healthy = format!("sum(anthill_daemon_ready) == 2 unless on () ({faults})");
        (!prometheus.query(&healthy).is_empty()).then_some(())
    });
    let mended = look();
    panels::demand_cluster_filled(&prometheus);
    drop(nodes);
    stretched::judge(promtool, &[cut, healed], &mended);
}
