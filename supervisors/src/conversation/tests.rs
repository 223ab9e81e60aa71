//! Long conversations.

use super::*;

/// Runs 200 turns whose summaries end with this status, and returns the contexts of their jobs.
fn contexts(summaries: JobStatus) -> Vec<Arc<TurnContext>> {
    let job = serde_json::from_value(serde_json::json!({ "name": "a", "model": "fake/m" })).expect("a job");
    let settings = Arc::new(ConversationSettings::new(job));
    let mut conversation = ConversationState::default();
    let mut contexts = Vec::new();
    for _ in 0..200 {
        conversation.enqueue(
            "hi".to_owned(),
            MessageSource::User,
            IfBusy::Queue,
            Sender {
                since: None,
                caller: Caller::owner(),
                hops: 0,
            },
            Some(Arc::clone(&settings)),
        );
        while let Some((start, _)) = conversation.next_entry(Timestamp(0)) {
            conversation.apply(Timestamp(0), start, Attachment::Notes(BTreeMap::new()));
            let turn = conversation.turn.clone().expect("a turn");
            contexts.extend(turn.to.and_then(|_| turn.spec.conversation.clone()));
            let status = turn.to.map_or(summaries, |_| JobStatus::Succeeded);
            conversation.end_turn(
                TurnEnd {
                    text: "text".to_owned(),
                    ..unstarted_turn_end(status, String::new())
                },
                Attachment::None,
            );
        }
    }
    contexts
}

#[test]
fn short_turns_are_summarized_after_fifty() {
    let contexts = contexts(JobStatus::Succeeded);
    assert_eq!(
        contexts.iter().position(|context| context.summary == "text"),
        Some(51)
    );
    assert!(
        contexts
            .iter()
            .all(|context| context.history.len() <= 50 && context.omitted == 0)
    );
}

#[test]
fn unsummarized_old_turns_are_omitted_and_counted() {
    let last = contexts(JobStatus::Failed).pop().expect("a turn");
    assert_eq!((last.history.len(), last.omitted), (151, 48));
}

/// Returns a conversation whose second turn runs, for a message from `sender` under settings from `author`.
fn in_second_turn(author: Caller, sender: Caller, share: &str) -> ConversationState {
    let job = serde_json::json!({ "name": "a", "knowledge": { "share": share } });
    let settings = ConversationSettings::new(serde_json::from_value(job).expect("a job"));
    let mut conversation = ConversationState::default();
    add(&mut conversation, "hi", author, Some(Arc::new(settings)));
    conversation.end_turn(
        unstarted_turn_end(JobStatus::Failed, String::new()),
        Attachment::None,
    );
    add(&mut conversation, "hi", sender, None);
    conversation.turn = conversation.build_turn(Some(2), BTreeMap::new());
    conversation
}

fn add(
    conversation: &mut ConversationState,
    text: &str,
    caller: Caller,
    settings: Option<Arc<ConversationSettings>>,
) {
    let sender = Sender {
        caller,
        hops: 0,
        since: None,
    };
    conversation.seq += 1;
    conversation.enqueue(
        text.to_owned(),
        MessageSource::User,
        IfBusy::Steer,
        sender,
        settings,
    );
}

#[test]
fn settings_author_determines_only_path_access() {
    let key = Caller {
        name: "key a".to_owned(),
        tenant: Some(Caller::owner().acting_tenant()),
        is_owner: false,
        ..Caller::owner()
    };
    for (author, sender, share, may_name_paths) in [
        (Caller::owner(), key.clone(), "tenant", true),
        (Caller::owner(), key.clone(), "public", false),
        (key.clone(), key.clone(), "tenant", false),
        (key, Caller::owner(), "tenant", false),
    ] {
        let turn = in_second_turn(author, sender.clone(), share)
            .turn
            .expect("a turn");
        assert!(!turn.sender.caller.is_owner);
        assert_eq!(
            turn.submitter(),
            Caller {
                is_owner: may_name_paths,
                ..sender
            }
        );
    }
}

#[test]
fn steering_takes_up_to_a_quarter_of_the_context() {
    let mut conversation = in_second_turn(Caller::owner(), Caller::owner(), "tenant");
    let job_id = JobId::new(1, 1);
    conversation.turn.as_mut().expect("a turn").job_id = Some(job_id);
    for bytes in [16_000, 16_000, 1] {
        add(&mut conversation, &"x".repeat(bytes), Caller::owner(), None);
    }
    let joined: Vec<_> = conversation
        .steering_messages(job_id)
        .iter()
        .map(|message| message.seq)
        .collect();
    assert_eq!(joined, [3, 4]);
}

#[test]
fn a_reminder_of_a_late_turn_dates_from_its_message() {
    let mut conversation = in_second_turn(Caller::owner(), Caller::owner(), "tenant");
    conversation.context.now = Timestamp(9000);
    let reminder = Reminder {
        due: Timestamp(9020),
        text: "pay".to_owned(),
    };
    let reminders = Attachment::Reminders([("r".to_owned(), reminder)].into());
    conversation.end_turn(unstarted_turn_end(JobStatus::Succeeded, String::new()), reminders);
    let (event, sender) = conversation.next_entry(Timestamp(9020)).expect("the reminder");
    conversation.apply(Timestamp(9020), event, sender);
    assert_eq!(conversation.mailbox[0].sender.since, Some(Timestamp(20)));
}
