//! Arguments cannot change the structure of a URL, and only listed hosts may be requested.

use serde_json::json;

use super::*;

#[track_caller]
fn check_filled(template: &str, arguments: &Value, expected: Result<&str, &str>) {
    let arguments = arguments.as_object().cloned().unwrap_or_default();
    let found = expand(template, &arguments);
    match expected {
        Ok(url) => assert_eq!(found.map(String::from), Ok(url.to_owned())),
        Err(part) => {
            let error = found.expect_err("it is refused");
            assert!(error.contains(part), "expected `{part}` in `{error}`");
        }
    }
}

#[test]
fn arguments_are_confined_to_their_placeholders() {
    let template = "https://a.b/rates/{currency}?day={day}";
    let names: Vec<&str> = placeholders(template).collect();
    assert_eq!(names, ["currency", "day"]);
    check_filled(
        template,
        &json!({ "currency": "EUR/x?y#z", "day": 7 }),
        Ok("https://a.b/rates/EUR%2Fx%3Fy%23z?day=7"),
    );
    check_filled(
        template,
        &json!({ "currency": "€" }),
        Ok("https://a.b/rates/%E2%82%AC"),
    );
    check_filled(
        template,
        &json!({ "currency": ["EUR"] }),
        Err("invalid argument `currency`"),
    );
    check_filled("no page", &json!({}), Err("invalid URL `no page`"));
}

#[test]
fn an_omitted_argument_is_left_out_of_the_query() {
    let template = "https://a.b/x?page={page}&v=2&span={from}-{to}&q=tag:{tag}#top";
    for (arguments, expected) in [
        (json!({}), "https://a.b/x?v=2#top"),
        (
            json!({ "page": null, "tag": "a&b" }),
            "https://a.b/x?v=2&q=tag:a%26b#top",
        ),
        (
            json!({ "page": "", "from": 0 }),
            "https://a.b/x?page=&v=2&span=0-#top",
        ),
        (json!({ "page": false }), "https://a.b/x?page=false&v=2#top"),
    ] {
        check_filled(template, &arguments, Ok(expected));
    }
    check_filled("https://a.b/x?page={page}", &json!({}), Ok("https://a.b/x"));
}

/// `https://a.b/public/{name}` once led to `/admin/users`: servers decode `%2F`.
#[test]
fn argument_cannot_traverse_directories() {
    for name in [
        "..",
        ".",
        "../../admin/users",
        "x/../../admin",
        "..\\admin",
        "%2e%2E",
        "%2e%2e%2fadmin",
        "%252e%252e%252fadmin",
        "x%5c..%5cadmin",
        "..;/admin",
        "..?x",
    ] {
        let arguments = json!({ "name": name });
        for template in ["https://a.b/public/{name}", "https://a.b/{name}/x?y=1"] {
            check_filled(template, &arguments, Err("no `..` between its slashes"));
        }
    }
    // Two that are harmless by themselves.
    let halves = json!({ "one": "%2", "other": "e" });
    check_filled(
        "https://a.b/.{one}{other}/x",
        &halves,
        Err("no `..` between its slashes"),
    );
    for (name, expected) in [
        ("a..b", "https://a.b/public/a..b"),
        ("v1.", "https://a.b/public/v1."),
        ("...", "https://a.b/public/..."),
        ("100%", "https://a.b/public/100%25"),
        ("a/b", "https://a.b/public/a%2Fb"),
    ] {
        let arguments = json!({ "name": name });
        check_filled("https://a.b/public/{name}", &arguments, Ok(expected));
    }
    // Behind the path nothing leads anywhere.
    check_filled(
        "https://a.b/read?path={name}",
        &json!({ "name": "../x" }),
        Ok("https://a.b/read?path=..%2Fx"),
    );
}

/// `http://127.0.0.1{name}:18099/` once had the header of a tool sent to 127.0.0.11.
#[test]
fn argument_cannot_choose_the_server() {
    for template in [
        "http://127.0.0.1{name}:18099/",
        "https://{name}/x",
        "https://{name}.a.b/x",
        "https://a.b:{name}/x",
        "https://{name}@a.b/x",
        "https:///{name}/x",
        "https:\\{name}\\x",
        "https:\n//{name}/x",
        "{name}://a.b/x",
        "{name}",
    ] {
        for arguments in [json!({}), json!({ "name": "1" })] {
            check_filled(template, &arguments, Err("cannot choose the server"));
        }
    }
    check_filled(
        "https://a.b?x={name}",
        &json!({ "name": "@c.d/" }),
        Ok("https://a.b/?x=%40c.d%2F"),
    );
}

