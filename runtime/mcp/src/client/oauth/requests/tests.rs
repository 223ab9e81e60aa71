//! The addresses to which a server can send the client.

use super::*;

#[test]
fn public_server_cannot_point_to_private_addresses() {
    let is_allowed =
        |server: &str, url| check_url(url, &server.parse().expect("a URL"), &NetworkRules::default()).is_ok();
    assert!(is_allowed("https://crm.example", "https://login.example/token"));
    assert!(is_allowed("http://127.0.0.1:1", "http://localhost:2/token"));
    for url in [
        "http://localhost/",
        "https://10.0.0.1/",
        "https://[::1]/",
        "http://169.254.169.254/",
        "http://login.example/",
        "http://8.8.8.8/",
    ] {
        assert!(!is_allowed("https://crm.example", url), "{url}");
    }
}
