//! The deterministic simulator: runs the production lead, step loop, blackboard, ledger and journal head under a
//! scheduler that controls time, randomness and crashes.
//!
//! A seed determines a history. A failure prints its seed, and `SIM_SEED=<number> cargo test --test sim many_seeds`
//! replays it. `SIM_SEEDS` overrides the number of histories, and `SIM_FROM` sets the first seed. The state machines
//! are used unmodified; this program provides their environment and an oracle that checks the invariants. Fleets that
//! replicate knowledge have their own scheduler in `fleet`. Jobs that write, with their ledger, approvals and policy,
//! are simulated in `effects`, and nodes that share a store in `cluster`.

mod agent;
mod agent_events;
mod attempts;
mod blackboard;
mod budgets;
mod cluster;
mod coverage;
mod effects;
mod external_system;
mod faults;
mod fleet;
mod knowledge;
mod lead_outputs;
mod node;
mod oracle;
mod outputs;
mod questions;
mod receipts;
mod rng;
mod run;
mod scenario;
mod schedule;
mod seeded_bugs;
mod seeds;
mod shapes;
mod store;
mod tool_nodes;
