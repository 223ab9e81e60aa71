//! Adds a hint about `anthill.toml` in the current directory to errors that loading it might have prevented.
//!
//! The file is never loaded implicitly, because an untrusted file could send an API key to its own `base_url`.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anthill_contracts::codes::{self, Code};
use anthill_contracts::fault::UserError;
use serde_json::Value;

use crate::config::DataConfig;
use crate::{boot, document};

const FILE: &str = "anthill.toml";

/// Each TOML table of the configuration, with the errors that its settings can prevent.
static PREVENTABLE_ERRORS: [(&str, &[&Code]); 2] = [
    (
        "models",
        &[
            &codes::MODEL_UNKNOWN,
            &codes::KEY_MISSING,
            &codes::KEY_REFUSED,
            &codes::PRICE_UNKNOWN,
            &codes::MODEL_UNAVAILABLE,
            &codes::MODEL_MISSING,
        ],
    ),
    (
        "data",
        &[
            &codes::DATA_MISSING,
            &codes::DATA_IN_USE,
            &codes::DATA_NOT_WRITABLE,
            &codes::JOB_NOT_FOUND,
            &codes::SIGNAL_NOT_FOUND,
            &codes::SERVER_AWAY,
            &codes::FLEET_NONE,
        ],
    ),
];

/// Adds the hint to an error if `anthill.toml` has a TOML table whose settings could have prevented the error. Call
/// this only for commands that were given no configuration.
pub(crate) fn add_hint(mut problem: UserError, data_dir: Option<PathBuf>) -> UserError {
    let path = Path::new(FILE);
    let table = PREVENTABLE_ERRORS
        .iter()
        .find(|(_, codes)| codes.contains(&problem.code));
    let Some((table, _)) = table.filter(|_| path.is_file()) else {
        return problem;
    };
    // A daemon calls models with its own configuration, so passing one to this command would not help.
    let socket = boot::socket_path(&data_dir.unwrap_or_else(|| DataConfig::default().dir));
    if *table == "models" && socket.is_ok_and(|socket| UnixStream::connect(socket).is_ok()) {
        return problem;
    }
    // A file with a syntax error may still be the one that the user meant.
    let config = document::load::<Value>(path, &codes::CONFIG_INVALID);
    if config.map_or(true, |config| config.get(table).is_some()) {
        problem.message += "; `anthill.toml` in this directory was not loaded: pass `--config anthill.toml`";
    }
    problem
}
