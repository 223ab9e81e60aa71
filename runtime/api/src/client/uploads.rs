//! Uploads documents to a daemon.

use std::io;
use std::sync::{Arc, OnceLock};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::services::{PortFuture, Upload, Uploads};
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Body, Method};

use super::transport::DaemonTransport;
use crate::wire::TAR;

/// The client's implementation of the upload port.
pub(super) struct UploadsClient(pub(super) DaemonTransport);

impl Uploads for UploadsClient {
    /// Uploads have no overall timeout, because documents can be large and the network slow.
    fn take(&self, archive: BoxStream<'static, io::Result<Vec<u8>>>) -> PortFuture<'_, Upload> {
        Box::pin(async move {
            let unreadable = Arc::new(OnceLock::new());
            let noted = Arc::clone(&unreadable);
            let archive = archive.inspect_err(move |error| {
                // Only the first error matters, because it ends the archive.
                let _ = noted.set(error.to_string());
            });
            let request = self.0.request(Method::POST, "/v1/uploads");
            let request = request.header(CONTENT_TYPE, TAR).body(Body::wrap_stream(archive));
            let sent = request.send().await;
            if let Some(detail) = unreadable.get() {
                return Err(UserError::new(&codes::INPUT_UNREADABLE, detail));
            }
            self.0
                .read_json::<Upload>(self.0.check_response(sent).await?)
                .await
        })
    }
}
