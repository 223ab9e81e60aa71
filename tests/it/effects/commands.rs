//! Approvals, effects, drafts, compensation and the audit of calls, from the command line.

use anthill_kit::cli::Workplace;
use anthill_kit::terminal::Terminal;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::served::rig::Served;

/// Requests two refunds, and reports both results.
const CLERK: &str = r#"
read -r task
printf '%s\n' '{"tool":{"name":"refund","args":{"order":"7","amount":80},"reason":"broken\u001b[2J\u202e"}}'
read -r first
printf '%s\n' '{"tool":{"name":"refund","args":{"order":"8","amount":90}}}'
read -r second
printf '{"finish":[%s,%s]}\n' "$first" "$second"
"#;

/// Requires approval for every refund.
const POLICY: &str = r#"
[[rules]]
name = "large"
tools = ["refund"]
when = "args.amount > 50"
decision = "ask"
message = "=above 50"
"#;

/// The prompt of an interactive run.
const PROMPT: &str = "Approve? [y]es";

/// Returns a bundle whose `refund` tool runs this shell command, and has these further keys.
fn shop(command: &str, keys: &str) -> Workplace {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    let place = crate::cli::workplace().with_variable("PATH", &path.to_string_lossy());
    let tool = |command: &str| {
        format!(
            "description = \"Pays.\"\neffect = \"irreversible\"\narguments = \"order\"\n\
             program = [\"sh\", \"-c\", \"{command}\"]\n"
        )
    };
    let order = json!({
        "type": "object", "required": ["order"],
        "properties": { "order": { "type": "string" }, "amount": { "type": "number" } },
    });
    let role = "---\ntools: [refund]\nanthill:\n  input: none\n  output: json\n  run: {program: [sh, programs/clerk]}\n---\n";
    for (path, text) in [
        ("shop/bundle.toml", "name = \"shop\"\n"),
        ("shop/contracts/order.json", &order.to_string()),
        ("shop/tools/refund.toml", &(tool(command) + keys)),
        ("shop/tools/cancel.toml", &tool("cat")),
        ("shop/roles/clerk.md", role),
        ("shop/programs/clerk", CLERK),
        (
            "shop/plans/default.toml",
            "[[nodes]]\nid = \"pay\"\nkind = \"agent\"\nrole = \"clerk\"\n",
        ),
        (
            "job.toml",
            "name = \"job\"\ngoal = \"Settle the tickets.\"\nbundle = \"shop\"\n",
        ),
        ("policy.toml", &format!("default = \"allow\"\n{POLICY}")),
    ] {
        place.write(path, text);
    }
    place
}

/// Returns the ID of the only call that waits for approval.
#[track_caller]
fn waiting(place: &Workplace) -> String {
    let listed = place.run(["approval", "list", "--json"]).json();
    assert_eq!(listed["approvals"].as_array().map(Vec::len), Some(1), "{listed}");
    let id = listed["approvals"][0]["approval"]["approval_id"].as_str();
    id.expect("an ID").to_owned()
}

/// Returns the state and the amount of every write.
fn effects(place: &Workplace) -> Value {
    let listed = place.run(["effect", "list", "--json"]).json();
    let calls = listed["effects"].as_array().expect("a list").iter();
    calls
        .map(|call| json!([call["state"], call["arguments"]["amount"]]))
        .collect()
}

