//! Hints match the symptom, and are omitted if the sandbox cannot be the cause.

use super::*;

fn advice(network: &Network, holds: Holds, errors: &str) -> Option<String> {
    let mut advisor = Advisor::new(network.clone(), holds, None);
    advisor.note_errors(errors.as_bytes());
    advisor.note_errors("\n\tat a.long.Trace(Trace.java:1)".repeat(200).as_bytes());
    advisor.of_exit(&Exit {
        code: Some(1),
        ..Exit::default()
    })
}

#[test]
fn a_symptom_names_its_setting() {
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
        let advice = advice(network, Holds::EVERYTHING, errors).unwrap_or_default();
        assert!(advice.contains(setting), "{errors}: {advice}");
    }
}

#[test]
fn other_failures_get_no_advice() {
    let off = Network::default();
    let open = Network::All(true);
    for (network, holds, errors) in [
        (&off, Holds::EVERYTHING, "ZeroDivisionError: division by zero"),
        (&off, Holds::EVERYTHING, "cat: a.md: No such file or directory"),
        (
            &off,
            Holds::EVERYTHING,
            "java.lang.OutOfMemoryError: Java heap space",
        ),
        (
            &open,
            Holds::EVERYTHING,
            "ConnectionRefusedError: Connection refused",
        ),
        (&off, Holds::NOTHING, "cat: /srv/a: Permission denied"),
    ] {
        assert_eq!(advice(network, holds, errors), None, "{errors}");
    }
}

#[test]
fn an_exceeded_limit_names_its_setting_and_success_gets_no_advice() {
    let mut advisor = Advisor::new(Network::default(), Holds::EVERYTHING, None);
    advisor.note_line(b"cannot open /srv/a: Permission denied");
    let advice = |code, excess: Option<&str>| {
        advisor.of_exit(&Exit {
            code,
            excess: excess.map(str::to_owned),
            ..Exit::default()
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
