//! A cluster's control.
