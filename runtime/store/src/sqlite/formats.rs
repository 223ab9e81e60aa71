//! Database format versions. A database that a newer version wrote is rejected before anything writes to it.

use anthill_contracts::ports::store::StoreError;

use crate::sqlite::directory::{CONTROL_FILE, JOURNAL_FILE, KNOWLEDGE_FILE, VIEWS_FILE};

/// A database file in the data directory, and the newest format number that this build supports for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DatabaseFormat {
    pub(crate) file: &'static str,
    pub(crate) supported: u32,
}

pub(crate) const JOURNAL: DatabaseFormat = DatabaseFormat::new(JOURNAL_FILE, 22);
pub(crate) const VIEWS: DatabaseFormat = DatabaseFormat::new(VIEWS_FILE, 18);
pub(crate) const CONTROL: DatabaseFormat = DatabaseFormat::new(CONTROL_FILE, 3);
pub(crate) const KNOWLEDGE: DatabaseFormat = DatabaseFormat::new(KNOWLEDGE_FILE, 4);

impl DatabaseFormat {
    const fn new(file: &'static str, supported: u32) -> Self {
        Self { file, supported }
    }

    /// Fails if the format `found` is newer than the supported one.
    pub(crate) fn check(self, found: u32) -> Result<(), StoreError> {
        let Self {
            file,
            supported: known,
        } = self;
        if found <= known {
            return Ok(());
        }
        let detail = format!("`{file}` has format {found}, but this version supports up to {known}");
        Err(StoreError::TooNew { detail })
    }
}
