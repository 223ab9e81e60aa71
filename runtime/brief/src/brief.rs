//! The artifacts of a brief job: claims with quotations, and the brief itself.
//!
//! A quotation is a slice of the file, or of its extracted text, so anybody can verify it with `start` and `end`.

use anthill_contracts::job::document::{Encoding, SkippedFile, SourceRange};
use anthill_contracts::job::extracted_text::Provenance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One claim with the quotations that carry it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The claim, in plain words.
    pub text: String,
    /// What stands in the sources; at least one.
    pub quotes: Vec<Quote>,
    /// How much it answers the question, in thousandths, where its author can tell; else 0.
    #[serde(default)]
    pub relevance_milli: u32,
    /// The heading under which it stands in its document.
    #[serde(default)]
    pub heading: Option<String>,
}

/// A quotation, placed in its file where it could be found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Quote {
    /// Path of the document.
    pub path: String,
    /// The quoted text; once placed, exactly the file's text from `start` to `end`.
    pub quote: String,
    /// Its place, or nothing where the document does not contain it.
    #[serde(default)]
    pub place: Option<SourceRange>,
}

/// What a reader reports on one document (contract `findings`).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Findings {
    /// The claims; empty where the document does not answer the question.
    pub claims: Vec<Finding>,
}

/// The result of the main job (contract `brief`), written to `brief.json`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Brief {
    /// The question that it answers.
    pub question: String,
    /// Sections in reading order.
    pub sections: Vec<Section>,
    /// Every quotation, numbered from 1 in order of first use.
    pub citations: Vec<Citation>,
    /// Documents that were read and answered nothing.
    pub unused: Vec<String>,
    /// Files that were not read, and why.
    #[serde(default)]
    pub skipped: Vec<SkippedFile>,
}

/// One section of a brief.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Section {
    /// Its title.
    pub title: String,
    /// Its claims, each backed.
    pub claims: Vec<Claim>,
}

/// One sentence of a brief.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Claim {
    /// The sentence.
    pub text: String,
    /// Numbers of the citations that back it; at least one.
    pub citations: Vec<u32>,
}

/// One numbered quotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Citation {
    /// Its number, from 1.
    pub n: u32,
    /// Path of the source file.
    pub path: String,
    /// First byte.
    pub start: u64,
    /// Byte after the last.
    pub end: u64,
    /// The file's text from `start` to `end`.
    pub quote: String,
    /// How the file's bytes become text.
    #[serde(default)]
    pub encoding: Encoding,
    /// The page, slide or cells, the table header, and the extracted text that `start` and `end` refer to.
    #[serde(flatten)]
    pub provenance: Provenance,
}
