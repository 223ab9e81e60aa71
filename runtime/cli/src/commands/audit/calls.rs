//! `anthill audit calls`: every tool call with its decision, approvers, key and outcome.

use std::time::UNIX_EPOCH;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::calls::{AuditedCall, CallAuditQuery};
use anthill_contracts::ports::clock::Timestamp;
use clap::Args;
use serde_json::json;

use crate::commands::GlobalOptions;
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::view::escape;
use crate::{blocking, boot, connect, display, tables};

/// The CSV header, with the same names as the JSON output.
const COLUMNS: [&str; 13] = [
    "at",
    "tenant",
    "job_id",
    "task_id",
    "tool",
    "writes",
    "key",
    "decision",
    "rule",
    "approved_by",
    "settled_by",
    "outcome",
    "detail",
];

/// The arguments of `anthill audit calls`.
#[derive(Debug, Args)]
pub struct CallsArguments {
    /// List only calls at or after this time: RFC 3339, a date (midnight UTC), or a duration ago such as `2h`
    #[arg(long, value_name = "TIME", value_parser = |text: &str| parse_time(text, boot::clock().now()))]
    since: Option<Timestamp>,
    /// List only calls before this time
    #[arg(long, value_name = "TIME", value_parser = |text: &str| parse_time(text, boot::clock().now()))]
    until: Option<Timestamp>,
    /// List only this tenant's calls
    #[arg(long, value_name = "NAME")]
    tenant: Option<TenantId>,
    /// List only calls of this tool
    #[arg(long, value_name = "NAME")]
    tool: Option<String>,
    /// Print CSV; a cell that a spreadsheet would evaluate is prefixed with `'`
    #[arg(long)]
    csv: bool,
}

