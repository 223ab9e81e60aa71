//! Tests of expanding subplans into nodes, round by round, and of collapsing them back into the original plan.

use anthill_bundle::roles::Roles;
use anthill_contracts::id::{JobId, ReceiptId, SignalId, TaskId};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::model::PLAN_SHAPE_SCHEMA;
use serde_json::json;

use super::*;

/// A bundle with these plans.
fn bundle(plans: &serde_json::Value) -> Bundle {
    let bundle = json!({"name": "b", "roles": {}, "plans": plans});
    serde_json::from_value(bundle).expect("a bundle")
}

fn plan(nodes: &serde_json::Value) -> Plan {
    serde_json::from_value(json!({ "nodes": nodes })).expect("a plan")
}

fn shown(plan: &Plan) -> Vec<String> {
    let nodes = plan
        .iter()
        .map(|node| format!("{}({})", node.id, node.deps.join(" ")));
    nodes.collect()
}

fn trip() -> Bundle {
    bundle(&json!({
        "stay": {"nodes": [
            {"id": "find", "kind": "agent", "role": "r", "instructions": "Near the station."},
            {"id": "book", "kind": "agent", "role": "r", "deps": ["find"], "when": {"of": "find", "is": true}},
        ]},
        "tour": {"nodes": [{"id": "bed", "kind": "subplan", "plan": "stay"}]},
        "knot": {"nodes": [{"id": "again", "kind": "subplan", "plan": "knot"}]},
    }))
}

#[test]
fn a_subplan_expands_into_its_nodes() {
    let written = plan(&json!([
        {"id": "city", "kind": "agent", "role": "r"},
        {"id": "trip", "kind": "subplan", "plan": "tour", "deps": ["city"], "instructions": "Cheap."},
        {"id": "end", "kind": "join", "deps": ["trip"]},
    ]));
    let (expanded, flaws) = expand(&written, &trip());
    assert_eq!(flaws, []);
    let nodes = [
        "city()",
        "trip-bed-find(city)",
        "trip-bed-book(trip-bed-find)",
        "trip-bed(city trip-bed-book)",
        "trip(city trip-bed)",
        "end(trip)",
    ];
    assert_eq!(shown(&expanded), nodes);
    let find = expanded.node("trip-bed-find").expect("it is there");
    assert_eq!(find.instructions.as_deref(), Some("Cheap.\nNear the station."));
    let book = expanded.node("trip-bed-book").expect("it is there");
    assert_eq!(
        book.when.as_ref().map(|when| when.of.as_str()),
        Some("trip-bed-find")
    );
    assert_eq!(collapse(&expanded), written);
}

/// What a subplan is told is told to its agents; a question is read by a person.
#[test]
fn expansion_leaves_a_question_unchanged() {
    let gate = json!({"gate": {"nodes": [{"id": "ask", "kind": "ask", "instructions": "Publish it?"}]}});
    let written = plan(&json!([{"id": "gate", "kind": "subplan", "plan": "gate", "instructions": "Soon."}]));
    let (expanded, _) = expand(&written, &bundle(&gate));
    let asked = expanded.node("gate-ask").expect("it is there");
    assert_eq!(asked.instructions.as_deref(), Some("Publish it?"));
}

#[test]
fn a_round_receives_the_previous_rounds_output() {
    let written = plan(&json!([{"id": "trip", "kind": "subplan", "plan": "stay", "until": {"is": true}}]));
    let (expanded, _) = expand(&written, &trip());
    let taken = expanded.iter().map(|node| node.id.clone()).collect();
    let node = expanded.node("trip").expect("it is there");
    let earlier = node.deps.last().cloned();
    let (added, waiting) = expand_next_round(node, &trip(), taken, earlier).expect("a round");
    let added: Plan = added.into_iter().collect();
    assert_eq!(
        shown(&added),
        ["trip-find-2(trip-book)", "trip-book-2(trip-find-2)"]
    );
    assert_eq!(waiting.deps, ["trip-book-2"]);
}

#[test]
fn invalid_subplans_are_reported() {
    let cases = [
        (
            json!([{"id": "a", "kind": "subplan"}]),
            "`a` is a subplan without `plan`",
        ),
        (
            json!([{"id": "a", "kind": "subplan", "plan": "stey"}]),
            "`a` uses the plan `stey`, which the bundle does not have; did you mean `stay`?",
        ),
        (
            json!([{"id": "a", "kind": "subplan", "plan": "knot"}]),
            "which contains itself",
        ),
        (
            json!([{"id": "a", "kind": "join", "within": "b"}]),
            "`a` has `within`, which only the runtime sets",
        ),
    ];
    for (nodes, told) in cases {
        let (_, flaws) = expand(&plan(&nodes), &trip());
        assert!(flaws[0].message.contains(told), "{flaws:?}");
        assert_eq!(flaws[0].node.as_deref(), Some("a"));
    }
}

#[test]
fn nesting_depth_is_limited() {
    let flaws = |depth: usize| {
        let node = |place: usize| {
            if place < depth {
                json!({"id": "a", "kind": "subplan", "plan": format!("p{}", place + 1)})
            } else {
                json!({"id": "a", "kind": "agent", "role": "r"})
            }
        };
        let plans = (1..=depth).map(|place| (format!("p{place}"), json!({"nodes": [node(place)]})));
        let plans: serde_json::Value = plans.collect();
        expand(&plan(&json!([node(0)])), &bundle(&plans)).1
    };
    assert_eq!(flaws(DEPTH_MAX), []);
    let refused = flaws(DEPTH_MAX + 1);
    assert!(
        refused[0].message.contains("which makes the plan too large"),
        "{refused:?}"
    );
}

#[test]
fn generated_names_are_short_and_unique() {
    let long = "x".repeat(NAME_CHARS_MAX);
    let taken = BTreeSet::from(["a".to_owned(), "a-2".to_owned(), long.clone()]);
    assert_eq!(unique_name("b", 2, &taken), "b");
    assert_eq!(unique_name("a", 2, &taken), "a-3");
    let short = unique_name(&long, 2, &taken);
    assert_eq!((short.len(), short.ends_with("x-2")), (NAME_CHARS_MAX, true));
}

/// A plan that is only a part of others may not make sense alone, so no learning may choose it for a job.
#[test]
fn a_subplan_is_never_a_learned_shape() {
    let roles = Roles::new(Arc::new(trip())).expect("a bundle");
    let learned = |shape: &str| {
        let receipt = json!({
            "receipt_id": ReceiptId::from_bytes([1; 16]),
            "job_id": JobId::new(1, 1),
            "task_id": TaskId::planning(JobId::new(1, 1)),
            "tenant": "default", "scope": "plan/auto", "bundle": {"family": 0, "exact": 0}, "arm": "treated", "at": 1,
            "exposures": [{
                "signal": SignalId::of_parts(&[b"shape"]), "propensity_milli": 900, "kept": true, "chosen": "drawn",
                "tokens": 1, "polarity": "do", "mean_micro": 1,
                "body": {"action": {"schema": PLAN_SHAPE_SCHEMA, "args": json!({"shape": shape}).to_string()}},
            }],
        });
        let receipt = serde_json::from_value(receipt).expect("a receipt");
        crate::planner::learned_plan(&receipt, &roles).map(str::to_owned)
    };
    assert_eq!(learned("tour").as_deref(), Some("tour"));
    assert_eq!(learned("stay"), None);
    assert_eq!(learned("nowhere"), None);
}
