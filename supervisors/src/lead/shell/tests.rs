//! Limits on a lead's mailbox and on its retries of an unavailable knowledge actor.

use std::cell::Cell;

use anthill_contracts::codes;
use anthill_otp::mailbox::MailError;

use super::*;
use crate::lead::machine::JobRequest;

/// Stands where a lead would.
struct Silent;

impl Actor for Silent {
    type Msg = Mail<LeadMessage>;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Self::Msg>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }
}

#[tokio::test]
async fn as_many_reports_wait_as_the_bound_allows() {
    let (lead, _) = Actor::spawn(None, Silent, ()).await.expect("it starts");
    let reports = reports_to(lead.clone());
    let report = || LeadMessage::Appended {
        seq: 1,
        outcome: Ok(()),
    };
    // The lead shares this test's thread, so it handles nothing before the next `await`.
    for _ in 0..REPORTS_MAX {
        assert_eq!(reports.try_send(report()), Ok(()));
    }
    assert_eq!(reports.try_send(report()), Err(MailError::Busy));
    lead.stop(None);
}

/// The first one was asked before there was a lead.
#[tokio::test]
async fn people_are_answered_in_the_order_in_which_they_have_asked() {
    let slot = LeadSlot::default();
    let request = || JobRequest::TopUp(Limits::default());
    let first = slot.tell(request());
    let (lead, _) = Actor::spawn(None, Silent, ()).await.expect("it starts");
    slot.attach(reports_to(lead.clone()));
    let second = slot.tell(request());
    let refusal = Err(UserError::new(&codes::REQUEST_INVALID, "it has ended"));
    slot.reply(Ok(()));
    slot.reply(refusal.clone());
    assert_eq!((first.await, second.await), (Ok(Ok(())), Ok(refusal)));
    lead.stop(None);
}

#[tokio::test(start_paused = true)]
async fn a_knowledge_that_is_away_is_asked_again_up_to_the_bound() {
    let cases = [(AWAY_MAX, Ok(())), (AWAY_MAX + 1, Err(KnowledgeError::Away))];
    for (away, expected) in cases {
        let asked = Cell::new(0);
        let outages = Outages::new(Arc::new(anthill_contracts::ports::clock::SystemClock::new()));
        let answer = patiently(&outages, || {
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
