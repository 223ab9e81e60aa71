//! The offline brief on documentation.
