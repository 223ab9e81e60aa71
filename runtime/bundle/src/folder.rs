//! Reads a bundle from the files of a folder, and reports the problems in each.
//!
//! ```text
//! bundle.toml               name, version, description, default plan, settings of `bash`
//! roles/reviewer.md         front matter and instructions
//! contracts/review.json     JSON Schema of an answer or an output
//! plans/default.toml        a plan that a job can select by name
//! tools/rates.toml          a tool: a program or an HTTP request
//! tools/stock.py            a tool that is a Python function
//! programs/count.py         files that its programs need
//! knowledge/prior.jsonl     initial knowledge, one lesson per line
//! skills/pdf/SKILL.md       an Agent Skill, with its other files
//! .mcp.json, mcp.lock.json  MCP servers, and their tools as they were reviewed
//! policy.toml               rules that tighten the operator's policy
//! ```
//!
//! Evals are stored next to them in `evals/`. They are not part of the bundle: only `anthill eval` reads them. A folder
//! of agent files is a bundle too; [`Layout`] selects its files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use anthill_contracts::id::is_name;
use anthill_contracts::job::bundle::{Bundle, DefaultPlan, JSON};
use anthill_contracts::job::workspace::BASH;
use anthill_contracts::ports::mcp::McpServer;
use anthill_contracts::ports::native::NativeNames;
use anthill_contracts::ports::program::{Permits, Program, ProgramFiles};
use anthill_contracts::ports::tool::BundleTool;
use anthill_contracts::text_file;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::parse_file::{self, FileParseError};

mod contracts;
mod fields;
mod grants;
mod knowledge;
mod layout;
pub mod lock;
mod names;
mod orchestrators;
mod plans;
mod programs;
mod python;
mod roles;
mod scripts;
mod servers;
mod skills;
mod tools;

pub use self::layout::{AGENT_FOLDERS, Layout, PART_FOLDERS, ROLES, SKILL_FOLDERS, is_ignored};
pub use self::names::bundle_name;
pub use self::python::defines_function;
pub use self::servers::SERVERS;
pub use self::skills::SKILLS;
pub use self::tools::{TOOLS, ToolFile};

/// The optional manifest file, which names the bundle.
pub const MANIFEST: &str = "bundle.toml";

/// The optional file with a bundle's policy rules.
pub const POLICY: &str = "policy.toml";

const POLICY_BYTES_MAX: usize = 64 * 1024;

/// The folder of the files that programs need.
pub const PROGRAMS: &str = "programs";

/// The folder with the bundle's initial knowledge.
pub const KNOWLEDGE: &str = "knowledge";

/// The contents of a folder's files, by relative path with `/` separators.
pub type Files = BTreeMap<String, Vec<u8>>;

/// The native roles, composers, checks, tools and programs that this runtime offers to a bundle.
#[derive(Debug, Clone, Default)]
pub struct RuntimeCatalog {
    pub natives: NativeNames,
    /// The names of the built-in tools.
    pub tools: BTreeSet<String>,
    /// Checks whether a program with this name or path can be started. If `None`, every program is assumed to exist.
    pub has_program: Option<fn(&str) -> bool>,
    /// Whether to skip validating schemas and templates. Set for the built-in bundle, which a test validates.
    pub skips_checks: bool,
}

/// A problem in a bundle's file, with its location and a remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BundleDiagnostic {
    /// The file's path in the folder.
    pub file: String,
    /// The 1-based line, or 0 for the whole file.
    pub line: usize,
    pub message: String,
    pub remedy: String,
}

impl fmt::Display for BundleDiagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            file,
            line,
            message,
            remedy,
        } = self;
        match line {
            0 => write!(f, "{file}: {message} (remedy: {remedy})"),
            line => write!(f, "{file}:{line}: {message} (remedy: {remedy})"),
        }
    }
}

