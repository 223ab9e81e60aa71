//! Policy files: CEL rules that allow or deny tool calls, or require approval for them.
//!
//! A [`PolicyFile`] is parsed and checked once. A [`LivePolicy`] holds the operator's file and adds a bundle's on top.
//! Nothing here does I/O or reads a clock, and every failure to evaluate a rule denies the call.
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.

mod case;
mod condition;
mod file;
mod live;
mod ruling;

pub use case::{CaseUsage, PolicyCase};
pub use file::{Author, PolicyFile, PolicyFileError};
pub use live::{DraftSwitch, LivePolicy, PolicySettings};
pub use ruling::{Explanation, RuleOutcome, RuleResult, explain};
