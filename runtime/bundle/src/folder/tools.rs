//! Reads a bundle's tools. Each file `tools/NAME.toml` defines a program or an HTTP request.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::job::bundle::{EVERY_TOOL, JSON, TEXT};
use anthill_contracts::ports::program::{Permits, Program};
use anthill_contracts::ports::tool::{
    BundleTool, EffectClass, HttpCall, HttpMethod, Repeats, Success, ToolRun,
};
use anthill_contracts::secret::SecretRef;
use anthill_text::network::NetworkRules;
use anthill_text::page_url;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use self::undo::UndoFile;
use self::writes::{KeyFile, ProbeFile};
use super::programs::is_host;
use super::{BundleReader, line_of};
use crate::parse_file::{self, hint};
use crate::roles::optional_tools;

mod undo;
mod writes;

pub const TOOLS: &str = "tools";

/// The default timeout of an HTTP tool.
const DEFAULT_HTTP_SECONDS: u32 = 30;

/// A tool definition. It has either `program` or `url`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ToolFile {
    /// A one-sentence description of the tool, shown to models.
    pub(super) description: String,
    /// The tool's version; informational only.
    #[serde(default)]
    version: String,
    /// The tool's effect class.
    effect: Effect,
    /// The name of a contract for the arguments, or the JSON Schema itself. It must describe an object.
    /// If omitted, the tool takes no arguments.
    #[serde(default)]
    #[schemars(extend("type" = ["string", "object", "null"]))]
    pub(super) arguments: Option<Value>,
    /// The contract for the result: a file in `contracts`, `text` or `json`.
    #[serde(default = "text")]
    result: String,
    /// The program and its arguments. It runs in the bundle's directory, reads the call's arguments as one JSON object
    /// from standard input, and writes the result to standard output. Exit code 0 means success. A tool that
    /// writes exits with 65 to reject a call without changing anything.
    #[serde(default)]
    program: Option<Vec<String>>,
    /// Program tools: environment variables passed through from the runtime.
    #[serde(default)]
    env: Vec<String>,
    /// Program tools: environment variables that contain secrets, each as `env:NAME` or `file:/PATH`.
    #[serde(default)]
    secrets: BTreeMap<String, SecretRef>,
    /// Program tools: permissions and resource limits.
    #[serde(default)]
    may: Permits,
    /// The URL to request. After the host, `{name}` is replaced by the argument of that name, and in a tool that writes,
    /// `{idempotency_key}` by the call's key.
    #[serde(default)]
    url: Option<String>,
    /// HTTP tools: the allowed hosts, including redirect targets, such as `api.example.org`.
    #[serde(default)]
    hosts: Vec<String>,
    /// HTTP tools: headers that contain secrets, each as `env:NAME` or `file:/PATH`. They are sent only to the host of
    /// `url`.
    #[serde(default)]
    headers: BTreeMap<String, SecretRef>,
    /// Timeout in seconds. Default: 600 for a program tool, 30 for an HTTP tool.
    #[serde(default)]
    seconds_max: Option<u32>,
    /// HTTP tools: `GET` for a read; `POST` (the default), `PUT`, `PATCH` or `DELETE` for a write. A write's JSON body holds
    /// the arguments that `url` does not use.
    #[serde(default)]
    method: Option<HttpMethod>,
    /// Write tools: how the call's idempotency key is passed. Required for `idempotent_write`.
    #[serde(default)]
    key: Option<KeyFile>,
    /// A read that finds out whether a call took effect. Required for `probeable_write`, and allowed only there.
    #[serde(default)]
    probe: Option<ProbeFile>,
    /// Write tools: the call that undoes this one.
    #[serde(default)]
    undo: Option<UndoFile>,
    /// Write tools: whether consecutive identical calls by a model are all sent, as when adding an item to a
    /// cart twice.
    #[serde(default)]
    repeatable: bool,
    /// Write tools: the arguments that identify a write which must happen only once in a job and its live forks, such as
    /// `["order"]`.
    #[serde(default)]
    once: Vec<String>,
    /// The condition that the JSON result of a successful call meets, such as `{ at = "/ok" }`.
    #[serde(default)]
    success: Option<Success>,
    /// HTTP tools that write: whether the body is sent as `application/x-www-form-urlencoded`.
    #[serde(default)]
    form: bool,
}

impl ToolFile {
    /// Builds a program with the tool's environment, permissions and timeout.
    fn build_program(&self, argv: &[String]) -> Program {
        let default = Program::new(argv.to_vec());
        Program {
            env: self.env.clone(),
            secrets: self.secrets.clone(),
            may: self.may.clone(),
            seconds_max: self.seconds_max.unwrap_or(default.seconds_max),
            ..default
        }
    }

