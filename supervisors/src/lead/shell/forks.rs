//! Loads the inheritance of a fork or a conversation's turn from earlier jobs.

use std::sync::Arc;

use anthill_actors::step_agent::AgentPorts;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::provenance::ForkPoint;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::JobState;
use anthill_contracts::ports::store::StoreError;
use ractor::ActorProcessingErr;

use super::LeadServices;
use crate::lead::fork::ForkParent;
use crate::lead::machine::Inheritance;
use crate::lead::turns;

/// Returns the job's fork point, if it is a fork.
pub(super) fn fork_point(job: &JobState, opening: &[JobEvent]) -> Option<ForkPoint> {
    job.fork().or_else(|| {
        opening.iter().find_map(|event| match event {
            JobEvent::ProvenanceRecorded { provenance } => provenance.fork,
            _ => None,
        })
    })
}

/// Loads what a job inherits from related jobs. A fork inherits from its parent and from the parent's other non-draft forks.
/// Any other job inherits from its own non-draft forks. A conversation turn also inherits from the other turns.
pub(super) async fn load_inheritance(
    point: Option<ForkPoint>,
    job: &JobState,
    spec: Option<&JobSpec>,
    ports: &mut AgentPorts,
    services: &mut LeadServices,
) -> Result<Inheritance, ActorProcessingErr> {
    let mut inheritance = match point {
        Some(point) => set_up_fork(point, job, spec, ports, services).await?,
        None => Inheritance::default(),
    };
    let may_have_forks = job.has_ended || job.status.is_terminal();
    let parent = point
        .map(|point| point.parent)
        .or(may_have_forks.then_some(job.job_id));
    if let Some((parent, tenant)) = parent.zip(
        spec.filter(|spec| !spec.draft && !job.job_id.is_child())
            .map(|spec| &spec.tenant),
    ) {
        ForkParent::add_live_forks(&*services.store, parent, tenant, job.job_id, &mut inheritance).await?;
    }
    ForkParent::identify_calls(&*services.store, &ports.roles, &mut inheritance).await?;
    if let Some(spec) = spec.filter(|_| !job.job_id.is_child()) {
        let source = services.turn_writes.borrow().clone();
        turns::inherit_writes(&*services.store, source, job, spec, &mut inheritance).await?;
    }
    Ok(inheritance)
}

/// Makes a fork's agents and knowledge recalls use the parent job's recorded data. Returns what the fork's lead inherits.
async fn set_up_fork(
    point: ForkPoint,
    job: &JobState,
    spec: Option<&JobSpec>,
    ports: &mut AgentPorts,
    services: &mut LeadServices,
) -> Result<Inheritance, ActorProcessingErr> {
    let parent = ForkParent::read(&*services.store, point.parent, job.job_id, point.at).await?;
    let is_draft = spec.is_some_and(|spec| spec.draft);
    if parent.job.spec.is_none() && !is_draft && !job.job_id.is_child() {
        // Without the parent's journal, the fork could repeat its writes.
        return Err(StoreError::NoJob { job_id: point.parent }.into());
    }
    let theirs = services
        .ports
        .bundles
        .load_roles(parent.job.spec.as_deref(), &*services.store)
        .await?;
    ports.recording = Some(Arc::new(parent.recording(
        Arc::clone(&services.store),
        job,
        [&theirs, &ports.roles],
    )));
    let inheritance = parent.inheritance(is_draft);
    services.ports.knowledge = Arc::new(parent.into_knowledge(Arc::clone(&services.ports.knowledge)));
    Ok(inheritance)
}
