//! `anthill knowledge show`: prints a signal's origin, the runs that were shown it, and its effect.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::report::{
    ExpectedTokenUsage, ExposureRow, GuardEnforcement, Interval, SignalDetails, SignalHistory,
};
use anthill_contracts::knowledge::signal::{FactOrigin, GuardMode, Visibility};
use anthill_signals::choice::guard::{BreakerState, PROBES_TO_LIFT};
use serde_json::json;

use super::{format_gain, signal_content};
use crate::console::{CommandFailure, Console};
use crate::{display, tables};

/// The locally known names for the numeric node and tenant IDs in facts.
pub(super) struct OriginNames {
    pub(super) nodes: BTreeMap<u64, String>,
    pub(super) tenants: BTreeMap<u128, TenantId>,
}

impl OriginNames {
    /// Formats the author of a fact.
    fn format_author(&self, origin: FactOrigin) -> String {
        if origin == FactOrigin::BUILTIN {
            return "built-in".to_owned();
        }
        let tenant = self.tenants.get(&origin.tenant).map(ToString::to_string);
        let tenant = tenant.unwrap_or_else(|| format!("{:032x}", origin.tenant));
        format!("tenant {tenant}, node {}", node_label(origin.node, &self.nodes))
    }
}

/// Formats a visibility as it is typed on the command line.
fn visibility_label(share: Visibility) -> String {
    match share {
        Visibility::Private => "private".to_owned(),
        Visibility::Tenant => "tenant".to_owned(),
        Visibility::Group(number) => format!("group:{number}"),
        Visibility::Public => "public".to_owned(),
    }
}

/// Describes a guard's effect on tool calls.
const fn describe_guard_mode(guard: &GuardEnforcement) -> &'static str {
    match guard.mode {
        GuardMode::Advise => "advises agents; calls are allowed",
        GuardMode::Warn => "adds a warning to the output of calls",
        GuardMode::Block => "blocks calls",
    }
}

/// Describes the state of a guard's circuit breaker, and the results of its probes.
fn describe_breaker(guard: &GuardEnforcement) -> String {
    let GuardEnforcement {
        breaker,
        blocked_since,
        probes_ok,
        probes_failed,
        ..
    } = guard;
    let Some(since) = blocked_since else {
        return format!("{breaker}: no call has been blocked on this node yet");
    };
    let is = |state: BreakerState| breaker == state.as_str();
    let rule = if is(BreakerState::HalfOpen) {
        "an occasional call is allowed as a probe"
    } else if is(BreakerState::Lifted) {
        "calls are allowed until one fails"
    } else {
        "every call is blocked"
    };
    format!(
        "{breaker}: {rule}; blocked since {}, {probes_ok} of {PROBES_TO_LIFT} consecutive probes succeeded, {probes_failed} failed",
        display::timestamp(*since),
    )
}

/// Returns a node's name, or its numeric ID in hex if the name is unknown.
fn node_label(number: u64, names: &BTreeMap<u64, String>) -> String {
    names
        .get(&number)
        .cloned()
        .unwrap_or_else(|| format!("{number:016x}"))
}

/// Lists the distinct nodes whose runs were shown a signal.
fn exposed_nodes(exposures: &[ExposureRow], names: &BTreeMap<u64, String>) -> Option<String> {
    let origins = exposures.iter().flat_map(|row| &row.origins);
    let nodes: BTreeSet<u64> = origins.map(|origin| origin.node).collect();
    let told: Vec<String> = nodes
        .into_iter()
        .map(|number| node_label(number, names))
        .collect();
    (!told.is_empty()).then(|| told.join(", "))
}

/// Prints a signal's origin, and the nodes on which it was shown.
fn print_origin(
    history: &SignalHistory,
    names: &OriginNames,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let SignalHistory { row, author, .. } = history;
    let born = match history.born_in {
        Some(job_id) => format!("in {job_id}, {}", display::timestamp(history.created)),
        None => "as a built-in or by a user".to_owned(),
    };
    console.line(format!("  created   {born}, source: {}", row.source))?;
    console.line(format!(
        "  author    {}; shared: {}",
        names.format_author(*author),
        visibility_label(row.share)
    ))?;
    if let Some(nodes) = exposed_nodes(&history.exposures, &names.nodes) {
        console.line(format!("  shown on  {nodes}"))?;
    }
    Ok(())
}

/// Prints a signal's history.
pub(super) fn show(
    told: &SignalDetails,
    names: &OriginNames,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let SignalDetails { life, guard } = told;
    if console.is_json() {
        let mut document = json!(life);
        if let Some(guard) = guard {
            document["guard"] = json!(guard);
        }
        console.document(&document)?;
        return Ok(0);
    }
    let row = &life.row;
    console.line(format!("{} {}", row.signal, row.state.as_str()))?;
    console.line(format!("  content   {}", signal_content(row.polarity, &row.body)))?;
    console.line(format!("  scope     {}", row.scope))?;
    print_origin(life, names, console)?;
    for reason in &life.reasons {
        console.line(format!("  state     {reason}"))?;
    }
    if let Some(guard) = guard {
        console.line(format!("  guard     {}", describe_guard_mode(guard)))?;
        console.line(format!("  breaker   {}", describe_breaker(guard)))?;
    }
    for one in &row.shipped {
        console.line(format!(
            "  shipped   {} in {}, weighted as {} runs: measured on anthill's own documents",
            format_gain(f64::from(one.gain_milli) / 1000.0),
            one.scope,
            one.runs
        ))?;
    }
    console.line(format!("  gain      {}", format_gain_interval(&row.gain)))?;
    if let Some(tokens) = &life.tokens {
        let ExpectedTokenUsage { input, output, runs } = tokens;
        console.line(format!(
            "  usage     {input:.0} input and {output:.0} output tokens per run, over {runs:.1} runs"
        ))?;
    }
    for (word, relatives) in [("based on", &life.parents), ("led to", &life.children)] {
        for relative in relatives {
            let body = relative
                .body
                .as_ref()
                .map(|body| signal_content(row.polarity, body));
            let body = display::shorten(&body.unwrap_or_default(), 80);
            console.line(format!("  {word:9} {} {body}", relative.signal))?;
        }
    }
    for alias in &life.aliases {
        console.line(format!("  same as   {alias}"))?;
    }
    if life.exposures.is_empty() {
        return Ok(0);
    }
    console.line("")?;
    let mut table = tables::table([
        "SHOWN IN",
        "TIMES",
        "RUNS",
        "OUTCOME",
        "GAIN",
        "AGAINST WITHHELD",
        "AGAINST CONTROL",
        "NODES",
        "HARM",
    ]);
    for exposure in &life.exposures {
        table.add_row(exposure_cells(exposure));
    }
    console.line(tables::render(&table))?;
    Ok(0)
}

fn exposure_cells(row: &ExposureRow) -> [String; 9] {
    let against = |interval: &Option<Interval>, runs: f64| match interval {
        Some(interval) => format!("{} of {runs:.1} runs", format_gain_interval(interval)),
        None => "no runs".to_owned(),
    };
    [
        row.scope.clone(),
        display::count(row.exposures),
        format!("{:.1}", row.runs),
        format!("{:.3}", row.outcome),
        format_gain_interval(&row.gain),
        against(&row.against_withheld, row.withheld),
        against(&row.against_control, row.control),
        row.origins.len().to_string(),
        row.harm.to_string(),
    ]
}

fn format_gain_interval(interval: &Interval) -> String {
    format!(
        "{} ({} to {})",
        format_gain(interval.mean),
        format_gain(interval.low),
        format_gain(interval.high)
    )
}

#[cfg(test)]
mod tests;
