//! The structured data that accompanies each prompt of the brief's roles. It states the same request in
//! machine-readable form.

use anthill_contracts::job::document::Passage;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::model::ModelRequest;
use serde::{Deserialize, Serialize};

use crate::brief::Finding;

/// The structured form of a model request.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum RequestData {
    /// The request has only a prompt.
    #[default]
    Prompt,
    /// Read one document and report findings (answer: `FindingsAnswer`).
    Read {
        question: String,
        path: String,
        /// The document's text, in order.
        passages: Vec<Passage>,
        claims_max: u32,
        /// The strategy for selecting claims, if one is known to work, as canonical JSON that the provider understands.
        #[serde(default)]
        strategy: Option<String>,
    },
    /// Write a brief from numbered findings (answer: `OutlineAnswer`, citing by number from 1).
    Write {
        question: String,
        /// The findings; number n is at index n - 1.
        findings: Vec<Finding>,
        sections_max: u32,
        claims_max: u32,
        words_max: u32,
        /// As in [`RequestData::Read`].
        #[serde(default)]
        strategy: Option<String>,
    },
    /// Answer with the help of tools (answer: `FindingsAnswer`, quotes with paths).
    Answer {
        question: String,
        /// Passages that tools have returned so far.
        #[serde(default)]
        found: Vec<Passage>,
        claims_max: u32,
    },
    /// Give an opinion on finished work (answer: `OpinionAnswer`).
    Judge { question: String, claims: Vec<Finding> },
    /// Propose a plan (answer: a `Plan`).
    Plan {
        /// An acceptable plan.
        example: Plan,
    },
}

impl RequestData {
    /// Parses a request's data, and falls back to [`RequestData::Prompt`] if it is not recognized.
    pub fn from_request(request: &ModelRequest) -> Self {
        Self::deserialize(&request.data).unwrap_or_default()
    }
}
