//! Table rows with their headers.
