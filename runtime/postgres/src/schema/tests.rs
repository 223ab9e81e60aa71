//! Creating the schema, and agreeing on formats.

use anthill_kit::postgres::Postgres;

use super::*;

#[tokio::test]
async fn a_format_is_adopted_only_when_every_live_node_reads_it() {
    let Some(server) = Postgres::start() else { return };
    let text = server.url();
    let url = DatabaseUrl::parse(&text).expect("it parses");
    let started = futures::future::try_join_all((0..3).map(|_| Database::connect(&url)));
    let database = started.await.expect("nodes that start at once agree").remove(0);
    let join = |name: &str, event: u32| {
        let card = serde_json::json!({ "name": name, "formats": { "event": event } });
        server.psql(
            &text,
            &format!("INSERT INTO anthill.nodes (node_id, card) VALUES ('{name}', '{card}')"),
        );
        Formats::from([("event".to_owned(), event)])
    };
    let old = join("old", 5);
    assert_eq!(database.adopt_formats(&old).await, Ok(Vec::new()));

    let new = join("new", 6);
    assert_eq!(database.adopt_formats(&new).await, Ok(vec!["old".to_owned()]));
    assert_eq!(database.adopt_formats(&old).await, Ok(Vec::new()));

    server.psql(&text, "DELETE FROM anthill.nodes WHERE node_id = 'old'");
    assert_eq!(database.adopt_formats(&new).await, Ok(Vec::new()));
    assert!(matches!(
        database.adopt_formats(&old).await,
        Err(StoreError::TooNew { .. })
    ));

    server.psql(
        &text,
        "UPDATE anthill.formats SET number = 99 WHERE name = 'schema'",
    );
    assert!(matches!(database.migrate().await, Err(StoreError::TooNew { .. })));

    server.psql(
        &text,
        "ALTER ROLE CURRENT_USER SET default_transaction_isolation = serializable",
    );
    let rejected = Database::connect(&url).await.err().expect("it is rejected");
    assert!(rejected.to_string().contains("ALTER ROLE"), "{rejected}");
}
