//! Tests of plan validation: limits on texts, rounds and reported violations, and the requirements for proposals.

use std::sync::Arc;

use anthill_bundle::folder::{self, Files, RuntimeCatalog};
use anthill_contracts::job::budget::Millis;
use anthill_contracts::job::plan::{Constant, PlanCondition, REPLY_BYTES_MAX, ROUNDS_MAX};

use super::questions::{CHOICE_BYTES_MAX, CHOICES_MAX, WAIT_MAX};
use super::references::ITEM_BYTES_MAX;
use super::*;
use crate::planner::tests::node;
use crate::testing::{plan, roles, spec};

fn reasons(plan: &Plan) -> Vec<String> {
    let spec = JobSpec {
        shape: Shape::Plan,
        ..spec()
    };
    PlanViolation::reasons(&validate(plan, &spec, roles(), 3))
}

#[test]
fn text_limits_are_exact() {
    for more in [0, 1] {
        let mut instructed = plan("map_reduce_verify");
        let text = "x".repeat(INSTRUCTIONS_BYTES_MAX + more);
        Arc::make_mut(&mut instructed.nodes[1]).instructions = Some(text);
        let listed = Plan::from_iter([PlanNode {
            items: vec!["x".repeat(ITEM_BYTES_MAX + more)],
            ..node("fan", NodeKind::Map, &[])
        }]);
        for plan in [instructed, listed] {
            let reasons = reasons(&plan);
            assert_eq!(reasons.len(), more, "{reasons:?}");
        }
    }
}

#[test]
fn a_long_name_is_truncated_when_quoted() {
    let whole = "x".repeat(QUOTED_CHARS_MAX);
    assert_eq!(quote_name(&whole), format!("`{whole}`"));
    assert_eq!(quote_name(&format!("{whole}x")), format!("`{whole}`"));
}

#[test]
fn reported_violations_are_limited() {
    let unknown: Vec<String> = (0..=VIOLATIONS_MAX).map(|number| format!("n{number}")).collect();
    let unknown: Vec<&str> = unknown.iter().map(String::as_str).collect();
    let plan = Plan::from_iter([node("end", NodeKind::Join, &unknown)]);
    assert_eq!(reasons(&plan).len(), VIOLATIONS_MAX);
}

#[test]
fn subplan_rounds_are_limited() {
    for (rounds, is_refused) in [(0, true), (1, false), (ROUNDS_MAX, false), (ROUNDS_MAX + 1, true)] {
        let again = PlanNode {
            plan: Some("single".to_owned()),
            until: Some(PlanCondition {
                above: Some(0.into()),
                ..PlanCondition::default()
            }),
            rounds_max: Some(rounds),
            ..node("again", NodeKind::Subplan, &[])
        };
        let reasons = reasons(&Plan::from_iter([again]));
        let of_rounds = reasons.iter().any(|reason| reason.contains("`rounds_max = "));
        assert_eq!(of_rounds, is_refused, "{rounds}: {reasons:?}");
    }
}

/// Roles of which some change the texts of others.
fn editing() -> Roles {
    let role = |keys: &str| format!("---\nanthill:\n  {keys}\n---\nDo it.\n");
    let files = [
        ("bundle.toml", "name = \"edited\"\n".to_owned()),
        ("roles/writer.md", role("input: none")),
        ("roles/reader.md", role("input: item")),
        ("roles/editor.md", role("input: item\n  proposes: true")),
        ("roles/fixer.md", role("proposes: true")),
        ("roles/joiner.md", role("input: outputs")),
    ];
    let files: Files = files
        .map(|(path, text)| (path.to_owned(), text.into_bytes()))
        .into();
    let reading = folder::read(&files, &RuntimeCatalog::default());
    assert_eq!(reading.flaws, []);
    Roles::new(Arc::new(reading.bundle)).expect("the bundle has no flaw")
}

