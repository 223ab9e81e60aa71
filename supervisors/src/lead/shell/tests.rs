//! Limits on a lead's mailbox and on its retries of an unavailable knowledge actor.

use std::cell::Cell;

use anthill_contracts::codes;
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_otp::mailbox::MailboxError;

use super::knowledge::{UNAVAILABLE_RETRIES_MAX, retry_while_unavailable};
use super::*;
use crate::lead::machine::JobRequest;

/// Stands where a lead would.
struct Silent;

impl Actor for Silent {
    type Msg = Envelope<LeadMessage>;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Self::Msg>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }
}

#[tokio::test]
async fn report_queue_is_bounded() {
    let (lead, _) = Actor::spawn(None, Silent, ()).await.expect("it starts");
    let reports = report_mailbox(lead.clone());
    let report = || LeadMessage::Appended {
        seq: 1,
        outcome: Ok(()),
    };
    // The lead shares this test's thread, so it handles nothing before the next `await`.
    for _ in 0..REPORTS_MAX {
        assert_eq!(reports.try_send(report()), Ok(()));
    }
    assert_eq!(reports.try_send(report()), Err(MailboxError::Busy));
    lead.stop(None);
}

/// The first one was asked before there was a lead.
#[tokio::test]
async fn requests_get_their_replies_in_order() {
    let slot = LeadSlot::default();
    let request = || JobRequest::TopUp(BudgetLimits::default());
    let first = slot.send_request(request());
    let (lead, _) = Actor::spawn(None, Silent, ()).await.expect("it starts");
    slot.attach(report_mailbox(lead.clone()));
    let second = slot.send_request(request());
    let refusal = Err(UserError::new(&codes::REQUEST_INVALID, "it has ended"));
    slot.reply(Ok(()));
    slot.reply(refusal.clone());
    assert_eq!((first.await, second.await), (Ok(Ok(())), Ok(refusal)));
    lead.stop(None);
}

#[tokio::test(start_paused = true)]
async fn unavailable_knowledge_is_retried_up_to_the_limit() {
    let cases = [
        (UNAVAILABLE_RETRIES_MAX, Ok(())),
        (UNAVAILABLE_RETRIES_MAX + 1, Err(KnowledgeError::Away)),
    ];
    for (away, expected) in cases {
        let asked = Cell::new(0);
        let outages = Outages::new(Arc::new(anthill_contracts::ports::clock::SystemClock::new()));
        let answer = retry_while_unavailable(&outages, || {
            asked.set(asked.get() + 1);
            let is_away = asked.get() <= away;
            let answer = if is_away {
                Err(KnowledgeError::Away)
            } else {
                Ok(())
            };
            Box::pin(std::future::ready(answer))
        });
        assert_eq!(answer.await, Some(expected), "away {away} times");
    }
}
