//! Tests of locks, leader election, barriers, votes and subscriptions.

use super::*;

/// Returns a team whose three agents, for the items `north`, `south` and `west`, have these tools.
fn three(tools: &str, model: impl Fn(&Call) -> Response + Send + Sync + 'static) -> Team {
    let team = Team::new(model);
    let nodes = r#"{ id = "work", kind = "map", role = "solver", items = ["north", "south", "west"] },
                   { id = "all", kind = "reduce", role = "join", deps = ["work"] }"#;
    // A task that waits must leave its place to another.
    team.role("solver", tools, "input: item")
        .plan(nodes, "work.workers_max = 2");
    team
}

#[test]
fn a_lock_has_one_holder_across_a_kill() {
    let gate = Gate::default();
    let held = gate.clone();
    let team = three("lock", move |call| {
        if !call.tool_outcomes().is_empty() {
            held.pass();
        }
        script(
            call,
            &[
                ("lock", json!({ "name": "door", "wait_seconds": 600 })),
                ("lock", json!({ "name": "door", "release": true })),
            ],
        )
    });
    let result = team.result_after_kill(&gate, |team| team.events("wait_started").len() == 3);
    let ended = team.events("wait_ended");
    let outcomes: Vec<&str> = ended
        .iter()
        .filter_map(|ended| ended["outcome"]["text"].as_str())
        .collect();
    let expected = (1..=3).flat_map(|token| {
        [
            json!({ "locked": true, "token": token }),
            json!({ "locked": false }),
        ]
    });
    assert_eq!(
        outcomes,
        expected.map(|outcome| outcome.to_string()).collect::<Vec<_>>(),
        "{result}"
    );
}

#[test]
fn agents_elect_a_leader_synchronize_and_vote() {
    let team = three("leader, barrier, vote", |call| {
        let choice = if call.user().contains("west") {
            "walk"
        } else {
            "fly"
        };
        let steps = [
            ("leader", json!({ "name": "trip" })),
            (
                "barrier",
                json!({ "name": "station", "parties": 3, "wait_seconds": 600 }),
            ),
            (
                "vote",
                json!({ "name": "how", "choice": choice, "voters": 3, "wait_seconds": 600 }),
            ),
        ];
        script(call, &steps)
    });
    let result = team.result();
    let counts = [
        r#""is_leader":true"#,
        r#""is_leader":false"#,
        r#""passed":true"#,
        r#""winner":"fly""#,
    ];
    assert_eq!(
        counts.map(|part| result.matches(part).count()),
        [1, 2, 3, 3],
        "{result}"
    );
}

#[test]
fn every_wait_has_a_deadline_and_bad_arguments_are_explained() {
    let team = three("lock, barrier, vote", |call| {
        let steps = [
            ("lock", json!({ "name": "door", "wait_seconds": 0.05 })),
            (
                "barrier",
                json!({ "name": "all have tried", "parties": 3, "wait_seconds": 600 }),
            ),
            (
                "barrier",
                json!({ "name": "station", "parties": 4, "wait_seconds": 0.05 }),
            ),
            (
                "vote",
                json!({ "name": "how", "choice": "fly", "voters": 9, "wait_seconds": 0 }),
            ),
            ("lock", json!({ "name": "door", "wait_seconds": -1 })),
        ];
        script(call, &steps)
    });
    let result = team.result();
    let counts = [
        "holds the lock",
        "timed out: fewer than 4",
        "of 9 agents have voted",
        "expected 0 to 86400 seconds",
    ];
    assert_eq!(
        counts.map(|part| result.matches(part).count()),
        [2, 3, 3, 3],
        "{result}"
    );
}

#[test]
fn subscriber_wakes_on_each_version_without_polling() {
    let subscribed = Gate::default();
    let again = Gate::default();
    let team = Team::new(move |call| {
        if is(call, "solver") {
            let is_second = call.user().contains("rejected");
            if is_second {
                again.pass();
            } else {
                subscribed.pass();
            }
            return call.says(if is_second { "right" } else { "draft" });
        }
        subscribed.open();
        if !call.tool_outcomes().is_empty() {
            again.open();
        }
        script(
            call,
            &[0, 1, 2].map(|after| {
                (
                    "subscribe",
                    json!({ "node": "work", "after": after, "wait_seconds": 600 }),
                )
            }),
        )
    });
    let nodes = r#"{ id = "work", kind = "agent", role = "solver", review = true }, { id = "watch", kind = "agent", role = "watcher" },
                   { id = "all", kind = "reduce", role = "both", deps = ["work", "watch"] }"#;
    let result = team
        .role("solver", "", CHECKED)
        .role("watcher", "subscribe", "")
        .role("both", "", "input: outputs, run: {native: join}")
        .plan(nodes, "")
        .result();
    for part in [
        "Version 1 of `work`",
        "draft",
        "Version 2 of `work`",
        "has ended, and has no newer version",
    ] {
        assert!(result.contains(part), "{result}");
    }
    assert_eq!(team.calls_of("watcher").len(), 4);
}