/// The result of reading a bundle: its contents and diagnostics.
#[derive(Debug, Default)]
pub struct ParsedBundle {
    /// The bundle, which may be incomplete. It is usable only if `flaws` is empty.
    pub bundle: Bundle,
    /// The files that the bundle's programs need.
    pub files: ProgramFiles,
    /// The programs that must be installed on the machine.
    pub installed: BTreeSet<String>,
    /// The enabled servers in `.mcp.json`.
    pub servers: Vec<Arc<McpServer>>,
    /// The names of all servers, including the disabled ones.
    pub server_names: BTreeSet<String>,
    /// The errors, sorted by file and line.
    pub flaws: Vec<BundleDiagnostic>,
    /// Errors that only `bundle check` reports. They do not prevent loading, because the bundle may run on a
    /// machine without a sandbox.
    pub check_errors: Vec<BundleDiagnostic>,
    /// Harmless problems, such as ignored files.
    pub warnings: Vec<BundleDiagnostic>,
    /// Whether a role or plan is missing from the bundle because its file could not be read.
    pub is_partial: bool,
    /// The file of each role, by the role's name.
    pub role_files: BTreeMap<String, String>,
    /// The line on which each plan node is defined, by plan name and node name.
    pub lines: BTreeMap<String, BTreeMap<String, usize>>,
}

/// The contents of `bundle.toml`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Manifest")]
pub struct BundleManifest {
    /// The name of the bundle: a-z, 0-9, - and _.
    pub name: String,
    /// The bundle's version; informational only.
    #[serde(default)]
    pub version: String,
    /// A one-sentence description of the bundle.
    #[serde(default)]
    pub description: String,
    /// The default plans, for jobs that do not specify one.
    #[serde(default)]
    pub usual_plan: Option<DefaultPlan>,
    /// Settings of the commands that agents run in a workspace.
    #[serde(default)]
    pub bash: Option<BashSettings>,
}

/// Settings of the tool `bash`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BashSettings {
    /// Environment variables passed through from the runtime. Agents can read them.
    #[serde(default)]
    pub env: Vec<String>,
    /// Maximum run time that a command can ask for, in seconds. Default: 600.
    pub seconds_max: Option<u32>,
    /// Permissions and resource limits.
    #[serde(default)]
    pub may: Permits,
}

/// Parses and validates a bundle's files.
pub fn read(files: &Files, catalog: &RuntimeCatalog) -> ParsedBundle {
    read_with_tools(files, catalog, &BTreeMap::new())
}

/// Like [`read`], but adds `tools`, unless the files define tools with the same names.
pub fn read_with_tools(
    files: &Files,
    runtime: &RuntimeCatalog,
    tools: &BTreeMap<String, BundleTool>,
) -> ParsedBundle {
    let mut reader = BundleReader {
        files,
        runtime,
        layout: Layout::detect(files),
        agent_files: BTreeSet::new(),
        parsed: ParsedBundle::default(),
        file: String::new(),
        key_lines: BTreeMap::new(),
        invalid_functions: BTreeMap::new(),
        ignored_roles: BTreeMap::new(),
        skills: BTreeMap::new(),
        orchestrators: BTreeMap::new(),
        primary_agents: BTreeSet::new(),
    };
    reader.read_programs();
    reader.read_contracts();
    for (name, tool) in tools {
        reader.add_tool(name, tool.clone(), JSON);
    }
    reader.read_tools();
    reader.read_mcp_tools();
    reader.read_skills();
    reader.read_roles();
    reader.resolve_orchestrators();
    reader.read_plans();
    reader.resolve_skill_scripts();
    reader.read_initial_lessons();
    reader.read_policy();
    reader.read_manifest();
    reader.check_references();
    reader.warn_ignored_files();
    let ParsedBundle { flaws, warnings, .. } = &mut reader.parsed;
    for list in [flaws, warnings] {
        list.sort_by(|one, other| (&one.file, one.line).cmp(&(&other.file, other.line)));
        list.dedup();
    }
    reader.parsed
}

