//! Files that anthill generated are never used as input documents.

use std::path::Path;

use anthill_kit::cli::Workplace;
use serde_json::Value;

use super::workplace;

const JOB: &str = "name = \"sea\"\ngoal = \"What moves the sea?\"\n[[inputs]]\npath = \".\"\n";

fn notes() -> Workplace {
    let place = workplace();
    place.write("notes/job.toml", JOB);
    place.write(
        "notes/tides.md",
        "# Tides\n\nThe moon moves the sea: it draws the water towards itself, and the tide comes in twice a day.\n",
    );
    place
}

fn run(place: &Workplace, options: &[&str]) -> String {
    let run = ["run", "notes/job.toml", "--data-dir", "data", "--quiet"];
    place.run(run.iter().chain(options)).ok()
}

fn brief(place: &Workplace, folder: &str) -> Value {
    let text = place.read(Path::new(folder).join("brief.json"));
    serde_json::from_str(&text).expect("a brief is JSON")
}

/// Paths that a brief quotes, each once.
fn quoted(brief: &Value) -> Vec<&str> {
    let citations = brief["citations"].as_array().expect("a list");
    let mut paths: Vec<&str> = citations
        .iter()
        .filter_map(|citation| citation["path"].as_str())
        .collect();
    paths.dedup();
    paths
}

/// Paths that a brief names as output of anthill.
fn own(brief: &Value) -> Vec<&str> {
    let skipped = brief["skipped"].as_array().expect("a list");
    let own = skipped.iter().filter(|file| file["reason"] == "own_output");
    own.filter_map(|file| file["path"].as_str()).collect()
}

/// The second brief quoted the first one as a further source of the same claim.
#[test]
fn earlier_briefs_are_excluded_from_inputs() {
    let place = notes();
    run(&place, &["--out", "notes/reports/jan"]);
    run(&place, &["--out", "notes/reports/feb"]);
    let first = brief(&place, "notes/reports/jan");
    let second = brief(&place, "notes/reports/feb");
    assert_eq!(quoted(&second), ["tides.md"]);
    assert_eq!(quoted(&first), ["tides.md"]);
    assert_eq!(own(&second), ["reports/feb", "reports/jan"]);
    let page = place.read("notes/reports/feb/brief.md");
    assert!(page.contains("`reports/jan`: output of anthill"), "{page}");
    let looked = place
        .run(["doctor", "--input", "notes", "--data-dir", "data"])
        .ok();
    assert!(looked.contains("reports/jan  output of anthill"), "{looked}");
}

/// Results beside somebody's documents: those are read, and only what anthill wrote is not.
#[test]
fn documents_next_to_results_are_still_read() {
    let place = notes();
    run(&place, &["--out", "notes"]);
    place.write(
        "notes/later.md",
        "The wind moves the sea as well: waves follow it for days.\n",
    );
    run(&place, &["--out", "notes"]);
    let told = brief(&place, "notes");
    assert_eq!(quoted(&told), ["later.md", "tides.md"]);
    assert_eq!(own(&told), ["brief.json", "brief.md", "result.json"]);
}

/// An output folder reached over a link, from another folder, is the same folder.
#[test]
fn output_folders_are_recognized_through_other_paths() {
    let place = notes();
    std::fs::create_dir_all(place.path("notes/made")).expect("a folder");
    std::os::unix::fs::symlink(place.path("notes/made"), place.path("link")).expect("a link");
    run(&place, &["--out", "link"]);
    place.write("elsewhere/job.toml", JOB.replace("\".\"", "\"../notes\""));
    let ran = place.run([
        "run",
        "elsewhere/job.toml",
        "--data-dir",
        "data",
        "--out",
        "out",
        "--quiet",
    ]);
    ran.ok();
    let told = brief(&place, "out");
    assert_eq!((quoted(&told), own(&told)), (vec!["tides.md"], vec!["made"]));
    // Another data directory knows nothing of it.
    place
        .run([
            "run",
            "elsewhere/job.toml",
            "--data-dir",
            "other",
            "--out",
            "out2",
            "--quiet",
        ])
        .ok();
    assert_eq!(own(&brief(&place, "out2")), [""; 0]);
}

