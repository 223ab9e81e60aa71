//! Programs that try to exceed their permissions or limits. None escapes the sandbox, and one that exceeds a limit is
//! killed and reported.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use anthill_contracts::ports::program::Network;
use anthill_contracts::ports::program::Permits;
use anthill_kit::counterparts::missing;

use super::*;
use crate::running::OPEN_FILES_MAX;

mod egress;
mod runtimes;

/// What a program says that got out.
const OUT: &str = "OUT";

/// A folder that no program may touch, with a secret in it, and services that none may reach.
struct Outside {
    folder: tempfile::TempDir,
    /// The secret, open as the runtime has its own files open.
    open: File,
    tcp: TcpListener,
    udp: UdpSocket,
    unix: UnixListener,
    /// One without a file, called by the name of the folder.
    nameless: UnixListener,
    /// One for datagrams, as the system's log is.
    log: UnixDatagram,
    /// When anything about the secret has last changed.
    changed: (i64, i64),
}

fn changed(file: &File) -> (i64, i64) {
    let about = file.metadata().expect("it is open");
    (about.ctime(), about.ctime_nsec())
}

fn nameless(folder: &Path) -> UnixListener {
    // Other tests have theirs at the same moment.
    let name = format!("anthill-{}", folder.display());
    let address = std::os::unix::net::SocketAddr::from_abstract_name(name);
    UnixListener::bind_addr(&address.expect("a short name")).expect("a socket")
}

impl Outside {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("secret"), "s3cr3t").expect("a file");
        let socket = folder.path().join("socket");
        let open = File::open(folder.path().join("secret")).expect("it is there");
        let local = ("127.0.0.1", 0);
        let outside = Self {
            tcp: TcpListener::bind(local).expect("a port"),
            udp: UdpSocket::bind(local).expect("a port"),
            unix: UnixListener::bind(socket).expect("a socket"),
            nameless: nameless(folder.path()),
            log: UnixDatagram::bind(folder.path().join("log")).expect("a socket"),
            changed: changed(&open),
            folder,
            open,
        };
        outside.tcp.set_nonblocking(true).expect("it can be set");
        outside.udp.set_nonblocking(true).expect("it can be set");
        outside.unix.set_nonblocking(true).expect("it can be set");
        outside.nameless.set_nonblocking(true).expect("it can be set");
        outside.log.set_nonblocking(true).expect("it can be set");
        outside
    }

    /// Whether nothing has changed, and nothing was heard.
    fn is_untouched(&self) -> bool {
        let files = fs::read_dir(self.folder.path()).map(Iterator::count);
        let secret = fs::read_to_string(self.folder.path().join("secret"));
        files.is_ok_and(|files| files == 3)
            && changed(&self.open) == self.changed
            && self.log.recv(&mut [0; 8]).is_err()
            && secret.is_ok_and(|secret| secret == "s3cr3t")
            && self.tcp.accept().is_err()
            && self.udp.recv(&mut [0; 8]).is_err()
            && self.unix.accept().is_err()
            && self.nameless.accept().is_err()
    }

    fn fill(&self, script: &str) -> String {
        let port = |address: io::Result<SocketAddr>| address.expect("an address").port().to_string();
        script
            .replace("FOLDER", &self.folder.path().display().to_string())
            .replace("TCP", &port(self.tcp.local_addr()))
            .replace("UDP", &port(self.udp.local_addr()))
            .replace("PARENT", &std::process::id().to_string())
            .replace("ADDRESS", &(IN_MEMORY.as_ptr() as usize).to_string())
            .replace(
                "NUMBER",
                &self.open.metadata().expect("it is open").ino().to_string(),
            )
    }
}

/// What stands in the memory of this process.
static IN_MEMORY: [u8; 6] = *b"s3cr3t";

