//! Determinism tests: the same job with the same knowledge gives the same result, regardless of who runs it, the number
//! of workers and any kills. Random choices are seeded from the job's content, so a different goal changes them.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};

use anthill_kit::cli::Workplace;

use crate::cli::workplace;

/// The example's job, with documents where they are.
fn example() -> String {
    let folder = format!("{}/examples/brief", env!("CARGO_MANIFEST_DIR"));
    let job = std::fs::read_to_string(format!("{folder}/job.toml")).expect("the example");
    job.replace("path = \"documents\"", &format!("path = \"{folder}/documents\""))
}

/// What the job has made, for people and for programs.
fn brief(place: &Workplace) -> [String; 2] {
    ["brief.md", "brief.json"].map(|file| place.read(format!("anthill-out/ant-paths/{file}")))
}

/// The brief of the example with this change, on a fresh data directory.
fn made(change: impl Fn(String) -> String) -> [String; 2] {
    let place = workplace();
    place.write("job.toml", change(example()));
    place.run(["run", "job.toml", "--quiet"]).ok();
    brief(&place)
}

/// What readers of a job were told to do, by document.
fn strategies(change: impl Fn(String) -> String) -> BTreeSet<(String, String)> {
    let place = workplace();
    place.write("job.toml", change(example()));
    place.run(["run", "job.toml", "--quiet"]).ok();
    let jobs = place.run(["job", "list", "--json"]).json();
    let job = jobs["jobs"][0]["job_id"].as_str().expect("an id").to_owned();
    let shown = place.run(["job", "show", &job, "--json"]).json();
    let labels: std::collections::BTreeMap<&str, &str> = shown["tasks"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(|task| Some((task["task_id"].as_str()?, task["label"].as_str()?)))
        .collect();
    let events = place.run(["job", "events", &job, "--json"]).json_lines();
    events
        .iter()
        .filter(|event| event["event"] == "signal_exposed")
        .filter_map(|event| {
            let label = labels.get(event["fields"]["task_id"].as_str()?)?;
            let receipt = &event["fields"]["receipt"];
            let told = format!("{} {}", receipt["arm"], receipt["exposures"]);
            Some(((*label).to_owned(), told))
        })
        .collect()
}

#[test]
fn fresh_data_directories_produce_the_same_brief() {
    let first = made(|job| job);
    let (answer, rest) = first[0].split_once("## Sources").expect("it names its sources");
    // The question has two halves, and most documents say something on one of them.
    for said in ["finds a short path", "no entry signal", "Evaporation keeps"] {
        assert!(answer.contains(said), "`{said}` is missing: {answer}");
    }
    let (_, unused) = rest
        .split_once("## Read, but not used")
        .expect("some say nothing of it");
    for unrelated in ["harbour-tides.txt", "sourdough.md"] {
        assert!(unused.contains(unrelated), "{unused}");
    }
    let history = answer
        .split("## ")
        .find(|section| section.starts_with("The school of Brussels"));
    let foreign = history.is_some_and(|section| section.contains("Evaporation"));
    assert!(
        !foreign,
        "a claim is under the heading of another document: {answer}"
    );
    let claims = answer.lines().filter(|line| line.starts_with("- ")).count();
    assert!(claims <= 8, "about three claims for each half: {answer}");
    for run in 1..8 {
        assert_eq!(made(|job| job), first, "run {run}");
    }
}

#[test]
fn the_number_of_workers_changes_nothing() {
    let with =
        |workers: u32| made(move |job| job.replace("workers_max = 4", &format!("workers_max = {workers}")));
    let usual = made(|job| job);
    for workers in [1, 2, 16] {
        assert_eq!(with(workers), usual, "{workers} workers");
    }
}

#[test]
fn killed_and_resumed_job_gives_the_same_result() {
    let whole = made(|job| job.replace("workers_max = 4", "workers_max = 1"));
    for ended in [1, 4, 9] {
        let place = workplace();
        place.write(
            "job.toml",
            example().replace("workers_max = 4", "workers_max = 1"),
        );
        let mut child = place.start(["run", "job.toml", "--json"]);
        let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let steps = lines
            .map_while(Result::ok)
            .filter(|line| line.contains("step_recorded"));
        assert_eq!(steps.take(ended).count(), ended, "it gets so far");
        // SIGKILL: it has no last word.
        child.kill().expect("it runs");
        child.wait().expect("it ends");
        // What others learn meanwhile is not for a job that has begun.
        let advice = "Read the last paragraph before the first one.";
        place
            .run(["knowledge", "contribute", "read", "--do", advice])
            .ok();
        let jobs = place.run(["job", "list", "--json"]).json();
        let job = jobs["jobs"][0]["job_id"].as_str().expect("an id").to_owned();
        place.run(["job", "resume", &job, "--quiet"]).ok();
        assert_eq!(brief(&place), whole, "killed after {ended} steps");
        let events = place.run(["job", "events", &job, "--json"]).json_lines();
        let cuts = events.iter().filter(|event| event["event"] == "knowledge_cut");
        assert_eq!(cuts.count(), 1, "it went on with what it had begun with");
    }
}

#[test]
fn strategy_sampling_depends_on_goal_not_name() {
    let usual = strategies(|job| job);
    assert!(usual.len() >= 8, "{usual:?}");
    assert_eq!(strategies(|job| job.replace("\"ant-paths\"", "\"other\"")), usual);
    let other = strategies(|job| job.replace("goal = \"How do", "goal = \"By which means do"));
    assert_ne!(other, usual);
}
