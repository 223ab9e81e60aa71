//! Tests of plan templates, of every reason for rejecting a plan, and that accepted plans can run.

use std::collections::BTreeSet;

use anthill_contracts::job::plan::{ITEMS_MAX, NODES_MAX};
use proptest::prelude::*;

use super::*;
use crate::step_loop::RequestBuilder as _;
use crate::testing::{self, roles, spec};

fn shaped(shape: Shape) -> JobSpec {
    JobSpec { shape, ..spec() }
}

fn named(name: &str) -> Shape {
    Shape::Named(name.to_owned())
}

pub(super) fn node(id: &str, kind: NodeKind, deps: &[&str]) -> PlanNode {
    PlanNode {
        deps: deps.iter().map(|dep| (*dep).to_owned()).collect(),
        ..PlanNode::new(id, kind)
    }
}

fn role(name: &str) -> String {
    name.to_owned()
}

fn map_reduce_verify() -> Plan {
    testing::plan("map_reduce_verify")
}

fn validated(plan: &Plan, spec: &JobSpec, documents: usize) -> Vec<String> {
    let flaws = validate(plan, spec, roles(), documents);
    flaws.into_iter().map(|flaw| flaw.message).collect()
}

fn found(spec: &JobSpec, documents: usize) -> Option<(Plan, String)> {
    predefined_plan(spec, roles(), documents, None)
}

fn reader(id: &str) -> PlanNode {
    PlanNode {
        role: Some(role("reader")),
        over: Some("documents".to_owned()),
        ..node(id, NodeKind::Map, &["documents"])
    }
}

/// The template's plan with one thing changed.
fn changed(change: impl FnOnce(&mut Vec<PlanNode>)) -> Plan {
    let mut nodes: Vec<PlanNode> = map_reduce_verify().iter().cloned().collect();
    change(&mut nodes);
    Plan::from_iter(nodes)
}

#[test]
fn shapes_have_their_templates() {
    let table = [
        (named("single"), 9, Some("template:single")),
        (named("map_reduce_verify"), 1, Some("template:map_reduce_verify")),
        (Shape::Auto, 0, Some("template:single")),
        (Shape::Auto, 1, Some("template:single")),
        (Shape::Auto, 2, Some("template:map_reduce_verify")),
        (Shape::Model, 2, None),
        (Shape::Plan, 2, None),
    ];
    for (shape, documents, author) in table {
        let found = found(&shaped(shape.clone()), documents);
        assert_eq!(
            found.as_ref().map(|(_, author)| author.as_str()),
            author,
            "{shape:?} {documents}"
        );
        if let Some((plan, _)) = found {
            assert_eq!(
                validated(&plan, &shaped(shape), documents.max(1)),
                Vec::<String>::new()
            );
            assert_eq!(result_node(&plan).map(|node| node.id.as_str()), Some("verify"));
        }
    }
    let plan = testing::plan("single");
    let own = JobSpec {
        plan: Some(plan.clone()),
        ..shaped(Shape::Plan)
    };
    assert_eq!(found(&own, 3), Some((plan, "spec".to_owned())));
}

#[test]
fn plans_without_models_need_no_documents() {
    let fan = PlanNode {
        items: vec!["a".to_owned(), "b".to_owned()],
        ..node("fan", NodeKind::Map, &[])
    };
    let alone = Plan::from_iter(vec![fan.clone()]);
    let joined = Plan::from_iter(vec![fan, node("join", NodeKind::Join, &["fan"])]);
    for plan in [alone, joined] {
        assert_eq!(validated(&plan, &shaped(Shape::Plan), 0), Vec::<String>::new());
    }
}

/// Every plan is refused with this reason among others, in a job that may take 100 steps.
fn check_refused(table: Vec<(Plan, &str)>) {
    let mut spec = shaped(named("map_reduce_verify"));
    spec.budget.steps = Some(100);
    for (plan, expected) in table {
        let reasons = validated(&plan, &spec, 3);
        let is_given = reasons.iter().any(|reason| reason == expected);
        assert!(is_given, "{expected}: {reasons:?}");
    }
}

#[test]
fn names_and_deps_must_form_an_acyclic_graph() {
    check_refused(vec![
        (Plan::default(), "the plan has no nodes"),
        (
            changed(|n| n.extend((0..NODES_MAX).map(|_| node("x", NodeKind::Join, &[])))),
            "the plan has 260 nodes; at most 256 are allowed",
        ),
        (
            changed(|n| n[1].id = "Read it".to_owned()),
            "invalid name `Read it`: expected 1 to 63 characters of a-z, 0-9, - and _",
        ),
        (
            changed(|n| n.push(n[3].clone())),
            "two nodes have the name `verify`",
        ),
        (
            changed(|n| n[1].deps.push("gone".to_owned())),
            "`read` depends on `gone`, which is not in the plan",
        ),
        (
            changed(|n| n[1].deps.push("documents".to_owned())),
            "`read` lists `documents` twice in its deps",
        ),
        (
            changed(|n| n[0].deps.push("verify".to_owned())),
            "the deps form a cycle: `brief` needs `read` needs `documents` needs `verify` needs `brief`",
        ),
        (
            changed(|n| n[1].deps.push("read".to_owned())),
            "the deps form a cycle: `read` needs `read`",
        ),
    ]);
}

