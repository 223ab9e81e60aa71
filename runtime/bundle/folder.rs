//! Reads a bundle from the files of a folder, and says what is wrong with each.
//!
//! ```text
//! bundle.toml               name, version, description, usual plan
//! roles/reviewer.md         front matter and instructions
//! contracts/review.json     JSON Schema of an answer or an output
//! plans/default.toml        a plan that a job can ask for by name
//! tools/rates.toml          a tool: a program or an HTTP request
//! programs/count.py         files that its programs need
//! knowledge/prior.jsonl     what is known from the start, one lesson a line
//! policy.toml               rules that tighten the operator's policy
//! ```
//!
//! Evals lie beside them in `evals/`. They are no part of the bundle: only `anthill eval` reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::is_name;
use anthill_contracts::job::bundle::{
    Bundle, CheckSpec, EVERY_TOOL, JSON, Prior, RoleInput, RoleSpec, Run, TEXT, UsualPlan,
};
use anthill_contracts::job::plan::{NodeKind, Plan, PlanNode};
use anthill_contracts::job::spec::ReviewSpec;
use anthill_contracts::ports::model::{ModelSettings, ToolChoice};
use anthill_contracts::ports::native::NativeNames;
use anthill_contracts::ports::program::{Network, Program, ProgramFiles, Speech};
use anthill_contracts::text_file;
use anthill_text::page_url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::contract::Contract;
use crate::front_matter::{self, FrontMatter, Own, RoleFile};
use crate::join::{self, JOIN};
use crate::roles::{OPINION, is_told, works};
use crate::templates::{self, Slot};
use crate::written::{self, Format, Misread, Place};

mod tools;

pub use self::tools::{TOOLS, ToolFile};

/// The file that makes a folder a bundle.
pub const MANIFEST: &str = "bundle.toml";

/// The optional file with a bundle's policy rules.
pub const POLICY: &str = "policy.toml";

/// Maximum size of that file.
const POLICY_BYTES_MAX: usize = 64 * 1024;

/// The folder of the files that programs need.
pub const PROGRAMS: &str = "programs";

/// The folder of what is known from the start.
pub const KNOWLEDGE: &str = "knowledge";

/// What the tools of coding assistants are called here. Those without a counterpart are not offered.
const FOREIGN_TOOLS: [(&str, &str); 4] = [
    ("Read", "read_file"),
    ("Grep", "search"),
    ("Glob", "list_files"),
    ("LS", "list_files"),
];

/// The files of a folder: their paths below it, with `/`, and what they hold.
pub type Files = BTreeMap<String, Vec<u8>>;

/// What bundles can name of the program that runs them.
#[derive(Debug, Clone, Default)]
pub struct Known {
    /// Native parts.
    pub natives: NativeNames,
    /// Tools.
    pub tools: BTreeSet<String>,
    /// Whether a program of this name or path can be started; everything counts as one where this is left out.
    pub has_program: Option<fn(&str) -> bool>,
    /// Whether to skip checking schemas and templates, because a test checks them.
    pub skips_checks: bool,
}

/// Something that is wrong with a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Flaw {
    /// Its path in the folder.
    pub file: String,
    /// The line, from 1; 0 where the whole file is meant.
    pub line: usize,
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
}

impl fmt::Display for Flaw {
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

/// What was read of a folder.
#[derive(Debug, Default)]
pub struct Reading {
    /// The bundle as far as it could be read; good for work only where there are no flaws.
    pub bundle: Bundle,
    /// The files that its programs need.
    pub files: ProgramFiles,
    /// The programs that it needs to find on the machine.
    pub installed: BTreeSet<String>,
    /// What is wrong, by file and line.
    pub flaws: Vec<Flaw>,
    /// What was passed over and harms nothing.
    pub warnings: Vec<Flaw>,
    /// Whether some role or plan is missing in the bundle, because its file could not be read.
    pub is_partial: bool,
    /// The lines on which the nodes of plans are named, by the plan's and the node's name.
    pub lines: BTreeMap<String, BTreeMap<String, usize>>,
}

/// The contents of `bundle.toml`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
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
    pub usual_plan: Option<UsualPlan>,
}

