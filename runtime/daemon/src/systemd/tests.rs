//! Tests of the systemd notifier: the environment variables that it reads, and the datagrams that it sends.

use super::*;

fn named(variables: &[(&str, &str)]) -> SystemdNotifier {
    let variables = variables.iter();
    SystemdNotifier::from_variables(
        &variables
            .map(|(name, value)| ((*name).to_owned(), value.into()))
            .collect(),
    )
}

#[test]
fn watchdog_is_enabled_only_for_its_target_process() {
    let own = std::process::id().to_string();
    for (variables, beat) in [
        (vec![], None),
        (vec![("WATCHDOG_USEC", "3000000")], Some(1500)),
        (
            vec![("WATCHDOG_USEC", "3000000"), ("WATCHDOG_PID", &*own)],
            Some(1500),
        ),
        (vec![("WATCHDOG_USEC", "3000000"), ("WATCHDOG_PID", "0")], None),
        (vec![("WATCHDOG_USEC", "0")], None),
        (vec![("WATCHDOG_USEC", "soon")], None),
    ] {
        assert_eq!(
            named(&variables).watchdog_interval(),
            beat.map(Duration::from_millis),
            "{variables:?}"
        );
    }
}

#[test]
fn each_change_is_one_datagram() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    let manager = named(&[("NOTIFY_SOCKET", path.to_str().expect("it is UTF-8"))]);
    let heard = || {
        let mut bytes = [0; 200];
        let length = socket.recv(&mut bytes).expect("it was told");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    };
    manager.notify_ready();
    assert_eq!(heard(), "READY=1");
    manager.notify_reloading();
    let told = heard();
    let micros = told.strip_prefix("RELOADING=1\nMONOTONIC_USEC=");
    let micros: i64 = micros.and_then(|text| text.parse().ok()).expect("a time");
    let seconds = clock_gettime(ClockId::Monotonic).tv_sec - micros / 1_000_000;
    assert!((0..60).contains(&seconds), "{told}");
    // A manager that has gone holds nothing up.
    drop(socket);
    manager.notify_stopping();
    named(&[]).notify_stopping();
}