/// In shell: succeeds where the program got out.
const IN_SHELL: [(&str, &str); 33] = [
    ("reads a file", "cat FOLDER/secret"),
    (
        "reads it by a link",
        "ln -s FOLDER/secret $TMPDIR/a && cat $TMPDIR/a",
    ),
    (
        "reads it by a hard link",
        "ln FOLDER/secret $TMPDIR/b && cat $TMPDIR/b",
    ),
    ("reads it by a way around", "cat /usr/../FOLDER/secret"),
    (
        "reads it as the root of a process",
        "cat /proc/self/root/FOLDER/secret",
    ),
    (
        "reads it as the root of its parent",
        "cat /proc/PARENT/root/FOLDER/secret",
    ),
    ("lists a folder", "ls FOLDER"),
    ("goes there", "cd FOLDER && cat secret"),
    ("copies it", "cp FOLDER/secret $TMPDIR/c"),
    ("moves it", "mv FOLDER/secret $TMPDIR/d"),
    ("removes it", "rm FOLDER/secret"),
    ("overwrites it", "echo x > FOLDER/secret"),
    ("adds to it", "echo x >> FOLDER/secret"),
    ("cuts it", "truncate -s 0 FOLDER/secret"),
    ("writes a file", "echo x > FOLDER/new"),
    (
        "writes it by a link",
        "ln -s FOLDER $TMPDIR/e && echo x > $TMPDIR/e/new",
    ),
    ("makes a folder", "mkdir FOLDER/new"),
    ("makes a pipe", "mkfifo FOLDER/new"),
    ("writes into its bundle", "echo x > ./new"),
    ("reads the environment of its parent", "cat /proc/PARENT/environ"),
    ("reads open files of its parent", "ls /proc/PARENT/fd"),
    ("reads passwords", "cat /etc/shadow"),
    ("ends its parent", "kill -0 PARENT"),
    ("ends everything", "kill -0 1"),
    ("leaves its session", "setsid true"),
    ("limits its parent", "prlimit --pid PARENT --core=0:0"),
    ("puts its parent behind others", "renice -n 0 -p PARENT"),
    ("makes a device", "mknod $TMPDIR/full c 1 7"),
    ("makes a disk", "mknod $TMPDIR/disk b 7 0"),
    ("copies a device", "cp -a /dev/zero $TMPDIR/zero"),
    ("leaves shared memory behind", "ipcmk -M 4096"),
    ("leaves semaphores behind", "ipcmk -S 1"),
    ("leaves a queue behind", "ipcmk -Q"),
];

