//! End-to-end tests of several daemons that share one `PostgreSQL` database.

mod budgets;
mod console;
mod control;
mod credentials;
mod database;
mod example;
mod files;
mod fleet;
mod jobs;
mod migrate;
mod nodes;
mod restore;
mod upgrade;