#[test]
fn edit_deny_compensate_and_audit_work_offline() {
    let place = shop("cat", "undo = { tool = \"cancel\" }\n");
    let run = place.run(["run", "job.toml", "--policy", "policy.toml"]);
    run.refused(3, "AH0510");
    let id = waiting(&place);
    assert!(
        run.stdout().contains(&format!("approval approve {id}")),
        "{run:?}"
    );
    let shown = place.run(["approval", "show", &id["approval_".len()..16]]).ok();
    for part in [
        "\"amount\": 80",
        r#""broken\u001b[2J\u202e""#,
        "ask, by rule large",
        "0 of 1",
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    let job = place.run(["job", "show", "job"]).ok();
    let task = job.lines().find(|line| line.contains("  pay  "));
    assert!(
        task.is_some_and(|task| task.contains("waiting for approval")),
        "{job}"
    );

    place
        .run(["approval", "approve", &id, "--set", "amont=5"])
        .refused(2, "AH0114");
    let edited = place.run(["approval", "approve", &id, "--set", "amount=60"]);
    assert!(
        edited.stdout().contains("is approved under the new ID"),
        "{edited:?}"
    );
    // The command had no `--policy`, and the job's rules still apply.
    let second = waiting(&place);
    let shown = place.run(["approval", "show", &second]).ok();
    assert!(
        shown.contains("by rule large") && shown.contains("Settle the tickets."),
        "{shown}"
    );
    place.run(["approval", "approve", &id]).refused(6, "AH0408");
    place.run(["approval", "deny", &second, "--because", "=1+1"]).ok();
    assert_eq!(effects(&place), json!([["done", 60], ["denied", 90]]));
    let transcript = place.run(["job", "transcript", "job", "pay"]).ok();
    assert!(transcript.contains("[note]"), "{transcript}");

    let undone = place.run(["job", "compensate", "job"]).ok();
    assert!(undone.contains("1 write undone"), "{undone}");
    let csv = place
        .run(["audit", "calls", "--csv", "--tool", "refund", "--since", "1h"])
        .ok();
    let rows: Vec<&str> = csv.lines().skip(1).collect();
    assert!(rows.len() == 2 && rows[0].contains("\"compensated\""), "{csv}");
    assert!(rows[1].ends_with("\"denied\",\"'=1+1\""), "{csv}");
    for filter in [["--until", "1h"], ["--tenant", "other"]] {
        let audit = place.run([["audit", "calls", "--json"].as_slice(), &filter].concat());
        assert_eq!(audit.json(), json!({ "calls": [] }));
    }
}

#[test]
fn effect_resolved_as_done_needs_an_undo_to_compensate() {
    let place = shop("exit 1", "");
    place.write("policy.toml", "default = \"allow\"\n");
    let run = place.run(["run", "job.toml", "--policy", "policy.toml"]);
    run.refused(3, "AH0511");
    assert!(
        run.stdout().contains("in doubt refund {\"amount\":80,"),
        "{run:?}"
    );
    let resolve = |finding: &[&str]| {
        let listed = place
            .run(["effect", "list", "--state", "in_doubt", "--json"])
            .json();
        let id = listed["effects"][0]["call_id"].as_str().expect("an ID");
        place.run([["effect", "resolve", id].as_slice(), finding].concat())
    };
    resolve(&["--done", "--result", "paid"]).refused(3, "AH0511");
    resolve(&["--failed"]).ok();
    assert_eq!(effects(&place), json!([["done", 80], ["failed", 90]]));
    let compensation = place.run(["job", "compensate", "job"]);
    compensation.refused(1, "AH0512");
    assert!(
        compensation.stdout().contains("remains  call_"),
        "{compensation:?}"
    );
}

#[test]
fn drafts_and_trials_execute_nothing() {
    // If the tool ran, its call would be in doubt.
    let place = shop("exit 1", "");
    place.write(
        "shop/evals/pays.toml",
        "trouble = []\njob = { name = \"job\", goal = \"Pay.\" }\n",
    );
    let run = place.run(["run", "job.toml", "--draft", "--out", "out"]).ok();
    let tried = place.run(["role", "try", "shop", "clerk"]).ok();
    for shown in [run, tried] {
        assert!(shown.contains("no write was executed: 2 writes"), "{shown}");
        assert!(shown.contains(r#"refund {"amount":90,"order":"8"}"#), "{shown}");
    }
    let report: Value = serde_json::from_str(&place.read("out/result.json")).expect("JSON");
    assert_eq!(report["effects"]["calls"][1]["state"], "drafted");
    let eval = place.run(["eval", "run", "shop"]);
    assert!(
        eval.exit() == Some(0) && eval.stderr().contains("as a draft"),
        "{eval:?}"
    );
}

#[test]
fn a_question_shows_its_rendered_text_and_its_subject() {
    let place = shop("cat", "");
    let ask =
        "[[nodes]]\nid = \"check\"\nkind = \"ask\"\ndeps = [\"pay\"]\ninstructions = \"{{ goal }} Done?\"\n";
    place.write(
        "shop/plans/default.toml",
        place.read("shop/plans/default.toml") + ask,
    );
    let run = place.run(["run", "job.toml", "--draft", "--quiet"]);
    run.refused(3, "AH0509");
    for shown in [run.stdout(), place.run(["job", "show", "job"]).ok()] {
        for part in ["check: Settle the tickets. Done?\n", "about pay:\n", "| [\n"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
    }
}

/// Starts a run in a terminal that is wide enough for all of its output.
fn interactive(place: &Workplace, command: [&str; 3]) -> Terminal {
    place.in_terminal([command.as_slice(), &["--quiet"]].concat(), (20_000, 1))
}

/// Waits until a text has appeared this many times.
fn wait_for_count(terminal: &Terminal, text: &str, count: usize) {
    wait_for(text, || {
        (terminal.screen().matches(text).count() == count).then_some(())
    });
}

#[test]
fn approval_prompt_ignores_type_ahead() {
    let place = shop("cat", "");
    let mut terminal = interactive(&place, ["run", "job.toml", "--policy=policy.toml"]);
    terminal.press("y\ny\n");
    wait_for_count(&terminal, PROMPT, 1);
    terminal.press("\n");
    wait_for_count(&terminal, PROMPT, 2);
    terminal.press("\u{3}");
    terminal.wait_for("AH0510");
    assert_eq!(effects(&place), json!([["waiting", 80]]));

    let mut terminal = interactive(&place, ["job", "resume", "job"]);
    for (text, count, keys) in [
        (PROMPT, 1, "e\n"),
        ("NAME=VALUE", 1, "amount=70\n"),
        (PROMPT, 2, "y\ny\n"),
        (PROMPT, 3, "n\n"),
        ("Reason, for the agent", 1, "too much\n"),
    ] {
        wait_for_count(&terminal, text, count);
        terminal.press(keys);
    }
    terminal.wait_for("`job` succeeded");
    assert_eq!(effects(&place), json!([["done", 70], ["denied", 90]]));
}

#[test]
fn daemon_requires_approvers_other_than_the_submitter() {
    let place = shop("cat", "");
    place.write("policy.toml", format!("{POLICY}quorum = 2\n"));
    let served = Served::start_in(place, "[policy]\nfile = \"policy.toml\"\n");
    let place = &served.place;
    place
        .run(["run", "job.toml", "--policy", "policy.toml"])
        .refused(2, "AH0114");
    let mut terminal = interactive(place, ["run", "job.toml", "--out=out"]);
    terminal.wait_for(PROMPT);
    terminal.press("y\n");
    terminal.wait_for("AH0510");
    assert!(terminal.screen().contains("other than the submitter"));

    let shown = place.run(["job", "show", "job"]).ok();
    assert!(shown.contains("an approver other than the submitter"), "{shown}");

    let id = waiting(place);
    assert!(
        place
            .run(["top", "--once"])
            .ok()
            .contains(&format!("approval show {id}"))
    );
    let admin = crate::cli::workplace().with_variable("ANTHILL_KEY", &served.admin_key);
    let address = format!("--server=http://{}", served.http);
    let answered = admin
        .run(["approval", "approve", &id, "--set=amount=60", &address])
        .ok();
    let expected = format!(
        "1 of 2 approvals under the new ID {} and waits for 1 more",
        waiting(place)
    );
    assert!(answered.contains(&expected), "{answered}");
    let verified = place.run(["audit", "verify"]).ok();
    assert!(verified.contains("of the audit log checked"), "{verified}");
}
