//! Arguments and model-facing specifications of the tools that the lead handles: delegation, paging, the blackboard,
//! and coordination between a job's tasks.

use std::sync::Arc;

use anthill_contracts::job::wait::{ASK_PERSON, DELEGATE, EXPAND};
use anthill_contracts::ports::tool::{EffectClass, ToolCall, ToolSpec};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::claims;

/// Maximum length of a name or ballot.
const NAME_BYTES_MAX: usize = 512;

/// Maximum length of a subtask's description.
const TASK_BYTES_MAX: usize = 16 * 1024;

/// The limits of a question to a person.
const QUESTION_BYTES_MAX: usize = 4000;
const CHOICES_MAX: usize = 16;

/// Maximum time to wait or to hold a lock or leadership: one day.
const SECONDS_MAX: f64 = 86_400.0;

/// A validated call of one of the lead's tools.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[expect(missing_docs, reason = "`specs` describes each tool and argument")]
pub enum LeadCall {
    /// Starts a subtask, and waits for its conclusion.
    Delegate {
        task: String,
        role: Option<String>,
        /// The work to find a role for, if `role` is not given.
        needs: Option<Name>,
        wait_seconds: Option<Seconds>,
    },
    /// Puts a question to a person, and waits for the answer.
    AskPerson {
        question: String,
        choices: Option<Vec<Name>>,
        wait_seconds: Option<Seconds>,
    },
    /// Shows steps that are no longer in the conversation.
    Expand {
        subtask: Option<String>,
        step: Option<u32>,
        find: Option<String>,
    },
    /// Takes or releases a lock.
    Lock {
        name: Name,
        release: Option<bool>,
        wait_seconds: Option<Seconds>,
        hold_seconds: Option<Seconds>,
    },
    /// Returns the group's leader, making the caller the leader if the group has none.
    Leader {
        name: Name,
        hold_seconds: Option<Seconds>,
    },
    /// Waits until enough tasks have arrived.
    Barrier {
        name: Name,
        parties: u32,
        wait_seconds: Option<Seconds>,
    },
    /// Casts a ballot, and waits for the result.
    Vote {
        name: Name,
        choice: Name,
        voters: u32,
        wait_seconds: Option<Seconds>,
    },
    /// Waits for a new version of an artifact.
    Subscribe {
        node: String,
        item: Option<String>,
        after: Option<u32>,
        wait_seconds: Option<Seconds>,
    },
    /// Returns a page of an artifact, optionally after waiting for a new version.
    ReadArtifact {
        name: Name,
        after: Option<u32>,
        offset: Option<usize>,
        wait_seconds: Option<Seconds>,
    },
    /// Adds an entry to an artifact.
    AppendArtifact {
        name: Name,
        text: Value,
        list: Option<String>,
    },
    /// Replaces a passage of an artifact's newest version.
    EditArtifact {
        name: Name,
        version: u32,
        old: String,
        new: String,
    },
}

/// A trimmed, non-empty name of limited length.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Name(pub String);

impl TryFrom<String> for Name {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let name = text.trim();
        let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len());
        is_valid
            .then(|| Self(name.to_owned()))
            .ok_or_else(|| format!("expected a text of 1 to {NAME_BYTES_MAX} bytes"))
    }
}

/// A duration of at most one day, deserialized from seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "f64")]
pub struct Seconds {
    /// The duration in milliseconds.
    pub ms: u64,
}

impl TryFrom<f64> for Seconds {
    type Error = String;

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the range is checked"
    )]
    fn try_from(seconds: f64) -> Result<Self, String> {
        let is_valid = (0.0..=SECONDS_MAX).contains(&seconds);
        is_valid
            .then_some(Self {
                ms: (seconds * 1000.0) as u64,
            })
            .ok_or_else(|| format!("expected 0 to {SECONDS_MAX} seconds"))
    }
}

impl LeadCall {
    /// Parses and validates a call. An error is a message for the agent.
    pub fn parse(call: &ToolCall) -> Result<Self, String> {
        let args = if call.args.is_null() {
            &json!({})
        } else {
            &call.args
        };
        match serde_json::from_value(json!({ &call.tool: args })) {
            Err(error) => Err(format!("invalid arguments: {error}")),
            Ok(Self::Delegate { task, .. }) if task.trim().is_empty() || task.len() > TASK_BYTES_MAX => Err(
                format!("invalid `task`: expected a text of 1 to {TASK_BYTES_MAX} bytes"),
            ),
            Ok(Self::AskPerson {
                question, choices, ..
            }) if question.trim().is_empty()
                || question.len() > QUESTION_BYTES_MAX
                || choices.iter().any(|choices| choices.len() > CHOICES_MAX) =>
            {
                Err(format!(
                    "invalid question: expected 1 to {QUESTION_BYTES_MAX} bytes, and at most {CHOICES_MAX} choices"
                ))
            }
            Ok(Self::Barrier { parties: 0, .. } | Self::Vote { voters: 0, .. }) => {
                Err("invalid number of tasks: expected at least 1".to_owned())
            }
            Ok(read) => Ok(read),
        }
    }
}

/// Returns the `needs` of a valid delegation that names no role.
pub fn delegation_needs(call: &ToolCall) -> Option<&str> {
    let needs = call.args["needs"].as_str().filter(|_| call.tool == DELEGATE)?;
    matches!(LeadCall::parse(call), Ok(LeadCall::Delegate { role: None, .. })).then_some(needs)
}