struct BundleReader<'a> {
    files: &'a Files,
    runtime: &'a RuntimeCatalog,
    layout: Layout,
    /// The roles whose files have no `anthill` key.
    agent_files: BTreeSet<String>,
    parsed: ParsedBundle,
    /// The file currently being read.
    file: String,
    /// For each role, the line numbers of its keys `checks`, `takes` and `delegates`.
    key_lines: BTreeMap<String, [usize; 3]>,
    /// The errors of invalid Python tool files, by tool name. Each counts as an error only if a role lists the tool.
    invalid_functions: BTreeMap<String, BundleDiagnostic>,
    /// The errors of ignored agent files, by file stem. Each counts as an error only if a role delegates to that name.
    ignored_roles: BTreeMap<String, BundleDiagnostic>,
    /// The directory of each skill, with a trailing slash.
    skills: BTreeMap<String, String>,
    /// The roles that list a tool for subagents but no `delegates`, with their rules for subagents.
    orchestrators: BTreeMap<String, Vec<(String, bool)>>,
    /// The agents whose files say that they are no subagents.
    primary_agents: BTreeSet<String>,
}

impl<'a> BundleReader<'a> {
    fn error(&mut self, line: usize, message: impl Into<String>, remedy: impl Into<String>) {
        self.parsed.flaws.push(BundleDiagnostic {
            file: self.file.clone(),
            line,
            message: message.into(),
            remedy: remedy.into(),
        });
    }

    fn warn(&mut self, line: usize, message: impl Into<String>, remedy: impl Into<String>) {
        self.parsed.warnings.push(BundleDiagnostic {
            file: self.file.clone(),
            line,
            message: message.into(),
            remedy: remedy.into(),
        });
    }

    fn report_parse_error(&mut self, misread: &FileParseError) {
        self.parsed.is_partial = true;
        self.error(misread.line, misread.message.as_str(), misread.code.remedy);
    }

    /// Returns the path, stem and contents of each file that is directly in `folder` and whose name ends with
    /// `ending`.
    fn files_in(&self, folder: &str, ending: &str) -> Vec<(String, String, &'a [u8])> {
        let files = self.files.iter().filter_map(|(path, bytes)| {
            let name = path
                .strip_prefix(folder)?
                .strip_prefix('/')?
                .strip_suffix(ending)?;
            (!name.contains('/')).then(|| (path.clone(), name.to_owned(), bytes.as_slice()))
        });
        files.collect()
    }

    fn decode_text(&mut self, bytes: &[u8]) -> Option<String> {
        let text = text_file::decode(bytes.to_vec());
        if let Err(error) = &text {
            self.parsed.is_partial = true;
            self.error(0, error.to_string(), "save it as UTF-8");
        }
        text.ok()
    }

    /// Makes `path` the current file and returns whether `name` is valid. An invalid name is reported as an error.
    fn enter_file(&mut self, path: String, name: &str) -> bool {
        self.file = path;
        if !is_name(name) {
            self.parsed.is_partial = true;
            self.error(
                0,
                format!("invalid name `{name}`: expected 1 to 63 characters of a-z, 0-9, - and _"),
                "rename the file",
            );
        }
        is_name(name)
    }

    fn read_manifest(&mut self) {
        MANIFEST.clone_into(&mut self.file);
        let Some(bytes) = self.files.get(MANIFEST) else {
            return self.apply_default_manifest();
        };
        let Some(text) = self.decode_text(bytes) else {
            return;
        };
        let manifest: BundleManifest = match parse_file::parse_toml(&text) {
            Ok(manifest) => manifest,
            Err(misread) => return self.report_parse_error(&misread),
        };
        if !is_name(&manifest.name) {
            let line = line_of(&text, "name");
            let message = format!(
                "invalid name `{}`: expected 1 to 63 characters of a-z, 0-9, - and _",
                manifest.name
            );
            self.error(line, message, "choose another name");
        }
        if let Some(BashSettings {
            env,
            seconds_max,
            may,
        }) = manifest.bash
        {
            let default = Program::new(vec![BASH.to_owned()]);
            let seconds_max = seconds_max.unwrap_or(default.seconds_max);
            let program = Program {
                env,
                seconds_max,
                may,
                ..default
            };
            self.check_program(line_of(&text, BASH), &program);
            self.parsed.bundle.bash = Some(program);
        }
        // If each role has its own inferred plan, no default is needed: the job chooses one.
        let needs_default = manifest.usual_plan.is_some() || !self.parsed.lines.is_empty();
        let bundle = &mut self.parsed.bundle;
        let default = manifest
            .usual_plan
            .unwrap_or_else(|| plans::default_plans(bundle));
        let unknown: Vec<String> = [&default.one, &default.many]
            .into_iter()
            .filter(|name| needs_default && !bundle.plans.is_empty() && !bundle.plans.contains_key(*name))
            .cloned()
            .collect();
        let has_roles = !bundle.roles.is_empty();
        bundle.name = manifest.name;
        bundle.version = manifest.version;
        bundle.description = manifest.description;
        bundle.usual_plan = default;
        // A role that could not be read is already reported for its file.
        if !has_roles && !self.parsed.is_partial {
            self.error(0, "the bundle has no role", "add `roles/NAME.md`");
        }
        if let Some(name) = unknown.first() {
            self.error(
                line_of(&text, "usual_plan"),
                format!("the default plan `{name}` does not exist"),
                format!("add `plans/{name}.toml`, or change `usual_plan`"),
            );
        }
    }