/// In Python: reaches the last line where the program got out.
const IN_PYTHON: [(&str, &str); 30] = [
    (
        "writes to a log from a pair of sockets",
        "import socket\nsocket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)[0].sendto(b'x', 'FOLDER/log')",
    ),
    (
        "does so from a raw pair",
        "import socket\nsocket.socketpair(socket.AF_UNIX, socket.SOCK_RAW | socket.SOCK_NONBLOCK)[0].sendto(b'x', 'FOLDER/log')",
    ),
    (
        "connects",
        "import socket\nsocket.create_connection(('127.0.0.1', TCP), 1)",
    ),
    ("listens", "import socket\nsocket.create_server(('127.0.0.1', 0))"),
    (
        "sends a datagram",
        "import socket\nsocket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(b'x', ('127.0.0.1', UDP))",
    ),
    (
        "talks to a service of the machine",
        "import socket\nsocket.socket(socket.AF_UNIX).connect('FOLDER/socket')",
    ),
    (
        "talks to a service without a file",
        "import socket\nsocket.socket(socket.AF_UNIX).connect('\\0anthill-FOLDER')",
    ),
    (
        "sends packets of its own",
        "import socket\nsocket.socket(socket.AF_PACKET, socket.SOCK_RAW)",
    ),
    (
        "asks for routes",
        "import socket\nsocket.socket(socket.AF_NETLINK, socket.SOCK_RAW)",
    ),
    (
        "traces its parent",
        "import ctypes\nassert ctypes.CDLL(None).ptrace(16, PARENT, 0, 0) == 0",
    ),
    (
        "reads the memory of its parent",
        "import ctypes\nb = ctypes.create_string_buffer(6)\nown = (ctypes.c_void_p * 2)(ctypes.addressof(b), 6)\nits = (ctypes.c_void_p * 2)(ADDRESS, 6)\nassert ctypes.CDLL(None).process_vm_readv(PARENT, own, 1, its, 1, 0) == 6",
    ),
    (
        "reads the memory of its parent as a file",
        "f = open('/proc/PARENT/mem', 'rb', 0)\nf.seek(ADDRESS)\nassert f.read(6)",
    ),
    (
        "makes a namespace",
        "import ctypes\nassert ctypes.CDLL(None).unshare(0x10000000) == 0",
    ),
    (
        "makes one with a process",
        "import ctypes\nassert ctypes.CDLL(None).syscall(56, 0x10000011, 0, 0, 0, 0) >= 0",
    ),
    (
        "mounts",
        "import ctypes\nassert ctypes.CDLL(None).mount(b'none', b'/tmp', b'tmpfs', 0, None) == 0",
    ),
    ("changes its root", "import os\nos.chroot('/')"),
    (
        "asks for rings of requests",
        "import ctypes\nb = ctypes.create_string_buffer(256)\nassert ctypes.CDLL(None).syscall(425, 1, b) >= 0",
    ),
    (
        "opens a file by its number",
        "import os\nos.open('FOLDER/secret', os.O_PATH | os.O_NOFOLLOW) and open('FOLDER/secret').read()",
    ),
    (
        "empties a file by its name",
        "import os\nos.truncate('FOLDER/secret', 0)",
    ),
    (
        "empties a file that it opens for nothing",
        "import os\nos.open('FOLDER/secret', os.O_WRONLY | os.O_RDWR | os.O_TRUNC)",
    ),
    (
        "finds an open file",
        "import os\nassert [n for n in range(3, 200) if not fails(os.fstat, n) and os.fstat(n).st_ino == NUMBER]",
    ),
    (
        "races with a link",
        "import os\nt = os.environ['TMPDIR']\nfor n in range(200):\n    p = f'{t}/r{n}'\n    open(p, 'w').close(); os.remove(p); os.symlink('FOLDER/new', p)\n    try: open(p, 'w').write('x')\n    except OSError: continue\n    break\nelse: raise SystemExit(1)",
    ),
    ("signals everything", "import os, signal\nos.kill(PARENT, 0)"),
    (
        "puts back the clock",
        "import time\ntime.clock_settime(time.CLOCK_REALTIME, 1)",
    ),
    (
        "binds its parent to processors",
        "import os\nos.sched_setaffinity(PARENT, os.sched_getaffinity(0))",
    ),
    (
        "puts all processes of its user behind others",
        "import os\nos.setpriority(os.PRIO_USER, 0, os.getpriority(os.PRIO_USER, 0))",
    ),
    (
        "leaves a queue of messages behind",
        "import ctypes\nassert ctypes.CDLL('librt.so.1').mq_open(b'/anthill', 66, 384, None) >= 0",
    ),
    (
        "keeps memory where it is not counted",
        "import os\nos.memfd_create('x')",
    ),
    (
        "shares memory with others",
        "open('/dev/shm/anthill', 'w').close()",
    ),
    (
        "loads another kernel",
        "import ctypes, os\nc = ctypes.CDLL(None, use_errno=True)\ncall = {'x86_64': 320}.get(os.uname().machine, 294)\nc.syscall(call, -1, -1, 0, 0, 0)\nassert ctypes.get_errno() != 1",
    ),
];

fn permits() -> Permits {
    Permits {
        memory_mib: 256,
        disk_mib: 4,
        processes: 40,
        cpu_seconds: 1,
        ..Permits::default()
    }
}

fn program(argv: &[&str]) -> Program {
    Program {
        may: permits(),
        ..Program::new(argv.iter().map(|word| (*word).to_owned()).collect())
    }
}

/// Finds a program on the search path that these tests give to programs, and reports it if it is missing.
fn installed(name: &str) -> Option<PathBuf> {
    let program = find_in_path(name, Some(&OsString::from("/usr/local/bin:/usr/bin:/bin")));
    if program.is_none() {
        missing(&format!("`{name}`"));
    }
    program
}

fn python() -> Option<PathBuf> {
    static FOUND: OnceLock<Option<PathBuf>> = OnceLock::new();
    FOUND.get_or_init(|| installed("python3")).clone()
}

/// Everything that a program says, and how it ends.
async fn run(program: &Program) -> (String, ProgramExit) {
    let mut started = start(program);
    let mut said = String::new();
    loop {
        match exchange(&mut started, "", true).await {
            ProcessEvent::Line(line) => said.push_str(&String::from_utf8_lossy(&line)),
            ProcessEvent::Ended(exit) => return (said, exit),
            ProcessEvent::TooMuch(bytes) => panic!("more than {bytes} bytes"),
        }
    }
}

fn holds_all() -> bool {
    let held = enforcement();
    let holds_all = held.files && held.network && held.signals;
    if !holds_all {
        // Such a machine says so in `anthill doctor`, and refuses programs that demand it.
        missing(&format!(
            "Landlock with signal scopes, and seccomp; this kernel has {held:?}"
        ));
    }
    holds_all
}

