//! Memory keeps what every store of knowledge must keep; it has no restart to survive.

use std::sync::Arc;

use anthill_conformance::knowledge;

use super::*;

#[tokio::test]
async fn memory_keeps_knowledge() {
    knowledge::run(|| knowledge::Subject {
        store: Arc::new(MemoryKnowledge::default()),
        reopen: Box::new(|store| store),
    })
    .await;
}
