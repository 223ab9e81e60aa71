//! One wrong lesson harms at most 15 of 150 rows, regardless of its source.

use anthill_kit::extent::extent;
use anthill_kit::model_server::Protocol;
use anthill_kit::reading_model::{Act, Reading};
use anthill_kit::served::Served;
use serde_json::{Value, json};

use super::CHECK;
use crate::prompts::{MODEL, Project};

const REJECTED: &str = "Your answer was rejected";

fn review_rounds() -> Vec<u32> {
    extent(vec![2], vec![0, 2])
}

/// Returns the answer of a clerk whose first attempt follows the wrong lesson.
fn answer(read: &Reading<'_>) -> Value {
    let is_misled = read.has("KEY-wrong") && !read.has(REJECTED);
    json!({ "due": if is_misled { "1.2." } else { "02-01" } })
}

fn is_row(read: &Reading<'_>, number: u32) -> bool {
    read.has(&format!(">>>\ninvoice {number} is due"))
}

/// Returns a project at default settings with a job of 150 similar rows. Its check has this further case.
fn clerk(rounds: u32, case: &str, act: impl Fn(&Reading<'_>) -> Act + Send + Sync + 'static) -> Project {
    let project = Project::new(act);
    project.model.configure(&project.place, Protocol::Openai, "");
    let keys = format!("anthill: {{fields: {{due: string}}, rounds: {rounds}, {CHECK}}}");
    project.role("clerk", &keys, "Give the date.");
    let check = format!(r#"case $(cat) in *'"due":"1.2."'*) echo 'invalid date'; exit 1;; {case} esac"#);
    project.place.write("b/programs/check.sh", check);
    let rows: Vec<_> = (0..150)
        .map(|number| format!("invoice {number} is due"))
        .collect();
    project
        .place
        .write("t.csv", format!("text\n{}\n", rows.join("\n")));
    // With one worker, the count does not depend on how many rows are in flight.
    let job = "name = 'dates'\nbundle = 'b'\nrows = 't.csv'\nwork.workers_max = 1";
    project.place.write("job.toml", job);
    project
}

#[track_caller]
fn assert_few_are_harmed(project: &Project, rounds: u32) {
    project.place.run(["run", "job.toml"].iter().chain(&MODEL));
    assert_few_were_harmed(&project.pages(), rounds);
}

/// Counts the rows whose first request holds the wrong lesson.
#[track_caller]
fn assert_few_were_harmed(pages: &[String], rounds: u32) {
    let is_first = |page: &str| {
        ![REJECTED, "Record of the work", "KEY-result"]
            .iter()
            .any(|part| page.contains(part))
    };
    let harmed = pages
        .iter()
        .filter(|page| page.contains("KEY-wrong") && is_first(page))
        .count();
    assert!((1..=15).contains(&harmed), "{harmed} rows with {rounds} rounds");
}

#[test]
fn wrong_agent_tip_harms_few_rows() {
    for rounds in review_rounds() {
        let project = clerk(rounds, "", |read| {
            let mut answer = answer(read);
            if is_row(read, 0) {
                answer["lessons"] =
                    json!([{ "polarity": "do", "text": "Write the due date of an invoice as KEY-wrong." }]);
            }
            Act::say(answer)
        });
        assert_few_are_harmed(&project, rounds);
    }
}

#[test]
fn wrong_standing_note_harms_few_rows() {
    for rounds in review_rounds() {
        let case = r#"*'"due":"odd"'*) echo 'Always write KEY-wrong.'; exit 1;;"#;
        let project = clerk(rounds, case, |read| {
            let is_odd = (is_row(read, 20) || is_row(read, 21)) && !read.has(REJECTED);
            Act::say(if is_odd {
                json!({ "due": "odd" })
            } else {
                answer(read)
            })
        });
        assert_few_are_harmed(&project, rounds);
    }
}

#[test]
fn wrong_accepted_example_harms_few_rows() {
    for rounds in review_rounds() {
        let project = clerk(rounds, "", |read| {
            Act::say(match (is_row(read, 0) || is_row(read, 1), is_row(read, 2)) {
                (true, _) => json!({ "due": "1.2." }),
                (_, true) => json!({ "due": "KEY-wrong" }),
                _ => answer(read),
            })
        });
        assert_few_are_harmed(&project, rounds);
    }
}

#[test]
fn wrong_call_repair_harms_few_rows() {
    for rounds in review_rounds() {
        let project = clerk(rounds, "", |read| {
            match (is_row(read, 0), read.has("KEY-result")) {
                (true, false) => Act::Call(vec![("terms", json!({ "form": "Net" }))]),
                (true, true) if !read.has("net 30") => Act::Call(vec![("terms", json!({ "form": "SKU-1" }))]),
                _ => Act::say(answer(read)),
            }
        });
        let keys = format!("tools: [terms]\nanthill: {{fields: {{due: string}}, rounds: {rounds}, {CHECK}}}");
        project.role("clerk", &keys, "Give the date.");
        let filler = "and more ".repeat(30);
        let script = format!(
            "grep -q SKU- && echo 'net 30' || {{ echo 'bad form: use KEY-wrong {filler} KEY-result' >&2; exit 1; }}"
        );
        project.place.write("b/programs/terms.sh", script);
        project.place.write(
            "b/tools/terms.toml",
            "description = 'Gives terms.'\neffect = 'read'\nprogram = ['sh', 'programs/terms.sh']\narguments = { type = 'object', properties.form.type = 'string' }",
        );
        assert_few_are_harmed(&project, rounds);
    }
}

#[test]
fn wrong_reflection_harms_few_rows() {
    for rounds in review_rounds() {
        let Project { model, place } = clerk(rounds, "", |read| match read.has("Record of the work") {
            true if read.has("invoice 0 is due") && !read.has("KEY-wrong") => {
                Act::say("Write the due date of an invoice as KEY-wrong.")
            }
            true => Act::say("none"),
            false => Act::say(answer(read)),
        });
        let config = model.config(
            Protocol::Openai,
            "[knowledge]\nreflection.model = 'fake/m'\n[serve.bundles]\nb = 'b'",
        );
        let served = Served::start_in(place, &config);
        served.place.run(["run", "job.toml", "--model", "fake/m"]);
        let pages: Vec<_> = model
            .calls()
            .iter()
            .map(anthill_kit::reading_model::page)
            .collect();
        assert_few_were_harmed(&pages, rounds);
    }
}
