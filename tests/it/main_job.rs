//! The main job on the real binary: a brief with checked quotations, reuse, resumption, and the commands that inspect a
//! job.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anthill_brief::brief::Brief;
use anthill_kit::cli::Workplace;
use anthill_kit::loopback;
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::wait::wait_for;
use serde_json::Value;

use crate::cli::workplace;

const JOB: &str = "name = \"colony\"\ngoal = \"How do ants find food?\"\n[[inputs]]\npath = \"docs\"\n";

fn colony() -> Workplace {
    let place = workplace();
    place.write("job.toml", JOB);
    let food = "# Foraging\n\nAnts find food by following trails of pheromone. A scout that finds food lays a trail.\n";
    place.write("docs/foraging.md", food);
    let nest =
        "# Nest\n\nThe nest is dug by workers. Ants that carry food enter the nest through the main gate.\n";
    place.write("docs/nest.md", nest);
    place.write(
        "docs/ships.txt",
        "The harbour is closed on Sundays. Ships wait outside of it.\n",
    );
    place.write("docs/picture.bin", [0, 159, 146, 150]);
    place
}

fn summary(lines: &[Value]) -> &Value {
    &lines.last().expect("there is a last line")["summary"]
}

#[test]
fn every_quotation_in_the_brief_matches_its_source() {
    let place = colony();
    let text = place.run(["run", "job.toml"]).ok();
    assert!(
        text.contains("succeeded") && text.contains("picture.bin (not text)"),
        "{text}"
    );
    let brief: Brief = serde_json::from_str(&place.read("anthill-out/colony/brief.json")).expect("a brief");
    assert!(!brief.citations.is_empty(), "{brief:?}");
    for citation in &brief.citations {
        let file = std::fs::read(place.path("docs").join(&citation.path)).expect("the source is there");
        let range =
            usize::try_from(citation.start).expect("small")..usize::try_from(citation.end).expect("small");
        assert_eq!(&file[range], citation.quote.as_bytes(), "{citation:?}");
    }
    assert!(brief.unused.contains(&"ships.txt".to_owned()), "{brief:?}");
    assert!(
        place
            .read("anthill-out/colony/brief.md")
            .contains("How do ants find food?")
    );
}

#[test]
fn second_run_reuses_the_first_runs_work() {
    let place = colony();
    let first = place.run(["run", "job.toml", "--json"]).json_lines();
    assert_eq!(summary(&first)["tasks_reused"], 0);
    let brief = place.read("anthill-out/colony/brief.json");
    let second = place.run(["run", "job.toml", "--json"]).json_lines();
    let end = summary(&second);
    assert_eq!(end["status"], "succeeded");
    assert!(end["tasks_reused"].as_u64() >= Some(3), "{end}");
    assert!(end["saved"]["tokens_in"].as_u64() > Some(0), "{end}");
    assert_eq!(
        end["spent"]["tokens_in"], 0,
        "no document is processed twice: {end}"
    );
    assert!(end["score"]["all"]["mean"].is_number(), "{end}");
    assert_eq!(
        end["score"],
        summary(&first)["score"],
        "what is taken over is as good as it was"
    );
    assert_eq!(place.read("anthill-out/colony/brief.json"), brief);
    let text = place.run(["run", "job.toml"]).ok();
    assert!(text.contains("which saved"), "{text}");
}

/// The list of a job was empty where all its work came from earlier ones, though it had a result.
#[test]
fn reused_artifacts_name_their_original_job() {
    let place = colony();
    let job_of = |lines: &[Value]| summary(lines)["job_id"].clone();
    let first = job_of(&place.run(["run", "job.toml", "--json"]).json_lines());
    let second = job_of(&place.run(["run", "job.toml", "--json"]).json_lines());
    let listed = |job: &Value| {
        let job = job.as_str().expect("an id");
        let rows = place.run(["artifact", "list", job, "--json"]).json();
        rows["artifacts"].as_array().expect("a list").clone()
    };
    let made = listed(&first);
    let taken = listed(&second);
    let versions = |rows: &[Value]| {
        let bodies = rows.iter().map(|row| row["version"]["body"].to_string());
        bodies.collect::<BTreeSet<String>>()
    };
    assert!(!taken.is_empty());
    assert_eq!(versions(&taken), versions(&made));
    assert!(taken.iter().all(|row| row["reused_from"] == first), "{taken:?}");
    assert!(made.iter().all(|row| row["reused_from"].is_null()), "{made:?}");
    let second = second.as_str().expect("an id");
    let body = place.run(["artifact", "show", second, "brief", "--json"]).json();
    assert_eq!(body["body"]["question"], "How do ants find food?");
}

