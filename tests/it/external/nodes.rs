//! Outcomes reported to a node other than the receipt's issuer.

use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::json;

use super::{Client, runs, signals, success};
use crate::served::fleet::{FLEET, join, wait_for_state};

#[test]
fn a_fleet_forwards_to_the_issuer_or_asks_to_retry() {
    let [mut one, two] = [(); 2].map(|()| Served::start(FLEET));
    join(&one, &two);
    let at_one = Client::checker(&one);
    let at_two = Client::checker(&two);
    let [first, second] = [(); 2].map(|()| at_one.receipt());
    let stranger = Client::new(&two, "--evidence test --tenant other");
    assert_eq!(stranger.refusal("outcome", &success(&first)), "404 AH0608");
    assert_eq!(
        [&at_two, &at_one, &at_two].map(|at| at.report(&first)),
        ["counted", "duplicate", "duplicate"]
    );
    let lesson = at_two.ok(
        "propose",
        &json!({ "receipt": first, "polarity": "avoid", "text": "Guessing." }),
    );
    one.place
        .run(["knowledge", "pin", lesson["id"].as_str().expect("an id")])
        .ok();
    wait_for("the pin on the other node", || {
        signals(&two, "dates").pop().filter(|row| row["pinned"] == true)
    });
    assert_eq!(json!(runs(&two)), 1.0);

    let text = second.as_str().expect("a string");
    let of_no_node = json!(format!("{}{}", &text[..text.len() - 16], "1".repeat(16)));
    assert_eq!(at_two.refusal("outcome", &success(&of_no_node)), "404 AH0608");
    // The node restarts on another port, so only it can renew the link, and it saves its peers with a delay.
    let peer = two.place.run(["node", "list", "--json"]).json();
    let mut nodes = peer["nodes"].as_array().into_iter().flatten();
    let address = nodes.find_map(|node| node["address"].as_str().filter(|_| node["name"] == "two"));
    wait_for("the saved peer", || {
        let saved = std::fs::read(one.place.path(".anthill/fleet/members")).ok()?;
        String::from_utf8_lossy(&saved)
            .contains(address.expect("an address"))
            .then_some(())
    });
    one.kill();
    assert_eq!(at_two.refusal("outcome", &success(&second)), "503 AH0609");
    one.restart();
    wait_for_state(&two, "one", "up");
    wait_for("the link", || {
        Some(at_two.send("outcome", &success(&second))).filter(|reply| reply.status == 200)
    });
    assert_eq!(json!(runs(&one)), 2.0);
}

#[test]
fn a_cluster_counts_a_receipt_once_without_its_issuer() {
    let Some(database) = Postgres::start() else { return };
    let mut nodes = Cluster::start(&database.url(), 3, "[knowledge]\nopen_receipts_max = 2\n");
    let key = Client::checker(&nodes[0]).key;
    let at = |served| Client {
        served,
        key: key.clone(),
    };
    let [evicted, first, second] = [(); 3].map(|()| at(&nodes[0]).receipt());
    assert_eq!(at(&nodes[1]).report(&first), "counted");
    nodes[0].kill();

    let at = |served| Client {
        served,
        key: key.clone(),
    };
    assert_eq!(at(&nodes[1]).refusal("outcome", &success(&evicted)), "404 AH0608");
    assert_eq!(at(&nodes[2]).report(&first), "duplicate");
    assert_eq!(
        [1, 2, 1].map(|node| at(&nodes[node]).report(&second)),
        ["counted", "duplicate", "duplicate"]
    );
    nodes[0].restart();
    let served = &nodes[0];
    assert_eq!(Client { served, key }.report(&second), "duplicate");
    wait_for("both outcomes", || (json!(runs(served)) == 2.0).then_some(()));
}
