//! Documents over HTTP: an archive, stored as it arrives.

use std::io;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::colony::Upload;
use anthill_contracts::ports::identity::Role;
use axum::Json;
use axum::body::Body;
use axum::extract::Request;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;

use crate::extract::Session;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::OCTETS;

/// Most bytes of an archive.
const ARCHIVE_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// The routes of this file.
pub(crate) fn routes() -> Vec<Route> {
    let summary = "Upload documents as a tar, tar.gz or zip archive; returns the name that jobs use for them";
    vec![
        Route::post("/v1/uploads", Role::Developer, summary, take)
            .takes_bytes(OCTETS, ARCHIVE_BYTES_MAX)
            .answers::<Upload>(),
    ]
}

async fn take(session: Session, request: Request) -> Result<Json<Upload>, Problem> {
    check_length(request.headers(), ARCHIVE_BYTES_MAX)?;
    let archive = bounded(request.into_body(), ARCHIVE_BYTES_MAX);
    Ok(Json(session.colony.uploads.take(archive).await?))
}

/// Refuses a body that says beforehand that it is too long, and reads none of it.
fn check_length(headers: &HeaderMap, bytes_max: usize) -> Result<(), UserError> {
    let length = headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok());
    match length.and_then(|length| length.parse::<usize>().ok()) {
        Some(length) if length > bytes_max => Err(too_long(bytes_max)),
        _ => Ok(()),
    }
}

/// The bytes of a body, up to a bound. The error behind it is one for people.
fn bounded(body: Body, bytes_max: usize) -> BoxStream<'static, io::Result<Vec<u8>>> {
    let mut left = bytes_max;
    let chunks = body.into_data_stream().map(move |chunk| {
        let chunk = chunk.map_err(io::Error::other)?;
        let rest = left.checked_sub(chunk.len());
        left = rest.ok_or_else(|| io::Error::other(too_long(bytes_max)))?;
        Ok::<_, io::Error>(Vec::from(chunk))
    });
    chunks.boxed()
}

fn too_long(bytes_max: usize) -> UserError {
    let message = format!("the archive exceeds the limit of {bytes_max} bytes");
    UserError::new(&codes::FILE_TOO_LARGE, message)
}

#[cfg(test)]
mod tests;
