//! The real binary, from its command line to its exit code. One test binary; a file per subject.

mod bench;
mod bundles;
mod cases;
mod cli;
mod cluster;
mod compat;
mod counterparts;
mod effects;
mod evals;
mod external;
mod first_run;
mod fork;
mod gateway;
mod guards;
mod inputs;
mod learning;
mod library;
mod main_job;
mod manual;
mod models;
mod node;
mod reference;
mod rollouts;
mod routing;
mod same;
mod served;
mod servers;
mod shapes;
mod shipped;
mod skills;
mod tidy;
mod vendors;
mod watched;
#[cfg(target_os = "linux")]
mod workspace;
mod wrong_input;
