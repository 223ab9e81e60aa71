//! Every pause that needs a person has a message.

use anthill_contracts::job::budget::Dimension;
use anthill_kit::jobs::job_row;

use super::*;

/// Returns the types of the messages for a pause of a daemon's job.
fn kinds(reason: ReasonCode, until: Option<Timestamp>) -> Vec<EventType> {
    let job = JobRow {
        submitter: Some("key ci".to_owned()),
        ..job_row()
    };
    let pause = JobEvent::JobPaused {
        reason,
        partial: None,
        wall_ms: 0,
        detail: String::new(),
        until,
        obstacle: None,
        provider: None,
    };
    webhook_events(&job, &pause)
        .into_iter()
        .map(|(kind, _)| kind)
        .collect()
}

#[test]
fn pause_sends_an_event_unless_redundant_or_transient() {
    for reason in ReasonCode::PLAIN {
        let expected = match reason {
            ReasonCode::Interrupted
            | ReasonCode::Unanswered
            | ReasonCode::AwaitingApproval
            | ReasonCode::EffectInDoubt => None,
            ReasonCode::Held => Some(EventType::JobHeld),
            _ if reason.ends_partial() => Some(EventType::JobEnded),
            _ => Some(EventType::JobPaused),
        };
        assert_eq!(kinds(*reason, None), Vec::from_iter(expected), "{reason}");
    }
    assert_eq!(
        kinds(ReasonCode::BudgetExhausted(Dimension::Usd), None),
        [EventType::BudgetSpent]
    );
    assert_eq!(kinds(ReasonCode::ModelError, Some(Timestamp(1))), []);
}
