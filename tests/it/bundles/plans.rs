//! Plans that depend on intermediate results: lists produced by a node, conditions, and invalidation by a person.

use std::fs;
use std::path::Path;

use anthill_kit::cli::Workplace;
use serde_json::Value;

use super::programs::workplace;

/// A role that is a script in `sh`; the first line that it reads is `$task`.
fn role(place: &Workplace, name: &str, input: &str, output: &str, script: &str) {
    let front = format!("input: {input}\n  output: {output}\n  run: {{program: [sh, programs/{name}]}}");
    place.write(
        format!("roles/{name}.md"),
        format!("---\nname: {name}\nanthill:\n  {front}\n---\n"),
    );
    place.write(format!("programs/{name}"), format!("read -r task\n{script}\n"));
}

/// The example: the capital decides which beds are looked for, the flight does not depend on it, and a visa is needed
/// only where the trip goes far.
fn trip(place: &Workplace) {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/trip");
    for folder in ["", "roles", "programs", "contracts", "plans"] {
        let files = fs::read_dir(example.join(folder)).expect("the example is there");
        for file in files
            .map(|file| file.expect("a file").path())
            .filter(|path| path.is_file())
        {
            let name = file.strip_prefix(&example).expect("it lies in the example");
            place.write(name, fs::read(&file).expect("it can be read"));
        }
    }
}

fn result(place: &Workplace) -> String {
    place.read("anthill-out/trip/trip.md")
}

/// How often an attempt of each node's tasks has begun, and how its tasks stand.
fn standing(place: &Workplace, node: &str) -> Vec<(u64, String)> {
    let job = place.run(["job", "list", "--json"]).json();
    let id = job["jobs"][0]["job_id"].as_str().expect("an id").to_owned();
    let shown = place.run(["job", "show", &id, "--json"]).json();
    let tasks = shown["tasks"].as_array().expect("tasks").iter();
    let of_node = tasks.filter(|task| task["node"] == node);
    let told = |task: &Value| {
        let state = task["status"].as_str().expect("a state");
        (task["attempt"].as_u64().expect("a number"), state.to_owned())
    };
    of_node.map(told).collect()
}

fn job_id(place: &Workplace) -> String {
    let jobs = place.run(["job", "list", "--json"]).json();
    jobs["jobs"][0]["job_id"].as_str().expect("an id").to_owned()
}

/// What is wrong with the bundle.
fn flaws(place: &Workplace) -> String {
    let checked = place.run(["bundle", "check", "."]);
    assert_eq!(checked.exit(), Some(2));
    checked.stdout()
}

fn done(times: u64) -> (u64, String) {
    (times, "succeeded".to_owned())
}

#[test]
fn plan_branches_on_a_nodes_output() {
    let place = workplace();
    trip(&place);
    place.run(["run", "job.toml"]).ok();
    assert_eq!(
        result(&place),
        "a flight\na bed in Washington State\na bed in Boston\n"
    );
    assert_eq!(standing(&place, "stay"), [done(1), done(1)]);
    assert_eq!(standing(&place, "visa"), [(0, "skipped".to_owned())]);
    let shown = place.run(["job", "show", &job_id(&place)]).ok();
    assert!(shown.contains("it requires that `route/far` is true"), "{shown}");
}

/// The trip went to the wrong Washington: that costs one branch, and not the job.
#[test]
fn invalidation_reruns_only_the_node_and_its_dependents() {
    let place = workplace();
    trip(&place);
    place.run(["run", "job.toml"]).ok();
    let because = ["--because", "the capital is meant"];
    place
        .run(["job", "invalidate", "trip", "route", because[0], because[1]])
        .ok();
    assert_eq!(
        result(&place),
        "a flight\na bed in Washington DC\na bed in Boston\na visa\n"
    );
    assert_eq!(standing(&place, "route"), [done(2)]);
    assert_eq!(
        standing(&place, "flight"),
        [done(1)],
        "it does not rest on the route"
    );
    let stays = [(1, "skipped".to_owned()), done(1), done(1)];
    let mut found = standing(&place, "stay");
    found.sort();
    assert_eq!(
        found, stays,
        "Boston stays as it is, and only the new stop is looked for"
    );
    assert_eq!(standing(&place, "visa"), [done(1)]);
    let told = place
        .run(["job", "invalidate", "trip", "stay", because[0], because[1]])
        .refused(6, "AH0404");
    assert!(told.contains("`stay` is ambiguous: it matches task_"), "{told}");
    let told = place
        .run(["job", "invalidate", "trip", "nowhere", because[0], because[1]])
        .refused(6, "AH0402");
    assert!(told.contains("nowhere"), "{told}");
    place.run(["audit", "verify"]).ok();
}

