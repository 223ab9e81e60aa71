//! A cluster's database: the only module of the host that names `PostgreSQL`'s types.

#[cfg(not(feature = "cluster"))]
mod absent;
#[cfg(feature = "cluster")]
mod postgres;

#[cfg(not(feature = "cluster"))]
pub use absent::*;
#[cfg(feature = "cluster")]
pub use postgres::*;
