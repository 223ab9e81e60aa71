//! `PostgreSQL` implementations of the store ports, through which several daemons form one cluster.
//!
//! It may depend on `contracts` and `store`.

mod columns;
pub mod control;
pub mod coordinator;
mod database;
mod doctor;
pub mod facts;
mod failure;
pub mod files;
mod login;
pub mod metrics;
pub mod migration;
mod parameter;
mod schema;
pub mod store;
mod tls;
mod url;

pub use database::Database;
pub use doctor::ServerState;
pub use schema::FORMAT_KEY;
pub use url::DatabaseUrl;
