//! Reading strategies: alternative ways to pick the sentences that answer a question.
//!
//! No strategy is best for every kind of document: a report has its conclusion under a heading, a bulletin in its first
//! sentence, and a reference page wherever the terms are densest. Which one suits which kind is learned from outcomes;
//! this module only defines the options. An invalid strategy falls back to the default, so advice can never break a
//! reader.

use serde::Deserialize;

/// The initial strategies, as canonical JSON. Outcomes determine which suits which kind of document.
pub const STRATEGIES: [&str; 6] = [
    r#"{"rank":"blend"}"#,
    r#"{"rank":"centrality"}"#,
    r#"{"rank":"frequency"}"#,
    r#"{"rank":"lead"}"#,
    r#"{"rank":"overlap"}"#,
    r#"{"rank":"overlap","sections":true}"#,
];

/// A strategy for picking sentences.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ReadingStrategy {
    pub(super) rank: RankCriterion,
    /// Maximum number of claims, if lower than the requested number.
    pub(super) sentences: Option<u32>,
    /// Whether to boost the text under a heading that shares words with the question.
    pub(super) sections: bool,
}

/// The criterion by which sentences are ranked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RankCriterion {
    /// Mostly coverage of the question, blended with centrality among the sentences that match any of its terms.
    #[default]
    Blend,
    /// Coverage of the question alone.
    Overlap,
    /// Centrality among all sentences, by a random walk over their similarities.
    Centrality,
    /// Position in the text, earliest first.
    Lead,
    /// Frequency of the sentence's words in the whole text.
    Frequency,
}

impl RankCriterion {
    /// Whether sentences that share no word with the question can be picked too. The document must still share at least
    /// one.
    pub(super) const fn looks_beyond_question(self) -> bool {
        match self {
            Self::Blend | Self::Overlap => false,
            Self::Centrality | Self::Lead | Self::Frequency => true,
        }
    }
}

impl ReadingStrategy {
    /// Parses a request's strategy. Returns the default if it is missing or invalid.
    pub(super) fn parse_or_default(args: Option<&str>) -> Self {
        args.and_then(|args| serde_json::from_str(args).ok())
            .unwrap_or_default()
    }

    /// Limits the requested number of claims to the strategy's maximum.
    pub(super) fn claims_max(&self, wanted: usize) -> usize {
        self.sentences
            .map_or(wanted, |sentences| wanted.min(sentences.max(1) as usize))
    }
}

#[cfg(test)]
mod tests;
