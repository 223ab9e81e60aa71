//! Ordinary programs in the sandbox.

#![cfg(target_os = "linux")]

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anthill_kit::cli::Workplace;
use anthill_kit::counterparts::missing;
use anthill_kit::finished::Finished;

use crate::cli::workplace;

const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Returns a directory with a job over one document, or `None` if the machine lacks the program.
fn place(program: &str) -> Option<Workplace> {
    if !PATH
        .split(':')
        .any(|folder| Path::new(folder).join(program).exists())
    {
        missing(&format!("`{program}`"));
        return None;
    }
    let place = workplace()
        .with_variable("PATH", PATH)
        .with_variable("VAULT", "s3cr3t");
    place.write("b/bundle.toml", "name = \"try\"\n");
    place.write("docs/a.md", "The tide comes in twice a day.\n");
    let job = "name = \"try\"\ngoal = \"Why?\"\nbundle = \"b\"\ninputs = [{ path = \"docs\" }]\n";
    place.write("job.toml", job);
    Some(place)
}

/// Runs the job with a role that has these settings below `anthill`.
fn run(place: &Workplace, settings: &str) -> Finished {
    let settings = settings.replace('@', &place.path("").display().to_string());
    let role = format!("---\ndescription: Runs.\nanthill: {{input: item, output: text, {settings}}}\n---\n");
    place.write("b/roles/one.md", role);
    place.run(["run", "job.toml", "--out", "out"])
}

/// Returns the output of a role whose program is a filter.
#[track_caller]
fn output(place: &Workplace, program: &str) -> String {
    run(place, &format!("run: {{speaks: text, program: {program}}}")).ok();
    place.read("out/try.md").trim().to_owned()
}

