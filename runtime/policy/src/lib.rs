//! Verdicts, and nothing that carries them out: what a job, its tasks and its tenant may still spend, whose turn it is, when
//! a tenant's work goes on with less, and whether a text is an API key.
//!
//! Everything here is synchronous, keeps its state in ordered maps and knows neither clock nor chance, so that a
//! resumed lead and a simulated one come to the same verdicts. The choice rejected was a budget actor that others ask
//! over a mailbox: the lead is the journal's single writer anyway, and a second owner of the same sums could only differ.

pub mod chunks;
pub mod degrade;
pub mod key;
pub mod lease;
pub mod ledger;
pub mod periods;
pub mod rollout;
pub mod turns;

pub use ledger::{Broken, Ledger, LimitOwner, Refusal, Reserved};
