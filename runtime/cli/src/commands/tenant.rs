//! `anthill tenant`: a daemon's tenants, with their spending and budgets.
//!
//! These commands need a daemon, because tenants share resources only on a daemon.

use std::collections::BTreeMap;

use anthill_actors::planner::format_limits;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::budget::{Amount, Usd};
use anthill_contracts::knowledge::signal::FactOrigin;
use anthill_contracts::ports::operations::{PeriodLimits, TenantRow};
use clap::Subcommand;
use serde_json::json;

use crate::commands::GlobalOptions;
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::{blocking, connect, display, tables};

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

pub(super) fn run(
    common: &GlobalOptions,
    command: TenantCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let services = connect::require_daemon(&setting, None).await?;
        match command {
            TenantCommand::List => list(&services.tenants.tenants().await?, console),
        }
    })
}

/// Returns tenant IDs, keyed by the numbers that represent them in replicated knowledge. Includes the tenants
/// in the configuration and, if a daemon responds, that daemon's tenants.
pub(super) async fn tenants_by_number(setting: &CommandContext) -> BTreeMap<u128, TenantId> {
    let listed = match connect::daemon_services(setting, None).await {
        Ok(Some(services)) => services.tenants.tenants().await.unwrap_or_default(),
        _ => Vec::new(),
    };
    let listed = listed.into_iter().map(|row| row.tenant);
    let configured = setting.config.serve.tenants.keys().cloned();
    let known = listed.chain(configured).chain([TenantId::default()]);
    known
        .map(|tenant| (FactOrigin::tenant_number(&tenant), tenant))
        .collect()
}

fn list(rows: &[TenantRow], console: &mut Console) -> Result<u8, CommandFailure> {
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
                0 => display::count(row.jobs),
                queued => format!(
                    "{} (+{} queued)",
                    display::count(row.jobs),
                    display::count(queued)
                ),
            },
            display::count(row.agents),
            display::count(row.waiting),
            row.weight.to_string(),
            u8::from(row.level).to_string(),
            format_spending(&row.today, &row.unknown),
            format_spending(&row.month, &row.month_unknown),
            format_budget(&row.budget),
            format_disk_usage(row),
        ]);
    }
    console.line(tables::render(&table))?;
    Ok(0)
}

/// Formats a cost, split into the part that providers reported and the part that was charged at its upper
/// bound for lack of a token count.
fn format_spending(total: &Amount, at_bound: &Amount) -> String {
    let cost = display::cost(total);
    if at_bound.is_zero() {
        return cost;
    }
    let counted = Usd(total.minus(*at_bound).usd_micro);
    format!("{cost} ({counted} counted, {} at bound)", Usd(at_bound.usd_micro))
}

/// Formats a tenant's disk usage and its quota, if any.
pub(super) fn format_disk_usage(row: &TenantRow) -> String {
    let taken = display::bytes(row.bytes);
    match row.bytes_max {
        Some(most) => format!("{taken} of {}", display::bytes(most)),
        None => taken,
    }
}

/// Formats the limits of each period, such as `usd $5.00 per day, usd $100.00 per month`.
pub(super) fn format_budget(budget: &PeriodLimits) -> String {
    let periods = [
        (&budget.hour, "per hour"),
        (&budget.day, "per day"),
        (&budget.month, "per month"),
    ];
    let limits = periods.map(|(limits, period)| (format_limits(limits), period));
    let limited = limits.into_iter().filter(|(limits, _)| !limits.is_empty());
    let parts: Vec<String> = limited
        .map(|(limits, period)| format!("{limits} {period}"))
        .collect();
    if parts.is_empty() {
        return "no limit".to_owned();
    }
    parts.join(", ")
}
