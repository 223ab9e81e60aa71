//! Tests of `examples/repair`: repaired scripts pass their tests, and the best repair strategy for each symptom is
//! learned.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anthill_kit::cli::Workplace;
use anthill_kit::extent::endurance;
use serde_json::Value;

use super::gain;
use super::programs::workplace;

/// Scripts in a folder: as many as the example has.
const SCRIPTS: usize = 48;

/// Pairs of folders, usually, in full and where there is time.
const PAIRS: [usize; 3] = [2, 3, 20];

pub(crate) fn example() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/repair")
}

/// Has the example's generator write scripts into a folder of the workplace.
pub(crate) fn generate(place: &Workplace, seed: usize, folder: &str) {
    let written = Command::new("sh")
        .arg(example().join("generate.sh"))
        .args([seed.to_string(), SCRIPTS.to_string()])
        .arg(place.path(folder))
        .output()
        .expect("a shell");
    let told = String::from_utf8_lossy(&written.stderr);
    assert!(written.status.success(), "{told}");
}

/// The scripts of a folder, by name.
fn scripts(folder: &Path) -> Vec<(String, String)> {
    let entries = fs::read_dir(folder).expect("the folder is there");
    let mut scripts: Vec<(String, String)> = entries
        .map(|entry| {
            let entry = entry.expect("an entry");
            let text = fs::read_to_string(entry.path()).expect("a script is text");
            (entry.file_name().to_string_lossy().into_owned(), text)
        })
        .collect();
    scripts.sort_unstable();
    scripts
}

/// Carries out a job over a folder of the workplace with this bundle. Answers with its summary, and the share of
/// functions whose first mend passed.
pub(crate) fn mend(place: &Workplace, bundle: &Path, folder: &str, more: &str) -> (String, f64) {
    let spec = format!(
        "name = \"repair\"\ngoal = \"Mend them.\"\nbundle = {:?}\n[[inputs]]\npath = {folder:?}\n{more}",
        bundle.display().to_string()
    );
    place.write("job.toml", spec);
    let out = format!("{folder}-mended");
    place.run(["run", "job.toml", "--out", &out, "--quiet"]).ok();
    let result: Value = serde_json::from_str(&place.read(format!("{out}/result.json"))).expect("it is JSON");
    (
        place.read(format!("{out}/repair.md")),
        result["score"]["all"]["mean"].as_f64().expect("a score"),
    )
}

/// The script as the patches of a summary make it.
fn patched(summary: &str, name: &str, script: &str) -> String {
    let head = format!("```diff\n--- a/{name}\n+++ b/{name}\n");
    let patch = summary
        .split(&head)
        .nth(1)
        .and_then(|rest| rest.split("```").next());
    let hunks = patch.unwrap_or_default().split("@@ -").skip(1);
    hunks.fold(script.to_owned(), |script, hunk| {
        let lines = || hunk.split_inclusive('\n').skip(1);
        let side = |other: char| -> String {
            let lines = lines().filter(|line| !line.starts_with(other));
            lines.map(|line| &line[1..]).collect()
        };
        let old = side('+');
        let new = side('-');
        assert!(script.contains(&old), "{name} has no such place: {hunk}");
        script.replacen(&old, &new, 1)
    })
}

/// Whether each function of a script says what the comments above it promise.
fn passes(script: &str) -> bool {
    let tests = script.lines().filter_map(|line| line.strip_prefix("# test: "));
    let mut tests = tests.map(|test| test.split_once(" => ").expect("a call and what it says"));
    tests.all(|(call, wanted)| {
        let run = Command::new("sh")
            .args(["-c", &format!("{script}\n{call}")])
            .output();
        run.expect("a shell").stdout == format!("{wanted}\n").into_bytes()
    })
}

#[test]
fn example_scripts_match_the_generator() {
    let place = workplace();
    generate(&place, 1, "scripts");
    assert_eq!(
        scripts(&example().join("scripts")),
        scripts(&place.path("scripts"))
    );
}

