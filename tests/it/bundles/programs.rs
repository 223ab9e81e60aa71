//! Roles implemented by programs: they behave the same in every language, and a misbehaving program fails only its own
//! task.

use std::process::Command;

use anthill_kit::cli::Workplace;
use anthill_kit::counterparts::missing;
use serde_json::Value;

/// An empty folder, and the programs that this machine has.
pub(crate) fn workplace() -> Workplace {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    crate::cli::workplace().with_variable("PATH", &path.to_string_lossy())
}

/// A bundle whose only role is this program, with a job over two items.
pub(super) fn write(place: &Workplace, run: &str, more: &str, files: &[(&str, &str)]) {
    place.write("bundle.toml", "name = \"one\"\n");
    let role = format!("---\nname: worker\nanthill:\n  input: item\n  run: {run}\n{more}\n---\n");
    place.write("roles/worker.md", role);
    for (path, text) in files {
        place.write(path, text);
    }
    let job = "name = \"job\"\ngoal = \"Count the letters.\"\nshape = \"plan\"\nbundle = \".\"\n\
               [[plan.nodes]]\nid = \"each\"\nkind = \"map\"\nrole = \"worker\"\nitems = [\"cellar\", \"roof\"]\nreview = true\n\
               [[plan.nodes]]\nid = \"all\"\nkind = \"reduce\"\nrole = \"join\"\ndeps = [\"each\"]\n";
    place.write("job.toml", job);
}

/// What came out of the job.
pub(super) fn result(place: &Workplace) -> String {
    place.read("anthill-out/job/job.md")
}

fn has(program: &str) -> bool {
    let found = Command::new("sh")
        .args(["-c", &format!("command -v {program}")])
        .output();
    found.is_ok_and(|found| found.status.success())
}

/// Whether programs in Python can run; a machine with nothing but a compiler must be able to test.
pub(crate) fn has_python() -> bool {
    let found = has("python3");
    if !found {
        missing("`python3`");
    }
    found
}

const PYTHON: &str = r#"
import json, sys
item = json.loads(sys.stdin.readline())["input"]["items"][0]["text"]
print(json.dumps({"finish": f"{item}: {len(item)}"}))
"#;

const NODE: &str = r#"
require("readline").createInterface({input: process.stdin}).once("line", line => {
    const item = JSON.parse(line).input.items[0].text;
    console.log(JSON.stringify({finish: `${item}: ${item.length}`}));
});
"#;