/// Reads a bundle.
pub fn read(files: &Files, known: &Known) -> Reading {
    let mut reader = Reader {
        files,
        known,
        reading: Reading::default(),
        file: String::new(),
        places: BTreeMap::new(),
    };
    reader.programs();
    reader.contracts();
    reader.own_tools();
    reader.roles();
    reader.plans();
    reader.prior();
    reader.policy();
    reader.manifest();
    reader.references();
    reader.unread();
    let Reading { flaws, warnings, .. } = &mut reader.reading;
    for list in [flaws, warnings] {
        list.sort_by(|one, other| (&one.file, one.line).cmp(&(&other.file, other.line)));
    }
    reader.reading
}

struct Reader<'a> {
    files: &'a Files,
    known: &'a Known,
    reading: Reading,
    /// The file that is read.
    file: String,
    /// On which lines roles say what concerns others: by their `checks`, and by what each `takes`.
    places: BTreeMap<String, (usize, usize)>,
}

impl<'a> Reader<'a> {
    fn flaw(&mut self, line: usize, message: impl Into<String>, remedy: impl Into<String>) {
        self.reading.flaws.push(Flaw {
            file: self.file.clone(),
            line,
            message: message.into(),
            remedy: remedy.into(),
        });
    }

    fn warn(&mut self, line: usize, message: impl Into<String>, remedy: impl Into<String>) {
        self.reading.warnings.push(Flaw {
            file: self.file.clone(),
            line,
            message: message.into(),
            remedy: remedy.into(),
        });
    }

    fn misread(&mut self, misread: &Misread) {
        self.reading.is_partial = true;
        self.flaw(misread.line, misread.message.as_str(), misread.code.remedy);
    }

    /// The files of a subfolder with an ending, each with the name that it gives what it holds.
    fn named(&self, folder: &str, ending: &str) -> Vec<(String, String, &'a [u8])> {
        let files = self.files.iter().filter_map(|(path, bytes)| {
            let name = path
                .strip_prefix(folder)?
                .strip_prefix('/')?
                .strip_suffix(ending)?;
            (!name.contains('/')).then(|| (path.clone(), name.to_owned(), bytes.as_slice()))
        });
        files.collect()
    }

    fn text(&mut self, bytes: &[u8]) -> Option<String> {
        let text = text_file::decode(bytes.to_vec());
        if let Err(error) = &text {
            self.reading.is_partial = true;
            self.flaw(0, error.to_string(), "save it as UTF-8");
        }
        text.ok()
    }

    /// Begins with a file of a name that something can have.
    fn begin(&mut self, path: String, name: &str) -> bool {
        self.file = path;
        if !is_name(name) {
            self.reading.is_partial = true;
            self.flaw(
                0,
                format!("invalid name `{name}`: expected 1 to 63 characters of a-z, 0-9, - and _"),
                "rename the file",
            );
        }
        is_name(name)
    }

    fn manifest(&mut self) {
        MANIFEST.clone_into(&mut self.file);
        let Some(bytes) = self.files.get(MANIFEST) else {
            return self.flaw(0, "file not found", "create it with `name = \"NAME\"`");
        };
        let Some(text) = self.text(bytes) else { return };
        let manifest: Manifest = match written::parse(Format::Toml, &text) {
            Ok(manifest) => manifest,
            Err(misread) => return self.misread(&misread),
        };
        if !is_name(&manifest.name) {
            let line = line_of(&text, "name");
            let message = format!(
                "invalid name `{}`: expected 1 to 63 characters of a-z, 0-9, - and _",
                manifest.name
            );
            self.flaw(line, message, "choose another name");
        }
        let bundle = &mut self.reading.bundle;
        let only = || {
            let name = bundle.plans.keys().next().filter(|_| bundle.plans.len() == 1);
            name.cloned().unwrap_or_else(|| "default".to_owned())
        };
        let usual = manifest.usual_plan.unwrap_or_else(|| UsualPlan {
            one: only(),
            many: only(),
        });
        let unknown: Vec<String> = [&usual.one, &usual.many]
            .into_iter()
            .filter(|name| !bundle.plans.is_empty() && !bundle.plans.contains_key(*name))
            .cloned()
            .collect();
        let has_roles = !bundle.roles.is_empty();
        bundle.name = manifest.name;
        bundle.version = manifest.version;
        bundle.description = manifest.description;
        bundle.usual_plan = usual;
        // One that could not be read is told of in its own file.
        if !has_roles && !self.reading.is_partial {
            self.flaw(0, "the bundle has no role", "add `roles/NAME.md`");
        }
        if let Some(name) = unknown.first() {
            self.flaw(
                line_of(&text, "usual_plan"),
                format!("the default plan `{name}` does not exist"),
                format!("add `plans/{name}.toml`, or change `usual_plan`"),
            );
        }
    }

