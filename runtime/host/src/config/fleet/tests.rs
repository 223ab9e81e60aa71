//! Tests of validating a node's advertised address.

use super::*;

#[test]
fn an_advertised_address_must_be_dialable() {
    for (text, is_good) in [
        ("127.0.0.1:7702", true),
        ("[::1]:7702", true),
        ("one.example.com:7702", true),
        ("0.0.0.0:7702", false),
        ("[::]:7702", false),
        ("one.example.com", false),
        (":7702", false),
        ("::1:7702", false),
        ("a b:1", false),
        ("one:70000", false),
    ] {
        assert_eq!(parse_reachable_address(text).is_ok(), is_good, "{text}");
    }
}

#[test]
fn wildcard_listener_requires_an_advertised_address() {
    let with = |listen: &str, address: Option<&str>| FleetConfig {
        listen: Some(listen.to_owned()),
        address: address.map(str::to_owned),
        seeds: vec!["two:7702".to_owned()],
    };
    assert_eq!(with("one:7702", None).check(), Ok(()));
    assert_eq!(with("0.0.0.0:7702", Some("one:7702")).check(), Ok(()));
    for wrong in [
        with("0.0.0.0:7702", None),
        with("0.0.0.0:7702", Some("0.0.0.0:7702")),
    ] {
        let problem = wrong.check().expect_err("others cannot go there");
        assert!(problem.message.contains("`fleet.address`"), "{problem}");
    }
    let problem = with("here", None).check().expect_err("it has no port");
    assert_eq!(
        problem.message,
        "invalid `fleet.listen` `here`: expected an address such as `one.example.com:7702`"
    );
}
