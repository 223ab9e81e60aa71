//! Tests of remote access over TLS, including certificate renewal while the daemon runs.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;

use anthill_contracts::ports::clock::{Clock as _, SystemClock, Timestamp};
use anthill_kit::certificates::{Authority, Issued};
use anthill_kit::cli::Workplace;
use serde_json::json;

use super::rig::Served;
use crate::cli::workplace;

/// What is added to the configuration.
pub(crate) const TLS: &str = "[serve.tls]\ncertificate = \"certificate.pem\"\nkey = \"key.pem\"\n";

/// A certificate that ends after this many days.
pub(crate) fn issue(authority: &Authority, days: u64) -> Issued {
    let day_ms = 24 * 60 * 60 * 1000;
    authority.issue(Timestamp(SystemClock::new().now().0 + days * day_ms))
}

/// Writes a certificate and its key where the daemon reads them.
pub(crate) fn install(place: &Workplace, issued: &Issued) {
    place.write("certificate.pem", &issued.certificate);
    let key = place.write("key.pem", &issued.key);
    set_permissions(key, Permissions::from_mode(0o600)).expect("it is one's own");
}

/// The folder of a client elsewhere, which trusts this authority alone.
fn client(served: &Served, trusted: &Authority) -> Workplace {
    let place = workplace();
    let file = place.write("authority.pem", trusted.pem());
    place
        .with_variable("SSL_CERT_FILE", file.to_str().expect("it is UTF-8"))
        .with_variable("ANTHILL_KEY", &served.admin_key)
}

#[test]
fn remote_callers_are_served_over_tls() {
    let place = workplace();
    let first = Authority::generate();
    let second = Authority::generate();
    install(&place, &issue(&first, 10));
    let served = Served::start_in(place, TLS);
    let address = format!("https://{}", served.http);
    let list = ["job", "list", "--server", address.as_str()];
    client(&served, &first).run(list).ok();
    client(&served, &second).run(list).refused(7, "AH0720");
    let plain = list.map(|word| word.replace("https://", "http://"));
    let told = client(&served, &first).run(plain).refused(2, "AH0705");
    assert!(told.contains("`https://`"), "{told}");
    let told = served.place.run(["doctor", "--server"]).stdout();
    assert!(told.contains("the TLS certificate expires in 9 days"), "{told}");

    let metrics = served.ask_after_health("/metrics").text();
    assert!(
        metrics.contains("\nanthill_api_certificate_end_seconds "),
        "{metrics}"
    );

    let renewed = issue(&second, 10);
    install(
        &served.place,
        &Issued {
            key: issue(&second, 10).key,
            ..renewed
        },
    );
    served.place.run(["reload"]).refused(2, "AH0130");
    client(&served, &first).run(list).ok();
    install(&served.place, &issue(&second, 10));
    let told = served.place.run(["reload", "--json"]).json();
    assert_eq!(told, json!({ "changed": ["serve.tls"], "needs_restart": [] }));
    client(&served, &second).run(list).ok();
    client(&served, &first).run(list).refused(7, "AH0720");
}

#[test]
fn https_to_a_plain_listener_suggests_http() {
    let served = Served::start("");
    let address = format!("https://{}", served.http);
    let elsewhere = client(&served, &Authority::generate());
    let told = elsewhere
        .run(["job", "list", "--server", &address])
        .refused(7, "AH0703");
    assert!(told.contains("`http://`"), "{told}");
}
