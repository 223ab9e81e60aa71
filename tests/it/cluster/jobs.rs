//! A cluster's jobs.
