//! Control rows and the audit log.
