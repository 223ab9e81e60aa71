//! The lead: the actor that runs one job from its spec to its result.
//!
//! - Parent: `Tenant`. The lead is transient and significant. After a restart it resumes the job from the journal under
//!   a new epoch.
//! - Talks to: the `Store`, and the blackboard, workers, critics and planner that it supervises.
//! - Survives a restart: everything in the journal. A recorded step is never paid for again.
//! - Invariants: the lead is the journal's only writer, and nothing is visible before it is durable. See [`machine`].

pub mod budgeted_job;
pub mod child_link;
mod fork;
pub(crate) mod journal;
pub mod machine;
mod provider_retries;
pub(crate) mod shell;
pub mod turns;
