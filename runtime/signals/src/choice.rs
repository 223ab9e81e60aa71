//! Choice: what a run gets of all that is believed, and what may be proposed at all.

pub mod draw;
pub mod email;
pub mod guard;
pub mod hygiene;
pub mod ladder;
pub mod outage;
pub mod retrieval;
pub mod route;
pub mod way;
