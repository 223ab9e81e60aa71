//! Artifacts: linear chains of versions, each with one writer and a known origin.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{ArtifactId, TaskId, ToolCallId};
use crate::job::task::ReasonCode;

/// One version of an artifact. Version 1 has no parent; version n + 1 references the body of version n.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArtifactVersion {
    /// Artifact id, derived from its owner and name.
    pub artifact_id: ArtifactId,
    /// Artifact name within the task, such as `report`.
    pub name: String,
    /// Version number, starting at 1.
    pub version: u32,
    /// Digest of the previous version's body.
    pub parent: Option<Digest>,
    /// Digest of this version's body.
    pub body: Digest,
    /// Length of the body in bytes.
    pub bytes: u64,
    /// The task that owns the artifact.
    pub owner: TaskId,
    /// The call that posted this version; posting again with the same key has no effect.
    pub key: ToolCallId,
    /// The output contract that the body claims to satisfy.
    pub contract: String,
    /// The model that wrote it, or `none`.
    pub model: String,
    /// Whether it was derived from external content.
    pub trust: ContentTrust,
    /// The proposed change. Set if this version is a proposal, or was created by accepting one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<Box<ProposedChange>>,
}

/// A change that one task proposes to another task's artifact. The artifact changes only after a critic accepts the result
/// and the lead makes it the next version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Change")]
pub struct ProposedChange {
    /// The task that owns the artifact.
    pub owner: TaskId,
    /// Digest of the version that the proposal is based on.
    pub base: Digest,
    /// The task that proposes it.
    pub by: TaskId,
}

/// The difference between two versions of a text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Splice {
    /// The offset of the first byte that differs.
    pub at: usize,
    /// The number of bytes that are removed there.
    pub removed: usize,
    /// The text that replaces them.
    pub text: String,
}

impl Splice {
    /// Returns the splice that turns one text into another.
    pub fn between(old: &str, new: &str) -> Self {
        let is_equal = |(one, other): &(u8, u8)| one == other;
        let at = if new.starts_with(old) {
            old.len()
        } else {
            old.floor_char_boundary(old.bytes().zip(new.bytes()).take_while(is_equal).count())
        };
        let tail = old[at..]
            .bytes()
            .rev()
            .zip(new[at..].bytes().rev())
            .take_while(is_equal)
            .count();
        let tail = old.len() - old.ceil_char_boundary(old.len() - tail);
        Self {
            at,
            removed: old.len() - tail - at,
            text: new[at..new.len() - tail].to_owned(),
        }
    }

    /// Applies the splice. Does nothing if its range is not valid in `text`.
    pub fn apply(&self, text: &mut String) {
        let range = self.at..self.at.saturating_add(self.removed);
        if text.get(range.clone()).is_some() {
            text.replace_range(range, &self.text);
        }
    }
}

/// Provenance of a value's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Trust")]
pub enum ContentTrust {
    /// Derived in part from documents or a program, so it may contain anything, including prompt injection.
    External,
    /// Derived only from text in the job itself, such as its goal, and not from documents or a program.
    Internal,
}

/// A critic's verdict on one version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Review {
    /// The artifact that was reviewed.
    pub artifact_id: ArtifactId,
    /// The version that was reviewed.
    pub version: u32,
    /// Work and review round, starting at 0.
    pub round: u32,
    /// Violations found; empty if the version was accepted.
    #[serde(alias = "findings")]
    pub violations: Vec<Violation>,
    /// The critic's score in thousandths: the fraction of claims that were verified, multiplied by their coverage of the
    /// expected content. Null if there was nothing to measure, as for a report with no findings and no known answers.
    pub score_milli: Option<u32>,
    /// For a proposal: digest of the version with which the merge was attempted. The next proposal is based on that version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged_with: Option<Digest>,
}

impl Review {
    /// Returns the artifact id of a fork's inherited review, which carries a person's objections over from the original job.
    pub fn inherited_id(task_id: TaskId) -> ArtifactId {
        ArtifactId::derive(task_id, "inherited objections")
    }

    /// Whether this review records that a person invalidated the work.
    pub fn is_by_person(&self) -> bool {
        let mut violations = self.violations.iter();
        violations.any(|violation| violation.reason == ReasonCode::Invalidated)
    }

    /// Whether the version passed.
    pub fn accepted(&self) -> bool {
        self.violations.is_empty()
    }

    /// Returns a human-readable summary of the first few violations.
    pub fn summary(&self) -> String {
        const SHOWN: usize = 3;
        let shown = self.violations.iter().take(SHOWN);
        let shown: Vec<String> = shown
            .map(|error| format!("{}: {}", error.reason, error.detail))
            .collect();
        match self.violations.len() - shown.len() {
            0 => shown.join("; "),
            more => format!("{}; and {more} more", shown.join("; ")),
        }
    }
}

/// One problem found by a critic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Violation {
    /// Kind of problem.
    pub reason: ReasonCode,
    /// Location and description, for the worker that must fix it.
    pub detail: String,
}

/// Serializes an artifact's body as pretty-printed JSON. Equal values yield equal bytes.
///
/// # Panics
/// Panics if the value cannot be represented as JSON, such as a map with non-string keys.
pub fn encode_body<T: Serialize>(value: &T) -> Vec<u8> {
    let mut body =
        serde_json::to_vec_pretty(value).expect("artifact bodies hold no map with keys that are no strings");
    body.push(b'\n');
    body
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{ContentTrust as Trust, ProposedChange as Change, encode_body as body_of};

#[cfg(test)]
mod tests;
