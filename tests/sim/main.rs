//! The simulator: lead, step loop, blackboard, ledger and journal head as they run in production, under a scheduler
//! that owns time, chance and every crash.
//!
//! One number is one history. A failure prints the number; `SIM_SEED=<number> cargo test --test sim many_seeds` shows
//! it again. `SIM_SEEDS` asks for so many histories instead of as many as fit the time, `SIM_FROM` for other ones.
//! Machines are used as they are; what stands here is the world around them, and an oracle that knows the invariants.
//! Whole fleets, whose nodes exchange what they have learned, have a scheduler of their own in `fleet`.
//! Jobs that write, with their ledger, approvals and policy, are simulated in `effects`, and nodes that share a store in `cluster`.

mod agent;
mod attempts;
mod board;
mod board_of_bugs;
mod books;
mod calls;
mod checks;
mod cluster;
mod crew;
mod dice;
mod effects;
mod faults;
mod finished;
mod fleet;
mod knowledge;
mod node;
mod occasions;
mod outputs;
mod outside;
mod questions;
mod receipts;
mod run;
mod schedule;
mod seeds;
mod shapes;
mod store;
mod swarm;
