//! Text extraction from PDF, Office and mail files.
