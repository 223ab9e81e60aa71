//! Agent Skills: each directory with a `SKILL.md` below one of the [`SKILL_FOLDERS`].
//!
//! Skills are exposed through two tools. The description of `read_skill` lists each skill's name and
//! description, so a role with that tool sees them in its prompt and reads the full text on demand. An
//! invalid skill is skipped with a warning, as in other clients.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::job::bundle::{TEXT, tool_role_name};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::program::{Program, ProgramFiles};
use anthill_contracts::ports::tool::{BundleTool, EffectClass, ToolRun};
use anthill_contracts::text_file;
use serde_json::{Value, json};

use super::{BundleReader, SKILL_FOLDERS};
use crate::front_matter;

pub const SKILLS: &str = "skills";

/// The tools that read a skill and run its scripts.
const SKILL_TOOLS: [&str; 2] = [READ_SKILL, "run_skill_script"];
pub(super) const READ_SKILL: &str = "read_skill";

/// The limits in the Agent Skills specification, in characters.
const NAME_MAX: usize = 64;
const DESCRIPTION_MAX: usize = 1024;

/// Once the list of skills reaches this size, further descriptions are shortened.
const DESCRIPTIONS_MAX: usize = 32 * 1024;

/// A file above this size may not fit in one tool result.
const PAGE_BYTES: usize = 23 * 1024;

