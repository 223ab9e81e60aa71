//! Agents with side effects: write tools, approvals, policy, draft mode, compensation and audit.

mod audit_log;
mod commands;
mod failure_reports;
mod faults;
mod guarantees;
mod injection;
mod ledger;
mod network;
mod notifications;
mod policy;
mod receivers;
mod refunds;
mod routes;
mod scripted;
pub(crate) mod shop;
mod tables;
mod teams;
mod turns;
mod write_dedup;
