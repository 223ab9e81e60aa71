//! The in-memory knowledge store passes the conformance suite. Reopening is a no-op, because it has no persistent
//! state.

use std::sync::Arc;

use anthill_conformance::knowledge;

use super::*;

#[tokio::test]
async fn memory_knowledge_store_conforms() {
    knowledge::run(|| knowledge::Subject {
        store: Arc::new(MemoryKnowledge::default()),
        reopen: Box::new(|store| store),
    })
    .await;
}
