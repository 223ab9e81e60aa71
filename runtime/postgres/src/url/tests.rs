//! Parsing of database URLs.

use super::*;

fn parsed(text: &str) -> DatabaseUrl {
    DatabaseUrl::parse(text).expect("it parses")
}

#[test]
fn a_password_is_read_whole_and_never_shown() {
    let cases = [
        ("s3cret", "s3cret"),
        ("s3c%40ret", "s3c@ret"),
        ("s3c@ret", "s3c@ret"),
        ("s3c/r:e#t", "s3c/r:e#t"),
        ("s3c?r=et", "s3c?r=et"),
    ];
    for (written, password) in cases {
        for options in ["", "?sslmode=disable&application_name=a@b"] {
            let url = parsed(&format!(" postgresql://me:{written}@one:6432,two/db{options}\n"));
            assert_eq!(url.config.get_password(), Some(password.as_bytes()));
            assert_eq!(url.config.get_user(), Some("me"));
            assert_eq!(format!("{url:?}"), "postgres://one:6432,two:5432/db");
        }
    }
    let url = parsed("postgres://one:5432/db?user=me&password=s3c@ret");
    assert_eq!(url.config.get_password(), Some(&b"s3c@ret"[..]));
    assert_eq!(url.to_string(), "postgres://one:5432/db");
}

#[test]
fn an_invalid_url_is_rejected_without_its_password() {
    for text in [
        "mysql://me:s3cret@one/db",
        "me:s3cret@one/db",
        "postgres://me:s3cret@one:port/db",
        "postgres://me:s3cret/db",
        "postgres://me:s3cret@/db",
        "postgres://me:s3cret@one/db?sslmode=yes",
        "postgres://me:s3cret@one/db?colour=red",
    ] {
        let message = DatabaseUrl::parse(text).expect_err(text).to_string();
        assert!(message.contains("invalid store URL"), "{message}");
        assert!(!message.contains("s3cret"), "{message}");
    }
}

#[test]
fn tls_options_match_libpq() {
    for (options, mode, check) in [
        ("", SslMode::Prefer, CertVerification::Nothing),
        ("sslmode=require", SslMode::Require, CertVerification::Nothing),
        (
            "sslmode=require&sslrootcert=ca.pem",
            SslMode::Require,
            CertVerification::Issuer,
        ),
        (
            "sslmode=verify-full",
            SslMode::Require,
            CertVerification::IssuerAndName,
        ),
        (
            "sslrootcert=system",
            SslMode::Require,
            CertVerification::IssuerAndName,
        ),
    ] {
        let url = parsed(&format!("postgres://one/db?{options}"));
        assert_eq!((url.config.get_ssl_mode(), url.tls.check), (mode, check));
    }
}

fn parsed_with(text: &str, variables: &[(&str, &str)]) -> Result<DatabaseUrl, StoreError> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    DatabaseUrl::parse_with(text, variables.iter().map(owned).collect())
}

#[test]
fn url_takes_precedence_over_environment_variables() {
    let variables = [
        ("PGHOST", "far"),
        ("PGPORT", "6000"),
        ("PGDATABASE", "shop"),
        ("PGUSER", "you"),
        ("PGPASSWORD", r"it's a \ %41"),
        ("PGSSLMODE", "verify-full"),
        ("PGAPPNAME", ""),
    ];
    let bare = parsed_with("postgres://", &variables).expect("it parses");
    assert_eq!(bare.to_string(), "postgres://far:6000/shop");
    assert_eq!(bare.config.get_user(), Some("you"));
    assert_eq!(bare.config.get_password(), Some(&br"it's a \ %41"[..]));
    assert_eq!(bare.config.get_application_name(), Some("anthill"));
    assert_eq!(bare.tls.check, CertVerification::IssuerAndName);

    let full = parsed_with("postgres://me:pw@[::1]:7/db?sslmode=require", &variables).expect("it parses");
    assert_eq!(full.to_string(), "postgres://::1:7/db");
    assert_eq!(full.config.get_user(), Some("me"));
    assert_eq!(full.config.get_password(), Some(&b"pw"[..]));
    assert_eq!(full.tls.check, CertVerification::Nothing);
}

#[test]
fn harmless_options_are_accepted() {
    for option in [
        "gssencmode=disable",
        "client_encoding=utf8",
        "keepalives_count=3",
        "target_session_attrs=primary",
        "ssl_min_protocol_version=TLSv1.2",
        "supa=base-pooler.x",
        "pgbouncer=true&connection_limit=1&pool_timeout=0&schema=public",
    ] {
        let url = parsed(&format!("postgres://one/db?{option}"));
        assert_eq!(url.to_string(), "postgres://one:5432/db");
        assert_eq!(
            url.config.get_target_session_attrs(),
            TargetSessionAttrs::ReadWrite
        );
    }
    assert_eq!(
        parsed("postgres://one/db?ssl=true").config.get_ssl_mode(),
        SslMode::Require
    );
    for text in [
        "postgres://%2Frun/db?sslmode=require",
        "postgres:///db?host=/run&sslmode=verify-full",
    ] {
        let url = parsed(text);
        assert_eq!(url.to_string(), "postgres:///run:5432/db");
        assert_eq!(url.config.get_ssl_mode(), SslMode::Disable);
    }
    let repeated = parsed("postgres:///db?host=one&port=1&host=two&port=2");
    assert_eq!(repeated.to_string(), "postgres://one:1,two:2/db");
}

#[test]
fn a_restriction_is_enforced_or_rejected() {
    for methods in ["scram-sha-256", "md5,scram-sha-256", "!password,!none"] {
        let url = parsed(&format!("postgres://one/db?require_auth={methods}"));
        assert_eq!(url.config.get_channel_binding(), ChannelBinding::Require);
    }
    for (name, variable, value) in [
        ("require_auth", "PGREQUIREAUTH", "md5"),
        ("require_auth", "PGREQUIREAUTH", "!scram-sha-256"),
        ("gssencmode", "PGGSSENCMODE", "require"),
        ("sslcrl", "PGSSLCRL", "revoked.pem"),
        ("service", "PGSERVICE", "shop"),
        ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", "TLSv1.3"),
    ] {
        let in_url = DatabaseUrl::parse(&format!("postgres://one/db?{name}={value}"));
        assert!(in_url.expect_err(name).to_string().contains(name));
        let in_variable = parsed_with("postgres://one/db", &[(variable, value)]);
        assert!(in_variable.expect_err(name).to_string().contains(variable));
    }
}