    /// Stores the text of the policy file. Its rules are compiled by the policy engine.
    fn policy(&mut self) {
        let Some(bytes) = self.files.get(POLICY) else {
            return;
        };
        POLICY.clone_into(&mut self.file);
        if bytes.len() > POLICY_BYTES_MAX {
            let message = format!(
                "the file has {} bytes; the limit is {POLICY_BYTES_MAX}",
                bytes.len()
            );
            return self.flaw(0, message, "remove or merge rules");
        }
        // Approvals are bound to the text of rules, which must not depend on how a checkout ends its lines.
        self.reading.bundle.policy = self.text(bytes).map(|text| text.replace("\r\n", "\n"));
    }

    fn programs(&mut self) {
        let prefix = format!("{PROGRAMS}/");
        let own = self.files.iter().filter(|(path, _)| path.starts_with(&prefix));
        let files: BTreeMap<String, Blob> = own
            .map(|(path, bytes)| (path.clone(), Blob::new(bytes.clone())))
            .collect();
        let addresses: BTreeMap<String, Digest> = files
            .iter()
            .map(|(path, blob)| (path.clone(), blob.digest()))
            .collect();
        self.reading.files = ProgramFiles::new(files);
        self.reading.bundle.files = addresses;
    }

    fn roles(&mut self) {
        for (path, name, bytes) in self.named("roles", ".md") {
            self.file = path;
            let Some(text) = self.text(bytes) else { continue };
            match front_matter::read(&text) {
                Ok(file) => self.role(&name, file),
                Err(misread) => self.misread(&misread),
            }
        }
    }

    fn role(&mut self, stem: &str, file: RoleFile<'_>) {
        let at = |key: &str| line_of(file.head, key) + 1;
        let FrontMatter {
            name,
            description,
            tools,
            anthill,
        } = file.front;
        let name = name.unwrap_or_else(|| stem.to_owned());
        self.reading.is_partial |= !is_name(&name) || self.reading.bundle.roles.contains_key(&name);
        if !is_name(&name) {
            let message = format!("invalid name `{name}`: expected 1 to 63 characters of a-z, 0-9, - and _");
            return self.flaw(at("name"), message, "choose another name");
        }
        if self.reading.bundle.roles.contains_key(&name) {
            let message = format!("another file already defines the role `{name}`");
            return self.flaw(at("name"), message, "choose another name");
        }
        let verbatim = anthill.is_none();
        let own = anthill.unwrap_or_default();
        let tools = tools.map(|tools| tools.each()).unwrap_or_default();
        let tools = self.tools(tools, at("tools"), verbatim);
        self.wildcard(&tools, at("tools"));
        self.natives(&own, &at);
        if let Some(rounds) = own.rounds.filter(|rounds| *rounds > ReviewSpec::ROUNDS_MAX) {
            let most = ReviewSpec::ROUNDS_MAX;
            self.flaw(
                at("rounds"),
                format!("invalid `rounds: {rounds}`: expected 0 to {most}"),
                "choose a smaller number",
            );
        }
        if let Some((message, remedy)) = own.flaw_of_models() {
            self.flaw(at("models"), message, remedy);
        }
        let role = RoleSpec {
            description: description.unwrap_or_default(),
            run: own.run.map(|run| run.0).unwrap_or_default(),
            models: own.models,
            settings: ModelSettings {
                reasoning_effort: own.reasoning_effort,
                temperature: own.temperature,
                tool_choice: own.tool_choice,
            },
            system: file.body.trim_start().to_owned(),
            verbatim,
            user: own.user,
            tools,
            input: own.input,
            takes: own.takes,
            output: own.output.unwrap_or_else(|| TEXT.to_owned()),
            answer: own.answer,
            compose: own.compose,
            checks: own.checks.into_iter().map(|check| check.0).collect(),
            rounds: own.rounds,
            verified: own.verified,
            scope: own.scope,
            strategies: own.strategies,
            proposes: own.proposes,
        };
        self.tool_choice(&role, at("tool_choice"));
        self.contracts_of(&role, &at);
        self.strategies(&role, at("strategies"));
        self.places.insert(name.clone(), (at("checks"), at("takes")));
        let blank = file.body.len() - file.body.trim_start().len();
        let blank_lines = file.body[..blank].matches('\n').count();
        self.templates(&role, &at, file.lines_before + blank_lines);
        self.reading.bundle.roles.insert(name, Arc::new(role));
    }

