//! Versions of artifacts as they are posted: which a frame of the journal holds, and where.
//!
//! The place in the journal is the place in the subscription as well. So a subscriber keeps it with its own work and goes on
//! behind it, whichever process it asks next; a count of versions would need a place of its own in the store.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::job::artifact::ArtifactVersion;
use crate::job::event::{Frame, JobEvent};

/// A place in a job's journal, written `FRAME.EVENT`. It means the same for ever; the default, `0.0`, stands before
/// everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Cursor {
    /// The frame.
    pub frame: u64,
    /// The event in it, from 1.
    pub event: u32,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.frame, self.event)
    }
}

impl FromStr for Cursor {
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

/// A version, and where it was posted. The place is also what tells a repetition from news.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Posted {
    /// The place; a subscription that begins behind it does not hear of this version again.
    pub cursor: Cursor,
    /// The version.
    pub version: Arc<ArtifactVersion>,
}

impl Posted {
    /// The versions that a frame holds, in their order.
    pub fn all_in(frame: &Frame) -> impl Iterator<Item = Self> {
        let seq = frame.seq;
        let numbered = (1..).zip(&frame.events);
        numbered.filter_map(move |(event, happened)| match happened {
            JobEvent::ArtifactPosted { version, .. } | JobEvent::SharedArtifactChanged { version, .. } => {
                Some(Self {
                    cursor: Cursor { frame: seq, event },
                    version: Arc::clone(version),
                })
            }
            _ => None,
        })
    }
}
