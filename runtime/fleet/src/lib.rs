//! The network layer of a fleet: certificates, membership, links and framing. It is independent of facts, jobs and
//! HTTP. For job ownership in a `PostgreSQL` cluster, see `postgres` and `daemon`.
//!
//! One node holds the fleet's certificate authority, and each node is identified by its certificate. A shared secret is
//! not used, because it could not be revoked when a node leaves. In a cluster the authority is stored in the database;
//! see [`Roster`].
//!
//! This crate may depend on `contracts`, `text`, `otp` and `endpoint`.

mod authority;
mod credentials;
mod folder;
mod frame;
mod join;
mod link;
mod links;
pub mod membership;
pub mod metrics;
mod records;
mod revocation;
mod roster;
#[cfg(test)]
mod testing;
mod tls;
mod tokens;

pub use authority::Enrolled;
pub use credentials::Credentials;
pub use folder::{FOLDER, is_of_cluster, keep_listen, kept_listen, lacks_certificate};
pub use frame::{Frame, Hello};
pub use join::join;
pub use links::{AskError, Links, LinksArguments};
pub use records::Member;
pub use revocation::Revocation;
pub use roster::{Enrollment, Roster};
pub use tls::Class;
pub use tokens::Rights;
