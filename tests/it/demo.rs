//! `anthill demo`: its narration, its statistics, and the files that it creates.

use anthill_kit::cli::Workplace;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

/// Returns a place whose temporary files are in its own `t`.
fn place() -> Workplace {
    let place = Workplace::default();
    std::fs::create_dir(place.path("t")).expect("a directory");
    let temporary = place.path("t");
    place.with_variable("TMPDIR", temporary.to_str().expect("text"))
}

/// Checks that no process works in the place, and that no temporary file is left.
fn check_tidy(place: &Workplace) {
    let temporary = place.path("t");
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut directories = processes.filter_map(|process| std::fs::read_link(process.path().join("cwd")).ok());
    assert!(!directories.any(|directory| directory.starts_with(&temporary)));
    assert_eq!(std::fs::read_dir(temporary).expect("a directory").count(), 0);
}

fn rejected(figures: &Value) -> [&Value; 2] {
    ["one", "two"].map(|node| &figures["nodes"][node]["rejected"])
}

#[test]
fn demo_prints_its_narration_and_creates_a_project() {
    let place = place();
    let shown = place.run(["demo"]).ok();
    let story = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "The model is a stand-in",
        "restarts it",
        "shares the artifact `shift-log`",
        "A reply is rejected",
        "waits for a person",
        "Node one continues from",
        "shown 1 lesson from node one",
        "node two 5 0 ",
        "1 refund paid, for 1 order",
    ] {
        assert!(story.contains(part), "{part}: {shown}");
    }
    assert!(
        !shown.contains('\x1b') && !shown.contains("Press Enter"),
        "{shown}"
    );
    assert!(
        shown
            .lines()
            .all(|line| line.chars().count() <= 80 || line.contains("--model")),
        "{shown}"
    );
    check_tidy(&place);
    place.write("mine.txt", "Order 1002: where is it?");
    let script = "[[rules]]\nwhen = { after_tool = false }\ntool_calls = [{ tool = 'read_file', args = { path = 'mine.txt' } }]\n[[rules]]\ntext = 'Done.'";
    place.write("script.toml", script);
    place
        .run("run anthill-demo --input mine.txt --model scripted/script.toml --strict".split(' '))
        .ok();
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn statistics_reflect_tickets_project_edits_and_learning() {
    let place = place();
    let tickets =
        "id,text\n1,\"Order 1002, a refund\"\n2,Where is 1004?\n3,Hello\n4,Refund 1003\n5,Refund 9999\n";
    place.write("mine.csv", tickets);
    let figures = place
        .run("demo --tickets mine.csv --no-learning --json".split(' '))
        .json();
    assert_eq!(rejected(&figures), [3, 2], "{figures}");
    assert_eq!(figures["refunds"], json!({ "1002": 1, "1003": 1 }));
    let check = "anthill-demo/programs/check.sh";
    place.write(
        check,
        place.read(check).replace("Yours, the Acorn Shop", "Cheers"),
    );
    let figures = place.run("demo --tickets mine.csv --json".split(' ')).json();
    assert_eq!(rejected(&figures)[1], 0, "{figures}");
    assert!(place.read(check).contains("Cheers"));
}

#[test]
fn ctrl_c_leaves_no_process() {
    let place = place();
    let running = place.launch(["demo"]);
    wait_for("the first job", || {
        running.stdout().contains("fault").then_some(())
    });
    running.interrupt();
    assert_eq!(running.end().exit(), Some(130));
    check_tidy(&place);
}

#[test]
fn other_files_are_never_overwritten() {
    let place = place();
    place.write("anthill-demo/chief.md", "Mine.");
    place.run(["demo"]).refused(2, "AH0114");
    assert_eq!(place.read("anthill-demo/chief.md"), "Mine.");
}

#[test]
fn a_repeated_ticket_is_rejected() {
    let place = place();
    place.write("mine.txt", "Hello\nWhere is 1004?\nHello\n");
    let finished = place.run(["demo", "--tickets", "mine.txt"]);
    assert_eq!(finished.exit(), Some(2));
    assert!(finished.stderr().contains("`Hello` occurs twice"), "{finished:?}");
}
