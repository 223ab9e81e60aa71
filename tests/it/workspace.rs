//! Tests of workspaces: the tools that work on a private copy, the resulting patch, and applying it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use serde_json::{Value, json};

use crate::cli::workplace;
use crate::manual::{commands, follow};
use crate::served::commands::shell;
use crate::servers::{approval, assert_has, call, with_caller};

mod daemon;
mod plans;
mod project_view;

const AGENT: &str = "---\ndescription: Edits.\ntools: Read, Edit, Bash\n---\nEdit.\n";

/// Returns a directory with a project, and a job with a workspace whose role makes the calls in its goal.
fn with_project() -> Option<Workplace> {
    let place = with_caller("Bash, Edit, Write, Grep, Glob, Read, show_changes")?
        .with_variable("PATH", "/usr/bin:/bin");
    place.write("project/a.txt", "one\ntwo\n");
    place.write(
        "job.toml",
        place.read("job.toml") + "inputs = [{ path = \"project\" }]\nworkspace = true\n",
    );
    Some(place)
}

fn bash(command: &str) -> Value {
    json!(["bash", { "command": command }])
}

/// Returns a rule of a scripted model that makes calls.
fn calling(when: &Value, calls: &Value) -> Value {
    let calls = calls.as_array().expect("a list").iter();
    json!({ "when": when, "tool_calls": calls.map(|call| json!({ "tool": call[0], "args": call[1] })).collect::<Value>() })
}

fn replace(old: &str, new: &str) -> Value {
    json!(["edit_file", { "path": "a.txt", "old_string": old, "new_string": new }])
}

/// Returns a directory with a project, and an agent file whose model changes `one` to `1`.
fn with_agent() -> Workplace {
    let place = workplace();
    place.write("coder.md", AGENT);
    place.write("project/a.txt", "one\ntwo\nthree\n");
    let rules = [
        calling(&json!({ "after_tool": false }), &json!([replace("one", "1")])),
        json!({ "text": "Done." }),
    ];
    place.write("script.json", json!({ "rules": rules }).to_string());
    place
}

fn run_agent(place: &Workplace, flags: &str) -> Finished {
    place.run(
        format!("run coder.md --input project --goal Edit. --model scripted/script.json {flags}")
            .split_whitespace(),
    )
}

#[test]
fn truncated_command_output_is_reported() {
    if with_project().is_none() {
        return;
    }
    for (command, is_cut) in [("seq 9", false), ("seq 9000", true)] {
        let place = with_agent().with_variable("PATH", "/usr/bin:/bin");
        let rules = [
            calling(&json!({ "after_tool": false }), &json!([bash(command)])),
            json!({ "text": "Done." }),
        ];
        place.write("script.json", json!({ "rules": rules }).to_string());
        let printed = run_agent(&place, "--workspace").ok();
        assert_eq!(printed.contains("without reading all"), is_cut, "{printed}");
    }
}

