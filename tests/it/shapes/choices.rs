//! Tests of role selection by card and shape selection by the advisor.

use super::*;

fn needs(needs: &str) -> String {
    format!("{{ id = \"work\", kind = \"agent\", needs = {{ {needs} }} }}")
}

fn choice(team: &Team) -> Value {
    team.events("choice_made")[0]["choice"].clone()
}

#[test]
fn ineligible_roles_are_excluded_with_journaled_reasons() {
    let team = Team::new(|call| call.says(call.system().lines().next().unwrap_or_default()));
    let card = |more: &str| format!("card: {{tags: [tax], sensitivity: confidential, {more}}}");
    team.role("open", "search", "card: {tags: [tax]}")
        .role("bare", "", &card(""))
        .role("dear", "search", &card("cost: 2.0"))
        .role("denied", "search", &card(""))
        .role("lost", "search", &format!("{}, models: [nowhere/m]", card("")))
        .role("fit", "search", &card("version: \"7\""));
    team.place.write(
        "policy.toml",
        "[[rules]]\nname = \"no\"\nwhen = 'role == \"denied\"'\ntools = [\"search\"]\ndecision = \"deny\"\n",
    );
    team.plan(
        &needs(r#"tags = ["tax"], tools = ["search"], sensitivity = "confidential""#),
        "budget.usd = 1.0",
    );
    team.place
        .run([&RUN[..], &["--policy", "policy.toml"]].concat())
        .ok();
    assert!(team.output().starts_with("You are fit."));
    let choice = choice(&team);
    let gate = |option: &Value| {
        Some(format!(
            "{} {}",
            option["name"].as_str()?,
            option["rejected"].as_str()?.split(':').next()?
        ))
    };
    let gates: Vec<String> = choice["options"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(gate)
        .collect();
    assert_eq!(choice["taken"], "fit@7");
    assert_eq!(
        gates,
        [
            "bare tools",
            "dear budget",
            "denied policy",
            "lost health",
            "open policy"
        ]
    );

    let refused = team.plan(&needs(r#"about = "astronomy""#), "").run();
    assert!(
        refused.stderr().contains("no role meets the `needs` of `work`"),
        "{}",
        refused.stderr()
    );
}

#[test]
fn selection_switches_to_the_successful_role() {
    let team = Team::new(|call| call.says(if is(call, "second") { "right" } else { "wrong" }));
    let own = format!("card: {{tags: [tax]}}, rounds: 1, {CHECKED}");
    team.role("first", "", &own).role("second", "", &own);
    let node = r#"{ id = "work", kind = "agent", review = true, needs = { about = "tax" } }"#;
    let exits: Vec<_> = (0..6)
        .map(|number| team.plan(node, &format!("params.case = {number}")).run().exit())
        .collect();
    assert_eq!(exits, [1, 1, 1, 0, 0, 0].map(Some));
    assert_eq!(choice(&team)["options"][1]["success_milli"], 0);
}

#[test]
fn advisor_learns_per_kind_and_explains_its_choice() {
    // Only a speaker who has read the statements of others is right.
    let team = Team::new(|call| {
        call.says(if call.user().contains("Statement") {
            "right"
        } else {
            "wrong"
        })
    });
    team.role("solver", "", &format!("rounds: 1, {CHECKED}"))
        .role("sceptic", "", "");
    let node = "[[nodes]]\nid = \"work\"\nkind = \"agent\"\nrole = \"solver\"\n";
    team.place.write("plans/default.toml", node);
    team.place.write(
        "plans/debate.toml",
        format!("{node}debate = {{ with = [\"sceptic\"], form = \"agents\" }}\n"),
    );
    let plan = |kind: &str| {
        team.job(&format!("shape = \"advised\"\nknowledge.kind = \"{kind}\""));
        team.place
            .run(["plan", "job.toml", "--config", "anthill.toml"])
            .ok()
    };
    assert!(plan("riddles").starts_with("shape: `single`, because the work is sequential"));
    let learned = (0..30).find_map(|_| {
        let said = plan("riddles");
        team.run();
        let taken = format!("shape: `{}`", choice(&team)["taken"].as_str()?);
        assert!(said.starts_with(&taken), "{taken} after {said}");
        said.contains("lowest measured cost per success").then_some(said)
    });
    assert!(
        learned
            .as_ref()
            .is_some_and(|said| said.starts_with("shape: `debate`")),
        "{learned:?}"
    );
    assert!(plan("sums").starts_with("shape: `single`"));
}

#[test]
fn advisor_fans_out_over_documents_unless_sequential() {
    let place = crate::cli::workplace();
    place.write("notes/a.md", "Ants follow trails.");
    place.write("notes/b.md", "Trails fade.");
    for (more, taken) in [("", "fan-out"), ("routing.sequential = true", "single")] {
        place.write("job.toml", format!("name = \"job\"\ngoal = \"What do ants follow?\"\nshape = \"advised\"\ninputs = [{{ path = \"notes\" }}]\n{more}"));
        assert_eq!(
            place.run(["plan", "job.toml", "--json"]).json()["choices"][0]["taken"],
            taken
        );
        place.run(["run", "job.toml"]).ok();
    }
}