/// They stayed failed where their items were listed again as they had been, and the job failed for a reason that was gone.
#[test]
fn map_tasks_start_once_their_failed_dependency_succeeds() {
    let gone = ("it is gone", "no map");
    let back = ("it is back", "no bed");
    for changes in [&[gone, back][..], &[gone, gone, back], &[gone, back, gone, back]] {
        let place = workplace();
        trip(&place);
        let fail = |why: &str| format!(r#"echo '{{"fail":{{"message":"{why}"}}}}'; read -r rest"#);
        // What was said last counts.
        let router = format!(
            r#"case ${{task##*it is }} in
gone*) {}; exit ;;
esac
echo '{{"finish":{{"stops":[{{"name":"Rome"}}],"far":false}}}}'"#,
            fail("no map")
        );
        role(&place, "router", "none", "json", &router);
        role(&place, "host", "item", "text", &fail("no bed"));
        let told = place.run(["run", "job.toml"]).refused(1, "AH0501");
        assert!(told.contains("no bed"), "{told}");
        for (because, reason) in changes {
            let anew = place.run(["job", "invalidate", "trip", "route", "--because", because]);
            let told = anew.refused(1, "AH0501");
            assert!(told.contains(reason), "{changes:?}: {told}");
        }
    }
}

#[test]
fn map_over_a_non_list_fails_with_its_location() {
    let place = workplace();
    trip(&place);
    role(
        &place,
        "router",
        "none",
        "json",
        r#"echo '{"finish":{"stops":"Rome","far":false}}'"#,
    );
    let told = place.run(["run", "job.toml"]).refused(1, "AH0501");
    let reason = "`/stops` in the output of `route`: expected a list, found a string";
    assert!(told.contains(reason), "{told}");
}

