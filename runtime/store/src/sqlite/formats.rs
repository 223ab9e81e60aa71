//! Database format versions. A database that a newer version wrote is rejected before anything writes to it.

use anthill_contracts::ports::store::StoreError;

use crate::sqlite::directory::{CONTROL_FILE, JOURNAL_FILE, KNOWLEDGE_FILE, VIEWS_FILE};

/// A database of the data directory, and its newest format that this version supports.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Format {
    pub(crate) file: &'static str,
    pub(crate) known: u32,
}

pub(crate) const JOURNAL: Format = Format::new(JOURNAL_FILE, 21);
pub(crate) const VIEWS: Format = Format::new(VIEWS_FILE, 17);
pub(crate) const CONTROL: Format = Format::new(CONTROL_FILE, 3);
pub(crate) const KNOWLEDGE: Format = Format::new(KNOWLEDGE_FILE, 4);

impl Format {
    const fn new(file: &'static str, known: u32) -> Self {
        Self { file, known }
    }

    /// Fails if the format `found` is newer than the supported one.
    pub(crate) fn check(self, found: u32) -> Result<(), StoreError> {
        let Self { file, known } = self;
        if found <= known {
            return Ok(());
        }
        let detail = format!("`{file}` has format {found}, but this version supports up to {known}");
        Err(StoreError::TooNew { detail })
    }
}
