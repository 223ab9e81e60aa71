//! Tests of job inputs: callers may upload documents, but cannot name unlisted paths on the daemon's host.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::time::Duration;

use anthill_kit::wait::{WAIT_MAX, wait_for};
use ignore::WalkBuilder;
use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};

use super::rig::Served;

/// Sends an archive of this length, of which these bytes come.
pub(crate) fn send(served: &Served, key: &str, length: usize, bytes: &[u8]) -> (u16, Value) {
    let head = format!(
        "POST /v1/uploads HTTP/1.1\r\nHost: {}\r\nAuthorization: Bearer {key}\r\nConnection: close\r\n\
         Content-Length: {length}\r\n\r\n",
        served.http
    );
    let mut stream = TcpStream::connect(&served.http).expect("the daemon listens");
    let waiting = stream.set_read_timeout(Some(WAIT_MAX));
    waiting.expect("it is no time of zero");
    stream.write_all(head.as_bytes()).expect("it is heard");
    // What is refused need not be read to its end.
    let _ = stream.write_all(bytes);
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).expect("it answers");
    let answer = String::from_utf8(answer).expect("an answer is text");
    let (head, body) = answer.split_once("\r\n\r\n").expect("an answer has a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    let body = serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {answer}"));
    (status.expect("an answer begins with its status"), body)
}

/// A tar archive of these entries, each with its path and its text.
pub(crate) fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    for (kind, path, text) in entries {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_entry_type(*kind);
        header.set_size(text.len() as u64);
        if *kind == EntryType::Symlink {
            header.set_link_name("/etc").expect("it is short");
        }
        header.set_cksum();
        builder.append(&header, text.as_bytes()).expect("it is written");
    }
    builder.into_inner().expect("it is whole")
}

/// Hands in a job, and answers with the status and what was said.
fn submit(served: &Served, key: &str, own: &Value) -> (u16, Value) {
    let mut job = json!({ "name": "sea", "goal": "What moves the sea?" });
    for (name, value) in own.as_object().expect("an object") {
        job[name] = value.clone();
    }
    let reply = served.call(("POST", "/v1/jobs"), Some(key), Some(&job));
    (reply.status, reply.json())
}

#[test]
fn uploads_are_readable_by_their_tenants_jobs() {
    let served = Served::start("");
    let [web, shop] = ["web", "shop"].map(|tenant| served.key(tenant, "developer", tenant));
    let documents = archive(&[
        (EntryType::Directory, "docs/", ""),
        (
            EntryType::Regular,
            "docs/tides.md",
            "# Tides\n\nThe moon moves the sea: it draws the water towards itself.\n",
        ),
        (
            EntryType::Regular,
            "docs/wind.md",
            "# Waves\n\nThe wind moves the sea as well: waves follow it for days.\n",
        ),
    ]);
    let (status, upload) = send(&served, &web, documents.len(), &documents);
    assert_eq!((status, &upload["files"]), (200, &json!(2)), "{upload}");
    assert_eq!(
        send(&served, &web, documents.len(), &documents),
        (200, upload.clone())
    );
    // They stay for jobs of the next daemon.
    let served = served.again();

    let named = json!({ "inputs": [{ "path": upload["path"] }] });
    let (status, refused) = submit(&served, &shop, &named);
    assert_eq!((status, &refused["code"]), (404, &json!("AH0709")), "{refused}");
    let (status, job) = submit(&served, &web, &named);
    assert_eq!(status, 200, "{job}");
    let path = format!("/v1/jobs/{}", job["job_id"].as_str().expect("an id"));
    wait_for("the end of the job", || {
        let row = served.call(("GET", &path), Some(&web), None).json();
        assert_ne!(row["status"], "failed", "{row}");
        (row["status"] == "succeeded").then_some(())
    });
    let tasks = served.call(("GET", &format!("{path}/tasks")), Some(&web), None);
    assert!(tasks.text().contains("docs/tides.md"), "{}", tasks.text());
}

#[test]
fn an_unused_upload_is_kept_for_at_least_an_hour() {
    let served = Served::start("[serve.keep]\nuploads = \"1ms\"\n");
    let key = served.key("web", "developer", "web");
    let documents = archive(&[(EntryType::Regular, "tides.md", "The moon moves the sea.")]);
    assert_eq!(send(&served, &key, documents.len(), &documents).0, 200);
    let uploads = served.place.path(".anthill/uploads");
    let uploaded = uploads.metadata().and_then(|it| it.modified()).expect("a time");
    for (minutes, removed) in [(55, 0), (65, 1)] {
        let used = uploaded - Duration::from_mins(minutes);
        for entry in WalkBuilder::new(&uploads).standard_filters(false).build() {
            let file = File::open(entry.expect("an entry").path()).expect("it opens");
            file.set_modified(used).expect("its time can be set");
        }
        assert_eq!(served.place.run(["gc", "--json"]).json()["uploads"], removed);
    }
}

#[test]
fn a_hostile_archive_leaves_nothing_behind() {
    let served = Served::start("");
    let key = served.key("web", "developer", "web");
    let good = (EntryType::Regular, "good.md", "good");
    for bad in [
        (EntryType::Regular, "../../journal.db", "bad"),
        (EntryType::Regular, "/etc/motd", "bad"),
        (EntryType::Symlink, "link", ""),
        (EntryType::Fifo, "pipe", ""),
        good,
    ] {
        let bytes = archive(&[good, bad]);
        let (status, refused) = send(&served, &key, bytes.len(), &bytes);
        assert_eq!((status, &refused["code"]), (400, &json!("AH0705")), "{refused}");
    }
    // It is refused for what it says, before any of it has come.
    let (status, refused) = send(&served, &key, (1 << 30) + 1, b"");
    assert_eq!((status, &refused["code"]), (413, &json!("AH0120")), "{refused}");
    let uploads = std::fs::read_dir(served.place.path(".anthill/uploads")).expect("it is there");
    let tenants = uploads.map(|entry| entry.expect("an entry").file_name());
    assert_eq!(tenants.filter(|name| name != ".unfinished").count(), 0);
}

#[test]
fn callers_cannot_name_paths_on_the_daemons_host() {
    let served = Served::start("[serve.folders]\ndocs = \"docs\"\n");
    let place = &served.place;
    place.write("docs/tides.md", "The moon moves the sea.\n");
    place.write("private.md", "The sea is private.\n");
    symlink(place.path(""), place.path("docs/up")).expect("a link");
    let key = served.key("web", "developer", "web");
    let inputs = |path: &str| json!({ "inputs": [{ "path": path }] });
    let here = place.path("docs");
    for (own, code) in [
        (inputs("../private.md"), "AH0105"),
        (inputs("docs/../private.md"), "AH0105"),
        (inputs("docs/up/private.md"), "AH0105"),
        (inputs("/etc"), "AH0105"),
        (inputs(here.to_str().expect("it is UTF-8")), "AH0105"),
        (json!({ "model": "scripted//etc/passwd" }), "AH0301"),
        (json!({ "bundle": "/" }), "AH0115"),
    ] {
        let (status, refused) = submit(&served, &key, &own);
        assert_eq!(
            (status, refused["code"].as_str()),
            (400, Some(code)),
            "{own}: {refused}"
        );
    }
    let jobs = served.call(("GET", "/v1/jobs"), Some(&key), None).json();
    assert_eq!(jobs["rows"], json!([]), "none of them has begun");
}
