//! The store ports on `PostgreSQL`, through which several daemons form one cluster.

pub mod control;
pub mod coordinator;
pub mod facts;
pub mod files;
pub mod store;
