//! Tests of the OpenTelemetry environment variables: precedence, defaults and warnings.

use std::time::Duration;

use super::*;

/// Applies `NAME=VALUE` pairs, where `~` is short for `OTEL_EXPORTER_OTLP_`, to a file with this endpoint.
fn applied(endpoint: Option<&str>, variables: &str) -> TracesConfig {
    let variables = variables.replace('~', "OTEL_EXPORTER_OTLP_");
    let mut config = TracesConfig {
        endpoint: endpoint.map(str::to_owned),
        ..TracesConfig::default()
    };
    config.apply(&|name| {
        let mut pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.find_map(|(key, value)| (key == name).then(|| value.to_owned()))
    });
    config
}

fn options(variables: &str) -> ExportOptions {
    applied(Some("http://file"), variables).options
}

#[test]
fn variables_select_the_destination() {
    const FILE: &str = "http://file/v1/traces";
    for (variables, expected, warning) in [
        ("~ENDPOINT= ~TRACES_ENDPOINT= OTEL_SDK_DISABLED=", FILE, ""),
        (
            "~ENDPOINT=http://a:1/otlp/?k=v",
            "http://a:1/otlp/v1/traces?k=v",
            "",
        ),
        ("~ENDPOINT=http://a/v1/traces/", "http://a/v1/traces", ""),
        ("~ENDPOINT=http://a ~TRACES_ENDPOINT=https://b", "https://b/", ""),
        ("~TRACES_ENDPOINT=http://b/in/", "http://b/in/", ""),
        ("~ENDPOINT=a:4317", FILE, "expected a URL"),
        ("~ENDPOINT=http://a OTEL_SDK_DISABLED=TRUE", "", ""),
        ("OTEL_SDK_DISABLED=1", FILE, "expected `true` or `false`"),
        ("OTEL_TRACES_EXPORTER=None", "", ""),
        ("OTEL_TRACES_EXPORTER=zipkin", "", "`zipkin`"),
        ("OTEL_TRACES_EXPORTER=console,otlp", FILE, "`console`"),
        ("OTEL_TRACES_EXPORTER=oltp", FILE, "expected `otlp` or `none`"),
        (
            "~ENDPOINT=http://a ~PROTOCOL=grpc",
            FILE,
            "`grpc`, which is not supported",
        ),
        (
            "~ENDPOINT=http://a ~PROTOCOL=grpc ~TRACES_PROTOCOL=http/protobuf",
            "http://a/v1/traces",
            "",
        ),
        ("~PROTOCOL=http/json", FILE, "expected `http/protobuf`"),
        ("~CLIENT_CERTIFICATE=me.pem", FILE, "client certificates"),
    ] {
        let config = applied(Some("http://file"), variables);
        let url = config.url().expect("it is valid").map(String::from);
        assert_eq!(url.unwrap_or_default(), expected, "{variables}");
        let warnings = config.options.warnings;
        assert_eq!(
            warnings.len(),
            usize::from(!warning.is_empty()),
            "{variables}: {warnings:?}"
        );
        assert!(warnings.concat().contains(warning), "{variables}: {warnings:?}");
    }
}

#[test]
fn without_an_endpoint_traces_are_off_unless_the_exporter_is_selected() {
    assert_eq!(
        applied(None, "~PROTOCOL=grpc ~TIMEOUT=soon"),
        TracesConfig::default()
    );
    assert_eq!(applied(None, "~ENDPOINT=http://a ~PROTOCOL=grpc").endpoint, None);
    let selected = applied(None, "OTEL_TRACES_EXPORTER=otlp");
    assert_eq!(selected.endpoint.as_deref(), Some("http://localhost:4318"));
}

#[test]
fn a_setting_for_traces_replaces_the_general_one() {
    let read = options(
        "~HEADERS=a=1 ~TRACES_HEADERS=key=hunter2 ~TIMEOUT=1 ~TRACES_TIMEOUT=2500 ~COMPRESSION=GZIP ~TRACES_COMPRESSION= \
         ~CERTIFICATE=all.pem ~TRACES_CERTIFICATE=own.pem",
    );
    assert!(!format!("{read:?}").contains("hunter2"));
    assert_eq!(
        read.headers.map(|headers| headers.value).as_deref(),
        Some("key=hunter2")
    );
    assert_eq!(
        (read.timeout, read.is_gzip),
        (Some(Duration::from_millis(2500)), true)
    );
    assert_eq!(read.certificate, Some("own.pem".into()));
    assert!(options("~TIMEOUT=0").timeout > Some(Duration::from_hours(24)));
    let wrong = options("~TIMEOUT=10s ~COMPRESSION=zstd");
    assert_eq!(
        (wrong.timeout, wrong.is_gzip, wrong.warnings.len()),
        (None, false, 2)
    );
}

#[test]
fn resource_attributes_are_decoded_and_the_service_name_wins() {
    let read = options("OTEL_RESOURCE_ATTRIBUTES=zone=eu%2C1,service.name=a,q=x=y, OTEL_SERVICE_NAME=b");
    let expected = [("q", "x=y"), ("service.name", "b"), ("zone", "eu,1")];
    assert_eq!(
        read.resource,
        expected
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into()
    );
    let wrong = options("OTEL_RESOURCE_ATTRIBUTES=zone=eu,prod");
    assert_eq!((wrong.resource.len(), wrong.warnings.len()), (0, 1));
}

#[test]
fn a_sampler_keeps_its_share_of_trace_ids() {
    for (sampler, argument, expected, warnings) in [
        ("", "0.5", [16, 16], 0),
        ("always_off", "", [0, 0], 0),
        ("parentbased_always_off", "", [0, 16], 0),
        ("traceidratio", "0.25", [4, 4], 0),
        ("parentbased_traceidratio", "0.5", [8, 16], 0),
        ("traceidratio", "25", [16, 16], 1),
        ("jaeger_remote", "", [16, 16], 1),
    ] {
        let read = options(&format!(
            "OTEL_TRACES_SAMPLER={sampler} OTEL_TRACES_SAMPLER_ARG={argument}"
        ));
        let ids = (0..16_u128).map(|step| (0xabc << 64) + (step << 52));
        let kept = [Sampler::keeps_root, Sampler::keeps_child]
            .map(|keeps| ids.clone().filter(|id| keeps(read.sampler, *id)).count());
        assert_eq!(
            (kept, read.warnings.len()),
            (expected, warnings),
            "{sampler} {argument}"
        );
    }
}
