//! Tests that commands see the project as its developer does, with and without privileges, and also if namespaces are
//! unavailable.

use super::*;

/// Prefixes of a command: as it is, as an ordinary user, and without mount namespaces.
const USERS: [&str; 2] = ["", "unshare --map-user=1000 --map-group=1000"];
const LIMITED: &str = r#"unshare -Ur sh -c 'echo 0 > /proc/sys/user/max_mnt_namespaces && exec "$@"' -"#;

/// The input is a subdirectory of a repository, with an editable install and build output.
const SETUP: &str = r#"set -e; git init -q; printf 'build/\n*.cfg\nversion.py\n' > .gitignore; echo notes > .git/info/exclude
cd project; mkdir -p libs/core build/deep empty cache node_modules; /usr/bin/python3 -m venv --without-pip .venv
echo "$PWD/libs" > "$(echo .venv/lib/*)/site-packages/core.pth"; ln -s ../libs node_modules/lib
echo 'from .version import V; print("old", V)' > libs/core/__init__.py; echo 'V = 7' > libs/core/version.py
echo '*' > cache/.gitignore; echo kept > tracked.cfg; git add -f tracked.cfg; touch -d @1000 a.txt
echo built > build/out; echo secret | tee .env build/deep/.env build/left.key"#;

const OPERATING_SYSTEM: &str = r#"python3 -c "
import fcntl, multiprocessing, os, pathlib, pty, socket, subprocess, time
server = socket.create_server(('127.0.0.1', 0)); socket.create_connection(server.getsockname())
local = socket.socket(socket.AF_UNIX); local.bind('/tmp/s'); local.listen(); socket.socket(socket.AF_UNIX).connect('/tmp/s')
pathlib.Path('build/m').touch(); os.chmod('build/m', 0o600); os.utime('build/m', (5, 5)); fcntl.flock(open('build/m'), fcntl.LOCK_EX)
multiprocessing.Lock(); pty.openpty(); subprocess.Popen(['sleep', '600'], start_new_session=True)
os.mkdir('/tmp/locked', 0); time.sleep(0.6)" && stat -c '%a %Y' build/m"#;

fn with_repository(workspace: &str) -> Option<Workplace> {
    let place = with_project()?;
    shell(&place, SETUP).end().ok();
    let job = place
        .read("job.toml")
        .replace("\"project\"", "\"project\", exclude = [\"*.key\"]");
    place.write("job.toml", job.replace("true", workspace));
    Some(place)
}

/// Runs commands in one job. Returns their results, and what the run has said.
fn run_as(place: &Workplace, user: &str, commands: &[&str]) -> (Vec<String>, String) {
    place.write(
        "goal",
        commands.iter().copied().map(bash).collect::<Value>().to_string(),
    );
    let run = shell(
        place,
        &format!("{user} anthill run job.toml --goal \"$(cat goal)\""),
    )
    .end();
    run.ok();
    (
        serde_json::from_str(&place.read("anthill-out/calls/calls.json")).expect("texts"),
        run.stderr(),
    )
}

#[test]
fn commands_run_the_edited_project_and_git_decides_the_patch() {
    for user in USERS {
        let Some(place) = with_repository("true") else {
            return;
        };
        let input = || shell(&place, "find project -printf '%p %C@\\n'").end().ok();
        let before = input();
        let (results, said) = run_as(
            &place,
            user,
            &[
                "sed -i s/old/new/ libs/core/__init__.py; .venv/bin/python -c 'import core'; grep -c new node_modules/lib/core/__init__.py",
                "cat build/out; stat -c %Y a.txt; ls -d empty; ! grep -r secret .",
                OPERATING_SYSTEM,
                "rm -r a.txt build && mkdir build && echo x | tee -a build/new cache/new node_modules/new notes new.cfg tracked.cfg /tmp/kept",
                "cat /tmp/kept; ls build; ! test -e a.txt",
            ],
        );
        for (result, expected) in
            results
                .iter()
                .zip(["new 7\n1\n", "built\n1000\nempty\n", "600 5\n", "x\n", "x\nnew\n"])
        {
            assert!(
                result.starts_with(&format!("{expected}[exit code 0]")),
                "{user}: {result}"
            );
        }
        let patch = place.read("anthill-out/calls/calls.patch");
        let changed: Vec<&str> = patch
            .lines()
            .filter_map(|line| line.strip_prefix("diff --git a/")?.split(' ').next())
            .collect();
        assert_eq!(changed, ["a.txt", "libs/core/__init__.py", "tracked.cfg"]);
        assert_has(&said, &["can read files that git ignores"]);
        assert_eq!(input(), before);
    }
}

