//! The tree node, tenant, lead: who supervises whom, and how a job comes to its end.

pub mod choosing;
pub mod forecast;
pub mod lead;
pub mod metrics;
pub mod node;
pub mod outages;
pub mod tenant;
#[cfg(test)]
mod testing;
pub mod watch;
