//! The ledger follows the journal.

use std::sync::Arc;

use anthill_contracts::id::{NodeId, StepId};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;

use super::*;

fn submitted() -> BudgetedJob {
    let mut job = BudgetedJob::new(JobId::new(1, 1));
    let spec = serde_json::json!({
        "name": "t", "goal": "why?", "shape": "plan", "budget": {"wall": "10s", "agents": 3},
        "plan": {"nodes": [{"id": "answer", "kind": "agent", "role": "generalist"}]},
    });
    let spec: JobSpec = serde_json::from_value(spec).expect("the spec is valid");
    let plan = spec.plan.clone().expect("the spec has a plan");
    job.apply(&JobEvent::JobSubmitted { spec: Arc::new(spec) });
    job.apply(&taken_over(1));
    job.apply(&JobEvent::PlanProposed {
        plan,
        author: "spec".to_owned(),
    });
    job
}

fn taken_over(epoch: u64) -> JobEvent {
    JobEvent::LeadChanged {
        node_id: NodeId::new(1, 1),
        epoch,
    }
}

#[test]
fn snapshot_preserves_reservations() {
    let mut job = submitted();
    let task_id = TaskId::derive(job.job_id, "answer", None);
    job.apply(&JobEvent::TaskStarted { task_id, attempt: 1 });
    job.apply(&JobEvent::BudgetReserved {
        task_id,
        step_id: StepId::derive(task_id, 0),
        amount: Amount {
            steps: 1,
            ..Amount::ZERO
        },
    });
    let packed = rmp_serde::to_vec(&job).expect("the fold encodes");
    let again: BudgetedJob = rmp_serde::from_slice(&packed).expect("the fold decodes");
    assert_eq!(rmp_serde::to_vec(&again).expect("it encodes again"), packed);
    assert_eq!(again.ledger.open_reservations().count(), 1);
}

#[test]
fn agents_and_wall_time_count_over_all_runs() {
    let mut job = submitted();
    let task_id = TaskId::derive(job.job_id, "answer", None);
    job.apply(&JobEvent::TaskStarted { task_id, attempt: 1 });
    job.apply(&JobEvent::JobPaused {
        reason: ReasonCode::Interrupted,
        partial: None,
        wall_ms: 4_000,
        detail: String::new(),
        until: None,
        obstacle: None,
        provider: None,
    });
    job.apply(&taken_over(2));
    job.apply(&JobEvent::TaskStarted { task_id, attempt: 2 });
    assert_eq!(job.ledger.committed().agents, 2);
    assert_eq!(job.wall_left_ms(), Some(6_000));
    assert_eq!(job.check(), Ok(()));
}
