//! Tests of the size limit on uploaded bundles.

use std::sync::Arc;

use anthill_contracts::codes;

use super::*;
use crate::route::router;
use crate::testing::{OneJob, ask, request};

#[tokio::test]
async fn an_oversized_bundle_is_rejected() {
    for (bytes, code) in [
        (BUNDLE_BYTES_MAX, &codes::REQUEST_INVALID),
        (BUNDLE_BYTES_MAX + 1, &codes::FILE_TOO_LARGE),
    ] {
        let mut asked = request(("POST", "/v1/bundles"), "any", vec![0_u8; bytes]);
        let session = Arc::new(OneJob::new(0, 0)).session();
        asked.extensions_mut().insert(session);
        let answered = ask(&router(&routes()), asked).await;
        assert_eq!(answered.json()["code"], code.id, "{bytes}");
    }
}
