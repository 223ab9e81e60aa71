//! Pure decision functions for reasoning shapes: when parallel attempts and debates end, and which option a job uses.

pub mod advisor;
pub mod cards;
pub mod selection;
