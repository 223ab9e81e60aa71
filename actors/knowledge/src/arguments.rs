//! The dependencies and parameters of the knowledge actor.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::knowledge::{Embedder, KnowledgeStore};
use anthill_signals::base::BuiltinSignal;
use anthill_signals::params::Params;

use crate::archive::ArchiveClient;
use crate::guards::GuardRegistry;

/// The startup arguments of the knowledge actor.
#[derive(Clone)]
pub struct KnowledgeArguments {
    /// The store for facts and receipts.
    pub store: Arc<dyn KnowledgeStore>,
    pub clock: Arc<dyn Clock>,
    /// A random node number, used if the store does not have one yet.
    pub node: u64,
    /// The built-in signals, which are available from the start.
    pub builtins: Arc<[BuiltinSignal]>,
    /// The tuning parameters of the knowledge base.
    pub params: Params,
    /// Groups that this node's tenants have joined.
    pub groups: BTreeSet<u32>,
    /// The embedding model. Without one, signals are matched to tasks only by words and character n-grams.
    pub embedder: Option<Arc<dyn Embedder>>,
    /// The registry that publishes the active guards to the executor. `None` if no tools are run.
    pub guards: Option<Arc<GuardRegistry>>,
    /// The fact archive of the node's cluster, if it has one.
    pub archive: Option<ArchiveClient>,
}

impl KnowledgeArguments {
    /// Creates arguments with default parameters and no built-in signals.
    pub fn new(store: Arc<dyn KnowledgeStore>, clock: Arc<dyn Clock>, node: u64) -> Self {
        Self {
            store,
            clock,
            node,
            builtins: Arc::from([]),
            params: Params::default(),
            groups: BTreeSet::new(),
            embedder: None,
            guards: None,
            archive: None,
        }
    }
}