fn ask_person_spec() -> ToolSpec {
    let arguments = json!({
        "question": property("string", "One question, with the facts needed to answer it. The person does not see your conversation."),
        "choices": { "type": "array", "items": { "type": "string" }, "description": "The only answers allowed. Omit it for a free answer." },
        "wait_seconds": property("number", "Maximum time to wait. Unless you were given one, omit it. Default: one day."),
    });
    let description = "Asks a person, and returns the answer. Use it only if the task is ambiguous or needs a fact that you cannot look up.";
    spec(ASK_PERSON, description, &arguments, &["question"])
}

/// Returns the specifications of these tools and of `claim`.
pub fn specs() -> Vec<ToolSpec> {
    let name = property("string", "Its name, which all agents of this job share.");
    let wait = property("number", "Maximum seconds to wait. Default: 60.");
    let hold = property(
        "number",
        "Time after which it expires unless you call again. Default: 300.",
    );
    let delegate = json!({
        "task": property("string", "What to do and what to report. The other agent does not see your conversation."),
        "role": property("string", "The role of the other agent, if you have a choice."),
        "wait_seconds": property("number", "Deadline after which the subtask is cancelled. Unless you were given one, omit it or use 3600."),
    });
    let expand = json!({
        "subtask": property("string", "The name of a subtask. Default: your own earlier steps."),
        "step": property("integer", "The first step to show. Default: 1."),
        "find": property("string", "Show only steps that contain this text."),
    });
    let lock = json!({ "name": name, "release": property("boolean", "Release it instead."), "wait_seconds": wait, "hold_seconds": hold });
    let barrier = json!({ "name": name, "parties": property("integer", "Number of agents, including you."), "wait_seconds": wait });
    let vote = json!({ "name": name, "choice": property("string", "Your ballot."), "voters": property("integer", "Number of voters, including you."), "wait_seconds": wait });
    let subscribe = json!({
        "node": property("string", "The plan node whose output you follow."),
        "item": property("string", "For a map: the item."),
        "after": property("integer", "The last version that you have seen. Default: 0."),
        "wait_seconds": wait,
    });
    let mut specs = vec![
        claims::spec(),
        spec(
            DELEGATE,
            "Gives a subtask to another agent, and returns its report. Calls in one response run in parallel, and use your budget.",
            &delegate,
            &["task"],
        ),
        spec(
            EXPAND,
            "Shows the recorded steps of one of your subtasks, or your own steps that were summarized.",
            &expand,
            &[],
        ),
        spec(
            "lock",
            "Takes a lock, waiting while another agent holds it, or releases it.",
            &lock,
            &["name"],
        ),
        spec(
            "leader",
            "Makes you the leader of a group unless it has one, and says who is.",
            &json!({ "name": name, "hold_seconds": hold }),
            &["name"],
        ),
        spec(
            "barrier",
            "Waits until a number of agents have reached the same barrier.",
            &barrier,
            &["name", "parties"],
        ),
        spec(
            "vote",
            "Casts your ballot, and waits until one choice has a majority or all have voted.",
            &vote,
            &["name", "choice", "voters"],
        ),
        spec(
            "subscribe",
            "Waits for a newer version of another node's output, and returns it.",
            &subscribe,
            &["node"],
        ),
    ];
    specs.extend(artifact_specs(&name, &wait));
    specs.push(ask_person_spec());
    specs
}

fn property(kind: &str, description: &str) -> Value {
    json!({ "type": kind, "description": description })
}

fn artifact_specs(name: &Value, wait: &Value) -> [ToolSpec; 3] {
    let read = json!({
        "name": name,
        "after": property("integer", "Wait for a version after this one. Default: do not wait."),
        "offset": property("integer", "The first byte to return. Default: 0."),
        "wait_seconds": wait,
    });
    let append = json!({
        "name": name,
        "text": property("string", "The entry. For a JSON artifact: one JSON value."),
        "list": property("string", "For a JSON artifact with several lists: the field to add to."),
    });
    let edit = json!({
        "name": name,
        "version": property("integer", "The version that you have read; 0 for a new artifact."),
        "old": property("string", "A passage that occurs once; empty for a new artifact."),
        "new": property("string", "Its replacement."),
    });
    [
        spec(
            "read_artifact",
            "Returns a document of the team's blackboard with its version, or waits for it to change.",
            &read,
            &["name"],
        ),
        spec(
            "append_artifact",
            "Adds an entry to a document of the team's blackboard, creating it if necessary. Never conflicts.",
            &append,
            &["name", "text"],
        ),
        spec(
            "edit_artifact",
            "Replaces a passage in a document of the team's blackboard. If that has changed, returns its current version instead.",
            &edit,
            &["name", "version", "old", "new"],
        ),
    ]
}

fn spec(name: &str, description: &str, properties: &Value, required: &[&str]) -> ToolSpec {
    ToolSpec {
        name: name.to_owned(),
        description: description.to_owned(),
        schema: Arc::new(
            json!({ "type": "object", "properties": properties, "required": required, "additionalProperties": false }),
        ),
        effect: EffectClass::IdempotentWrite,
    }
}