    /// Builds a request with the tool's hosts, headers and timeout.
    fn build_request(&self, url: &str, method: HttpMethod) -> HttpCall {
        HttpCall {
            url: url.to_owned(),
            hosts: self.hosts.clone(),
            headers: self.headers.clone(),
            seconds_max: self.seconds_max.unwrap_or(DEFAULT_HTTP_SECONDS),
            method,
            form: self.form && !method.is_get(),
        }
    }
}

/// A tool file that is being checked.
struct ToolSource<'a> {
    text: &'a str,
    file: &'a ToolFile,
    /// The schema of the arguments; `None` if it is invalid.
    arguments: Option<&'a Value>,
}

impl ToolSource<'_> {
    fn line(&self, key: &str) -> usize {
        key_line(self.text, key)
    }
}

/// Returns the line of a key, which may also be written as `key.field = ..` or `[key.field]`.
fn key_line(text: &str, key: &str) -> usize {
    line_of(&text.replace(&format!("{key}."), &format!("{key}=")), key)
}

/// Returns the names of an object schema's properties.
fn property_names(schema: &Value) -> Vec<&str> {
    let properties = schema["properties"].as_object().into_iter().flatten();
    properties.map(|(name, _)| name.as_str()).collect()
}

fn is_json_pointer(text: &str) -> bool {
    let is_escape = |rest: &str| rest.starts_with(['0', '1']);
    (text.is_empty() || text.starts_with('/')) && text.split('~').skip(1).all(is_escape)
}

fn text() -> String {
    TEXT.to_owned()
}

/// A tool's effect class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(with = "EffectForm")]
struct Effect(EffectClass);

/// The effect class of a tool.
#[derive(JsonSchema)]
#[serde(rename_all = "snake_case")]
#[expect(dead_code, reason = "only its schema is used")]
enum EffectForm {
    /// The result depends only on the arguments, so identical calls share one result.
    Pure,
    /// Reads external state without changing it.
    Read,
    /// Writes, and the receiver ignores a repeated idempotency key. Needs `key`.
    IdempotentWrite,
    /// Writes, and a probe can find out whether a call took effect. Needs `probe`.
    ProbeableWrite,
    /// Writes, and is never repeated automatically. Needs approval by default.
    Irreversible,
}

impl TryFrom<String> for Effect {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.as_str() {
            "pure" => Ok(Self(EffectClass::Pure)),
            "read" => Ok(Self(EffectClass::Read)),
            "idempotent_write" => Ok(Self(EffectClass::IdempotentWrite)),
            "probeable_write" => Ok(Self(EffectClass::ProbeableWrite)),
            "irreversible" => Ok(Self(EffectClass::Irreversible)),
            _ => Err(format!(
                "invalid effect `{text}`: expected `pure`, `read`, `idempotent_write`, `probeable_write` or `irreversible`"
            )),
        }
    }
}

