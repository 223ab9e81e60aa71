//! The collector client: OTLP over HTTP, with one request per batch of spans.

use std::fmt::Display;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_endpoint::http::{is_loopback, root_cause};
use anthill_models::tls::{Roots, client_tls};
use flate2::Compression;
use flate2::write::GzEncoder;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use percent_encoding::percent_decode_str;
use prost::Message as _;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Client, StatusCode, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::config::TracesConfig;
use crate::{notices, read_file};

/// Maximum size of a certificate file, in bytes.
const CERTIFICATES_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Default timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// An OTLP/HTTP client for a trace collector.
pub(super) struct CollectorClient {
    http: Client,
    url: Url,
    is_gzip: bool,
}

/// The outcome of sending a batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SpanBatchOutcome {
    /// The batch was accepted, except for this many spans.
    Accepted(u64),
    /// The batch was rejected permanently.
    Rejected(String),
    /// The batch can be retried after at least this delay.
    Unavailable(String, Duration),
}

impl CollectorClient {
    /// Creates a client for the configured collector, or returns `None` if there is none.
    pub(super) fn from_config(config: &TracesConfig) -> Result<Option<Self>, UserError> {
        let Some(url) = config.url()? else { return Ok(None) };
        let options = &config.options;
        let given = options.headers.as_ref();
        let (variable, given) = given.map_or_default(|given| (&*given.name, &*given.value));
        // The value may contain a secret, so the error omits it.
        let headers = build_headers(given).ok_or_else(|| {
            let message = format!("invalid `{variable}`: expected NAME=VALUE,NAME=VALUE");
            UserError::new(&codes::CONFIG_INVALID, message)
        });
        // A redirect would send the headers to a host that is not configured.
        let mut builder = Client::builder()
            .default_headers(headers?)
            .user_agent(concat!("anthill/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .timeout(options.timeout.unwrap_or(REQUEST_TIMEOUT));
        let mut roots = Vec::new();
        if let Some(file) = options.certificate.as_ref().filter(|_| url.scheme() == "https") {
            match read_certificates(file) {
                Ok(certificates) => roots = certificates,
                Err(why) => notices::warning(&format!("ignoring the trace collector's certificate: {why}")),
            }
        }
        if is_loopback(&url) {
            // A proxy cannot reach this machine's loopback servers.
            builder = builder.no_proxy();
        }
        let failed = |error: &dyn Display| {
            UserError::new(
                &codes::CONFIG_INVALID,
                format!("cannot create the HTTP client: {error}"),
            )
        };
        let tls = client_tls(Roots::SystemAnd(roots)).map_err(|error| failed(&error))?;
        let http = builder.tls_backend_preconfigured(tls).build();
        Ok(Some(Self {
            http: http.map_err(|error| failed(&error))?,
            url,
            is_gzip: options.is_gzip,
        }))
    }

    /// Returns the collector's URL without the user, password and query, which may hold credentials.
    pub(super) fn address(&self) -> String {
        format!("{}{}", self.url.origin().ascii_serialization(), self.url.path())
    }

    /// Sends an encoded batch.
    pub(super) async fn send(&self, batch: Vec<u8>) -> SpanBatchOutcome {
        let request = self.http.post(self.url.clone());
        let request = match self.is_gzip.then(|| gzip(&batch)).flatten() {
            Some(compressed) => request.header(CONTENT_ENCODING, "gzip").body(compressed),
            None => request.body(batch),
        };
        let mut response = match request.send().await {
            Ok(response) => response,
            Err(error) => {
                return SpanBatchOutcome::Unavailable(root_cause(&error.without_url()), Duration::ZERO);
            }
        };
        let status = response.status();
        if status.is_success() {
            // The short body arrives in one chunk. An empty or unparsable one means that all spans were accepted.
            let said = response.chunk().await.ok().flatten().unwrap_or_default();
            return SpanBatchOutcome::Accepted(rejected_span_count(&said));
        }
        let why = format!("it responded with {status}");
        if is_retryable(status) {
            let wait = response.headers().get(RETRY_AFTER);
            let wait = wait.and_then(|wait| wait.to_str().ok()?.parse().ok());
            return SpanBatchOutcome::Unavailable(why, Duration::from_secs(wait.unwrap_or_default()));
        }
        SpanBatchOutcome::Rejected(why)
    }
}

fn gzip(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).ok()?;
    encoder.finish().ok()
}

/// Reads the certificates of a PEM file.
fn read_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = read_file::text(file, CERTIFICATES_BYTES_MAX);
    let text = text.map_err(|error| error.to_user_error(file, &codes::CONFIG_INVALID).message)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    found
        .ok()
        .filter(|found| !found.is_empty())
        .ok_or_else(|| format!("`{}` contains no PEM certificate", file.display()))
}

/// Whether OTLP defines a status as retryable.
const fn is_retryable(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS
            | StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT
    )
}

/// Returns the number of spans that a response reports as rejected.
fn rejected_span_count(said: &[u8]) -> u64 {
    let said = ExportTraceServiceResponse::decode(said).unwrap_or_default();
    let rejected = said.partial_success.map_or(0, |partial| partial.rejected_spans);
    u64::try_from(rejected).unwrap_or_default()
}

/// Builds the request headers, adding `given` in OpenTelemetry's format, whose values are percent-encoded.
fn build_headers(given: &str) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
    for header in given.split(',').filter(|header| !header.trim().is_empty()) {
        let (name, value) = header.split_once('=')?;
        let value = percent_decode_str(value.trim()).collect::<Vec<u8>>();
        let mut value = HeaderValue::from_bytes(&value).ok()?;
        value.set_sensitive(true);
        headers.insert(name.trim().parse::<HeaderName>().ok()?, value);
    }
    Some(headers)
}

#[cfg(test)]
mod tests;
