//! The words of anthill, and the ports between its parts.
//!
//! Every other crate stands on this one and this one stands on none of them. It holds data and traits only: no
//! I/O, no actor, no clock but the one system clock that the composition root wires in. The choice rejected was a
//! shared "types" crate that also holds behaviour; it becomes the magnet that every edit rebuilds.

pub mod alerts;
pub mod codes;
pub mod digest;
pub mod fault;
pub mod id;
pub mod job;
pub mod knowledge;
pub mod labels;
pub mod ports;
pub mod secret;
pub mod stored;
pub mod text_file;
pub mod trace;