/// Lists the calls, oldest first.
pub(in crate::commands) fn list(
    common: &GlobalOptions,
    arguments: &CallsArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    if arguments.csv && console.is_json() {
        return Err(UserError::new(&codes::USAGE, "`--csv` cannot be used with `--json`").into());
    }
    if let Some((since, until)) = arguments.since.zip(arguments.until)
        && since >= until
    {
        let message = format!("the period is empty: `--since` is {since}, and `--until` is {until}");
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    let setting = common.load_settings(None)?;
    let calls = blocking::block_on(read_calls(&setting, arguments))?;
    if console.is_json() {
        console.document(&json!({ "calls": calls }))?;
    } else if arguments.csv {
        console.bytes(&to_csv(&calls).map_err(|error| UserError::new(&codes::DEFECT, error))?)?;
    } else {
        console.line(to_table(&calls))?;
    }
    Ok(0)
}

async fn read_calls(
    setting: &CommandContext,
    arguments: &CallsArguments,
) -> Result<Vec<AuditedCall>, CommandFailure> {
    let tenant = arguments.tenant.as_ref();
    let jobs = match connect::daemon_services(setting, tenant.cloned()).await? {
        Some(services) => services.jobs,
        None => connect::job_reads(setting).await?,
    };
    let mut query = CallAuditQuery {
        since: arguments.since,
        until: arguments.until,
        tool: arguments.tool.clone(),
        after: None,
    };
    let mut calls = Vec::new();
    loop {
        let page = jobs.audit_calls(query.clone()).await?;
        let rows = page.rows.into_iter();
        calls.extend(rows.filter(|call| tenant.is_none_or(|tenant| call.tenant == *tenant)));
        query.after = page.next;
        if query.after.is_none() {
            calls.sort_by_key(|call| call.at);
            return Ok(calls);
        }
    }
}

fn to_table(calls: &[AuditedCall]) -> String {
    let mut table = tables::table([
        "TIME",
        "TENANT",
        "JOB",
        "TOOL",
        "KEY",
        "DECISION",
        "RULE",
        "APPROVED BY",
        "SETTLED BY",
        "OUTCOME",
    ]);
    for call in calls {
        table.add_row([
            display::timestamp(call.at),
            call.tenant.to_string(),
            call.job_id.to_string(),
            escape::line(&call.tool),
            call.key.to_string(),
            call.decision.as_str().to_owned(),
            escape::line(call.rule.as_deref().unwrap_or_default()),
            escape::line(&call.approved_by.join(", ")),
            escape::line(call.settled_by.as_deref().unwrap_or_default()),
            call.outcome.to_string(),
        ]);
    }
    tables::render(&table)
}

fn to_csv(calls: &[AuditedCall]) -> Result<Vec<u8>, csv::Error> {
    let mut bytes = Vec::new();
    // Quote every cell, or a spreadsheet that splits at semicolons would start a new cell in the middle of a
    // text.
    let mut builder = csv::WriterBuilder::new();
    let mut writer = builder
        .quote_style(csv::QuoteStyle::Always)
        .from_writer(&mut bytes);
    writer.write_record(COLUMNS)?;
    for call in calls {
        let record: [&str; COLUMNS.len()] = [
            &call.at.to_string(),
            call.tenant.as_str(),
            &call.job_id.to_string(),
            &call.task_id.to_string(),
            &call.tool,
            &call.writes.to_string(),
            &call.key.to_string(),
            call.decision.as_str(),
            call.rule.as_deref().unwrap_or_default(),
            &call.approved_by.join(", "),
            call.settled_by.as_deref().unwrap_or_default(),
            call.outcome.as_str(),
            &call.detail,
        ];
        writer.write_record(record.map(escape_cell))?;
    }
    writer.flush()?;
    drop(writer);
    Ok(bytes)
}

/// Escapes a CSV cell so that a spreadsheet reads it as text, and so that it cannot control a terminal.
fn escape_cell(text: &str) -> String {
    let is_formula = text.starts_with(['\t', '\r']) || text.trim_start().starts_with(['=', '+', '-', '@']);
    // A spreadsheet would turn `007` into 7, and `1-2` into a date.
    let is_number = !text.is_empty()
        && text
            .chars()
            .all(|letter| letter.is_ascii_digit() || "-./eE".contains(letter));
    format!(
        "{}{}",
        if is_formula || is_number { "'" } else { "" },
        escape::line(text)
    )
}

/// Parses an RFC 3339 time, a date, or a duration before `now`.
fn parse_time(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    let ago = || {
        let span = humantime::parse_duration(text).ok()?.as_millis();
        Some(now.0.saturating_sub(u64::try_from(span).ok()?))
    };
    let at = parse_rfc3339(text).or_else(|| parse_rfc3339(&format!("{text}T00:00:00Z")));
    let expected = "expected a time such as `2026-03-01T09:00:00Z`, a date such as `2026-03-01`, or a duration such as `2h`";
    at.or_else(ago).map(Timestamp).ok_or_else(|| expected.to_owned())
}

/// Returns the milliseconds since the Unix epoch. A time without an offset is in UTC.
fn parse_rfc3339(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    // `humantime` parses only UTC. A sign after the date starts an offset.
    let (local, east_ms) = match text.rfind(['+', '-']).filter(|at| *at > "YYYY-MM-DD".len()) {
        None => (text.as_str(), 0),
        Some(at) => {
            let (hours, minutes) = text[at + 1..].split_once(':')?;
            let hours = hours.parse::<i64>().ok().filter(|hours| *hours < 24)?;
            let minutes = minutes.parse::<i64>().ok().filter(|minutes| *minutes < 60)?;
            let sign = if text[at..].starts_with('-') { -1 } else { 1 };
            (&text[..at], sign * (hours * 60 + minutes) * 60_000)
        }
    };
    let local = humantime::parse_rfc3339_weak(local).ok()?;
    let local_ms = u64::try_from(local.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()?;
    Some(local_ms.saturating_add_signed(-east_ms))
}

#[cfg(test)]
mod tests;
