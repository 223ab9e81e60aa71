//! What a request of a brief's roles is about, as data: beside the prompt that says the same in words.

use anthill_contracts::job::document::Passage;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::model::ModelRequest;
use serde::{Deserialize, Serialize};

use crate::brief::Finding;

/// The data of a request.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Asked {
    /// Nothing but the prompt.
    #[default]
    Prompt,
    /// Read one document and report findings (answer: `FindingsAnswer`).
    Read {
        /// The question.
        question: String,
        /// Path of the document.
        path: String,
        /// Its text, in order.
        passages: Vec<Passage>,
        /// Most claims wanted.
        claims_max: u32,
        /// How to pick what to claim, where something is known to work; canonical JSON that the provider understands.
        #[serde(default)]
        strategy: Option<String>,
    },
    /// Write a brief from numbered findings (answer: `OutlineAnswer`, citing by number from 1).
    Write {
        /// The question.
        question: String,
        /// The findings; number n is at index n - 1.
        findings: Vec<Finding>,
        /// Most sections wanted.
        sections_max: u32,
        /// Most claims wanted.
        claims_max: u32,
        /// Most words wanted.
        words_max: u32,
        /// As in [`Asked::Read`].
        #[serde(default)]
        strategy: Option<String>,
    },
    /// Answer with the help of tools (answer: `FindingsAnswer`, quotes with paths).
    Answer {
        /// The question.
        question: String,
        /// Passages that tools have returned so far.
        #[serde(default)]
        found: Vec<Passage>,
        /// Most claims wanted.
        claims_max: u32,
    },
    /// Give an opinion on finished work (answer: `OpinionAnswer`).
    Judge {
        /// The question.
        question: String,
        /// The claims, each with its quotations.
        claims: Vec<Finding>,
    },
    /// Propose a plan (answer: a `Plan`).
    Plan {
        /// A plan that would do.
        example: Plan,
    },
}

impl Asked {
    /// What a request is about; nothing but its prompt where its data says nothing that is known here.
    pub fn of(request: &ModelRequest) -> Self {
        Self::deserialize(&request.data).unwrap_or_default()
    }
}
