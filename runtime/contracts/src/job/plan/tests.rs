//! Tests of evaluating conditions, converting list elements into items, and loading plans of older versions.

use serde_json::json;

use super::*;

fn condition(value: Value) -> PlanCondition {
    serde_json::from_value(value).expect("a condition")
}

#[test]
fn conditions_compare_values_with_constants() {
    let output = json!({"urgency": "high", "score": 0.5, "count": 1, "open": true, "none": null});
    let cases = [
        (json!({"of": "a", "at": "/urgency", "is": "high"}), true),
        (json!({"of": "a", "at": "/urgency", "is": "low"}), false),
        (json!({"of": "a", "at": "/urgency", "not": "low"}), true),
        (json!({"of": "a", "at": "/urgency", "not": "high"}), false),
        (json!({"of": "a", "at": "/missing", "is": "high"}), false),
        (json!({"of": "a", "at": "/missing", "not": "high"}), true),
        (json!({"of": "a", "at": "/score", "above": 0.4}), true),
        (json!({"of": "a", "at": "/score", "above": 0.5}), false),
        (json!({"of": "a", "at": "/score", "below": 1}), true),
        (json!({"of": "a", "at": "/urgency", "below": 1}), false),
        (json!({"of": "a", "at": "/missing", "below": 1}), false),
        (json!({"of": "a", "at": "/count", "is": 1.0}), true),
        (json!({"of": "a", "at": "/count", "is": "1"}), false),
        (json!({"of": "a", "at": "/open", "is": true}), true),
        (json!({"of": "a", "at": "/none", "not": true}), true),
    ];
    for (written, holds) in cases {
        assert_eq!(condition(written.clone()).holds(&output), holds, "{written}");
    }
    let whole = condition(json!({"of": "a", "is": "yes"}));
    assert!(whole.holds(&json!("yes")) && !whole.holds(&json!("no")));
    assert_eq!(
        condition(json!({"of": "a", "at": "/b", "is": "yes"})).to_string(),
        "`a/b` is `yes`"
    );
}

#[test]
fn conditions_compare_large_integers() {
    let id = 1_234_567_890_123_456_789_i64;
    let holds =
        |key: &str, constant: i64, value: Value| condition(json!({"of": "a", key: constant})).holds(&value);
    assert!(holds("is", id, json!(id)) && !holds("is", id, json!(id - 1)));
    assert!(holds("above", id, json!(id + 1)));
    assert!(holds("above", id, json!("123456789012345678901")));
    assert!(holds("below", 0, json!("-123456789012345678901")));
    assert!(!holds("above", 0, json!("12")) && !holds("below", 0, json!("-")));
    let is = |text: &str, value: f64| condition(json!({"of": "a", "is": text})).holds(&json!(value));
    assert!(is("100000000000000000000", 1e20) && !is("100000000000000000001", 1e20) && !is("5", 5.0));
}

#[test]
fn elements_become_items_without_losing_data() {
    let cases = [
        (json!("Rome"), "Rome", None),
        (
            json!({"days": 3, "name": "Rome"}),
            "Rome",
            Some(json!({"days": 3, "name": "Rome"})),
        ),
        (json!({"days": 3}), r#"{"days":3}"#, Some(json!({"days": 3}))),
        (json!(7), "7", Some(json!(7))),
        (json!("two\nlines"), "two", Some(json!("two\nlines"))),
    ];
    for (element, label, value) in cases {
        let item = MapItem::of_value(element);
        assert_eq!((item.label.as_str(), &item.value), (label, &value));
    }
    assert_eq!(MapItem::of_value(json!("two\nlines")).text(), "two\nlines");
}

#[test]
fn long_label_is_truncated_but_its_text_is_kept() {
    for (chars, is_cut) in [(LABEL_CHARS_MAX, false), (LABEL_CHARS_MAX + 1, true)] {
        let item = MapItem::of_value(json!("é".repeat(chars)));
        assert_eq!(item.label.chars().count(), LABEL_CHARS_MAX);
        assert_eq!(
            (item.value.is_some(), item.text().chars().count()),
            (is_cut, chars)
        );
    }
}

#[test]
fn lists_come_from_inputs_texts_and_outputs() {
    let plan: Plan = serde_json::from_value(json!({"nodes": [
        {"id": "files", "kind": "documents"},
        {"id": "cities", "kind": "agent", "role": "r"},
        {"id": "names", "kind": "list", "deps": ["cities"], "over": "cities", "at": "/names"},
        {"id": "read", "kind": "map", "role": "r", "deps": ["files"], "over": "files"},
        {"id": "visit", "kind": "map", "role": "r", "deps": ["names"], "over": "names"},
        {"id": "stay", "kind": "map", "role": "r", "deps": ["cities"], "over": "cities"},
        {"id": "say", "kind": "map", "items": ["a"]},
    ]}))
    .expect("a plan of an older version loads");
    let source = |id: &str| plan.source_of(plan.node(id).expect("a node"));
    assert_eq!(source("read"), ListSource::Inputs);
    let names = ListSource::Output {
        of: "cities",
        at: "/names",
    };
    assert_eq!((source("names"), source("visit")), (names, names));
    assert_eq!(source("stay"), ListSource::Output { of: "cities", at: "" });
    assert_eq!(source("say"), ListSource::Written(&["a".to_owned()]));
}

#[test]
fn a_renamed_node_takes_its_arguments_from_renamed_nodes() {
    let take = |places: [&str; 3]| -> BTreeMap<String, String> {
        let names = ["one", "two", "three"].map(str::to_owned);
        names.into_iter().zip(places.map(str::to_owned)).collect()
    };
    let node = PlanNode {
        take: take(["read#/lines", "read#", "params#/read"]),
        ..PlanNode::new("sum", NodeKind::Tool)
    };
    let renamed = node.renamed(|name| format!("trip-{name}"));
    assert_eq!(
        renamed.take,
        take(["trip-read#/lines", "trip-read#", "params#/read"])
    );
    assert_eq!(node.takes_from().collect::<Vec<_>>(), ["read", "read"]);
}

#[test]
fn ancestors_are_listed_nearest_first() {
    let plan = json!({"nodes": [
        {"id": "list", "kind": "list"},
        {"id": "read", "kind": "map", "deps": ["list"]},
        {"id": "other", "kind": "agent"},
        {"id": "plan", "kind": "reduce", "deps": ["read"]},
        {"id": "mend", "kind": "map", "deps": ["plan", "read"]},
    ]});
    let plan: Plan = serde_json::from_value(plan).expect("a plan");
    let before = |id: &str| {
        let nodes = plan.transitive_deps(plan.node(id).expect("it is there"));
        nodes.iter().map(|node| node.id.clone()).collect::<Vec<_>>()
    };
    assert_eq!(before("mend"), ["plan", "read", "list"]);
    assert_eq!(before("list"), [""; 0]);
}

#[test]
fn element_and_document_with_one_path_share_a_name() {
    for more in [0, 1] {
        let path = "x".repeat(LABEL_CHARS_MAX + more);
        let element = MapItem::of_value(json!({ "path": path }));
        let document = MapItem::inline(&*path);
        assert_eq!(element.name(), document.name());
        assert_eq!(document.name().len(), LABEL_CHARS_MAX);
    }
    assert_eq!(MapItem::inline("ä b ").name(), "ä b");
}
