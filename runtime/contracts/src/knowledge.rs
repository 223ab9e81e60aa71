//! What runs learn from each other, as data.

pub mod benefit;
pub mod external;
mod interval;
pub mod line;
pub mod recall;
pub mod report;
pub mod signal;
pub mod usage;
pub mod verdict;