/// Whose work a `check` or a `subplan` hands on is looked for along their deps, which must not lead in a circle.
#[test]
fn cycles_through_checks_are_rejected() {
    let over = |id: &str, dep: &str| PlanNode {
        role: Some(role("generalist")),
        over: Some(dep.to_owned()),
        ..node(id, NodeKind::Map, &[dep])
    };
    let waits = |id: &str, dep: &str| PlanNode {
        plan: Some("single".to_owned()),
        ..node(id, NodeKind::Subplan, &[dep])
    };
    check_refused(vec![
        (
            Plan::from_iter([node("a", NodeKind::Check, &["a"]), over("b", "a")]),
            "the deps form a cycle: `a` needs `a`",
        ),
        (
            Plan::from_iter([
                node("a", NodeKind::Check, &["b"]),
                node("b", NodeKind::Check, &["a"]),
                over("c", "b"),
            ]),
            "the deps form a cycle: `a` needs `b` needs `a`",
        ),
        (
            Plan::from_iter([
                node("a", NodeKind::Check, &["b"]),
                waits("b", "a"),
                over("c", "b"),
            ]),
            "the deps form a cycle: `a` needs `b` needs `a`",
        ),
    ]);
}

#[test]
fn nodes_must_fit_their_kind() {
    check_refused(vec![
        (
            changed(|n| n[1].deps.clear()),
            "`read` maps over `documents`, which is not among its deps",
        ),
        (
            changed(|n| n[1].over = Some("brief".to_owned())),
            "the role of `read` reads documents: set `over` to a `list` of documents",
        ),
        (
            changed(|n| n[1].over = None),
            "`read` is a map without `over` and without `items`",
        ),
        (
            changed(|n| n[1].items.push("x".to_owned())),
            "`read` is a map with both `over` and `items`",
        ),
        (
            changed(|n| n[2].items.push("x".to_owned())),
            "`brief` has `over`, `at` or `items`, which only a `map` or a `list` can have",
        ),
        (
            changed(|n| (n[1].over, n[1].items) = (None, vec!["x".to_owned()])),
            "the role of `read` reads documents: set `over` to a `list` of documents",
        ),
        (
            changed(|n| n[1].role = None),
            "`read` maps over `documents` without a role that works on its items",
        ),
        (
            changed(|n| n[1].role = Some(role("writer"))),
            "`read` has role `writer`, which works on the outputs of other nodes, but a node of kind `map` takes `reader`",
        ),
        (
            changed(|n| n[2].role = None),
            "`brief` has no role, but a node of kind `reduce` needs one: `writer`",
        ),
        (
            changed(|n| n[2].role = Some(role("writter"))),
            "`brief` has role `writter`, which the bundle does not have; did you mean `writer`?",
        ),
        (
            changed(|n| n[2].role = Some(role("critic"))),
            "`brief` has role `critic`, which the bundle does not have; known: generalist, reader, writer",
        ),
        (
            changed(|n| n[3].role = Some(role("reader"))),
            "`verify` has role `reader`, but a node of kind `check` takes no role",
        ),
        (
            changed(|n| n[3].review = true),
            "`verify` requests a review, but produces nothing to review",
        ),
        (
            changed(|n| n[0].instructions = Some("List!".to_owned())),
            "`documents` has instructions, but no agent reads them",
        ),
        (
            changed(|n| n[1].instructions = Some("x".repeat(5000))),
            "`read` has 5000 bytes of instructions; at most 4096 are allowed",
        ),
        (
            changed(|n| n[1].instructions = Some(" ".to_owned())),
            "`read` has empty instructions",
        ),
    ]);
}

