//! The response formats that the brief's roles expect from models.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a model answers to a request to read or to answer with tools.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct FindingsAnswer {
    /// The claims, best first; empty if nothing answers the question.
    pub claims: Vec<ClaimAnswer>,
}

/// A claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClaimAnswer {
    /// The claim, one sentence.
    pub text: String,
    /// Verbatim quotations that support the claim.
    pub quotes: Vec<QuoteAnswer>,
    /// Its relevance to the question, from 0 to 1000.
    #[serde(default)]
    pub relevance_milli: u32,
}

/// A quotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuoteAnswer {
    /// The document's path; may be empty if there is only one document.
    #[serde(default)]
    pub path: String,
    /// The exact text.
    pub quote: String,
    /// Offset of the first byte, if known. Omitted from the schema, because a model cannot know it and would make it up.
    #[serde(default)]
    #[schemars(skip)]
    pub start: Option<u64>,
    /// Offset just past the last byte, if known. Also omitted from the schema.
    #[serde(default)]
    #[schemars(skip)]
    pub end: Option<u64>,
}

/// What a model answers to a request to write.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct OutlineAnswer {
    /// Sections in reading order.
    pub sections: Vec<OutlineSection>,
}

/// A section.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutlineSection {
    /// Its title.
    pub title: String,
    /// Its claims.
    pub claims: Vec<OutlineClaim>,
}

/// A claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutlineClaim {
    /// The sentence.
    pub text: String,
    /// Numbers of the findings that support it.
    pub findings: Vec<u32>,
}
