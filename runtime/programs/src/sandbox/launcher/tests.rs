//! Host lists are enforced for real clients, with and without a launcher.

use std::io::BufRead as _;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::{fs, thread};

use anthill_contracts::ports::program::{ProcessEvent, Program, ProgramFiles, ProgramInput, Programs as _};
use anthill_kit::counterparts::missing;
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use super::*;
use crate::{ProgramHost, check_host_lists, launch_if_requested, proxy};

/// Prints one line for each attempt. Its input has the addresses of three servers: listed, unlisted, and on the proxy's port.
const CLIENT: &str = r#"
read -r listed unlisted same_port
get() { curl -sm 10 "$@" || echo "curl $?"; }
echo "> $(get "http://$listed/")"
echo "> $(get --proxytunnel "http://$listed/")"
echo "> $(get "http://$unlisted/")"
echo "> $(get --proxytunnel "http://$unlisted/")"
echo "> $(get --proxytunnel -o /dev/null -w '%{http_connect} ' "http://localhost:${listed#*:}/")"
for direct in "$listed" "$unlisted" "$same_port"; do
    echo "> $(get --noproxy '*' "http://$direct/")"
done
echo "> $(python3 -c "
import socket, urllib.request
def attempt(action):
    try: action()
    except OSError as error: print(type(error).__name__, end=' ')
host, port = '$same_port'.split(':')
attempt(lambda: socket.socket().sendto(b'x', socket.MSG_FASTOPEN, (host, int(port))))
attempt(lambda: socket.socket(socket.AF_UNIX))
socket.socket(type=socket.SOCK_DGRAM).sendto(b'x', (host, int(port)))
print(urllib.request.urlopen('http://$listed/').read().decode())")"
echo x > "$TMPDIR/file" && echo "> $0 ${NO_PROXY-unset} $NODE_USE_ENV_PROXY $(cat "$TMPDIR/file")"
"#;

/// Makes this test executable the launcher. An impossible stack size makes the test harness run the test below on its only thread.
fn install(folder: &Path) -> PathBuf {
    let tests = std::env::current_exe().expect("a path");
    let script = format!(
        "#!/bin/sh\nRUST_MIN_STACK={} exec '{}' --exact sandbox::launcher::tests::a_host_list_is_enforced -- \"$@\"\n",
        1_u64 << 62,
        tests.display()
    );
    let path = folder.join("launcher");
    fs::write(&path, script).expect("a file");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("it is executable");
    EXECUTABLE.set(path).expect("only one test installs it");
    tests
}

/// Answers this many requests with `hello`.
fn serve(server: &TcpListener, requests: usize) {
    for stream in server.incoming().take(requests) {
        let mut stream = stream.expect("a connection");
        let lines = io::BufReader::new(&stream).lines().map_while(Result::ok);
        lines.take_while(|line| !line.is_empty()).for_each(drop);
        stream
            .write_all(b"HTTP/1.0 200 OK\r\n\r\nhello")
            .expect("it is sent");
    }
}

async fn check_client(host: &ProgramHost, mut program: Program) {
    let same_port = format!("127.0.0.2:{}", proxy::ADDRESS.port());
    let servers = ["127.0.0.1:0", "127.0.0.1:0", &same_port].map(|at| TcpListener::bind(at).expect("a port"));
    let datagrams = std::net::UdpSocket::bind(&same_port).expect("a port");
    let addresses = servers
        .each_ref()
        .map(|server| server.local_addr().expect("an address"));
    let [listed, others @ ..] = servers;
    let serving = thread::Builder::new().spawn(move || serve(&listed, 3));
    let name = format!("localhost:{}", addresses[0].port());
    program.may.network = Network::Hosts(vec![addresses[0].to_string(), name]);
    let process = host.start(&program, &ProgramFiles::default(), &Vec::new());
    let mut process = process.expect("it starts");
    let mut told = ProgramInput {
        bytes: format!("{} {} {same_port}\n", addresses[0], addresses[1]).into(),
        is_last: true,
    };
    let mut lines = Vec::new();
    while let ProcessEvent::Line(line) = process.exchange(std::mem::take(&mut told)).await {
        lines.extend(
            String::from_utf8_lossy(&line)
                .strip_prefix("> ")
                .map(str::to_owned),
        );
    }
    let denied = format!(
        "anthill: host not allowed: add `{}` to `may.network`",
        addresses[1]
    );
    let expected = [
        "hello",
        "hello",
        &denied,
        "curl 56",
        "403 curl 56",
        "curl 7",
        "curl 7",
        "curl 7",
        "ConnectionRefusedError PermissionError hello",
        "sh unset 1 x",
    ];
    assert_eq!(lines, expected, "{}", process.complaint());
    serving.expect("a thread").join().expect("it served");
    for server in others {
        server.set_nonblocking(true).expect("it does not block");
        assert!(server.accept().is_err(), "{server:?} was reached");
    }
    datagrams.set_nonblocking(true).expect("it does not block");
    assert!(datagrams.recv(&mut [0]).is_err(), "a datagram arrived");
}

/// One test, because its stages share the launcher's path and a fixed port. It is also the launcher's entry point.
#[tokio::test]
async fn a_host_list_is_enforced() {
    if std::env::args_os().any(|argument| argument == FLAG) {
        launch_if_requested(std::env::args_os().skip(3));
        return;
    }
    let path = OsString::from("/usr/local/bin:/usr/bin:/bin");
    let unshared = Command::new("unshare").args(["-Urn", "true"]).output();
    let has_clients = ["curl", "python3"]
        .iter()
        .all(|name| ProgramHost::program_exists(name, Some(&path)));
    if !has_clients || !unshared.is_ok_and(|unshared| unshared.status.success()) {
        missing("`curl`, `python3`, `unshare` and user namespaces");
        return;
    }
    let folders = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let environment = [("PATH".to_owned(), path), ("NO_PROXY".to_owned(), "*".into())];
    let host = ProgramHost::new(folders[0].path().to_owned(), environment.into());
    let mut program = Program::new(["sh", "-c", CLIENT].map(str::to_owned).into());
    program.env = vec!["NO_PROXY".to_owned()];
    program.may.network = Network::Hosts(vec!["127.0.0.1:1".to_owned()]);
    let refusal = |program: &Program| {
        let started = host.start(program, &ProgramFiles::default(), &Vec::new());
        started.err().expect("it is refused").detail
    };

    // Capabilities belong to a thread, and to the threads that it starts.
    let mut sets = capabilities(None).expect("capabilities");
    if sets.effective.contains(CapabilitySet::SYS_ADMIN) {
        check_host_lists().expect("a privileged process needs no launcher");
        check_client(&host, program.clone()).await;
    }
    sets.effective.remove(CapabilitySet::SYS_ADMIN);
    sets.permitted.remove(CapabilitySet::SYS_ADMIN);
    set_capabilities(None, sets).expect("they can be dropped");
    assert!(check_host_lists().is_err());
    assert!(refusal(&program).contains("cannot be enforced here"));

    program.may.read = vec![install(folders[1].path())];
    check_host_lists().expect("the launcher works");
    check_client(&host, program.clone()).await;
    program.argv = vec!["no-such-program".to_owned()];
    assert!(refusal(&program).contains("No such file"));
}
