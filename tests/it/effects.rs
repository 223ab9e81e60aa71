//! Agents with side effects: write tools, approvals, policy, draft mode, compensation and audit.

mod audit_log;
mod commands;
mod faults;
mod guarantees;
mod injection;
mod ledger;
mod network;
mod notices;
mod policy;
mod receivers;
mod refunds;
mod repeats;
mod routes;
mod scripted;
pub(crate) mod shop;
mod tables;
mod teams;
mod trouble;
mod turns;
