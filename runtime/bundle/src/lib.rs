//! Bundles: read from the files that people write, and ready to work with.
//!
//! [`folder::read`] makes a [`Bundle`](anthill_contracts::job::bundle::Bundle) of the files of a folder, or says of
//! each what is wrong with it, on which line and what to do. [`roles::Roles`] is a bundle whose templates and contracts
//! are ready: what agents, leads and planners ask. The program's own bundle goes the same way as a stranger's.
//!
//! Pure: bytes in, values out. Who opens the folder, and where the body of a bundle is kept, is for others.

pub mod checks;
mod contract;
pub mod folder;
pub mod front_matter;
pub mod join;
pub mod roles;
mod templates;
pub mod written;

pub use contract::{Contract, schema_of};