/// The data directory below an input is none of its documents.
#[test]
fn data_directory_is_excluded_from_inputs() {
    let place = notes();
    place
        .run([
            "run",
            "notes/job.toml",
            "--data-dir",
            "notes/state",
            "--out",
            "out",
            "--quiet",
        ])
        .ok();
    let told = brief(&place, "out");
    assert_eq!((quoted(&told), own(&told)), (vec!["tides.md"], vec!["state"]));
}

/// Whoever names an output folder as an input hears that there is nothing to read in it.
#[test]
fn input_with_only_generated_files_is_rejected() {
    let place = notes();
    run(&place, &["--out", "made"]);
    for input in ["made", "made/brief.md"] {
        let refused = place.run([
            "run",
            "notes/job.toml",
            "--input",
            input,
            "--data-dir",
            "data",
            "--out",
            "out",
        ]);
        let line = refused.refused(2, "AH0106");
        assert!(line.contains("output of anthill"), "{line}");
    }
    place.write(
        "made/mine.md",
        "The wind moves the sea as well: waves follow it for days.\n",
    );
    run(&place, &["--input", "made", "--out", "out"]);
    assert_eq!(
        quoted(&brief(&place, "out")),
        ["mine.md"],
        "somebody's own document is read"
    );
}

/// A question about other documents than the job file's.
fn other_input(place: &Workplace) {
    place.write(
        "other/wind.md",
        "# Wind\n\nThe wind moves the sea as well: waves follow it for days, and the sea moves on.\n",
    );
}

/// A resumed job wrote into the folder of another one: it had forgotten its own.
#[test]
fn resumed_job_keeps_its_output_folder() {
    let place = notes();
    other_input(&place);
    run(&place, &[]);
    let first = place.read("anthill-out/sea/brief.json");
    let begin = ["run", "notes/job.toml", "--data-dir", "data", "--input", "other"];
    let stopped = ["--out", "far/res", "--budget", "steps=1", "--quiet"];
    place.run(begin.iter().chain(&stopped)).refused(3, "AH0502");
    let jobs = place.run(["job", "list", "--data-dir", "data", "--json"]).json();
    let job = jobs["jobs"][0]["job_id"].as_str().expect("an id");
    std::fs::create_dir(place.path("elsewhere")).expect("a folder");
    let resume = [
        "job",
        "resume",
        job,
        "--budget",
        "steps=100",
        "--data-dir",
        "data",
        "--json",
    ];
    let lines = place.run(resume).json_lines();
    let files = &lines.last().expect("a summary")["summary"]["result"]["files"];
    assert_eq!(files[0], "far/res/brief.md");
    assert_eq!(quoted(&brief(&place, "far/res")), ["wind.md"]);
    assert_eq!(place.read("anthill-out/sea/brief.json"), first);
    // A folder that is named now goes above the one that is remembered.
    place
        .run(["job", "resume", job, "--data-dir", "data", "--out", "moved"])
        .ok();
    assert_eq!(quoted(&brief(&place, "moved")), ["wind.md"]);
}

/// The same question over the same inputs replaces its own result; any other one gets a folder of its own.
#[test]
fn only_the_same_goal_and_inputs_overwrite_a_result() {
    let place = notes();
    other_input(&place);
    run(&place, &[]);
    run(&place, &[]);
    run(&place, &["--input", "other"]);
    run(&place, &["--input", "other"]);
    place.write("notes/job.toml", JOB.replace("What", "How often, and what"));
    run(&place, &[]);
    let folders = std::fs::read_dir(place.path("anthill-out")).expect("a folder");
    let mut names: Vec<_> = folders
        .map(|entry| entry.expect("an entry").file_name())
        .collect();
    names.sort();
    assert_eq!(names, ["sea", "sea-2", "sea-3"]);
    assert_eq!(quoted(&brief(&place, "anthill-out/sea")), ["tides.md"]);
    assert_eq!(quoted(&brief(&place, "anthill-out/sea-2")), ["wind.md"]);
    let begin = ["run", "notes/job.toml", "--data-dir", "data", "--input", "other"];
    let line = place
        .run(begin.iter().chain(&["--out", "anthill-out/sea"]))
        .refused(4, "AH0113");
    assert!(line.contains("the result of another job"), "{line}");
}

