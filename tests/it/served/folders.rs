//! Folders and bundles that are limited to tenants.
