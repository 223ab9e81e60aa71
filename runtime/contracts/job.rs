//! What a job is: its spec, plan and roles, what its journal says, and the one fold of it.

pub mod artifact;
pub mod budget;
pub mod bundle;
pub mod call;
pub mod comparison;
pub mod coverage;
pub mod document;
pub mod event;
pub mod extracted;
pub mod forecast;
pub mod level;
pub mod listed;
pub mod obstacle;
pub mod plan;
pub mod posted;
pub mod protocol;
pub mod request;
pub mod run;
pub mod spec;
pub mod state;
pub mod status;
pub mod step;
pub mod task;
pub mod why;
pub mod workspace;
