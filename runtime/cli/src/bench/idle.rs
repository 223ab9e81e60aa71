//! `bench idle`: the memory cost of a waiting agent, which has no task or mailbox and is only a row in its job's state.

use std::path::Path;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::store::{JobStatus, ReadModels as _};
use anthill_supervisors::watch::JobUpdate;
use serde::Serialize;

use super::process::resident_bytes;
use super::{BenchRig, noop_job, parked_job};

/// The memory cost of a parked agent.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct IdleCost {
    pub bench: &'static str,
    /// One row for each number of agents.
    pub rows: Vec<IdleRow>,
}

/// The measurements for one number of parked agents.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct IdleRow {
    pub agents: usize,
    /// The process's memory growth divided by the number of agents. Includes fixed costs, mainly the store's caches.
    pub bytes_per_agent: f64,
    /// The marginal memory cost of one agent. Computed from two runs, with `agents / 10` and with `agents` agents.
    pub bytes_per_further_agent: f64,
    /// The target for the memory per agent.
    pub bytes_per_agent_max: f64,
}

const TARGET_BYTES_PER_AGENT: f64 = 2048.0;

/// Runs `bench idle` for each number of agents. Each measurement has its own process, because reuse of freed memory
/// would hide the growth.
pub async fn idle(program: &Path, dir: &Path, counts: &[usize]) -> Result<IdleCost, UserError> {
    let mut rows = Vec::with_capacity(counts.len());
    for agents in counts {
        let tenth = (*agents / 10).max(1);
        let few = measure_in_child(program, dir, tenth).await?;
        let all = measure_in_child(program, dir, *agents).await?;
        let further = (all - few) / (*agents - tenth).max(1) as f64;
        rows.push(IdleRow {
            agents: *agents,
            bytes_per_agent: all / *agents as f64,
            bytes_per_further_agent: further,
            bytes_per_agent_max: TARGET_BYTES_PER_AGENT,
        });
    }
    Ok(IdleCost { bench: "idle", rows })
}

/// Measures the memory growth for `agents` agents in a child process.
async fn measure_in_child(program: &Path, dir: &Path, agents: usize) -> Result<f64, UserError> {
    let defect = |detail: String| {
        UserError::new(
            &codes::DEFECT,
            format!("the measurement process failed: {detail}"),
        )
    };
    let measuring = tokio::process::Command::new(program)
        .args([
            "bench",
            "idle",
            "--here",
            "--agents",
            &agents.to_string(),
            "--dir",
        ])
        .arg(dir)
        // Return freed pages to the OS at once, so that resident memory reflects actual use.
        .env("MIMALLOC_PURGE_DELAY", "0")
        .kill_on_drop(true)
        .output();
    let output = measuring.await.map_err(|error| defect(error.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let complaint = String::from_utf8_lossy(&output.stderr);
    text.trim()
        .parse()
        .map_err(|_| defect(complaint.trim().to_owned()))
}

/// Runs a job with one agent whose model never responds and many that wait for its slot. Returns this process's memory
/// growth in bytes.
pub async fn measure_parked(dir: &Path, agents: usize) -> Result<f64, UserError> {
    let rig = BenchRig::with_documents(dir, "idle", agents).await?;
    // Run a small job first, so that the supervision tree's one-time allocations are not measured.
    let mut warm = rig.node.submit(noop_job(8, 8)?).await?;
    warm.watch.end().await;
    let spec = parked_job(&rig.dir)?;
    let before = resident_bytes();
    let mut run = rig.node.submit(spec).await?;
    while let Some(update) = run.watch.next().await? {
        let JobUpdate::Events(frame) = update else { break };
        // Once the active agent calls its model, all other tasks exist and are waiting.
        if frame.events.iter().any(|event| event.kind() == "budget_reserved") {
            break;
        }
    }
    // This read waits until the store has written the tasks to its tables. Until then, the node is not idle.
    rig.store.job(run.job_id).await?;
    let grown = resident_bytes() - before;
    let end = rig.node.cancel(run.job_id).await?;
    rig.stop().await?;
    if end.status != JobStatus::Cancelled {
        return Err(UserError::new(&codes::DEFECT, "the agents did not become idle"));
    }
    Ok(grown.max(0.0))
}
