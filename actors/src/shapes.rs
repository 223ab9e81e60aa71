//! The decisions behind shapes of reasoning, as pure functions: when attempts and debates end, and which option a job takes.

pub mod advisor;
pub mod cards;
pub mod selection;
