//! Sends a write over HTTP without retries, and classifies the response.
//!
//! Each write opens a new connection. The server may have closed a pooled one, and the client then either cannot
//! distinguish that from a lost response or silently resends the request.

use std::time::Duration;

use anthill_contracts::ports::tool::{HttpMethod, WriteOutcome};
use anthill_text::encoding;
use reqwest::header::{CONTENT_TYPE, HeaderValue};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde_json::{Map, Value};
use url::form_urlencoded::Serializer;

use super::super::{OUTPUT_BYTES_MAX, RESULT_BYTES_MAX, truncate_write_result};
use super::{
    RetryLater, ToolHttpClients, ToolHttpRequest, build_client, parse_retry_later, read_body,
    response_encoding, status_error, transport_error,
};

/// Unlike the tool's overall timeout, a connect timeout proves that nothing was sent.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

impl ToolHttpClients {
    /// Sends a request with these fields as its body, within the tool's timeout.
    pub(in super::super) async fn send(
        &self,
        request: &ToolHttpRequest<'_>,
        body: Map<String, Value>,
    ) -> WriteOutcome {
        let sending = match self.build_write(request, body) {
            Ok(sending) => sending,
            Err(error) => return WriteOutcome::NoEffect(error),
        };
        let error = match sending.send().await {
            Ok(response) => return classify_response(request, response).await,
            Err(error) => error,
        };
        let failure = transport_error(&error);
        let text = request.redact_failure(&failure.text);
        if error.is_builder() || !failure.is_unknown {
            WriteOutcome::NoEffect(text)
        } else if error.is_connect() {
            WriteOutcome::NotSent(text)
        } else if error.is_timeout() {
            let seconds = request.call.seconds_max;
            WriteOutcome::Unknown(format!("tool_timeout: no response within {seconds} s"))
        } else {
            WriteOutcome::Unknown(text)
        }
    }

    fn build_write(
        &self,
        request: &ToolHttpRequest<'_>,
        body: Map<String, Value>,
    ) -> Result<RequestBuilder, String> {
        let client = self.write_client.get_or_init(|| {
            let builder = self.builder()?.http1_only().connect_timeout(CONNECT_TIMEOUT);
            build_client(builder.pool_max_idle_per_host(0).retry(reqwest::retry::never()))
        });
        let method = match request.call.method {
            HttpMethod::Get => return Err("a write cannot use `GET`".to_owned()),
            HttpMethod::Post => Method::POST,
            HttpMethod::Put => Method::PUT,
            HttpMethod::Patch => Method::PATCH,
            HttpMethod::Delete => Method::DELETE,
        };
        let has_body = method != Method::DELETE || !body.is_empty();
        let mut headers = request.headers.clone();
        let mut sending = client.as_ref()?.request(method, request.url.clone());
        if has_body {
            let (kind, body) = if request.call.form {
                ("application/x-www-form-urlencoded", encode_form(&body))
            } else {
                ("application/json", Value::Object(body).to_string())
            };
            headers
                .entry(CONTENT_TYPE)
                .or_insert(HeaderValue::from_static(kind));
            sending = sending.body(body);
        }
        // The client's timeout also ends a stalled body, while preserving the status that has already arrived.
        let timeout = Duration::from_secs(u64::from(request.call.seconds_max));
        Ok(sending.headers(headers).timeout(timeout))
    }
}

/// Encodes fields as a form. Nested values are named as in `items[0][price]`.
fn encode_form(fields: &Map<String, Value>) -> String {
    fn add(form: &mut Serializer<'_, String>, name: &str, value: &Value) {
        match value {
            Value::Object(fields) => fields
                .iter()
                .for_each(|(key, field)| add(form, &format!("{name}[{key}]"), field)),
            Value::Array(items) => items
                .iter()
                .enumerate()
                .for_each(|(key, item)| add(form, &format!("{name}[{key}]"), item)),
            Value::String(text) => _ = form.append_pair(name, text),
            Value::Null => _ = form.append_pair(name, ""),
            other => _ = form.append_pair(name, &other.to_string()),
        }
    }
    let mut form = Serializer::new(String::new());
    for (name, value) in fields {
        add(&mut form, name, value);
    }
    form.finish()
}

/// Classifies a response by its status and headers.
async fn classify_response(request: &ToolHttpRequest<'_>, response: Response) -> WriteOutcome {
    let status = response.status();
    let later = parse_retry_later(&response);
    let body = read_text_lossy(request, response).await;
    if status.is_success() || status == StatusCode::SEE_OTHER {
        return WriteOutcome::Done(body);
    }
    let text = request.redact_failure(&status_error(status, &body).text);
    if let Some(RetryLater { wait }) = later {
        return WriteOutcome::Later { detail: text, wait };
    }
    match status.as_u16() {
        307 | 308 | 400..=407 | 409..=499 => WriteOutcome::NoEffect(text),
        _ => WriteOutcome::Unknown(text),
    }
}

/// Returns as much of the body as can be read, with secrets redacted.
async fn read_text_lossy(request: &ToolHttpRequest<'_>, response: Response) -> String {
    let encoding = response_encoding(response.headers());
    let mut bytes = Vec::new();
    let read = read_body(response, &mut bytes).await;
    let text = encoding::decode(&bytes, encoding);
    let text = text.unwrap_or_else(|| String::from_utf8_lossy(&bytes).into_owned());
    let text = request.redactor.redact(&text);
    if read.is_ok() && bytes.len() <= RESULT_BYTES_MAX {
        return truncate_write_result(&text);
    }
    // An incomplete body may end with part of a secret, which the redactor cannot recognize.
    let end = text.floor_char_boundary(text.len().saturating_sub(request.redactor.match_bytes_max()));
    let shown = &text[..end.min(text.floor_char_boundary(OUTPUT_BYTES_MAX))];
    let cause = if read.is_ok() {
        "is too long to keep"
    } else {
        "did not arrive"
    };
    format!("{shown}\n[cut: the rest of the result {cause}]")
}
