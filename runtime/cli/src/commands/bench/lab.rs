//! `anthill bench knowledge`: delegates to `anthill-lab`, which is a separate executable.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;

use crate::commands::{GlobalOptions, KnowledgeBenchArguments};
use crate::config::Config;

const PROGRAM: &str = "anthill-lab";

/// Replaces this process with the lab, found next to this executable or in `PATH`. Returns only on failure.
pub(super) fn exec(
    common: &GlobalOptions,
    config: &Config,
    arguments: &KnowledgeBenchArguments,
) -> UserError {
    let beside = std::env::current_exe()
        .ok()
        .map(|own| own.with_file_name(PROGRAM));
    let mut lab = Command::new(
        beside
            .filter(|path| path.is_file())
            .unwrap_or_else(|| PathBuf::from(PROGRAM)),
    );
    lab.arg("--data-dir").arg(&config.data.dir);
    lab.args(
        arguments
            .experiment
            .iter()
            .map(|name| format!("--experiment={name}")),
    );
    lab.args(arguments.seed.map(|seed| format!("--seed={seed}")));
    if let Some(world) = &arguments.world {
        lab.arg("--world").arg(world);
    }
    lab.args(common.json.then_some("--json"))
        .args(common.quiet.then_some("--quiet"));
    let error = lab.exec();
    let message = match error.kind() {
        ErrorKind::NotFound => format!("`{PROGRAM}` is not installed"),
        _ => format!("failed to start `{PROGRAM}`: {error}"),
    };
    UserError::new(&codes::LAB_MISSING, message)
}
