//! A cluster's database.
