//! Database credentials: rotation, `libpq`'s variables, and certificates from plain `openssl` commands.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::counterparts::{installed, missing};
use anthill_kit::postgres::{PASSWORD, Postgres, USER};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;

/// Makes three authorities, certificates signed by `ca`, and the self-signed `own`. Without extensions, OpenSSL 3.0 writes version 1.
const CERTIFICATES: &str = r#"
new() { name=$1 subject=$2; shift 2
  openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -subj /CN=$subject "$@"; }
signed() { name=$1 subject=$2; shift 2
  new $name $subject | openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial 1 -out $name.crt "$@"; }
new ca authority -x509 -out ca.crt
new other authority -x509 -out other.crt
new limited limited -x509 -addext 'nameConstraints=permitted;DNS:db.test' | cat - ca.crt > limited.crt
new own localhost -x509 -out own.crt
signed plain localhost
signed expired localhost -days -1 || true
echo subjectAltName=DNS:db.test > names
signed named localhost -extfile names
signed app app
signed stranger stranger
"#;

/// Returns a folder with those certificates, if `openssl` is installed.
fn certificates() -> Option<Workplace> {
    if installed("openssl").is_none() {
        missing("openssl");
        return None;
    }
    let files = Workplace::default();
    let mut shell = Command::new("sh");
    let made = shell
        .args(["-ec", CERTIFICATES])
        .current_dir(files.path(""))
        .output();
    let made = made.expect("a shell starts");
    assert!(made.status.success(), "{made:?}");
    Some(files)
}

fn text_of(path: &Path) -> String {
    path.display().to_string()
}

/// Writes a private file into the server's data directory.
fn install(server: &Postgres, name: &str, text: &str) {
    let data = PathBuf::from(server.psql(&server.url(), "SHOW data_directory"));
    let file = data.join(name);
    fs::write(&file, text).expect("it is written");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("it is private");
    chown(&file, Some(fs::metadata(data).expect("it exists").uid()), None).expect("the server owns it");
}

fn present(server: &Postgres, files: &Workplace, name: &str) {
    for kind in ["crt", "key"] {
        install(
            server,
            &format!("server.{kind}"),
            &files.read(format!("{name}.{kind}")),
        );
    }
    server.set("ssl", "on");
}

/// Returns what `doctor` reports about a URL.
fn diagnosis(place: &Workplace, url: &str) -> String {
    let finished = place.run(["doctor", "--store", url]);
    finished.stdout() + &finished.stderr()
}

/// Appears in a diagnosis only if the login has succeeded.
const CONNECTED: &str = "`fsync` is off";

/// Ends a node's connections, waits for its login to be rejected, repairs the credentials, and waits until it works again.
fn recovers(server: &Postgres, node: &Served, rejection: &str, repair: impl FnOnce()) {
    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'";
    server.psql(&server.url(), end);
    wait_for("a rejected login", || {
        node.log().contains(rejection).then_some(())
    });
    repair();
    wait_for("the node to reconnect", || {
        let is_ready = node.ask_after_health("/readyz").status == 200;
        (is_ready && node.status_of_list("/v1/jobs") == Some(200)).then_some(())
    });
    assert!(!node.log().contains("hush"));
}

fn create_app(server: &Postgres) {
    server.psql(&server.url(), "CREATE ROLE app LOGIN SUPERUSER PASSWORD 'hush1'");
}

#[test]
fn a_node_follows_a_rotated_password() {
    for variable in ["ANTHILL_STORE_FILE", "PGPASSFILE"] {
        let Some(server) = Postgres::start() else { return };
        create_app(&server);
        let address = server.address();
        let has_url = variable == "ANTHILL_STORE_FILE";
        let files = Workplace::default();
        let write = |password: &str| {
            let text = if has_url {
                format!("postgres://app:{password}@{address}/postgres\n")
            } else {
                format!("{address}:*:app:{password}\n")
            };
            files.write("secret", text)
        };
        let place = Workplace::default().with_variable(variable, &text_of(&write("hush1")));
        let url = format!("postgres://app@{address}/postgres");
        let mut cluster = Cluster::start(if has_url { "" } else { &url }, 0, "");
        let node = cluster.add(place, "");
        server.psql(&server.url(), "ALTER ROLE app PASSWORD 'hush2'");
        recovers(&server, node, "authentication failed", || drop(write("hush2")));
    }
}