#[test]
fn routing_and_framing_headers_are_rejected() {
    for name in ["authorization", "X-Api-Key", "cookie"] {
        assert!(is_allowed_header(name), "{name}");
    }
    for name in [
        "Host",
        "Transfer-Encoding",
        "proxy-authorization",
        "x y",
        "x:y",
        "",
    ] {
        assert!(!is_allowed_header(name), "{name}");
    }
}

#[track_caller]
fn check(url: &str, expected: Option<&str>) {
    let hosts = [
        "api.example.org",
        "files.example.org:8443",
        "127.0.0.1:8080",
        "[::1]:80",
    ];
    let hosts = hosts.map(str::to_owned);
    let found = rejection_reason(&url.parse().expect("a URL"), &hosts);
    match expected {
        None => assert_eq!(found, None, "{url}"),
        Some(part) => assert!(
            found.as_ref().is_some_and(|why| why.contains(part)),
            "{url}: {found:?}"
        ),
    }
}

#[test]
fn only_listed_hosts_are_allowed() {
    check("https://api.example.org/x", None);
    check("https://API.example.org:443/x", None);
    check("https://files.example.org:8443/x", None);
    check("http://127.0.0.1:8080/x", None);
    check("https://127.0.0.1:8080/x", None);
    check("http://[::1]/x", None);
    check(
        "https://example.org/x",
        Some("`example.org:443` is missing in `hosts`"),
    );
    check("https://api.example.org:8443/x", Some("is missing"));
    check("https://files.example.org/x", Some("is missing"));
    check("http://api.example.org/x", Some("expected `https`"));
    check("http://127.0.0.1/x", Some("`127.0.0.1:80` is missing"));
    check("http://127.0.0.2:8080/x", Some("is missing"));
    // The same address, written otherwise.
    check("http://2130706433:8080/x", None);
    check("http://169.254.169.254/latest", Some("is missing"));
    check("ftp://api.example.org/x", Some("invalid scheme `ftp`"));
    check("https://me:secret@api.example.org/x", Some("no password"));
}

#[test]
fn private_addresses_are_recognized_in_every_form() {
    let table = [
        ("93.184.216.34", true),
        ("2606:2800:220:1::1", true),
        ("2001:4860:4860::8888", true),
        ("64:ff9b::5db8:d822", true),
        ("127.0.0.1", false),
        ("10.1.2.3", false),
        ("172.16.0.1", false),
        ("172.32.0.1", true),
        ("192.168.1.1", false),
        ("169.254.169.254", false),
        ("100.100.100.200", false),
        ("0.0.0.0", false),
        ("255.255.255.255", false),
        ("::1", false),
        ("::", false),
        ("::ffff:127.0.0.1", false),
        ("64:ff9b::a9fe:a9fe", false),
        ("2002:7f00:1::", false),
        ("fd00:ec2::254", false),
        ("fe80::1", false),
        ("2001:db8::1", false),
    ];
    for (address, expected) in table {
        assert_eq!(
            is_public(address.parse().expect("an address")),
            expected,
            "{address}"
        );
    }
}

#[test]
fn an_argument_cannot_change_the_path_of_a_write() {
    let url = |id: Value| {
        let arguments = Map::from_iter([("id".to_owned(), id)]);
        let url = expand_for_write("https://api.example.org/orders/{id}?note={note}", &arguments);
        url.map(String::from)
    };
    for id in ["", ".", "..", "%2e%2e", "1/cancel", "1\\cancel", "1%2Fcancel"] {
        assert!(url(id.into()).is_err(), "{id}");
    }
    assert!(url(Value::Null).is_err());
    let expected = "https://api.example.org/orders/1%3Fall%3D1%23";
    assert_eq!(url("1?all=1#".into()).as_deref(), Ok(expected));
}
