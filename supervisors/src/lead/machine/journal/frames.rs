//! Appending frames, and issuing the deferred actions once their frame is durable.

use anthill_contracts::job::task::ReasonCode;

use super::buffer::DeferredAction;
use crate::lead::machine::messages::LeadAction;
use crate::lead::machine::{FRAMES_AHEAD_MAX, Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    pub(crate) fn on_appended(&mut self, seq: u64, out: &mut Vec<LeadAction>) {
        let in_flight = &mut self.journal.outbox.in_flight;
        let Some((_, held)) = in_flight.pop_front_if(|(awaited, _)| *awaited == seq) else {
            return;
        };
        self.journal.outbox.durable_seq = seq;
        self.issue_actions(held, out);
        if self.mutants.enabled().acknowledges_ahead
            && let Some((_, early)) = self.journal.outbox.in_flight.front_mut()
        {
            let early = std::mem::take(early);
            self.issue_actions(early, out);
        }
    }

    fn issue_actions(&mut self, held: Vec<DeferredAction>, out: &mut Vec<LeadAction>) {
        for step in held {
            let finished = self.resolve_deferred(step);
            out.extend(finished);
        }
    }

    /// Turns a deferred action into an action for the shell. Returns `None` if there is nothing for the shell to do, in
    /// which case the outcome is handled here.
    fn resolve_deferred(&mut self, action: DeferredAction) -> Option<LeadAction> {
        match action {
            DeferredAction::Ready(step) => return Some(step),
            DeferredAction::Send(from, order) => return self.release_send(from, order),
            DeferredAction::MakePlan => {
                return Some(LeadAction::MakePlan(Box::new(
                    self.task_context().plan_request()?,
                )));
            }
            DeferredAction::ValidatePlan(plan, author) => {
                let proposal = self.task_context().plan_proposal(plan, author)?;
                return Some(LeadAction::ValidatePlan(Box::new(proposal)));
            }
            DeferredAction::LookUpMemo(task_id) => {
                if let Some(lookup) = self.task_context().memo_lookup(task_id) {
                    return Some(LeadAction::LookUpMemo(Box::new(lookup)));
                }
                self.on_memo(task_id, None, None);
            }
            DeferredAction::Recall(key, cut) => {
                if let Some(request) = self.task_context().recall_request(key, cut).map(Box::new) {
                    let task = self
                        .journal
                        .job
                        .tasks
                        .get(&key.task_id)
                        .filter(|_| request.reads_text);
                    let document = task.and_then(|task| task.item.as_ref()?.document.clone());
                    return Some(LeadAction::Recall {
                        key,
                        request,
                        document,
                    });
                }
                self.on_recalled(key, None);
            }
            // The agent might open a workspace copy whose latest edit is not durable yet.
            DeferredAction::Start(key)
                if self.journal.outbox.copies_seq > self.journal.outbox.durable_seq =>
            {
                if self.phases.is_running(key) && !self.is_stopping_agents {
                    self.journal.defer(DeferredAction::Start(key));
                }
            }
            DeferredAction::Start(key) => {
                if let Some(plan) = self.build_assignment(key) {
                    // If the job has started closing in the meantime, this agent missed the notification.
                    self.stop_if_waiting(key);
                    return Some(LeadAction::StartAgent(Box::new(plan)));
                }
                self.phases.remove_agent(key);
                let detail = format!("a {} without a task in the plan", key.kind.as_str());
                self.pause(ReasonCode::Defect, detail);
            }
        }
        None
    }

    fn issue_ready_actions(&mut self, out: &mut Vec<LeadAction>) {
        loop {
            self.run_ahead();
            let ready = std::mem::take(&mut self.journal.outbox.ready);
            if ready.is_empty() {
                return;
            }
            // An action that cannot be performed is handled immediately, which may emit events or add more ready
            // actions.
            self.issue_actions(ready, out);
        }
    }

    /// Submits the next frame, and issues the actions that need not wait for one.
    pub(crate) fn flush(&mut self, out: &mut Vec<LeadAction>) {
        self.issue_ready_actions(out);
        if self.mutants.enabled().acknowledge_before_sync {
            let held = std::mem::take(&mut self.journal.outbox.deferred);
            self.journal.outbox.patient = 0;
            self.issue_actions(held, out);
        }
        while self.journal.outbox.events.is_empty() {
            if self.journal.outbox.deferred.is_empty() {
                return;
            }
            let held = std::mem::take(&mut self.journal.outbox.deferred);
            if let Some((_, waiting)) = self.journal.outbox.in_flight.back_mut() {
                // Everything emitted so far becomes durable with the last frame in flight.
                waiting.extend(held);
                return;
            }
            // An action that cannot be performed is handled immediately, which may emit events.
            self.issue_actions(held, out);
            self.issue_ready_actions(out);
        }
        self.postpone_opening();
        let outbox = &mut self.journal.outbox;
        if outbox.can_wait() || outbox.in_flight.len() >= FRAMES_AHEAD_MAX {
            return;
        }
        outbox.expedite();
        self.journal.seq += 1;
        let held = std::mem::take(&mut self.journal.outbox.deferred);
        let events = std::mem::take(&mut self.journal.outbox.events);
        let blobs = std::mem::take(&mut self.journal.outbox.blobs);
        self.journal.outbox.in_flight.push_back((self.journal.seq, held));
        out.push(LeadAction::Append {
            seq: self.journal.seq,
            events,
            blobs,
        });
    }
}
