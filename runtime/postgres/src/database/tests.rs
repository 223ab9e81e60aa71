//! Connections to a real server: TLS, and outages.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use anthill_contracts::ports::clock::Timestamp;
use anthill_kit::certificates::Authority;
use anthill_kit::postgres::{PASSWORD, Postgres};

use super::*;

async fn is_encrypted(url: &str) -> Result<bool, StoreError> {
    let database = Database::new(&DatabaseUrl::parse(url)?)?;
    let sql = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    Ok(database.query(sql, &[]).await?[0].get(0))
}

#[tokio::test]
async fn server_verification_follows_the_url() {
    let Some(server) = Postgres::start() else { return };
    let url = server.url();
    assert_eq!(is_encrypted(&url).await, Ok(false));
    let wrong = is_encrypted(&url.replace(PASSWORD, "wrong-pw")).await;
    assert!(
        matches!(&wrong, Err(StoreError::Unusable { detail }) if !detail.contains("wrong-pw")),
        "{wrong:?}"
    );
    let plain = is_encrypted(&format!("{url}?sslmode=require")).await;
    assert!(matches!(plain, Err(StoreError::Unusable { .. })), "{plain:?}");

    let data = server.psql(&url, "SHOW data_directory");
    let data = Path::new(data.trim());
    let authority = Authority::generate();
    let issued = authority.issue(Timestamp(4_000_000_000_000));
    let owner = fs::metadata(data).expect("it exists").uid();
    for (name, text) in [
        ("server.crt", issued.certificate),
        ("server.key", issued.key),
        ("own.pem", authority.pem()),
        ("other.pem", Authority::generate().pem()),
    ] {
        let file = data.join(name);
        fs::write(&file, text).expect("it is written");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("it is private");
        chown(&file, Some(owner), None).expect("the server owns it");
    }
    server.set("ssl", "on");
    let misnamed = format!("{}?hostaddr=127.0.0.1&", url.replace("127.0.0.1", "other.test"));
    let named = format!("{url}?");
    assert_eq!(is_encrypted(&url).await, Ok(true));
    for (base, mode, roots, is_accepted) in [
        (&named, "verify-full", "own.pem", true),
        (&named, "verify-full", "other.pem", false),
        (&misnamed, "verify-full", "own.pem", false),
        (&misnamed, "verify-ca", "own.pem", true),
        (&misnamed, "verify-ca", "other.pem", false),
    ] {
        let url = format!("{base}sslmode={mode}&sslrootcert={}", data.join(roots).display());
        match is_encrypted(&url).await {
            Ok(true) if is_accepted => {}
            Err(StoreError::Unusable { detail }) if !is_accepted => assert!(detail.contains("certificate")),
            other => panic!("{mode} with {roots}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn outage_fails_prompt_handles_but_not_patient_ones() {
    let Some(mut server) = Postgres::start() else {
        return;
    };
    let prompt = Database::new(&DatabaseUrl::parse(&server.url()).expect("it parses")).expect("a handle");
    let mut abandoned = prompt.connection().await.expect("it connects");
    abandoned.begin().await.expect("it starts");
    abandoned
        .execute_script("CREATE TABLE t ()")
        .await
        .expect("it is created");
    drop(abandoned);
    prompt
        .execute("CREATE TABLE t ()", &[])
        .await
        .expect("the first one was rolled back");

    server.crash();
    let patient = prompt.patient();
    let outage = async {
        let failed = prompt.query("SELECT 1", &[]).await;
        assert!(matches!(failed, Err(StoreError::Unavailable { .. })));
        server.restart();
    };
    let (rows, ()) = tokio::join!(patient.query("SELECT 7", &[]), outage);
    assert_eq!(rows.expect("it waited")[0].get::<_, i32>(0), 7);
}
