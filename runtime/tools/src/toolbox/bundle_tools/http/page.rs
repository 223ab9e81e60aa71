//! Downloads a page whose URL a model has chosen.

use anthill_contracts::job::attachment::FILE_BYTES_MAX;
use anthill_contracts::job::document::Encoding;
use anthill_contracts::ports::tool::ToolOutput;
use reqwest::Url;
use reqwest::header::{ACCEPT, CONTENT_TYPE};

use super::{
    REDIRECTS_MAX, ToolHttpClients, build_client, redirect_target, response_encoding, status_error,
    transport_error,
};

/// A successful response.
pub(crate) struct Download {
    /// The URL after redirects.
    pub(crate) url: Url,
    /// The `Content-Type` header, in lower case.
    pub(crate) media_type: String,
    /// The encoding that this header names, or UTF-8.
    pub(crate) encoding: Encoding,
    pub(crate) bytes: Vec<u8>,
}

impl ToolHttpClients {
    /// Follows only redirects that keep the host, path and query, so that the policy sees every other URL in a call of its own.
    pub(crate) async fn download(&self, mut url: Url) -> Result<Download, ToolOutput> {
        let client = self.read_client.get_or_init(|| build_client(self.builder()?));
        let client = client.as_ref().map_err(ToolOutput::failure)?;
        let place = |url: &Url| {
            let host = url.host_str().unwrap_or_default().trim_start_matches("www.");
            format!(
                "{host}:{:?}{}?{:?}",
                url.port(),
                url.path().trim_end_matches('/'),
                url.query()
            )
        };
        for _ in 0..=REDIRECTS_MAX {
            url = self.rules.page_url(url).map_err(ToolOutput::failure)?;
            let request = client.get(url.clone()).header(ACCEPT, "text/html, */*;q=0.8");
            let mut response = request.send().await.map_err(|error| transport_error(&error))?;
            if let Some(next) = redirect_target(&url, &response) {
                if place(&next) != place(&url) {
                    return Err(ToolOutput::failure(format!(
                        "the page has moved; to read it, fetch {:.2000}",
                        next.as_str()
                    )));
                }
                url = next;
                continue;
            }
            if !response.status().is_success() {
                return Err(status_error(response.status(), "the page cannot be read"));
            }
            let media_type = response
                .headers()
                .get(CONTENT_TYPE)
                .and_then(|value| value.to_str().ok());
            let mut download = Download {
                url,
                media_type: media_type.unwrap_or_default().to_ascii_lowercase(),
                encoding: response_encoding(response.headers()),
                bytes: Vec::new(),
            };
            while let Some(chunk) = response.chunk().await.map_err(|error| transport_error(&error))? {
                download.bytes.extend_from_slice(&chunk);
                if download.bytes.len() > FILE_BYTES_MAX {
                    return Err(ToolOutput::failure(format!(
                        "the page exceeds {} MiB",
                        FILE_BYTES_MAX >> 20
                    )));
                }
            }
            return Ok(download);
        }
        Err(ToolOutput::failure(format!(
            "the URL redirects more than {REDIRECTS_MAX} times"
        )))
    }
}
