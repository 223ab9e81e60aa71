//! The style sheet, the script and the icon, compiled into the binary.

use std::sync::LazyLock;

use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse as _, Response};

use crate::sessions::derive_from_secret;

/// The name, content type and content of each asset.
const FILES: [(&str, &str, &str); 3] = [
    (
        "console.css",
        "text/css; charset=utf-8",
        include_str!("../assets/console.css"),
    ),
    (
        "console.js",
        "text/javascript; charset=utf-8",
        include_str!("../assets/console.js"),
    ),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// A hash of all files, which is part of their URLs.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    derive_from_secret("assets", &FILES.map(|(.., content)| content).concat())[..12].to_owned()
});

pub(crate) fn link(name: &str) -> String {
    format!("assets/{}/{name}", *VERSION)
}

/// Serves an asset. During an upgrade, a node may be asked for a version other than its own; that response
/// must not be cached.
pub(crate) fn serve(version: &str, name: &str) -> Option<Response> {
    let (_, kind, content) = FILES.into_iter().find(|(known, ..)| *known == name)?;
    let cache = if version == *VERSION {
        "public, max-age=31536000, immutable"
    } else {
        "no-store"
    };
    Some(([(CONTENT_TYPE, kind), (CACHE_CONTROL, cache)], content).into_response())
}
