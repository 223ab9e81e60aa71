//! The format of price tables, both the built-in one and the one that `anthill prices import` stores.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::config::PriceConfig;

/// Version of the stored format.
pub(super) const FORMAT: u32 = 1;

/// Prices and limits by model.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PriceTable {
    pub(super) format: u32,
    /// The day on which the prices were current, as `YYYY-MM-DD`.
    pub date: String,
    pub(super) models: BTreeMap<String, PriceTableEntry>,
}

/// The price and limits of one model.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PriceTableEntry {
    pub(super) price: PriceConfig,
    /// Announced price changes, keyed by the UTC date on which they take effect.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) changes: BTreeMap<String, PriceConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) context_tokens: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) output_tokens_max: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) vision: Option<bool>,
}

/// An error reading a price table.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// The table was written by a newer version of anthill.
    #[error("it has format {0}, but this version supports up to {FORMAT}")]
    TooNew(u32),
    /// The table lists no language model with token prices.
    #[error("it lists no language model with token prices")]
    Empty,
}

impl PriceTable {
    /// Returns the table that is compiled in.
    pub fn built_in() -> &'static Self {
        static TABLE: LazyLock<PriceTable> = LazyLock::new(|| {
            PriceTable::parse(include_str!("prices.json")).expect("a test reads the built-in table")
        });
        &TABLE
    }

    /// Parses a stored table.
    pub fn parse(json: &str) -> Result<Self, TableError> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        match serde_json::from_str::<Head>(json)?.format {
            ..=FORMAT => Ok(serde_json::from_str(json)?),
            newer => Err(TableError::TooNew(newer)),
        }
    }

    /// Returns a model's entry, its price at `now`, and the date on which that price was known to be valid.
    pub(super) fn find(&self, name: &str, now: &str) -> Option<(&PriceTableEntry, PriceConfig, &str)> {
        let entry = self.models.get(name)?;
        Some(
            match entry.changes.iter().rfind(|(start, _)| start.as_str() <= now) {
                Some((start, price)) => (entry, *price, start.max(&self.date)),
                None => (entry, entry.price, &self.date),
            },
        )
    }

    pub fn count(&self) -> usize {
        self.models.len()
    }
}
