//! The channel from a node to a job's current lead, which survives lead restarts.
//!
//! A lead that crashes loses its mailbox. A control request is therefore stored before it is sent, and each new lead
//! reads the stored request after attaching its mailbox. No request can be lost in between, and receiving one twice is
//! harmless.
//!
//! Job requests are sent to each lead once and in order, until one replies. Replies therefore need no request ID, and a
//! reply implies that the request is durable.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anthill_contracts::fault::UserError;
use anthill_otp::mailbox::{Mailbox, MailboxError, RestartableMailbox};
use tokio::sync::{Notify, oneshot};

use super::{LeadMessage, input_message};
use crate::lead::machine::{JobRequest, LeadInput};
use crate::vitals::Vitals;

/// A request to stop a lead. Later variants take precedence over earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ControlRequest {
    /// Pause once the calls in flight have ended, because the node is about to stop.
    Drain,
    /// Pause immediately, because the node is stopping.
    Interrupt,
    /// Cancel the job.
    Cancel,
}

impl ControlRequest {
    /// Returns the corresponding input for the state machine.
    pub(super) const fn into_input(self) -> LeadInput {
        match self {
            Self::Drain => LeadInput::Drain,
            Self::Interrupt => LeadInput::Interrupt,
            Self::Cancel => LeadInput::Cancel,
        }
    }
}

/// The reply to a job request.
type RequestOutcome = Result<(), UserError>;

/// The state shared by a node and the successive leads of one run of a job.
#[derive(Default)]
pub(crate) struct LeadSlot {
    pub(crate) lead: RestartableMailbox<LeadMessage>,
    pub(crate) lead_vitals: Vitals,
    pub(crate) blackboard_vitals: Vitals,
    request: Mutex<Option<ControlRequest>>,
    /// Wakes `wait_stopped`, so that a control request is noticed while the job has no lead.
    requested: Notify,
    /// The job requests that no lead has replied to, oldest first.
    unanswered: Mutex<VecDeque<(JobRequest, oneshot::Sender<RequestOutcome>)>>,
}

impl LeadSlot {
    /// Sends a control request to the current lead. If there is none, the next lead receives it.
    pub(crate) fn send_control(&self, request: ControlRequest) {
        // Store the request first, so that a lead that attaches in between still reads it.
        let mut written = self.request();
        *written = written.max(Some(request));
        drop(written);
        self.requested.notify_one();
        if let Ok(lead) = self.lead.get() {
            // If this lead is gone, its successor, if any, reads the stored request.
            let _ = lead.send_control(input_message(request.into_input()));
        }
    }

    /// Waits until the job is cancelled or interrupted.
    pub(crate) async fn wait_stopped(&self) {
        while *self.request() < Some(ControlRequest::Interrupt) {
            self.requested.notified().await;
        }
    }

    /// Sends a job request to the current lead, or to the next one if there is none. No reply arrives if the run ends first.
    pub(crate) fn send_request(&self, request: JobRequest) -> oneshot::Receiver<RequestOutcome> {
        let (told, answer) = oneshot::channel();
        // Hold the lock while sending, or a lead that attaches in between could receive the request twice or out of
        // order.
        let mut unanswered = self.unanswered();
        let input = input_message(LeadInput::Request(request.clone()));
        if self.lead.get().and_then(|lead| lead.send_control(input)) != Err(MailboxError::Busy) {
            unanswered.push_back((request, told));
        }
        answer
    }

    /// Replies to the oldest request.
    pub(super) fn reply(&self, outcome: RequestOutcome) {
        if let Some((_, told)) = self.unanswered().pop_front() {
            // The requester may be gone.
            let _ = told.send(outcome);
        }
    }

    /// Makes `lead` the current lead and resends the open job requests. Returns the stored control request, if any.
    pub(super) fn attach(&self, lead: Mailbox<LeadMessage>) -> Option<ControlRequest> {
        let mut unanswered = self.unanswered();
        unanswered.retain(|(request, _)| {
            let input = input_message(LeadInput::Request(request.clone()));
            lead.send_control(input).is_ok()
        });
        self.lead.bind(lead);
        drop(unanswered);
        *self.request()
    }

    /// Whether any lead has attached yet.
    pub(super) fn has_had_lead(&self) -> bool {
        self.lead.get().is_ok()
    }

    fn unanswered(&self) -> MutexGuard<'_, VecDeque<(JobRequest, oneshot::Sender<RequestOutcome>)>> {
        self.unanswered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn request(&self) -> MutexGuard<'_, Option<ControlRequest>> {
        self.request.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
