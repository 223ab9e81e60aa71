//! A cluster's fleet.
