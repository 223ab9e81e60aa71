//! The numbers of the formats in which events are stored.

/// The newest format of events, which is also the number of a cluster's format. Raise it for anything that an older node could not
/// read: an event, a field, an enum value or a control row. `tests/compat/README.md` has the steps.
pub const EVENT_FORMAT: u8 = 18;

/// The format that adds the version of a job's prompts, the warnings of tasks, and what a conversation learns from a rejected turn.
pub const PROMPTS_FORMAT: u8 = 18;

/// The format that adds labels, end users, erasure and the hold on triggers.
pub const LABELS_FORMAT: u8 = 17;

/// The oldest format that this version writes. Its frames find fields by position, and those of later formats by name.
pub const BASE_FORMAT: u8 = 16;