/// A part of the plan is worked on until its check passes; each round is told what was wrong with the last one.
#[test]
fn subplan_repeats_with_feedback_until_accepted() {
    let place = workplace();
    trip(&place);
    let draft = r#"
case $task in
*"An earlier round of"*"no title"*) echo '{"finish":{"title":"Ants","ok":true}}' ;;
*"An earlier round of"*) echo '{"fail":{"message":"there is no title"}}'; read -r rest ;;
*) echo '{"finish":{"ok":false}}' ;;
esac"#;
    // Work that only its own agent has looked at teaches nothing.
    let output = "json\n  checks: [{program: [sh, programs/read]}]";
    role(&place, "drafter", "none", output, draft);
    place.write("programs/read", "exit 0\n");
    place.write(
        "plans/draft.toml",
        "[[nodes]]\nid = \"write\"\nkind = \"agent\"\nrole = \"drafter\"\nreview = true\n",
    );
    let job = |rounds: u32| {
        format!(
            r#"{{"name": "draft", "goal": "Go.", "bundle": ".", "shape": "plan", "plan": {{"nodes": [
                {{"id": "text", "kind": "subplan", "plan": "draft", "until": {{"at": "/ok", "is": true}}, "rounds_max": {rounds}}}]}}}}"#
        )
    };
    place.write("draft.json", job(3));
    place.run(["run", "draft.json"]).ok();
    let result = place.read("anthill-out/draft/draft.json");
    assert!(result.contains("Ants"), "{result}");
    assert_eq!(
        standing(&place, "text-write"),
        [done(1)],
        "the first round has made something"
    );
    let known = place.run(["knowledge", "list", "--json"]).ok();
    let lesson = "was redone until `/ok` is true";
    assert_eq!(known.matches(lesson).count(), 1, "{known}");
    let shown = place.run(["job", "show", &job_id(&place)]).ok();
    assert!(
        shown.contains("the plan goes on without it: it requires that `/ok` is true"),
        "{shown}"
    );
    let shown = place.run(["job", "show", &job_id(&place), "--json"]).ok();
    assert!(shown.replace(' ', "").contains(r#""dropped":true"#), "{shown}");
    place.write("draft.json", job(2));
    let told = place.run(["run", "draft.json"]).refused(1, "AH0501");
    assert!(told.contains("there is no title"), "{told}");
}

/// What a bundle knows from the start is shown to no agent before it is asked for, and is there for those who ask.
#[test]
fn bundle_can_ship_lessons() {
    let place = workplace();
    trip(&place);
    let lesson =
        r#"{"scope": "travel/city", "polarity": "avoid", "text": "Do not book before the visa is there."}"#;
    place.write("knowledge/prior.jsonl", format!("{lesson}\n"));
    for _ in 0..2 {
        place.run(["run", "job.toml"]).ok();
    }
    let known = place.run(["knowledge", "list", "--json"]).ok();
    assert_eq!(known.matches("Do not book before the visa").count(), 1, "{known}");
    place.write(
        "knowledge/prior.jsonl",
        format!("{lesson}\n{{\"scope\": \"x\", \"says\": 1}}\n"),
    );
    let told = flaws(&place);
    assert!(
        told.contains("knowledge/prior.jsonl:2: unknown key `says`"),
        "{told}"
    );
}

#[test]
fn a_person_judges_a_task_and_changes_the_verdict() {
    let place = workplace();
    place.write("docs/ants.md", "# Food\n\nAnts find food by following trails.\n");
    place.write(
        "ask.toml",
        "name = \"ask\"\ngoal = \"How do ants find food?\"\nshape = \"map_reduce_verify\"\n[[inputs]]\npath = \"docs\"\n",
    );
    place.run(["run", "ask.toml"]).ok();
    let id = job_id(&place);
    let told = place.run(["job", "verdict", &id, "ants.md", "bad"]).ok();
    assert!(told.ends_with(": bad\n"), "{told}");
    for ending in [": good\n", ": good (already recorded)\n"] {
        let told = place.run(["job", "verdict", &id, "ants.md", "good"]).ok();
        assert!(told.ends_with(ending), "{told}");
    }
}

#[test]
fn a_role_is_tried_on_elements_of_a_list() {
    let place = workplace();
    trip(&place);
    place.write("cities.json", "[{\"name\": \"Rome\"}, {\"name\": \"Paris\"}]");
    let told = place
        .run(["role", "try", ".", "host", "--list", "cities.json"])
        .ok();
    assert!(told.ends_with("\na bed in Rome\na bed in Paris\n"), "{told}");
    place.write("cities.json", "{\"name\": \"Rome\"}");
    place
        .run(["role", "try", ".", "host", "--list", "cities.json"])
        .refused(2, "AH0114");
}

/// What a plan cannot mean is told before anything runs.
#[test]
fn invalid_lists_and_conditions_are_reported_before_running() {
    let place = workplace();
    trip(&place);
    let plan = place.run(["plan", "job.toml"]).ok();
    assert!(plan.contains("about 10"), "{plan}");
    let plan = place.read("plans/default.toml");
    let cases = [
        (
            "at = \"/stops\"",
            "at = \"/stop\"",
            "stay",
            "`stay` maps over a list that `route` does not produce: its contract `route` has no `stop`",
        ),
        (
            "at = \"/stops\"",
            "at = \"/far\"",
            "stay",
            "`/far` of its contract `route` is of type `boolean`",
        ),
        (
            "at = \"/stops\"",
            "at = \"stops\"",
            "stay",
            "expected a JSON pointer, which starts with `/`",
        ),
        (
            "is = true",
            "is = true, not = 1",
            "visa",
            "the condition of `visa` must have exactly one of `is`, `not`, `above` and `below`",
        ),
        (
            "of = \"route\"",
            "of = \"flight\"",
            "visa",
            "`visa` has a condition on `flight`, which is not among its deps",
        ),
        (
            "at = \"/far\"",
            "at = \"/near\"",
            "visa",
            "`visa` has a condition on a value that `route` never has: its contract `route` has no `near`",
        ),
        (
            "kind = \"agent\"\nrole = \"flyer\"",
            "kind = \"subplan\"\nplan = \"flights\"",
            "flight",
            "`flight` uses the plan `flights`, which the bundle does not have; known: default",
        ),
        (
            "role = \"router\"",
            "role = \"router\"\ndeps = [\"visa\"]",
            "route",
            "the deps form a cycle: `route` needs `visa` needs `route`",
        ),
    ];
    for (right, wrong, node, told) in cases {
        let written = plan.replacen(right, wrong, 1);
        let line = written
            .lines()
            .position(|line| line == format!("id = \"{node}\""));
        place.write("plans/default.toml", &written);
        let refused = flaws(&place);
        let start = format!("plans/default.toml:{}: ", line.expect("a line") + 1);
        let mut lines = refused.lines();
        assert!(
            lines.any(|line| line.starts_with(&start) && line.contains(told) && line.contains("(remedy: ")),
            "expected `{start}` and `{told}` in {refused}"
        );
    }
}
