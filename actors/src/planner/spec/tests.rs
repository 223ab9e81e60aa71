//! Tests of job spec validation.

use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::{Millis, Usd};

use super::*;
use crate::planner::tests::node;
use crate::testing::{roles, spec};

fn routed(models: &[&str]) -> JobSpec {
    let mut spec = spec();
    let named = models.iter().map(|model| model.parse().expect("a model's name"));
    spec.routing.models = named.collect();
    spec
}

#[test]
fn routing_models_are_limited_and_unique() {
    let refusal = |spec: &JobSpec| validate_spec(spec, roles()).expect_err("it is refused").message;
    assert_eq!(validate_spec(&routed(&[]), roles()), Ok(()));
    assert_eq!(validate_spec(&routed(&["a/small", "a/large"]), roles()), Ok(()));
    assert_eq!(
        refusal(&routed(&["a/small", "b/large", "a/small"])),
        "routing.models lists `a/small` twice"
    );
    let mut many = routed(&[]);
    let names = (0..=RoutingSpec::MODELS_MAX).map(|number| format!("a/{number}").parse::<ModelName>());
    many.routing.models = names.collect::<Result<_, _>>().expect("names of models");
    assert_eq!(
        refusal(&many),
        "routing.models has 9 entries; at most 8 are allowed"
    );
}

#[test]
fn routing_requires_knowledge() {
    let mut spec = routed(&["a/small", "a/large"]);
    spec.knowledge.used = false;
    let refused = validate_spec(&spec, roles()).expect_err("it is refused").message;
    assert!(
        refused.starts_with("routing.models requires `knowledge.use = true`"),
        "{refused}"
    );
}

/// A change to a good spec.
type Change = fn(&mut JobSpec);

/// A spec is refused with this code and message, or not at all.
fn check_specs(table: &[(Change, Option<(&codes::Code, &str)>)]) {
    for (change, expected) in table {
        let mut spec = spec();
        change(&mut spec);
        match (validate_spec(&spec, roles()), expected) {
            (Ok(()), None) => {}
            (Err(problem), Some((code, message))) => {
                assert_eq!(problem.code, *code);
                assert!(problem.message.starts_with(message), "{}", problem.message);
            }
            (result, expected) => panic!("{result:?} instead of {expected:?}"),
        }
    }
}

#[test]
fn texts_and_budgets_of_specs_are_bounded() {
    check_specs(&[
        (|_| {}, None),
        (
            |s| s.name = "A job".to_owned(),
            Some((&codes::SPEC_VALUE, "name `A job`: use 1 to 63")),
        ),
        (
            |s| s.goal = " \n".to_owned(),
            Some((&codes::SPEC_VALUE, "goal is empty")),
        ),
        (
            |s| s.goal = "x".repeat(8193),
            Some((&codes::SPEC_VALUE, "goal has 8193 bytes; at most 8192")),
        ),
        (
            |s| s.goal = "a\u{7}".to_owned(),
            Some((&codes::SPEC_VALUE, "goal contains control characters")),
        ),
        (
            |s| s.budget.tokens_out = Some(0),
            Some((&codes::BUDGET_ZERO, "budget.tokens_out is zero")),
        ),
        (
            |s| s.budget.usd = Some(Usd(0)),
            Some((&codes::BUDGET_ZERO, "budget.usd is zero")),
        ),
        (
            |s| s.budget.wall = Some(Millis(0)),
            Some((&codes::BUDGET_ZERO, "budget.wall is zero")),
        ),
    ]);
}

#[test]
fn inputs_and_numbers_of_specs_are_bounded() {
    check_specs(&[
        (
            |s| s.inputs.clear(),
            Some((&codes::SPEC_VALUE, "inputs is empty")),
        ),
        (
            |s| s.inputs = vec![s.inputs[0].clone(); 65],
            Some((&codes::SPEC_VALUE, "inputs has 65 entries; at most 64")),
        ),
        (
            |s| s.inputs[0].include = vec![String::new()],
            Some((&codes::SPEC_VALUE, "inputs[0].include: at most 64")),
        ),
        (
            |s| s.review.rounds = 9,
            Some((&codes::SPEC_VALUE, "review.rounds is 9; expected 0 to 8")),
        ),
        (
            |s| drop(s.params.insert("claims_max".to_owned(), 0.into())),
            Some((
                &codes::SPEC_VALUE,
                "`params` does not match the bundle's schema: /claims_max: value is less than the minimum of 1",
            )),
        ),
        (
            |s| drop(s.output.insert("claim_max".to_owned(), 9.into())),
            Some((
                &codes::SPEC_KEY,
                "unknown key `claim_max` in `params`; did you mean `claims_max`?",
            )),
        ),
        (
            |s| s.work.workers_max = 0,
            Some((&codes::SPEC_VALUE, "work.workers_max is 0; expected 1 to 1024")),
        ),
        (|s| s.work.priority = WorkSpec::PRIORITY_MAX, None),
        (
            |s| s.work.priority = WorkSpec::PRIORITY_MAX + 1,
            Some((&codes::SPEC_VALUE, "work.priority is 6; expected 1 to 5")),
        ),
        (
            |s| s.work.chunk_bytes = 1,
            Some((
                &codes::SPEC_VALUE,
                "work.chunk_bytes is 1; expected 1024 to 262144",
            )),
        ),
        (
            |s| s.shape = Shape::Named("singel".to_owned()),
            Some((
                &codes::SPEC_VALUE,
                "`shape`: `singel` is not allowed; did you mean `single`?",
            )),
        ),
        (
            |s| s.shape = Shape::Plan,
            Some((&codes::SPEC_VALUE, "shape is `plan`, but there is no `plan`")),
        ),
        (
            |s| s.plan = Some(Plan::default()),
            Some((&codes::SPEC_VALUE, "there is a `plan`, but shape is not")),
        ),
        (
            |s| {
                s.shape = Shape::Plan;
                s.plan = Some(Plan::from_iter(vec![node(
                    "p",
                    anthill_contracts::job::plan::NodeKind::Join,
                    &[],
                )]));
                s.inputs = Vec::<InputSpec>::new();
            },
            None,
        ),
    ]);
}

#[test]
fn text_list_and_round_limits_are_exact() {
    let changes: [fn(&mut JobSpec, usize); 5] = [
        |s, more| s.goal = "x".repeat(JobSpec::GOAL_BYTES_MAX + more),
        |s, more| s.inputs = vec![s.inputs[0].clone(); INPUTS_MAX + more],
        |s, more| s.inputs[0].include = vec!["*.md".to_owned(); PATTERNS_MAX + more],
        |s, more| s.inputs[0].exclude = vec!["x".repeat(PATTERN_BYTES_MAX + more)],
        |s, more| s.review.rounds = ReviewSpec::ROUNDS_MAX + u32::from(more > 0),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        for more in [0, 1] {
            let mut spec = spec();
            change(&mut spec, more);
            let checked = validate_spec(&spec, roles());
            assert_eq!(checked.is_ok(), more == 0, "{number}: {checked:?}");
        }
    }
}