#[test]
fn ignored_files_can_be_hidden_and_readable_paths_are_immutable() {
    for user in USERS {
        let Some(place) = with_repository("{ ignored = false }") else {
            return;
        };
        place.write("shared/file", "shared");
        let _service = std::os::unix::net::UnixListener::bind(place.path("shared/socket")).expect("a socket");
        place.write(
            "bundle/bundle.toml",
            format!(
                "name = 'calls'\n[bash]\nmay = {{ read = ['{}'] }}",
                place.path("").display()
            ),
        );
        let commands = [
            "cat ../shared/file .venv/pyvenv.cfg",
            "cat build/out",
            "cat .env",
            "ls ../.anthill/*",
            "chmod 0 ../shared/file",
            "touch ../shared/file",
            "mount -o remount,bind,rw ..",
            "readlink /proc/1/exe",
            "python3 -c 'import socket; socket.socket(socket.AF_UNIX).connect(\"../shared/socket\")'",
            &format!("cat /proc/{}/comm", std::process::id()),
        ];
        let (results, _) = run_as(&place, user, &commands);
        for (index, result) in results.iter().enumerate() {
            assert_eq!(
                result.starts_with("failed: "),
                index > 0,
                "{user}: {}: {result}",
                commands[index]
            );
        }
    }
}

#[test]
fn without_namespaces_commands_run_and_limitations_are_reported() {
    let Some(place) = with_repository("true") else {
        return;
    };
    let write = format!("echo changed > {}", place.path("project/a.txt").display());
    let (results, said) = run_as(
        &place,
        LIMITED,
        &[
            "sed -i s/old/new/ libs/core/__init__.py; .venv/bin/python -c 'import core'; chmod 700 a.txt; stat -c %a a.txt",
            &write,
        ],
    );
    assert_has(&results[0], &["new 7\n700\n"]);
    let doctor = shell(&place, &format!("{LIMITED} anthill doctor")).end().stdout();
    for text in [&results[1], &said, &doctor] {
        assert_has(text, &["without loopback"]);
    }
    assert_has(&place.run(["doctor"]).stdout(), &["their own loopback"]);
}

#[test]
fn ignored_build_output_stays_out_of_patches_and_checks() {
    let Some(place) = with_repository("true") else {
        return;
    };
    place.write("project/out", "a source with the name of its output");
    let role = place.read("bundle/roles/caller.md");
    let check = "  checks: [{program: [sh, -c, 'cd $ANTHILL_WORKSPACE && test ! -e build && test -e .venv']}]\n  output:";
    place.write("bundle/roles/caller.md", role.replace("  output:", check));
    let results = call(
        &place,
        &json!([
            bash("echo >> libs/core/version.py; touch .npmrc"),
            bash("rm -r out libs; echo rebuilt > build/out"),
            ["write_file", { "path": "libs/new", "content": "" }],
            bash("cat build/out; ls libs"),
        ]),
    );
    assert_has(&results[0], &["not in the patch: .npmrc, libs/core/version.py"]);
    assert_eq!(results[3], "rebuilt\nnew\n[exit code 0]");
    assert!(!place.read("anthill-out/calls/calls.patch").contains("build/"));
}
