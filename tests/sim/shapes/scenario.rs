//! The job of a history, and its roles.

use std::sync::{Arc, OnceLock};

use anthill_bundle::roles::Roles;
use anthill_contracts::job::bundle::{Bundle, CheckSpec, RoleRunner, RoleSpec, TEXT, WorkerRun};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::shape::SELECTION;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::wait::LEAD_TOOLS;
use serde_json::{Value, json};

use super::workers::WORKER_ROLE;
use crate::rng::Dice;

/// Returns the roles of every job.
pub(super) fn roles() -> &'static Arc<Roles> {
    static ROLES: OnceLock<Arc<Roles>> = OnceLock::new();
    ROLES.get_or_init(|| {
        let roles = [
            "plain",
            "checked",
            "picker",
            "parent",
            "peer",
            "chief",
            "sublead",
            "scribe",
            "watcher",
            WORKER_ROLE,
        ]
        .map(|name| {
            let role = RoleSpec {
                output: if name == "picker" { SELECTION } else { TEXT }.to_owned(),
                checks: Vec::from_iter((name == "checked").then(check)),
                tools: LEAD_TOOLS.map(str::to_owned).into(),
                run: if name == WORKER_ROLE {
                    RoleRunner::Worker(WorkerRun::default())
                } else {
                    RoleRunner::Model
                },
                delegates: match name {
                    "chief" => vec!["sublead".to_owned()],
                    "sublead" => vec!["scribe".to_owned()],
                    _ => Vec::new(),
                },
                spread: ["sublead", "scribe"].contains(&name),
                restarts: (name == "sublead").then_some(1),
                required: name == "scribe",
                ..RoleSpec::default()
            };
            (name.to_owned(), Arc::new(role))
        });
        let bundle = Bundle {
            roles: roles.into(),
            ..Bundle::default()
        };
        Arc::new(Roles::new(Arc::new(bundle)).expect("the bundle is valid"))
    })
}

fn check() -> CheckSpec {
    CheckSpec::Program(serde_json::from_value(json!({ "program": ["simulated"] })).expect("a program"))
}

/// Draws a job and its plan.
pub(super) fn draw(dice: &mut Dice) -> (Arc<JobSpec>, Plan) {
    let budget = json!({ "tokens_out": dice.one_in(6).then(|| dice.between(100, 1_500)) });
    let work = json!({ "workers_max": dice.pick(&[1, 3, 16]), "attempts_max": 1_000 });
    let spec = json!({ "name": "sim", "goal": "think", "budget": budget, "work": work, "knowledge": { "use": false } });
    let mut nodes: Vec<Value> = (0..dice.between(1, 3)).map(|index| node(dice, index)).collect();
    let all: Vec<Value> = nodes.iter().map(|node| node["id"].clone()).collect();
    nodes.push(json!({ "id": "last", "kind": "reduce", "role": "plain", "deps": all }));
    let plan = serde_json::from_value(json!({ "nodes": nodes })).expect("a plan");
    (Arc::new(serde_json::from_value(spec).expect("a job")), plan)
}

fn node(dice: &mut Dice, index: u64) -> Value {
    let judge = dice.pick(&[None, Some("picker")]);
    let mut node = match dice.index(16) {
        0..4 => {
            let n = dice.between(2, 6);
            let select = dice.pick(&["first_valid", "check", "majority", "judge", "all"]);
            let role = if select == "check" {
                "checked"
            } else {
                dice.pick(&["plain", "plain", "parent", WORKER_ROLE])
            };
            let wave = dice.between(1, n);
            let grace = dice.pick(&["0s", "50ms", "30s"]);
            let judge = judge.filter(|_| select == "judge");
            json!({ "role": role, "width": { "n": n, "select": select, "wave": wave, "grace": grace, "judge": judge } })
        }
        4..6 => {
            let with = &["checked", "plain"][..=dice.index(2)];
            let rounds = dice.between(1, 3);
            let form = dice.pick(&["agents", "agents", "collapsed"]);
            json!({ "role": "plain", "debate": { "with": with, "rounds": rounds, "form": form, "judge": judge } })
        }
        6 => json!({ "role": "parent" }),
        7 if index > 0 => json!({ "role": "watcher" }),
        13 | 14 => json!({ "role": "chief" }),
        15 => json!({ "kind": "map", "role": "scribe", "items": ["a", "b", "c"] }),
        10 | 11 => json!({ "role": WORKER_ROLE }),
        12 => json!({ "kind": "map", "role": WORKER_ROLE, "items": ["a", "b", "c"] }),
        _ => json!({ "kind": "map", "role": "peer", "items": ["a", "b", "c"] }),
    };
    node["id"] = format!("n{index}").into();
    if node["kind"].is_null() {
        node["kind"] = "agent".into();
        node["budget"] = json!({ "tokens_out": dice.one_in(3).then(|| dice.between(100, 700)) });
    }
    node
}