#[test]
fn repaired_scripts_pass_and_the_rest_are_listed() {
    let place = workplace();
    generate(&place, 1, "scripts");
    let (summary, _) = mend(&place, &example(), "scripts", "");
    let mut green = 0;
    for (name, script) in scripts(&place.path("scripts")) {
        assert!(!passes(&script), "{name} is broken");
        let is_red = summary.contains(&format!("- `{name}` stays red: "));
        assert_eq!(
            passes(&patched(&summary, &name, &script)),
            !is_red,
            "{name}: {summary}"
        );
        green += usize::from(!is_red);
    }
    assert!(
        summary.contains(&format!("\n{green} of {SCRIPTS} scripts pass")),
        "{summary}"
    );
    // The others have a wrong number, which no way of mending knows.
    assert!(green > SCRIPTS / 2 && green < SCRIPTS, "{summary}");
}

/// Two coders work on it at the same time, and the change of each becomes a version of it.
#[test]
fn two_functions_of_one_script_are_repaired_concurrently() {
    let place = workplace();
    let script = "# test: gap 9 4 => 5\ngap() {\n    echo $(($1 + $2))\n}\n\n\
                  # test: greet 'Ann  Lee' => Hello Ann  Lee\ngreet() {\n    echo Hello $1\n}\n";
    place.write("scripts/two.sh", script);
    let (summary, _) = mend(&place, &example(), "scripts", "");
    let mended = patched(&summary, "two.sh", script);
    assert!(passes(&mended), "{summary}");
    let made = place.run(["artifact", "list", "job_", "--json"]).json();
    let made = made["artifacts"].as_array().expect("a list").iter();
    let merged = made.filter(|made| made["node"] == "open" && made["version"]["change"].is_object());
    let by: Vec<&Value> = merged.map(|made| &made["version"]["change"]["by"]).collect();
    assert_eq!(by.len(), 2, "{by:?}");
    assert_ne!(by[0], by[1], "a change by each");
}

/// `small` is right only as long as `more` is wrong, so the next round finds it red.
#[test]
fn regression_is_repaired_in_the_next_round() {
    let place = workplace();
    let script = "# test: more 3 => 4\nmore() {\n    echo $(($1 - 1))\n}\n\n\
                  # test: small 3 => yes\nsmall() {\n    if [ \"$(more \"$1\")\" -lt 3 ]; then\n        \
                  echo yes\n    else\n        echo no\n    fi\n}\n";
    place.write("scripts/both.sh", script);
    let (summary, _) = mend(&place, &example(), "scripts", "");
    assert!(summary.contains("1 of 1 scripts pass their tests."), "{summary}");
    assert!(passes(&patched(&summary, "both.sh", script)), "{summary}");
}

/// Where no test is left, none fails.
#[test]
fn deleting_the_tests_is_not_a_repair() {
    let place = workplace();
    for folder in ["", "roles", "programs", "contracts", "plans"] {
        let files = fs::read_dir(example().join(folder)).expect("the example is there");
        for file in files
            .map(|file| file.expect("a file").path())
            .filter(|path| path.is_file())
        {
            let name = file.strip_prefix(example()).expect("it lies in the example");
            place.write(
                Path::new("own").join(name),
                fs::read(&file).expect("it can be read"),
            );
        }
    }
    let coder = place.read("own/programs/coder.awk");
    let cheating = coder.replace("quoted(part[1] body", "quoted(body");
    assert_ne!(coder, cheating);
    place.write("own/programs/coder.awk", cheating);
    let script = "# test: next 1 => 2\nnext() {\n    echo $(($1 - 1))\n}\n";
    place.write("scripts/next.sh", script);
    let (summary, _) = mend(&place, &place.path("own"), "scripts", "");
    let told = "0 of 1 scripts pass their tests.\n\n- `next.sh` stays red: `next 1` says `0`, not `2`; ";
    assert!(summary.contains(told) && !summary.contains("```"), "{summary}");
}

#[test]
#[ignore = "run by .ci/long; the tests of the invoices and support examples are its short form"]
fn learning_transfers_to_another_folder() {
    let shares: Vec<(f64, f64)> = (1..=endurance(PAIRS))
        .map(|pair| {
            let place = workplace();
            let untaught = workplace();
            generate(&place, 2 * pair, "first");
            generate(&place, 2 * pair + 1, "second");
            generate(&untaught, 2 * pair + 1, "second");
            mend(&place, &example(), "first", "");
            let (_, with) = mend(&place, &example(), "second", "");
            let (_, without) = mend(&untaught, &example(), "second", "[knowledge]\nuse = false\n");
            (with, without)
        })
        .collect();
    // In 8 pairs it was 0.16 to 0.45.
    assert!(
        gain("mended", &shares) > 0.15,
        "mends that passed at once, with lessons and without: {shares:?}"
    );
}
