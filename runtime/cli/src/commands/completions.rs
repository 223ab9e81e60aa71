//! `anthill completions`: generates shell completions from the clap definitions.

use clap_complete::Shell;

use crate::commands::CommandLine;
use crate::console::{CommandFailure, Console};

pub(super) fn completions(shell: Shell, console: &mut Console) -> Result<u8, CommandFailure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut CommandLine::definition(), "anthill", &mut script);
    console.bytes(&script)?;
    Ok(0)
}
