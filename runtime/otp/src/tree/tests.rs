//! Tests of the shell on real ractor actors. The clock is paused, unless a test needs to block a thread.

mod counting;
mod defects;
mod engine;
mod rig;
