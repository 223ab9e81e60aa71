//! Agent Skills: each directory `skills/NAME` with a `SKILL.md`.
//!
//! They become two tools. The description of `read_skill` lists the names and descriptions, so a role with that tool has them in
//! its prompt and reads the rest on demand. A skill that cannot be used is skipped with a warning, as other clients do.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::job::bundle::{TEXT, role_of_tool};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::program::{Program, ProgramFiles};
use anthill_contracts::ports::tool::{EffectClass, OwnTool, ToolRun};
use anthill_contracts::text_file;
use serde_json::{Value, json};

use super::Reader;
use crate::front_matter;

/// The folder of the skills.
pub const SKILLS: &str = "skills";

/// The tools that read a skill and run its scripts.
const SKILL_TOOLS: [&str; 2] = [READ_SKILL, "run_skill_script"];
pub(super) const READ_SKILL: &str = "read_skill";

/// The limits of the specification, in characters.
const NAME_MAX: usize = 64;
const DESCRIPTION_MAX: usize = 1024;

impl Reader<'_> {
    pub(super) fn skills(&mut self) {
        let mut list = "Reads a skill: instructions for a kind of task. Before you start a task that a skill describes, \
                        read it. The skills:"
            .to_owned();
        let (mut names, mut with_scripts) = (Vec::new(), Vec::new());
        let mut texts = BTreeMap::new();
        let folders = self.files.keys().filter_map(|path| {
            let name = path
                .strip_prefix(SKILLS)?
                .strip_prefix('/')?
                .strip_suffix("/SKILL.md")?;
            (!name.contains('/')).then_some(name)
        });
        for name in folders {
            let prefix = format!("{SKILLS}/{name}/");
            self.file = format!("{prefix}SKILL.md");
            let Some(description) = self.skill_description(name) else {
                continue;
            };
            let _ = write!(list, "\n- {name}: {description}");
            names.push(name);
            let files = self
                .files
                .iter()
                .filter_map(|(path, bytes)| Some((path.strip_prefix(&prefix)?, bytes)));
            let has_scripts = files.clone().any(|(path, _)| path.starts_with("scripts/"));
            with_scripts.extend(has_scripts.then_some(name));
            for (path, bytes) in files {
                let text = text_file::decode(bytes.clone())
                    .ok()
                    .filter(|text| !text.contains('\0'));
                texts.extend(text.map(|text| (format!("{name}/{path}"), text.replace("\r\n", "\n"))));
            }
        }
        let [read, run] = SKILL_TOOLS;
        if !names.is_empty() {
            let path = json!({ "type": "string", "description": "A file that the skill mentions; default: its instructions" });
            let arguments = schema(&json!({ "name": { "enum": names }, "path": path }), &["name"]);
            self.skill_tool(
                read,
                OwnTool::new(&list, EffectClass::Pure, arguments, ToolRun::SkillText(texts)),
            );
        }
        if !with_scripts.is_empty() {
            let properties = json!({
                "name": { "enum": with_scripts },
                "path": { "type": "string", "description": "The script, such as scripts/check.py" },
                "args": { "type": "array", "items": { "type": "string" } },
                "input": { "type": "string", "description": "Its standard input" },
            });
            let description = "Runs a script of a skill in the skill's directory, and returns its output. It has no network, \
                               and cannot see your documents: pass their text as `input`.";
            let shell = ToolRun::SkillScript(Program::new(vec!["sh".to_owned()]));
            let arguments = schema(&properties, &["name", "path"]);
            self.skill_tool(
                run,
                OwnTool::new(description, EffectClass::Read, arguments, shell),
            );
        }
    }

    /// Adds the files of the skills that have scripts, if a role or a plan names the tool that runs them. Otherwise it removes the
    /// tool, so that the bundle counts as one without programs.
    pub(super) fn skill_scripts(&mut self) {
        let ([_, name], bundle) = (SKILL_TOOLS, &mut self.reading.bundle);
        let Some(tool) = bundle
            .tools
            .get(name)
            .filter(|tool| matches!(tool.run, ToolRun::SkillScript(_)))
        else {
            return;
        };
        let listed = bundle
            .roles
            .values()
            .filter(|role| !role.is_of_tool())
            .flat_map(|role| &role.tools);
        let called = bundle
            .plans
            .values()
            .flat_map(Plan::iter)
            .filter_map(|node| node.tool.as_ref());
        if !listed.chain(called).any(|tool| tool == name) {
            bundle.tools.remove(name);
            bundle.roles.remove(&role_of_tool(name));
            return;
        }
        let mut programs = self.reading.files.files.clone();
        let skills = tool.arguments["properties"]["name"]["enum"]
            .as_array()
            .into_iter()
            .flatten();
        for prefix in skills
            .filter_map(Value::as_str)
            .map(|skill| format!("{SKILLS}/{skill}/"))
        {
            let files = self.files.iter().filter(|(path, _)| path.starts_with(&prefix));
            programs.extend(files.map(|(path, bytes)| (path.clone(), Blob::new(bytes.clone()))));
        }
        bundle.files = programs
            .iter()
            .map(|(path, blob)| (path.clone(), blob.digest()))
            .collect();
        self.reading.files = ProgramFiles::new(programs);
    }

    /// Adds a tool, unless the bundle has its own of that name.
    fn skill_tool(&mut self, name: &str, tool: OwnTool) {
        if !self.is_own_tool(name) {
            self.add_tool(name, tool, TEXT);
        }
    }

    /// Checks the current file against the specification, and returns its description on one line.
    fn skill_description(&mut self, name: &str) -> Option<String> {
        let text = text_file::decode(self.files[&self.file].clone()).unwrap_or_default();
        let text = text.replace("\r\n", "\n");
        let keys = front_matter::read(&text)
            .map(|file| file.keys)
            .unwrap_or_default();
        let description = keys
            .get("description")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let is_word = |word: &str| {
            !word.is_empty()
                && word
                    .chars()
                    .all(|letter| letter.is_alphanumeric() && !letter.is_uppercase())
        };
        if name.chars().count() > NAME_MAX || !name.split('-').all(is_word) {
            let remedy = format!(
                "rename its directory: up to {NAME_MAX} lower-case letters, digits and single hyphens"
            );
            self.warn(0, format!("the skill is ignored: invalid name `{name}`"), remedy);
            return None;
        }
        if !(1..=DESCRIPTION_MAX).contains(&description.trim().chars().count()) {
            let remedy = format!(
                "start the file with front matter that has a `description` of 1 to {DESCRIPTION_MAX} characters"
            );
            self.warn(0, "the skill is ignored: invalid or missing description", remedy);
            return None;
        }
        if keys.get("name").and_then(Value::as_str) != Some(name) {
            self.warn(
                0,
                "`name` differs from the skill's directory, whose name is used",
                format!("write `name: {name}`"),
            );
        }
        if keys.contains_key("allowed-tools") {
            self.warn(0, "`allowed-tools` grants nothing", "list the tools in the role");
        }
        Some(description.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}

fn schema(properties: &Value, required: &[&str]) -> Arc<Value> {
    let mut properties = properties.clone();
    properties["name"]["type"] = "string".into();
    Arc::new(
        json!({ "type": "object", "properties": properties, "required": required, "additionalProperties": false }),
    )
}
