//! Agents that act: write tools, approvals, policy, draft mode, compensation and audit.

mod audit_log;
mod commands;
mod faults;
mod injection;
mod ledger;
mod network;
mod policy;
mod refunds;
mod routes;
