//! The `OTEL_*` variables, read as the OpenTelemetry specification defines them.
//!
//! They are often set machine-wide, so an invalid or unsupported value produces a warning instead of an error. Warnings
//! never include an address or a header, which may contain a credential.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use reqwest::Url;

const DISABLED: &str = "OTEL_SDK_DISABLED";
const EXPORTER: &str = "OTEL_TRACES_EXPORTER";
const RESOURCE: &str = "OTEL_RESOURCE_ATTRIBUTES";
const SAMPLER: &str = "OTEL_TRACES_SAMPLER";
const SAMPLER_ARGUMENT: &str = "OTEL_TRACES_SAMPLER_ARG";
const TRACES_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";

/// The endpoint used if the OTLP exporter is selected without one.
const DEFAULT_ENDPOINT: &str = "http://localhost:4318";

/// The standard exporters other than `otlp` and `none`.
const OTHER_EXPORTERS: [&str; 5] = ["console", "jaeger", "logging", "otlp/stdout", "zipkin"];

/// The duration that the specification substitutes for an infinite timeout.
const INFINITE_TIMEOUT: Duration = Duration::from_millis(i32::MAX as u64);

/// The number of low bits of a trace ID that W3C Trace Context requires to be random.
const RANDOM_BITS: u32 = 56;

/// Settings of the trace exporter that come from the environment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExportOptions {
    /// Whether the endpoint is used as it is, without `/v1/traces` appended.
    pub is_exact_url: bool,
    /// The headers of each request.
    pub headers: Option<Variable>,
    /// Time allowed for a request.
    pub timeout: Option<Duration>,
    /// Whether requests are compressed.
    pub is_gzip: bool,
    /// A PEM file with additional CA certificates.
    pub certificate: Option<PathBuf>,
    /// Attributes that describe this process.
    pub resource: BTreeMap<String, String>,
    /// Selects the jobs that are exported.
    pub sampler: Sampler,
    /// A warning for each ignored variable.
    pub warnings: Vec<String>,
}

/// An environment variable that is set. Its `Debug` output omits the value.
#[derive(Clone, PartialEq, Eq)]
pub struct Variable {
    pub name: String,
    /// The trimmed value.
    pub value: String,
}

impl fmt::Debug for Variable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Samples traces by ID, so that every process makes the same decision. The default samples all traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sampler {
    /// Traces whose random bits are below this value are dropped.
    threshold: u128,
    /// Whether a job that was submitted within a trace is always exported.
    is_parent_based: bool,
}

impl Sampler {
    /// Whether to export a trace whose root span is a job.
    pub const fn keeps_root(self, trace_id: u128) -> bool {
        trace_id % (1 << RANDOM_BITS) >= self.threshold
    }

    /// Whether to export a job that is part of its submitter's trace.
    pub const fn keeps_child(self, trace_id: u128) -> bool {
        self.is_parent_based || self.keeps_root(trace_id)
    }
}

/// The address that traces are sent to.
pub(super) enum Destination {
    /// Traces are not exported.
    Off,
    /// A collector's base URL.
    Base(String),
    /// The full URL of the traces endpoint.
    Exact(String),
}

/// Reads `OTEL_*` variables and collects warnings about them.
pub(super) struct OtelVariables<'a> {
    lookup: &'a dyn Fn(&str) -> Option<String>,
    warnings: Vec<String>,
}

impl<'a> OtelVariables<'a> {
    pub(super) fn new(lookup: &'a dyn Fn(&str) -> Option<String>) -> Self {
        Self {
            lookup,
            warnings: Vec::new(),
        }
    }

    pub(super) fn into_warnings(self) -> Vec<String> {
        self.warnings
    }

    /// Returns the destination, given the endpoint in the configuration file.
    pub(super) fn destination(&mut self, configured: Option<&str>) -> Destination {
        let is_disabled = self.match_choice(self.get(DISABLED), &["true", "false"]) == Some("true");
        if is_disabled {
            return Destination::Off;
        }
        let is_selected = self.is_otlp_selected();
        if is_selected == Some(false) {
            return Destination::Off;
        }
        let fallback = configured.map_or(Destination::Off, |endpoint| {
            Destination::Base(endpoint.to_owned())
        });
        let endpoint = match self.otlp_setting("ENDPOINT") {
            Some(endpoint) => endpoint,
            None if configured.is_none() && is_selected.is_some() => Variable {
                name: EXPORTER.to_owned(),
                value: DEFAULT_ENDPOINT.to_owned(),
            },
            None => return fallback,
        };
        if let Some(Variable { name, .. }) = self.otlp_setting("PROTOCOL").filter(is_grpc) {
            self.warnings.push(format!(
                "ignoring `{}`: `{name}` is `grpc`, which is not supported; use `http/protobuf` and the collector's HTTP \
                 port, usually 4318",
                endpoint.name
            ));
            fallback
        } else if http_url(&endpoint.value).is_none() {
            self.ignore(&endpoint.name, "expected a URL such as `http://127.0.0.1:4318`");
            fallback
        } else if endpoint.name == TRACES_ENDPOINT {
            Destination::Exact(endpoint.value)
        } else {
            Destination::Base(endpoint.value)
        }
    }

