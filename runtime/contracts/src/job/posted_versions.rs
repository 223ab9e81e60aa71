//! Posted artifact versions and their positions in the journal.
//!
//! A journal position also serves as the subscription cursor, so a subscriber can store it with its own data
//! and resume after it from any process. A version counter is not used, because it would need separate
//! storage.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::job::artifact::ArtifactVersion;
use crate::job::event::{Frame, JobEvent};

/// A position in a job's journal, written `FRAME.EVENT`. Positions never change, and the default, `0.0`, precedes all
/// events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct JournalCursor {
    /// The frame's sequence number.
    pub frame: u64,
    /// The event's index within the frame, starting at 1.
    pub event: u32,
}

impl fmt::Display for JournalCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.frame, self.event)
    }
}

impl FromStr for JournalCursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text.split_once('.').and_then(|(frame, event)| {
            Some(Self {
                frame: frame.parse().ok()?,
                event: event.parse().ok()?,
            })
        });
        parsed.ok_or_else(|| format!("invalid cursor `{text}`: expected FRAME.EVENT, such as `12.3`"))
    }
}

/// An artifact version and the journal position at which it was posted. The position can be used to detect duplicates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostedVersion {
    /// The version's position. A subscription that resumes after it does not receive this version again.
    pub cursor: JournalCursor,
    pub version: Arc<ArtifactVersion>,
}

impl PostedVersion {
    /// Returns the versions posted in `frame`, in order.
    pub fn all_in(frame: &Frame) -> impl Iterator<Item = Self> {
        let seq = frame.seq;
        let numbered = (1..).zip(&frame.events);
        numbered.filter_map(move |(event, happened)| match happened {
            JobEvent::ArtifactPosted { version, .. } | JobEvent::SharedArtifactChanged { version, .. } => {
                Some(Self {
                    cursor: JournalCursor { frame: seq, event },
                    version: Arc::clone(version),
                })
            }
            _ => None,
        })
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{JournalCursor as Cursor, PostedVersion as Posted};