const SHELL: &str = r#"
read -r line
item=${line#*\"items\":[\{\"text\":\"}
item=${item%%\"*}
printf '{"finish":"%s: %s"}\n' "$item" "${#item}"
"#;

const AWK: &str = r#"{ print $0 ": " length($0) }"#;

const C: &str = r#"
#include <stdio.h>
#include <string.h>
int main(void) {
    char item[100];
    if (!fgets(item, sizeof item, stdin)) return 1;
    item[strcspn(item, "\n")] = 0;
    printf("%s: %zu\n", item, strlen(item));
}
"#;

#[test]
fn a_program_in_any_language_finishes_the_same_task() {
    let scripts = [
        ("sh", "{program: [sh, programs/run]}", SHELL),
        ("awk", "{program: [awk, -f, programs/run], speaks: text}", AWK),
        ("python3", "{program: [python3, programs/run]}", PYTHON),
        ("node", "{program: [node, programs/run]}", NODE),
        ("cc", "{program: [programs/run], speaks: text}", C),
    ];
    for (language, run, text) in scripts {
        // Not all of these are needed to build anthill.
        if !has(language) {
            continue;
        }
        let place = workplace();
        write(&place, run, "  output: text", &[("programs/run", text)]);
        if language == "cc" {
            let source = place.write("run.c", text);
            let built = Command::new("cc")
                .arg("-o")
                .arg(place.path("programs/run"))
                .arg(source)
                .status();
            assert!(built.expect("a compiler").success());
        }
        place.run(["run", "job.toml"]).ok();
        assert_eq!(result(&place), "cellar: 6\nroof: 4\n", "{language}");
    }
}

/// What the task on the roof says of its end, where the program does this to it and its work on the cellar.
#[track_caller]
fn check(run: &str, script: &str, expected: &str) {
    let place = workplace();
    let script =
        format!("read -r line\ncase $line in *roof*) {script} ;; esac\necho '{{\"finish\":\"done\"}}'\n");
    write(&place, run, "  output: text", &[("programs/run", &script)]);
    let job = place
        .read("job.toml")
        .replace("review = true", "review = true\noptional = true");
    place.write("job.toml", job);
    let run = place.run(["run", "job.toml", "--json"]);
    let told = format!("{run:?}");
    assert!(told.contains(expected), "expected `{expected}` in {told}");
    assert_eq!(result(&place), "done\n", "the other task ends well");
}

#[test]
fn misbehaving_program_fails_only_its_own_task() {
    let run = "{program: [sh, programs/run]}";
    check(run, "exit 3", "it exited before finishing, with exit code 3");
    check(run, "echo no key >&2; exit 1", "with exit code 1: no key\\\"");
    let closed = "it exited before finishing, with its stdout closed while it was still running";
    check(run, "exec >&-; sleep 100", closed);
    check(
        run,
        "echo hello",
        "invalid line `hello`: expected a protocol object",
    );
    let misfit = "with exit code 0; its output was rejected: invalid work: expected text";
    check(run, "echo '{\"finish\":[1]}'; read -r x; exit", misfit);
    check(
        run,
        "echo '{\"fail\":{\"message\":\"no roof\"}}'; read -r x",
        "no roof",
    );
    check(run, "yes | tr -d '\\n'", "its output exceeds");
    check(run, "kill -9 $$", "signal 9");
    let hurried = "{program: [sh, programs/run], seconds_max: 1}";
    check(
        hurried,
        "trap '' TERM INT; (sleep 100 &); sleep 100",
        "it timed out after 1 s",
    );
    check(hurried, "cat > /dev/null", "read one line instead");
}

#[test]
fn a_check_sends_work_back_with_its_reasons() {
    if !has_python() {
        return;
    }
    let place = workplace();
    let script = r#"
import json, sys
task = json.loads(sys.stdin.readline())
reasons = [flaw["detail"] for flaw in task["rejected"]]
print(json.dumps({"finish": f"round {task['task']['round']}: {reasons}"}))
"#;
    let check = "case $(cat) in *'round 0'*) echo it is too early; exit 1 ;; esac";
    let more = "  output: text\n  checks: [{program: [sh, programs/check], speaks: text}]";
    write(
        &place,
        "{program: [python3, programs/run]}",
        more,
        &[("programs/run", script), ("programs/check", check)],
    );
    place.run(["run", "job.toml"]).ok();
    assert_eq!(
        result(&place),
        "round 1: ['it is too early']\nround 1: ['it is too early']\n"
    );
    let made = place.run(["artifact", "list", "job_"]).ok();
    assert!(made.contains("was rejected: it is too early"), "{made}");
}

#[test]
fn crashing_check_is_not_a_rejection() {
    let place = workplace();
    let more = "  output: text\n  checks: [{program: [sh, programs/check], speaks: text}]";
    let files = [
        ("programs/run", AWK),
        ("programs/check", "echo broken >&2; exit 2"),
    ];
    write(
        &place,
        "{program: [awk, -f, programs/run], speaks: text}",
        more,
        &files,
    );
    let run = place.run(["run", "job.toml", "--json"]);
    let told = format!("{run:?}");
    assert!(
        told.contains("program_failed") && told.contains("could not be evaluated: exit code 2: broken"),
        "{told}"
    );
    assert!(!told.contains("critic_rejected"), "{told}");
}

/// Every output fits by itself, and all of them together would take the memory of the process.
#[test]
#[ignore = "slow: run by .ci/long"]
fn oversized_combined_inputs_fail_one_task() {
    let place = workplace();
    let flood = "yes 'a line of a long output' | head -c 40000000";
    let run = "{program: [sh, programs/run], speaks: text}";
    write(&place, run, "  output: text", &[("programs/run", flood)]);
    let told = place.run(["run", "job.toml"]).refused(1, "AH0501");
    assert!(told.contains("the task's inputs exceed"), "{told}");
}

#[test]
fn failure_message_includes_stderr() {
    let place = workplace();
    let script = "echo 'first this' >&2; echo 'no such key' >&2; echo hello; read -r x";
    write(
        &place,
        "{program: [sh, programs/run]}",
        "  output: text",
        &[("programs/run", script)],
    );
    let told = place.run(["run", "job.toml"]).refused(1, "AH0501");
    for part in [
        "invalid line `hello`: expected a protocol object (print diagnostics to stderr",
        "stderr: no such key; preceded by: first this",
    ] {
        assert!(told.contains(part), "{part}: {told}");
    }
}

/// What a program answers that finds in its task how an earlier attempt got nowhere.
const ANOTHER_WAY: &str = r#"read -r line
case $line in *'"reason":"stalled"'*) echo '{"finish":"another way"}'; exit ;; esac
"#;

#[test]
fn stalled_program_restarts_with_the_reason() {
    // Text is wanted, and it hands in a list, whatever it is told.
    let insists = r#"while echo '{"finish":[1]}'; do read -r line || exit; done"#;
    let runs = [
        ("{program: [sh, programs/run]}", insists),
        (
            "{program: [sh, programs/run], silence_seconds_max: 5}",
            "sleep 100",
        ),
    ];
    for (run, script) in runs {
        let place = workplace();
        let script = format!("{ANOTHER_WAY}{script}\n");
        write(
            &place,
            run,
            "  output: text\n  rounds: 4",
            &[("programs/run", &script)],
        );
        place.run(["run", "job.toml"]).ok();
        assert_eq!(result(&place), "another way\nanother way\n", "{script}");
        let events = place.run(["job", "events", "job_"]).ok();
        assert!(events.contains("task_retried"), "{events}");
    }
}

/// Each row of a table needed the same rate, and the program was ended at the fourth one. So it was where it looked at
/// the same list for each row.
#[test]
fn repeated_lookups_by_a_program_are_not_a_stall() {
    let money = r#"{"type": "object", "properties": {"name": {"type": "string"}}, "required": ["name"]}"#;
    let rate = "description = \"Says what money is worth.\"\neffect = \"pure\"\narguments = \"money\"\n\
                program = [\"sh\", \"programs/rate\"]\n";
    for call in [
        r#"{"name":"rate","args":{"name":"EUR"}}"#,
        r#"{"name":"list_files","args":{}}"#,
    ] {
        let place = workplace();
        let script = format!(
            "read -r line\nfor row in 1 2 3 4 5 6 7 8; do\n  echo '{{\"tool\":{call}}}'\n  read -r line\ndone\n\
             echo '{{\"finish\":\"eight rows\"}}'\n"
        );
        write(
            &place,
            "{program: [sh, programs/run]}",
            "  output: text\ntools: [rate, list_files]",
            &[
                ("programs/run", &script),
                ("programs/rate", "cat > /dev/null\necho 1.08\n"),
                ("tools/rate.toml", rate),
                ("contracts/money.json", money),
            ],
        );
        place.run(["run", "job.toml"]).ok();
        assert_eq!(result(&place), "eight rows\neight rows\n", "{call}");
        let events = place.run(["job", "events", "job_"]).ok();
        assert!(!events.contains("task_retried"), "{events}");
    }
}

/// The transcript on the page of the protocol is what programs and anthill really say.
#[test]
fn protocol_page_examples_are_valid_messages() {
    use anthill_contracts::job::protocol::{Begin, ProgramMessage, RuntimeMessage};
    let page = workplace().run(["explain", "protocol"]).ok();
    let lines = |mark: &str| {
        let lines = page
            .lines()
            .filter_map(|line| line.trim_start().strip_prefix(mark));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let told = lines("> ");
    let said = lines("< ");
    assert!(told.len() >= 3 && said.len() >= 5, "{page}");
    let begin: Begin = serde_json::from_str(&told[0]).expect("the first line");
    let again: Value = serde_json::to_value(&begin).expect("plain data");
    assert_eq!(again, serde_json::from_str::<Value>(&told[0]).expect("JSON"));
    for line in &told[1..] {
        serde_json::from_str::<RuntimeMessage>(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    for line in &said {
        serde_json::from_str::<ProgramMessage>(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}
