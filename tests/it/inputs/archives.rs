//! Archives and values as people write them.
