//! Tests of the network rules alone. No requests are sent.

use super::*;

fn rules() -> NetworkRules {
    let mut rules = NetworkRules::default();
    for entry in [
        "CRM.corp",
        "*.svc.cluster.local",
        "10.1.0.0/16",
        "100.64.0.0/10",
        "fd00::/8",
    ] {
        rules.allow(entry).expect("a valid entry");
    }
    rules
}

#[test]
fn private_addresses_need_listing_and_metadata_stays_blocked() {
    for (name, address, is_admitted) in [
        ("crm.corp", "192.168.0.1", true),
        ("a.b.svc.cluster.local.", "172.16.0.1", true),
        ("any.example", "::ffff:10.1.2.3", true),
        ("any.example", "10.2.0.1", false),
        ("xcrm.corp", "192.168.0.1", false),
        ("xsvc.cluster.local", "127.0.0.1", false),
        ("crm.corp", "169.254.169.254", false),
        ("any.example", "100.100.100.200", false),
        ("any.example", "fd00:ec2::254", false),
    ] {
        let address = address.parse().expect("an address");
        assert_eq!(rules().admits(name, address), is_admitted, "{name} at {address}");
        assert!(!NetworkRules::default().admits(name, address));
    }
    for entry in ["", "*", "a*.corp", "crm:80", "https://crm", "10.0.0.0/33", "a,b"] {
        assert!(rules().allow(entry).is_err(), "{entry}");
    }
}

#[test]
fn listed_name_is_direct_and_allows_http_on_its_port() {
    let hosts = ["crm.corp:80", "other.corp:80"].map(str::to_owned);
    for (url, expected) in [
        ("http://crm.corp/", [true, true]),
        ("http://crm.corp:81/", [true, false]),
        ("http://me@crm.corp/", [true, false]),
        ("http://other.corp/", [false, false]),
        ("http://10.9.9.9/", [true, false]),
    ] {
        let url = url.parse().expect("a URL");
        assert_eq!(
            [
                rules().is_direct(&url),
                rules().rejection_reason(&url, &hosts).is_none()
            ],
            expected,
            "{url}"
        );
    }
}

#[test]
fn a_page_must_be_public_or_listed() {
    let mut rules = NetworkRules::default();
    for entry in ["wiki.corp", "10.1.0.0/16", "169.254.0.0/16"] {
        rules.allow(entry).expect("it is valid");
    }
    let requested = |url: &str| {
        rules
            .page_url(url.parse().expect("it is valid"))
            .ok()
            .map(String::from)
    };
    assert_eq!(
        requested("http://example.org/a#b").expect("it is valid"),
        "https://example.org/a"
    );
    for url in [
        "http://wiki.corp/",
        "http://10.1.2.3:8080/",
        "https://example.org:8443/",
    ] {
        assert_eq!(requested(url).expect("it is valid"), url);
    }
    let refused = "http://127.0.0.1/ http://2130706433/ http://0x7f.1/ http://[::1]/ http://[::ffff:10.2.0.1]/ http://0.0.0.0/ \
        https://10.2.0.1/ http://169.254.169.254/ file:///etc/passwd ftp://example.org/ https://me:secret@example.org/";
    for url in refused.split(' ') {
        assert_eq!(requested(url), None, "{url}");
    }
}
