//! The job's inputs: listing documents, reading the outputs of other nodes, and the rows of a table.

use std::collections::BTreeMap;

use self::listing::InputListing;
use self::node_inputs::InputQueryState;

pub(super) mod batches;
pub(super) mod listed_text;
pub(super) mod listing;
pub(super) mod node_inputs;
pub(super) mod rows;
pub(super) mod texts;

/// The progress of listing and reading the job's inputs.
#[derive(Debug, Clone, Default)]
pub(super) struct InputState {
    pub(super) listing: Option<InputListing>,
    /// A listing whose extracted texts are still being stored.
    pub(super) pending_listing: Option<InputListing>,
    /// `None` until this lead has listed the inputs.
    pub(super) document_count: Option<usize>,
    pub(super) is_listing_requested: bool,
    /// Whether unreadable documents are retried after the next listing.
    pub(super) retries_unread: bool,
    /// The input queries that plan nodes wait for before they start, by node index.
    pub(super) queries: BTreeMap<usize, InputQueryState>,
}