    fn tool_choice(&mut self, role: &RoleSpec, line: usize) {
        let lists = |name: &str| role.tools.iter().any(|tool| tool == name);
        let message = match &role.settings.tool_choice {
            Some(ToolChoice::Required) if role.tools.is_empty() => {
                "`tool_choice` is `required`, but the role has no tools".to_owned()
            }
            Some(ToolChoice::Named(name)) if !lists(name) && !lists(EVERY_TOOL) => {
                format!("`tool_choice` names `{name}`, which is not among the role's tools")
            }
            _ => return,
        };
        self.flaw(
            line,
            message,
            "use `auto`, `none`, `required` or a tool listed in `tools`",
        );
    }

    /// The tools that there are. An unknown one is an error in a role of ours, and passed over in one that was written
    /// for another program.
    fn tools(&mut self, tools: Vec<String>, line: usize, is_foreign: bool) -> Vec<String> {
        let own_name = |tool: String| match FOREIGN_TOOLS.iter().find(|(foreign, _)| *foreign == tool) {
            Some((_, own)) if is_foreign => (*own).to_owned(),
            _ => tool,
        };
        let tools: BTreeSet<String> = tools.into_iter().map(own_name).collect();
        // What is wrong with the file of a tool is told there.
        let own = self.named(TOOLS, ".toml").into_iter().map(|(_, name, _)| name);
        let there: BTreeSet<String> = self.known.tools.iter().cloned().chain(own).collect();
        let (known, unknown): (Vec<String>, Vec<String>) = tools
            .into_iter()
            .partition(|tool| tool == EVERY_TOOL || there.contains(tool));
        for tool in &unknown {
            let names = there.iter().map(String::as_str);
            let message = match written::nearest(tool, names.clone()) {
                Some(nearest) => format!("unknown tool `{tool}`; did you mean `{nearest}`?"),
                None => format!(
                    "unknown tool `{tool}`; known: {}",
                    names.collect::<Vec<_>>().join(", ")
                ),
            };
            let remedy = "use a known tool, or remove it";
            if is_foreign {
                self.warn(line, message, remedy);
            } else {
                self.flaw(line, message, remedy);
            }
        }
        known
    }