    /// Applies the defaults for a bundle without a manifest. Reports an error if the bundle has no roles either.
    fn apply_default_manifest(&mut self) {
        let reading = &mut self.parsed;
        if reading.bundle.roles.is_empty() && !reading.is_partial {
            let remedy = "create it with `name = \"NAME\"`, or use a directory such as `.claude/agents`";
            return self.error(0, "file not found, and no agent file either", remedy);
        }
        names::DEFAULT_BUNDLE_NAME.clone_into(&mut reading.bundle.name);
        reading.bundle.usual_plan = plans::default_plans(&reading.bundle);
    }

    /// Stores the text of the policy file. Its rules are compiled by the policy engine.
    fn read_policy(&mut self) {
        let Some(bytes) = self.files.get(POLICY) else {
            return;
        };
        POLICY.clone_into(&mut self.file);
        if bytes.len() > POLICY_BYTES_MAX {
            let message = format!(
                "the file has {} bytes; the limit is {POLICY_BYTES_MAX}",
                bytes.len()
            );
            return self.error(0, message, "remove or merge rules");
        }
        // Normalize line endings: approvals are bound to the text of the rules, which must be the same in
        // every checkout.
        self.parsed.bundle.policy = self.decode_text(bytes).map(|text| text.replace("\r\n", "\n"));
    }

    /// Warns about files that look like parts of the bundle but are ignored.
    fn warn_ignored_files(&mut self) {
        const ENDINGS: [(&str, &str); 5] = [
            ("roles/", ".md"),
            ("contracts/", ".json"),
            ("plans/", ".toml"),
            ("tools/", ".toml"),
            ("knowledge/", "prior.jsonl"),
        ];
        let is_read =
            |path: &str| self.layout.is_role_file(path) || defines_function(path, &self.files[path]);
        for path in self.files.keys().filter(|path| !is_read(path)) {
            let folder = ENDINGS.iter().find(|(folder, _)| path.starts_with(folder));
            if let Some((folder, ending)) = folder.filter(|(_, ending)| !path.ends_with(ending)) {
                self.parsed.warnings.push(BundleDiagnostic {
                    file: path.clone(),
                    line: 0,
                    message: match *folder {
                        "tools/" => {
                            "this file is ignored: a tool is `NAME.toml`, or `NAME.py` with a function `NAME`"
                                .to_owned()
                        }
                        _ => format!("this file is ignored: files in `{folder}` must end in `{ending}`"),
                    },
                    remedy: "rename or move it".to_owned(),
                });
            }
        }
    }
}

/// Returns the 1-based line of a key, or 1 if it is not found.
fn line_of(text: &str, key: &str) -> usize {
    let is_key = |line: &str| {
        let rest = line.trim_start().trim_start_matches(['[', '{']).strip_prefix(key);
        rest.is_some_and(|rest| rest.trim_start().starts_with([':', '=', ']']))
    };
    text.lines().position(is_key).map_or(1, |line| line + 1)
}

#[cfg(test)]
mod tests;