#[test]
fn all_tools_see_one_copy_and_git_applies_the_patch() {
    let Some(place) = with_project() else { return };
    fs::create_dir(place.path("temporary")).expect("a directory");
    let temporary = place.path("temporary").display().to_string();
    let place = place.with_variable("TMPDIR", &temporary);
    place.write("project/.gitignore", "build/\n");
    place.write("project/.env", "TOKEN=private");
    place.write("project/empty.py", "");
    let script = place.write("project/run.sh", "#!/bin/sh\necho old\n");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("a mode");
    let results = call(
        &place,
        &json!([
            replace("one", "edited"),
            ["write_file", { "path": "src/new file.txt", "content": "written" }],
            bash("ls -A; cat a.txt src/*; pwd; sed -i s/old/new/ run.sh; rm empty.py; printf '\\0\\1' > data; mkdir build; echo x > build/o"),
            bash("./run.sh; cat build/o; echo broken >&2; echo late >> a.txt; exit 3"),
            ["grep", { "pattern": "late|written" }],
            ["glob", { "pattern": "*" }],
            ["show_changes", { "path": "a.txt" }],
        ]),
    );
    assert!(
        results[2]
            .starts_with(".gitignore\na.txt\nempty.py\nrun.sh\nsrc\nedited\ntwo\nwritten.\n[exit code 0]"),
        "{}",
        results[2]
    );
    assert_eq!(
        results[3],
        "failed: new\nx\nbroken\n[exit code 3]\n[changed files (1): a.txt]"
    );
    assert_has(&results[4], &["a.txt:3: late", "new file.txt:1: written"]);
    assert!(
        !results[5].contains("build/") && !results[5].contains("empty.py"),
        "{}",
        results[5]
    );
    assert_has(&results[6], &["-one\n+edited\n two\n+late\n"]);
    assert_eq!(place.read("project/a.txt"), "one\ntwo\n");

    let listed = place.run(["artifact", "list", "calls", "--json"]).json();
    let is_edit = |row: &&Value| row["version"]["name"] == "workspace.edits";
    assert_eq!(
        listed["artifacts"]
            .as_array()
            .expect("rows")
            .iter()
            .filter(is_edit)
            .count(),
        5,
        "four calls, and their sum"
    );
    let apply = "cd project && git apply ../anthill-out/calls/calls.patch && ./run.sh && ls -A . src && od -An -c data";
    let applied = shell(&place, apply).end().ok();
    assert_has(
        &applied,
        &["new\n", "a.txt\ndata\nrun.sh\nsrc\n", "new file.txt", "\\0 001"],
    );
    assert_eq!(place.read("project/a.txt"), "edited\ntwo\nlate\n");
    assert_eq!(shell(&place, "ls -A temporary").end().ok(), "");
}

#[test]
fn commands_are_confined_to_their_copy() {
    let Some(place) = with_project() else { return };
    let private = place
        .write("private/secret.txt", "the secret")
        .display()
        .to_string();
    std::os::unix::fs::symlink(&private, place.path("project/link")).expect("a link");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("its address").port();

    let refused = [
        bash("cat link"),
        bash("echo changed > link"),
        bash(&format!("ln {private} hard")),
        bash(&format!("chmod +x {private}")),
        bash("ls ../job.toml"),
        bash("mv -T \"$PWD\" ../moved"),
        bash(&format!("echo hello > /dev/tcp/127.0.0.1/{port}")),
        json!(["read_file", { "path": "link" }]),
        json!(["edit_file", { "path": "link", "old_string": "secret", "new_string": "changed" }]),
    ];
    let mut calls = refused.to_vec();
    calls.push(bash("echo changed > ../beside"));
    let results = call(&place, &json!(calls));
    assert!(!place.path("beside").exists());
    for (result, made) in results.iter().zip(&refused) {
        assert!(
            result.starts_with("failed: ") && !result.contains("the secret"),
            "{made}: {result}"
        );
    }
    assert_eq!(
        [place.read("private/secret.txt"), place.read("project/a.txt")],
        ["the secret", "one\ntwo\n"]
    );
    assert_eq!(place.read("anthill-out/calls/calls.patch"), "");
}

#[test]
fn bundle_sets_the_limits_of_commands() {
    let Some(place) = with_project() else { return };
    let place = place.with_variable("FLAVOUR", "mint");
    let shared = place.write("shared.txt", "shared ").display().to_string();
    let settings =
        format!("[bash]\nenv = [\"FLAVOUR\"]\nseconds_max = 5\nmay = {{ read = [\"{shared}\"] }}\n");
    place.write("bundle/bundle.toml", place.read("bundle/bundle.toml") + &settings);
    let results = call(
        &place,
        &json!([
            bash(&format!("cat {shared}; echo $FLAVOUR")),
            bash("echo early > a.txt; sleep 60"),
            bash("echo lost > a.txt; truncate -s 40M large"),
            bash("cat a.txt; ls; seq 10000"),
        ]),
    );
    assert_eq!(results[0], "shared mint\n[exit code 0]");
    assert_has(&results[1], &["killed after 5 s", "changed files (1): a.txt"]);
    assert_has(&results[2], &["changes were discarded", "32 MiB"]);
    assert_has(&results[3], &["early\na.txt\n1\n", "[cut: ", "\n10000\n"]);
    assert!(results[3].len() < 17 * 1024);

    place.write(
        "bundle/bundle.toml",
        "name = \"calls\"\n[bash]\nmay = { network = true }\n",
    );
    assert_has(
        &place.run(["run", "job.toml", "--draft"]).stderr(),
        &["`calls/bash` runs a program with an open network"],
    );
}

