//! The model catalog: prices, limits and options. The configuration takes precedence over the built-in and
//! imported price tables. Between those two, the newer one wins.

mod litellm;
mod table;

use std::collections::BTreeSet;
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use anthill_contracts::id::ModelName;
use anthill_contracts::ports::clock::{Clock as _, SystemClock, Timestamp};
use anthill_contracts::ports::model::Price;

use crate::config::{BUILTIN, ModelOptions, ModelsConfig, PriceConfig, SCRIPTED};

pub use table::{PriceTable, TableError};

/// The prices, limits and options of all models. They can be replaced while providers use them.
#[derive(Debug, Default)]
pub(crate) struct Catalog(RwLock<CatalogSources>);

#[derive(Debug, Default)]
struct CatalogSources {
    config: ModelsConfig,
    imported: Option<PriceTable>,
}

/// The price and options of one model.
#[derive(Debug, Clone, Default)]
pub struct ModelFacts {
    pub price: Option<PriceConfig>,
    /// The origin of the price, for display.
    pub source: &'static str,
    /// The configured options, with missing limits filled in from a price table.
    pub options: ModelOptions,
}

impl Catalog {
    pub(crate) fn new(config: &ModelsConfig) -> Self {
        let catalog = Self::default();
        catalog.set_config(config);
        catalog
    }

    pub(crate) fn set_config(&self, config: &ModelsConfig) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).config = config.clone();
    }

    pub(crate) fn set_imported_table(&self, table: Option<PriceTable>) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).imported = table;
    }

    /// Returns the dates of the built-in price table and of the imported one.
    pub(crate) fn dates(&self) -> (&'static str, Option<String>) {
        let imported = self.read().imported.as_ref().map(|table| table.date.clone());
        (&PriceTable::built_in().date, imported)
    }

    /// Returns the names of the models that have a price or options.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        let sources = self.read();
        let listed = sources.tables().flat_map(|(table, _)| table.models.keys());
        let configured = sources.config.prices.keys().chain(sources.config.options.keys());
        listed
            .chain(configured)
            .filter(|name| !name.ends_with('*'))
            .cloned()
            .collect()
    }

    pub(crate) fn facts(&self, model: &ModelName) -> ModelFacts {
        self.facts_at(model, SystemClock::new().now())
    }

    fn facts_at(&self, model: &ModelName, now: Timestamp) -> ModelFacts {
        let sources = self.read();
        let config = &sources.config;
        let name = model.to_string();
        let names = [name.as_str(), strip_snapshot_date(&name)];
        let mut facts = ModelFacts {
            options: config.options.get(&name).cloned().unwrap_or_default(),
            ..ModelFacts::default()
        };
        let now = now.to_string();
        let alias = litellm_name(model);
        let aliases = alias
            .iter()
            .flat_map(|alias| [alias.as_str(), strip_snapshot_date(alias)]);
        // If both tables list the model, use the one whose price is more recent.
        let listed = names.into_iter().chain(aliases).find_map(|name| {
            let found = sources
                .tables()
                .filter_map(|(table, source)| Some((table.find(name, &now)?, source)));
            found.max_by_key(|((.., day), _)| *day)
        });
        if let Some(((entry, price, _), source)) = listed {
            let options = &mut facts.options;
            options.context_tokens = options.context_tokens.or(entry.context_tokens);
            options.output_tokens_max = options.output_tokens_max.or(entry.output_tokens_max);
            // Every language model in the built-in table reads images.
            let is_built_in = names
                .iter()
                .any(|name| PriceTable::built_in().models.contains_key(*name));
            options.vision = options.vision.or(entry.vision).or(Some(is_built_in));
            facts.price = Some(price);
            facts.source = source;
        }
        let of_provider = || config.prices.get(&format!("{}/*", model.provider()));
        if let Some(price) = names
            .iter()
            .find_map(|name| config.prices.get(*name))
            .or_else(of_provider)
        {
            facts.price = Some(*price);
            facts.source = "the configuration";
        }
        facts
    }

    pub(crate) fn price(&self, model: &ModelName) -> Option<Price> {
        let price = self.facts(model).price;
        if matches!(model.provider(), BUILTIN | SCRIPTED) {
            // These providers are free by default and have no prompt cache.
            let price = price.unwrap_or_default();
            return Some(Price::flat(
                price.usd_per_million_in.0,
                price.usd_per_million_out.0,
            ));
        }
        price.map(Price::from)
    }

    fn read(&self) -> RwLockReadGuard<'_, CatalogSources> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CatalogSources {
    /// Returns the price tables with their names.
    fn tables(&self) -> impl Iterator<Item = (&PriceTable, &'static str)> {
        let imported = self.imported.as_ref().map(|table| (table, "the imported table"));
        std::iter::once((PriceTable::built_in(), "the built-in table")).chain(imported)
    }
}

/// Returns the name under which `LiteLLM` lists a model of Vertex AI or of Bedrock's Mantle endpoint.
fn litellm_name(model: &ModelName) -> Option<String> {
    let name = model.name();
    match model.provider() {
        "vertex" | "vertex_ai" => {
            // Only Gemini is listed without its publisher.
            let gemini = name
                .strip_prefix("google/")
                .filter(|name| name.starts_with("gemini"));
            Some(format!("vertex_ai/{}", gemini.unwrap_or(name)))
        }
        "bedrock" => Some(format!("bedrock_mantle/{name}")),
        _ => None,
    }
}

/// Strips a snapshot date, such as `-2026-04-23` or `-20260423`, from a model name.
fn strip_snapshot_date(name: &str) -> &str {
    let fits = |(letter, wanted): (u8, u8)| {
        if wanted == b'N' {
            letter.is_ascii_digit()
        } else {
            letter == wanted
        }
    };
    let base = ["-20NN-NN-NN", "-20NNNNNN", "@20NNNNNN"].iter().find_map(|form| {
        let (base, date) = name.split_at_checked(name.len().checked_sub(form.len())?)?;
        date.bytes().zip(form.bytes()).all(fits).then_some(base)
    });
    base.unwrap_or(name)
}

#[cfg(test)]
mod tests;