impl BundleReader<'_> {
    /// Finds the skills' directories, which may be nested in grouping directories. A `SKILL.md` inside another skill is
    /// only an example, and is skipped.
    fn find_skills(&mut self) {
        let files = self.files;
        for folder in SKILL_FOLDERS {
            let mut paths: Vec<_> = files
                .keys()
                .filter(|path| Path::new(path).starts_with(folder))
                .collect();
            paths.sort_by_key(|path| path.matches('/').count());
            for path in paths {
                let Some(directory) = path.strip_suffix("/SKILL.md") else {
                    continue;
                };
                let mut above = directory
                    .match_indices('/')
                    .filter(|(end, _)| *end > folder.len());
                if above.any(|(end, _)| files.contains_key(&format!("{}/SKILL.md", &directory[..end]))) {
                    continue;
                }
                let name = directory.rsplit('/').next().unwrap_or_default();
                self.file.clone_from(path);
                match self.skills.get(name) {
                    _ if directory == folder => self.warn(
                        0,
                        "the skill is ignored: it has no directory of its own",
                        format!("move it to `{folder}/NAME/`"),
                    ),
                    None => drop(self.skills.insert(name.to_owned(), format!("{directory}/"))),
                    Some(first) if files[&format!("{first}SKILL.md")] == files[path] => {}
                    Some(first) => self.warn(
                        0,
                        format!("the skill is ignored: `{first}` has the same name"),
                        "rename one of them",
                    ),
                }
            }
        }
    }

    pub(super) fn read_skills(&mut self) {
        let mut list = "Reads a skill: instructions for a kind of task. Before you start a task that a skill describes, \
                        read it. The skills:"
            .to_owned();
        let mut names = Vec::new();
        let mut with_scripts = Vec::new();
        let mut texts = BTreeMap::new();
        self.find_skills();
        let mut skills = Vec::from_iter(self.skills.clone());
        skills.sort_by(|(_, one), (_, other)| one.cmp(other));

        let mut has_pages = false;
        for (name, prefix) in &skills {
            self.file = format!("{prefix}SKILL.md");
            let Some(description) = self.skill_description(name) else {
                continue;
            };
            let room = if list.len() < DESCRIPTIONS_MAX {
                DESCRIPTION_MAX
            } else {
                NAME_MAX
            };
            if description.chars().count() > room {
                self.warn(
                    0,
                    format!("agents see only {room} characters of its description"),
                    "shorten it, or remove other skills",
                );
            }
            let _ = write!(list, "\n- {name}: {description:.room$}");
            names.push(name);
            let files = self
                .files
                .iter()
                .filter_map(|(path, bytes)| Some((path.strip_prefix(prefix)?, bytes)));
            let has_scripts = files.clone().any(|(path, _)| path.starts_with("scripts/"));
            with_scripts.extend(has_scripts.then_some(name));
            let list_bytes: usize = files.clone().map(|(path, _)| path.len() + 2).sum();
            for (path, bytes) in files {
                let text = text_file::decode(bytes.clone())
                    .ok()
                    .filter(|text| !text.contains('\0'));
                has_pages |= text
                    .as_ref()
                    .is_some_and(|text| text.len() + list_bytes > PAGE_BYTES);
                texts.extend(text.map(|text| (format!("{name}/{path}"), text.replace("\r\n", "\n"))));
            }
        }
        let [read, run] = SKILL_TOOLS;
        if !names.is_empty() {
            let path = json!({ "type": "string", "description": "A file that the skill mentions; default: its instructions" });
            let mut properties = json!({ "name": { "enum": names }, "path": path });
            if has_pages {
                properties["offset"] = json!({ "type": "integer", "minimum": 0, "description": "The byte at which to continue a long file" });
            }
            let arguments = skill_tool_schema(&properties, &["name"]);
            self.add_skill_tool(
                read,
                BundleTool::new(&list, EffectClass::Pure, arguments, ToolRun::SkillText(texts)),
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
            let arguments = skill_tool_schema(&properties, &["name", "path"]);
            self.add_skill_tool(
                run,
                BundleTool::new(description, EffectClass::Read, arguments, shell),
            );
        }
    }

    /// Adds the files of skills that have scripts, if a role or a plan uses `run_skill_script`. Otherwise
    /// removes that tool, so that the bundle counts as having no programs.
    pub(super) fn resolve_skill_scripts(&mut self) {
        let [_, name] = SKILL_TOOLS;
        let bundle = &mut self.parsed.bundle;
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
            .filter(|role| !role.is_tool_wrapper())
            .flat_map(|role| &role.tools);
        let called = bundle
            .plans
            .values()
            .flat_map(Plan::iter)
            .filter_map(|node| node.tool.as_ref());
        if !listed.chain(called).any(|tool| tool == name) {
            bundle.tools.remove(name);
            bundle.roles.remove(&tool_role_name(name));
            return;
        }
        let mut programs = self.parsed.files.files.clone();
        let skills = tool.arguments["properties"]["name"]["enum"]
            .as_array()
            .into_iter()
            .flatten();
        for skill in skills.filter_map(Value::as_str) {
            let files = self
                .files
                .iter()
                .filter_map(|(path, bytes)| Some((path.strip_prefix(&self.skills[skill])?, bytes)));
            programs.extend(
                files.map(|(path, bytes)| (format!("{SKILLS}/{skill}/{path}"), Blob::new(bytes.clone()))),
            );
        }
        bundle.files = programs
            .iter()
            .map(|(path, blob)| (path.clone(), blob.digest()))
            .collect();
        self.parsed.files = ProgramFiles::new(programs);
    }

    /// Adds a tool, unless the bundle defines one with the same name.
    fn add_skill_tool(&mut self, name: &str, tool: BundleTool) {
        if !self.is_bundle_tool(name) {
            self.add_tool(name, tool, TEXT);
        }
    }

    /// Checks the current file against the specification, and returns its description on one line.
    fn skill_description(&mut self, name: &str) -> Option<String> {
        let text = text_file::decode(self.files[&self.file].clone()).unwrap_or_default();
        let text = text.replace("\r\n", "\n");
        let keys = front_matter::read(&text).map_or_default(|file| file.keys);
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
        if description.trim().is_empty() {
            let remedy = format!(
                "start the file with front matter that has a `description` of 1 to {DESCRIPTION_MAX} characters"
            );
            self.warn(0, "the skill is ignored: invalid or missing description", remedy);
            return None;
        }
        if keys
            .get("disable-model-invocation")
            .is_some_and(|value| value == true || value == "true")
        {
            self.warn(
                0,
                "the skill is not offered: it has `disable-model-invocation`",
                "remove that key if agents may use it",
            );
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

fn skill_tool_schema(properties: &Value, required: &[&str]) -> Arc<Value> {
    let mut properties = properties.clone();
    properties["name"]["type"] = "string".into();
    Arc::new(
        json!({ "type": "object", "properties": properties, "required": required, "additionalProperties": false }),
    )
}
