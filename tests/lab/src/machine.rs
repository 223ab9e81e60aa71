//! Experiment data from the local machine: manual pages, files to compress, and outcome tables in a given folder. If
//! the data is missing, the experiment is reported as skipped; no substitute is used.

pub mod files;
pub mod manual;
pub mod outcomes;
