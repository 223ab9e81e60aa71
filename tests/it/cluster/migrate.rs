//! A cluster's migrate.
