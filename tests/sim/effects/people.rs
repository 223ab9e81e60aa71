//! Simulated approvers and operators. They read only the durable journal. They may answer late, twice or without being
//! eligible, but they resolve in-doubt writes truthfully.

use std::sync::Arc;

use anthill_contracts::id::ToolCallId;
use anthill_contracts::job::call::{ApprovalVerdict, CallState, EffectFinding, Resolution};
use anthill_contracts::job::state::LedgerEntry;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::tool::EffectClass;
use anthill_supervisors::lead::machine::{CallAnswer, CallAnswerKind, Invalidation, JobRequest, LeadInput};
use serde_json::{Value, json};

use super::policy::AMOUNT_MAX;
use super::receivers::result_of;
use super::scenario::{LIFETIME_MS, SUBMITTER};
use super::world::{Event, World};
use crate::agent::read;
use crate::oracle::Breach;

/// Everybody who has the permission to approve.
pub(super) const PEOPLE: [&str; 4] = ["ann", "bob", "cy", SUBMITTER];

impl World {
    /// Answers calls and resumes the job, and looks again unless the job has ended with nothing in doubt.
    pub(super) fn look(&mut self) -> Result<(), Breach> {
        let entries = self.oracle.job.calls.entries().iter();
        let open: Vec<LedgerEntry> = entries
            .filter(|entry| entry.state.needs_person())
            .cloned()
            .collect();
        for entry in &open {
            if entry.state == CallState::Waiting {
                self.consider(entry)?;
            } else if self.dice.one_in(2) {
                self.resolve(entry.call_id)?;
            }
        }
        if self.shell.is_none() && self.now_ms() >= self.down_until_ms {
            self.restart()?;
        }
        let is_over = self.oracle.job.status.is_terminal() && self.shell.is_none();
        if !is_over || self.oracle.job.calls.counts().in_doubt > 0 {
            let delay_ms = self.dice.between(1, self.scenario.look_ms_max);
            self.schedule.after(delay_ms, Event::Look);
        }
        Ok(())
    }

    /// Sends an approver's answer on a call as it is now. The call may have changed when the answer arrives.
    fn consider(&mut self, entry: &LedgerEntry) -> Result<(), Breach> {
        let approval = entry.approval.as_ref().expect("a waiting call has a request");
        let verdict = match self.dice.index(12) {
            0 => ApprovalVerdict::Deny("no".to_owned()),
            1 | 2 => {
                let mut args: Value = read(&self.store, entry.arguments)?;
                args["amount"] = json!(self.dice.between(1, AMOUNT_MAX));
                ApprovalVerdict::Edit(Arc::new(args))
            }
            _ => ApprovalVerdict::Approve,
        };
        let answer = CallAnswer {
            call_id: entry.call_id,
            by: self.dice.pick(&PEOPLE).to_owned(),
            kind: CallAnswerKind::Approval {
                approval_id: approval.approval_id,
                verdict,
                allows_self_approval: self.scenario.allows_self_approval,
            },
        };
        for _ in 0..self.dice.pick(&[0, 1, 1, 2]) {
            let delay_ms_max = self.dice.pick(&[10, 10, 3_000]);
            let delay_ms = self.dice.between(1, delay_ms_max);
            self.schedule.after(delay_ms, Event::Answer(answer.clone()));
        }
        Ok(())
    }

    fn resolve(&mut self, call_id: ToolCallId) -> Result<(), Breach> {
        if self.receivers.is_in_flight(call_id) {
            return Ok(());
        }
        let effect = self.receivers.effect_of(call_id);
        let is_forgotten = effect
            .map(|effect| &self.receivers.effects[effect])
            .is_some_and(|effect| {
                effect.request.class() == EffectClass::IdempotentWrite
                    && self.now_ms() >= effect.applied_ms + LIFETIME_MS
            });
        self.occasions
            .note_if(is_forgotten, "key forgotten while in doubt");
        let resolution = Resolution {
            finding: match effect {
                Some(_) => EffectFinding::Done,
                None => self.dice.pick(&[EffectFinding::Failed, EffectFinding::Retry]),
            },
            result: effect.map(result_of),
            because: String::new(),
        };
        self.deliver(CallAnswer {
            call_id,
            by: "ann".to_owned(),
            kind: CallAnswerKind::Resolution(resolution),
        })
    }

