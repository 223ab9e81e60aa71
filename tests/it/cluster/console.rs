//! The console, triggers and webhooks work through any node, and outlive the leader.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::http::Reply;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::Value;

/// HMAC-SHA256 of `BODY` under `SECRET`.
const SIGNATURE: &str = "0fbe27accf2fd9464d6a890ba521805a2eae906d6c5058144d6ea5d79a09da4d";
const SECRET: &str = "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
const BODY: &str = r#"{"text": "Ants follow trails."}"#;

/// Starts an endpoint, and returns its address and the heads of its requests.
#[expect(clippy::disallowed_methods, reason = "the thread ends with the process")]
fn endpoint() -> (String, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let heads = Arc::<Mutex<String>>::default();
    let address = listener.local_addr().expect("an address").to_string();
    let seen = Arc::clone(&heads);
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            seen.lock().expect("no panic").push_str(&head);
            let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n");
        }
    });
    (address, heads)
}

fn jobs_of(node: &Served, name: &str) -> Vec<Value> {
    let page = node
        .admin(("GET", &format!("/v1/jobs?search={name}")), None)
        .json();
    page["rows"].as_array().cloned().unwrap_or_default()
}

/// Signs in, and returns the header with the session's cookie.
fn sign_in(node: &Served) -> String {
    let form = format!("csrf=a&key={}", node.admin_key);
    let reply = Reply::of(
        &node.http,
        ("POST", "/console/sign-in"),
        ("Cookie: anthill_form=a\r\n", &form),
    );
    let (_, cookie) = reply
        .headers
        .iter()
        .find(|(name, _)| name == "set-cookie")
        .expect("a session");
    assert!(
        cookie.ends_with("; Secure") && cookie.contains("Path=/ops/console/"),
        "{cookie}"
    );
    format!("Cookie: {}\r\n", cookie.split(';').next().expect("a value"))
}

/// Writes the job files, and returns the configuration of every node.
fn config(files: &Workplace, address: &str) -> String {
    files.write("notes/a.txt", "Ants follow trails.");
    let tick = files.write(
        "tick.toml",
        "name = \"tick\"\ngoal = \"What do ants follow?\"\ninputs = [{ path = \"notes\" }]",
    );
    let hook = files.write("hook.toml", "name = \"hooked\"\ngoal = \"What do ants follow?\"");
    format!(
        "[serve]\nurl = \"https://example.org/ops\"\n\
         webhooks.all = {{ url = \"http://{address}/\", secrets = [\"env:SECRET\"] }}\n\
         triggers.tick = {{ job = \"{}\", cron = \"* * * * * *\", overlap = \"queue\" }}\n\
         triggers.hook = {{ job = \"{}\", secrets = [\"env:SECRET\"], form = \"github\" }}\n",
        tick.display(),
        hook.display()
    )
}

#[test]
fn sessions_triggers_and_webhooks_outlive_the_leader() {
    let Some(postgres) = Postgres::start() else { return };
    let ((address, heads), files) = (endpoint(), Workplace::default());
    let config = config(&files, &address);
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    for _ in 0..3 {
        cluster.add(Workplace::default().with_variable("SECRET", SECRET), &config);
    }
    let cookie = sign_in(&cluster[0]);
    let deliver = |node: &Served| {
        let headers = format!("X-GitHub-Delivery: 1\r\nX-Hub-Signature-256: sha256={SIGNATURE}\r\n");
        let reply = Reply::of(&node.http, ("POST", "/ops/hooks/hook"), (&headers, BODY));
        reply.json()["job_id"]
            .as_str()
            .unwrap_or_else(|| panic!("{}", reply.text()))
            .to_owned()
    };
    let delivered: BTreeSet<String> = thread::scope(|scope| {
        let sending: Vec<_> = cluster.iter().map(|node| scope.spawn(|| deliver(node))).collect();
        sending
            .into_iter()
            .map(|thread| thread.join().expect("no panic"))
            .collect()
    });
    let hooked = delivered.first().expect("a value");
    cluster[1].wait_until(hooked, "succeeded");
    let before = wait_for("scheduled jobs", || {
        Some(jobs_of(&cluster[1], "tick").len()).filter(|jobs| *jobs >= 2)
    });
    cluster[0].kill();

    let ticks = wait_for("the next leader's jobs", || {
        Some(jobs_of(&cluster[1], "tick")).filter(|jobs| jobs.len() >= before + 3)
    });
    // Each job has the key of another instant.
    let keys = postgres.psql(
        &postgres.url(),
        "SELECT count(*) FROM anthill.control WHERE name LIKE '/trigger:tick:%'",
    );
    assert!(ticks.len() <= keys.trim().parse().expect("a value"));
    assert_eq!(
        (
            delivered.len(),
            &deliver(&cluster[2]),
            jobs_of(&cluster[2], "hooked").len()
        ),
        (1, hooked, 1)
    );
    for job in ticks {
        let job_id = job["job_id"].as_str().expect("a value");
        wait_for("a webhook for each job", || {
            heads.lock().expect("no panic").contains(job_id).then_some(())
        });
    }
    for metric in [
        "anthill_daemon_trigger_events_total",
        "anthill_daemon_webhook_deliveries_total",
    ] {
        wait_for(metric, || {
            cluster[1..]
                .iter()
                .find_map(|node| node.metric(metric).filter(|count| *count > 0.0))
        });
    }
    for node in &cluster[1..] {
        let page = |path: &str| {
            Reply::of(
                &node.http,
                ("GET", &format!("/ops/console/{path}")),
                (&cookie, ""),
            )
            .text()
        };
        assert!(page(&format!("jobs/{hooked}/citations/1")).contains("Ants follow trails.</mark>"));
        let fleet = page("fleet");
        assert!(
            fleet.contains("three") && fleet.contains("leader") && fleet.contains("/hooks/hook"),
            "{fleet}"
        );
    }
}
