//! What runs learn from each other, as data.

pub mod external;
pub mod line;
pub mod recall;
pub mod report;
pub mod signal;
