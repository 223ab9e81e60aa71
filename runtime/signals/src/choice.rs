//! Choices made from beliefs (sampling, retrieval, routing and guards), and the validation of proposed signals.

pub mod draw;
pub mod email;
pub mod guard;
pub mod hygiene;
pub mod ladder;
pub mod outage;
pub mod retrieval;
pub mod route;
pub mod way;