    fn natives(&mut self, own: &Own, at: &dyn Fn(&str) -> usize) {
        let natives = &self.known.natives;
        let composers = natives.composers.keys().copied().collect();
        let mut unknown = Vec::new();
        let mut look = |kind: &str, name: &str, known: &BTreeSet<&'static str>, line: usize| {
            if !known.contains(name) {
                let names: Vec<&str> = known.iter().copied().collect();
                unknown.push((
                    line,
                    format!("unknown {kind} `{name}`; registered: {}", names.join(", ")),
                ));
            }
        };
        if let Some(name) = &own.compose {
            look("composer", name, &composers, at("compose"));
        }
        let mut programs = Vec::new();
        match own.run.as_ref().map(|run| &run.0) {
            Some(Run::Native(name)) => look("native role", name, &natives.roles, at("run")),
            Some(Run::Program(program)) => programs.push((at("run"), program)),
            Some(Run::Model | Run::Tool(_)) | None => {}
        }
        for check in &own.checks {
            match &check.0 {
                CheckSpec::Native(name) => look("check", name, &natives.checks, at("checks")),
                CheckSpec::Program(program) => programs.push((at("checks"), program)),
                CheckSpec::Opinion(_) => {}
            }
        }
        for (line, message) in unknown {
            self.flaw(line, message, "use a registered name");
        }
        for (line, program) in programs {
            self.program(line, program);
        }
        if let Some(seconds) = unkept_silence(own) {
            let message = format!("invalid `silence_seconds_max: {seconds}`");
            let remedy = "use a number from 1 to `seconds_max`, and only for a role's program that speaks the \
                          protocol; other programs report only when they exit";
            self.flaw(at("run"), message, remedy);
        }
    }

    /// Whether a program can be started: one of the bundle's files, or one that the machine has.
    fn program(&mut self, line: usize, program: &Program) {
        self.seconds_max(line, program.seconds_max);
        if let Some(path) = program.may.read.iter().find(|path| !path.is_absolute()) {
            let message = format!(
                "invalid path `{}` in `may.read`: expected an absolute path",
                path.display()
            );
            self.flaw(
                line,
                message,
                "start the path with `/`; the bundle's own files are always readable",
            );
        }
        if let Network::Hosts(hosts) = &program.may.network
            && let Some(host) = hosts.iter().find(|host| host.contains('*') || !is_host(host))
        {
            let message =
                format!("invalid host `{host}` in `may.network`: expected a name such as `api.example.org`");
            self.flaw(
                line,
                message,
                "list each host in full, without `https://`; a port is optional",
            );
        }
        self.command(line, &program.argv);
    }

    /// Checks that the program and the bundle files of a command exist.
    fn command(&mut self, line: usize, argv: &[String]) {
        // A script's file may also stand behind the program that reads it.
        let missing = argv.iter().find(|word| {
            word.trim_start_matches("./").starts_with(&format!("{PROGRAMS}/"))
                && self.own_file(word).is_none()
        });
        if let Some(path) = missing {
            let message = format!("file `{path}` not found");
            return self.flaw(line, message, "add it to the bundle, or correct the path");
        }
        let Some(name) = argv.first() else { return };
        if let Some(bytes) = self.own_file(name) {
            let is_started = [&b"#!"[..], b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe"];
            if !is_started.iter().any(|magic| bytes.starts_with(magic)) {
                let message = format!("invalid program `{name}`: expected a shebang line");
                let remedy = "start the file with a line such as `#!/usr/bin/env python3`, or put the interpreter \
                              before it in the command";
                self.flaw(line, message, remedy);
            }
        } else if self.known.has_program.is_some_and(|has| !has(name)) {
            let message = format!("program `{name}` not found on this machine");
            self.flaw(line, message, "install it, or use another program");
        } else {
            self.reading.installed.insert(name.clone());
        }
    }

    fn seconds_max(&mut self, line: usize, seconds_max: u32) {
        if !(1..=Program::SECONDS_MAX).contains(&seconds_max) {
            let message = format!("invalid `seconds_max: {seconds_max}`");
            let remedy = format!("use a number from 1 to {}", Program::SECONDS_MAX);
            self.flaw(line, message, remedy);
        }
    }

    /// The file of the bundle that a word of a program names.
    fn own_file(&self, word: &str) -> Option<&'a [u8]> {
        let path = word.strip_prefix("./").unwrap_or(word);
        self.files.get(path).map(Vec::as_slice)
    }

    fn templates(&mut self, role: &RoleSpec, at: &dyn Fn(&str) -> usize, lines_before: usize) {
        let composers = &self.known.natives.composers;
        let more = role
            .compose
            .as_ref()
            .and_then(|name| composers.get(name.as_str()));
        let more: BTreeSet<&str> = more.into_iter().copied().flatten().copied().collect();
        for slot in Slot::ALL {
            let Some(text) = slot.text(role) else { continue };
            let before = match slot {
                Slot::System => lines_before,
                // The text of a block begins below its key.
                Slot::User => at("user") - usize::from(!text.contains('\n')),
                Slot::Scope => at("scope") - 1,
            };
            if self.known.skips_checks {
                continue;
            }
            for flaw in templates::flaws(slot, text, &more) {
                self.flaw(before + flaw.line, flaw.message, "fix the template");
            }
        }
    }

    /// Files that look like parts of the bundle and are none.
    fn unread(&mut self) {
        const ENDINGS: [(&str, &str); 5] = [
            ("roles/", ".md"),
            ("contracts/", ".json"),
            ("plans/", ".toml"),
            ("tools/", ".toml"),
            ("knowledge/", "prior.jsonl"),
        ];
        for path in self.files.keys() {
            let folder = ENDINGS.iter().find(|(folder, _)| path.starts_with(folder));
            if let Some((folder, ending)) = folder.filter(|(_, ending)| !path.ends_with(ending)) {
                self.reading.warnings.push(Flaw {
                    file: path.clone(),
                    line: 0,
                    message: format!("this file is ignored: files in `{folder}` must end in `{ending}`"),
                    remedy: "rename or move it".to_owned(),
                });
            }
        }
    }

    /// What roles say of each other.
    fn references(&mut self) {
        let bundle = &self.reading.bundle;
        let mut flaws = Vec::new();
        for (name, role) in &bundle.roles {
            let file = format!("roles/{name}.md");
            let (checks, takes) = self.places.get(name).copied().unwrap_or_default();
            let is_made = |output: &&String| bundle.roles.values().any(|role| role.output == **output);
            if let Some(output) = role.takes.iter().find(|output| !is_made(output)) {
                let message = format!("the role takes `{output}`, which no role produces");
                let remedy = "use the `output` of another role".to_owned();
                flaws.push((file.clone(), takes, message, remedy));
            }
            let Some(critic) = role.critic() else { continue };
            let (what, remedy) = match bundle.roles.get(critic) {
                None => (
                    "does not exist",
                    format!("add `roles/{critic}.md`, or use another role"),
                ),
                Some(role) if role.output != OPINION => {
                    let remedy = format!("set `output: {OPINION}` under `anthill` in `roles/{critic}.md`");
                    ("does not output an opinion", remedy)
                }
                Some(_) => continue,
            };
            let message = format!("the `opinion` check refers to the role `{critic}`, which {what}");
            flaws.push((file, checks, message, remedy));
        }
        for (file, line, message, remedy) in flaws {
            self.file = file;
            self.flaw(line, message, remedy);
        }
    }
}