    pub(super) fn deliver(&mut self, answer: CallAnswer) -> Result<(), Breach> {
        if self.shell.is_some() {
            return self.feed(LeadInput::Request(JobRequest::Call(answer)));
        }
        let recorded = answer.to_event(&self.oracle.job, Timestamp(self.now_ms()));
        self.occasions.note(if recorded.is_ok() {
            "answer without a lead"
        } else {
            "answer refused"
        });
        recorded.map_or(Ok(()), |(event, blob)| self.note(event, blob))
    }

    /// Starts a lead if a person asks for one or a daemon would: never for a job that only waits for answers.
    fn restart(&mut self) -> Result<(), Breach> {
        let job = &self.oracle.job;
        let has_ended = job.status.is_terminal();
        let waits = matches!(
            job.reason,
            Some(ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt)
        );
        let is_due = !waits || job.until.is_some_and(|until| until.0 <= self.schedule.now_ms());
        let may_ask = self.requests_left > 0 && job.compensation.is_none() && job.plan.is_some();
        if may_ask && (has_ended || self.dice.one_in(8)) {
            self.requests_left -= 1;
            if has_ended && self.dice.one_in(2) {
                return self.begin(None, Some(JobRequest::Compensate { by: "ann".to_owned() }));
            }
            let invalid = self.draw_invalidation();
            return self.begin(Some(invalid), None);
        }
        if !has_ended && is_due {
            let gives_up = self.needs_lost_code();
            self.begin(None, None)?;
            if gives_up && let Some(shell) = &mut self.shell {
                shell.is_stopped = true;
                self.oracle.is_cancelled = true;
                return self.feed(LeadInput::Cancel);
            }
        }
        Ok(())
    }

    /// Whether the job has paused over an approved write that only a deviating program asks for, and none deviates any more.
    fn needs_lost_code(&self) -> bool {
        let job = &self.oracle.job;
        let is_stray = |entry: &LedgerEntry| {
            entry.state == CallState::Allowed
                && entry.approval.is_some()
                && read::<Value>(&self.store, entry.requested).is_ok_and(|args| args.get("other").is_some())
        };
        job.reason == Some(ReasonCode::Diverged)
            && self.now_ms() >= self.scenario.calm_at_ms
            && job.calls.entries().iter().any(is_stray)
    }

    fn draw_invalidation(&mut self) -> Invalidation {
        let planned = self
            .oracle
            .job
            .tasks
            .iter()
            .filter(|(_, task)| task.node.is_some());
        let tasks: Vec<_> = planned
            .map(|(task_id, task)| (*task_id, task.base().times))
            .collect();
        let (task_id, times) = self.dice.pick(&tasks);
        self.occasions.note("invalidation");
        Invalidation {
            task_id,
            times,
            because: "wrong".to_owned(),
        }
    }

    pub(super) fn intervene(&mut self) -> Result<(), Breach> {
        let Some(shell) = &mut self.shell else {
            return Ok(());
        };
        let (input, occasion) = match self.dice.index(6) {
            0 => (LeadInput::Cancel, "cancel"),
            1 | 2 => (LeadInput::Interrupt, "interrupt"),
            3 => (LeadInput::Drain, "drain"),
            _ => {
                self.kill_agents();
                return Ok(());
            }
        };
        shell.is_stopped |= !matches!(input, LeadInput::Drain);
        self.oracle.is_cancelled |= matches!(input, LeadInput::Cancel);
        self.occasions.note(occasion);
        self.feed(input)
    }
}
