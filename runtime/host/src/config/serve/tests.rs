//! Tests of validating the `[serve]` configuration.

use super::*;

fn check(config: &ServeConfig, expected: &str) {
    let problem = config.check().expect_err("the value is wrong");
    assert_eq!(format!("{} {}", problem.code.id, problem.message), expected);
}

#[test]
fn non_loopback_addresses_require_tls() {
    let at = |listen: &str| ServeConfig {
        listen: Some(listen.to_owned()),
        ..ServeConfig::default()
    };
    for (listen, expected) in [
        ("off", None),
        (":7700", Some("127.0.0.1:7700")),
        ("127.0.0.1:0", Some("127.0.0.1:0")),
        ("[::1]:80", Some("[::1]:80")),
    ] {
        let address = expected.map(|text| text.parse::<SocketAddr>().expect("an address"));
        assert_eq!(at(listen).socket(), Ok(address), "{listen}");
    }
    for open in ["0.0.0.0:7700", "192.168.1.2:7700", "[::]:7700"] {
        let problem = at(open).socket().expect_err("others can reach it");
        assert!(problem.message.contains("TLS is required"), "{problem}");
        let encrypted = ServeConfig {
            tls: Some(TlsConfig {
                certificate: PathBuf::from("certificate.pem"),
                key: PathBuf::from("key.pem"),
            }),
            ..at(open)
        };
        assert_eq!(encrypted.socket(), Ok(open.parse().ok()), "{open}");
    }
    check(
        &at("here"),
        "AH0104 invalid `serve.listen` `here`: expected an address such as `127.0.0.1:7700`, or `off`",
    );
}

#[test]
fn daemon_limits_must_be_in_range() {
    let of_jobs = |jobs_max| ServeConfig {
        jobs_max,
        ..ServeConfig::default()
    };
    let of_connections = |connections_max| ServeConfig {
        connections_max,
        ..ServeConfig::default()
    };
    let of_requests = |requests_per_second_max| ServeConfig {
        requests_per_second_max,
        ..ServeConfig::default()
    };
    for fine in [
        of_jobs(1),
        of_jobs(JOBS_MAX),
        of_connections(1),
        of_connections(CONNECTIONS_MAX),
        of_requests(1),
        of_requests(REQUESTS_PER_SECOND_MAX),
    ] {
        assert_eq!(fine.check(), Ok(()));
    }
    check(
        &of_jobs(0),
        "AH0104 invalid `serve.jobs_max` 0: expected 1 to 10000",
    );
    assert!(of_jobs(JOBS_MAX + 1).check().is_err());
    assert!(of_connections(0).check().is_err());
    assert!(of_connections(CONNECTIONS_MAX + 1).check().is_err());
    assert!(of_requests(0).check().is_err());
    assert!(of_requests(REQUESTS_PER_SECOND_MAX + 1).check().is_err());
}

#[test]
fn degradation_thresholds_must_be_in_range() {
    let with = |queue_age: u64, error_rate: f64| ServeConfig {
        degrade: DegradeConfig {
            queue_age: Some(Millis(queue_age)),
            error_rate: Some(error_rate),
            ..DegradeConfig::default()
        },
        ..ServeConfig::default()
    };
    assert_eq!(with(1, 1.0).check(), Ok(()));
    check(
        &with(0, 1.0),
        "AH0104 invalid `serve.degrade.queue_age`: expected a duration above 0",
    );
    for never in [0.0, -0.5, 1.5, f64::NAN] {
        assert!(with(1, never).check().is_err(), "{never}");
    }
}

#[test]
fn folder_names_must_be_plain_words() {
    let with = |name: &str| ServeConfig {
        folders: [(name.to_owned(), PathBuf::from("documents").into())].into(),
        ..ServeConfig::default()
    };
    assert_eq!(with("docs").check(), Ok(()));
    for name in ["", "..", "a/b", "Docs"] {
        assert!(with(name).check().is_err(), "{name}");
    }
    check(
        &with("upload"),
        "AH0104 invalid name `upload` in `serve.folders`: this name is reserved for uploads",
    );
    let mut placed = with("docs");
    placed
        .bundles
        .insert("todo".to_owned(), PathBuf::from("/srv/todo").into());
    placed.resolve_paths(Path::new("team"));
    assert_eq!(placed.folders["docs"].path, Path::new("team/documents"));
    assert_eq!(placed.bundles["todo"].path, Path::new("/srv/todo"));
}

fn parsed(text: &str) -> ServeConfig {
    toml::from_str(text).expect("it parses")
}

#[test]
fn a_list_of_tenants_must_restrict_its_entry() {
    let wrong = toml::from_str::<ServeConfig>("folders.hr = { path = 'hr', tenant = 'a' }");
    assert!(wrong.is_err_and(|error| error.message().contains("unknown field `tenant`")));
    check(
        &parsed("bundles.pay = { path = 'pay', tenants = [] }"),
        "AH0104 invalid `serve.bundles.pay`: `tenants` is empty: name at least one, or omit it to allow all",
    );
    let beside = |other: &str| {
        parsed(&format!(
            "folders.hr = {{ path = '/s/hr', tenants = ['a'] }}\nfolders.b = {other}"
        ))
    };
    for wider in ["'/s'", "{ path = '/s', tenants = ['a', 'b'] }"] {
        let message = beside(wider).check().expect_err("it exposes `hr`").message;
        assert!(message.contains("read it through `serve.folders.b`"), "{message}");
    }
    for harmless in [
        "'/s/h'",
        "'/s/hr/public'",
        "{ path = '/s', tenants = ['a'] }",
        "{ path = '/s/hr', tenants = ['b'] }",
    ] {
        assert_eq!(beside(harmless).check(), Ok(()), "{harmless}");
    }
}

#[test]
fn open_entries_are_reported_once_there_are_several_tenants() {
    let provider = "oidc.corp = { issuer = 'i', audience = 'a', role_claim = 'r', roles = {}, ";
    for (more, is_reported) in [
        ("tenants.web = {}".to_owned(), false),
        ("tenants.shop = {}".to_owned(), true),
        (
            "bundles.pay = { path = 'pay', tenants = ['shop'] }".to_owned(),
            true,
        ),
        (format!("{provider} tenant = 'web' }}"), false),
        (format!("{provider} tenant_claim = 'org' }}"), true),
    ] {
        let config = parsed(&format!("folders.wiki = 'wiki'\n{more}"));
        let warning = config.open_entries_warning(["web".parse().expect("a tenant")].into());
        let names_it = warning.map(|text| text.starts_with("every tenant can use `serve.folders.wiki`: "));
        assert_eq!(names_it, is_reported.then_some(true), "{more}");
    }
}

#[test]
fn plaintext_allows_any_address_but_requires_a_url() {
    let open = "listen = '0.0.0.0:7700'\nplaintext = true\n";
    let proxied = format!("{open}url = 'https://anthill.example.com'\n");
    assert_eq!(parsed(&proxied).check(), Ok(()));
    check(
        &parsed(open),
        "AH0104 `serve.plaintext` requires `serve.url`: set it to the address of the proxy that ends TLS",
    );
    check(
        &parsed(&format!("{proxied}tls = {{ certificate = 'c', key = 'k' }}")),
        "AH0104 `serve.plaintext` and `[serve.tls]` exclude each other: remove one",
    );
}
