//! Nodes that enroll from one control store.
