//! The parser of role files: front matter between two `---` lines, followed by the instructions.
//!
//! The top-level keys are the same as in the agent files of Claude Code, Copilot and `OpenCode`, so such a
//! file loads unchanged. All other settings are under one key, `anthill`. If that key is present, the
//! instructions are a template; otherwise they are literal text.

use std::collections::BTreeMap;

use anthill_contracts::codes;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::bundle::{RoleInput, RoleRunner};
use anthill_contracts::job::shape::Card;
use anthill_contracts::job::spec::RoutingSpec;
use anthill_contracts::job::supervision::Supervision;
use anthill_contracts::ports::model::{Effort, Temperature, ToolChoice};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::parse_file::{self, FileParseError};
use crate::roles::OPINION;

mod keys;
mod lenient;
mod work;

pub use self::work::{CheckSetting, RunSetting};

/// The delimiter of front matter.
const DELIMITER: &str = "---";

/// The front matter that precedes a role's instructions.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FrontMatter {
    /// The name of the role. Default: the file name.
    pub name: Option<String>,
    /// A one-sentence description of the role.
    pub description: Option<String>,
    /// The tools that the role may call. Default: the read-only built-in tools, or none if the file has an
    /// `anthill` key.
    pub tools: Option<Tools>,
    /// Tools that the role may not call, even if `tools` grants them.
    #[serde(
        rename = "disallowedTools",
        alias = "disallowed-tools",
        alias = "disallowed_tools"
    )]
    pub disallowed_tools: Option<NameList>,
    /// Settings specific to anthill.
    pub anthill: Option<AnthillKeys>,
}

/// The tools of a role.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "expected a list of names, or names with `true` or `false`"
)]
pub enum Tools {
    /// Only these tools.
    Names(NameList),
    /// Tools to add to the default ones (`true`) or to remove from them (`false`).
    Switches(BTreeMap<String, bool>),
}

/// A list of names.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a list of names")]
#[schemars(rename = "Names")]
pub enum NameList {
    /// Comma-separated names.
    Line(String),
    /// A list.
    List(Vec<String>),
}

impl NameList {
    /// Returns each name. Commas, semicolons and spaces separate names, except inside parentheses, as in `Bash(git diff:*)`.
    pub fn to_vec(&self) -> Vec<String> {
        let texts = match self {
            Self::Line(text) => std::slice::from_ref(text),
            Self::List(texts) => texts.as_slice(),
        };
        let mut names = Vec::new();
        for text in texts {
            let splits_at_spaces = matches!(self, Self::Line(_));
            let mut depth = 0_usize;
            let parts = text.split(|letter: char| {
                depth = (depth + usize::from(letter == '(')).saturating_sub(usize::from(letter == ')'));
                depth == 0 && (matches!(letter, ',' | ';') || (splits_at_spaces && letter.is_whitespace()))
            });
            let parts = parts.map(|name| name.trim().trim_matches(['"', '\'']));
            names.extend(parts.filter(|name| !name.is_empty()).map(str::to_owned));
        }
        names
    }
}

