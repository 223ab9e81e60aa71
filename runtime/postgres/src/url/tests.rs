//! URLs as people write them.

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
fn tls_options_mean_what_they_do_in_libpq() {
    for (options, mode, check) in [
        ("", SslMode::Prefer, Check::Nothing),
        ("sslmode=require", SslMode::Require, Check::Nothing),
        (
            "sslmode=require&sslrootcert=ca.pem",
            SslMode::Require,
            Check::Issuer,
        ),
        ("sslmode=verify-full", SslMode::Require, Check::IssuerAndName),
        ("sslrootcert=system", SslMode::Require, Check::IssuerAndName),
    ] {
        let url = parsed(&format!("postgres://one/db?{options}"));
        assert_eq!((url.config.get_ssl_mode(), url.verification.check), (mode, check));
    }
}
