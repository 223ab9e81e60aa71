//! The tools of a bundle: each file `tools/NAME.toml` names a program, or a page that is read over HTTP.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::job::bundle::{JSON, RoleSpec, Run, TEXT, role_of_tool};
use anthill_contracts::ports::program::{Permits, Program};
use anthill_contracts::ports::tool::{EffectClass, HttpCall, OwnTool, ToolRun};
use anthill_contracts::secret::SecretRef;
use anthill_text::page_url;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{Reader, line_of};
use crate::written::{self, Format, hint};

/// The folder of the tools.
pub const TOOLS: &str = "tools";

/// Longest wait for a page that says nothing of it, in seconds.
const PAGE_SECONDS: u32 = 30;

/// A tool definition. It has either `program` or `url`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ToolFile {
    /// A one-sentence description of the tool, shown to models.
    description: String,
    /// The tool's version; informational only.
    #[serde(default)]
    version: String,
    /// The tool's effect class.
    effect: Effect,
    /// The contract for the arguments, which must describe an object. If omitted, the tool takes no arguments.
    #[serde(default)]
    arguments: Option<String>,
    /// The contract for the result: a file in `contracts`, `text` or `json`.
    #[serde(default = "text")]
    result: String,
    /// The program and its arguments. It runs in the bundle's directory, reads the call's arguments as one JSON object
    /// from standard input, and writes the result to standard output. Exit code 0 means success.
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
    /// The URL to fetch with `GET`. After the host, `{name}` is replaced by the argument of that name.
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
}

impl TryFrom<String> for Effect {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.as_str() {
            "pure" => Ok(Self(EffectClass::Pure)),
            "read" => Ok(Self(EffectClass::Read)),
            _ => Err(format!(
                "invalid effect `{text}`: expected `pure` or `read`, because a tool's writes cannot be recorded or undone"
            )),
        }
    }
}

