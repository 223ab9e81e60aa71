//! Appending frames, and issuing the deferred actions once their frame is durable.

use anthill_contracts::job::task::ReasonCode;

use super::messages::LeadStep;
use super::record::Held;
use super::{Bugs, FRAMES_AHEAD_MAX, Lead};

impl<B: Bugs> Lead<B> {
    pub(super) fn on_appended(&mut self, seq: u64, out: &mut Vec<LeadStep>) {
        let under_way = &mut self.record.outbox.in_flight;
        let Some((_, held)) = under_way.pop_front_if(|(awaited, _)| *awaited == seq) else {
            return;
        };
        self.record.outbox.durable_seq = seq;
        self.release(held, out);
        if self.bugs.planted().acknowledges_ahead
            && let Some((_, early)) = self.record.outbox.in_flight.front_mut()
        {
            let early = std::mem::take(early);
            self.release(early, out);
        }
    }

    fn release(&mut self, held: Vec<Held>, out: &mut Vec<LeadStep>) {
        for step in held {
            let finished = self.finished(step);
            out.extend(finished);
        }
    }

    /// Turns a deferred action into an action for the shell. Returns `None` if there is nothing for the shell to do, in
    /// which case the outcome is handled here.
    fn finished(&mut self, held: Held) -> Option<LeadStep> {
        match held {
            Held::Step(step) => return Some(step),
            Held::Send(from, order) => return self.release_send(from, order),
            Held::MakePlan => return Some(LeadStep::MakePlan(Box::new(self.material().plan_request()?))),
            Held::ValidatePlan(plan, author) => {
                let proposal = self.material().plan_proposal(plan, author)?;
                return Some(LeadStep::ValidatePlan(Box::new(proposal)));
            }
            Held::LookUp(task_id) => {
                if let Some(lookup) = self.material().lookup(task_id) {
                    return Some(LeadStep::LookUp(Box::new(lookup)));
                }
                self.on_memo(task_id, None, None);
            }
            Held::Recall(key, cut) => {
                if let Some(request) = self.material().recall_request(key, cut).map(Box::new) {
                    let task = self
                        .record
                        .job
                        .tasks
                        .get(&key.task_id)
                        .filter(|_| request.reads_text);
                    let document = task.and_then(|task| task.item.as_ref()?.document.clone());
                    return Some(LeadStep::Recall {
                        key,
                        request,
                        document,
                    });
                }
                self.on_recalled(key, None);
            }
            // The agent might open a workspace copy whose latest edit is not durable yet.
            Held::Start(key) if self.record.outbox.copies_seq > self.record.outbox.durable_seq => {
                if self.phases.works(key) && !self.stopping {
                    self.record.hold(Held::Start(key));
                }
            }
            Held::Start(key) => {
                if let Some(plan) = self.agent_plan(key) {
                    // If the job has started closing in the meantime, this agent missed the notification.
                    self.spare(key);
                    return Some(LeadStep::StartAgent(Box::new(plan)));
                }
                self.phases.let_go(key);
                let detail = format!("a {} without a task in the plan", key.kind.as_str());
                self.pause(ReasonCode::Defect, detail);
            }
        }
        None
    }

    fn release_ready(&mut self, out: &mut Vec<LeadStep>) {
        while !self.record.outbox.ready.is_empty() {
            let ready = std::mem::take(&mut self.record.outbox.ready);
            // An action that cannot be performed is handled immediately, which may emit events or add more ready
            // actions.
            self.release(ready, out);
        }
    }

    /// Submits the next frame, and issues the actions that need not wait for one.
    pub(super) fn flush(&mut self, out: &mut Vec<LeadStep>) {
        self.release_ready(out);
        if self.bugs.planted().acknowledge_before_sync {
            let held = std::mem::take(&mut self.record.outbox.held);
            self.release(held, out);
        }
        while self.record.outbox.events.is_empty() {
            if self.record.outbox.held.is_empty() {
                return;
            }
            let held = std::mem::take(&mut self.record.outbox.held);
            if let Some((_, waiting)) = self.record.outbox.in_flight.back_mut() {
                // Everything emitted so far becomes durable with the last frame in flight.
                waiting.extend(held);
                return;
            }
            // An action that cannot be performed is handled immediately, which may emit events.
            self.release(held, out);
            self.release_ready(out);
        }
        let outbox = &mut self.record.outbox;
        let can_wait = outbox.events.len() == outbox.buffered && outbox.held.is_empty();
        if can_wait || outbox.in_flight.len() >= FRAMES_AHEAD_MAX {
            return;
        }
        outbox.buffered = 0;
        self.record.seq += 1;
        let held = std::mem::take(&mut self.record.outbox.held);
        let events = std::mem::take(&mut self.record.outbox.events);
        let blobs = std::mem::take(&mut self.record.outbox.blobs);
        self.record.outbox.in_flight.push_back((self.record.seq, held));
        out.push(LeadStep::Append {
            seq: self.record.seq,
            events,
            blobs,
        });
    }
}
