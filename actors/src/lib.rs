//! The actors of a job (planner, worker, critic, executor and blackboard) and the gate that admits their calls.
//!
//! This crate may depend on the `runtime` libraries below the daemon, but uses `signals` and `gossip` only through a
//! port.

pub mod agent;
pub mod answer;
pub mod attachments;
pub mod blackboard;
pub mod claims;
mod default_composer;
pub mod dispatch;
pub mod executor;
pub mod gate;
pub mod inbox;
pub mod lead_tools;
pub mod memo;
mod merge;
pub mod metrics;
pub mod planner;
pub mod planning;
pub mod program_loop;
pub mod prompts;
pub mod review;
pub mod row_files;
pub mod shapes;
pub mod stall;
pub mod step_agent;
pub mod step_loop;
#[cfg(test)]
mod testing;
pub mod worker;
pub mod workspace;