#[test]
fn transcript_shows_a_tasks_requests() {
    let place = colony();
    place.run(["run", "job.toml", "--quiet"]).ok();
    let shown = place.run(["job", "list", "--json"]).json();
    let job = shown["jobs"][0]["job_id"].as_str().expect("an id").to_owned();
    let tasks = place.run(["job", "show", &job, "--json"]).json();
    let tasks = tasks["tasks"].as_array().expect("a list").clone();
    let reader = tasks
        .iter()
        .find(|task| task["node"] == "read")
        .expect("a reader");
    let id = reader["task_id"].as_str();
    let path = reader["label"].as_str();
    let id = id.expect("an id");
    let path = path.expect("a path");
    let text = place.run(["job", "transcript", &job, path]).ok();
    for part in ["[system]", "[user]", "[response]", path] {
        assert!(text.contains(part), "`{part}` is missing: {text}");
    }
    let steps = place.run(["job", "transcript", &job, id, "--json"]).json_lines();
    assert_eq!(steps[0]["request"]["messages"][0]["from"], "user", "{steps:?}");
    assert!(steps[0]["answer"]["text"].is_string(), "{steps:?}");
    place
        .run(["job", "transcript", &job, "no such document"])
        .refused(6, "AH0406");
    place
        .run(["job", "transcript", &job, id, "--step", "9"])
        .refused(6, "AH0407");
}

#[test]
fn json_output_lists_events_then_the_summary() {
    let place = colony();
    let lines = place.run(["run", "job.toml", "--json"]).json_lines();
    let (end, events) = lines.split_last().expect("there are lines");
    assert_eq!(events[0]["event"], "job_submitted");
    assert_eq!(events.last().expect("there are events")["event"], "job_succeeded");
    assert_eq!(end["summary"]["exit"], 0);
    let job = end["summary"]["job_id"].as_str().expect("an id");
    let told = place.run(["job", "events", job, "--json"]).json_lines();
    assert_eq!(told, events, "the journal says the same afterwards");
    let later = place
        .run(["job", "events", job, "--json", "--from", "2"])
        .json_lines();
    assert!(later.iter().all(|event| event["seq"].as_u64() >= Some(2)) && later.len() < told.len());
}

#[test]
fn job_can_be_inspected_by_id_prefix() {
    let place = colony();
    place.run(["run", "job.toml", "--quiet"]).ok();
    let jobs = place.run(["job", "list", "--json"]).json();
    let job = jobs["jobs"][0]["job_id"].as_str().expect("an id").to_owned();
    let shown = place
        .run(["job", "show", &job[..12].to_lowercase(), "--json"])
        .json();
    assert_eq!(shown["job"]["job_id"], job.as_str());
    let table = place.run(["job", "show", "job_"]).ok();
    assert!(
        table.contains("foraging.md") && table.contains("succeeded"),
        "{table}"
    );
    let artifacts = place.run(["artifact", "list", &job, "--json"]).json();
    let brief = artifacts["artifacts"]
        .as_array()
        .expect("a list")
        .iter()
        .find(|row| row["version"]["name"] == "brief");
    let id = brief.expect("a brief was posted")["version"]["artifact_id"]
        .as_str()
        .expect("an id")
        .to_owned();
    let body = place.run(["artifact", "show", &job, &id, "--json"]).json();
    assert_eq!(body["body"]["question"], "How do ants find food?");
    place
        .run(["artifact", "diff", &job, "brief"])
        .refused(6, "AH0402");
    let audit = place.run(["audit", "verify", "--json"]).json();
    assert_eq!(audit["flaws"].as_array().map(Vec::len), Some(0), "{audit}");
    assert!(audit["frames"].as_u64() > Some(1));
}

