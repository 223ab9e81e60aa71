//! Uploads and bundles.
