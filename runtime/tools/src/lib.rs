//! The built-in tools and the tools of bundles, with validated arguments and limited output.
//!
//! It may depend on `contracts`, `text`, `otp`, `endpoint` and `documents`.

pub mod metrics;
pub mod toolbox;