#[test]
fn exhausted_budget_gives_partial_result_until_raised() {
    let place = colony();
    let finished = place.run(["run", "job.toml", "--budget", "steps=2", "--quiet"]);
    let line = finished.refused(3, "AH0502");
    assert!(line.contains("budget_exhausted:steps"), "{line}");
    assert!(
        finished.stdout().contains("--budget steps=LIMIT"),
        "{}",
        finished.stdout()
    );
    let done = place
        .run(["job", "resume", "job_", "--budget", "steps=100", "--json"])
        .json_lines();
    assert_eq!(summary(&done)["status"], "succeeded");
    place.run(["job", "resume", "job_"]).refused(6, "AH0403");
}

/// A process was killed after the job's last frame and before its files: the job had ended, so nothing could be
/// resumed, and its brief was nowhere.
#[test]
fn resume_writes_a_result_that_could_not_be_written() {
    let place = colony();
    place.run(["run", "job.toml", "--quiet"]).ok();
    let json = "anthill-out/colony/brief.json";
    let markdown = "anthill-out/colony/brief.md";
    let brief = (place.read(json), place.read(markdown));
    for file in [json, markdown] {
        std::fs::remove_file(place.path(file)).expect("it is there");
    }
    let told = place.run(["job", "resume", "job_", "--json"]).json_lines();
    assert_eq!(summary(&told)["status"], "succeeded");
    assert_eq!((place.read(json), place.read(markdown)), brief);
    // What somebody has changed since is theirs.
    place.write(markdown, "half of a bri");
    place.run(["job", "resume", "job_"]).refused(4, "AH0113");
    place.write(markdown, &brief.1);
    place.run(["job", "resume", "job_"]).refused(6, "AH0403");
}

#[test]
fn a_paused_job_can_be_cancelled() {
    let place = colony();
    place
        .run(["run", "job.toml", "--budget", "steps=1"])
        .refused(3, "AH0502");
    assert!(place.run(["job", "cancel", "job_"]).ok().contains("is cancelled"));
    let jobs = place
        .run(["job", "list", "--state", "cancelled", "--json"])
        .json();
    assert_eq!(jobs["jobs"].as_array().map(Vec::len), Some(1), "{jobs}");
    for command in ["cancel", "resume"] {
        let line = place.run(["job", command, "job_"]).refused(6, "AH0403");
        assert!(line.contains("`colony` was cancelled"), "{line}");
    }
}

/// Runs a command line that the program has printed, in a shell.
fn typed(place: &Workplace, line: &str) -> std::process::Output {
    let mut shell = Command::new("sh");
    shell.envs(loopback::variables(&place.path("")));
    let output = shell.args(["-c", line]).current_dir(place.path("")).output();
    output.expect("a shell runs")
}

/// The command behind `next` looked for the job in the default data directory.
#[test]
fn printed_commands_work_verbatim() {
    let place = colony();
    place.write("my config.toml", "[data]\ndir = \"state\"\n");
    for options in [
        &["--data-dir", "it's my data"][..],
        &["--config", "my config.toml"],
        &["--config=my config.toml", "--data-dir=-x"],
    ] {
        let run = ["run", "job.toml", "--budget", "steps=1"];
        let stopped = place.run(run.iter().chain(options));
        let line = stopped.refused(3, "AH0502");
        let told = stopped.stdout();
        let next = told.lines().find_map(|line| line.strip_prefix("  next     "));
        let next = next.expect("a command is printed");
        assert!(
            line.contains(&next.replace("steps=LIMIT", "DIMENSION=LIMIT")),
            "{line}"
        );
        let done = typed(&place, &next.replace("LIMIT", "100"));
        let told = String::from_utf8_lossy(&done.stdout).into_owned();
        assert!(done.status.success(), "{next}: {done:?}");
        let show = told.lines().find_map(|line| line.strip_prefix("  next     "));
        let shown = typed(&place, show.expect("a command is printed"));
        assert!(shown.status.success(), "{show:?}: {shown:?}");
    }
    let line = place
        .run(["job", "show", "--data-dir", "it's my data"])
        .refused(2, "AH0114");
    let list = line.split('`').find(|part| part.contains("job list"));
    let listed = typed(&place, list.expect("the command that lists jobs"));
    assert!(
        String::from_utf8_lossy(&listed.stdout).contains("colony"),
        "{line}: {listed:?}"
    );
}