impl BundleReader<'_> {
    /// Reads the bundle's tools, and adds a wrapper role for each, through which plan nodes call it.
    pub(super) fn read_tools(&mut self) {
        let mut undone = Vec::new();
        for (path, name, bytes) in self.files_in(TOOLS, ".toml") {
            if !self.enter_file(path, &name) {
                continue;
            }
            let Some(text) = self.decode_text(bytes) else {
                continue;
            };
            match parse_file::parse_toml::<ToolFile>(&text) {
                Ok(file) => {
                    self.read_tool(&name, &text, &file);
                    undone.extend(file.undo.map(|undo| (name, key_line(&text, "undo"), undo)));
                }
                Err(misread) => self.report_parse_error(&misread),
            }
        }
        for (path, name, text, file) in self.python_tools() {
            if self.enter_file(path, &name) {
                self.read_tool(&name, &text, &file);
                undone.extend(file.undo.map(|undo| (name, key_line(&text, "undo"), undo)));
            }
        }
        for (name, line, undo) in undone {
            self.resolve_undo(&name, line, undo);
        }
    }

    /// If a role lists `*`, warns about the write tools that it does not also list by name, because `*` does
    /// not grant them. Undo tools are exempt.
    pub(super) fn warn_ungranted_writes(&mut self, listed: &[String], line: usize) {
        let tools = &self.parsed.bundle.tools;
        let lists = |name: &str| listed.iter().any(|tool| tool == name);
        let undoes = |name: &str| {
            let mut undos = tools.values().filter_map(|tool| tool.undo.as_ref());
            undos.any(|undo| undo.tool == name)
        };
        let missed: Vec<String> = tools
            .iter()
            .filter(|(name, tool)| tool.effect.writes() && !lists(name) && !undoes(name))
            .map(|(name, _)| format!("`{name}`"))
            .collect();
        if lists(EVERY_TOOL) && !missed.is_empty() {
            let message = format!(
                "`*` does not grant tools that write, so this role cannot call {}",
                missed.join(", ")
            );
            self.warn(line, message, "name each tool that the role needs in `tools`");
        }
    }

    fn read_tool(&mut self, name: &str, text: &str, file: &ToolFile) {
        let at = |key: &str| line_of(text, key);
        if self.runtime.tools.contains(name) && optional_tools().all(|optional| optional != name) {
            self.error(
                0,
                format!("`{name}` is the name of a built-in tool"),
                "rename the file",
            );
        }
        let arguments = match &file.arguments {
            Some(given) => self.argument_schema(given, at("arguments")),
            None => Some(Arc::new(
                json!({ "type": "object", "additionalProperties": false }),
            )),
        };
        if let Some(schema) = arguments.as_ref().filter(|schema| schema["type"] != "object") {
            let message = format!(
                "invalid arguments contract: expected an object, found {}",
                schema["type"]
            );
            let remedy = "wrap it: {\"type\": \"object\", \"properties\": ..}";
            self.error(at("arguments"), message, remedy);
        }
        let result = self.contract_schema(&file.result, at("result"));
        let source = ToolSource {
            text,
            file,
            arguments: arguments.as_deref(),
        };
        self.check_network(&source);
        let run = self.build_tool_run(&source);
        let key = run.as_ref().and_then(|run| self.idempotency_key(&source, run));
        let probe = run.as_ref().and_then(|run| self.build_probe(&source, run));
        let (Some(arguments), Some(result), Some(run)) = (arguments.clone(), result, run) else {
            // Mark the bundle as partial, so that plans that use this tool cause no follow-up errors.
            self.parsed.is_partial = true;
            return;
        };
        let mut tool = BundleTool {
            description: file.description.clone(),
            version: file.version.clone(),
            effect: file.effect.0,
            arguments,
            result: (file.result != TEXT).then_some(result),
            run,
            key,
            probe,
            // Set by `resolve_undo` once all tools are known.
            undo: None,
            repeats: Repeats::Equal,
            success: file.success.clone(),
        };
        match Repeats::of(file.repeatable, &file.once, &tool) {
            Ok(repeats) => tool.repeats = repeats,
            Err(problem) => self.error(
                at("once").max(at("repeatable")),
                problem,
                "correct or remove the key",
            ),
        }
        if let Some(success) = file
            .success
            .as_ref()
            .filter(|success| !is_json_pointer(&success.at))
        {
            let message = format!(
                "invalid `at` in `success`: `{}` is not a JSON pointer",
                success.at
            );
            self.error(source.line("success"), message, "write a path such as `/ok`");
        }
        if file.form && (file.url.is_none() || !file.effect.0.writes()) {
            self.error(
                at("form"),
                "`form` applies only to a tool that writes to a `url`",
                "remove it",
            );
        }
        self.add_tool(name, tool, &file.result);
    }

    /// Adds a tool, and the role through which plan nodes call it.
    pub(super) fn add_tool(&mut self, name: &str, tool: BundleTool, output: &str) {
        self.parsed.bundle.add_tool(name, tool, output);
    }

    /// Returns the schema of a named contract, and reports it if it is missing.
    pub(super) fn contract_schema(&mut self, contract: &str, line: usize) -> Option<Arc<Value>> {
        if matches!(contract, TEXT | JSON) {
            return Some(Arc::new(json!({})));
        }
        let schema = self.parsed.bundle.contracts.get(contract).cloned();
        // An invalid contract is already reported for its file.
        if schema.is_none() && !self.files.contains_key(&format!("contracts/{contract}.json")) {
            self.report_missing_contract(contract, line);
        }
        schema
    }

    /// Checks the network access of a tool that is declared not to write.
    fn check_network(&mut self, source: &ToolSource<'_>) {
        let file = source.file;
        if file.effect.0 == EffectClass::Pure && (file.url.is_some() || !file.may.network.is_off()) {
            let message =
                "a tool that uses the network cannot be `pure`: its result may change between calls";
            self.error(source.line("effect"), message, "set `effect = \"read\"`");
        }
        if file.effect.0 == EffectClass::Read && file.may.network.is_open() {
            let message =
                "a `read` tool with an open network can write to any server without record or approval";
            let remedy = "list its hosts, as in `may = { network = [\"api.example.org\"] }`, or declare a write effect";
            self.warn(source.line("may"), message, remedy);
        }
    }

    /// Checks the settings of a tool's program or request, and builds it.
    fn build_tool_run(&mut self, source: &ToolSource<'_>) -> Option<ToolRun> {
        let file = source.file;
        let at = |key| source.line(key);
        // An HTTP tool with a program as its probe may have program settings, and vice versa.
        let probe = file.probe.as_ref();
        let is_of_program =
            (!file.env.is_empty() || !file.secrets.is_empty() || file.may != Permits::default())
                && probe.is_none_or(|probe| probe.program.is_none());
        let is_of_page = (!file.hosts.is_empty() || !file.headers.is_empty())
            && probe.is_none_or(|probe| probe.url.is_none());
        match (&file.program, &file.url) {
            (Some(argv), None) if !is_of_page => {
                if file.method.is_some() {
                    self.error(
                        at("method"),
                        "`method` applies only to a tool with a `url`",
                        "remove it",
                    );
                }
                let program = file.build_program(argv);
                self.check_program_name(at("program"), argv);
                self.check_program(at("program"), &program);
                Some(ToolRun::Program(program))
            }
            (None, Some(url)) if !is_of_program => {
                let page = file.build_request(url, self.http_method(source));
                self.check_seconds_max(at("seconds_max"), page.seconds_max);
                self.check_hosts_and_headers(source);
                self.check_url(source, url, at("url"));
                Some(ToolRun::Http(page))
            }
            (Some(_), None) => {
                let message = "`hosts` and `headers` apply only to a tool with a `url`";
                self.error(at("program"), message, "remove them");
                None
            }
            (None, Some(_)) => {
                let message = "`env`, `secrets` and `may` apply only to a tool with a `program`";
                self.error(
                    at("url"),
                    message,
                    "remove them; use `headers` for the secrets of an HTTP tool",
                );
                None
            }
            (Some(_), Some(_)) | (None, None) => {
                let message = "a tool must have exactly one of `program` and `url`";
                self.error(
                    0,
                    message,
                    "write `program = [NAME, ARGUMENT..]`, or `url` with `hosts`",
                );
                None
            }
        }
    }

    fn check_program_name(&mut self, line: usize, argv: &[String]) {
        if argv.first().is_none_or(String::is_empty) {
            let message = "invalid program: expected at least a program name";
            self.error(line, message, "write `program = [NAME, ARGUMENT..]`");
        }
    }

    fn check_hosts_and_headers(&mut self, source: &ToolSource<'_>) {
        let file = source.file;
        if let Some(host) = file.hosts.iter().find(|host| !is_host(host)) {
            let message = format!("invalid host `{host}`: expected a name such as `api.example.org`");
            self.error(
                source.line("hosts"),
                message,
                "omit `https://`; a port is optional",
            );
        }
        if let Some(name) = file
            .headers
            .keys()
            .find(|name| !page_url::is_allowed_header(name))
        {
            let message = format!("invalid header `{name}`: expected a name such as `authorization`");
            let remedy =
                "use letters, digits and `-`, and omit headers that are set automatically, such as `host`";
            self.error(source.line("headers"), message, remedy);
        }
    }

    /// Checks the URL of a tool or its probe against the tool's hosts and arguments.
    fn check_url(&mut self, source: &ToolSource<'_>, url: &str, line: usize) {
        let file = source.file;
        let mut listing = NetworkRules::default();
        let rejected = match page_url::expand(url, &Map::new()) {
            Ok(url)
                if url.scheme() == "http"
                    && url.domain().is_some_and(|name| listing.allow(name).is_ok())
                    && listing.rejection_reason(&url, &file.hosts).is_none() =>
            {
                self.warn(line, "plain `http` to a name works only where the operator lists that name in `network.private`", "use `https` for a public host");
                None
            }
            // An invalid host is reported separately, at its own line.
            Ok(url) => {
                page_url::rejection_reason(&url, &file.hosts).filter(|_| file.hosts.iter().all(is_host))
            }
            Err(rejected) => Some(rejected),
        };
        if let Some(message) = rejected {
            let remedy = "use a URL such as `https://api.example.org/rates/{day}`, and list `api.example.org` in `hosts`; plain `http` needs the port there";
            self.error(line, message, remedy);
        }
        let Some(mut known) = source.arguments.map(property_names) else {
            return;
        };
        if file.effect.0.writes() {
            let key = page_url::KEY_PLACEHOLDER;
            if known.contains(&key) && page_url::placeholders(url).any(|name| name == key) {
                let message = format!("`{{{key}}}` is the call's key, but an argument has the same name");
                self.error(line, message, "rename or remove the argument");
            }
            known.push(key);
        }
        if let Some(name) = page_url::placeholders(url).find(|name| !known.contains(name)) {
            let message = format!(
                "`url` uses `{{{name}}}`, which is not one of the arguments{}",
                hint(name, &known)
            );
            self.error(line, message, "use a property of the `arguments` contract");
        }
    }
}

#[cfg(test)]
mod tests;