#[test]
fn invalid_data_flow_and_node_budgets_are_rejected() {
    check_refused(vec![
        (
            changed(|n| n[2].deps = vec!["documents".to_owned()]),
            "`brief` depends on no node that produces output, so it has no input",
        ),
        (
            changed(|n| n[3].deps = vec!["documents".to_owned()]),
            "`verify` must depend on exactly one node, whose output it checks",
        ),
        (
            changed(|n| n[3].deps.push("read".to_owned())),
            "`verify` depends on `read`, but a node of kind `check` cannot use its output",
        ),
        (
            changed(|n| n.truncate(3)),
            "no node of kind `check` depends on `brief`, so its output is never checked",
        ),
        (
            changed(|n| n.truncate(2)),
            "no node uses the per-item output of `read`",
        ),
        (
            changed(|n| n.truncate(1)),
            "`documents` is the final node, but only lists items for other nodes",
        ),
        (
            changed(|n| n.push(node("again", NodeKind::Check, &["brief"]))),
            "the plan has 2 nodes of kind `check`; at most one is allowed",
        ),
        (
            changed(|n| n.push(node("more", NodeKind::Join, &[]))),
            "the result must come from exactly one final node, but there are 2: `verify`, `more`",
        ),
        (
            changed(|n| n[2].optional = true),
            "`brief` cannot be optional: the job's result depends on it",
        ),
        (
            changed(|n| n[1].budget.steps = Some(0)),
            "`read` has a budget of zero in steps",
        ),
        (
            changed(|n| n[1].budget.steps = Some(101)),
            "`read` may spend more steps than the whole job",
        ),
    ]);
}

#[test]
fn items_are_bounded() {
    let over_nothing = |items: Vec<String>| PlanNode {
        items,
        ..node("fan", NodeKind::Map, &[])
    };
    let table = [
        (vec!["x".to_owned(); ITEMS_MAX], None),
        (
            vec!["x".to_owned(); ITEMS_MAX + 1],
            Some("`fan` has 100001 items; at most 100000 are allowed"),
        ),
        (
            vec![String::new()],
            Some("`fan` has an item that is empty or longer than 1024 bytes"),
        ),
        (
            vec!["x".repeat(1025)],
            Some("`fan` has an item that is empty or longer than 1024 bytes"),
        ),
    ];
    for (items, expected) in table {
        let plan = Plan::from_iter(vec![over_nothing(items)]);
        let reasons = validated(&plan, &shaped(Shape::Plan), 0);
        assert_eq!(
            reasons.iter().map(String::as_str).collect::<Vec<_>>(),
            expected.into_iter().collect::<Vec<_>>()
        );
    }
}

#[test]
fn all_violations_are_reported_up_to_a_limit() {
    let bad = |index: usize| PlanNode {
        review: true,
        ..node(&format!("N{index}"), NodeKind::Join, &["gone"])
    };
    let reasons = validated(
        &Plan {
            nodes: (0..99).map(bad).map(Arc::new).collect(),
            on_failure: None,
        },
        &spec(),
        3,
    );
    assert_eq!(reasons.len(), 32);
    let two = validated(&changed(|n| (n[1].role, n[3].review) = (None, true)), &spec(), 3);
    assert_eq!(two.len(), 2, "{two:?}");
}

#[test]
fn only_explicit_plans_are_checked_against_the_budget() {
    let plan = map_reduce_verify();
    let mut spec = shaped(Shape::Plan);
    spec.budget.agents = Some(1);
    let expected = "the plan needs at least 2 agents, but the job may spend only 1";
    assert_eq!(validated(&plan, &spec, 3), [expected]);
    assert_eq!(
        validated(
            &plan,
            &JobSpec {
                shape: Shape::Auto,
                ..spec
            },
            3
        ),
        Vec::<String>::new()
    );
    assert_eq!(
        validated(&plan, &shaped(Shape::Plan), 0),
        ["the plan reads documents, but the job has none"]
    );
}

#[test]
fn several_readers_may_feed_one_writer() {
    let plan = changed(|nodes| {
        nodes.push(reader("again"));
        nodes[2].deps.push("again".to_owned());
    });
    assert_eq!(validated(&plan, &spec(), 3), Vec::<String>::new());
}

#[test]
fn the_planner_prompt_has_a_valid_example() {
    for documents in [1, 5] {
        let refused = ["too many\nnodes".to_owned()];
        let order = planner_work_order(
            &spec(),
            roles(),
            PlanContext {
                documents,
                rejections: &refused,
                ..PlanContext::default()
            },
        );
        let request = order
            .into_prompts()
            .expect("the templates can be filled")
            .build_request(&[]);
        let example: Plan = serde_json::from_value(request.data["example"].clone()).expect("it is a plan");
        assert_eq!(
            validated(&example, &shaped(Shape::Model), documents),
            Vec::<String>::new()
        );
        let Some(anthill_contracts::ports::model::Message::User { text, .. }) = request.messages.first()
        else {
            panic!("the first turn is the user's");
        };
        assert!(text.contains("- too many nodes\n"), "{text}");
        let text = serde_json::to_string(&example).expect("a plan is JSON");
        assert_eq!(parse_plan(&format!("```json\n{text}\n```"), roles()), Ok(example));
    }
}

