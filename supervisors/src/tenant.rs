//! The tenant supervisor, which isolates one tenant's jobs from all others.
//!
//! - Parent: the `tenants` supervisor of the `Node`. A tenant is permanent.
//! - Talks to: no actor. Its children are the job supervisors, one per running job.
//! - Survives a restart: everything. Jobs that were running are resumed from their journals on demand.
//! - Invariants: a job's permanent failure affects no other job, and a job's end removes its supervisor.
//!
//! Each running job has its own supervisor, which is a temporary child of the tenant and has the lead as its only
//! significant child. The lead's normal exit ends that supervisor, a crash restarts the lead, and too many crashes end
//! only that job.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Clock;
use anthill_otp::child_spec::{AutoShutdown, ChildSpec, Restart, Shutdown, StopOrder, SupervisorSpec};
use anthill_otp::names::NameRegistry;
use anthill_otp::strategy::SupervisorEvent;
use anthill_otp::tree::{StartFn, SupervisorArguments};

use crate::lead::shell::{LeadActor, LeadArguments};

/// Maximum number of a tenant's concurrent jobs. No daemon runs more than this across all its tenants.
pub const JOBS_MAX: usize = 10_000;

/// Maximum number of distinct tenants that a node can run jobs for until it restarts. This exceeds the number of keys that a
/// daemon can have. Each tenant's supervisor stays alive at a cost of a few kilobytes, because stopping an idle one would
/// race with its next job.
pub const TENANTS_MAX: usize = 16_384;

/// Returns the name under which a tenant's supervisor is registered on its node.
pub(crate) fn supervisor_name(tenant: &TenantId) -> String {
    format!("tenant/{tenant}")
}

/// Returns the spec of the supervisor of all tenants.
pub(crate) fn root_spec() -> SupervisorSpec {
    SupervisorSpec::new("tenants")
        .stop_order(StopOrder::Together)
        .children_max(TENANTS_MAX)
}

fn spec(tenant: &TenantId) -> SupervisorSpec {
    SupervisorSpec::new(supervisor_name(tenant))
        .stop_order(StopOrder::Together)
        .children_max(JOBS_MAX)
}

/// Returns the arguments for a tenant's supervisor, which starts without jobs.
pub(crate) fn supervisor_arguments(
    tenant: &TenantId,
    names: &NameRegistry,
    clock: Arc<dyn Clock>,
    events: impl Fn(SupervisorEvent) + Send + Sync + 'static,
) -> SupervisorArguments {
    SupervisorArguments::new(spec(tenant), clock)
        .named(names, supervisor_name(tenant))
        .events(events)
}

/// Returns the child spec and start function for the supervisor of one run of a job.
pub(crate) fn job_supervisor(arguments: &LeadArguments, clock: Arc<dyn Clock>) -> (ChildSpec, StartFn) {
    let id = arguments.job_id.to_string();
    let spec = SupervisorSpec::new(id.clone())
        .auto_shutdown(AutoShutdown::AnySignificant)
        .backoff(Duration::from_millis(100), Duration::from_secs(5));
    let lead = ChildSpec::worker("lead")
        .restart(Restart::Transient)
        .shutdown(Shutdown::Within(Duration::from_secs(5)))
        .start_within(Duration::from_mins(1))
        .significant();
    let restarts = arguments.slot.lead_vitals.listener("lead");
    let arguments = arguments.clone();
    let start = StartFn::actor(move |_| (LeadActor, arguments.clone()));
    let supervisor = SupervisorArguments::new(spec, clock)
        .child(lead, start)
        .events(restarts);
    (
        ChildSpec::supervisor(id).restart(Restart::Temporary),
        StartFn::supervisor(supervisor),
    )
}

#[cfg(test)]
mod tests;
