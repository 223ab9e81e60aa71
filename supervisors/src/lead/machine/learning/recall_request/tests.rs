//! The contents of an agent's recall request, by role and model.

use super::*;
use crate::testing::roles;

fn spec(model: &str) -> JobSpec {
    serde_json::from_value(serde_json::json!({"name": "t", "goal": "why?", "model": model})).expect("a spec")
}

fn agent<'a>(kind: AgentKind, spec: &'a JobSpec, author: Option<&'a str>) -> AgentProfile<'a> {
    AgentProfile {
        kind,
        spec,
        node: None,
        author,
        roles: roles(),
        document_kind: Some("html"),
        documents: 5,
        tools: &[],
        routed_model: None,
        rejected_model: None,
        level: DegradationLevel::Usual,
    }
}

fn reader(spec: &JobSpec) -> (AgentProfile<'_>, &ReadyRole) {
    let agent = agent(AgentKind::Worker, spec, Some("reader"));
    (agent, agent.role().expect("a role of a model"))
}

#[test]
fn scope_names_the_action_and_its_object() {
    let spec = spec("builtin/extract");
    let scope = |kind, author| {
        let agent = agent(kind, &spec, author);
        let role = agent.role().expect("somebody who asks a model");
        agent.scope(role).expect("a scope").to_string()
    };
    assert_eq!(scope(AgentKind::Worker, Some("reader")), "read/html");
    assert_eq!(scope(AgentKind::Worker, Some("writer")), "write/brief");
    assert_eq!(scope(AgentKind::Worker, Some("generalist")), "answer/brief");
    assert_eq!(scope(AgentKind::Critic, Some("reader")), "review/findings");
    assert_eq!(scope(AgentKind::Planner, None), "plan/auto");
}

#[test]
fn programs_get_strategies_and_models_get_text() {
    let program = spec("builtin/extract");
    let model = spec("anthropic/claude-sonnet-4-5");
    let (agent_of_program, role) = reader(&program);
    assert!(!agent_of_program.follows_lessons(role));
    assert_eq!(agent_of_program.schemas(role), ["extract_strategy"]);
    let (agent_of_model, role) = reader(&model);
    assert!(agent_of_model.follows_lessons(role));
    assert_eq!(agent_of_model.schemas(role), Vec::<String>::new());
    let planner = agent(AgentKind::Planner, &model, None);
    let role = planner.role().expect("the role that plans");
    assert_eq!(planner.schemas(role), [PLAN_SHAPE_SCHEMA]);
}

#[test]
fn task_state_has_the_keys_for_triggers() {
    let spec = spec("ollama/llama3");
    let (agent, role) = reader(&spec);
    let expected = [
        ("document_kind", "html"),
        ("documents", "few"),
        ("model_family", "ollama/llama"),
        ("role", "reader"),
    ];
    let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert_eq!(agent.attributes(role), BTreeMap::from(expected));
}

fn routed_spec() -> JobSpec {
    let mut spec = spec("builtin/extract");
    spec.routing.models = ["ollama/llama3", "builtin/extract"]
        .map(|name| name.parse().expect("a model's name"))
        .into();
    spec
}

#[test]
fn each_model_option_lists_its_capabilities() {
    let spec = routed_spec();
    let (worker, role) = reader(&spec);
    let options = worker.model_options(role, &Prices::new());
    let [llama, program] = options.as_slice() else {
        panic!("an option for each model: {options:?}");
    };
    assert_eq!(llama.model.to_string(), "ollama/llama3");
    assert!(llama.reads_text && !program.reads_text);
    assert_eq!(llama.state["model_family"], "ollama/llama");
    assert_eq!(program.schemas, ["extract_strategy"]);
    assert_ne!(llama.bundle, program.bundle);
    assert_eq!(
        llama.price, None,
        "a model without a price is no reason not to ask"
    );
}

#[test]
fn models_up_to_the_rejected_one_are_excluded() {
    let mut spec = routed_spec();
    spec.routing
        .models
        .push("openai/large".parse().expect("a model's name"));
    let (worker, role) = reader(&spec);
    let refused = |rejected_model: Option<&ModelName>, level: DegradationLevel| {
        let worker = AgentProfile {
            rejected_model,
            level,
            ..worker
        };
        let options = worker.model_options(role, &Prices::new());
        options.iter().map(|option| option.refused).collect::<Vec<_>>()
    };
    assert_eq!(refused(None, DegradationLevel::Usual), [false, false, false]);
    assert_eq!(refused(None, DegradationLevel::SmallModels), [false]);
    for level in [DegradationLevel::Usual, DegradationLevel::SmallModels] {
        let middle = spec.routing.models.get(1);
        assert_eq!(refused(middle, level), [true, true, false], "{level:?}");
    }
}

#[test]
fn critics_and_planners_keep_their_model() {
    let spec = routed_spec();
    for kind in [AgentKind::Critic, AgentKind::Planner] {
        let one = agent(kind, &spec, Some("reader"));
        let role = one.role().expect("a role of a model");
        assert!(one.model_options(role, &Prices::new()).is_empty());
        assert_eq!(one.model(), &spec.model);
    }
}

#[test]
fn routed_worker_has_its_models_capabilities() {
    let spec = routed_spec();
    let (usual, role) = reader(&spec);
    assert_eq!(usual.model(), &spec.model, "it is one of the list");
    let routed = AgentProfile {
        routed_model: spec.routing.models.first(),
        ..usual
    };
    assert!(routed.follows_lessons(role));
    assert_eq!(routed.schemas(role), Vec::<String>::new());
}

#[test]
fn an_item_is_described_by_its_values() {
    let ticket = serde_json::json!({ "body": "The saddle wobbles.", "id": "T-1", "tags": ["bike", 412] });
    assert_eq!(
        item_text(&MapItem::of_value(ticket)),
        "The saddle wobbles.\nT-1\nbike\n412"
    );
}
