//! Pure decision logic for budgets, fair scheduling, degradation, node leases, rollouts and the format of API keys.
//!
//! This crate has no clock or randomness, so a resumed lead and a simulated one make the same decisions. Budgets are
//! not an actor, because the lead is already the journal's single writer, and a second owner of the totals could
//! disagree with it.
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.

pub mod degrade;
pub mod fair_queue;
pub mod key;
pub mod lease;
pub mod ledger;
pub mod periods;
pub mod rollout;
pub mod shared_budget;

pub use ledger::{BudgetExceeded, BudgetLedger, LedgerInvariantError, LimitOwner, ReserveOutcome};