#[test]
fn client_certificate_login_survives_rotation() {
    let Some((server, files)) = Postgres::start().zip(certificates()) else {
        return;
    };
    create_app(&server);
    install(&server, "ca.crt", &files.read("ca.crt"));
    let rules = format!("host all {USER} all scram-sha-256\nhostssl all app all cert\n");
    install(&server, "pg_hba.conf", &rules);
    server.set("ssl_ca_file", "ca.crt");
    present(&server, &files, "plain");
    let url = format!("postgres://app@{}/postgres", server.address());
    assert!(diagnosis(&files, &url).contains("set `sslcert` and `sslkey`"));
    let mismatched = diagnosis(&files, &format!("{url}?sslcert=app.crt&sslkey=stranger.key"));
    assert!(mismatched.contains("use a matching pair"), "{mismatched}");

    let copy =
        |name: &str| ["crt", "key"].map(|kind| files.write(kind, files.read(format!("{name}.{kind}"))));
    let [certificate, key] = copy("app");
    let place = Workplace::default().with_variable("PGSSLKEY", &text_of(&key));
    let mut cluster = Cluster::start(&format!("{url}?sslcert={}", certificate.display()), 0, "");
    let node = cluster.add(place, "");
    copy("stranger");
    recovers(&server, node, "authentication failed", || drop(copy("app")));
}

#[test]
fn openssl_certificates_are_verified_as_in_libpq() {
    let Some((server, files)) = Postgres::start().zip(certificates()) else {
        return;
    };
    let port = server.address().port();
    let check = |host: &str, options: &str, expected: &str| {
        let url = format!("postgres://{USER}:{PASSWORD}@{host}:{port}/postgres?hostaddr=127.0.0.1&{options}");
        let found = diagnosis(&files, &url);
        assert!(found.contains(expected), "{host} with {options}: {found}");
    };
    let full = "sslmode=verify-full&sslrootcert=ca.crt";
    check("localhost", "require_auth=scram-sha-256", "need SCRAM over TLS");
    present(&server, &files, "plain");
    check("localhost", "require_auth=scram-sha-256", CONNECTED);
    check("localhost", full, CONNECTED);
    check("db.test", full, "use `sslmode=verify-ca`");
    check("db.test", "sslmode=verify-ca&sslrootcert=ca.crt", CONNECTED);
    check("localhost", "sslrootcert=other.crt", "set `sslrootcert`");
    check(
        "localhost",
        "sslmode=verify-full&sslrootcert=limited.crt",
        "invalid peer certificate",
    );
    present(&server, &files, "named");
    check("db.test", full, CONNECTED);
    check("localhost", full, "use `sslmode=verify-ca`");
    server.set("ssl_max_protocol_version", "TLSv1.2");
    present(&server, &files, "own");
    check("localhost", "sslmode=verify-full&sslrootcert=own.crt", CONNECTED);
    check("localhost", full, "set `sslrootcert`");
    // Newer versions of OpenSSL refuse a negative lifetime.
    if fs::metadata(files.path("expired.crt")).is_ok_and(|file| file.len() > 0) {
        present(&server, &files, "expired");
        check("localhost", full, "renew the certificate");
    }
}

#[test]
fn the_variables_of_libpq_complete_the_url() {
    let Some(server) = Postgres::start() else { return };
    let url = format!("postgres://{USER}@{}/postgres", server.address());
    let place = Workplace::default();
    let found = diagnosis(&place, &url);
    assert!(found.contains("PGPASSWORD"), "{found}");
    let home = Workplace::default();
    home.write(".pgpass", format!("*:*:*:*:{PASSWORD}\n"));
    let at_home = Workplace::default().with_variable("HOME", &text_of(&home.path("")));
    assert!(diagnosis(&at_home, &url).contains(CONNECTED));
    let place = place.with_variable("PGPASSWORD", PASSWORD);
    assert!(diagnosis(&place, &url).contains(CONNECTED));
    let found = diagnosis(&place.with_variable("PGSSLMODE", "require"), &url);
    assert!(found.contains("does not support TLS"), "{found}");
}