/// Returns all that a failed or paused job prints, on one line.
#[track_caller]
fn failure(place: &Workplace, settings: &str) -> String {
    let finished = run(place, settings);
    let text = finished.stdout() + &finished.stderr();
    assert_ne!(finished.exit(), Some(0), "{text}");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn nodejs_runs_without_access_to_other_processes() {
    let Some(place) = place("node") else { return };
    place.write("node_modules/greeting/index.js", "module.exports = 'hello';");
    place.write("b/programs/node_modules/own/index.js", "module.exports = 'you';");
    let script = "#!/usr/bin/env node
const fs = require('fs'), os = require('os');
const readable = path => { try { fs.closeSync(fs.openSync(path)); return true; } catch { return false; } };
// Thread IDs follow the daemon's, and one of its threads has started this process.
const ids = [1, process.ppid, ...Array.from({ length: 200 }, (_, back) => process.pid - 1 - back)];
const others = ids.flatMap(id => ['', '/environ', '/cmdline', '/mem', '/stat'].map(name => `/proc/${id}${name}`));
const open = [...others, '/proc', '/proc/self/net/tcp', '/proc/self/mountinfo', '../../journal.db'].filter(readable);
fs.mkdirSync(`${os.tmpdir()}/a`);
fs.writeFileSync(`${os.tmpdir()}/b`, '');
fs.renameSync(`${os.tmpdir()}/b`, `${os.tmpdir()}/a/b`);
const input = fs.readFileSync(0, 'utf8').includes('tide');
console.log(require('greeting'), require('own'), process.memoryUsage().rss > 0, os.cpus().length > 0, input, open);
";
    place.write("b/programs/use.js", script);
    for may in ["{}", "{network: ['127.0.0.1:9']}"] {
        let said = output(&place, &format!("[programs/use.js], may: {may}"));
        assert_eq!(said, "hello you true true true []");
    }
}

#[test]
fn proc_self_grant_never_exposes_the_daemon() {
    let Some(place) = place("sh") else { return };
    let script = "read -r name < /proc/self/status; echo $name\n\
                  cat /proc/$PPID/environ /proc/$PPID/task/*/environ /proc/$PPID/cmdline 2>/dev/null || true";
    place.write("b/programs/own.sh", script);
    let said = output(&place, "[sh, programs/own.sh], may: {read: [/proc/self]}");
    assert_eq!(said, "Name: sh");
}

#[test]
fn java_reads_its_settings_and_writes_temporary_files() {
    let Some(place) = place("javac") else { return };
    let source = "public class Sum { public static void main(String[] arguments) throws Exception {
        java.io.File.createTempFile(\"sum\", null);
        java.util.logging.Logger.getGlobal().fine(\"started\");
        javax.crypto.Cipher.getInstance(\"AES\");
        System.out.println(java.security.MessageDigest.getInstance(\"SHA-1\").digest().length);
    } }";
    place.write("b/programs/Sum.java", source);
    place.write(
        "b/programs/sum.sh",
        "java -XX:TieredStopAtLevel=1 programs/Sum.java\n",
    );
    assert_eq!(output(&place, "[sh, programs/sum.sh]"), "20");
}

#[test]
fn git_commits_in_its_directory_and_reads_a_granted_repository() {
    let Some(place) = place("git") else { return };
    let commit = "git init -q shop && cd shop && echo 1 > a && git add a && \
                  git -c user.name=Ant -c user.email=ant.example commit -qm";
    let mut outside = std::process::Command::new("sh");
    outside.env_clear().env("PATH", PATH).current_dir(place.path(""));
    let made = outside.args(["-c", &format!("{commit} outside")]).status();
    assert!(made.is_ok_and(|made| made.success()), "a repository");
    let script = format!(
        "#!/usr/bin/env sh\nexec 2>&1\ncd $TMPDIR && {commit} inside && git log --format=%s\n\
         git -C $1 log --format=%s && git -C $1 status --short\n"
    );
    place.write("b/programs/log.sh", script);
    let said = output(&place, "[programs/log.sh, '@shop'], may: {read: ['@shop']}");
    assert_eq!(said, "inside\noutside");
}

#[test]
fn only_possible_sandbox_failures_name_the_setting() {
    let Some(place) = place("perl") else { return };
    let filter = |program: &str| format!("run: {{speaks: text, program: {program}}}");
    place.write(
        "b/programs/open.pl",
        "#!/usr/bin/env perl\nopen(F, $ARGV[0]) or die \"$!\";",
    );
    place.write("b/programs/net.pl", "socket(S, 2, 1, 0) or die \"socket: $!\";");
    place.write(
        "b/programs/fail.sh",
        r#"read -r task; echo '{"fail": {"message": "Permission denied"}}'"#,
    );
    place.write("b/programs/dos.sh", "for a in 1; do\r\necho\r\ndone\r\n");
    place.write("b/programs/lost.lua", "#!/no/such/lua\n");
    let closed = place.write("tools/closed", "#!/bin/sh\n");
    fs::set_permissions(closed, Permissions::from_mode(0o700)).expect("a mode");
    let check = filter("[cat]") + ", checks: [{program: [cat, '@job.toml']}]";
    for (settings, expected) in [
        (filter("[cat, '@job.toml']"), "`may.read`"),
        (filter("['@tools/closed']"), "`may.read`"),
        (check, "`may.read`"),
        ("run: {program: [sh, programs/fail.sh]}".to_owned(), "`may.read`"),
        (filter("[perl, programs/net.pl]"), "`may.network`"),
        (filter("[sh, programs/dos.sh]"), "CR LF"),
        (filter("[programs/lost.lua]"), "interpreter `/no/such/lua`"),
    ] {
        let text = failure(&place, &settings);
        assert!(text.contains(expected), "{settings}: {text}");
    }
    let text = failure(&place, &filter("[programs/open.pl, /no/such/file]"));
    assert!(
        text.contains("No such file") && !text.contains("sandbox"),
        "{text}"
    );
}

#[test]
fn failed_tool_names_the_sandbox_setting() {
    let Some(place) = place("cat") else { return };
    let closed = place.path("job.toml");
    let tool = format!(
        "description = \"Shows.\"\neffect = \"read\"\nprogram = [\"cat\", \"{}\"]\n",
        closed.display()
    );
    place.write("b/tools/show.toml", tool);
    place.write(
        "b/plans/default.toml",
        "[[nodes]]\nid = \"show\"\nkind = \"tool\"\ntool = \"show\"\n",
    );
    let text = failure(&place, "run: {speaks: text, program: [cat]}");
    assert!(text.contains("`may.read`"), "{text}");
}
