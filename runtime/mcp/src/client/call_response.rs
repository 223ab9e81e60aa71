//! Reads the HTTP response to a tool call. rmcp's client is bypassed because it drops unknown keys, which may
//! be the whole result.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::StreamExt as _;
use reqwest::Response;
use rmcp::model::{RequestId, ServerJsonRpcMessage};
use rmcp::transport::auth::WWWAuthenticateParams;
use rmcp::transport::streamable_http_client::{
    AuthRequiredError, HttpStatusError, InsufficientScopeError, StreamableHttpError as HttpError,
    StreamableHttpPostResponse as PostResponse, StreamableHttpResponseLimits,
};
use serde_json::json;
use sse_stream::{Sse, SseStream};

use super::responses;

/// Returns the response in the forms that rmcp's transport expects.
pub(super) async fn read(
    mut response: Response,
    id: &RequestId,
    has_session: bool,
    limits: StreamableHttpResponseLimits,
) -> Result<PostResponse, HttpError<reqwest::Error>> {
    let [challenge, retry_after, kind] = ["www-authenticate", "retry-after", "content-type"]
        .map(|name| Some(response.headers().get(name)?.to_str().ok()?.to_owned()));
    let status = response.status();
    let overload = HttpStatusError::new(status.as_u16(), retry_after);
    match (status.as_u16(), challenge) {
        (202 | 204, _) => return Ok(PostResponse::Accepted),
        (200..300, _) if kind.is_some_and(|kind| kind.to_lowercase().starts_with("text/event-stream")) => {
            return Ok(event_stream(response, id, limits.max_sse_event_size));
        }
        (401, Some(challenge)) => return Err(HttpError::AuthRequired(AuthRequiredError::new(challenge))),
        (403, Some(challenge)) => {
            let scope = WWWAuthenticateParams::parse(&challenge, response.url()).scope;
            return Err(HttpError::InsufficientScope(InsufficientScopeError::new(
                challenge, scope,
            )));
        }
        (404, _) if has_session => return Err(HttpError::SessionExpired),
        (429, _) => return Err(overload.into()),
        _ => {}
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() > limits.max_json_response_size {
            return Err(too_large(limits.max_json_response_size).into());
        }
    }
    let text = String::from_utf8_lossy(&body);
    let message = match serde_json::from_str(&text) {
        Ok(error @ ServerJsonRpcMessage::Error(_)) if !matches!(status.as_u16(), 401 | 403) => error,
        _ if status.is_success() => responses::read(text.trim_start_matches('\u{feff}'), id)
            .unwrap_or_else(|| responses::invalid_response(id, "it does not answer the request")),
        _ if status.is_server_error() => return Err(overload.into()),
        _ => {
            return Err(HttpError::UnexpectedServerResponse(
                format!("HTTP {status}: {text:.60000}").into(),
            ));
        }
    };
    Ok(PostResponse::Json(message, None))
}

fn event_stream(response: Response, id: &RequestId, bytes_max: usize) -> PostResponse {
    let since_event = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&since_event);
    let chunks = response.bytes_stream().map(move |chunk| match chunk {
        Ok(chunk) if count.fetch_add(chunk.len(), Ordering::Relaxed) > bytes_max => Err(too_large(bytes_max)),
        chunk => chunk.map_err(io::Error::other),
    });
    let failure = json!(responses::invalid_response(id, &too_large(bytes_max).to_string())).to_string();
    let events = SseStream::from_bytes_stream(chunks).map(move |event| {
        match (event, since_event.swap(0, Ordering::Relaxed)) {
            // Send an error response instead, because after a stream error rmcp would try to resume the stream.
            (Err(_), bytes) if bytes > bytes_max => Ok(Sse::default().data(failure.clone())),
            (event, _) => event,
        }
    });
    PostResponse::Sse(events.boxed(), None)
}

fn too_large(bytes_max: usize) -> io::Error {
    io::Error::other(format!("the response exceeds {bytes_max} bytes"))
}
