//! The stages of a job that share a frame.

use anthill_contracts::id::ArtifactId;
use anthill_contracts::job::artifact::{ArtifactVersion, Review};
use serde_json::json;

use super::*;
use crate::lead::machine::AgentTask;

/// Starts a job of one reviewed task, and lets its worker send a model request.
fn until_sent(spec: serde_json::Value) -> Told {
    let mut told = Told::over(&[]);
    told.begin_job(spec, None);
    told.hear(templated(vec![PlanNode {
        review: true,
        ..node("answer", NodeKind::Agent, &[])
    }]));
    let from = worker("answer");
    let step_id = StepId::derive(from.task_id, 0);
    let wanted = Reservation {
        step_id,
        amount: Amount::ZERO,
        floor: None,
    };
    told.report(from, AgentEvent::ReserveRead(wanted));
    told.report(from, AgentEvent::SendingRequest(step_id));
    assert!(matches!(
        told.steps.last(),
        Some(LeadAction::SendCommand(_, AgentCommand::MaySend(_)))
    ));
    assert!(matches!(told.events.last(), Some(JobEvent::StepAsked { .. })));
    told
}

fn turn() -> serde_json::Value {
    let context = json!({"key": "k", "user": null, "now": 0, "summary": "", "omitted": 0, "history": [], "notes": {}, "reminders": {}, "peers": []});
    json!({"name": "t", "goal": "why?", "conversation": context})
}

#[test]
fn only_a_job_without_inputs_prepares_ahead_of_its_journal() {
    assert_eq!(until_sent(turn()).lead.seq(), 1);
    assert_eq!(until_sent(json!({"name": "t", "goal": "why?"})).lead.seq(), 2);
    let with_inputs = json!({"name": "t", "goal": "why?", "inputs": [{"path": "documents"}]});
    assert!(until_sent(with_inputs).lead.seq() > 2);
}

#[test]
fn a_turn_records_its_reply_with_the_review_unless_that_is_slow() {
    for (is_slow, frames) in [(false, 2), (true, 3)] {
        let mut told = until_sent(turn());
        let from = worker("answer");
        let (step, body) = taken(from, Amount::ZERO);
        let blobs = vec![body.clone()];
        let step_id = step.step_id;
        told.report(
            from,
            AgentEvent::StepTaken {
                step: Box::new(step),
                blobs,
                edit: None,
                next: None,
            },
        );
        let artifact_id = ArtifactId::derive(from.task_id, "out");
        let version: ArtifactVersion = serde_json::from_value(json!({
            "artifact_id": artifact_id, "name": "out", "version": 1, "parent": null, "body": body.digest(), "bytes": 6,
            "owner": from.task_id, "key": anthill_contracts::id::ToolCallId::derive(step_id, "post", "{}"), "contract": "text", "model": "m", "trust": "internal",
        })).expect("a version");
        let posted = AgentEvent::Posted {
            version: Arc::new(version),
            body: body.clone(),
            lessons: Vec::new(),
            edit: None,
        };
        told.report(from, posted);
        let Some(LeadAction::StartAgent(critic)) = told.steps.last().cloned() else {
            panic!("{:?}", told.steps.last())
        };
        assert!(
            matches!(&critic.task, AgentTask::Review(task) if task.unstored.as_ref().is_some_and(|(_, work)| *work == body))
        );
        assert_eq!(told.lead.seq(), 1);
        assert!(
            !told
                .steps
                .iter()
                .any(|step| matches!(step, LeadAction::ShowVersion(_)))
        );
        if is_slow {
            told.hear(LeadInput::Flush);
        }
        let review = Review {
            artifact_id,
            version: 1,
            round: 0,
            violations: Vec::new(),
            score_milli: None,
            merged_with: None,
        };
        told.report(critic.key, AgentEvent::Reviewed { review });
        assert_eq!((told.status(), told.lead.seq()), (JobStatus::Succeeded, frames));
        assert!(told.lead.is_synced());
    }
}