#[test]
fn a_project_builds_and_finds_its_dependencies() {
    let Some(place) = with_project() else { return };
    place.write(
        "project/main.c",
        "#include <stdio.h>\nint main(void) { puts(\"built\"); }\n",
    );
    place.write("project/node_modules/left/index.js", "installed\n");
    place.write("project/pyproject.toml", "");
    place.write("project/src/calc.py", "print('one')\n");
    let results = call(
        &place,
        &json!([
            bash("cc -o main main.c && ./main && echo 'echo plain' > script && chmod +x script && ./script"),
            bash("cat node_modules/left/index.js; echo changed > node_modules/left/index.js"),
            bash("python3 -c 'import calc'; sed -i s/one/two/ src/calc.py; python3 -c 'import calc'"),
            ["show_changes", {}],
        ]),
    );
    assert_has(&results[0], &["built\nplain\n[exit code 0]"]);
    assert_has(&results[1], &["installed\n[exit code 0]"]);
    assert_eq!(place.read("project/node_modules/left/index.js"), "installed\n");
    assert_has(&results[2], &["one\ntwo\n"]);
    assert_has(
        &results[3],
        &[
            "changed files: 3\nbinary file changed: main\n",
            "b/script\nnew file mode 100755",
        ],
    );
}

#[test]
fn paused_and_failed_jobs_keep_their_patch() {
    let place = with_agent();
    assert_eq!(run_agent(&place, "--workspace --budget steps=2").exit(), Some(3));
    assert_has(&place.read("anthill-out/coder/coder.patch"), &["-one\n+1\n"]);
    place.run(["job", "resume", "coder", "--budget", "steps=9"]).ok();
    assert_has(&place.read("anthill-out/coder/coder.patch"), &["-one\n+1\n"]);

    let job = "name = \"a\"\ngoal = \"Edit.\"\nbundle = \"coder.md\"\nmodel = \"scripted/script.json\"\ninputs = [{ path = \"project\" }]\n";
    place.write("job.toml", format!("{job}[work]\nsteps_per_task_max = 2\n"));
    assert_eq!(place.run(["run", "job.toml", "--apply"]).exit(), Some(1));
    assert_has(&place.read("anthill-out/a/a.patch"), &["-one\n+1\n"]);
    assert_has(
        &place.run(["artifact", "show", "a", "workspace.patch"]).ok(),
        &["-one\n+1\n"],
    );
}

#[test]
fn invalidated_task_replaces_its_patch() {
    let place = with_agent();
    assert_eq!(run_agent(&place, "--apply").exit(), Some(3));
    let redo = json!({ "prompt": "may still have those changes", "after_tool": false });
    let rules = [
        calling(&redo, &json!([replace("1", "I")])),
        json!({ "text": "Done." }),
    ];
    place.write("script.json", json!({ "rules": rules }).to_string());
    assert_eq!(
        place
            .run(["job", "invalidate", "coder", "coder", "--because", "Roman"])
            .exit(),
        Some(3)
    );
    place.run(["approval", "approve", &approval(&place).0]).ok();
    assert_eq!(place.read("project/a.txt"), "I\ntwo\nthree\n");
}

#[test]
fn a_recorded_job_runs_as_an_eval() {
    let Some(place) = with_project() else { return };
    call(&place, &json!([replace("one", "1")]));
    place
        .run(["eval", "record", "calls", "--out", "bundle/evals/edit.toml"])
        .ok();
    assert!(!place.read("bundle/evals/edit.toml").contains("b3:"));
    place.run(["eval", "run", "bundle"]).ok();
}

#[test]
fn the_warning_counts_every_role_that_needs_a_workspace() {
    let place = with_agent();
    place.write(
        "team/lead.md",
        "---\ntools: []\nanthill:\n  delegates: [one, two]\n---\nLead.\n",
    );
    place.write("team/one.md", AGENT);
    place.write("team/two.md", AGENT);
    let run = place.run("run team --goal Edit. --model scripted/script.json".split_whitespace());
    assert_has(&run.stderr(), &["and 1 other role can edit files"]);
}