/// `job show` was given no configuration, so its command named none, and could not find the model of its job.
#[test]
fn resume_hint_includes_the_jobs_config() {
    let place = colony().with_variable("ANTHILL_CONFIG", "");
    place.write("small.toml", "[[rules]]\nextract = true\n");
    place.write("my config.toml", "[models.scripts]\nsmall = \"small.toml\"\n");
    let run = [
        "run",
        "job.toml",
        "--budget",
        "steps=1",
        "--model",
        "scripted/small",
    ];
    let configured = run.iter().chain(&["--config", "my config.toml"]);
    place.run(configured).refused(3, "AH0502");
    let shown = place.run(["job", "show", "job_"]).ok();
    let next = shown.lines().find_map(|line| line.strip_prefix("  next       "));
    let next = next.expect("a command is printed").replace("LIMIT", "100");
    assert!(next.ends_with(" --config 'my config.toml'"), "{next}");
    let watched = place.run(["job", "watch", "job_", "--quiet"]);
    watched.refused(3, "AH0502");
    let told = watched.stdout().replace("LIMIT", "100");
    assert!(told.contains(&next), "{told}");
    let done = typed(&place, &next);
    assert!(done.status.success(), "{next}: {done:?}");
}

/// The command named a folder `my` and a job `notes/job.toml`.
#[test]
fn printed_command_quotes_a_folder_with_spaces() {
    let place = workplace();
    let told = place.run(["init", "my notes"]).ok();
    let next = told.lines().find_map(|line| line.strip_prefix("next: "));
    let done = typed(&place, next.expect("a command is printed"));
    assert!(done.status.success(), "{next:?}: {done:?}");
}

/// Twelve rows named `findings` did not tell which document each was of.
#[test]
fn artifacts_are_listed_with_their_items() {
    let place = colony();
    place.run(["run", "job.toml", "--quiet"]).ok();
    let table = place.run(["artifact", "list", "job_"]).ok();
    let mut findings = table.lines().filter(|line| line.contains("findings"));
    assert!(
        findings.all(|line| line.contains(".md") || line.contains(".txt")),
        "{table}"
    );
    let rows = place.run(["artifact", "list", "job_", "--json"]).json();
    let rows = rows["artifacts"].as_array().expect("a list").clone();
    let items: Vec<_> = rows.iter().filter_map(|row| row["item"].as_str()).collect();
    assert!(items.contains(&"nest.md"), "{items:?}");
    // All of it holds words of documents.
    assert!(
        rows.iter().all(|row| row["version"]["trust"] == "external"),
        "{rows:?}"
    );
}

/// What follows a job hears of each version once, in order, also when it was away: it has only to keep its cursor.
#[test]
fn artifact_follow_streams_and_resumes_from_a_cursor() {
    let place = colony();
    let is_followed = Arc::new(AtomicBool::new(false));
    let may_end = Arc::clone(&is_followed);
    let model = ModelServer::start(move |call| {
        if call.is_writer() {
            wait_for("a follower", || may_end.load(Ordering::SeqCst).then_some(()));
        }
        call.says(call.honest().to_string())
    });
    model.configure(&place, Protocol::Openai, "");
    let running = place.launch(["--config", "anthill.toml", "run", "job.toml", "--model", "fake/m"]);
    running.wait_for_output("read: ");
    let following = place.launch(["artifact", "follow", "job_", "--json"]);
    following.wait_for_output("cursor");
    assert!(
        !running.stdout().contains("job show"),
        "void: the job has ended already"
    );
    is_followed.store(true, Ordering::SeqCst);
    running.end().ok();

    let heard = following.end().json_lines();
    let rows = place.run(["artifact", "list", "job_", "--json"]).json();
    let listed = rows["artifacts"].as_array().expect("a list").iter();
    let versions = |of: &Value| (of["version"].clone(), of["item"].clone());
    assert_eq!(
        heard.iter().map(versions).collect::<Vec<_>>(),
        listed.map(versions).collect::<Vec<_>>()
    );
    assert_eq!(
        heard.last().expect("a brief")["body"]["question"],
        "How do ants find food?"
    );
    for (place_of, line) in heard.iter().enumerate() {
        let after = line["cursor"].as_str().expect("a cursor");
        let rest = place.run(["artifact", "follow", "job_", "--after", after, "--json"]);
        assert_eq!(rest.json_lines(), heard[place_of + 1..]);
    }
    let wrong = place.run(["artifact", "follow", "job_", "--after", "soon"]);
    assert!(
        wrong.stderr().contains("invalid cursor `soon`"),
        "{}",
        wrong.stderr()
    );
}

