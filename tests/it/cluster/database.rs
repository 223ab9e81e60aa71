//! A cluster whose database is misconfigured or fails.

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::{PASSWORD, Postgres, with_hosts};
use anthill_kit::tcp_proxy::TcpProxy;
use anthill_kit::wait::wait_for;
use serde_json::json;

#[test]
fn database_outage_expires_no_node() {
    let Some(mut server) = Postgres::start() else {
        return;
    };
    let (url, config) = (server.url(), "[serve.folders]\ndocs = \"docs\"\n");
    let link = TcpProxy::start([server.address()]);
    let mut cluster = Cluster::start(&with_hosts(&url, &[link.address()]), 0, "");
    for _ in 0..2 {
        let place = Workplace::default();
        place.write("docs/sea.txt", "The moon moves the sea twice a day.\n");
        place.write("script.toml", "[[rules]]\nextract = true\nlatency = \"700ms\"\n");
        cluster.add(place, config);
    }
    let nodes = "SELECT node_id FROM anthill.nodes ORDER BY rank";
    let before = server.psql(&url, nodes);
    let job = json!({ "name": "sea", "goal": "What moves the sea?", "model": "scripted/script.toml", "inputs": [{ "path": "docs" }] });
    let job_id = cluster[0].submit(cluster.admin_key(), &job);

    // A request that is in flight when the database stops responding fails once the lease has run out.
    link.black_hole();
    let stuck = cluster[0].admin(("POST", "/v1/jobs"), Some(&job));
    assert_eq!((stuck.status, &stuck.json()["code"]), (503, &json!("AH0810")));
    server.crash();
    link.heal();
    for node in cluster.iter() {
        wait_for("the node to notice", || {
            (node.metric("anthill_postgres_ready") == Some(0.0)).then_some(())
        });
        let ready = node.ask_after_health("/readyz");
        assert!(
            ready.status == 503 && ready.text().contains("database"),
            "{ready:?}"
        );
        let rejected = node.admin(("POST", "/v1/jobs"), Some(&job));
        assert_eq!(
            (rejected.status, &rejected.json()["code"]),
            (503, &json!("AH0810"))
        );
        assert_eq!(node.ask_after_health("/healthz").status, 200);
    }
    cluster[0].place.run(["pause", "all"]).refused(7, "AH0810");
    let diagnosis = cluster[0].place.run(["doctor", "--server"]);
    assert!(diagnosis.stdout().contains("database"), "{}", diagnosis.stderr());
    server.restart();

    assert_eq!(cluster[1].wait_until(&job_id, "succeeded")["epoch"], 1);
    assert_eq!(server.psql(&url, nodes), before);
    assert!(
        cluster[1]
            .place
            .run(["doctor", "--server"])
            .stdout()
            .contains("`fsync` is off")
    );
    for node in cluster.iter() {
        assert!(node.log().contains("cannot reach the database") && !node.log().contains(PASSWORD));
    }

    cluster[0].kill();
    let message = cluster[0].place.run(["job", "list"]).refused(4, "AH0814");
    assert!(message.contains("--store"), "{message}");
    let message = cluster[1].place.run(["backup", "copy"]).refused(4, "AH0814");
    assert!(message.contains("PostgreSQL"), "{message}");
    cluster[1].place.run(["bundle", "list"]).ok();
}

#[test]
fn database_errors_omit_the_password() {
    let Some(server) = Postgres::start() else { return };
    let url = server.url();
    let place = Workplace::default();
    let wrong = url.replace(PASSWORD, "not@the/password");
    let message = place.run(["serve", "--store", &wrong]).refused(4, "AH0811");
    assert!(
        message.contains("authentication failed") && !message.contains("the/password"),
        "{message}"
    );

    let misplaced = place.run(["serve", &url]).refused(2, "AH0114");
    assert!(!misplaced.contains(PASSWORD), "{misplaced}");
    server.psql(&url, &format!("CREATE ROLE weak LOGIN PASSWORD '{PASSWORD}'"));
    let weak = url.replacen("//anthill:", "//weak:", 1);
    assert!(
        place
            .run(["doctor", "--store", &weak])
            .stdout()
            .contains("GRANT CREATE")
    );

    let unsynced = place.run(["doctor", "--store", &url]);
    assert!(unsynced.exit() == Some(4) && unsynced.stdout().contains("`fsync` is off"));
    server.set("fsync", "on");
    server.set("synchronous_commit", "off");
    let report = place.run(["doctor", "--store", &url]).ok();
    assert!(
        report.contains("PostgreSQL 1") && report.contains("`synchronous_commit` is off"),
        "{report}"
    );
    assert!(!report.contains(PASSWORD));

    place.write("sea.txt", "The moon moves the sea twice a day.\n");
    place
        .run(["run", "--input", "sea.txt", "--goal", "What moves the sea?"])
        .ok();
    let message = place.run(["serve", "--store", &url]).refused(4, "AH0811");
    assert!(message.contains("anthill migrate"), "{message}");
}
