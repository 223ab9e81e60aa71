//! Hints match the symptom, and are omitted if the sandbox cannot be the cause.

use super::*;

fn advice(network: &Network, holds: SandboxEnforcement, errors: &str) -> Option<String> {
    let mut advisor = FailureAdvisor::new(network.clone(), holds, None);
    advisor.record_stderr(errors.as_bytes());
    advisor.record_stderr("\n\tat a.long.Trace(Trace.java:1)".repeat(200).as_bytes());
    advisor.hint_for_exit(&ProgramExit {
        code: Some(1),
        ..ProgramExit::default()
    })
}

#[test]
fn advice_names_the_setting_for_a_symptom() {
    let listed = Network::Hosts(vec!["a.example".to_owned()]);
    let off = Network::default();
    for (network, errors, setting) in [
        (
            &off,
            "java.io.FileNotFoundException: /srv/a (Permission denied)",
            "`may.read`",
        ),
        (
            &off,
            "Error: EACCES: permission denied, uv_resident_set_memory",
            "`/proc/self`",
        ),
        (
            &off,
            "java.net.SocketException: Operation not permitted",
            "`may.network` allows",
        ),
        (
            &off,
            "Error: getaddrinfo EAI_AGAIN a.example",
            "`may.network` allows",
        ),
        (
            &listed,
            "OSError: Tunnel connection failed: 403",
            "hosts in `may.network`",
        ),
        (
            &listed,
            "PermissionError: [Errno 1] Operation not permitted",
            "local sockets",
        ),
        (&off, "ModuleNotFoundError: No module named 'a'", "`may.read`"),
        (
            &off,
            "uv_interface_addresses returned an error",
            "network interfaces",
        ),
        (&off, "MemoryError", "`may.memory_mib`"),
        (&off, "OSError: [Errno 27] File too large", "`may.disk_mib`"),
        (&off, "sh: 1: Cannot fork", "`may.processes`"),
        (&off, "Author identity unknown", "git -c"),
    ] {
        let advice = advice(network, SandboxEnforcement::EVERYTHING, errors).unwrap_or_default();
        assert!(advice.contains(setting), "{errors}: {advice}");
    }
}

#[test]
fn other_failures_get_no_advice() {
    let off = Network::default();
    let open = Network::All(true);
    for (network, holds, errors) in [
        (
            &off,
            SandboxEnforcement::EVERYTHING,
            "ZeroDivisionError: division by zero",
        ),
        (
            &off,
            SandboxEnforcement::EVERYTHING,
            "cat: a.md: No such file or directory",
        ),
        (
            &off,
            SandboxEnforcement::EVERYTHING,
            "java.lang.OutOfMemoryError: Java heap space",
        ),
        (
            &open,
            SandboxEnforcement::EVERYTHING,
            "ConnectionRefusedError: Connection refused",
        ),
        (
            &off,
            SandboxEnforcement::NOTHING,
            "cat: /srv/a: Permission denied",
        ),
    ] {
        assert_eq!(advice(network, holds, errors), None, "{errors}");
    }
}

#[test]
fn advice_covers_exceeded_limits_but_not_success() {
    let mut advisor = FailureAdvisor::new(Network::default(), SandboxEnforcement::EVERYTHING, None);
    advisor.record_stdout_line(b"cannot open /srv/a: Permission denied");
    let advice = |code, excess: Option<&str>| {
        advisor.hint_for_exit(&ProgramExit {
            code,
            excess: excess.map(str::to_owned),
            ..ProgramExit::default()
        })
    };
    for (excess, setting) in [
        ("more than 8 MiB of memory", "may.memory_mib"),
        ("more than 8 processes and threads", "may.processes"),
        ("more than 8 s of CPU time", "may.cpu_seconds"),
        ("more than 8 MiB in files", "may.disk_mib"),
    ] {
        assert_eq!(advice(None, Some(excess)), Some(format!("raise `{setting}`")));
    }
    assert!(advice(Some(2), None).is_some_and(|advice| advice.contains("may.read")));
    assert_eq!(advice(Some(0), None), None);
}