/// Whether a text is `HOST` or `HOST:PORT`, spelled as a URL would spell it.
fn is_host(host: &String) -> bool {
    let url = page_url::filled(&format!("https://{host}/"), &Map::new());
    url.is_ok_and(|url| page_url::refusal(&url, std::slice::from_ref(host)).is_none())
}

/// The line of a key, from 1; the first one where it is not found.
fn line_of(text: &str, key: &str) -> usize {
    let is_key = |line: &str| {
        let rest = line.trim_start().trim_start_matches(['[', '{']).strip_prefix(key);
        rest.is_some_and(|rest| rest.trim_start().starts_with([':', '=', ']']))
    };
    text.lines().position(is_key).map_or(1, |line| line + 1)
}

impl Reader<'_> {
    pub(super) fn contracts(&mut self) {
        for (path, name, bytes) in self.named("contracts", ".json") {
            if !self.begin(path, &name) {
                continue;
            }
            let Some(text) = self.text(bytes) else { continue };
            match written::parse::<Value>(Format::Json, &text) {
                Err(misread) => self.misread(&misread),
                Ok(schema) if self.known.skips_checks => {
                    self.reading.bundle.contracts.insert(name, Arc::new(schema));
                }
                Ok(schema) => match Contract::new(&name, Arc::new(schema.clone())) {
                    Ok(_) => drop(self.reading.bundle.contracts.insert(name, Arc::new(schema))),
                    Err(error) => {
                        let remedy = "write a JSON Schema (2020-12), such as {\"type\": \"object\"}";
                        let line = line_at(&text, &error);
                        self.flaw(line, format!("invalid JSON Schema: {error}"), remedy);
                    }
                },
            }
        }
    }

    pub(super) fn contracts_of(&mut self, role: &RoleSpec, at: &dyn Fn(&str) -> usize) {
        // What a composer or a part of the program makes needs no schema: its author answers for it.
        let is_native = matches!(role.run, Run::Native(_));
        let output = (role.compose.is_none() && !is_native).then_some(&role.output);
        let named = output.map(|name| ("output", name));
        let answer = role.answer.as_ref().map(|name| ("answer", name));
        for (key, name) in named.into_iter().chain(answer) {
            let schema = self.reading.bundle.contracts.get(name);
            let kind = schema.and_then(|schema| schema["type"].as_str().map(str::to_owned));
            if role.run == Run::Model
                && let Some(kind) = kind.filter(|kind| kind != "object")
            {
                self.flaw(
                    at(key),
                    format!(
                        "the contract `{name}` has the type `{kind}`, but a model must respond with an object"
                    ),
                    "wrap it: {\"type\": \"object\", \"properties\": ..}",
                );
                continue;
            }
            let is_known = matches!(name.as_str(), TEXT | JSON | OPINION)
                || self.reading.bundle.contracts.contains_key(name)
                || self.files.contains_key(&format!("contracts/{name}.json"));
            if !is_known {
                self.no_contract(name, at(key));
            }
        }
    }

    /// Says that a contract is missing which is named on this line.
    fn no_contract(&mut self, name: &str, line: usize) {
        let remedy = match name.strip_suffix(".json") {
            Some(name) => format!("use only its name: `{name}`"),
            None => format!("add `contracts/{name}.json`, or use `text` or `json`"),
        };
        self.flaw(line, format!("contract `{name}` not found"), remedy);
    }
}

