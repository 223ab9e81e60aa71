//! Tests of parsing the collector's configured headers and endpoint, and its responses.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTracePartialSuccess;

use super::*;

#[test]
fn headers_are_parsed_like_standard_exporters() {
    let check = |given: &str, name: &str, expected: Option<&str>| {
        let read = build_headers(given);
        let value = read
            .as_ref()
            .map(|headers| headers.get(name).map(HeaderValue::as_bytes));
        assert_eq!(value, expected.map(|value| Some(value.as_bytes())), "{given}");
    };
    check("", "content-type", Some("application/x-protobuf"));
    check(
        "Authorization=Basic%20YTpi+/==",
        "authorization",
        Some("Basic YTpi+/=="),
    );
    check("a=1, b = 2 ,", "b", Some("2"));
    check("just-a-key", "content-type", None);
    check("a=1%0A2", "a", None);
    check("a b=1", "a", None);
}

#[test]
fn partial_success_reports_rejected_spans() {
    let partial = ExportTracePartialSuccess {
        rejected_spans: 3,
        error_message: "too old".to_owned(),
    };
    let response = ExportTraceServiceResponse {
        partial_success: Some(partial),
    };
    assert_eq!(rejected_span_count(&response.encode_to_vec()), 3);
    assert_eq!(rejected_span_count(b""), 0);
    assert_eq!(rejected_span_count(b"{}"), 0, "some answer with JSON");
}

#[test]
fn the_endpoint_is_the_base_of_the_traces_url() {
    let url = |endpoint: &str| {
        let endpoint = Some(endpoint.to_owned());
        let config = TracesConfig {
            endpoint,
            ..TracesConfig::default()
        };
        config.url().ok().flatten().map(String::from)
    };
    let expected = Some("http://127.0.0.1:4318/v1/traces".to_owned());
    assert_eq!(url("http://127.0.0.1:4318"), expected);
    assert_eq!(url("http://127.0.0.1:4318/"), expected);
    for wrong in ["127.0.0.1:4318", "collector", "unix:///run/collector"] {
        assert_eq!(url(wrong), None, "{wrong}");
    }
    assert_eq!(TracesConfig::default().url(), Ok(None));
}