/// A person's `brief.md` was called output of anthill, was not read, and was replaced.
#[test]
fn user_written_brief_is_read_and_never_overwritten() {
    let place = notes();
    let own_words = "# My own brief\n\nWind moves the sea when a storm pushes the water to the coast.\n";
    for name in ["brief.md", "brief.json"] {
        let file = format!("notes/{name}");
        place.write(&file, own_words);
        let begin = ["run", "notes/job.toml", "--data-dir", "data", "--out", "notes"];
        let line = place.run(begin).refused(4, "AH0113");
        assert!(line.contains(&format!("cannot overwrite `{file}`")), "{line}");
        assert_eq!(place.read(&file), own_words);
        run(&place, &["--out", "out"]);
        let told = brief(&place, "out");
        assert!(!own(&told).contains(&name), "{name} is a document: {told}");
        assert!(name == "brief.json" || quoted(&told).contains(&name), "{told}");
        std::fs::remove_file(place.path(&file)).expect("it is there");
        std::fs::remove_dir_all(place.path("out")).expect("it is there");
    }
    // The default folder is no exception, and what somebody made of a result is theirs.
    place.write("anthill-out/sea/brief.md", own_words);
    run(&place, &[]);
    assert_eq!(place.read("anthill-out/sea/brief.md"), own_words);
    let result = place.read("anthill-out/sea-2/brief.md");
    place.write("anthill-out/sea-2/brief.md", format!("{result}\nMy remark.\n"));
    run(&place, &[]);
    assert!(place.read("anthill-out/sea-2/brief.md").ends_with("My remark.\n"));
    assert_eq!(place.read("anthill-out/sea-3/brief.md"), result);
}

/// A file that appears while the job runs stays as well; the result can be written elsewhere.
#[test]
fn file_created_during_the_job_is_not_overwritten() {
    let place = notes();
    place.write("slow.toml", "[[rules]]\nlatency = \"3s\"\nextract = true\n");
    let begin = ["run", "notes/job.toml", "--data-dir", "data", "--out", "out"];
    let running = place.launch(begin.iter().chain(&["--model", "scripted/slow.toml"]));
    running.wait_for_output("read: ");
    place.write("out/brief.md", "Mine.\n");
    running.end().refused(4, "AH0113");
    assert_eq!(place.read("out/brief.md"), "Mine.\n");
    place
        .run(["job", "resume", "job_", "--data-dir", "data", "--out", "free"])
        .ok();
    assert_eq!(quoted(&brief(&place, "free")), ["tides.md"]);
}

/// After a project was renamed, its older briefs were read as sources.
#[test]
fn results_are_recognized_after_the_project_moves() {
    for data_dir in ["project/.anthill", "project/state/deep"] {
        let place = workplace();
        place.write("project/job.toml", JOB);
        let tides = "# Tides\n\nThe moon moves the sea: it draws the water towards itself twice a day.\n";
        place.write("project/tides.md", tides);
        let run = |folder: &str, out: &str| {
            let [job, data, out] =
                ["job.toml", &data_dir["project/".len()..], out].map(|name| format!("{folder}/{name}"));
            place
                .run(["run", &job, "--data-dir", &data, "--out", &out, "--quiet"])
                .ok();
        };
        run("project", "reports/jan");
        run("project", ".");
        std::fs::rename(place.path("project"), place.path("renamed")).expect("it can be moved");
        run("renamed", "reports/feb");
        let told = brief(&place, "renamed/reports/feb");
        assert_eq!(quoted(&told), ["tides.md"]);
        assert!(own(&told).contains(&"reports/jan"), "{told}");
        assert!(own(&told).contains(&"brief.md"), "{told}");
        // The same question over the same inputs, wherever the project lies.
        run("renamed", ".");
    }
}
