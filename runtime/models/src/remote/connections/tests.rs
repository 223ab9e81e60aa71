//! Tests of the period without connection reuse after a lost request.

use super::*;
use crate::tls::{Roots, client_tls};

fn client() -> Client {
    let tls = client_tls(Roots::Only(Vec::new())).expect("no roots are valid");
    Client::builder()
        .tls_backend_preconfigured(tls)
        .build()
        .expect("a client")
}

#[test]
fn reuse_resumes_after_ten_minutes_only_with_tls() {
    for has_tls in [true, false] {
        let connections = Connections::new(Box::new(|_| Ok(client())), has_tls).expect("a client");
        let reuses = |minute| {
            std::ptr::eq(
                connections.client(Duration::from_mins(minute)),
                &raw const connections.pooled,
            )
        };
        assert!(reuses(0));
        connections.stop_reuse(Duration::from_mins(1));
        assert_eq!([reuses(10), reuses(11)], [false, has_tls]);
    }
}
