//! The route for uploading documents as an archive, which is stored as it arrives.

use std::io;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::attachment::{FILE_BYTES_MAX, upload_name};
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::services::{Upload, Uploads};
use axum::Json;
use axum::body::Body;
use axum::extract::Request;
use futures::StreamExt as _;
use futures::stream;
use futures::stream::BoxStream;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::extract::{CallerSession, InQuery};
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::OCTET_STREAM;

const ARCHIVE_BYTES_MAX: usize = 1024 * 1024 * 1024;

pub(crate) fn routes() -> Vec<Route> {
    let summary = "Upload documents as a tar, tar.gz or zip archive; returns the name that jobs use for them";
    vec![
        Route::post("/v1/uploads", CallerRole::Developer, summary, upload)
            .query::<UploadQuery>()
            .takes_bytes(OCTET_STREAM, ARCHIVE_BYTES_MAX)
            .returns::<Upload>(),
    ]
}

#[derive(Deserialize, JsonSchema)]
struct UploadQuery {
    /// If set, the body is a single file with this name instead of an archive.
    name: Option<String>,
}

async fn upload(
    session: CallerSession,
    InQuery(query): InQuery<UploadQuery>,
    request: Request,
) -> Result<Json<Upload>, Problem> {
    check_length(request.headers(), ARCHIVE_BYTES_MAX)?;
    let wrapping = query
        .name
        .map(|name| tar_envelope(&name, declared_length(request.headers())?))
        .transpose()?;
    let mut archive = limit_size(request.into_body(), ARCHIVE_BYTES_MAX);
    if let Some([start, end]) = wrapping {
        archive = stream::iter([Ok(start)])
            .chain(archive)
            .chain(stream::iter([Ok(end)]))
            .boxed();
    }
    Ok(Json(session.services.uploads.take(archive).await?))
}

/// Uploads a file for a chat message, and returns the line that attaches it.
pub async fn attach_file(uploads: &dyn Uploads, name: &str, bytes: Vec<u8>) -> Result<String, UserError> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err(invalid(&format!(
            "an attachment can have at most {} MiB",
            FILE_BYTES_MAX >> 20
        )));
    }
    let name = upload_name(name);
    let [start, end] = tar_envelope(&name, bytes.len())?;
    let upload = uploads
        .take(stream::iter([start, bytes, end].map(Ok)).boxed())
        .await?;
    Ok(format!("![]({}/{name})", upload.path))
}

fn invalid(message: &str) -> UserError {
    UserError::new(&codes::REQUEST_INVALID, message)
}

fn declared_length(headers: &HeaderMap) -> Result<usize, UserError> {
    let length = headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    length.ok_or_else(|| invalid("the upload of one file needs the header `content-length`"))
}

/// Returns the bytes to put before and after a file to make it a tar archive.
fn tar_envelope(name: &str, length: usize) -> Result<[Vec<u8>; 2], UserError> {
    const BLOCK: usize = 512;
    let mut header = tar::Header::new_gnu();
    header
        .set_path(name)
        .map_err(|_| invalid("invalid `name`: expected a file name of 1 to 100 bytes"))?;
    header.set_size(length as u64);
    header.set_mode(0o600);
    header.set_cksum();
    Ok([
        header.as_bytes().to_vec(),
        vec![0; length.next_multiple_of(BLOCK) - length + 2 * BLOCK],
    ])
}

/// Rejects a body whose declared length is too large, without reading it.
fn check_length(headers: &HeaderMap, bytes_max: usize) -> Result<(), UserError> {
    let length = headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok());
    match length.and_then(|length| length.parse::<usize>().ok()) {
        Some(length) if length > bytes_max => Err(too_long_error(bytes_max)),
        _ => Ok(()),
    }
}

/// Streams a body, and fails with a user-facing error once it exceeds `bytes_max`.
fn limit_size(body: Body, bytes_max: usize) -> BoxStream<'static, io::Result<Vec<u8>>> {
    let mut left = bytes_max;
    let chunks = body.into_data_stream().map(move |chunk| {
        let chunk = chunk.map_err(io::Error::other)?;
        let rest = left.checked_sub(chunk.len());
        left = rest.ok_or_else(|| io::Error::other(too_long_error(bytes_max)))?;
        Ok::<_, io::Error>(Vec::from(chunk))
    });
    chunks.boxed()
}

fn too_long_error(bytes_max: usize) -> UserError {
    let message = format!("the archive exceeds the limit of {bytes_max} bytes");
    UserError::new(&codes::FILE_TOO_LARGE, message)
}

#[cfg(test)]
mod tests;
