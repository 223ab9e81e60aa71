//! The imported price table of a data directory.

use std::fs::DirBuilder;
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_models::{PriceTable, TableError};

/// The name of the table's file in the data directory.
const FILE: &str = "prices.json";

/// Returns the imported table, if there is one.
pub fn load(data_dir: &Path) -> Result<Option<PriceTable>, UserError> {
    let path = data_dir.join(FILE);
    if !path.is_file() {
        return Ok(None);
    }
    let unusable = |why: &dyn std::fmt::Display| {
        let message = format!(
            "cannot read `{}`: {why}; delete it, or run `anthill prices import` again",
            path.display()
        );
        UserError::new(&codes::CONFIG_INVALID, message)
    };
    let json = std::fs::read_to_string(&path).map_err(|error| unusable(&error))?;
    PriceTable::parse(&json).map(Some).map_err(|error| match error {
        TableError::TooNew(_) => {
            UserError::new(&codes::DATA_TOO_NEW, format!("`{}`: {error}", path.display()))
        }
        TableError::Json(_) | TableError::Empty => unusable(&error),
    })
}

/// Replaces the imported table atomically.
pub fn store(data_dir: &Path, table: &PriceTable) -> Result<(), UserError> {
    let write = || -> io::Result<()> {
        DirBuilder::new().mode(0o700).recursive(true).create(data_dir)?;
        let mut file = tempfile::NamedTempFile::new_in(data_dir)?;
        file.write_all(&serde_json::to_vec(table)?)?;
        file.as_file().sync_all()?;
        file.persist(data_dir.join(FILE))?;
        Ok(())
    };
    write().map_err(|error| {
        let message = format!("cannot write `{}`: {error}", data_dir.join(FILE).display());
        UserError::new(&codes::DATA_NOT_WRITABLE, message)
    })
}
