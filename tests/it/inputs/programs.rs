//! Ordinary programs in the sandbox.
