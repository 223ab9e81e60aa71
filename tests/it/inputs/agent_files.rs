//! Agent files of coding assistants.
