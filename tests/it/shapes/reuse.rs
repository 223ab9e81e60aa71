//! Tests of the answer cache, and of pinning long prompt prefixes to a server and slot.

use std::collections::BTreeSet;

use anthill_kit::served::Served;

use super::*;

#[test]
fn the_cache_is_opt_in_serves_one_tenant_and_expires() {
    let model = ModelServer::start(|call| call.says(format!("answer {}", call.number())));
    let served = Served::start(&model.config(Protocol::Openai, ""));
    let keys = ["web", "shop"].map(|tenant| served.key(tenant, "developer", tenant));
    for key in &keys {
        let client = crate::cli::workplace().with_variable("ANTHILL_KEY", key);
        client.write("team/bundle.toml", "name = \"team\"\n");
        // The work of a role that can claim is never reused as a whole.
        client.write(
            "team/roles/solver.md",
            "---\ntools: [claim]\nanthill: {input: none, output: text}\n---\nSolve.\n",
        );
        client
            .run([
                "bundle",
                "push",
                "team",
                "--server",
                &format!("http://{}", served.http),
            ])
            .ok();
    }
    let run = |key: &str, cache: Option<&str>| {
        let job = json!({ "name": "job", "goal": "Solve it.", "bundle": "team", "model": "fake/m", "work": { "cache": cache }, "knowledge": { "use": false } });
        let job_id = served.submit(key, &job);
        served.wait_until(&job_id, "succeeded");
        (
            model.calls().len(),
            served.job(&job_id)["spent"]["usd_micro"] == 0,
        )
    };
    assert_eq!(run(&keys[0], Some("1h")), (1, false));
    assert_eq!(run(&keys[0], Some("1h")), (1, true));
    assert_eq!(run(&keys[0], None), (2, false));
    assert_eq!(run(&keys[1], Some("1h")), (3, false));
    assert_eq!(run(&keys[0], Some("1ms")), (4, false));
}

#[test]
fn other_provider_settings_do_not_share_a_cached_answer() {
    let team = Team::new(|call| call.says(format!("seed {}", call.body()["seed"])));
    team.role("solver", "claim", "");
    team.node("review = false", "work.cache = \"1h\"\nknowledge.use = false");
    for (seed, calls) in [(1, 1), (2, 2), (1, 2)] {
        let settings = format!("body.seed = {seed}");
        team.model.configure(&team.place, Protocol::Openai, &settings);
        assert_eq!(team.result(), format!("seed {seed}"));
        assert_eq!(team.model.calls().len(), calls);
    }
}

#[test]
fn attempts_do_not_share_a_cached_answer() {
    let team = Team::new(|call| call.says(format!("answer {}", call.number())));
    team.role("solver", "claim", "");
    team.node(
        r#"width = { n = 3, wave = 1, select = "all" }"#,
        "work.cache = \"1h\"\nknowledge.use = false",
    );
    assert_eq!(team.result(), team.result());
    assert_eq!(team.model.calls().len(), 3);
}

/// Runs eight tasks with one system prompt, and returns the servers and slots that they have reached.
fn places(team: &Team, replica: &ModelServer, prompt: &str) -> BTreeSet<(usize, Option<u64>)> {
    let role = format!("---\nanthill: {{input: item, output: text}}\n---\n{prompt}\n");
    team.place.write("roles/solver.md", role);
    let nodes = r#"{ id = "work", kind = "map", role = "solver", items = ["a", "b", "c", "d", "e", "f", "g", "h"] },
                   { id = "all", kind = "reduce", role = "join", deps = ["work"] }"#;
    team.plan(nodes, "").result();
    let calls = [&team.model, replica].into_iter().enumerate();
    let calls = calls.flat_map(|(server, model)| model.calls().into_iter().map(move |call| (server, call)));
    let own = calls.filter(|(_, call)| call.system().starts_with(prompt));
    own.map(|(server, call)| (server, call.body()["id_slot"].as_u64()))
        .collect()
}

#[test]
fn long_prefix_is_pinned_to_a_slot_with_fallback() {
    let is_down = Gate::default();
    let has_no_slots = Gate::default();
    let flags = (is_down.clone(), has_no_slots.clone());
    let team = Team::new(move |call| match () {
        () if flags.1.0.load(Ordering::SeqCst) && !call.body()["id_slot"].is_null() => Response::json(
            400,
            &json!({ "error": { "message": "Unrecognized request argument supplied: id_slot" } }),
        ),
        () => call.says("done"),
    });
    let replica = ModelServer::start(move |call| match () {
        () if flags.0.0.load(Ordering::SeqCst) => Response::status(503, "text/plain", "down"),
        () => call.says("done"),
    });
    team.model.configure(
        &team.place,
        Protocol::Openai,
        &format!("replicas = [\"{}/v1\"]\nslots = 4", replica.url()),
    );
    let long = |number: usize| format!("Manual {number}.{}", " Mind the step.".repeat(400));

    let used: Vec<_> = (0..6)
        .map(|number| places(&team, &replica, &long(number)))
        .collect();
    assert!(used.iter().all(|places| places.len() == 1), "{used:?}");
    let used: BTreeSet<_> = used.into_iter().flatten().collect();
    assert!(
        used.iter().all(|(_, slot)| slot.is_some()) && used.len() > 2,
        "{used:?}"
    );
    assert!(
        places(&team, &replica, "Short.")
            .iter()
            .all(|(_, slot)| slot.is_none())
    );

    is_down.open();
    has_no_slots.open();
    let used: Vec<_> = (6..10)
        .map(|number| places(&team, &replica, &long(number)))
        .collect();
    assert!(used.iter().all(|places| places.contains(&(0, None))), "{used:?}");
    assert!(used.iter().flatten().any(|(server, _)| *server == 1), "{used:?}");
}
