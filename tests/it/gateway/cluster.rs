//! A worker may use any node, and its task outlives the node that ran it.

use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;

use super::*;

#[test]
fn remote_task_survives_the_death_of_its_node() {
    let Some(database) = Postgres::start() else { return };
    let model = model();
    let mut nodes = Cluster::start(&database.url(), 0, "");
    let config = model.config(Protocol::Openai, "");
    let owner = Worker::of(nodes.add(anthill_kit::cli::Workplace::default(), &config), "web");
    let job = owner.submit(NONE, NONE);
    let worker = owner.at(nodes.add(anthill_kit::cli::Workplace::default(), &config));

    let task = worker.lease(NONE);
    let header = format!("anthill-task: {}\r\n", task.token);
    let reply = worker
        .post_with("/v1/responses", &header, &json!({ "input": "Hi" }))
        .json();
    assert_eq!(reply["output"][0]["content"][0]["text"], "Hello.");
    let write = step("refund", "a", "write");
    let written = task.done(&task.say(&write), "paid");
    assert!(!task.is_lost());

    nodes[0].kill();
    wait_for("the lease to end", || task.is_lost().then_some(()));
    assert_eq!(task.refused(&finish()), ended());
    let task = worker.lease(NONE);
    let header = format!("anthill-task: {}\r\n", task.token);
    let replayed = worker.post_with("/v1/responses", &header, &json!({ "input": "Hi" }));
    assert_eq!((replayed.json(), task.say(&write)), (reply, written));
    task.say(&finish());
    nodes[1].wait_until(&job, "succeeded");
    assert_eq!(model.calls().len(), 1);
}

#[test]
fn a_conversation_continues_at_another_node() {
    let Some(database) = Postgres::start() else { return };
    let model = passthrough::thinker();
    let mut nodes = Cluster::start(&database.url(), 0, "");
    let config = model.config(Protocol::Responses, "");
    let client = Worker::of(nodes.add(anthill_kit::cli::Workplace::default(), &config), "web");
    let other = nodes.add(anthill_kit::cli::Workplace::default(), &config);
    passthrough::continue_a_conversation(&model, &client, || [client.at(other), Worker::of(other, "other")]);
}

#[test]
fn worker_card_is_cluster_wide_within_its_tenant() {
    let Some(database) = Postgres::start() else { return };
    let nodes = Cluster::start(&database.url(), 2, "");
    let worker = Worker::of(&nodes[0], "web");
    let role = json!({ "name": "support", "version": "3", "description": "Answers questions about invoices.", "output": "json", "card": { "tags": ["billing"] } });
    worker.post("/v1/worker/roles", &role);
    let node =
        json!({ "id": "answer", "kind": "agent", "needs": { "about": "an invoice", "tags": ["billing"] } });
    let job = json!({ "name": "help", "goal": "Help.", "shape": "plan", "plan": { "nodes": [node] } });
    let caller = worker.at(&nodes[1]);
    let submit = |caller: &Worker| caller.post_with("/v1/jobs", "", &job);
    wait_for("the card", || {
        submit(&caller)
            .text()
            .contains("none of its workers is connected")
            .then_some(())
    });

    std::thread::scope(|scope| {
        let leasing = scope.spawn(|| worker.lease(&json!({ "version": "3" })));
        let job_id = wait_for("a job", || {
            submit(&caller).json()["job_id"].as_str().map(str::to_owned)
        });
        let task = leasing.join().expect("the worker gets the task");
        task.say(&json!({ "finish": { "paid": true } }));
        nodes[1].wait_until(&job_id, "succeeded");
    });
    let stranger = Worker {
        key: nodes[1].key("other", "developer", "shop"),
        ..caller
    };
    assert!(!submit(&stranger).text().contains("support"));
}
