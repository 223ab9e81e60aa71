//! Tests of recording an eval from a job.

use std::fs;

use anthill_api::eval::{Expect, file_text};
use anthill_contracts::job::spec::Quality;
use serde_json::json;

use super::*;
use crate::evals::{Eval, EvalJob};

#[test]
fn a_recorded_eval_round_trips_its_job() {
    let spec = json!({
        "name": "trip", "goal": "Where to?", "shape": "plan", "params": { "days": 3 }, "budget": { "usd": 0.5, "wall": "2m" },
        "inputs": [{ "path": "evals/trip" }],
        "plan": { "nodes": [
            { "id": "route", "kind": "agent", "role": "router" },
            { "id": "visa", "kind": "agent", "role": "clerk", "deps": ["route"], "when": { "of": "route", "at": "/far", "is": true } },
            { "id": "all", "kind": "join", "deps": ["route", "visa"] },
        ]},
    });
    let spec: JobSpec = serde_json::from_value(spec).expect("a job");
    let expect = Expect {
        score_min: Some(Quality(750)),
        result: serde_json::from_value(json!([{ "at": "/far", "is": false }])).expect("conditions"),
        ..Expect::default()
    };
    let text = file_text(&spec, &expect).expect("it can be written");
    let eval: Eval = toml::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
    assert_eq!(eval.job, EvalJob::Inline(Box::new(spec)));
    assert_eq!(eval.expect, expect);
    for usual in ["tenant", "workers_max", "optional", "rounds", "of = \"\""] {
        assert!(!text.contains(usual), "`{usual}` says nothing: {text}");
    }
}

#[test]
fn eval_path_must_be_new_and_inside_a_bundle() {
    let place = tempfile::tempdir().expect("a folder");
    let bundle = place.path().join("own");
    fs::create_dir_all(bundle.join("evals/kept")).expect("it can be made");
    fs::write(bundle.join("bundle.toml"), "name = \"own\"\n").expect("it can be written");
    fs::write(bundle.join("evals/old.toml"), "").expect("it can be written");
    let told = |path: &str| match parse_eval_path(&place.path().join(path)) {
        Ok((folder, name)) => {
            assert_eq!(folder, bundle);
            name
        }
        Err(problem) => problem.message,
    };
    assert_eq!(told("own/evals/new.toml"), "new");
    for (path, expected) in [
        ("own/new.toml", "expected a path such as `BUNDLE/evals/NAME.toml`"),
        (
            "own/evals/New.toml",
            "expected a path such as `BUNDLE/evals/NAME.toml`",
        ),
        ("evals/new.toml", "it is not inside a bundle"),
        ("own/evals/old.toml", "an eval with this name already exists"),
        ("own/evals/kept.toml", "an eval with this name already exists"),
    ] {
        assert!(told(path).contains(expected), "{path}: {}", told(path));
    }
}
