//! Data types of the knowledge base, through which runs learn from each other.

pub mod benefit;
pub mod external;
mod interval;
pub mod line;
pub mod recall;
pub mod report;
pub mod signal;
pub mod usage;
pub mod verdict;
