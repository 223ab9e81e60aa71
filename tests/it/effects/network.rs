//! A program whose `may.network` lists hosts can reach only those, and loses access when anthill is killed.

use std::fs;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use anthill_kit::cli::Workplace;
use anthill_kit::counterparts::missing;
use anthill_kit::wait::wait_for;

/// Asks the servers in its arguments for a page, and finishes with their answers.
const FETCH: &str = r#"
read -r task
for server; do answers="$answers[$(curl -sm 60 "http://$server/$$")]"; done
printf '{"finish":"%s"}\n' "$answers"
"#;

fn server() -> (TcpListener, String) {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    server.set_nonblocking(true).expect("it does not block");
    let address = server.local_addr().expect("an address").to_string();
    (server, address)
}

/// A job that asks `listed` and then `unlisted`. Returns `None` on a machine that cannot run it.
fn fetcher(listed: &str, unlisted: &str) -> Option<Workplace> {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    let unshared = std::process::Command::new("unshare")
        .args(["-Urn", "true"])
        .output();
    if !anthill_programs::ProgramHost::program_exists("curl", Some(&path))
        || !unshared.is_ok_and(|run| run.status.success())
    {
        missing("`curl`, `unshare` and user namespaces");
        return None;
    }
    let place = crate::cli::workplace().with_variable("PATH", &path.to_string_lossy());
    let role = format!(
        "---\nanthill:\n  input: none\n  output: text\n  run:\n    program: [sh, programs/fetch, '{listed}', '{unlisted}']\n    \
         may: {{network: ['{listed}']}}\n---\n"
    );
    let job = "name = \"job\"\ngoal = \"Fetch.\"\nshape = \"plan\"\nbundle = \".\"\n\
               [[plan.nodes]]\nid = \"fetch\"\nkind = \"agent\"\nrole = \"fetcher\"\n";
    place.write("bundle.toml", "name = \"fetch\"\n");
    place.write("roles/fetcher.md", role);
    place.write("programs/fetch", FETCH);
    place.write("job.toml", job);
    Some(place)
}

/// Returns the next connection, and the ID of the process that it names in its path.
fn request(server: &TcpListener) -> (TcpStream, String) {
    let (stream, _) = wait_for("a request", || server.accept().ok());
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let process = head[0].split([' ', '/']).nth(2).expect("a path").to_owned();
    (stream, process)
}

#[test]
fn a_program_reaches_only_its_listed_host() {
    let (listed, at) = server();
    let (unlisted, other) = server();
    let Some(place) = fetcher(&at, &other) else { return };
    let checks = place.run(["doctor"]).ok();
    assert!(
        checks.contains("a host list in `may.network` is enforced"),
        "{checks}"
    );
    let running = place.launch(["run", "job.toml"]);
    let answer = request(&listed).0.write_all(b"HTTP/1.0 200 OK\r\n\r\nhello");
    answer.expect("it is sent");
    running.end().ok();
    assert_eq!(
        place.read("anthill-out/job/job.md"),
        format!("[hello][anthill: host not allowed: add `{other}` to `may.network`]\n")
    );
    assert!(unlisted.accept().is_err(), "the unlisted server was reached");
}

#[test]
fn killing_anthill_ends_the_program_and_its_connection() {
    let (listed, at) = server();
    let (_unlisted, other) = server();
    let Some(place) = fetcher(&at, &other) else { return };
    let running = place.launch(["run", "job.toml"]);
    let (mut stream, process) = request(&listed);
    running.kill();
    let read = stream.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(read, Err(ErrorKind::ConnectionReset));
    wait_for("the end of the program", || {
        let status = fs::read_to_string(format!("/proc/{process}/stat"));
        status.map_or(true, |status| status.contains(") Z")).then_some(())
    });
}
