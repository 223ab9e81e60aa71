//! How the nodes of a fleet know and reach each other, and nothing of what they say: no facts, no jobs, no HTTP.
//!
//! One node keeps the fleet's authority, a key that signs a certificate for each node. Certificates are what a node is
//! known by: on links, behind signatures, and when it is revoked. The way rejected was one secret that all nodes share: a
//! node that leaves would take it along. In a cluster the authority is in the database instead: see [`Roster`].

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
