//! A cluster's nodes.
