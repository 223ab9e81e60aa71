//! `anthill demo`: two nodes answer support tickets, through a crash, an approval and a kill.
//!
//! The nodes are ordinary daemons, and the project is an ordinary bundle. Only the faults are staged. The
//! demo runs a mock shop and a mock model, and reports the requests that they received.

mod mock_model;
mod nodes;
mod project;
mod scenario;
mod screen;
mod servers;

use std::path::PathBuf;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use clap::Args;
use serde_json::json;

use self::nodes::DemoNode;
use self::project::DemoProject;
use self::scenario::DemoScenario;
use self::screen::DemoScreen;
use self::servers::{DemoCounts, DemoServers};
use super::GlobalOptions;
use super::init::example;
use crate::console::{CommandFailure, Console};
use crate::os_signals::OsSignals;
use crate::{blocking, display, invocation};

/// The files of the demo's project.
const FILES: &[(&str, &str)] = example!("demo":
    "job.toml", "tickets.txt", "chief.md", "refunds.md", "questions.md", "clerk.md", "tools/order.toml", "tools/refund.toml",
    "programs/check.sh", "programs/order.sh", "programs/orders.csv", "programs/refund.sh");

/// Watch a team of agents on two nodes survive faults and learn; needs no key
#[derive(Debug, Args)]
pub(super) struct DemoArguments {
    /// The folder of the demo's project. An existing project is run as it is, with your changes
    #[arg(default_value = "anthill-demo")]
    dir: PathBuf,
    /// A text file with one ticket per line, or a CSV file. Each node gets half. Default: the project's `tickets.txt`
    #[arg(long, value_name = "FILE")]
    tickets: Option<PathBuf>,
    /// Run without lessons, for comparison
    #[arg(long)]
    no_learning: bool,
}

pub(super) fn demo(
    common: &GlobalOptions,
    arguments: &DemoArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let project = DemoProject::open(&arguments.dir, arguments.tickets.as_deref())?;
    let scratch = tempfile::tempdir().map_err(|error| demo_error("create a temporary directory", &error))?;
    let counts = blocking::block_on(async {
        let mut signals = OsSignals::listen()?;
        let servers = DemoServers::bind().await?;
        let specs = project.jobs(scratch.path(), servers.address, !arguments.no_learning)?;
        let mut nodes = ["one", "two"].map(|name| DemoNode::new(scratch.path(), name, servers.address));
        let story = DemoScenario::new(DemoScreen::new(console), Arc::clone(&servers.counts));
        let ended = tokio::select! {
            // Check for a signal first: Ctrl-C also stops the nodes, which must not be reported as their
            // failure.
            biased;
            () = signals.next_stop() => Ok(false),
            told = Box::pin(story.play(&mut nodes, specs)) => told.map(|()| true),
            never = servers.serve() => never,
        };
        for node in &mut nodes {
            node.kill().await;
        }
        Ok(ended?.then(|| servers.counts.lock().clone()))
    })?;
    let Some(counts) = counts else {
        return Ok(codes::INTERRUPTED.exit);
    };
    print_summary(common, arguments, &counts, console)?;
    Ok(0)
}

fn print_summary(
    common: &GlobalOptions,
    arguments: &DemoArguments,
    counts: &DemoCounts,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    if console.is_json() {
        return console.document(
            &json!({ "project": arguments.dir, "nodes": counts.nodes, "refunds": counts.refunds }),
        );
    }
    console.line("\nCounted by the stand-in:  tickets  replies rejected  model calls")?;
    for (name, node) in &counts.nodes {
        let name = format!("node {name}");
        console.line(format!(
            "  {name:<22}  {:>7}  {:>16}  {:>11}",
            node.tickets.len(),
            node.rejected.len(),
            node.calls
        ))?;
    }
    let paid = display::count_with_noun(counts.refunds.values().sum(), "refund");
    let orders = display::count_with_noun(counts.refunds.len() as u64, "order");
    console.line(format!("Counted by the shop: {paid} paid, for {orders}"))?;
    let dir = invocation::quote_path(&arguments.dir);
    let command = common
        .invocation()
        .command(&format!("run {dir} --input YOUR_TICKETS --model anthropic/MODEL"));
    console.line(format!(
        "\nThe project is in {dir}. Edit it, and run it on your own tickets:\n  {command}"
    ))
}

fn demo_error(action: &str, cause: &dyn std::fmt::Display) -> UserError {
    UserError::new(&codes::DEMO_FAILED, format!("the demo cannot {action}: {cause}"))
}
