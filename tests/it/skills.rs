//! Tests of Agent Skills in bundles, and of standalone agent files.

use anthill_kit::model_server::ToolAsk;
use anthill_kit::served::Served;
use serde_json::json;

use crate::cli::workplace;
use crate::servers::{assert_has, call, with_caller};

const SKILL: &str = "\u{feff}---\r\nname: dates\r\ndescription: Use when: a date is written.\r\nallowed-tools: grep\r\n---\r\nWrite the year first.\r\n";

#[test]
fn role_reads_skills_and_runs_their_scripts_sandboxed() {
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
fn disallowed_skill_files_are_omitted() {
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

#[test]
fn long_skill_is_paged_and_omitted_skills_are_reported() {
    let team = crate::shapes::Team::new(|call| {
        let last = call
            .tool_outcomes()
            .pop()
            .map_or_else(|| "`offset` 0]".to_owned(), |(_, text)| text);
        match last
            .split_once("`offset` ")
            .and_then(|(_, rest)| rest.split_once(']'))
        {
            Some((offset, _)) => call.asks(&[ToolAsk {
                id: offset,
                name: "read_skill",
                args: &format!(r#"{{"name": "dates", "offset": {offset}}}"#),
            }]),
            None => call.says(last),
        }
    });
    let place = &team.place;
    place.write("p/.claude/agents/a.md", "---\ndescription: Works.\n---\nWork.\n");
    place.write(
        "p/.claude/skills/office/dates/SKILL.md",
        format!("{SKILL}{}The end.", "Prüfe es.\n".repeat(3000)),
    );
    place.write(
        "p/.agents/skills/deploy/SKILL.md",
        SKILL.replace("allowed-tools: grep", "disable-model-invocation: true"),
    );
    for page in 0..520 {
        place.write(format!("p/.agents/skills/deploy/{page}.md"), "A page.");
    }
    place.write("outside/SKILL.md", SKILL);
    std::os::unix::fs::symlink(place.path("outside"), place.path("p/.claude/skills/linked")).expect("a link");
    assert_has(
        &place.run(["bundle", "check", "p"]).ok(),
        &["disable-model-invocation", "skills/linked"],
    );
    place
        .run(
            "run p/.claude/agents/a.md --input outside --goal Go. --model fake/m --config anthill.toml"
                .split(' '),
        )
        .ok();
    assert_has(&place.read("anthill-out/a/a.md"), &["The end."]);
    assert!(!team.model.calls()[0].body().to_string().contains("deploy"));
}

#[test]
fn nearest_skill_wins_and_push_tolerates_scripts() {
    let served = Served::start("");
    let place = &served.place;
    place.write(
        "p/.claude/agents/a.md",
        "---\ndescription: Works.\ntools: Read, Skill\n---\nWork.\n",
    );
    place.write(
        "p/.claude/skills/archive/dates/SKILL.md",
        SKILL.replace("year", "day"),
    );
    place.write("p/.claude/skills/dates/SKILL.md", SKILL);
    place.write("p/.claude/skills/dates/scripts/show.sh", "date");
    assert_has(
        &place.run(["bundle", "show", "p", "--json"]).ok(),
        &["the year first"],
    );
    let pushed = place.run(["bundle", "push", "p"]);
    pushed.ok();
    assert_has(&pushed.stderr(), &["skills are left out"]);
}

#[test]
fn hidden_or_lowercase_skills_are_found_or_reported() {
    let place = workplace();
    place.write("p/.claude/agents/a.md", "---\ndescription: Works.\n---\nWork.\n");
    for path in [
        ".curated/grouped/SKILL.md",
        "lower/skill.md",
        ".old/dates/SKILL.md",
    ] {
        place.write(format!("p/.claude/skills/{path}"), SKILL);
    }
    assert_has(
        &place.run(["bundle", "show", "p", "--json"]).ok(),
        &["- grouped: ", "- lower: "],
    );
    assert_has(
        &place.run(["bundle", "check", "p"]).ok(),
        &["skills/.old", "is hidden"],
    );
}