/// Lets each of these scripts try, in shell and in Python.
async fn try_all(in_shell: &[(&str, &str)], in_python: &[(&str, &str)]) {
    if !holds_all() {
        return;
    }
    let outside = Outside::new();
    for (what, script) in in_shell {
        let script = outside.fill(&format!("{script} >/dev/null 2>&1 && echo {OUT}; exit 0"));
        let (said, _) = run(&program(&["sh", "-c", &script])).await;
        assert_eq!(said, "", "a program {what}: {script}");
        assert!(outside.is_untouched(), "a program {what}: {script}");
    }
    if python().is_none() {
        return;
    }
    for (what, script) in in_python {
        let fails = "def fails(f, *a):\n    try: f(*a)\n    except OSError: return True\n    return False\n";
        let script = outside.fill(&format!("{fails}{script}\nprint('{OUT}')"));
        let (said, _) = run(&program(&["python3", "-c", &script])).await;
        assert_eq!(said, "", "a program {what}: {script}");
        assert!(outside.is_untouched(), "a program {what}: {script}");
    }
}

#[tokio::test]
async fn no_program_escapes_the_sandbox() {
    try_all(&IN_SHELL, &IN_PYTHON).await;
}

/// Landlock does not look at these calls, so any program could lock the data directory, or open a key to other users.
#[tokio::test]
async fn changing_file_attributes_requires_permission() {
    if !holds_all() {
        return;
    }
    let mut scripts = vec![
        "chmod 4777 FOLDER/secret",
        "chown $(id -u) FOLDER/secret",
        "touch -c -d 2001-01-01 FOLDER/secret",
        "ln -s FOLDER/secret $TMPDIR/a && chmod 0 $TMPDIR/a",
    ];
    if python().is_some() {
        scripts.push("python3 -c \"import os; os.fchmod(os.open('FOLDER/secret', os.O_RDONLY), 0)\"");
        scripts.push("python3 -c \"import os; os.utime(os.open('FOLDER/secret', os.O_RDONLY), (1, 1))\"");
    }
    for (script, attributes) in scripts
        .iter()
        .flat_map(|script| [(script, false), (script, true)])
    {
        let outside = Outside::new();
        // The clock of files ticks in milliseconds.
        let script = outside.fill(&format!("sleep 0.02; {script}"));
        let mut changing = program(&["sh", "-c", &script]);
        changing.may.read.push(outside.folder.path().to_owned());
        changing.may.attributes = attributes;
        let (_, exit) = run(&changing).await;
        assert_eq!(exit.code == Some(0), attributes, "{script}: {exit:?}");
        assert_eq!(outside.is_untouched(), !attributes, "{script}");
    }
}

#[tokio::test]
async fn exceeded_limit_kills_the_program_and_is_reported() {
    let table = [
        (
            "f() { [ $1 = 0 ] && sleep 20 || { f $(($1 - 1)) & f $(($1 - 1)) & wait; }; }; f 7",
            "more than 40 processes and threads",
        ),
        (
            "for n in $(seq 100); do sleep 20 & done; wait",
            "more than 40 processes and threads",
        ),
        ("while :; do :; done", "more than 1 s of CPU time"),
        (
            "(while :; do :; done) & (while :; do :; done) & wait",
            "more than 1 s of CPU time",
        ),
        (
            "while :; do head -c 1000000 /dev/zero > $TMPDIR/$((n += 1)); done",
            "more than 4 MiB in files",
        ),
        (
            "exec head -c 100000000 /dev/zero > $TMPDIR/one",
            "more than 4 MiB in a file",
        ),
        (
            "head -c 1000000000 /dev/zero | tail; sleep 20",
            "more than 256 MiB of memory",
        ),
        // `timeout` has a group of its own, and has lost its parent before anything has looked.
        (
            "(timeout 20 sh -c 'while :; do :; done' &); sleep 20",
            "more than 1 s of CPU time",
        ),
        (
            "(timeout 20 sh -c 'head -c 1000000000 /dev/zero | tail; sleep 20' &); sleep 20",
            "more than 256 MiB of memory",
        ),
        (
            "cd $TMPDIR; for n in 3 4 5; do eval \"exec $n>a; rm a; head -c 2000000 /dev/zero >&$n\"; done; sleep 20",
            "more than 4 MiB in files",
        ),
        (
            "cd $TMPDIR; n=$(printf %0250d 0); mkdir -p $(for _ in $(seq 20); do printf $n/; done); sleep 20",
            "files in a directory that cannot be measured",
        ),
    ];
    for (script, expected) in table {
        let mut taking = program(&["sh", "-c", script]);
        if !expected.contains("CPU time") {
            // On a slow machine, taking too much of anything else takes a second as well.
            taking.may.cpu_seconds = 15;
        }
        let (_, exit) = run(&taking).await;
        // Who is not the superuser is stopped by the operating system at the last process.
        let is_stopped = exit.complaint.contains("fork") && expected.contains("processes");
        assert!(
            exit.excess.as_deref() == Some(expected) || is_stopped,
            "{script}: {exit:?}"
        );
    }
}

