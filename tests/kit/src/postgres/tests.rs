//! Tests of the test server, its pooler, its replica and the proxy in front of it.

use std::net::TcpStream;

use super::{Postgres, with_hosts};
use crate::tcp_proxy::TcpProxy;

#[test]
fn data_survives_crash_and_promotion_and_drop_stops_server() {
    let Some(mut first) = Postgres::start() else {
        return;
    };
    let url = first.database();
    let Some(pooler) = first.pgbouncer(&url) else {
        return;
    };
    first.psql(&pooler.url(), "CREATE TABLE t AS SELECT 1 AS n");
    first.crash();
    first.restart();

    let second = first.replica();
    let proxies = [&first, &second].map(|server| TcpProxy::start([server.address()]));
    let both = with_hosts(&url, &proxies.each_ref().map(TcpProxy::address));
    let both = format!("{both}?target_session_attrs=read-write");
    first.psql(&both, "INSERT INTO t VALUES (2)");
    first.crash();
    second.promote();
    first.follow(&second);
    assert_eq!(
        second.psql(&both, "INSERT INTO t VALUES (3); SELECT sum(n) FROM t"),
        "6"
    );

    let address = second.address();
    drop(second);
    assert!(TcpStream::connect(address).is_err());
}