impl Reader<'_> {
    /// The tools that the bundle brings, each with the role in which nodes of a plan call it.
    pub(super) fn own_tools(&mut self) {
        for (path, name, bytes) in self.named(TOOLS, ".toml") {
            if !self.begin(path, &name) {
                continue;
            }
            let Some(text) = self.text(bytes) else { continue };
            match written::parse::<ToolFile>(Format::Toml, &text) {
                Ok(file) => self.own_tool(&name, &text, file),
                Err(misread) => self.misread(&misread),
            }
        }
    }

    fn own_tool(&mut self, name: &str, text: &str, file: ToolFile) {
        let at = |key: &str| line_of(text, key);
        if self.known.tools.contains(name) {
            self.flaw(
                0,
                format!("`{name}` is the name of a built-in tool"),
                "rename the file",
            );
        }
        let arguments = match &file.arguments {
            Some(contract) => self.schema(contract, at("arguments")),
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
            self.flaw(at("arguments"), message, remedy);
        }
        let result = self.schema(&file.result, at("result"));
        let (effect, makes) = (file.effect.0, file.result.clone());
        let (description, version) = (file.description.clone(), file.version.clone());
        let run = self.tool_run(file, arguments.as_deref(), &at);
        let (Some(arguments), Some(result), Some(run)) = (arguments, result, run) else {
            // A plan that names it is not to blame.
            self.reading.is_partial = true;
            return;
        };
        let role = RoleSpec {
            description: description.clone(),
            run: Run::Tool(name.to_owned()),
            tools: vec![name.to_owned()],
            output: makes.clone(),
            ..RoleSpec::default()
        };
        let tool = OwnTool {
            description,
            version,
            effect,
            arguments,
            result: (makes != TEXT).then_some(result),
            run,
        };
        let bundle = &mut self.reading.bundle;
        bundle.roles.insert(role_of_tool(name), Arc::new(role));
        bundle.tools.insert(name.to_owned(), Arc::new(tool));
    }

    /// The schema of a contract.
    fn schema(&mut self, contract: &str, line: usize) -> Option<Arc<Value>> {
        if matches!(contract, TEXT | JSON) {
            return Some(Arc::new(json!({})));
        }
        let schema = self.reading.bundle.contracts.get(contract).cloned();
        // What is wrong with its file is told there.
        if schema.is_none() && !self.files.contains_key(&format!("contracts/{contract}.json")) {
            self.no_contract(contract, line);
        }
        schema
    }

    /// How a tool is carried out.
    fn tool_run(
        &mut self,
        file: ToolFile,
        arguments: Option<&Value>,
        at: &dyn Fn(&str) -> usize,
    ) -> Option<ToolRun> {
        let is_of_program =
            !file.env.is_empty() || !file.secrets.is_empty() || file.may != Permits::default();
        let is_of_page = !file.hosts.is_empty() || !file.headers.is_empty();
        if file.effect.0 == EffectClass::Pure && (file.url.is_some() || file.may.network) {
            let message =
                "a tool that uses the network cannot be `pure`: its result may change between calls";
            self.flaw(at("effect"), message, "set `effect = \"read\"`");
        }
        match (file.program, file.url) {
            (Some(argv), None) if !is_of_page => {
                let usual = Program::new(argv);
                let program = Program {
                    env: file.env,
                    secrets: file.secrets,
                    may: file.may,
                    seconds_max: file.seconds_max.unwrap_or(usual.seconds_max),
                    ..usual
                };
                if program.argv.first().is_none_or(String::is_empty) {
                    let message = "invalid program: expected at least a program name";
                    self.flaw(at("program"), message, "write `program = [NAME, ARGUMENT..]`");
                }
                self.program(at("program"), &program);
                Some(ToolRun::Program(program))
            }
            (None, Some(url)) if !is_of_program => {
                let page = HttpCall {
                    url,
                    hosts: file.hosts,
                    headers: file.headers,
                    seconds_max: file.seconds_max.unwrap_or(PAGE_SECONDS),
                };
                self.page(&page, arguments, at);
                Some(ToolRun::Http(page))
            }
            (Some(_), None) => {
                let message = "`hosts` and `headers` apply only to a tool with a `url`";
                self.flaw(at("program"), message, "remove them");
                None
            }
            (None, Some(_)) => {
                let message = "`env`, `secrets` and `may` apply only to a tool with a `program`";
                self.flaw(
                    at("url"),
                    message,
                    "remove them; use `headers` for the secrets of an HTTP tool",
                );
                None
            }
            (Some(_), Some(_)) | (None, None) => {
                let message = "a tool must have exactly one of `program` and `url`";
                self.flaw(
                    0,
                    message,
                    "write `program = [NAME, ARGUMENT..]`, or `url` with `hosts`",
                );
                None
            }
        }
    }

    /// Whether a page can be asked for.
    fn page(&mut self, page: &HttpCall, arguments: Option<&Value>, at: &dyn Fn(&str) -> usize) {
        self.seconds_max(at("seconds_max"), page.seconds_max);
        let has_host = |host: &String| {
            let url = page_url::filled(&format!("https://{host}/"), &Map::new());
            url.is_ok_and(|url| page_url::refusal(&url, std::slice::from_ref(host)).is_none())
        };
        if let Some(host) = page.hosts.iter().find(|host| !has_host(host)) {
            let message = format!("invalid host `{host}`: expected a name such as `api.example.org`");
            self.flaw(at("hosts"), message, "omit `https://`; a port is optional");
            return;
        }
        let refused = match page_url::filled(&page.url, &Map::new()) {
            Ok(url) => page_url::refusal(&url, &page.hosts),
            Err(refused) => Some(refused),
        };
        if let Some(message) = refused {
            let remedy = "use a URL such as `https://api.example.org/rates/{day}`, and list `api.example.org` in `hosts`";
            self.flaw(at("url"), message, remedy);
        }
        let properties = arguments.and_then(|schema| schema.get("properties")?.as_object());
        let known: Vec<&str> = properties
            .into_iter()
            .flatten()
            .map(|(name, _)| name.as_str())
            .collect();
        let unknown = page_url::placeholders(&page.url).find(|name| !known.contains(name));
        if let Some(name) = unknown.filter(|_| arguments.is_some()) {
            let message = format!(
                "`url` uses `{{{name}}}`, which is not one of the arguments{}",
                hint(name, &known)
            );
            self.flaw(at("url"), message, "use a property of the `arguments` contract");
        }
        if let Some(name) = page.headers.keys().find(|name| !page_url::is_header(name)) {
            let message = format!("invalid header `{name}`: expected a name such as `authorization`");
            let remedy =
                "use letters, digits and `-`, and omit headers that are set automatically, such as `host`";
            self.flaw(at("headers"), message, remedy);
        }
    }
}

#[cfg(test)]
mod tests;
