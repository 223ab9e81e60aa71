//! A cluster keeps using the previous format until its upgrade is finalized. `tests/lab/cluster/upgrade.py` tests this
//! with two real versions.

use anthill_contracts::job::event::{BASE_FORMAT, EVENT_FORMAT};
use anthill_kit::cluster::Cluster;
use anthill_kit::model_server::ModelServer;
use anthill_kit::postgres::Postgres;
use serde_json::json;

use crate::erasure::{config, job, play, shop};

#[test]
fn new_features_wait_until_the_upgrade_is_finalized() {
    let Some(postgres) = Postgres::start() else { return };
    let sql = |sql: &str| postgres.psql(&postgres.url(), sql).trim().to_owned();
    let model = ModelServer::start(play);
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    cluster.add(shop(&model, "effect = 'read'"), &config(&model, ""));
    sql(&format!(
        "UPDATE anthill.formats SET number = {BASE_FORMAT} WHERE name = 'event'"
    ));
    cluster[0].kill();
    cluster[0].restart();
    let node = &cluster[0];
    assert!(
        node.admin(("GET", "/v1/health"), None)
            .text()
            .contains("node finalize")
    );

    let mut labelled = job("Hello.");
    labelled["labels"] = json!({ "team": "web" });
    let new = [
        ("/v1/jobs", labelled),
        ("/v1/erasures", json!({ "what": { "user": "ada" } })),
        ("/v1/holds", json!({ "scope": "triggers" })),
    ];
    for (path, body) in &new {
        let reply = node.admin(("POST", path), Some(body));
        assert!(
            reply.status == 409 && reply.text().contains("AH0815"),
            "{}",
            reply.text()
        );
    }
    node.wait_until(&node.submit(&node.admin_key, &job("Hello.")), "succeeded");
    let call =
        json!({ "model": "fake/m", "user": "ada", "messages": [{ "role": "user", "content": "Hello." }] });
    assert_eq!(
        node.admin(("POST", "/v1/chat/completions"), Some(&call)).status,
        200
    );
    let written = || sql("SELECT max(get_byte(body, 0)) FROM anthill.frames");
    assert_eq!(written(), BASE_FORMAT.to_string());

    let card = json!({ "name": "old", "lease_ms": 600_000, "formats": { "event": BASE_FORMAT } });
    sql(&format!(
        "INSERT INTO anthill.nodes (node_id, card) VALUES ('0123456789abcdef', '{card}')"
    ));
    assert!(
        node.place
            .run(["node", "finalize"])
            .stderr()
            .contains("older version: old")
    );
    sql("DELETE FROM anthill.nodes WHERE node_id = '0123456789abcdef'");
    node.place.run(["node", "finalize"]).ok();
    for (path, body) in &new {
        assert_eq!(node.admin(("POST", path), Some(body)).status, 200);
    }
    assert_eq!(written(), EVENT_FORMAT.to_string());
}
