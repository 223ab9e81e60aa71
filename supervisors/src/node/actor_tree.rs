//! Inspection of a node's live supervision tree, and crash injection.

use std::time::Duration;

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::supervision::RestartStrategy;
use anthill_contracts::ports::actor_tree::{ActorKind, ActorRow, NodeTree};
use futures::future::join_all;

use super::Node;
use super::runs::RunHandle;
use crate::lead::shell::{LeadMessage, LeadView};
use crate::vitals::Vitals;

/// Maximum number of jobs per node shown in the tree.
const JOBS_MAX: usize = 100;

/// The timeout for a lead's reply. A lead that is too busy is shown without its agents.
const REPLY_WAIT: Duration = Duration::from_secs(2);

/// The vitals of the actors that serve all tenants.
#[derive(Clone, Default)]
pub(super) struct NodeVitals {
    pub(super) executor: Vitals,
    pub(super) knowledge: Vitals,
}

impl Node {
    /// Returns the supervision tree with the jobs for which `shows` is true. The actors that serve all tenants are
    /// included only if `has_shared` is set.
    pub async fn actor_tree(
        &self,
        name: &str,
        has_shared: bool,
        shows: impl Fn(JobId, &TenantId) -> bool,
    ) -> NodeTree {
        let mut tree = NodeTree::default();
        tree.node_id = Some(self.id());
        name.clone_into(&mut tree.name);
        tree.actors.push(supervisor_row(0, format!("node {name}")));
        if has_shared {
            let executor = self.services.ports.executor.backlog();
            tree.actors.extend([
                self.vitals
                    .executor
                    .row(1, ActorKind::Executor, name, "executor", executor),
                self.vitals.knowledge.row(
                    1,
                    ActorKind::Knowledge,
                    name,
                    "knowledge",
                    self.knowledge.backlog(),
                ),
            ]);
        }
        let mut runs = self.runs.all();
        runs.retain(|(job_id, run)| {
            !job_id.is_call() && run.job_progress.outcome().is_none() && shows(*job_id, &run.tenant)
        });
        runs.sort_by_key(|(job_id, run)| (run.tenant.clone(), job_id.is_child(), *job_id));
        let mut omitted = runs.len().saturating_sub(JOBS_MAX);
        runs.truncate(JOBS_MAX);
        let views = join_all(runs.iter().map(|(_, run)| fetch_lead_view(run))).await;
        for ((job_id, run), view) in runs.iter().zip(views) {
            let tenant = Some(run.tenant.clone());
            if tree.actors.last().is_some_and(|last| last.tenant != tenant) {
                let mut row = supervisor_row(1, format!("tenant {}", run.tenant));
                row.tenant.clone_from(&tenant);
                tree.actors.push(row);
            }
            omitted += view.omitted;
            tree.actors.extend(job_rows(*job_id, run, view));
        }
        tree.omitted = omitted as u64;
        tree
    }

    /// Kills the actor that a row of the tree describes. Returns `false` if it is not running.
    pub async fn crash(&self, row: &ActorRow, cause: String) -> bool {
        let run = row.job_id.and_then(|job_id| self.runs.get(job_id));
        match (row.kind, run, row.task_id) {
            (ActorKind::Executor, ..) => self.vitals.executor.crash(cause),
            (ActorKind::Knowledge, ..) => self.vitals.knowledge.crash(cause),
            (ActorKind::Lead, Some(run), _) => run.slot.lead_vitals.crash(cause),
            (ActorKind::Blackboard, Some(run), _) => run.slot.blackboard_vitals.crash(cause),
            (ActorKind::Agent, Some(run), Some(task_id)) => {
                let Ok(lead) = run.slot.lead.get() else {
                    return false;
                };
                let ask = |reply| LeadMessage::CrashAgent {
                    task_id,
                    cause,
                    reply,
                };
                lead.call(ask, REPLY_WAIT).await == Ok(true)
            }
            _ => false,
        }
    }
}

async fn fetch_lead_view(run: &RunHandle) -> LeadView {
    let Ok(lead) = run.slot.lead.get() else {
        return LeadView::default();
    };
    let view = lead.call(|reply| LeadMessage::Inspect { reply }, REPLY_WAIT);
    view.await.unwrap_or_default()
}

fn job_rows(job_id: JobId, run: &RunHandle, mut view: LeadView) -> Vec<ActorRow> {
    let id = job_id.to_string();
    let slot = &run.slot;
    let kind = if job_id.is_child() { "child job" } else { "job" };
    let mut rows = vec![
        supervisor_row(2, format!("{kind} {}", view.job_name)),
        slot.lead_vitals
            .row(3, ActorKind::Lead, &id, "lead", slot.lead.backlog()),
        slot.blackboard_vitals.row(
            4,
            ActorKind::Blackboard,
            &id,
            "blackboard",
            run.blackboard.backlog(),
        ),
    ];
    for agent in &mut view.agents {
        agent.depth += 4;
    }
    rows.append(&mut view.agents);
    for row in &mut rows {
        row.tenant = Some(run.tenant.clone());
        row.job_id = Some(job_id);
    }
    rows
}

fn supervisor_row(depth: usize, name: String) -> ActorRow {
    let mut row = ActorRow::new(depth, ActorKind::Supervisor, name);
    row.strategy = Some(RestartStrategy::OneForOne);
    row
}