/// The line of JSON on which the value stands that an error names by its path, such as `/properties/name: ..`; from 1.
fn line_at(text: &str, error: &str) -> usize {
    let path = error.split(": ").next().filter(|path| path.starts_with('/'));
    let mut at = 0;
    for key in path.into_iter().flat_map(|path| path.split('/').skip(1)) {
        // An element of a list has no key to look for.
        at += text[at..].find(&format!("\"{key}\"")).unwrap_or_default();
    }
    text[..at].matches('\n').count() + 1
}

/// The plan of a bundle that brings none.
const ONLY_PLAN: &str = "default";

impl Reader<'_> {
    pub(super) fn plans(&mut self) {
        for (path, name, bytes) in self.named("plans", ".toml") {
            if !self.begin(path, &name) {
                continue;
            }
            let Some(text) = self.text(bytes) else { continue };
            match written::parse::<Plan>(Format::Toml, &text) {
                Ok(plan) => {
                    self.reading.lines.insert(name.clone(), node_lines(&text));
                    self.reading.bundle.plans.insert(name, plan);
                }
                Err(misread) => self.misread(&misread),
            }
        }
        let bundle = &mut self.reading.bundle;
        if let Some(outputs) = lone_reader(&bundle.roles) {
            let joining = Arc::new(join::joining(&outputs));
            bundle.roles.insert(JOIN.to_owned(), joining);
        }
        if !bundle.plans.is_empty() {
            return;
        }
        match only_plan(&bundle.roles) {
            Some(plan) => drop(bundle.plans.insert(ONLY_PLAN.to_owned(), plan)),
            // Where a role could not be read, it is not known what follows.
            None if bundle.roles.is_empty() || self.reading.is_partial => {}
            None => self.reading.warnings.push(Flaw {
                file: format!("plans/{ONLY_PLAN}.toml"),
                line: 0,
                message: "the bundle has no plan, and none can be inferred from its roles: each job must supply one"
                    .to_owned(),
                remedy: "add this file; `anthill schema plan` lists every key".to_owned(),
            }),
        }
    }
}

/// On which line each node of a plan is named.
fn node_lines(text: &str) -> BTreeMap<String, usize> {
    #[derive(Deserialize)]
    struct Nodes {
        nodes: Vec<Node>,
    }
    #[derive(Deserialize)]
    struct Node {
        id: toml::Spanned<String>,
    }
    let read: Result<Nodes, _> = toml::from_str(text);
    let nodes = read.map(|read| read.nodes).unwrap_or_default();
    let lines = nodes.into_iter().map(|node| {
        let line = Place::of_offset(text, node.id.span().start).line;
        (node.id.into_inner(), line)
    });
    lines.collect()
}

/// How many ways of working a strategy may list.
const WAYS: RangeInclusive<usize> = 2..=16;

/// Most lessons that a bundle may bring.
const LESSONS_MAX: usize = 256;

impl Reader<'_> {
    /// The strategies of a role must say what can be tried, and reach who does the work; those of a composer are its
    /// own affair.
    pub(super) fn strategies(&mut self, role: &RoleSpec, line: usize) {
        let mut strategies = role.strategies.iter();
        let is_listed = strategies.any(|strategy| self.reading.bundle.ways(strategy).is_some());
        if let Some(remedy) = deaf(role).filter(|_| is_listed) {
            return self.flaw(line, "the selected strategy is never passed to the agent", remedy);
        }
        for strategy in &role.strategies {
            let count = self.reading.bundle.ways(strategy).map(Vec::len);
            let is_of_composer = role.compose.is_some() && count.is_none();
            if !is_of_composer && !count.is_some_and(|count| WAYS.contains(&count)) {
                let (least, most) = (WAYS.start(), WAYS.end());
                let message = format!("the strategy `{strategy}` must list {least} to {most} options");
                let remedy =
                    format!(r#"write `contracts/{strategy}.json`, such as {{"enum": ["short", "long"]}}"#);
                self.flaw(line, message, remedy);
            }
        }
    }

    pub(super) fn prior(&mut self) {
        let path = format!("{KNOWLEDGE}/prior.jsonl");
        let Some(bytes) = self.files.get(&path) else {
            return;
        };
        self.file = path;
        let Some(text) = self.text(bytes) else { return };
        for (index, line) in text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim().is_empty())
        {
            match written::parse::<Prior>(Format::Json, line) {
                Ok(lesson) => self.reading.bundle.prior.push(lesson),
                Err(misread) => self.flaw(
                    index + 1,
                    misread.message,
                    r#"write lines such as {"scope": "read", "polarity": "do", "text": "Read the title first."}"#,
                ),
            }
        }
        let count = self.reading.bundle.prior.len();
        if count > LESSONS_MAX {
            let message = format!("{count} lessons; at most {LESSONS_MAX} are allowed");
            self.flaw(0, message, "keep only the most useful lessons");
        }
    }
}