    /// Returns the export options. Call this only if export is enabled.
    pub(super) fn options(&mut self) -> ExportOptions {
        // Do not warn twice: an endpoint that was ignored because of its gRPC protocol has already produced a
        // warning.
        let protocol = self.otlp_setting("PROTOCOL");
        let protocol =
            protocol.filter(|protocol| !is_grpc(protocol) || self.otlp_setting("ENDPOINT").is_none());
        self.match_choice(protocol, &["http/protobuf"]);
        if let Some(Variable { name, .. }) = self.otlp_setting("CLIENT_CERTIFICATE") {
            self.ignore(&name, "client certificates are not supported");
        }
        ExportOptions {
            headers: self.otlp_setting("HEADERS"),
            timeout: self.timeout(),
            is_gzip: self.match_choice(self.otlp_setting("COMPRESSION"), &["gzip", "none"]) == Some("gzip"),
            certificate: self.otlp_setting("CERTIFICATE").map(|file| file.value.into()),
            resource: self.resource(),
            sampler: self.sampler(),
            ..ExportOptions::default()
        }
    }

    /// Whether the list of exporters includes OTLP; `None` if there is no valid list.
    fn is_otlp_selected(&mut self) -> Option<bool> {
        let list = self.get(EXPORTER)?.value.to_ascii_lowercase();
        let names: Vec<&str> = list.split(',').map(str::trim).collect();
        let other = OTHER_EXPORTERS.into_iter().find(|name| names.contains(name));
        if let Some(name) = other {
            let warning =
                format!("the exporter `{name}` in `{EXPORTER}` is not supported; only `otlp` sends traces");
            self.warnings.push(warning);
        }
        let is_selected = names.contains(&"otlp");
        if is_selected || other.is_some() || names.contains(&"none") {
            return Some(is_selected);
        }
        self.ignore(EXPORTER, "expected `otlp` or `none`");
        None
    }

    fn timeout(&mut self) -> Option<Duration> {
        let Variable { name, value } = self.otlp_setting("TIMEOUT")?;
        match value.parse() {
            Ok(0) => Some(INFINITE_TIMEOUT),
            Ok(milliseconds) => Some(Duration::from_millis(milliseconds).min(INFINITE_TIMEOUT)),
            Err(_) => {
                self.ignore(&name, "expected a number of milliseconds");
                None
            }
        }
    }

    fn resource(&mut self) -> BTreeMap<String, String> {
        let decoded = |text: &str| Some(percent_decode_str(text.trim()).decode_utf8().ok()?.into_owned());
        let attribute = |pair: &str| {
            let (key, value) = pair.split_once('=')?;
            decoded(key).filter(|key| !key.is_empty()).zip(decoded(value))
        };
        let list = self.get(RESOURCE).map_or_default(|list| list.value);
        let pairs = list.split(',').filter(|pair| !pair.trim().is_empty());
        let attributes: Option<BTreeMap<String, String>> = pairs.map(attribute).collect();
        if attributes.is_none() {
            self.ignore(RESOURCE, "expected KEY=VALUE,KEY=VALUE");
        }
        let mut attributes = attributes.unwrap_or_default();
        let service = self.get("OTEL_SERVICE_NAME");
        attributes.extend(service.map(|service| ("service.name".to_owned(), service.value)));
        attributes
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the ratio is between 0 and 1"
    )]
    fn sampler(&mut self) -> Sampler {
        const KNOWN: [&str; 6] = [
            "always_on",
            "always_off",
            "traceidratio",
            "parentbased_always_on",
            "parentbased_always_off",
            "parentbased_traceidratio",
        ];
        let Some(name) = self.match_choice(self.get(SAMPLER), &KNOWN) else {
            return Sampler::default();
        };
        let root = name.strip_prefix("parentbased_");
        let ratio = match root.unwrap_or(name) {
            "always_off" => 0.0,
            "traceidratio" => self.ratio().unwrap_or(1.0),
            _ => 1.0,
        };
        Sampler {
            threshold: ((1.0 - ratio) * f64::from(RANDOM_BITS).exp2()) as u128,
            is_parent_based: root.is_some(),
        }
    }

    fn ratio(&mut self) -> Option<f64> {
        let ratio = self.get(SAMPLER_ARGUMENT)?.value.parse().ok();
        let ratio = ratio.filter(|ratio| (0.0..=1.0).contains(ratio));
        if ratio.is_none() {
            self.ignore(SAMPLER_ARGUMENT, "expected a number from 0 to 1");
        }
        ratio
    }

    /// Matches a variable against the `supported` values, ignoring case. Records a warning if none matches.
    fn match_choice(
        &mut self,
        variable: Option<Variable>,
        supported: &[&'static str],
    ) -> Option<&'static str> {
        let Variable { name, value } = variable?;
        let found = supported.iter().find(|known| known.eq_ignore_ascii_case(&value));
        if found.is_none() {
            let why = format!(
                "`{value}` is not supported; expected `{}`",
                supported.join("` or `")
            );
            self.ignore(&name, &why);
        }
        found.copied()
    }

    /// Returns an OTLP exporter setting. The trace-specific variable overrides the general one.
    fn otlp_setting(&self, setting: &str) -> Option<Variable> {
        self.get(&format!("OTEL_EXPORTER_OTLP_TRACES_{setting}"))
            .or_else(|| self.get(&format!("OTEL_EXPORTER_OTLP_{setting}")))
    }

    fn get(&self, name: &str) -> Option<Variable> {
        let value = (self.lookup)(name)?.trim().to_owned();
        let name = name.to_owned();
        (!value.is_empty()).then_some(Variable { name, value })
    }

    fn ignore(&mut self, name: &str, why: &str) {
        self.warnings.push(format!("ignoring `{name}`: {why}"));
    }
}

fn is_grpc(protocol: &Variable) -> bool {
    protocol.value.eq_ignore_ascii_case("grpc")
}

/// Parses an HTTP or HTTPS URL.
pub(super) fn http_url(text: &str) -> Option<Url> {
    let url = Url::parse(text.trim()).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
}
