//! The two compatibility promises: data that a release stored opens whole, and programs written against a release keep working.
//!
//! `tests/compat/` holds what each release wrote and offered; its README explains how to add one.

mod data;
pub(crate) mod fixture;
mod newer;
mod prompts;
mod surface;
mod upgrade;
