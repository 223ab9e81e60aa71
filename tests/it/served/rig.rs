//! The daemon and the HTTP client of these tests.

pub(crate) use anthill_kit::http::Reply;
pub(crate) use anthill_kit::served::{SCRIPT, Served};
