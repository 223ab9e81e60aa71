//! The impact of a revocation: the revoked signals, the runs that were shown them, and those runs' artifacts and tool
//! calls.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, SignalId, TaskId};
use anthill_contracts::job::step::StepKind;
use anthill_contracts::knowledge::report::{
    AffectedArtifact, AffectedCall, AffectedTask, RemoteRevocationImpact, RevocationImpact,
};
use anthill_contracts::ports::fleet::{FleetQuestions, PeerAnswer, PeerQuestion};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::{Store, StoreError};
use anthill_knowledge::RevokeReport;

/// Tasks of one job, each with the revoked signals that its agents were shown.
type ExposedTasks = BTreeMap<TaskId, BTreeSet<SignalId>>;

/// Traces a revocation through the journals of the caller's jobs, if there is a job store.
pub(super) async fn local_impact(
    report: &RevokeReport,
    jobs: Option<&dyn Store>,
    caller: &Caller,
) -> Result<RevocationImpact, UserError> {
    let mut reach = RevocationImpact {
        named: report.revoked.named.clone(),
        revoked: report.revoked.signals.clone(),
        ..RevocationImpact::default()
    };
    let (recalls, runs): (Vec<_>, Vec<_>) = report
        .exposed
        .iter()
        .partition(|run| run.receipt_id.is_external());
    reach.recalls = recalls.iter().filter(|run| caller.sees(&run.tenant)).count() as u64;
    let Some(store) = jobs else { return Ok(reach) };
    let mut by_job: BTreeMap<JobId, ExposedTasks> = BTreeMap::new();
    for run in runs {
        let tasks = by_job.entry(run.job_id).or_default();
        tasks.entry(run.task_id).or_default().extend(&run.signals);
    }
    for (job_id, tasks) in &by_job {
        if is_visible(store, caller, *job_id).await? {
            add_job_impact(&mut reach, store, *job_id, tasks).await?;
        }
    }
    Ok(reach)
}

/// Queries the other nodes for the impact of these signals there. Returns `None` if there are no other nodes.
pub(super) async fn remote_impact(
    signals: &[SignalId],
    fleet: &dyn FleetQuestions,
) -> Option<RemoteRevocationImpact> {
    let mut answers: BTreeMap<String, Result<(u64, u64), String>> = BTreeMap::new();
    // Send at least one query even without signals, so that the nodes are counted.
    for part in 0..signals.len().div_ceil(PeerQuestion::SIGNALS_MAX).max(1) {
        let asked = signals.iter().skip(part * PeerQuestion::SIGNALS_MAX);
        let signals = asked.take(PeerQuestion::SIGNALS_MAX).copied().collect();
        for (node, answer) in fleet.ask_all(PeerQuestion::Exposed { signals }).await {
            let sum = answers.entry(node).or_insert(Ok((0, 0)));
            *sum = sum.clone().and_then(|before| {
                let PeerAnswer::Exposed { runs, jobs } = answer? else {
                    return Err("unexpected response".to_owned());
                };
                Ok((before.0.saturating_add(runs), before.1.saturating_add(jobs)))
            });
        }
    }
    if answers.is_empty() {
        return None;
    }
    let mut elsewhere = RemoteRevocationImpact::default();
    for (node, answer) in answers {
        match answer {
            Ok((runs, jobs)) => {
                elsewhere.nodes += 1;
                elsewhere.runs = elsewhere.runs.saturating_add(runs);
                elsewhere.jobs = elsewhere.jobs.saturating_add(jobs);
            }
            Err(problem) => {
                tracing::warn!(node, problem, "a node did not report the effect of a revocation");
                elsewhere.unanswered.push(node);
            }
        }
    }
    Some(elsewhere)
}

/// Whether the caller may see a job. A caller with access to all tenants also sees runs whose job was removed.
async fn is_visible(store: &dyn Store, caller: &Caller, job_id: JobId) -> Result<bool, StoreError> {
    if caller.tenant.is_none() {
        return Ok(true);
    }
    let row = store.job(job_id).await?;
    Ok(row.is_some_and(|row| caller.sees(&row.tenant)))
}

async fn add_job_impact(
    impact: &mut RevocationImpact,
    store: &dyn Store,
    job_id: JobId,
    tasks: &ExposedTasks,
) -> Result<(), StoreError> {
    impact
        .tasks
        .extend(tasks.iter().map(|(task_id, signals)| AffectedTask {
            job_id,
            task_id: *task_id,
            signals: signals.iter().copied().collect(),
        }));
    for row in store.artifacts(job_id).await? {
        let version = row.version;
        if tasks.contains_key(&version.owner) {
            impact.artifacts.push(AffectedArtifact {
                job_id,
                task_id: version.owner,
                artifact_id: version.artifact_id,
                name: version.name.clone(),
                version: version.version,
            });
        }
    }
    for row in store.steps(job_id).await? {
        if let StepKind::Tool { call_id, tool, ok } = row.kind
            && tasks.contains_key(&row.task_id)
        {
            impact.tool_calls.push(AffectedCall {
                job_id,
                task_id: row.task_id,
                call_id,
                tool,
                ok,
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
