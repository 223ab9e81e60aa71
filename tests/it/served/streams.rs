//! Tests of job event streams over a broken connection: a watcher that reconnects with its last event gets every later
//! event exactly once.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use anthill_kit::wait::WAIT_MAX;
use serde_json::{Value, json};

use super::commands::documents;
use super::rig::Served;

/// Readers that take their time, so that the job still runs when its first watchers are cut off.
const SLOW: &str = "[[rules]]\nlatency = \"100ms\"\nextract = true\n";

/// An event as it was received.
#[derive(Debug, PartialEq)]
struct Event {
    name: String,
    id: Option<u64>,
    data: Value,
}

/// A watcher of one job, with the connection that it has now.
struct Watcher<'a> {
    served: &'a Served,
    path: String,
    last: Option<u64>,
}

impl Watcher<'_> {
    /// Connects, takes the first event that is recorded or the last one of all, and cuts the line. Nothing where the daemon
    /// says that nothing follows.
    fn next(&mut self) -> Option<Event> {
        let mut stream = TcpStream::connect(&self.served.http).expect("the daemon listens");
        stream
            .set_read_timeout(Some(WAIT_MAX))
            .expect("it is no time of zero");
        let seen = self
            .last
            .map_or_else(String::new, |last| format!("Last-Event-ID: {last}\r\n"));
        let request = format!(
            "GET {} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n{seen}\r\n",
            self.path, self.served.admin_key
        );
        stream.write_all(request.as_bytes()).expect("it is sent");
        let mut lines = BufReader::new(stream)
            .lines()
            .map(|line| line.expect("the line holds until it is cut"));
        let status = lines.next().expect("there is an answer");
        if status.starts_with("HTTP/1.1 204 ") {
            return None;
        }
        assert!(status.starts_with("HTTP/1.1 200 "), "{status}");
        loop {
            let event = event(&mut lines);
            if event.name != "live" {
                self.last = event.id.or(self.last);
                return Some(event);
            }
        }
    }
}

/// The next event of a stream. Each is a chunk of its own, whose length stands on a line that is passed over.
fn event(lines: &mut impl Iterator<Item = String>) -> Event {
    let mut name = None;
    let mut id = None;
    for line in lines {
        let Some((field, value)) = line.split_once(": ") else {
            continue;
        };
        match field {
            "event" => name = Some(value.to_owned()),
            "id" => id = Some(value.parse().expect("an id is a number")),
            "data" => {
                return Event {
                    name: name.expect("the name stands first"),
                    id,
                    data: serde_json::from_str(value).expect("the data is JSON"),
                };
            }
            _ => {}
        }
    }
    panic!("the stream ended without its last event")
}

#[test]
fn resumed_stream_has_no_gaps_or_duplicates() {
    let served = Served::start("[serve.folders]\ndocs = \"docs\"\n");
    documents(&served.place);
    served.place.write("script.toml", SLOW);
    let job = json!({
        "name": "sea",
        "goal": "What moves the sea?",
        "model": "scripted/script.toml",
        "inputs": [{ "path": "docs" }],
    });
    let key = Some(served.admin_key.as_str());
    let submitted = served.call(("POST", "/v1/jobs"), key, Some(&job));
    assert_eq!(submitted.status, 200, "{}", submitted.text());
    let job_id = submitted.json()["job_id"].as_str().expect("an id").to_owned();

    let mut watcher = Watcher {
        served: &served,
        path: format!("/v1/jobs/{job_id}/events"),
        last: None,
    };
    let mut heard = Vec::new();
    while let Some(event) = watcher.next() {
        if event.name == "end" {
            assert_eq!(event.data["status"], "succeeded");
            break;
        }
        assert_eq!(event.id, event.data["seq"].as_u64());
        heard.push(event.data);
    }
    let journal = served.call(("GET", &format!("/v1/jobs/{job_id}/frames")), key, None);
    assert_eq!(journal.json(), json!({ "rows": heard, "next": null }));
    assert!(heard.len() > 5, "void: the job has {} frames", heard.len());
    assert_eq!(watcher.next(), None, "nothing follows");
}