#[test]
fn a_models_plan_is_parsed_leniently() {
    let text = r#"{"nodes": [
        {"id": "a", "kind": "agent", "role": "generalist", "instructions": " "},
        {"id": "v", "kind": "check", "deps": ["a"], "review": true, "instructions": "Check well."}
    ]}"#;
    let plan = parse_plan(text, roles()).expect("the plan fits its schema");
    assert_eq!(validated(&plan, &shaped(Shape::Model), 1), Vec::<String>::new());
    let table = [
        ("no plan".to_owned(), "the answer contains no JSON object"),
        (
            r#"{"nodes": [{"id": "a", "kind": "magic"}]}"#.to_owned(),
            "/nodes/0/kind:",
        ),
        (
            r#"{"nodes": [], "name": "x"}"#.to_owned(),
            "the answer: Additional properties are not allowed",
        ),
        ("x".repeat(PLAN_BYTES_MAX + 1), "the plan has 262145 bytes"),
    ];
    for (text, expected) in table {
        let reasons = parse_plan(&text, roles()).expect_err("this is no plan");
        assert!(reasons[0].starts_with(expected), "{reasons:?}");
    }
}

/// Nodes whose names, deps, kinds and roles are drawn from small sets, so that some plans are nearly right.
fn any_plan() -> impl Strategy<Value = Plan> {
    let name = prop::sample::select(vec!["documents", "read", "brief", "verify", "x", "Y", ""])
        .prop_map(str::to_owned);
    let kind = prop::sample::select(vec![
        NodeKind::List,
        NodeKind::Map,
        NodeKind::Reduce,
        NodeKind::Agent,
        NodeKind::Check,
        NodeKind::Join,
    ]);
    let role = prop::option::of(prop::sample::select(vec![
        "reader",
        "writer",
        "generalist",
        "critic",
        "nobody",
    ]));
    let role = role.prop_map(|role| role.map(str::to_owned));
    let deps = prop::collection::vec(name.clone(), 0..3);
    let over = prop::option::of(name.clone());
    let items = prop::collection::vec("[a-z]{0,2}", 0..2);
    let any_node =
        (name, kind, role, deps, over, items).prop_map(|(id, kind, role, deps, over, items)| PlanNode {
            role,
            deps,
            over,
            items,
            ..node(&id, kind, &[])
        });
    prop::collection::vec(any_node, 0..7).prop_map(Plan::from_iter)
}

/// Deps and roles added to or taken from a plan that is right.
fn nearly_right() -> impl Strategy<Value = Plan> {
    let edit = (0..5_usize, 0..5_usize, 0..4_u8);
    prop::collection::vec(edit, 0..4).prop_map(|edits| {
        let mut plan = changed(|nodes| {
            nodes.push(reader("again"));
            nodes[2].deps.push("again".to_owned());
        });
        for (node, other, what) in edits {
            let other = plan.nodes[other].id.clone();
            let node = Arc::make_mut(&mut plan.nodes[node]);
            match what {
                0 => node.deps.push(other),
                1 => node.deps.retain(|dep| *dep != other),
                2 => node.role = None,
                _ => node.optional = true,
            }
        }
        plan
    })
}

/// Whether every node can start in some order and ends in the one result.
fn can_be_carried_out(plan: &Plan) -> bool {
    let mut done: BTreeSet<&str> = BTreeSet::new();
    for _ in &plan.nodes {
        let ready = plan
            .nodes
            .iter()
            .filter(|node| node.deps.iter().all(|dep| done.contains(dep.as_str())));
        let ready: Vec<&str> = ready.map(|node| node.id.as_str()).collect();
        done.extend(ready);
    }
    done.len() == plan.nodes.len() && result_node(plan).is_some()
}

proptest! {
    #[test]
    fn accepted_plans_can_be_carried_out(plan in prop_oneof![any_plan(), nearly_right()]) {
        let reasons = validated(&plan, &shaped(Shape::Plan), 3);
        prop_assert!(!reasons.is_empty() || can_be_carried_out(&plan), "{plan:?}");
        let verified = plan.nodes.iter().any(|node| node.kind == NodeKind::Check);
        let writes = plan.nodes.iter().any(|node| matches!(node.kind, NodeKind::Reduce | NodeKind::Agent));
        prop_assert!(!reasons.is_empty() || !writes || verified, "a brief left the plan unchecked: {plan:?}");
    }

    #[test]
    fn any_answer_is_read_without_a_panic(text in "[{}\\[\\]\":,a-z`\n ]{0,200}") {
        let _ = parse_plan(&text, roles());
    }
}

#[test]
fn a_learned_plan_never_overrides_the_spec() {
    let author = |shape, learned| {
        let found = predefined_plan(&shaped(shape), roles(), 5, learned);
        found.map_or_default(|(_, author)| author)
    };
    assert_eq!(author(Shape::Auto, None), "template:map_reduce_verify");
    assert_eq!(author(Shape::Auto, Some("single")), "template:single");
    let asked = named("map_reduce_verify");
    assert_eq!(author(asked, Some("single")), "template:map_reduce_verify");
}
