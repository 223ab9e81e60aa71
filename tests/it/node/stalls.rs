//! A stalled agent is prompted to answer, then stopped and restarted with the reason. The budget limits searches.

use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::JobStatus;
use serde_json::json;

use super::rig::{Act, colony_with};
use super::{count, steps};

/// Requests of an attempt that searches for the same again and again: after four it is told that it has enough, and
/// it is ended when it goes on.
const REQUESTS: usize = 5;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn looping_agent_restarts_with_the_reason() {
    let colony = colony_with(|_, _| Act::Search("food".to_owned())).await;
    let (job_id, end) = colony.run(json!({"shape": "single"})).await;
    assert_eq!(
        (end.status, end.reason),
        (JobStatus::Failed, Some(ReasonCode::Stalled)),
        "{}",
        end.detail
    );
    assert!(end.detail.contains("it made the call `search"), "{}", end.detail);
    let events = colony.events(job_id).await;
    steps(&events);
    assert_eq!(count(&events, "task_retried"), 2, "three attempts in all");
    let asked = colony.oracle.asked();
    let told = &asked[REQUESTS - 1];
    let begun = &asked[REQUESTS];
    assert!(
        told.contains("make no more tool calls") && told.contains(r#""tool_choice":"none""#),
        "{told}"
    );
    assert!(begun.contains("An earlier attempt got stuck"), "{begun}");
    assert!(
        !begun.contains(r#""from":"tool""#),
        "it reads no earlier step back: {begun}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn budget_limits_searches() {
    let colony = colony_with(|asked, _| Act::Search(format!("food {asked}"))).await;
    let single = json!({"shape": "single", "budget": {"search_steps": 2}});
    let (job_id, end) = colony.run(single).await;
    assert_eq!(
        (end.status, end.reason),
        (
            JobStatus::Paused,
            Some(ReasonCode::BudgetExhausted(Dimension::SearchSteps))
        ),
        "{}",
        end.detail
    );
    let events = colony.events(job_id).await;
    let spent = events.iter().filter_map(|event| match event {
        JobEvent::StepRecorded { step, .. } => Some(step.cost.search_steps),
        _ => None,
    });
    assert_eq!(spent.sum::<u64>(), 2);
}