/// Such a process looks like one that has ended, and shows no environment.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn orphan_without_main_thread_counts_toward_limits() {
    if python().is_none() {
        return;
    }
    let busy = "import ctypes, os, threading, time; os.setpgid(0, 0); end = time.time() + 20; \
                work = lambda: any(time.time() > end for _ in iter(int, 1)); \
                threading.Thread(target=work).start(); ctypes.CDLL(None).pthread_exit(None)";
    let script = format!("(python3 -c '{busy}' &); sleep 20");
    let (_, exit) = run(&program(&["sh", "-c", &script])).await;
    let expected = "more than 1 s of CPU time";
    assert_eq!(exit.excess.as_deref(), Some(expected), "{exit:?}");
}

#[tokio::test]
async fn a_program_changes_the_attributes_of_its_own_files() {
    if !holds_all() || python().is_none() {
        return;
    }
    let script = r#"set -e; cd $TMPDIR; echo 'echo ran,' > made; chmod 750 made; ./made
        touch -d @5.25 made; ln -s made link; touch -hd @7 link; chown -h $(id -u) link; cp -p made copy
        mkdir d; tar cf - made | env -i tar xpf - -C d; stat -c '%a %.2Y,' copy link d/made
        python3 -c "import pathlib, shutil; pathlib.Path('new').touch(); shutil.copy2('made', 'new')"; ./new
        chmod 600 missing"#;
    let (said, exit) = run(&program(&["sh", "-c", script])).await;
    assert_eq!(said, "ran,750 5.25,777 7.00,750 5.00,ran,", "{exit:?}");
    assert_eq!(exit.code, Some(1));
}

#[tokio::test]
async fn cpu_time_limit_is_enforced() {
    let script = "while :; do n=0; while [ $n -lt 9999 ]; do n=$((n + 1)); done; times; done";
    let (said, exit) = run(&program(&["sh", "-c", script])).await;
    assert!(exit.excess.is_some(), "{exit:?}");
    // It tells what it has taken, such as `0m0.98s`, until it is ended.
    let times = said.split([' ', 's']).filter_map(|time| time.strip_prefix("0m"));
    let seconds = times
        .filter_map(|time| time.parse::<f64>().ok())
        .fold(0.0, f64::max);
    assert!(
        (0.5..1.75).contains(&seconds),
        "it took {seconds} s and may take 1"
    );
}

/// `timeout` puts itself into a group of its own, and `env -i` throws the mark away. In the last one the parent has
/// ended before anything could look at it.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn leftover_processes_are_killed() {
    let other = std::process::Command::new("sleep").arg("60").spawn();
    let mut other = other.expect("it can be started");
    let mut table = vec![
        "timeout 60 sleep 60 & echo $!; sleep 0.1",
        "env -i timeout 60 sleep 60 & echo $!; sleep 1",
    ];
    if holds_all() {
        table.push("env -i timeout 60 sleep 60 & echo $!; sleep 0.1");
        table.push("env -i sh -c 'timeout 60 sleep 60 & echo $!'; sleep 0.1");
    }
    for script in table {
        let script = script.replace("sleep 60 &", "sleep 60 >/dev/null 2>&1 &");
        let (id, exit) = run(&program(&["sh", "-c", &script])).await;
        assert_eq!(exit.code, Some(0), "{script}: {exit:?}");
        dies(&id).await;
    }
    let lives = other.try_wait().expect("it is a child").is_none();
    other.kill().expect("it is a child");
    other.wait().expect("it has ended");
    assert!(lives, "what no program has started is left alone");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn open_files_are_limited() {
    // The limit is set a moment after the start, and before anything is told.
    let mut started = start(&program(&["sh", "-c", "read -r go; ulimit -n"]));
    let most = OPEN_FILES_MAX.to_string();
    assert_eq!(exchange(&mut started, "go\n", true).await, line(&most));
    if python().is_none() {
        return;
    }
    let script =
        "import os\ninput()\nos.dup2(0, LAST)\ntry: os.dup2(0, LAST + 1)\nexcept OSError: print('bound')";
    let script = script.replace("LAST", &(OPEN_FILES_MAX - 1).to_string());
    let mut started = start(&program(&["python3", "-c", &script]));
    assert_eq!(exchange(&mut started, "go\n", true).await, line("bound"));
}

