//! The password file, and URL files that change.

use super::*;

#[test]
fn password_comes_from_the_first_matching_line() {
    let lines = "#one:*:*:*:comment\nshort:line\none:5432:db:you:yours\none:6432:*:me:pooled\r\n\
                 \\:\\:1:*:*:*:a\\:b\\\\c\nlocalhost:*:me:*:local\none:*:*:*:any\n";
    for (url, expected) in [
        ("me@one:6432/db", Some("pooled")),
        ("me@one/db", Some("any")),
        ("you@two,one/db", Some("yours")),
        ("me@[::1]/db", Some("a:b\\c")),
        ("me@%2Frun", Some("local")),
        ("me@two/db", None),
    ] {
        let parsed = DatabaseUrl::parse(&format!("postgres://{url}")).expect("it parses");
        assert_eq!(find_password(lines, &parsed).as_deref(), expected, "{url}");
    }
}

#[test]
fn a_changed_file_changes_credentials_but_never_the_database() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("url");
    let url = DatabaseUrl::parse("postgres://me:first@one/db").expect("it parses");
    let connector = Connector::new(&url.stored_in(&file)).expect("it is usable");
    for (text, expected, is_problem) in [
        ("postgres://you:second@one/db\n", "second", false),
        ("", "second", true),
        ("postgres://me:third@one/other", "second", true),
        ("postgres://me:third@two/db", "second", true),
        ("postgres://me:third@one/db?sslcert=/no/such/file", "second", true),
        ("postgres://me:third@one/db", "third", false),
    ] {
        fs::write(&file, text).expect("it is written");
        connector.0.refresh();
        let latest = connector.0.latest.lock().expect("no panic");
        assert_eq!(
            latest.login.config.get_password(),
            Some(expected.as_bytes()),
            "{text}"
        );
        assert_eq!(latest.problem.is_some(), is_problem, "{text}");
    }
}
