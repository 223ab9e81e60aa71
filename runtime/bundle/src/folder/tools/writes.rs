//! The settings of a write tool that make recovery safe: `method`, `key` and `probe`.

use std::time::Duration;

use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::tool::{EffectClass, HttpMethod, ToolKey, ToolRun, WriteProbe};
use anthill_text::page_url::{self, KEY_VARIABLE};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{BundleReader, ToolFile, ToolSource, is_json_pointer};

/// Headers that cannot carry the idempotency key because they have another meaning. Headers that are
/// forbidden for all tools are checked separately.
const RESERVED_HEADERS: [&str; 8] = [
    "accept",
    "accept-encoding",
    "authorization",
    "content-encoding",
    "content-type",
    "cookie",
    "traceparent",
    "user-agent",
];

/// Variables that the runtime sets for programs.
const RESERVED_VARIABLES: [&str; 12] = [
    "ALL_PROXY",
    "ANTHILL_KEEPER",
    "ASDF_DATA_DIR",
    "HOME",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "LANG",
    "LC_ALL",
    "NO_PROXY",
    "PATH",
    "TMPDIR",
    "TRACEPARENT",
];

/// The way in which a tool receives a call's idempotency key.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct KeyFile {
    /// HTTP tools: the header that carries the key, such as `Idempotency-Key`.
    #[serde(default)]
    header: Option<String>,
    /// Program tools: the environment variable that carries the key.
    #[serde(default)]
    variable: Option<String>,
    /// The time for which the receiver remembers a key; longer than `seconds_max`. Required for `idempotent_write`, and
    /// allowed only there.
    #[serde(default)]
    lifetime: Option<Millis>,
}

/// A probe, which has either `program` or `url`. It receives the call's arguments and idempotency key, and
/// inherits the tool's other settings.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ProbeFile {
    /// The program and its arguments. It prints JSON and exits with 0.
    #[serde(default)]
    pub(super) program: Option<Vec<String>>,
    /// The URL to fetch with `GET`. Status 404 means that the call had no effect.
    #[serde(default)]
    pub(super) url: Option<String>,
    /// JSON pointer to the answer, such as `/found`; by default the whole result. `false`, `null` and `[]` mean that the
    /// call had no effect.
    #[serde(default)]
    at: String,
    /// The longest time that a write may take to become visible to the probe.
    settle: Millis,
}

