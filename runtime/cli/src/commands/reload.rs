//! `anthill reload`: makes a daemon reload its configuration.

use crate::commands::GlobalOptions;
use crate::console::{CommandFailure, Console};
use crate::{blocking, connect};

/// Requests a reload, and prints which keys were applied and which require a restart.
pub(super) fn reload(common: &GlobalOptions, console: &mut Console) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let reloaded = connect::require_daemon(&setting, None)
            .await?
            .upkeep
            .reload()
            .await?;
        if console.is_json() {
            console.document(&reloaded)?;
            return Ok(0);
        }
        for (what, keys) in [
            ("applied", reloaded.changed),
            ("requires a restart", reloaded.needs_restart),
        ] {
            let keys = if keys.is_empty() {
                "none".to_owned()
            } else {
                keys.join(", ")
            };
            console.line(format!("{what}: {keys}"))?;
        }
        console.line("read again: provider key files and imported prices")?;
        Ok(0)
    })
}