/// The settings under `anthill`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent keys")]
#[schemars(rename = "Own")]
pub struct AnthillKeys {
    /// Runs the role without a model: `program: [NAME, ARGUMENT..]`, `agent: NAME` for a coding agent, `worker: {}` for a
    /// process that connects to a daemon, or `native: NAME` for a registered native role.
    pub run: Option<RunSetting>,
    /// The models for this role, smallest to largest, each as `PROVIDER/NAME`. A task starts with the model that has
    /// the lowest expected cost per accepted result, and escalates to a larger one if checks reject the work. Default:
    /// the job's models.
    pub models: Vec<ModelName>,
    /// The model's reasoning effort. Default: the job's `work.reasoning_effort`.
    pub reasoning_effort: Option<Effort>,
    /// Sampling temperature. Default: the job's `work.temperature`.
    pub temperature: Option<Temperature>,
    /// Use of tools. `required` and a tool's name apply to a task's first request. Default: the job's `work.tool_choice`.
    pub tool_choice: Option<ToolChoice>,
    /// The role's input.
    pub input: RoleInput,
    /// The contracts of the outputs that the role accepts as input. Default: any.
    pub takes: Vec<String>,
    /// The contract for the role's output: a file in `contracts`, `text` or `json`.
    pub output: Option<String>,
    /// Whether the role proposes a change to another role's work. The target is the nearest earlier work in
    /// the plan with the same `output`; in a map, it is the work on the item with the same name. The role
    /// receives that work and returns all of it, with the change applied. The result is merged with
    /// concurrent changes, and checks run on the merged version.
    pub proposes: bool,
    /// The contract for the model's response, if a composer builds the output from it.
    pub answer: Option<String>,
    /// The registered composer that builds the output from the response.
    pub compose: Option<String>,
    /// The checks that the role's work must pass.
    pub checks: Vec<CheckSetting>,
    /// Maximum number of revisions after the work is rejected, 0 to 8. Default: the job's `review.rounds`.
    pub rounds: Option<u32>,
    /// Whether a plan must verify the role's work again before the job ends.
    pub verified: bool,
    /// Template for the scope (the kind of task) under which learned signals are stored.
    pub scope: Option<String>,
    /// Contracts whose `enum` lists strategies. Each is tried, and the one that scores best in checks is chosen
    /// increasingly often. A program receives the choice as `strategies`, a model in its first user message.
    pub strategies: Vec<String>,
    /// Template for the first user message.
    pub user: Option<String>,
    /// The capability card, by which nodes with `needs` find the role.
    pub card: Option<Card>,
    /// The roles to which the tool `delegate` may give subtasks; listing any grants that tool. Default: this role.
    pub delegates: Vec<String>,
    /// Maximum depth of subtasks below this role's task, 1 to 8. Default: 8, or 2 if delegation is recursive.
    pub depth_max: Option<u32>,
    /// Conversation length, in tokens, after which the model summarizes the conversation and continues from
    /// the summary; at least 500. Default: never.
    pub compact_tokens: Option<u32>,
    /// Runs each subtask and map item of this role as a child job, which a cluster places on any node.
    pub spread: bool,
    /// Maximum number of restarts of a failed subtask of this role, 0 to 8. Default: 0.
    pub restarts: Option<u32>,
    /// Makes a failed subtask of this role fail the task that delegated it, and cancel that task's other subtasks.
    pub required: bool,
    /// The restart policy for the subtasks that this role delegates, such as
    /// `{strategy: one_for_all, restarts: 3, within: 1m}`. It replaces their roles' `restarts` and `required`.
    pub supervise: Option<Supervision>,
    /// The fields of its answer, instead of `output`. Each is `string`, `number`, `integer`, `boolean`, a list of allowed values, a
    /// sentence that describes a string, or a JSON Schema. The instructions can then name the columns of a table as `{{ COLUMN }}`.
    pub fields: Map<String, Value>,
}

impl AnthillKeys {
    /// Whether `run` names a coding agent.
    pub(crate) fn runs_coding_agent(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.is_coding_agent)
    }

    /// Validates `models`, and returns an error message and its remedy if it is invalid.
    pub(crate) fn models_error(&self) -> Option<(String, &'static str)> {
        let models = &self.models;
        let most = RoutingSpec::MODELS_MAX;
        let is_native = matches!(
            self.run,
            Some(RunSetting {
                runner: RoleRunner::Native(_),
                ..
            })
        );
        if !models.is_empty() && (is_native || self.output.as_deref() == Some(OPINION)) {
            let message =
                "`models` applies only to workers that call a model; critics use the job's `review.model`";
            return Some((message.to_owned(), "remove it"));
        }
        if models.len() > most {
            let count = models.len();
            return Some((
                format!("{count} models; at most {most} are allowed"),
                "list fewer models",
            ));
        }
        let mut places = models.iter().enumerate();
        let (_, twice) = places.find(|(place, model)| models[..*place].contains(model))?;
        Some((
            format!("the model `{twice}` is listed twice"),
            "list each model once",
        ))
    }
}

/// A role file, split into front matter and instructions.
pub(crate) struct RoleFile<'a> {
    pub(crate) front: FrontMatter,
    /// Every top-level key of the front matter.
    pub(crate) keys: Map<String, Value>,
    /// The first YAML error, if the front matter had to be repaired.
    repaired: Option<FileParseError>,
    /// The front matter as text, to find the line of a key.
    pub(crate) head: &'a str,
    pub(crate) body: &'a str,
    /// Number of lines above the instructions.
    pub(crate) lines_before: usize,
}

pub(crate) struct FrontMatterWarning {
    pub(crate) line: usize,
    pub(crate) message: String,
    pub(crate) remedy: &'static str,
}

