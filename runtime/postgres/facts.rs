//! The facts of the knowledge.
