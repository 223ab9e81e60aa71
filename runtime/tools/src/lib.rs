//! Input documents and tools.
//!
//! [`inputs`] turns a job's files into documents and passages with byte offsets, and follows no links. [`toolbox`] runs the built-in tools
//! and those of bundles, with checked arguments and limited output. A workspace is a copy of a job's files that its agents can edit.
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.

pub mod inputs;
pub mod metrics;
pub mod toolbox;
mod workspace;
