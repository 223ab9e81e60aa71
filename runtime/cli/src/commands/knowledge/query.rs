//! `anthill knowledge query`: shows the signals and the model that a run would get now.

use std::collections::BTreeMap;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::report::{ConsideredSignal, KnowledgeQuery, ModelRow, SignalFilter};

use super::arguments::QueryArguments;
use super::{format_gain, format_rate, format_runs, open_reader, shorten_for_cell, signal_content};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::tables;

/// The largest `limit` that a signal listing accepts. The command lists as many signals as it can, because the query
/// may have considered any of them.
const LIST_ROWS_MAX: u32 = 100_000;

/// Runs the query and prints its result.
pub(super) async fn perform(
    setting: &CommandContext,
    asked: QueryArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let knowledge = open_reader(setting, asked.tenant).await?;
    let state = asked.state.into_iter().map(|pair| (pair.key, pair.value));
    let query = KnowledgeQuery {
        scope: asked.scope,
        text: asked.text.unwrap_or_default(),
        state: state.collect(),
        model: asked.model,
        quality_min: asked.quality_min.0,
        run: asked.run,
    };
    let answer = knowledge.query(query).await?;
    if console.is_json() {
        console.document(&answer)?;
        return Ok(0);
    }
    let everything = SignalFilter {
        limit: Some(LIST_ROWS_MAX),
        ..SignalFilter::default()
    };
    let rows = knowledge.signals(everything).await?.into_iter();
    let bodies: BTreeMap<SignalId, String> = rows
        .map(|row| (row.signal, signal_content(row.polarity, &row.body)))
        .collect();
    console.line(tables::render(&signals_table(&answer.considered, &bodies)))?;
    if !answer.models.is_empty() {
        console.line("")?;
        console.line(tables::render(&models_table(&answer.models)))?;
    }
    Ok(0)
}

fn signals_table(considered: &[ConsideredSignal], bodies: &BTreeMap<SignalId, String>) -> comfy_table::Table {
    let mut table = tables::table([
        "SIGNAL",
        "CONTENT",
        "RELEVANCE",
        "EXPECTED",
        "SAMPLE",
        "RUNS",
        "TOKENS",
        "VERDICT",
    ]);
    for one in considered {
        let body = bodies.get(&one.signal).map_or("", String::as_str);
        table.add_row([
            one.signal.to_string(),
            shorten_for_cell(body),
            format!("{:.2}", one.relevance),
            format!("{} ± {:.3}", format_gain(one.mean), one.sd),
            format_gain(one.draw),
            format_runs(one.runs, Some(one.shipped)),
            one.tokens.to_string(),
            one.verdict.as_str().to_owned(),
        ]);
    }
    table
}

fn models_table(models: &[ModelRow]) -> comfy_table::Table {
    let mut table = tables::table([
        "MODEL",
        "RUNS",
        "SUCCESS",
        "95 %",
        "TOKENS IN",
        "OUT",
        "PER RUN",
        "PER SUCCESS",
        "CHOSEN",
    ]);
    let tokens = |tokens: Option<f64>| tokens.map_or_else(|| "-".to_owned(), |count| format!("{count:.0}"));
    let dollars = |usd: Option<f64>| usd.map_or_else(|| "-".to_owned(), |usd| format!("${usd:.6}"));
    for row in models {
        table.add_row([
            row.model.to_string(),
            format!("{:.1}", row.runs),
            format_rate(row.success.mean),
            format!(
                "{} to {}",
                format_rate(row.success.low),
                format_rate(row.success.high)
            ),
            tokens(row.tokens_in),
            tokens(row.tokens_out),
            dollars(row.usd_per_run),
            dollars(row.usd_per_success),
            format!("{:.0} %", row.share * 100.0),
        ]);
    }
    table
}

#[cfg(test)]
mod tests;