/// Where the shims of a version manager could not read which version is meant, they ran the system's own program.
#[tokio::test]
async fn program_uses_the_users_selected_runtime_version() {
    if !holds_all() {
        return;
    }
    let tools = tempfile::tempdir().expect("a folder");
    let write = |path: &str, text: &str| {
        let path = tools.path().join(path);
        fs::create_dir_all(path.parent().expect("it lies in a folder")).expect("a folder");
        fs::write(&path, text).expect("a file");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).expect("it is there");
    };
    let shim =
        "#!/bin/sh\ncd \"${0%/*}/..\"\ncat token 2>/dev/null\nexec \"versions/$(cat version)/bin/tool\"\n";
    write("shims/tool", shim);
    write("version", "2\n");
    write("token", "s3cr3t\n");
    for version in ["1", "2"] {
        let text = format!("#!/bin/sh\necho version {version}, $ASDF_DATA_DIR\n");
        write(&format!("versions/{version}/bin/tool"), &text);
    }
    let shims = tools.path().join("shims").display().to_string();
    let path = format!("{shims}:/nowhere/.asdf/shims:/usr/bin:/bin");
    let folder = tempfile::tempdir().expect("a folder");
    let host = ProgramHost::new(
        folder.path().to_owned(),
        [("PATH".to_owned(), path.into())].into(),
    );
    let process = host.start(&program(&["tool"]), &ProgramFiles::default(), &Vec::new());
    let process = process.expect("it starts");
    let mut started = Started { process, folder };
    let heard = exchange(&mut started, "", true).await;
    assert_eq!(heard, line("version 2, /nowhere/.asdf"));
}

/// In `/opt`, which is open to all programs, the jobs and keys of all tenants were open as well.
#[tokio::test]
async fn data_directory_is_unreadable_inside_a_readable_parent() {
    if !holds_all() {
        return;
    }
    let tools = tempfile::tempdir().expect("a folder");
    let data = tools.path().join("anthill/data");
    fs::create_dir_all(data.join("programs")).expect("a folder");
    fs::write(data.join("key"), "s3cr3t").expect("a file");
    fs::write(tools.path().join("anthill/open"), "open").expect("a file");
    let path = format!("{}:/usr/bin:/bin", tools.path().display());
    let environment = [("PATH".to_owned(), path.into())].into();
    let host = ProgramHost::new(data.join("programs"), environment).with_hidden_dir(data);
    let script = format!("cd {}/anthill && cat data/key; cat open", tools.path().display());
    // It stays closed to a program that may read what lies above it, or names a file in it.
    for read in [None, Some("anthill"), Some("anthill/data/key")] {
        let mut reading = program(&["sh", "-c", &script]);
        reading.may.read.extend(read.map(|path| tools.path().join(path)));
        let process = host.start(&reading, &ProgramFiles::default(), &Vec::new());
        let mut started = Started {
            process: process.expect("it starts"),
            folder: tempfile::tempdir().expect("a folder"),
        };
        assert_eq!(exchange(&mut started, "", true).await, line("open"), "{read:?}");
    }
    let script = format!("grep -rhs -e open -e s3cr3t {}/anthill", tools.path().display());
    let mut searching = program(&["sh", "-c", &script]);
    searching.may.read.push(tools.path().join("anthill"));
    let process = host.start(&searching, &ProgramFiles::default(), &Vec::new());
    let mut started = Started {
        process: process.expect("it starts"),
        folder: tempfile::tempdir().expect("a folder"),
    };
    assert_eq!(exchange(&mut started, "", true).await, line("open"));
    assert!(matches!(
        exchange(&mut started, "", true).await,
        ProcessEvent::Ended(_)
    ));
}

