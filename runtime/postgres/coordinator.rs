//! Node leases, job owners and commands.
