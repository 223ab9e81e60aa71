//! Tests of merging proposals, and of the properties that every merge satisfies.

use anthill_contracts::id::{ArtifactId, JobId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::artifact::{ContentTrust, ProposedChange};
use anthill_contracts::job::bundle::JSON;
use proptest::prelude::*;
use serde_json::json;

use super::*;

/// Versions of one artifact: each body with that of the version that it was proposed on, or nothing where the owner
/// wrote it.
fn history(versions: &[(&str, Option<&str>)]) -> Vec<Arc<ArtifactVersion>> {
    let job_id = JobId::new(1, 1);
    let owner = TaskId::derive(job_id, "write", None);
    let by = TaskId::derive(job_id, "edit", None);
    let mut parent = None;
    let chain = (1..).zip(versions).map(|(number, (body, base))| {
        let body = Digest::of(body.as_bytes());
        let change = base.map(|base| {
            let base = Digest::of(base.as_bytes());
            Box::new(ProposedChange { owner, base, by })
        });
        Arc::new(ArtifactVersion {
            artifact_id: ArtifactId::derive(owner, "text"),
            name: "text".to_owned(),
            version: number,
            parent: parent.replace(body),
            body,
            bytes: 1,
            owner,
            key: ToolCallId::derive(StepId::derive(owner, number), "post_artifact", ""),
            contract: "text".to_owned(),
            model: "none".to_owned(),
            trust: ContentTrust::Internal,
            change,
        })
    });
    chain.collect()
}

fn merged(contract: &str, [base, newest, proposed]: [&str; 3]) -> MergeOutcome {
    let history = history(&[(base, None), (newest, Some(base))]);
    let bodies = MergeInputs {
        base: base.as_bytes(),
        newest: newest.as_bytes(),
        proposed: proposed.as_bytes(),
    };
    merge(&history, Digest::of(base.as_bytes()), contract, bodies)
}

fn merged_data(sides: [Value; 3]) -> Result<Value, MergeOutcome> {
    let [base, newest, proposed] = sides.map(|side| side.to_string());
    match merged(JSON, [&base, &newest, &proposed]) {
        MergeOutcome::Merged(body) => Ok(serde_json::from_slice(&body).expect("data stays data")),
        refused => Err(refused),
    }
}

#[test]
fn changes_to_different_lines_are_merged() {
    let text = merged(TEXT, ["a\nb\nc\n", "A\nb\nc\n", "a\nb\nC\n"]);
    assert_eq!(text, MergeOutcome::Merged(b"A\nb\nC\n".to_vec()));
    let script = |source: &str| json!({"path": "a.sh", "source": source, "left": {}});
    let sides = [
        script("one\ntwo\nthree"),
        script("ONE\ntwo\nthree"),
        script("one\ntwo\nTHREE"),
    ];
    assert_eq!(merged_data(sides), Ok(script("ONE\ntwo\nTHREE")));
}

#[test]
fn a_long_integer_keeps_its_digits() {
    let side = |a: u8, b: u8| format!(r#"{{"a": {a}, "b": {b}, "sim": 89014103211118510720}}"#);
    let expected = json!({ "a": 1, "b": 2, "sim": "89014103211118510720" });
    assert_eq!(
        merged(JSON, [&side(0, 0), &side(1, 0), &side(0, 2)]),
        MergeOutcome::Merged(encode_body(&expected))
    );
}

#[test]
fn fields_are_merged_by_their_names() {
    let sides = [
        json!({"kept": 1, "gone": 1, "list": [1]}),
        json!({"kept": 1, "list": [1], "notes": {"a": "x"}}),
        json!({"kept": 2, "gone": 1, "list": [1, 2], "notes": {"b": "y"}}),
    ];
    let expected = json!({"kept": 2, "list": [1, 2], "notes": {"a": "x", "b": "y"}});
    assert_eq!(merged_data(sides), Ok(expected));
}

#[test]
fn additions_in_the_same_place_are_all_kept() {
    for [base, newest, proposed, expected] in [
        [json!([]), json!([1, 2]), json!([3]), json!([1, 2, 3])],
        [json!([1, 2]), json!([2, 3]), json!([1, 2, 4]), json!([2, 3, 4])],
        [json!([1]), json!([2]), json!([2]), json!([2])],
        [json!("a"), json!("a\nb"), json!("a\nc"), json!("a\nb\nc")],
        [
            json!("a\r\n"),
            json!("a\r\nb\r\nc\r\n"),
            json!("a\r\nb\r\n"),
            json!("a\r\nb\r\nc\r\n"),
        ],
    ] {
        let sides = [base, newest, proposed].map(|side| json!({ "field": side }));
        assert_eq!(merged_data(sides), Ok(json!({ "field": expected })));
    }
    assert_eq!(
        merged(TEXT, ["", "a", "b"]),
        MergeOutcome::Merged(b"a\nb".to_vec())
    );
}

#[test]
fn overlapping_changes_are_reported_as_conflicts() {
    let line = merged(TEXT, ["a\nb\nc\n", "a\nX\nc\n", "a\nY\nc\n"]);
    assert_eq!(line, MergeOutcome::Conflict("in line 2".to_owned()));
    for (sides, place) in [
        ([json!({"a": 1}), json!({"a": 2}), json!({"a": 3})], "at `/a`"),
        ([json!({"a": 1}), json!({}), json!({"a": 3})], "at `/a`"),
        (
            [json!({"a": "x"}), json!({"a": "y"}), json!({"a": "z"})],
            "in line 1 of `/a`",
        ),
        ([json!([1]), json!([2]), json!([3])], "as a whole"),
        ([json!([1, 2]), json!([2, 3]), json!([2, 4])], "as a whole"),
        ([json!([]), json!([1]), json!([1])], "as a whole"),
        (
            [
                json!({"l": [], "n": 0}),
                json!({"l": [1], "n": 1}),
                json!({"l": [2], "n": 1}),
            ],
            "to a list or text, and to a number that may count its entries",
        ),
        ([json!([]), json!([1]), json!([1, 2])], "as a whole"),
        (
            [json!({"a": ""}), json!({"a": "yes"}), json!({"a": "no"})],
            "at `/a`",
        ),
    ] {
        assert_eq!(merged_data(sides), Err(MergeOutcome::Conflict(place.to_owned())));
    }
}

#[test]
fn proposal_base_must_be_in_the_current_history() {
    let behind = |versions: &[(&str, Option<&str>)], base: &str| {
        versions_behind(&history(versions), Digest::of(base.as_bytes()))
    };
    let changed = [("a", None), ("b", Some("a")), ("c", Some("a"))];
    assert_eq!(behind(&changed, "c"), Some(0));
    assert_eq!(behind(&changed, "a"), Some(2));
    assert_eq!(behind(&changed, "other"), None, "there was no such version");
    let anew = [("a", None), ("b", Some("a")), ("c", None)];
    assert_eq!(behind(&anew, "b"), None, "its owner has written it anew");
    // The owner's work was taken from an earlier job.
    assert_eq!(behind(&[], "a"), Some(0));
    assert_eq!(behind(&[("b", Some("a"))], "a"), Some(1));
    assert_eq!(behind(&[("b", Some("a"))], "other"), None);
}

#[test]
fn a_proposal_too_far_behind_is_stale() {
    let bodies = MergeInputs {
        base: b"a\nb\nc",
        newest: b"A\nb\nc",
        proposed: b"a\nb\nC",
    };
    for more in [0, 1] {
        let numbers: Vec<String> = (0..VERSIONS_BEHIND_MAX + more).map(|n| n.to_string()).collect();
        let changes = numbers.iter().map(|body| (body.as_str(), Some("a\nb\nc")));
        let versions: Vec<(&str, Option<&str>)> = [("a\nb\nc", None)].into_iter().chain(changes).collect();
        let merge = merge(&history(&versions), Digest::of(b"a\nb\nc"), TEXT, bodies);
        assert_eq!(matches!(merge, MergeOutcome::Stale(_)), more > 0, "{merge:?}");
    }
}

/// A text of a few lines, so that lines are often the same.
fn text() -> impl Strategy<Value = String> {
    prop::collection::vec("[ab]\n", 0..6).prop_map(|lines| lines.concat())
}

/// Some fields, of which any may be missing.
fn fields() -> impl Strategy<Value = Value> {
    let field = prop_oneof![
        text().prop_map(Value::from),
        (0..3_i32).prop_map(Value::from),
        Just(json!({"in": 1})),
        Just(json!({"in": 2, "more": 1})),
    ];
    prop::collection::btree_map("[xyz]", field, 0..4).prop_map(|fields| fields.into_iter().collect::<Value>())
}

proptest! {
    #[test]
    fn a_side_that_has_changed_nothing_takes_the_other(base in text(), other in text()) {
        let whole = MergeOutcome::Merged(other.clone().into_bytes());
        for sides in [[&*base, &other, &base], [&*base, &base, &other], [&*base, &other, &other]] {
            prop_assert_eq!(merged(TEXT, sides), whole.clone());
        }
    }

    /// Which of two proposals is merged first decides only the order of their additions.
    #[test]
    fn the_order_of_proposals_loses_nothing(base in fields(), one in fields(), other in fields()) {
        let first = merged_data([base.clone(), one.clone(), other.clone()]);
        let second = merged_data([base, other, one]);
        prop_assert_eq!(first.is_ok(), second.is_ok());
        let letters = |merged: Value| {
            let mut letters = merged.to_string().into_bytes();
            letters.sort_unstable();
            letters
        };
        prop_assert_eq!(first.ok().map(letters), second.ok().map(letters));
    }

    /// Whatever others have changed in a field, a change of another field comes through.
    #[test]
    fn changes_of_different_fields_never_conflict(base in fields(), theirs in text(), own in text()) {
        let with = |name: &str, text: &str| {
            let mut value = base.clone();
            value[name] = text.into();
            value
        };
        let merged = merged_data([base.clone(), with("x", &theirs), with("new", &own)]);
        let mut both = with("x", &theirs);
        both["new"] = own.into();
        prop_assert_eq!(merged, Ok(both));
    }
}

#[test]
fn a_total_that_both_sides_have_changed_is_a_conflict() {
    let texts = [
        "- a\n\nTotal: 1\n",
        "- a\n- b\n\nTotal: 2\n",
        "- a\n- c\n\nTotal: 2\n",
    ];
    assert!(matches!(merged(TEXT, texts), MergeOutcome::Conflict(place) if place.contains("Total: 2")));
    assert!(merged_data(texts.map(|text| json!({ "text": text }))).is_err());
    assert!(
        merged_data([[1, 1], [2, 1], [1, 2]].map(|[a, b]| json!({ "a": a, "b": b, "sum": a + b }))).is_err()
    );
    assert!(matches!(
        merged(TEXT, [texts[0], texts[1], texts[1]]),
        MergeOutcome::Merged(_)
    ));
}
