//! A cluster's files.
