//! `anthill completions`: generates shell completions from the clap definitions.

use clap_complete::Shell;

use crate::commands::Invocation;
use crate::console::{Console, Failure};

pub(super) fn completions(shell: Shell, console: &mut Console) -> Result<u8, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Invocation::definition(), "anthill", &mut script);
    console.bytes(&script)?;
    Ok(0)
}
