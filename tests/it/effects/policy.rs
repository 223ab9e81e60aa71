//! Policy files: the `policy` commands, enforcement under `anthill run`, and reloading in a daemon.

use anthill_contracts::codes;
use anthill_kit::cli::Workplace;
use serde_json::{Value, json};

use crate::cli::workplace;
use crate::manual::{blocks, commands, follow, read};
use crate::served::rig::Served;

const GUIDE: &str = "docs/guides/policy.md";

const ALLOW: &str = "[[rules]]\nname = 'notes'\ndecision = 'allow'\n";

const DENY: &str =
    "[[rules]]\nname = 'large'\nwhen = 'args.amount > 50'\ndecision = 'deny'\nmessage = 'too much'\n";

const INVALID: &str = "[[rules]]\nname = 'typo'\nwhen = 'amount > 50'\ndecision = 'deny'\n";

/// A job whose only node calls the irreversible tool `pay` with an amount of 80.
fn paying() -> Workplace {
    let place = workplace().with_variable("PATH", "/usr/bin:/bin");
    let tool = "description = 'Pays.'\neffect = 'irreversible'\narguments = 'payment'\nprogram = ['cat']\n";
    let plan = "[[nodes]]\nid = 'pay'\nkind = 'tool'\ntool = 'pay'\ngiven = { amount = 80 }\n";
    for (path, text) in [
        ("bank/bundle.toml", "name = 'bank'\n"),
        ("bank/contracts/payment.json", r#"{"type": "object"}"#),
        ("bank/roles/clerk.md", "Answer.\n"),
        ("bank/tools/pay.toml", tool),
        ("bank/plans/default.toml", plan),
        ("job.toml", "name = 'pay'\ngoal = 'Pay.'\nbundle = 'bank'\n"),
    ] {
        place.write(path, text);
    }
    place
}

fn document(stdout: &str) -> Value {
    serde_json::from_str(stdout).expect("one JSON document")
}

#[test]
fn the_guide_checks_tests_and_explains_its_rules() {
    let place = workplace();
    place.write("policy.toml", &blocks(&read(GUIDE), "toml")[0]);
    let output = follow(&place, &commands(GUIDE));
    for expected in [
        "policy.toml: 2 rules, 2 tests\n",
        "2 of 2 tests passed\n",
        "refund (idempotent_write): ask by large-refunds: large or frequent refunds need approval\n",
        "needs 1 approval within 2days, from any approver\n",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
}

#[test]
fn check_lists_every_error_of_both_files() {
    let place = paying();
    place.write("rules.toml", INVALID);
    place.write("bank/policy.toml", ALLOW);
    let checked = place.run(["policy", "check", "--policy", "rules.toml", "--bundle", "bank"]);
    checked.refused(2, "AH0124");
    let stdout = checked.stdout();
    let lines: Vec<&str> = stdout.lines().collect();
    assert!(
        lines[0].starts_with("rules.toml:3: rule `typo`: unknown variable"),
        "{stdout}"
    );
    assert!(
        lines[1].starts_with("bank/policy.toml:1: rule `notes`"),
        "{stdout}"
    );

    place.write("bank/policy.toml", format!("{DENY}tools = ['pya']\n"));
    let checked = place
        .run(["policy", "check", "--bundle", "bank", "--json"])
        .json();
    assert_eq!(checked["valid"][0]["rules"], 1, "{checked}");
    assert!(
        checked["warnings"][0].to_string().contains("no tool `pya`"),
        "{checked}"
    );
    place.run(["policy", "check"]).refused(2, codes::USAGE.id);
}

#[test]
fn test_and_explain_take_the_effect_class_from_the_bundle() {
    let place = paying();
    let test = |amount: u32, keys: &str| format!("[[tests]]\ntool = 'pay'\nargs.amount = {amount}\n{keys}\n");
    let tests = [
        test(80, "expect = 'deny'\nrule = 'large'"),
        test(5, "expect = 'ask'"),
        test(5, "expect = 'allow'"),
        test(80, "expect = 'deny'\nrule = 'other'"),
    ];
    place.write("bank/policy.toml", format!("{DENY}{}", tests.concat()));
    let tested = place.run(["policy", "test", "--bundle", "bank", "--json"]);
    assert_eq!(tested.exit(), Some(1));
    assert!(tested.stderr().contains("AH0513"), "{}", tested.stderr());
    let report = document(&tested.stdout());
    let passed: Vec<&Value> = (0..4).map(|index| &report["tests"][index]["passed"]).collect();
    assert_eq!(passed, [true, true, false, false], "{report}");

    let explained = place.run(["policy", "explain", "--bundle", "bank", "--tool", "pay", "--json"]);
    let error = "no such key `amount`";
    let expected = json!({
        "decision": "deny",
        "rule": "bundle:large",
        "message": format!("rule `bundle:large` cannot be evaluated: {error}"),
        "effect": "irreversible",
        "rules": [{ "rule": "bundle:large", "decision": "deny", "result": "failed", "error": error }],
    });
    assert_eq!(explained.json(), expected);
}

#[test]
fn run_enforces_rules_and_rejects_a_bad_file() {
    let place = paying();
    let run = || place.run(["run", "job.toml", "--quiet", "--policy", "rules.toml"]);
    run().refused(2, "AH0124");
    place.write("rules.toml", INVALID);
    run().refused(2, "AH0124");
    place
        .run(["serve", "--policy", "rules.toml"])
        .refused(2, "AH0124");
    assert!(!place.path(".anthill/journal.db").exists());

    place.write("rules.toml", ALLOW);
    run().ok();
    place.write("bank/policy.toml", DENY);
    let denied = run();
    assert_eq!(denied.exit(), Some(1), "{}", denied.stderr());
    let denials = place.run(["effect", "list", "--state", "denied", "--json"]).ok();
    assert!(denials.contains("bundle:large"), "{denials}");
}

#[test]
fn reload_applies_only_valid_rules() {
    let place = paying();
    place.write("rules.toml", ALLOW);
    let served = Served::start_in(place, "[policy]\nfile = 'rules.toml'\n");
    let place = &served.place;
    let run = || place.run(["run", "job.toml", "--quiet"]).exit();
    let changed = || place.run(["reload", "--json"]).json()["changed"].clone();
    assert_eq!(changed(), json!([]));

    place.write("rules.toml", DENY);
    assert_eq!(run(), Some(0), "an edit has no effect before the reload");
    assert_eq!(changed(), json!(["policy.file"]));
    assert_eq!(run(), Some(1));

    let config = place.read("anthill.toml");
    place.write("anthill.toml", format!("{config}self_approval = true\n"));
    place.write("rules.toml", INVALID);
    let problem = place.run(["reload"]).refused(2, "AH0124");
    assert!(problem.contains("rules.toml:3: rule `typo`"), "{problem}");
    assert_eq!(run(), Some(1));
    place.write("rules.toml", DENY);
    assert_eq!(changed(), json!(["policy.self_approval"]));
}
