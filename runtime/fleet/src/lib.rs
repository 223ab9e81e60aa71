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
mod fleet_dir;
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

pub use authority::CertificateInfo;
pub use credentials::Credentials;
pub use fleet_dir::{FLEET_DIR, is_cluster_dir, lacks_certificate, load_listen_address, save_listen_address};
pub use frame::{Hello, LinkFrame};
pub use join::join;
pub use links::{Links, LinksArguments, PeerRequestError};
pub use records::FleetMember;
pub use revocation::Revocation;
pub use roster::{Enrollment, Roster};
pub use tls::LinkClass;
pub use tokens::JoinRights;
