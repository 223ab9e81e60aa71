//! Tests of the context that a restarted agent needs beyond its own turns, and of which recorded answers remain valid.

use anthill_contracts::id::{JobId, ModelName, StepId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::step::StepPhase;
use anthill_contracts::ports::model::TokenCountSource;

use super::*;

fn step(seq: u32, round: u32) -> StepRecord {
    let task_id = TaskId::planning(JobId::new(1, 1));
    StepRecord {
        step_id: StepId::derive(task_id, seq),
        seq,
        phase: StepPhase::Work,
        round,
        kind: StepKind::Model {
            model: "m".to_owned(),
            counted: TokenCountSource::Provider,
            alias: None,
        },
        request: Digest::of(b"request"),
        answer: Digest::of(b"answer"),
        cost: Amount::ZERO,
        details: None,
    }
}

/// What is untold where steps of these rounds are read back, and each round before `rejected` was rejected.
fn untold(rounds: &[u32], rejected: u32) -> Vec<String> {
    let flaw = |round: u32| Violation {
        reason: ReasonCode::CriticRejected,
        detail: format!("round {round}"),
    };
    let past = AgentHistory {
        task_id: TaskId::planning(JobId::new(1, 1)),
        steps: (0..).zip(rounds).map(|(seq, round)| step(seq, *round)).collect(),
        rejections: (0..rejected).map(|round| vec![flaw(round)]).collect(),
        steering: Vec::new(),
    };
    past.prior_violations()
        .iter()
        .map(|flaw| flaw.detail.clone())
        .collect()
}

#[test]
fn rejection_is_carried_over_unless_its_steps_replay() {
    assert_eq!(untold(&[], 0), [""; 0]);
    assert_eq!(untold(&[0, 0, 1], 2), [""; 0], "its own turns tell it");
    assert_eq!(untold(&[], 2), ["round 1"], "an attempt begins anew");
    // The same, with steps behind it and another rejection since.
    assert_eq!(untold(&[2, 2], 3), ["round 1"]);
}

/// Of two changes that were merged at once one came too late, and was accepted by an opinion on a text without the other.
#[test]
fn an_opinion_replays_only_for_the_same_request() {
    let question = |system: &str| ModelRequest {
        model: ModelName::default(),
        system: system.to_owned(),
        messages: Vec::new(),
        tools: Vec::new(),
        answer_schema: None,
        answer_tokens_max: 1,
        data: serde_json::Value::Null,
        ..ModelRequest::default()
    };
    let asked = |seq: u32, system: &str| {
        let body = JournaledRequest::encode(&question(system), None).expect("it is JSON");
        StepRecord {
            request: Digest::of(&body),
            ..step(seq, 0)
        }
    };
    let past = AgentHistory {
        task_id: TaskId::planning(JobId::new(1, 1)),
        steps: vec![asked(0, "one change"), asked(1, "two changes"), step(2, 0)],
        rejections: Vec::new(),
        steering: Vec::new(),
    };
    let left = |system: &str| {
        let since = past.since_request(&question(system)).expect("it is JSON");
        since.steps.iter().map(|step| step.seq).collect::<Vec<u32>>()
    };
    assert_eq!(left("two changes"), [1, 2]);
    assert!(left("three changes").is_empty());
}

#[test]
fn steering_messages_are_inherited_without_duplicates() {
    let steered = |numbers: &[u64]| {
        let messages = numbers.iter().map(|seq| SteeringMessage {
            seq: *seq,
            text: String::new(),
        });
        let mut step = step(0, 0);
        step.details.get_or_insert_default().turn = Some(TurnStep::Steered(messages.collect()));
        step
    };
    let earlier = [steered(&[4]), step(1, 0), steered(&[4, 5])];
    let inherited = AgentHistory::inherited_steering(&earlier, &[step(3, 0)]);
    assert_eq!(
        inherited.iter().map(|message| message.seq).collect::<Vec<_>>(),
        [4, 5]
    );
    assert_eq!(
        AgentHistory::inherited_steering(&earlier, &[steered(&[4, 5, 6])]),
        []
    );
}
