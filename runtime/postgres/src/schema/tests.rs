//! Schema creation and format negotiation.

use anthill_kit::postgres::Postgres;

use super::*;

#[tokio::test]
async fn adopting_a_format_requires_all_live_nodes() {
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
    };
    let none = Ok(Vec::new());
    let old = Ok(vec!["old".to_owned()]);
    join("old", 5);
    assert_eq!(database.adopt_format(&(4..=5)).await, none);

    // A version that can write the active format joins at once. One that cannot waits, and so does finalizing.
    join("new", 6);
    assert_eq!(database.adopt_format(&(5..=6)).await, none);
    assert_eq!(database.adopt_format(&(6..=6)).await, old);
    assert_eq!(database.active_format().await, Ok(5));

    server.psql(&text, "DELETE FROM anthill.nodes WHERE node_id = 'old'");
    assert_eq!(database.adopt_format(&(6..=6)).await, none);
    assert_eq!(database.active_format().await, Ok(6));
    let rejected = database.adopt_format(&(4..=5)).await;
    assert!(matches!(rejected, Err(StoreError::TooNew { .. })));

    server.psql(
        &text,
        "UPDATE anthill.formats SET number = 99 WHERE name = 'schema'",
    );
    assert_eq!(database.migrate().await, Ok(()), "a newer schema only adds");
    server.psql(&text, "UPDATE anthill.formats SET number = 99");
    assert!(matches!(database.migrate().await, Err(StoreError::TooNew { .. })));

    server.psql(
        &text,
        "ALTER ROLE CURRENT_USER SET default_transaction_isolation = serializable",
    );
    let rejected = Database::connect(&url).await.err().expect("it is rejected");
    assert!(rejected.to_string().contains("ALTER ROLE"), "{rejected}");
}

#[tokio::test]
async fn poll_skips_dead_pages_from_old_renewals() {
    let Some(server) = Postgres::start() else { return };
    let text = server.url();
    Database::connect(&DatabaseUrl::parse(&text).expect("it parses"))
        .await
        .expect("it connects");
    let sql = |statement: &str| server.psql(&text, statement);
    sql("SELECT anthill.join_node('one', repeat('x', 500))");
    // Within one transaction no version of the row can be removed, as during a dump.
    sql("SELECT count(*) FROM generate_series(1, 1000) n, anthill.poll('one', n, 0)");
    sql("VACUUM ANALYZE anthill.nodes");
    assert_eq!(
        sql("SELECT relpages > 50 FROM pg_class WHERE relname = 'nodes'").trim(),
        "t"
    );
    let pages = sql(
        "SELECT pg_stat_get_xact_blocks_fetched('anthill.nodes'::regclass) FROM anthill.poll('one', NULL, NULL) LIMIT 1",
    );
    assert_eq!(pages.trim(), "1");
}