#[test]
fn a_proposal_needs_something_to_change_and_a_review() {
    let roles = editing();
    let by = |role: &str, node: PlanNode| PlanNode {
        role: Some(role.to_owned()),
        items: if node.kind == NodeKind::Map {
            vec!["a".to_owned()]
        } else {
            Vec::new()
        },
        review: true,
        ..node
    };
    let writer = || by("writer", node("write", NodeKind::Agent, &[]));
    let reader = || by("reader", node("read", NodeKind::Map, &[]));
    let editor = |deps: &[&str]| by("editor", node("edit", NodeKind::Map, deps));
    let unreviewed = PlanNode {
        review: false,
        ..editor(&["write"])
    };
    let fixer = by("fixer", node("edit", NodeKind::Agent, &["read"]));
    let cases = [
        ([writer(), editor(&["write"])], None),
        ([reader(), editor(&["read"])], None),
        (
            [writer(), editor(&[])],
            Some("`edit` proposes changes to `text`, which no earlier node produces: "),
        ),
        (
            [writer(), unreviewed],
            Some("`edit` proposes changes, which apply only after a review: "),
        ),
        (
            [reader(), fixer],
            Some("`edit` proposes a change to `text`, but `read` produces one per item: "),
        ),
    ];
    for ([maker, editor], expected) in cases {
        let joiner = by("joiner", node("end", NodeKind::Reduce, &[&maker.id, "edit"]));
        let plan = Plan::from_iter([maker, editor, joiner]);
        let spec = JobSpec {
            shape: Shape::Plan,
            ..spec()
        };
        let reasons = PlanViolation::reasons(&validate(&plan, &spec, &roles, 3));
        assert_eq!(reasons.len(), usize::from(expected.is_some()), "{reasons:?}");
        if let Some(expected) = expected {
            assert!(reasons[0].starts_with(expected), "{reasons:?}");
        }
    }
}

/// What is wrong with a plan that ends where a person says yes, with its question changed.
fn asking(change: impl FnOnce(&mut PlanNode)) -> Vec<String> {
    let mut ask = PlanNode {
        instructions: Some("Publish it?".to_owned()),
        choices: vec!["yes".to_owned(), "no".to_owned()],
        wait: Some(Millis(1)),
        otherwise: Some("no".to_owned()),
        ..node("approve", NodeKind::Ask, &[])
    };
    change(&mut ask);
    let when = PlanCondition {
        of: "approve".to_owned(),
        is: Some(Constant::Text("yes".to_owned())),
        ..PlanCondition::default()
    };
    let end = PlanNode {
        when: Some(when),
        ..node("end", NodeKind::Join, &["approve"])
    };
    reasons(&Plan::from_iter([ask, end]))
}

#[test]
fn questions_and_their_choices_are_validated() {
    assert_eq!(asking(|_| {}), [""; 0]);
    let year = Millis::from(WAIT_MAX);
    let others = |count: usize| -> Vec<String> {
        let others = (2..count).map(|number| number.to_string());
        ["yes", "no"]
            .map(str::to_owned)
            .into_iter()
            .chain(others)
            .collect()
    };
    let free = |ask: &mut PlanNode, bytes| {
        (ask.choices, ask.otherwise) = (Vec::new(), Some("x".repeat(bytes)));
    };
    assert_eq!(asking(|ask| ask.choices = others(CHOICES_MAX)), [""; 0]);
    assert_eq!(
        asking(|ask| ask.choices.push("x".repeat(CHOICE_BYTES_MAX))),
        [""; 0]
    );
    assert_eq!(asking(|ask| ask.wait = Some(year)), [""; 0]);
    assert_eq!(asking(|ask| free(ask, REPLY_BYTES_MAX)), [""; 0]);
    let cases = [
        (asking(|ask| ask.instructions = None), "has no question"),
        (
            asking(|ask| ask.choices = others(CHOICES_MAX + 1)),
            "has 17 choices",
        ),
        (
            asking(|ask| ask.choices.push("x".repeat(CHOICE_BYTES_MAX + 1))),
            "has a choice that is empty",
        ),
        (
            asking(|ask| ask.choices.push("no".to_owned())),
            "offers `no` twice",
        ),
        (
            asking(|ask| ask.wait = Some(Millis(year.0 + 1))),
            "expected 1ms to one year",
        ),
        (asking(|ask| ask.wait = None), "has `otherwise`, but no `wait`"),
        (
            asking(|ask| ask.otherwise = Some("maybe".to_owned())),
            "has `maybe` as `otherwise`",
        ),
        (
            asking(|ask| free(ask, REPLY_BYTES_MAX + 1)),
            "as `otherwise`, which is not a valid answer",
        ),
        (
            asking(|ask| ask.choices[0] = "ja".to_owned()),
            "on an answer that `approve` does not offer",
        ),
        (
            asking(|ask| ask.kind = NodeKind::Join),
            "which only an `ask` can have",
        ),
    ];
    for (reasons, expected) in cases {
        assert!(
            reasons.iter().any(|reason| reason.contains(expected)),
            "{expected}: {reasons:?}"
        );
    }
}
