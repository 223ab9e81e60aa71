//! `anthill tenant`: a daemon's tenants, with their spending and budgets.
//!
//! These commands need a daemon, because only there do tenants share resources.

use std::collections::BTreeMap;

use anthill_actors::planner::limits_in_words;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::budget::{Amount, Usd};
use anthill_contracts::knowledge::signal::Origin;
use anthill_contracts::ports::operations::{PeriodLimits, TenantRow};
use clap::Subcommand;
use serde_json::json;

use crate::commands::Common;
use crate::console::{Console, Failure};
use crate::setting::Setting;
use crate::{blocking, connect, tables, words};

/// `anthill tenant`.
#[derive(Debug, Clone, Copy, Subcommand)]
pub enum TenantCommand {
    /// List the daemon's tenants with their activity, spending and budgets
    ///
    /// Days and months are in UTC. A tenant is listed if it is in the configuration, has spent anything this month, or
    /// currently has a job. Cost "at bound" is the most that calls without a token count, such as interrupted ones, may
    /// have cost.
    List,
}

pub(super) fn perform(common: &Common, command: TenantCommand, console: &mut Console) -> Result<u8, Failure> {
    let setting = common.begin(None)?;
    blocking::block_on(async {
        let colony = connect::daemon(&setting, None).await?;
        match command {
            TenantCommand::List => list(&colony.tenants.tenants().await?, console),
        }
    })
}

/// Returns tenant IDs by the numbers that represent them in facts. Covers the configuration's tenants and, if a daemon
/// responds, the daemon's.
pub(super) async fn names(setting: &Setting) -> BTreeMap<u128, TenantId> {
    let listed = match connect::server(setting, None).await {
        Ok(Some(colony)) => colony.tenants.tenants().await.unwrap_or_default(),
        _ => Vec::new(),
    };
    let listed = listed.into_iter().map(|row| row.tenant);
    let configured = setting.config.serve.tenants.keys().cloned();
    let known = listed.chain(configured).chain([TenantId::default()]);
    known
        .map(|tenant| (Origin::tenant_number(&tenant), tenant))
        .collect()
}

fn list(rows: &[TenantRow], console: &mut Console) -> Result<u8, Failure> {
    if console.is_json() {
        console.document(&json!({ "tenants": rows }))?;
        return Ok(0);
    }
    let mut table = tables::table([
        "TENANT",
        "JOBS",
        "AGENTS",
        "WAITING",
        "WEIGHT",
        "LEVEL",
        "TODAY",
        "THIS MONTH",
        "BUDGET",
        "ON DISK",
    ]);
    for row in rows {
        table.add_row([
            row.tenant.to_string(),
            match row.queued_jobs {
                0 => words::count(row.jobs),
                queued => format!("{} (+{} queued)", words::count(row.jobs), words::count(queued)),
            },
            words::count(row.agents),
            words::count(row.waiting),
            row.weight.to_string(),
            u8::from(row.level).to_string(),
            spent(&row.today, &row.unknown),
            spent(&row.month, &row.month_unknown),
            budget(&row.budget),
            on_disk(row),
        ]);
    }
    console.line(tables::rows(&table))?;
    Ok(0)
}

/// Formats a cost, split into the part that providers counted and the part charged at its upper bound.
fn spent(total: &Amount, at_bound: &Amount) -> String {
    let cost = words::cost(total);
    if at_bound.is_zero() {
        return cost;
    }
    let counted = Usd(total.minus(*at_bound).usd_micro);
    format!("{cost} ({counted} counted, {} at bound)", Usd(at_bound.usd_micro))
}

/// Formats a tenant's disk usage and its quota, if any.
pub(super) fn on_disk(row: &TenantRow) -> String {
    let taken = words::bytes(row.bytes);
    match row.bytes_max {
        Some(most) => format!("{taken} of {}", words::bytes(most)),
        None => taken,
    }
}

/// Formats the limits of each period, such as `usd $5.00 per day, usd $100.00 per month`.
pub(super) fn budget(budget: &PeriodLimits) -> String {
    let periods = [
        (&budget.hour, "per hour"),
        (&budget.day, "per day"),
        (&budget.month, "per month"),
    ];
    let limits = periods.map(|(limits, period)| (limits_in_words(limits), period));
    let limited = limits.into_iter().filter(|(limits, _)| !limits.is_empty());
    let parts: Vec<String> = limited
        .map(|(limits, period)| format!("{limits} {period}"))
        .collect();
    if parts.is_empty() {
        return "no limit".to_owned();
    }
    parts.join(", ")
}