#[test]
fn editing_requires_a_workspace() {
    let place = with_agent();
    assert_has(&run_agent(&place, "").stderr(), &["only with `--workspace`"]);
    assert!(!place.path("anthill-out/coder/coder.patch").exists());
    assert_has(
        &place.run(["job", "transcript", "coder", "coder"]).ok(),
        &["may not call a tool `edit_file`"],
    );

    // The same question must not reuse the work that changed nothing, or that of a job with a workspace.
    for _ in 0..2 {
        assert_has(&run_agent(&place, "--workspace").ok(), &["coder.patch"]);
        assert_has(&place.read("anthill-out/coder/coder.patch"), &["-one\n+1\n"]);
    }
    assert_eq!(place.read("project/a.txt"), "one\ntwo\nthree\n");
}

#[test]
fn a_workspace_needs_one_directory() {
    let place = with_agent();
    assert_has(
        &run_agent(&place, "--workspace --input coder.md").stderr(),
        &["exactly one input"],
    );
    let job = "name = \"a\"\ngoal = \"Edit.\"\nbundle = \"coder.md\"\nmodel = \"scripted/script.json\"\ninputs = [{ path = \"coder.md\" }]\n";
    for (workspace, problem) in [
        ("true", "one directory"),
        ("{ aply = true }", "`apply`"),
        ("\"project\"", "`true`, `false` or a table"),
    ] {
        place.write("job.toml", format!("{job}workspace = {workspace}\n"));
        assert_has(&place.run(["run", "job.toml"]).stderr(), &[problem]);
    }
}

#[test]
fn the_patch_is_applied_only_after_approval() {
    let place = with_agent();
    assert_has(
        &run_agent(&place, "--apply --draft").ok(),
        &["no write was executed", "apply_patch"],
    );
    let ask = || {
        assert_eq!(run_agent(&place, "--apply").exit(), Some(3));
        let (id, shown) = approval(&place);
        assert_has(&shown, &["\"-one\"", "\"+1\""]);
        id
    };
    place
        .run(["approval", "deny", &ask(), "--because", "no"])
        .refused(1, "AH0515");
    assert_has(&place.read("anthill-out/coder/coder.patch"), &["-one\n+1\n"]);
    let edited = place.run(["approval", "approve", &ask(), "--set", "directory=elsewhere"]);
    assert_has(&edited.refused(1, "AH0515"), &["cannot be edited"]);
    assert_eq!(place.read("project/a.txt"), "one\ntwo\nthree\n");

    let id = ask();
    place.write("project/a.txt", "ONE\ntwo\nthree\n");
    assert_has(
        &place.run(["approval", "approve", &id]).refused(1, "AH0515"),
        &["`a.txt` (line 1) differs"],
    );

    place.write("project/a.txt", "one\ntwo\nthree\n");
    let id = ask();
    place.write("project/a.txt", "one\ntwo\n3\n");
    place.run(["approval", "approve", &id]).ok();
    assert_eq!(
        [
            place.read("project/a.txt"),
            place.read("anthill-out/coder/coder.md")
        ],
        ["1\ntwo\n3\n", "Done.\n"]
    );
}

#[test]
fn a_policy_can_ask_before_a_command() {
    let Some(place) = with_project() else { return };
    place.write(
        "bundle/policy.toml",
        "[[rules]]\nname = \"shell\"\ntools = [\"bash\"]\ndecision = \"ask\"\n",
    );
    let calls = json!([replace("one", "1"), bash("cat a.txt")]).to_string();
    assert_eq!(place.run(["run", "job.toml", "--goal", &calls]).exit(), Some(3));
    place.run(["approval", "approve", &approval(&place).0]).ok();
    assert_has(
        &place.read("anthill-out/calls/calls.json"),
        &["1\\ntwo\\n[exit code 0]"],
    );
}

#[test]
fn the_guide_repairs_a_file() {
    let place = workplace();
    assert_has(
        &follow(&place, &commands("docs/guides/workspace.md")),
        &["Hello, world"],
    );
}
