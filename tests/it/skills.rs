//! Agent Skills in a bundle, and an agent file that runs without any other file.

use anthill_kit::served::Served;
use serde_json::json;

use crate::cli::workplace;
use crate::servers::{assert_has, call, with_caller};

const SKILL: &str = "\u{feff}---\r\nname: dates\r\ndescription: Use when: a date is written.\r\nallowed-tools: grep\r\n---\r\nWrite the year first.\r\n";

#[test]
fn a_role_reads_skills_and_runs_their_scripts_confined() {
    let Some(place) = with_caller("Skill") else { return };
    let place = place.with_variable("PATH", "/usr/bin:/bin");
    let private = place.write("private.txt", "private");
    place.write("bundle/skills/dates/SKILL.md", SKILL);
    place.write("bundle/skills/dates/references/zones.md", "Use UTC.");
    place.write("bundle/skills/dates/scripts/show.sh", "cat \"$@\"");
    place.write("bundle/skills/Bad_Name/SKILL.md", SKILL);
    place.write("bundle/skills/empty/SKILL.md", "No front matter.");
    let warnings = place.run(["bundle", "check", "bundle"]).ok();
    assert_has(
        &warnings,
        &[
            "`allowed-tools` grants nothing",
            "invalid name `Bad_Name`",
            "missing description",
        ],
    );
    let shown = place.run(["bundle", "show", "bundle", "--json"]).json();
    let listed = shown["tools"]["read_skill"]["description"]
        .as_str()
        .expect("a description");
    assert!(
        listed.ends_with("skills:\n- dates: Use when: a date is written."),
        "{listed}"
    );

    let script = |path, args| json!(["run_skill_script", { "name": "dates", "path": path, "args": args, "input": "in " }]);
    let results = call(
        &place,
        &json!([
            ["read_skill", { "name": "dates" }],
            ["read_skill", { "name": "dates", "path": "./references/zones.md" }],
            ["read_skill", { "name": "dates", "path": "../../bundle.toml" }],
            script("scripts/show.sh", json!(["-", "references/zones.md"])),
            script("scripts/../../../programs/caller.py", json!([])),
            script("scripts/show.sh", json!(["; echo injected"])),
            script("scripts/show.sh", json!([private])),
            ["grep", { "pattern": "x" }],
        ]),
    );
    assert_has(
        &results[0],
        &["Write the year first.", "references/zones.md, scripts/show.sh"],
    );
    assert_eq!([&results[1], &results[3]], ["Use UTC.", "in Use UTC."]);
    for refused in [2, 4, 5, 7]
        .into_iter()
        .chain(cfg!(target_os = "linux").then_some(6))
    {
        assert!(results[refused].starts_with("failed: "), "{}", results[refused]);
    }
}

#[test]
fn a_tenant_can_push_skills_without_scripts() {
    let served = Served::start("");
    let place = &served.place;
    place.write("bundle/bundle.toml", "name = \"dates\"\n");
    place.write("bundle/roles/agent.md", "---\ndescription: Works.\n---\nWork.\n");
    place.write("bundle/skills/dates/SKILL.md", SKILL);
    place.run(["bundle", "push", "bundle"]).ok();
    let shown = place.run(["bundle", "show", "dates", "--json"]).json();
    assert_has(&shown["roles"]["agent"]["tools"].to_string(), &["read_skill"]);
    place.write("bundle/skills/dates/scripts/show.sh", "date");
    for front in ["", "tools: \"*\"", "tools: Skill\ndisallowedTools: Bash"] {
        place.write(
            "bundle/roles/agent.md",
            format!("---\ndescription: Works.\n{front}\n---\nWork.\n"),
        );
        place.run(["bundle", "push", "bundle"]).ok();
    }
    place.write(
        "bundle/roles/agent.md",
        "---\ndescription: Works.\ntools: Skill\n---\nWork.\n",
    );
    assert_has(
        &place.run(["bundle", "push", "bundle"]).stderr(),
        &["skills", "it runs a program"],
    );
}

#[test]
fn files_that_a_skill_must_not_have_are_left_out() {
    let Some(place) = with_caller("Skill") else { return };
    place.write("bundle/.claude/skills/dates/SKILL.md", SKILL);
    place.write("bundle/.claude/skills/dates/large.txt", "x".repeat(2 << 20));
    place.write("bundle/.git/config", "a token");
    let link = "cd bundle && ln -s .claude/skills skills && ln -s ../../../.git skills/dates/git";
    crate::served::commands::shell(&place, link).end().ok();
    let shown = place.run(["bundle", "show", "bundle", "--json"]).json();
    let files = shown["tools"]["read_skill"]["run"]["skill_text"]
        .as_object()
        .expect("the files");
    assert_eq!(files.keys().collect::<Vec<_>>(), ["dates/SKILL.md"]);
}

#[test]
fn an_agent_file_runs_by_itself() {
    let place = workplace();
    place.write(
        "Code Reviewer.agent.md",
        "---\ndescription: Reviews.\ntools: Read\n---\nReview.\n",
    );
    place.write("src/tax.md", "The rate is 19 %.");
    place.write("script.toml", "[[rules]]\ntext = \"Looks right.\"\n");
    let run = [
        "run",
        "Code Reviewer.agent.md",
        "--input",
        "src",
        "--goal",
        "Review it.",
    ];
    assert_has(&place.run(run).stderr(), &["--model"]);
    place
        .run(run.iter().chain(&["--model", "scripted/script.toml"]))
        .ok();
    assert_has(
        &place.read("anthill-out/code-reviewer/code-reviewer.md"),
        &["Looks right."],
    );
}