impl RoleFile<'_> {
    /// Whether the file has no `anthill` key, like those written for coding assistants.
    pub(crate) fn is_agent_file(&self) -> bool {
        !self.keys.contains_key("anthill")
    }

    /// Whether the front matter has a key that is typical of agent files.
    pub(crate) fn describes_agent(&self) -> bool {
        self.keys.keys().any(|key| keys::is_agent_key(key))
    }

    /// Returns the 1-based line of a top-level key in the file.
    pub(crate) fn line_of(&self, key: &str) -> usize {
        line_of(self.head, key)
    }

    /// Returns the warnings about the front matter, such as keys that have an effect only in a coding assistant.
    pub(crate) fn warnings(&self, lists_subagents: bool) -> Vec<FrontMatterWarning> {
        let notes = self
            .keys
            .iter()
            .filter(|(key, _)| *key != "agents" || !lists_subagents);
        let notes = notes.filter_map(|(key, value)| {
            let (message, remedy) = keys::ignored_key_warning(key, value)?;
            let line = self.line_of(key);
            Some(FrontMatterWarning {
                line,
                message,
                remedy,
            })
        });
        let mut notes: Vec<FrontMatterWarning> = notes.collect();
        notes.extend(self.repaired.iter().map(|misread| FrontMatterWarning {
            line: misread.line,
            message: format!("invalid YAML is read as plain text: {}", misread.message),
            remedy: "put the value in quotes",
        }));
        let has_late_front_matter = self.body.trim_start().starts_with("<!--") && self.body.contains("\n---");
        if self.lines_before == 0 && has_late_front_matter {
            notes.push(FrontMatterWarning {
                line: 1,
                message: "front matter after a comment is read as instructions".to_owned(),
                remedy: "move the comment below the front matter",
            });
        }
        notes
    }
}

/// Parses a role file. A file without front matter consists only of instructions.
pub(crate) fn read(text: &str) -> Result<RoleFile<'_>, FileParseError> {
    let Some((head, body)) = split(text)? else {
        return Ok(RoleFile {
            front: FrontMatter::default(),
            keys: Map::new(),
            repaired: None,
            head: "",
            body: text,
            lines_before: 0,
        });
    };
    let ((front, keys), repaired) = match parse(head) {
        Ok(parsed) => (parsed, None),
        Err(misread) if misread.code == &codes::SPEC_KEY => return Err(misread),
        Err(misread) => (parse(&lenient::repair(head))?, Some(misread)),
    };
    Ok(RoleFile {
        front,
        keys,
        repaired,
        head,
        body,
        lines_before: head.lines().count() + 2,
    })
}

/// Splits a file into its front matter and its instructions.
fn split(text: &str) -> Result<Option<(&str, &str)>, FileParseError> {
    let invalid = |line: usize, message: &str| FileParseError {
        code: &codes::SPEC_SYNTAX,
        line,
        column: 1,
        message: message.to_owned(),
    };
    let (first, rest) = text.split_once('\n').unwrap_or((text, ""));
    if first.trim_end() != DELIMITER {
        let mut filled = text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim().is_empty());
        return match filled.next().filter(|(_, line)| line.trim() == DELIMITER) {
            Some((index, _)) => Err(invalid(
                index + 1,
                "the front matter must start on the first line, with `---` alone",
            )),
            None => Ok(None),
        };
    }
    let mut offset = 0;
    for line in rest.split_inclusive('\n') {
        if line.trim_end() == DELIMITER {
            return Ok(Some((&rest[..offset], &rest[offset + line.len()..])));
        }
        offset += line.len();
    }
    Err(invalid(
        1,
        "unterminated front matter: expected a closing `---` line",
    ))
}

/// Parses front matter. Line numbers in errors are relative to the whole file.
fn parse(head: &str) -> Result<(FrontMatter, Map<String, Value>), FileParseError> {
    let in_file = |misread: FileParseError| FileParseError {
        line: misread.line + 1,
        ..misread
    };
    let keys: Option<Map<String, Value>> = parse_file::parse_yaml(head).map_err(in_file)?;
    let Some(keys) = keys else {
        return Ok(Default::default());
    };
    if let Some((key, message)) = keys::find_mistake(&keys) {
        return Err(FileParseError {
            code: &codes::SPEC_KEY,
            line: line_of(head, key),
            column: 1,
            message,
        });
    }
    Ok((parse_file::parse_yaml(head).map_err(in_file)?, keys))
}

fn line_of(head: &str, key: &str) -> usize {
    let is_key = |line: &str| {
        line.split_once(':')
            .is_some_and(|(name, _)| name.trim_end() == key)
    };
    head.lines().position(is_key).map_or(1, |index| index + 2)
}
