//! Replay of a program's model calls after the program or the runtime is killed: each response is paid for once, and
//! the bundle's directory is no longer needed.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use anthill_kit::model_server::{ModelServer, Protocol, Response, chunk, events};
use anthill_kit::wait::wait_for;
use serde_json::json;

use super::programs::{has_python, result, workplace, write};

/// Asks twice, and what it wants to know of the item ends with `MORE`. Between the questions it leaves its id in its
/// scratch folder, the only one in which it may write, and waits to be killed, unless the test has said that it was.
const PROGRAM: &str = r#"
import json, os, sys, time
def ask(question):
    print(json.dumps({"ask": {"prompt": question}}), flush=True)
    return json.loads(sys.stdin.readline())["reply"]["text"]
item = json.loads(sys.stdin.readline())["input"]["items"][0]["text"]
first = ask(f"What is the {item}?" + MORE)
if not os.path.exists("SIGNS/go"):
    with open(f"{os.environ['TMPDIR']}/{item}", "w") as mark:
        mark.write(str(os.getpid()))
    time.sleep(1000)
print(json.dumps({"finish": first + " " + ask(f"And under the {item}?")}), flush=True)
"#;

/// A job whose program asks a model that tells each question back.
fn asking(more: &str) -> (ModelServer, Workplace) {
    let server = ModelServer::start(|call| call.says(format!("<{}>", call.user().trim())));
    let place = workplace();
    server.configure(&place, Protocol::Openai, "");
    place.write("signs/begun", "");
    let signs = place.path("signs").display().to_string();
    let script = PROGRAM.replace("SIGNS", &signs).replace("MORE", more);
    let run = format!("{{program: [python3, programs/run], may: {{read: [{signs}]}}}}");
    write(&place, &run, "  output: text", &[("programs/run", &script)]);
    let job = place.read("job.toml");
    place.write("job.toml", format!("model = \"fake/m\"\n{job}"));
    (server, place)
}

const RUN: [&str; 4] = ["run", "job.toml", "--config", "anthill.toml"];

/// Each question was asked once, and its answer is in the result.
fn check_asked_once(server: &ModelServer, place: &Workplace) {
    let mut asked: Vec<String> = server
        .calls()
        .iter()
        .map(|call| call.user().trim().to_owned())
        .collect();
    asked.sort();
    let expected = [
        "And under the cellar?",
        "And under the roof?",
        "What is the cellar?",
        "What is the roof?",
    ];
    assert_eq!(asked, expected);
    assert_eq!(
        result(place),
        "<What is the cellar?> <And under the cellar?>\n<What is the roof?> <And under the roof?>\n"
    );
}

/// The ids of both programs, once they have their first answer.
fn answered(place: &Workplace) -> [String; 2] {
    wait_for("both programs to be answered", || {
        let within = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
        let outer = within(place.path(".anthill/programs"));
        let folders: Vec<PathBuf> = outer
            .flat_map(|folder| within(folder.path()))
            .map(|folder| folder.path())
            .collect();
        let id = |item: &str| {
            let mut marks = folders
                .iter()
                .filter_map(|folder| fs::read_to_string(folder.join(item)).ok());
            marks.find(|id| !id.is_empty())
        };
        Some([id("cellar")?, id("roof")?])
    })
}

/// Runs the job to its end, and kills each program once on the way.
fn run_with_kills(place: &Workplace) -> Finished {
    let running = place.launch(RUN);
    let [cellar, roof] = answered(place);
    place.write("signs/go", "");
    let killed = Command::new("sh")
        .args(["-c", &format!("kill -KILL {cellar} {roof}")])
        .status();
    assert!(killed.is_ok_and(|status| status.success()), "both live");
    running.end()
}

#[test]
fn killed_runtime_resumes_without_the_bundle_directory() {
    if !has_python() {
        return;
    }
    let (server, place) = asking("\"\"");
    let running = place.launch(RUN);
    answered(&place);
    running.kill();
    place.write("signs/go", "");
    for folder in ["roles", "programs"] {
        fs::remove_dir_all(place.path(folder)).expect("it is there");
    }
    fs::remove_file(place.path("bundle.toml")).expect("it is there");
    place
        .run(["job", "resume", "job_", "--config", "anthill.toml"])
        .ok();
    check_asked_once(&server, &place);
}

#[test]
fn killed_program_resumes_from_the_journal() {
    if !has_python() {
        return;
    }
    let (server, place) = asking("\"\"");
    run_with_kills(&place).ok();
    check_asked_once(&server, &place);
}

#[test]
fn changed_request_is_sent_instead_of_replayed() {
    if !has_python() {
        return;
    }
    let (server, place) = asking("str(os.getpid())");
    run_with_kills(&place).ok();
    assert_eq!(
        server.calls().len(),
        6,
        "each program asks its first question twice"
    );
    let events = place.run(["job", "events", "job_", "--json"]).ok();
    assert_eq!(
        events.matches("the request differs from step 0").count(),
        2,
        "{events}"
    );
}

#[test]
fn a_response_that_was_cut_short_gives_a_warning() {
    if !has_python() {
        return;
    }
    for (reason, is_cut) in [("length", true), ("content_filter", true), ("stop", false)] {
        let (_, place) = asking("\"\"");
        place.write("signs/go", "");
        let server = ModelServer::start(move |_| {
            let usage = json!({ "prompt_tokens": 9, "completion_tokens": 2 });
            Response::stream(
                events(&[chunk(&json!({ "content": "Part of" }), &json!(reason), &usage)])
                    + "data: [DONE]\n\n",
            )
        });
        server.configure(&place, Protocol::Openai, "");
        let summary = place.run([&RUN[..], &["--strict"]].concat()).ok();
        assert_eq!(summary.contains("was cut short"), is_cut, "{summary}");
    }
}
