//! Tests of the supervision state machine alone: explicit cases, comparison with a reference model of OTP, and random
//! faults.

mod cases;
mod compare;
mod model;
mod scenario;
mod stress;
mod world;
