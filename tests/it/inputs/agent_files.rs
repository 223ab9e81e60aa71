//! Agent files of coding assistants.

use std::path::PathBuf;

use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{Call, ModelServer, Protocol, ToolAsk};

use crate::served::rig::Served;

const AUDITOR: &str = "---\nname: auditor\ndescription: Use it for: audits\npermissionMode: plan\n\
                       disallowedTools: Glob\n---\nAudit {{ everything }}.\n";

/// A project with agents for three assistants, and source code.
fn project() -> Workplace {
    let place = Workplace::new(PathBuf::from(env!("CARGO_BIN_EXE_anthill")));
    place.write("shop/.claude/agents/auditor.md", AUDITOR);
    place.write("shop/.claude/agents/README.md", "# Our agents\n");
    place.write(
        "shop/.github/agents/docs.agent.md",
        "---\nname: Docs Writer\ntools: ['read', 'edit']\n---\nWrite.\n",
    );
    place.write(
        "shop/.opencode/agent/quiet.md",
        "---\nmode: subagent\npermission: deny\n---\nThink.\n",
    );
    place.write("shop/tools/release.toml", "channel = \"stable\"\n");
    place.write(
        "shop/src/tax.js",
        "// Rates are per mille, and rounded down.\nexport function vatOf(net) {}\n",
    );
    place
}

/// A model that searches once if it can, and then repeats the result.
fn model(place: &Workplace) -> ModelServer {
    let server = ModelServer::start(|call| match call.tool_outcomes().first() {
        None if offered(call).contains(&"grep") => call.asks(&[ToolAsk {
            id: "one",
            name: "grep",
            args: r#"{"pattern": "function vat\\w+"}"#,
        }]),
        None => call.says("Nothing to search with."),
        Some((_, result)) => call.says(result),
    });
    server.configure(place, Protocol::Openai, "");
    server
}

fn offered(call: &Call) -> Vec<&str> {
    let tools = call.body()["tools"].as_array().into_iter().flatten();
    tools
        .filter_map(|tool| tool["function"]["name"].as_str())
        .collect()
}

#[test]
fn a_job_chooses_an_agent_of_a_project_and_finds_code() {
    let place = project();
    let server = model(&place);
    let checked = place.run(["bundle", "check", "shop"]).ok();
    assert!(
        checked.contains("`shop` is valid: 3 roles") && checked.contains("shape = \"auditor\""),
        "{checked}"
    );

    let run = |shape: &str| {
        let job =
            "name = 'audit'\ngoal = 'Audit.'\nbundle = '.'\nmodel = 'fake/m'\ninputs = [{path = 'src'}]\n";
        place.write("shop/job.toml", format!("{job}{shape}"));
        place.run(["run", "shop/job.toml", "--config", "anthill.toml"])
    };
    let unchosen = run("").refused(2, "AH0104");
    assert!(
        unchosen.contains("set `shape` to one of auditor, docs, quiet"),
        "{unchosen}"
    );
    let ran = run("shape = 'auditor'");
    assert_eq!(ran.exit(), Some(0), "{}", ran.stderr());
    assert!(
        ran.stderr().contains("auditor.md:4: `permissionMode` is ignored"),
        "{}",
        ran.stderr()
    );
    assert!(!ran.stderr().contains("quiet.md"));
    let calls = server.calls();
    assert!(calls[0].system().contains("Audit {{ everything }}."));
    assert_eq!(offered(&calls[0]), ["read_file", "search", "grep", "expand"]);
    let result = &calls[1].tool_outcomes()[0].1;
    assert!(
        result.contains("tax.js:2: export function vatOf(net) {}"),
        "{result}"
    );
}

#[test]
fn one_agent_can_be_tried_from_its_folder_or_its_file() {
    let place = project();
    let server = model(&place);
    for (bundle, role, tools) in [
        ("shop/.github/agents", "docs", &["read_file", "expand"][..]),
        ("shop/.opencode/agent/quiet.md", "quiet", &[]),
    ] {
        let tried = place.run([
            "role",
            "try",
            bundle,
            role,
            "--model",
            "fake/m",
            "--config",
            "anthill.toml",
        ]);
        assert!(
            tried.stdout().contains("Nothing to search with."),
            "{}",
            tried.stderr()
        );
        assert!(tried.stderr().contains("warning: "), "{}", tried.stderr());
        assert_eq!(offered(server.calls().last().expect("a request")), tools);
    }
}

#[test]
fn a_pushed_project_has_the_roles_of_its_folder() {
    let served = Served::start_in(project(), "");
    let place = &served.place;
    assert_eq!(
        place.run(["bundle", "push", "shop", "--json"]).json()["name"],
        "shop"
    );
    let local = place.run(["bundle", "show", "shop", "--json"]).json();
    std::fs::remove_dir_all(place.path("shop")).expect("the folder is removed");
    assert_eq!(place.run(["bundle", "show", "shop", "--json"]).json(), local);
}

#[test]
fn a_script_outside_the_bundle_fails_the_check_but_not_the_load() {
    let place = project();
    place.write("kit/bundle.toml", "name = 'kit'\n");
    place.write("kit/count.sh", "wc -l\n");
    place.write(
        "kit/roles/counter.md",
        "---\nanthill:\n  run: {program: [sh, count.sh]}\n---\n",
    );
    let checked = place.run(["bundle", "check", "kit"]);
    assert_eq!(checked.exit(), Some(2));
    assert!(
        checked
            .stdout()
            .contains("roles/counter.md:3: the script `count.sh` is not part of the bundle")
    );
    assert!(place.run(["bundle", "show", "kit"]).ok().contains("sh count.sh"));
}
