//! The guide and the examples, run from their text.

use anthill_kit::counterparts::{installed, missing};
use anthill_kit::served::Served;
use serde_json::{Value, json};

use super::runs;
use crate::cli::workplace;
use crate::manual::{blocks, commands, follow, read};

const GUIDE: &str = "docs/guides/external-agents.md";

pub(super) fn has_programs() -> bool {
    let has_all = ["bash", "curl", "python3"]
        .into_iter()
        .all(|name| installed(name).is_some());
    if !has_all {
        missing("`bash`, `curl` and `python3`");
    }
    has_all
}

#[test]
fn the_commands_of_the_guide_report_two_outcomes() {
    if !has_programs() {
        return;
    }
    let served = Served::start("");
    let output = follow(
        &served.place,
        &commands(GUIDE).replace("127.0.0.1:7700", &served.http),
    );
    assert_eq!(json!(runs(&served)), 2.0, "{output}");
}

#[test]
fn hook_shows_lessons_and_reports_test_results() {
    if !has_programs() {
        return;
    }
    let settings: Value = serde_json::from_str(&blocks(&read(GUIDE), "json")[2]).expect("JSON");
    let place = workplace();
    place.write("Shop/.claude/hook.py", read("examples/assistant/hook.py"));
    place.write(
        "Shop/anthill.toml",
        "[knowledge]\ncontrol_share = 0.0\naudit_share = 0.0\n",
    );
    let hook = |event: &str, tests: &str| {
        let command = settings["hooks"][event][0]["hooks"][0]["command"]
            .as_str()
            .expect("a command");
        let input = json!({ "session_id": "../1", "prompt": "--fix the cart" });
        format!("echo '{input}' | ({})\n", command.replace("make test", tests))
    };
    let script = [
        "cd Shop; export CLAUDE_PROJECT_DIR=$PWD ANTHILL_CONFIG=anthill.toml\n",
        "anthill knowledge pin $(anthill knowledge contribute code/shop --do 'Run the linter.' | cut -d' ' -f1)\n",
        &hook("UserPromptSubmit", ""),
        &hook("Stop", "no-such-tests 2>&1 || true"),
        &hook("Stop", "sh -c 'echo -n failed; exit 1'"),
        &hook("Stop", "true"),
        &hook("UserPromptSubmit", ""),
        &hook("Stop", "true"),
        "anthill knowledge list --scope code --json | tr -d ' \\n'",
    ];
    let output = follow(&place, &script.concat());
    assert_eq!(output.matches("- do: Run the linter.").count(), 2, "{output}");
    assert!(
        output.contains("no-such-tests") && !output.contains("Traceback"),
        "{output}"
    );
    assert!(output.contains("\"exposures\":2,"), "{output}");
}

#[test]
fn second_example_agent_starts_with_the_firsts_knowledge() {
    if !has_programs() {
        return;
    }
    let output = follow(&workplace(), &commands("examples/outside/README.md"));
    let curve = output.lines().filter(|line| line.starts_with("tasks"));
    let passes: Vec<usize> = curve.map(|line| line.matches('#').count()).collect();
    // Guessing passes 5 of 30.
    assert!(
        passes.len() == 12 && passes[6] >= 15 && passes[6] > passes[0],
        "{output}"
    );
}
