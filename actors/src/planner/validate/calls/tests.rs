//! Tests that a plan's tool call is validated against its tool and the sources of its arguments.

use anthill_bundle::folder::{self, Files, RuntimeCatalog};
use anthill_bundle::roles::Roles;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::tool::EffectClass;
use serde_json::json;

use super::*;
use crate::planner::{PlanContext, collapse, expand, parse_plan, planner_work_order, validate};
use crate::step_loop::RequestBuilder as _;
use crate::testing::{self, spec};

/// The tools of a node: one that looks through documents, and one that writes.
fn node_tools() -> [ToolSpec; 2] {
    let schema = json!({
        "type": "object", "additionalProperties": false, "required": ["query"],
        "properties": {"query": {"type": "string"}},
    });
    let tool = |name: &str, effect| ToolSpec {
        name: name.to_owned(),
        description: String::new(),
        schema: Arc::new(schema.clone()),
        effect,
    };
    [
        tool("search", EffectClass::Read),
        tool("post_artifact", EffectClass::IdempotentWrite),
    ]
}

/// A bundle with a reader of lines, and a tool that adds them.
fn roles() -> Roles {
    let files = [
        ("bundle.toml", "name = \"sums\"\n"),
        (
            "contracts/lines.json",
            r#"{"type": "object", "additionalProperties": false, "required": ["lines"],
                "properties": {"lines": {"type": "array"}, "unit": {"type": "string"}}}"#,
        ),
        (
            "contracts/found.json",
            r#"{"type": "object", "additionalProperties": false,
                "properties": {"lines": {"type": "array"}, "total": {"type": "number"}, "title": {"type": "string"}}}"#,
        ),
        ("roles/reader.md", "---\nanthill:\n  output: found\n---\nRead.\n"),
        (
            "tools/sum.toml",
            "description = \"Adds.\"\neffect = \"pure\"\narguments = \"lines\"\nprogram = [\"awk\"]\n",
        ),
    ];
    let files: Files = files.map(|(path, text)| (path.to_owned(), text.into())).into();
    let reading = folder::read(&files, &RuntimeCatalog::default());
    assert_eq!(reading.flaws, []);
    let roles = Roles::new(Arc::new(reading.bundle)).expect("the bundle has no flaw");
    roles.with_node_tools(&node_tools())
}

/// A plan with a call in which these keys are others.
fn plan(changed: &Value) -> Plan {
    let mut call = json!({
        "id": "add", "kind": "tool", "deps": ["read"], "tool": "sum",
        "given": {"unit": "EUR"}, "take": {"lines": "read#/lines"},
    });
    for (key, value) in changed.as_object().into_iter().flatten() {
        call[key] = value.clone();
    }
    let nodes = json!({ "nodes": [{"id": "read", "kind": "agent", "role": "reader"}, call] });
    serde_json::from_value(nodes).expect("a plan")
}

#[track_caller]
fn check(changed: &Value, expected: &str) {
    let flaws = validate(&plan(changed), &spec(), &roles(), 1);
    let is_told = flaws.iter().any(|flaw| flaw.message.starts_with(expected));
    assert!(is_told, "expected `{expected}`, found {flaws:#?}");
}

#[test]
fn a_call_is_accepted_and_gets_the_role_of_its_tool() {
    let roles = roles();
    let written = plan(&json!({}));
    assert_eq!(validate(&written, &spec(), &roles, 1), []);
    let (expanded, _) = expand(&written, roles.bundle());
    let call = expanded.node("add").expect("it is there");
    assert_eq!(call.role.as_deref(), Some("tool:sum"));
    assert_eq!(collapse(&expanded), written);
}

/// Arguments are objects of any form, and no provider holds a model to a schema that allows one.
#[test]
fn plan_schema_offers_calls_only_if_tools_exist() {
    let node = |roles: &Roles| {
        let contract = roles.planner().contract(false).expect("plans have one");
        contract.schema.schema["properties"]["nodes"]["items"]["properties"].clone()
    };
    let is_kind = |node: &Value| node["kind"]["oneOf"].to_string().contains("\"tool\"");
    let with_tool = node(&roles());
    let without = node(testing::roles());
    for key in ["tool", "given", "take"] {
        assert!(with_tool[key].is_object() && without[key].is_null(), "{key}");
    }
    assert!(is_kind(&with_tool) && !is_kind(&without));
    // What is said of calls is understood all the same, such as that there is none.
    let text = serde_json::to_string(&testing::plan("single")).expect("a plan is JSON");
    assert!(text.contains("\"given\":{}"), "{text}");
    assert_eq!(parse_plan(&text, testing::roles()), Ok(testing::plan("single")));
}

