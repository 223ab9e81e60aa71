//! PDF, Office and mail files in jobs.
