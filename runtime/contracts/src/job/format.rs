//! Version numbers of the event storage format.

/// The newest event format, which is also the cluster format version.
///
/// Increment it for anything that an older node could not read: an event, a field, an enum value or a control row. See
/// `tests/compat/README.md` for the steps.
pub const EVENT_FORMAT: u8 = 18;

/// The format that added prompt versions, task warnings, the source and skipped rows of a table, and the feedback that a
/// conversation gets from a rejected turn.
pub const PROMPTS_FORMAT: u8 = 18;

/// The format that added labels, end users, erasure and holds on triggers.
pub const LABELS_FORMAT: u8 = 17;

/// The oldest format that this version writes. It encodes fields by position; later formats encode them by name.
pub const BASE_FORMAT: u8 = 16;
