//! What a node asks of a job's lead, whichever lead lives.
//!
//! A lead that crashes takes its mailbox with it. So a request is written down before the living lead is told, and every
//! lead reads it once it can be told: between the two no request is lost, and hearing one twice changes nothing.
//!
//! What a person asks of the job is told to each lead once and in order, until one has answered. So an answer needs no
//! name, and one that was given is durable.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anthill_contracts::fault::UserError;
use anthill_otp::mailbox::{MailError, Mailbox, RestartableMailbox};
use tokio::sync::{Notify, oneshot};

use super::{LeadMessage, happened};
use crate::lead::machine::{JobRequest, LeadInput};
use crate::vitals::Vitals;

/// What may be asked of a lead. Each stands above the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ControlRequest {
    /// Pause once the calls that are under way have ended: the node is about to stop.
    Drain,
    /// Pause: the node stops.
    Interrupt,
    /// Cancel the job.
    Cancel,
}

impl ControlRequest {
    /// As the machine hears it.
    pub(super) const fn input(self) -> LeadInput {
        match self {
            Self::Drain => LeadInput::Drain,
            Self::Interrupt => LeadInput::Interrupt,
            Self::Cancel => LeadInput::Cancel,
        }
    }
}

/// What has become of a request, or why it cannot be done.
type Outcome = Result<(), UserError>;

/// Shared by a node and the leads of one run of a job.
#[derive(Default)]
pub(crate) struct LeadSlot {
    pub(crate) lead: RestartableMailbox<LeadMessage>,
    pub(crate) lead_vitals: Vitals,
    pub(crate) blackboard_vitals: Vitals,
    request: Mutex<Option<ControlRequest>>,
    /// Wakes a run that has no lead.
    requested: Notify,
    /// What people have asked and no lead has answered, the oldest first.
    unanswered: Mutex<VecDeque<(JobRequest, oneshot::Sender<Outcome>)>>,
}

impl LeadSlot {
    /// Asks the living lead, or the next one.
    pub(crate) fn ask(&self, request: ControlRequest) {
        // Written down first: a lead that comes in between reads it after it can be told.
        let mut written = self.request();
        *written = written.max(Some(request));
        drop(written);
        self.requested.notify_one();
        if let Ok(lead) = self.lead.get() {
            // A lead that is gone is followed by one that reads the request, or by none.
            let _ = lead.send_control(happened(request.input()));
        }
    }

    /// Waits until the job is cancelled or interrupted.
    pub(crate) async fn stopped(&self) {
        while *self.request() < Some(ControlRequest::Interrupt) {
            self.requested.notified().await;
        }
    }

    /// Asks the living lead what a person asks of the job, or the next one. No answer comes where the run ends first.
    pub(crate) fn tell(&self, request: JobRequest) -> oneshot::Receiver<Outcome> {
        let (told, answer) = oneshot::channel();
        // Held while it is sent: a lead that comes in between would hear it twice, or behind a later one.
        let mut unanswered = self.unanswered();
        let input = happened(LeadInput::Request(request.clone()));
        if self.lead.get().and_then(|lead| lead.send_control(input)) != Err(MailError::Busy) {
            unanswered.push_back((request, told));
        }
        answer
    }

    /// Answers the oldest request.
    pub(super) fn reply(&self, outcome: Outcome) {
        if let Some((_, told)) = self.unanswered().pop_front() {
            // The one who has asked may be gone.
            let _ = told.send(outcome);
        }
    }

    /// Makes a lead the living one. Answers what was asked of the job before.
    pub(super) fn attach(&self, lead: Mailbox<LeadMessage>) -> Option<ControlRequest> {
        let mut unanswered = self.unanswered();
        unanswered.retain(|(request, _)| {
            let input = happened(LeadInput::Request(request.clone()));
            lead.send_control(input).is_ok()
        });
        self.lead.bind(lead);
        drop(unanswered);
        *self.request()
    }

    /// Whether any lead has ever lived.
    pub(super) fn was_occupied(&self) -> bool {
        self.lead.get().is_ok()
    }

    fn unanswered(&self) -> MutexGuard<'_, VecDeque<(JobRequest, oneshot::Sender<Outcome>)>> {
        self.unanswered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn request(&self) -> MutexGuard<'_, Option<ControlRequest>> {
        self.request.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
