//! `anthill tree`: shows a daemon's live supervision tree, or crashes one of its actors.

use clap::Args;

use super::{GlobalOptions, prefix};
use crate::console::{CommandFailure, Console};
use crate::view::actor_tree;
use crate::{blocking, connect};

/// Show the live supervisors and actors of each node, or crash one
#[derive(Debug, Args)]
pub(super) struct TreeArguments {
    /// Show only this job and its child jobs
    job: Option<String>,
    /// Show each actor's id instead of its work
    #[arg(long)]
    ids: bool,
    /// Kill the actor with this name, role or id, so that its supervisor restarts it. This is audited
    #[arg(long, value_name = "ACTOR", conflicts_with_all = ["job", "ids"])]
    crash: Option<String>,
}

pub(super) fn tree(
    common: &GlobalOptions,
    arguments: TreeArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let services = connect::require_daemon(&setting, None).await?;
        if let Some(actor) = arguments.crash {
            let row = services.control.crash(actor).await?;
            if console.is_json() {
                console.document(&row)?;
            } else {
                console.line(format!("crashed {}", row.id.unwrap_or(row.name)))?;
            }
            return Ok(0);
        }
        let job_id = match &arguments.job {
            Some(job) => Some(prefix::resolve_job(&*services.jobs, job).await?),
            None => None,
        };
        let tree = services.jobs.actor_tree(job_id).await?;
        if console.is_json() {
            console.document(&tree)?;
            return Ok(0);
        }
        let width = actor_tree::terminal_size()
            .filter(|_| !arguments.ids)
            .map_or(usize::MAX, |(width, _)| width);
        for line in actor_tree::render_lines(&tree.nodes, arguments.ids, width) {
            console.line(line)?;
        }
        Ok(0)
    })
}
