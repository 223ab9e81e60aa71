//! A job's output directory: the result, named after the job, and a report of its provenance.

use anthill_kit::cli::Workplace;
use serde_json::Value;

use super::programs::{workplace, write};

fn report(place: &Workplace, folder: &str) -> Value {
    let text = place.read(format!("anthill-out/{folder}/result.json"));
    serde_json::from_str(&text).expect("the report is JSON")
}

#[test]
fn result_is_named_after_its_job_and_records_provenance() {
    let place = workplace();
    let worker = "read -r task\necho '{\"finish\":\"three rooms\"}'\n";
    let files = [("programs/work", worker), ("programs/check", "exit 0\n")];
    let more = "  checks: [{program: [sh, programs/check]}]";
    write(&place, "{program: [sh, programs/work]}", more, &files);
    let lines = place.run(["run", "job.toml", "--json"]).json_lines();
    let files = &lines.last().expect("a summary")["summary"]["result"]["files"];
    assert_eq!(files[0], "anthill-out/job/job.md");
    assert_eq!(files[1], "anthill-out/job/result.json");
    let report = report(&place, "job");
    let bundles = place.run(["bundle", "list", "--json"]).json();
    let address = bundles[0]["address"].as_str().expect("an address");
    assert_eq!(report["bundle"], format!("one@{address}"));
    assert_eq!(
        report["job_id"],
        lines.last().expect("a summary")["summary"]["job_id"]
    );
    assert_eq!(
        (&report["status"], &report["reason"]),
        (&"succeeded".into(), &Value::Null)
    );
    assert_eq!(report["spent"]["agents"], 3);
    assert_eq!(report["score"]["all"]["mean"], 1.0);
    assert!(report["files"]["job.md"].is_string(), "{report}");
    place.run(["job", "resume", "job_"]).refused(6, "AH0403");

    // Data is JSON, and gives way to the report where both would have one name.
    let role = place
        .read("roles/worker.md")
        .replace("input: item", "output: json");
    place.write("roles/worker.md", role);
    let job = "name = \"result\"\ngoal = \"Count.\"\nshape = \"plan\"\nbundle = \".\"\n\
               [[plan.nodes]]\nid = \"one\"\nkind = \"agent\"\nrole = \"worker\"\n";
    place.write("one.toml", job);
    place.write(
        "programs/work",
        worker.replace("\"three rooms\"", "{\"rooms\":3}"),
    );
    let worker = place
        .read("roles/worker.md")
        .replace("input: item", "input: none");
    place.write("roles/worker.md", worker);
    place.run(["run", "one.toml"]).ok();
    let made: Value = serde_json::from_str(&place.read("anthill-out/result/output.json")).expect("data");
    assert_eq!(made, serde_json::json!({ "rooms": 3 }));
    assert!(
        place
            .read("anthill-out/result/result.json")
            .contains("\"output.json\"")
    );
}

/// The data directory may be gone: what the files say of themselves shows whose they are.
#[test]
fn rerun_replaces_the_result_unless_it_was_edited() {
    let place = workplace();
    let worker = "read -r task\necho '{\"finish\":\"first\"}'\n";
    write(
        &place,
        "{program: [sh, programs/work]}",
        "",
        &[("programs/work", worker)],
    );
    let run = || {
        place.run(["run", "job.toml", "--data-dir", "state"]).ok();
        std::fs::remove_dir_all(place.path("state")).expect("it is there");
    };
    run();
    place.write("programs/work", worker.replace("first", "second"));
    run();
    assert!(place.read("anthill-out/job/job.md").starts_with("second"));
    place.write("anthill-out/job/job.md", "My own words.\n");
    run();
    assert_eq!(place.read("anthill-out/job/job.md"), "My own words.\n");
    assert!(place.read("anthill-out/job-2/job.md").starts_with("second"));
    let job = place.read("job.toml");
    place.write("job.toml", format!("{job}[params]\ncity = \"Rome\"\n"));
    run();
    assert!(
        place.path("anthill-out/job-3/job.md").exists(),
        "other params, another result"
    );
}

#[test]
fn failed_run_lists_files_from_an_earlier_run() {
    let place = workplace();
    let worker = "read -r task\necho '{\"finish\":\"done\"}'\n";
    write(
        &place,
        "{program: [sh, programs/work]}",
        "",
        &[("programs/work", worker)],
    );
    let first = place.run(["run", "job.toml"]).ok();
    assert!(!first.contains("from an earlier run"), "{first}");
    place.write("programs/work", "exit 1\n");
    let failed = place.run(["run", "job.toml"]);
    assert_ne!(failed.exit(), Some(0));
    let told = failed.stdout();
    let (_, earlier) = told
        .split_once("these files remain from an earlier run:")
        .expect("it is told");
    assert!(earlier.contains("anthill-out/job/job.md"), "{told}");
}
