//! The test daemon and HTTP client shared by these tests.

pub(crate) use anthill_kit::http::Reply;
pub(crate) use anthill_kit::served::{SCRIPT, Served};
