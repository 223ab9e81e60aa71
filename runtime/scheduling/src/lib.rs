//! Pure decisions on budgets, fair scheduling, degradation, rollouts and the form of API keys. Policy files for tool calls are in `rules`.
//!
//! It has no clock or randomness, so a resumed lead and a simulated one decide alike. Budgets are not an actor, because the lead is
//! already the journal's single writer, and a second owner of the sums could disagree with it.
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.

pub mod chunks;
pub mod degrade;
pub mod key;
pub mod lease;
pub mod ledger;
pub mod periods;
pub mod rollout;
pub mod turns;

pub use ledger::{Broken, Ledger, LimitOwner, Refusal, Reserved};