/// A model can plan a call only of a tool that it has heard of, with what the tool takes.
#[test]
fn the_planner_prompt_lists_the_tools() {
    let told = |roles: &Arc<Roles>| {
        let order = planner_work_order(&spec(), roles, PlanContext::default());
        let prompts = order.into_prompts().expect("the templates can be filled");
        prompts.build_request(&[]).system
    };
    let own = Arc::new(roles());
    let arguments = own.bundle().tools["sum"].arguments.to_string();
    assert!(arguments.contains("\"lines\""), "{arguments}");
    let with_tool = told(&own);
    let (before, listed) = with_tool.split_once("\nTools. ").expect("they have a list");
    let line = format!("\n- `sum`: Adds. Its arguments: {arguments}\n");
    assert!(listed.contains(&line), "{listed}");
    assert!(
        before.contains("\n- `reader`, ") && !before.contains("tool:"),
        "the role of a call is no role that a plan can name: {before}"
    );
    let without = told(testing::roles());
    assert!(!without.contains("Tools. "), "{without}");
}

#[test]
fn a_call_must_match_its_tool() {
    check(
        &json!({"tool": "summ"}),
        "`add` calls `summ`, which neither the bundle nor anthill has; did you mean `sum`?",
    );
    check(
        &json!({"tool": null}),
        "`add` does not specify which tool it calls",
    );
    check(
        &json!({"take": {}}),
        "`add` calls `sum` without `lines`, which it requires",
    );
    check(
        &json!({"given": {"unit": 1}}),
        "`add` calls `sum` with invalid arguments: /unit: ",
    );
    check(
        &json!({"given": {"lines": []}}),
        "`add` calls `sum` with `lines` in both `given` and `take`",
    );
    check(
        &json!({"take": {"lines": "read#/lines", "rate": "params#/rate"}}),
        "`add` calls `sum` with `rate`, which it does not accept",
    );
    check(
        &json!({"role": "reader"}),
        "`add` has a role, but a `tool` is called without an agent",
    );
    check(
        &json!({"instructions": "Fast."}),
        "`add` has instructions, but no agent reads them",
    );
    check(
        &json!({"kind": "reduce", "role": "reader"}),
        "`add` has `tool`, `given` or `take`, which only a `tool` can have",
    );
}

/// Roles could list the tools of the node, and plans could call none of them.
#[test]
fn builtin_tools_are_called_like_bundle_tools() {
    let search = |take: &Value| json!({"tool": "search", "given": {}, "take": take});
    let roles = roles();
    let written = plan(&search(&json!({"query": "read#/title"})));
    assert_eq!(validate(&written, &spec(), &roles, 1), []);
    let without_documents = validate(&written, &spec(), &roles, 0);
    assert_eq!(
        without_documents[0].message,
        "the plan reads documents, but the job has none"
    );
    check(
        &search(&json!({"query": "read#/lines"})),
        "`add` takes `query` from `read#/lines`: `/lines` of its contract `found` is of type `array`",
    );
    check(
        &search(&json!({"words": "read#/title"})),
        "`add` calls `search` without `query`, which it requires",
    );
    check(
        &json!({"tool": "post_artifact"}),
        "`add` calls `post_artifact`, which only agents can call",
    );
    check(
        &json!({"tool": "serach"}),
        "`add` calls `serach`, which neither the bundle nor anthill has; did you mean `search`?",
    );
}

#[test]
fn an_argument_must_exist_in_its_source() {
    let check = |source: &str, expected: &str| {
        let told = format!("`add` takes `lines` from `{source}`: {expected}");
        check(&json!({"take": {"lines": source}}), &told);
    };
    check(
        "read#/total",
        "`/total` of its contract `found` is of type `number`",
    );
    check("read#/rows", "its contract `found` has no `rows`");
    check(
        "read#lines",
        "expected a JSON pointer, which starts with `/`, found `lines`",
    );
    check("note#/lines", "`note` is not among its deps");
}