/// A job whose process was killed was listed as running for ever.
#[test]
fn job_of_a_killed_process_shows_as_stopped() {
    let place = slow();
    let running = place.launch(["run", "job.toml", "--model", "scripted/slow.toml"]);
    running.wait_for_output("read: ");
    let listed = || place.run(["job", "list", "--json"]).json()["jobs"].clone();
    assert_eq!(
        (&listed()[0]["status"], &listed()[0]["process_gone"]),
        (&"running".into(), &false.into())
    );
    running.kill();
    assert_eq!(listed()[0]["process_gone"], true);
    for command in [&["job", "list"][..], &["job", "show", "job_"]] {
        let told = place.run(command).ok();
        assert!(
            told.contains("stopped") && told.contains("its process has exited"),
            "{told}"
        );
    }
    // Another job that runs in the same data directory changes nothing about it.
    let running = place.launch(["run", "job.toml", "--model", "scripted/slow.toml"]);
    running.wait_for_output("read: ");
    let jobs = listed();
    assert_eq!(
        (&jobs[0]["process_gone"], &jobs[1]["process_gone"]),
        (&false.into(), &true.into())
    );
    running.kill();
}

#[test]
fn rejected_work_is_revised_with_a_visible_diff() {
    let place = colony();
    place.write(
        "liar.toml",
        r#"
[[rules]]
when = { matter = "read" }
times = 1
text = '{"claims":[{"text":"Ants fly to their food.","quotes":[{"path":"","quote":"Ants fly to their food every day."}],"relevance_milli":900}]}'

[[rules]]
extract = true
"#,
    );
    std::fs::remove_file(place.path("docs/nest.md")).expect("it was written");
    let told = place
        .run(["run", "job.toml", "--model", "scripted/liar.toml"])
        .ok();
    assert!(told.contains("returned for revision (quote_not_found)"), "{told}");
    let artifacts = place.run(["artifact", "list", "job_", "--json"]).json();
    let rows = artifacts["artifacts"].as_array().expect("a list");
    let second = rows
        .iter()
        .find(|row| row["version"]["version"] == 2)
        .expect("a second version");
    let id = second["version"]["artifact_id"].as_str().expect("an id");
    let diff = place.run(["artifact", "diff", "job_", id]).ok();
    assert!(
        diff.starts_with("--- findings version 1\n+++ findings version 2\n@@ "),
        "{diff}"
    );
    assert!(
        diff.contains("\n-") && diff.contains("Ants fly to their food."),
        "{diff}"
    );
    assert!(!diff.contains('\u{1b}'), "no colours in a pipe");
    assert!(
        !place.read("anthill-out/colony/brief.md").contains("fly"),
        "what is not in the sources is not in the brief"
    );
}

#[test]
fn closed_stdout_does_not_affect_the_job() {
    let place = colony();
    let mut child = place.start(["run", "job.toml"]);
    drop(child.stdout.take());
    let output = child.wait_with_output().expect("it ends");
    assert_eq!(
        (
            output.status.code(),
            String::from_utf8_lossy(&output.stderr).as_ref()
        ),
        (Some(0), "")
    );
    assert!(
        place
            .read("anthill-out/colony/brief.md")
            .contains("How do ants find food?")
    );
}

/// A scripted model that takes its time, so that there is something to stop.
fn slow() -> Workplace {
    let place = colony();
    place.write("slow.toml", "[[rules]]\nlatency = \"20s\"\ntext = \"{}\"\n");
    place
}

