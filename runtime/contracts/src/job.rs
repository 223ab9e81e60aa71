//! The data model of a job: its spec, plan and roles, its journal events, and the state that is folded from them.

pub mod artifact;
pub mod attachment;
pub mod blocker;
pub mod budget;
pub mod bundle;
pub mod call;
pub mod chain;
pub mod child;
pub mod choice;
pub mod coding_agent;
pub mod comparison;
pub mod conversation;
pub mod coverage;
pub mod degradation;
pub mod document;
pub mod event;
pub mod explanation;
pub mod extracted_text;
pub mod failures;
pub mod forecast;
mod format;
pub(crate) mod image_files;
pub mod listed_inputs;
pub mod plan;
pub mod posted_versions;
pub mod prompts;
pub mod protocol;
pub mod provenance;
pub mod request;
pub mod rows;
pub mod run;
pub mod shape;
pub mod spec;
pub mod state;
pub mod status;
pub mod step;
pub mod supervision;
pub mod table;
pub mod table_source;
pub mod task;
pub mod tool_names;
pub mod wait;
pub mod web;
pub mod workspace;

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    blocker as obstacle, degradation as level, explanation as why, extracted_text as extracted,
    failures as trouble, listed_inputs as listed, posted_versions as posted,
};
