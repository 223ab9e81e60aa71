//! Durable agents in a Rust program.
//!
//! ```
//! use anthill::{ApprovalVerdict, Context, Runtime, Tool};
//!
//! #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
//! struct Refund {
//!     order: u32,
//! }
//!
//! #[tokio::main]
//! async fn main() -> anthill::Result<()> {
//!     let data_dir = tempfile::tempdir()?;
//!     let runtime = Runtime::builder(data_dir.path())
//!         .tool(Tool::write("refund", "Refunds an order.", |refund: Refund| async move {
//!             Ok(format!("refunded order {}", refund.order))
//!         }))
//!         .agent("clerk", |context: Context, order: u32| async move {
//!             context.tool::<String>("refund", Refund { order }).await
//!         })
//!         .start()
//!         .await?;
//!     let job = runtime.submit("clerk", 1002).await?;
//!     while let Some(call) = job.next_approval().await? {
//!         job.decide(&call, ApprovalVerdict::Approve, "on-call").await?;
//!     }
//!     assert_eq!(job.output::<String>().await?, "refunded order 1002");
//!     Ok(runtime.shutdown().await?)
//! }
//! ```
//!
//! A [`Runtime`] runs each [`Agent`] as a supervised actor. The calls that it makes through its [`Context`], to a model or
//! a [`Tool`], are journaled under a budget and a policy, so a [`Job`] resumes after a crash without repeating a
//! recorded call.
//!
//! [`config`] has the configuration, and [`contracts`] the types of all other operations. [`run`] starts the `anthill`
//! command, whose modules are hidden from this documentation.
//!
//! The Cargo features `cli`, `server`, `cluster`, `documents`, `embeddings` and `mcp` are on by default. The example above needs none
//! of them.
#![cfg_attr(
    not(all(feature = "cluster", feature = "mcp")),
    allow(unused, reason = "some items serve only the features that are off")
)]

#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod bench;
#[cfg(feature = "cli")]
mod blocking;
#[cfg(feature = "cli")]
mod call_answer;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod commands;
#[cfg(feature = "cli")]
mod connect;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod console;
#[cfg(feature = "cli")]
mod context;
#[cfg(feature = "cli")]
mod edit;
#[cfg(feature = "cli")]
mod embedded;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod evals;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod export;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod invocation;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod job_file;
#[cfg(feature = "cli")]
mod job_policy;
#[cfg(feature = "cli")]
mod ledger;
#[cfg(feature = "cli")]
mod logging;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod offline;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod outputs;
#[cfg(feature = "cli")]
mod program;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod session;
#[cfg(feature = "cli")]
mod tables;
#[cfg(feature = "cli")]
mod unloaded_config;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod view;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod write_file;

pub use anthill_contracts as contracts;
pub use anthill_contracts::fault::UserError;
pub use anthill_contracts::job::call::ApprovalVerdict;
pub use anthill_contracts::job::protocol::{AskRequest, StepEffect};
pub use anthill_contracts::job::supervision::{RestartStrategy, Supervision};
pub use anthill_contracts::ports::services::Submission;
#[cfg(feature = "server")]
#[doc(hidden)]
pub use anthill_daemon::telemetry;
#[cfg(feature = "cli")]
use anthill_daemon::{reload, services};
pub use anthill_host::config;
pub use anthill_host::library::{Agent, Builder, Context, Error, Job, NoEffect, Result, Runtime, Tool};
#[doc(hidden)]
pub use anthill_host::{boot, bundles, display, document, generated_files, learning, metrics, open_files};
#[cfg(feature = "cli")]
use anthill_host::{builder, local_node, notices, os_signals, read_file, results};
#[cfg(feature = "cli")]
pub use program::{run, run_with};

// Former names, for backward compatibility.
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use self::invocation as call;
#[doc(hidden)]
pub use self::{
    ApprovalVerdict as Verdict, AskRequest as Question, display as words, generated_files as own_output,
};