#[test]
fn sigint_pauses_the_job_with_a_resume_hint() {
    let place = slow();
    let mut child = place.start(["run", "job.toml", "--model", "scripted/slow.toml"]);
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let begun = lines
        .by_ref()
        .map_while(Result::ok)
        .any(|line| line.starts_with("read:"));
    assert!(begun, "the readers begin");
    let killed = Command::new("kill")
        .args(["-INT", &child.id().to_string()])
        .stdout(Stdio::null())
        .status();
    assert!(killed.expect("kill is there").success());
    let rest: Vec<String> = lines.map_while(Result::ok).collect();
    let output = child.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(130), "{rest:?}");
    let stderr = String::from_utf8(output.stderr).expect("it is text");
    assert!(
        stderr.contains("resume with: ") && stderr.contains("anthill job resume job_"),
        "{stderr}"
    );
    assert!(stderr.contains("error: AH0002: "), "{stderr}");
    let jobs = place.run(["job", "list", "--json"]).json();
    assert_eq!(jobs["jobs"][0]["status"], "paused");
    assert_eq!(jobs["jobs"][0]["reason"], "interrupted");
}

#[test]
fn second_signal_kills_but_the_job_stays_resumable() {
    let place = slow();
    // A model that never answers cannot be waited for, and a node that stops in order may have to.
    let mut child = place.start(["run", "job.toml", "--model", "scripted/slow.toml"]);
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    assert!(
        lines
            .by_ref()
            .map_while(Result::ok)
            .any(|line| line.starts_with("read:")),
        "the readers begin"
    );
    for _ in 0..2 {
        let killed = Command::new("kill")
            .args(["-TERM", &child.id().to_string()])
            .status();
        assert!(killed.expect("kill is there").success());
    }
    let output = child.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(130));
    place.write("slow.toml", "[[rules]]\nextract = true\n");
    let done = place.run(["job", "resume", "job_", "--json"]).json_lines();
    assert_eq!(summary(&done)["status"], "succeeded");
}

#[test]
fn metrics_are_served_while_the_job_runs() {
    let place = slow();
    let arguments = [
        "run",
        "job.toml",
        "--model",
        "scripted/slow.toml",
        "--metrics-addr",
        ":0",
    ];
    let mut child = place.start(arguments);
    let mut lines = BufReader::new(child.stderr.take().expect("it is piped")).lines();
    let first = lines.next().expect("a line").expect("text");
    let address = first
        .strip_prefix("metrics: http://")
        .and_then(|rest| rest.strip_suffix("/metrics"));
    let address = address.unwrap_or_else(|| panic!("{first}")).to_owned();
    let mut out = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    assert!(
        out.by_ref()
            .map_while(Result::ok)
            .any(|line| line.starts_with("read:")),
        "the readers begin"
    );
    let page = get(&address);
    child.kill().expect("it runs");
    child.wait().expect("it ends");
    assert!(page.contains("# HELP anthill_"), "{page}");
    assert!(page.contains("anthill_store_"), "{page}");
}

fn get(address: &str) -> String {
    use std::io::{Read as _, Write as _};
    let mut stream = std::net::TcpStream::connect(address).expect("metrics are served");
    write!(
        stream,
        "GET /metrics HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n"
    )
    .expect("it is sent");
    let mut page = String::new();
    stream.read_to_string(&mut page).expect("it is text");
    page
}

/// Results below the folder that a job reads became its documents: the second run quoted the first one's brief.
#[test]
fn a_job_does_not_read_what_it_wrote() {
    let place = colony();
    let begin = ["run", "job.toml", "--json", "--input", "."];
    for with_folder in [&[][..], &["--out", "docs", "--data-dir", "docs/data"]] {
        let run = || place.run(begin.iter().chain(with_folder)).json_lines();
        // Results beside documents are there, and named as what they are, from the second run on.
        run();
        let first = run();
        let told = summary(&first)["result"].clone();
        let second = run();
        assert_eq!(summary(&second)["result"], told);
        assert_eq!(summary(&second)["spent"]["tokens_in"], 0, "{second:?}");
    }
}