impl BundleReader<'_> {
    /// Returns the method of an HTTP tool, which must match its effect class.
    pub(super) fn http_method(&mut self, source: &ToolSource<'_>) -> HttpMethod {
        let effect = source.file.effect.0;
        let default = if effect.writes() {
            HttpMethod::Post
        } else {
            HttpMethod::Get
        };
        let method = source.file.method.unwrap_or(default);
        if effect.writes() && method.is_get() {
            let remedy = "use `POST`, `PUT`, `PATCH` or `DELETE`";
            self.error(
                source.line("method"),
                "a tool that writes cannot use `GET`",
                remedy,
            );
        } else if !effect.writes() && !method.is_get() {
            let message = format!("a `{}` tool can only use `GET`", effect.as_str());
            let remedy =
                "set `effect` to `idempotent_write`, `probeable_write` or `irreversible`, or remove `method`";
            self.error(source.line("method"), message, remedy);
        }
        method
    }

    /// Checks and returns the setting that passes the idempotency key to the tool.
    pub(super) fn idempotency_key(&mut self, source: &ToolSource<'_>, run: &ToolRun) -> Option<ToolKey> {
        let file = source.file;
        let line = source.line("key");
        let (example, seconds_max) = match run {
            ToolRun::Http(http) => (r#"header = "Idempotency-Key""#, http.seconds_max),
            ToolRun::Program(program) => (r#"variable = "IDEMPOTENCY_KEY""#, program.seconds_max),
            _ => return None,
        };
        let Some(key) = &file.key else {
            if file.effect.0 == EffectClass::IdempotentWrite {
                let remedy = format!(r#"add `key = {{ {example}, lifetime = "24h" }}`"#);
                self.error(
                    source.line("effect"),
                    "an `idempotent_write` tool needs a `key`",
                    remedy,
                );
            }
            return None;
        };
        if !file.effect.0.writes() {
            self.error(
                line,
                "`key` applies only to a tool that writes",
                "remove it, or change `effect`",
            );
            return None;
        }
        self.check_key_lifetime(source, key.lifetime, seconds_max);
        let (name, problem) = match (run, &key.header, &key.variable) {
            (ToolRun::Http(_), Some(name), None) => (name, header_problem(name, file)),
            (ToolRun::Program(_), None, Some(name)) => (name, variable_problem(name, file)),
            _ => {
                let message = "`key` needs only `header` in a tool with a `url`, and only `variable` in one with a `program`";
                self.error(line, message, format!("write `{example}` in `key`"));
                return None;
            }
        };
        if let Some(problem) = problem {
            let message = format!("invalid name `{name}` in `key`: {problem}");
            self.error(line, message, format!("choose another name, such as `{example}`"));
        }
        Some(ToolKey {
            name: name.clone(),
            lifetime: key.lifetime,
        })
    }

    fn check_key_lifetime(&mut self, source: &ToolSource<'_>, lifetime: Option<Millis>, seconds_max: u32) {
        let is_keyed = source.file.effect.0 == EffectClass::IdempotentWrite;
        let (message, remedy) = match lifetime {
            None if is_keyed => (
                "the `key` of an `idempotent_write` tool needs a `lifetime`".to_owned(),
                "state how long the receiver remembers a key, such as `lifetime = \"24h\"`",
            ),
            Some(_) if !is_keyed => (
                "`lifetime` applies only to an `idempotent_write` tool".to_owned(),
                "remove it, or change `effect` if the receiver ignores repeated keys",
            ),
            Some(lifetime) if lifetime.duration() <= Duration::from_secs(u64::from(seconds_max)) => (
                format!(
                    "the key's lifetime of {lifetime} is not longer than the timeout of {seconds_max} s, so no call could be repeated"
                ),
                "lower `seconds_max`, or correct `lifetime`",
            ),
            _ => return,
        };
        self.error(source.line("key"), message, remedy);
    }

    /// Checks and builds a tool's probe. `of` is the tool's own program or request.
    pub(super) fn build_probe(&mut self, source: &ToolSource<'_>, of: &ToolRun) -> Option<WriteProbe> {
        let file = source.file;
        let line = source.line("probe");
        let probe = match (&file.probe, file.effect.0) {
            (Some(probe), EffectClass::ProbeableWrite) => probe,
            (Some(_), _) => {
                let message = "`probe` applies only to a `probeable_write` tool";
                self.error(line, message, "remove it, or change `effect`");
                return None;
            }
            (None, EffectClass::ProbeableWrite) => {
                let remedy = r#"add `probe = { url = "..", settle = "30s" }`, or the same with `program`"#;
                self.error(
                    source.line("effect"),
                    "a `probeable_write` tool needs a `probe`",
                    remedy,
                );
                return None;
            }
            (None, _) => return None,
        };
        if !is_json_pointer(&probe.at) {
            let message = format!("invalid `at` in `probe`: `{}` is not a JSON pointer", probe.at);
            self.error(line, message, "write a path such as `/found`");
        }
        let has_key = |url: &Option<String>| {
            url.as_ref()
                .is_some_and(|url| url.contains(page_url::KEY_PLACEHOLDER))
        };
        if has_key(&probe.url) && file.key.is_none() && !has_key(&file.url) {
            let message =
                "the probe looks for a key that the write never sends, so every write would be repeated";
            self.error(
                line,
                message,
                "add `key`, or put `{idempotency_key}` in the tool's `url`",
            );
        }
        // If the probe is of the same kind as the tool (program or HTTP), the settings that it inherits are
        // already checked.
        let run = match (&probe.program, &probe.url) {
            (Some(argv), None) => {
                let mut program = file.build_program(argv);
                self.check_program_name(line, argv);
                match of {
                    ToolRun::Http(http) => {
                        if let Some(problem) = variable_problem(KEY_VARIABLE, file) {
                            let message =
                                format!("the probe gets the key in `{KEY_VARIABLE}`, but {problem}");
                            self.error(line, message, "rename that variable");
                        }
                        self.check_program(line, &program);
                        program.seconds_max = http.seconds_max;
                    }
                    _ => self.check_command(line, argv, &source.file.may.read),
                }
                ToolRun::Program(program)
            }
            (None, Some(url)) => {
                let mut request = file.build_request(url, HttpMethod::Get);
                if let ToolRun::Program(program) = of {
                    self.check_hosts_and_headers(source);
                    request.seconds_max = program.seconds_max;
                }
                self.check_url(source, url, line);
                ToolRun::Http(request)
            }
            _ => {
                let message = "a probe must have exactly one of `program` and `url`";
                self.error(
                    line,
                    message,
                    "write `program = [NAME, ARGUMENT..]` or `url` in `probe`",
                );
                return None;
            }
        };
        Some(WriteProbe {
            run,
            at: probe.at.clone(),
            settle: probe.settle,
        })
    }
}

/// Returns the reason why a header cannot carry the idempotency key, if any.
fn header_problem(name: &str, file: &ToolFile) -> Option<&'static str> {
    let is_same = |other: &str| other.eq_ignore_ascii_case(name);
    if !page_url::is_allowed_header(name) || RESERVED_HEADERS.into_iter().any(is_same) {
        Some("expected letters, digits and `-`, and no standard header")
    } else {
        let is_taken = file.headers.keys().any(|other| is_same(other));
        is_taken.then_some("`headers` also sets it")
    }
}

/// Returns the reason why a variable cannot carry the idempotency key, if any.
fn variable_problem(name: &str, file: &ToolFile) -> Option<&'static str> {
    let is_word = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_word || name.bytes().next().is_none_or(|byte| byte.is_ascii_digit()) {
        Some("expected letters, digits and `_`, and no digit first")
    } else if RESERVED_VARIABLES
        .iter()
        .any(|other| other.eq_ignore_ascii_case(name))
    {
        Some("the runtime sets this variable")
    } else {
        let is_taken = file.secrets.contains_key(name) || file.env.iter().any(|other| other == name);
        is_taken.then_some("`env` or `secrets` also sets it")
    }
}

#[cfg(test)]
mod tests;
