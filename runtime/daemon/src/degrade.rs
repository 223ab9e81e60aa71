//! Automatic degradation: the daemon periodically samples each tenant's load and applies the `serve.degrade` rule.
//!
//! These degradation levels are not persisted; a restarted daemon derives them from its own measurements.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::operations::{Degradation, WorkScope};
use anthill_scheduling::degrade::{LoadSample, Regulators};
use tokio::time::{self, MissedTickBehavior};
use tracing::warn;

use crate::config::LiveConfig;
use crate::gate_config::GateComponents;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Adjusts the tenants' degradation levels for as long as the node runs.
pub(crate) async fn adjust_levels(serve: LiveConfig, components: Arc<GateComponents>, clock: Arc<dyn Clock>) {
    let mut rounds = time::interval(SAMPLE_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut regulators = Regulators::default();
    loop {
        rounds.tick().await;
        let rule = serve.now().degrade.rule();
        for (tenant, level) in regulators.regulate(&rule, &sample_tenants(&components), clock.mono()) {
            warn!(
                %tenant,
                level = u8::from(level),
                "`serve.degrade` changed the degradation level"
            );
            components.degradation.set_by_rule(Degradation {
                scope: WorkScope::Tenant(tenant.clone()),
                tenant: Some(tenant),
                level,
                by: "the `serve.degrade` rule".to_owned(),
                because: "the tenant's queue time or call error rate is too high".to_owned(),
                since: clock.now(),
                warning: None,
            });
        }
    }
}

/// Returns the longest queue wait and the call counts of each tenant that is waiting or has made calls since the last
/// sample. Resets the call counts.
fn sample_tenants(components: &GateComponents) -> BTreeMap<TenantId, LoadSample> {
    let calls = components.degradation.take_calls().into_iter();
    let mut stats: BTreeMap<TenantId, LoadSample> = calls
        .map(|(tenant, calls)| (tenant, (Duration::ZERO, calls)))
        .collect();
    for (tenant, wait) in components.scheduler.longest_waits() {
        stats.entry(tenant).or_default().0 = wait;
    }
    stats
}
