//! Teams: delegation, shared artifacts, coordination, supervision and child jobs.

pub(super) mod artifacts;
pub(super) mod changes;
pub(super) mod child_protocol;
pub(super) mod children;
pub(super) mod coordination;
pub(super) mod delegation;
pub(super) mod lead_calls;
mod person;
pub(super) mod relays;
pub(super) mod restart_group;
mod routing;
pub(super) mod supervision;