/// A limit on a program's silence that cannot be kept.
fn unkept_silence(own: &Own) -> Option<u32> {
    let of_checks = own.checks.iter().find_map(|check| match &check.0 {
        CheckSpec::Program(program) => program.silence_seconds_max,
        CheckSpec::Native(_) | CheckSpec::Opinion(_) => None,
    });
    let Some(Run::Program(program)) = own.run.as_ref().map(|run| &run.0) else {
        return of_checks;
    };
    let is_kept =
        |seconds: &u32| program.speaks == Speech::Json && (1..=program.seconds_max).contains(seconds);
    of_checks.or(program.silence_seconds_max.filter(|seconds| !is_kept(seconds)))
}

/// What to do about a role that is not told what was learned; nothing where it is.
fn deaf(role: &RoleSpec) -> Option<&'static str> {
    if role.output == OPINION {
        return Some("remove `strategies`: they apply to workers, not critics");
    }
    let remedy = match role.run {
        Run::Native(_) | Run::Tool(_) => "remove `strategies`: native and tool roles do not use them",
        Run::Program(_) => {
            "remove `speaks: text`: the program then receives the task as JSON, which includes the strategy"
        }
        Run::Model => {
            r#"add `{% include "signals" %}` to the role's `user` template where the strategy should appear"#
        }
    };
    (!is_told(role)).then_some(remedy)
}

/// What a role makes that works on one item each, where no other one works; no role would bring its outputs together.
pub(super) fn lone_reader(roles: &BTreeMap<String, Arc<RoleSpec>>) -> Option<String> {
    let mut workers = roles.values().filter(|role| works(role));
    let only = workers.next().filter(|_| workers.next().is_none())?;
    (only.input == RoleInput::Item).then(|| only.output.clone())
}

/// The plan that follows from the roles alone: one works on the goal, the inputs or each document, and another one, if
/// there is one, on what came of that. A role that only gives opinions on the work of others does not count.
pub(super) fn only_plan(roles: &BTreeMap<String, Arc<RoleSpec>>) -> Option<Plan> {
    let workers = roles.iter().filter(|(_, role)| works(role));
    let (joining, working): (Vec<_>, Vec<_>) =
        workers.partition(|(_, role)| role.input == RoleInput::Outputs);
    let ([(name, role)], [] | [_]) = (working.as_slice(), joining.as_slice()) else {
        return None;
    };
    let node = |id: &str, kind: NodeKind, deps: Option<&PlanNode>| PlanNode {
        deps: deps.map(|node| node.id.clone()).into_iter().collect(),
        ..PlanNode::new(id, kind)
    };
    let by = |role: &str, node: PlanNode| PlanNode {
        role: Some(role.to_owned()),
        review: true,
        ..node
    };
    let documents = (role.input == RoleInput::Item).then(|| node("documents", NodeKind::List, None));
    let work = match &documents {
        None => by(name, node(name, NodeKind::Agent, None)),
        Some(documents) => PlanNode {
            over: Some(documents.id.clone()),
            // One document that cannot be read must not cost what the others say.
            optional: true,
            ..by(name, node(name, NodeKind::Map, Some(documents)))
        },
    };
    let join = joining
        .first()
        .map(|(name, _)| by(name, node(name, NodeKind::Reduce, Some(&work))));
    let last = join.as_ref().unwrap_or(&work);
    let is_verified = |node: &PlanNode| node.role.as_ref().is_some_and(|name| roles[name].verified);
    let verify = is_verified(last).then(|| node("verify", NodeKind::Check, Some(last)));
    let nodes = documents.into_iter().chain([work]);
    Some(nodes.chain(join).chain(verify).collect())
}

#[cfg(test)]
mod tests;
