//! Choices made from beliefs (sampling, retrieval, routing and guards), and the validation of proposed signals.

pub mod draw;
pub mod email;
pub mod escalation;
pub mod guard;
pub mod outage;
pub mod retrieval;
pub mod route;
pub mod sanitize;
pub mod strategy;
