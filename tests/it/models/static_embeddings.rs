//! An in-process static embedding model, loaded from a folder or from a mock hub.

use std::fs;

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use anthill_kit::model_server::{Call, ModelServer, Response};
use anthill_kit::served::Served;
use anthill_kit::static_model::generate;
use anthill_kit::wait::wait_for;

const TOPICS: [&str; 2] = ["lorry truck", "apples fruit"];
const LESSONS: [&str; 2] = ["Weigh each lorry.", "Wash all apples."];
const CACHE: &str = ".anthill/models/acme/tiny";

fn config(model: &str) -> String {
    format!(
        "[knowledge]\ncontrol_share = 0.0\naudit_share = 0.0\n[knowledge.embeddings]\nmodel = \"{model}\"\n"
    )
}

fn workplace(hub: &ModelServer, model: &str) -> Workplace {
    let place = Workplace::default().with_variable("HF_ENDPOINT", &hub.url());
    place.write("etc/anthill.toml", config(model));
    place
}

fn write_model(place: &Workplace, folder: &str, topics: &[&str]) {
    for (name, content) in generate(topics) {
        place.write(format!("{folder}/{name}"), content);
    }
}

fn serve_model(call: &Call) -> Response {
    let mut files = generate(&TOPICS).into_iter();
    match files.find(|(name, _)| call.target() == format!("/acme/tiny/resolve/main/{name}")) {
        Some((_, content)) => Response::status(200, "application/octet-stream", content),
        None => Response::status(404, "text/plain", "not found"),
    }
}

fn run(place: &Workplace, command: &str) -> Finished {
    place.run(
        ["--config", "etc/anthill.toml"]
            .into_iter()
            .chain(command.split(' ')),
    )
}

fn contribute_lessons(place: &Workplace) {
    for lesson in LESSONS {
        place
            .run(["knowledge", "contribute", "general", "--do", lesson])
            .ok();
    }
}

/// Returns the first lesson for a task that shares no word with any.
fn first_lesson(place: &Workplace) -> Option<String> {
    let recalled = run(place, "knowledge recall truck --json").json();
    recalled["lessons"][0]["text"].as_str().map(str::to_owned)
}

#[test]
fn daemon_recalls_semantically_with_a_downloaded_model() {
    let hub = ModelServer::start(serve_model);
    let served = Served::start_in(workplace(&hub, "acme/tiny"), &config("acme/tiny"));
    contribute_lessons(&served.place);
    served.place.run(["reload"]).ok();
    assert_eq!(wait_for("a lesson", || first_lesson(&served.place)), LESSONS[0]);
    let query = run(&served.place, "knowledge query general --text truck --json").json();
    assert!(
        query["considered"][0]["relevance"].as_f64() > Some(0.4),
        "{query}"
    );
}

#[test]
fn model_is_downloaded_lazily_and_once() {
    let storage = ModelServer::start(serve_model);
    let origin = storage.url();
    let hub = ModelServer::start(move |call| {
        Response::status(302, "text/plain", "").header("Location", &format!("{origin}{}", call.target()))
    });
    let place = workplace(&hub, "acme/tiny").with_variable("HF_TOKEN", "hf_test");
    contribute_lessons(&place);
    assert!(run(&place, "doctor").ok().contains("not downloaded yet"));
    assert_eq!(hub.calls().len(), 0);

    for _ in 0..2 {
        run(&place, "knowledge recall truck").ok();
        assert_eq!(hub.calls().len(), 3);
    }
    assert_eq!(hub.calls()[0].header("authorization"), Some("Bearer hf_test"));
    assert_eq!(storage.calls()[0].header("authorization"), None);

    place.write(format!("{CACHE}/model.safetensors"), "damaged");
    assert!(
        run(&place, "knowledge recall truck")
            .refused(2, "AH0112")
            .contains("delete that folder")
    );
    fs::remove_dir_all(place.path(CACHE)).expect("the folder is deleted");
    run(&place, "knowledge recall truck").ok();
}

#[test]
fn a_failed_download_is_an_error_and_is_not_cached() {
    let failures = [
        ("404 Not Found\r\nContent-Length: 0\r\n\r\n", "404"),
        ("200 OK\r\nContent-Length: 9\r\n\r\n{", "the download failed"),
        (
            "200 OK\r\nConnection: close\r\nContent-Length: 6\r\n\r\n<html>",
            "not a static model",
        ),
    ];
    for (response, expected) in failures {
        let hub = ModelServer::start(move |_| Response::raw(format!("HTTP/1.1 {response}")));
        let place = workplace(&hub, "acme/tiny");
        let finished = run(&place, "knowledge recall truck");
        let error = finished.stderr();
        assert_eq!(finished.exit(), Some(2), "{error}");
        assert!(error.contains(expected), "{error}");
        assert!(!place.path(CACHE).exists());
    }
}

#[test]
fn model_folder_is_config_relative_and_never_downloaded() {
    let hub = ModelServer::start(serve_model);
    for folder in ["./tiny", "tiny", "../tiny", "acme/tiny"] {
        let place = workplace(&hub, folder);
        write_model(&place, &format!("etc/{folder}"), &TOPICS);
        run(&place, "knowledge recall truck").ok();
    }
    let place = workplace(&hub, "./missing");
    let ports = "[telemetry]\nmetrics_addr = \"127.0.0.1:0\"\n[serve]\nlisten = \"off\"\n";
    place.write("etc/anthill.toml", config("./missing") + ports);
    for command in ["knowledge recall truck", "doctor", "serve"] {
        let finished = run(&place, command);
        assert_eq!(finished.exit(), Some(2), "{command}");
        assert!(
            finished.stderr().contains("cannot load the embedding model"),
            "{command}"
        );
    }
    assert_eq!(hub.calls().len(), 0);
}

#[test]
fn dimensions_need_a_provider() {
    let place = Workplace::default();
    place.write("etc/anthill.toml", config("./tiny") + "dimensions = 1\n");
    assert!(
        run(&place, "knowledge recall truck")
            .stderr()
            .contains("needs a `provider`")
    );
}

#[test]
fn offline_command_embeds_lessons_with_the_current_model() {
    let place = Workplace::default();
    place.write("etc/anthill.toml", config("./tiny"));
    contribute_lessons(&place);
    place
        .run([
            "knowledge",
            "contribute",
            "general",
            "--do",
            "Only unknown words.",
        ])
        .ok();
    for (topics, lesson) in [(TOPICS, LESSONS[0]), (["apples truck", "lorry"], LESSONS[1])] {
        write_model(&place, "etc/tiny", &topics);
        assert_eq!(first_lesson(&place).as_deref(), Some(lesson));
    }
}
