//! `anthill prices`: imports a price table, and shows the price that applies to a model.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::{Millis, Usd};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::{Price, Rates};
use anthill_host::{prices, read_file};
use anthill_models::PriceTable;
use clap::Subcommand;
use serde_json::json;

use crate::commands::GlobalOptions;
use crate::config::Config;
use crate::console::{CommandFailure, Console};
use crate::{boot, display};

/// Maximum size of a table to import.
const TABLE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The start of 2000, in Unix seconds. Earlier modification times are ignored, because archives and package stores set
/// them to a fixed value.
const PLAUSIBLE_MTIME_MIN: u64 = 946_684_800;

/// The subcommands of `anthill prices`.
#[derive(Debug, Clone, Subcommand)]
#[expect(clippy::doc_markdown, reason = "these comments are help text")]
pub enum PricesCommand {
    /// Import LiteLLM's price table into the data directory
    ///
    /// The table is dated by the file's modification time, and replaces an earlier import. Its models are named by
    /// LiteLLM's providers, such as `azure` and `openrouter`. `[models.prices]` overrides it. A running daemon uses it
    /// after `anthill reload`.
    Import {
        /// LiteLLM's model_prices_and_context_window.json, or `-` for standard input
        file: PathBuf,
    },
    /// Show a model's price and where it comes from
    Show {
        /// The model
        #[arg(value_name = "PROVIDER/NAME")]
        model: ModelName,
    },
}

pub(super) fn perform(
    common: &GlobalOptions,
    command: &PricesCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    if common.asks_server {
        let message =
            "`prices` works on a data directory; run it on the daemon's machine, without `--server`";
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    let setting = common.load_settings(None)?;
    match command {
        PricesCommand::Import { file } => import(&setting.config, file, console)?,
        PricesCommand::Show { model } => show(&setting.config, model, console)?,
    }
    Ok(0)
}

/// Formats a timestamp's date as `YYYY-MM-DD`.
pub(super) fn format_date(at: Timestamp) -> String {
    at.to_string().chars().take(10).collect()
}

fn import(config: &Config, file: &Path, console: &mut Console) -> Result<(), CommandFailure> {
    let text = read_file::text(file, TABLE_BYTES_MAX)
        .map_err(|error| error.to_user_error(file, &codes::PRICES_INVALID))?;
    let now = boot::clock().now();
    let modified = file.metadata().and_then(|file| file.modified()).ok();
    let modified = modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let modified = modified.filter(|since| since.as_secs() >= PLAUSIBLE_MTIME_MIN);
    let date = format_date(modified.map_or(now, |since| Timestamp(Millis::from(since).0).min(now)));
    let table = PriceTable::from_litellm(&text, date)
        .map_err(|error| UserError::new(&codes::PRICES_INVALID, format!("{}: {error}", file.display())))?;
    // Ignore errors in loading the old prices, so that an import can replace a damaged table.
    let before = boot::models(config, boot::clock()).map_or_default(|models| models.prices());
    prices::store(&config.data.dir, &table)?;
    let after = boot::models(config, boot::clock()).map_or_default(|models| models.prices());
    let lowered: Vec<_> = before
        .iter()
        .filter_map(|(model, old)| Some((model, lowered_rates(old, after.get(model)?)?)))
        .collect();
    if console.is_json() {
        let lowered: Vec<_> = lowered.iter().map(|(model, _)| model).collect();
        return console.document(&json!({ "models": table.count(), "date": table.date, "lowered": lowered }));
    }
    let models = display::count_with_noun(table.count() as u64, "model");
    console.line(format!("imported the prices of {models}, dated {}", table.date))?;
    if boot::models(config, boot::clock()).is_ok_and(|models| *models.price_dates().0 > *table.date) {
        console.line("the built-in table is newer, so its models keep their prices")?;
    }
    if !lowered.is_empty() {
        console.line("these prices are now lower; if one is out of date, set it under `[models.prices]`:")?;
    }
    for (model, [old, new]) in lowered {
        console.line(format!(
            "  {model}: {}; was {}",
            format_rates(new),
            format_rates(old)
        ))?;
    }
    if boot::is_locked(&config.data.dir) {
        console.line("run `anthill reload` to apply them to the daemon")?;
    }
    Ok(())
}

/// Finds a prompt length at which some rate is lower in `new` than in `old`, and returns `[old, new]` rates for it.
fn lowered_rates(old: &Price, new: &Price) -> Option<[Rates; 2]> {
    let lengths = [old.long, new.long]
        .into_iter()
        .flatten()
        .map(|(above, _)| above.saturating_add(1));
    std::iter::once(0)
        .chain(lengths)
        .map(|tokens| [old.at(tokens), new.at(tokens)])
        .find(|[old, new]| {
            new.input < old.input
                || new.output < old.output
                || new.cache_read < old.cache_read
                || new.cache_write < old.cache_write
        })
}

fn show(config: &Config, model: &ModelName, console: &mut Console) -> Result<(), CommandFailure> {
    let facts = boot::models(config, boot::clock())?.facts(model);
    let unknown = || UserError::new(&codes::PRICE_UNKNOWN, format!("`{model}` has no price"));
    let written = facts.price.ok_or_else(unknown)?;
    if console.is_json() {
        return console.document(&json!({ "model": model, "source": facts.source, "price": written }));
    }
    let price = Price::from(written);
    console.line(format!("{model}, per million tokens, from {}:", facts.source))?;
    console.line(format!("  {}", format_rates(price.rates)))?;
    match price.long {
        Some((above, long)) => console.line(format!(
            "  {} for prompts above {} tokens",
            format_rates(long),
            display::count(above)
        )),
        None => Ok(()),
    }
}

fn format_rates(rates: Rates) -> String {
    let [input, output, read, write] =
        [rates.input, rates.output, rates.cache_read, rates.cache_write].map(Usd);
    format!("{input} in, {output} out, {read} cache read, {write} cache write")
}
