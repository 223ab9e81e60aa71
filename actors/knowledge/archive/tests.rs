//! The knowledge of several nodes over one archive.