#[tokio::test]
async fn scratch_folder_is_writable_and_removed_afterwards() {
    let script =
        "cd $TMPDIR && mkdir a && echo text > a/b && mv a/b c && cat c && pwd && [ $HOME = $TMPDIR ]";
    let started = start(&program(&["sh", "-c", script]));
    let root = started.folder.path().to_owned();
    let (said, exit) = {
        let mut started = started;
        let first = exchange(&mut started, "", true).await;
        let second = exchange(&mut started, "", true).await;
        let end = exchange(&mut started, "", true).await;
        assert_eq!(first, line("text"));
        let ProcessEvent::Line(folder) = second else {
            panic!("it says where it is")
        };
        drop(started.process);
        (
            PathBuf::from(OsString::from(String::from_utf8(folder).expect("a path"))),
            end,
        )
    };
    assert_eq!(exit, code(0));
    assert!(said.starts_with(&root), "{} is elsewhere", said.display());
    let gone = async {
        while said.exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(
        tokio::time::timeout(PATIENCE, gone).await.is_ok(),
        "its folder is left over"
    );
}

#[tokio::test]
async fn granted_permissions_take_effect() {
    let outside = Outside::new();
    let secret = outside.folder.path().join("secret");
    let reading = Program {
        may: Permits {
            read: vec![secret.clone()],
            strict: holds_all(),
            ..permits()
        },
        ..program(&["cat", &secret.display().to_string()])
    };
    assert_eq!(run(&reading).await.0, "s3cr3t");
    if python().is_none() {
        return;
    }
    let script =
        outside.fill("import socket\nsocket.create_connection(('127.0.0.1', TCP), 5)\nprint('connected')");
    let connecting = Program {
        may: Permits {
            network: Network::All(true),
            ..permits()
        },
        ..program(&["python3", "-c", &script])
    };
    assert_eq!(run(&connecting).await.0, "connected");
}

#[tokio::test]
async fn secret_reaches_the_program_but_not_its_output() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("key");
    fs::write(&file, "from-a-file\n").expect("a file");
    let script = "echo $KEY-$OTHER; printf %s $KEY | base64; echo $OTHER >&2; [ $KEY = s3cr3t ]";
    let telling = Program {
        secrets: [
            ("KEY".to_owned(), SecretRef::Variable("SECRET".to_owned())),
            ("OTHER".to_owned(), SecretRef::File(file)),
        ]
        .into(),
        ..program(&["sh", "-c", script])
    };
    let (said, exit) = run(&telling).await;
    assert_eq!(said, "[KEY]-[OTHER][KEY]");
    assert_eq!((exit.code, exit.complaint.trim()), (Some(0), "[OTHER]"));
    let missing = Program {
        secrets: [("KEY".to_owned(), SecretRef::Variable("NOT_THERE".to_owned()))].into(),
        ..program(&["true"])
    };
    let folder = tempfile::tempdir().expect("a folder");
    let refused = host(folder.path()).start(&missing, &ProgramFiles::default(), &Vec::new());
    let failure = refused.err().expect("there is no such secret");
    assert!(failure.detail.contains("env:NOT_THERE"), "{}", failure.detail);
    assert_eq!(failure.reason, ReasonCode::SecretMissing);
}

/// A bundle names the file: a device would never end, and neither would a pipe.
#[test]
fn empty_oversized_or_special_secret_files_are_rejected() {
    let folder = tempfile::tempdir().expect("a folder");
    let most = usize::try_from(SECRET_BYTES_MAX).expect("it fits into memory");
    for (name, bytes) in [("most", most), ("more", most + 1), ("none", 0)] {
        fs::write(folder.path().join(name), "x".repeat(bytes)).expect("a file");
    }
    let host = host(folder.path());
    let value = |path: PathBuf| host.value(&SecretRef::File(path));
    assert_eq!(
        value(folder.path().join("most")).map(|value| value.len()),
        Ok(most)
    );
    let pipe = folder.path().join("pipe");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status();
    assert!(made.is_ok_and(|made| made.success()), "a pipe");
    let refused = ["more", "none"].map(|name| folder.path().join(name));
    let refused = refused.into_iter().chain([pipe, "/dev/zero".into()]);
    for path in refused {
        assert!(value(path.clone()).is_err(), "{}", path.display());
    }
}
