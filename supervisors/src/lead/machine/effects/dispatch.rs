//! Decisions on agents' tool calls: policy, approvals, draft mode, and replay of earlier writes.
//!
//! Invariants:
//!
//! - A write is ordered only after a decision on its exact arguments, and only once `EffectPrepared` is durable.
//! - An approval is valid only for the tool version and rule under which it was given.
//! - A task with an unsettled write starts no other write, unless the new one is nested within the unsettled one.

use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentFailure, AgentKey, AgentKind};
use anthill_actors::dispatch::{CallIntent, CallOrder, DRAFT_RESULT, edit_note};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{JobId, ToolCallId};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::bundle::RoleRunner;
use anthill_contracts::job::call::{
    ApprovalTerms, CallDecision, CallState, NOTE_CHARS_MAX, PolicyDecision, arguments_blob, nesting_error,
    normalized_digest,
};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::protocol::StepEffect;
use anthill_contracts::job::rows::RowsSpec;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::LedgerEntry;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::is_lead_tool;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::policy::{CallFacts, PolicyRuling};
use anthill_contracts::ports::tool::{BundleTool, EffectClass, ToolCall, ToolOutput};

use super::history::same_call_as;
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::messages::{LeadAction, LeadContext};
use crate::lead::machine::plan::parts::root_task;
use crate::lead::machine::{Lead, MutantConfig};

/// Maximum length of a tool name in the effect ledger, in characters. A model can invent arbitrary names.
const NAME_CHARS_MAX: usize = 64;

/// A tool call that is waiting for the lead's decision.
pub(crate) struct PendingCall<'a> {
    pub(crate) from: AgentKey,
    pub(crate) intent: &'a CallIntent,
    /// The bundle's definition of the tool, or `None` for a built-in or unknown tool.
    pub(crate) tool: Option<Arc<BundleTool>>,
}

impl PendingCall<'_> {
    fn is_for_lead(&self) -> bool {
        self.tool.is_none() && self.intent.declared_step.is_none() && is_lead_tool(&self.intent.call.tool)
    }

    pub(crate) fn effect(&self) -> EffectClass {
        match self
            .intent
            .declared_step
            .filter(|step| step.effect != StepEffect::Read)
        {
            Some(step) if step.is_idempotent => EffectClass::IdempotentWrite,
            Some(_) => EffectClass::Irreversible,
            None => self.tool.as_ref().map_or(EffectClass::Read, |tool| tool.effect),
        }
    }
}

/// The action to take once an agent has obeyed an order to stop.
#[derive(Debug, Clone)]
pub(crate) enum AfterStop {
    /// Fail the agent's task, or pause the job.
    Fail(AgentFailure),
    /// Pause the job on this blocker.
    Hold(Box<Blocker>),
}

impl<B: MutantConfig> Lead<B> {
    pub(crate) fn on_call(&mut self, cx: LeadContext, from: AgentKey, intent: &CallIntent) {
        let routed = self.with_routed_role(from, intent);
        let intent = routed.as_ref().unwrap_or(intent);
        if self.try_replay_wait(from, intent) {
            return;
        }
        let tool = self.roles.own_tools().tools.get(&intent.call.tool).cloned();
        let call = PendingCall { from, intent, tool };
        if self.try_relay_to_parent(&call)
            || self.try_await_outcome(cx, &call)
            || call.effect().writes() && !self.may_write(&call)
        {
            return;
        }
        if self.delay_if_backing_off(cx, &call) || self.delay_write_if_stopping(&call) {
            return;
        }
        let Some(entry) = self.journal.job.calls.get(intent.call_id) else {
            return self.on_new_call(cx, &call);
        };
        match entry.state {
            // Another job may have made the write while this one was waiting for approval.
            CallState::Allowed | CallState::Withdrawn
                if !self.journal.inheritance.rows.is_empty()
                    && entry.edit.is_none()
                    && let Some(of) = self.inherited_call(&call) =>
            {
                self.replay(cx, &call, of);
            }
            CallState::Allowed | CallState::Withdrawn => self.decide(cx, &call),
            // The replayed write may have been undone since.
            CallState::Replayed if entry.is_earlier => self.on_new_call(cx, &call),
            CallState::Failed if entry.is_earlier => self.decide(cx, &call),
            CallState::Prepared => self.recover_write(cx, &call),
            _ => {
                // The agent may read the outcome's blob, so wait until that is durable.
                let order = self.recorded_order(entry);
                self.journal
                    .defer(LeadAction::SendCommand(from, AgentCommand::Call(order)));
            }
        }
    }

    /// Whether a task may proceed with a write now. If not, this orders its agent to stop.
    fn may_write(&mut self, call: &PendingCall<'_>) -> bool {
        let from = call.from;
        let job = &self.journal.job;
        let seq = self.next_step_seq(from);
        let has_diverged = self.has_diverged(from.task_id, call.intent);
        let drafted = job
            .spec
            .as_ref()
            .filter(|spec| !spec.draft && self.rules.is_draft(&spec.tenant));
        let after = if has_diverged {
            Some(AfterStop::Fail(AgentFailure {
                reason: ReasonCode::Diverged,
                detail: format!(
                    "after a restart, its program asked for a different write at step {seq}; keep the time and random values out of arguments"
                ),
                concerns_job: false,
            }))
        } else if job.table().is_some_and(|table| table.layout.key.is_none()) {
            Some(AfterStop::Fail(AgentFailure {
                reason: ReasonCode::PolicyDenied,
                detail: RowsSpec::needs_key(&call.intent.call.tool),
                concerns_job: false,
            }))
        } else if let Some(rival) = self.journal.inheritance.rival {
            let why = if job.table().is_some() {
                format!(
                    "{rival} {}: this job continues when that one stops, and has no write in doubt left for `anthill effect resolve`",
                    Blocker::TABLE_CONFLICT
                )
            } else {
                format!(
                    "{rival} shares this job's writes, and is open or has a write in doubt: let it end or cancel it, use `anthill effect resolve` for such a write, and resume this job"
                )
            };
            Some(AfterStop::Hold(Box::new(Blocker::Other(why))))
        } else {
            drafted.map(|spec| {
                let why = format!(
                    "tenant `{}` {}, so this job's writes wait until that ends",
                    spec.tenant,
                    Blocker::DRAFT_MODE
                );
                AfterStop::Hold(Box::new(Blocker::Other(why)))
            })
        };
        self.mark_unsettled_in_doubt(from.task_id, Some(call.intent));
        let is_free = self.state == LeadState::Working && !self.journal.job.calls.blocks(from.task_id);
        if is_free && after.is_none() {
            return true;
        }
        self.order_stop(from, after);
        false
    }

    fn on_new_call(&mut self, cx: LeadContext, call: &PendingCall<'_>) {
        let PendingCall { from, intent, .. } = *call;
        let name = &intent.call.tool;
        let args = &intent.call.args;
        let caller = self.role_of(from.task_id);
        // In a draft, a `tool` node may have placeholders for the results of earlier writes.
        let has_placeholders =
            self.is_draft() && caller.is_some_and(|role| matches!(role.spec.run, RoleRunner::Tool(_)));
        let is_critic = call.effect().writes() && from.kind != AgentKind::Worker;
        let rejection = intent.refusal.clone().or_else(|| nesting_error(args));
        let rejection =
            rejection.or_else(|| is_critic.then(|| "only workers may call tools that write".to_owned()));
        let has_schema = !has_placeholders && intent.declared_step.is_none();
        let rejection = rejection.or_else(|| self.roles.argument_error(name, args).filter(|_| has_schema));
        let writes = call.effect().writes();
        let rejection = rejection.or_else(|| writes.then(|| self.doubt_error(from.task_id, intent))?);
        let rejection = rejection.or_else(|| (writes && has_schema).then(|| self.ambiguity_error(call))?);
        if let Some(rejection) = rejection {
            self.record_decision(
                call,
                PolicyRuling::without_rule(PolicyDecision::Deny, &rejection),
                None,
            );
            return self.send_order(from, CallOrder::from_output(ToolOutput::failure(rejection)));
        }
        let is_equal = same_call_as(intent);
        if writes && let Some(of) = self.duplicate_write(from.task_id, intent) {
            return self.replay(cx, call, of);
        }
        if let Some(of) = self.inherited_call(call) {
            return self.replay(cx, call, of);
        }
        // Deny a repeated request, so that an agent cannot wear down the approvers.
        let earlier = self.journal.job.calls.of_task(from.task_id).find(|entry| {
            let was_asked = entry.state == CallState::Expired
                || entry.settled_by.is_some() && entry.state == CallState::Denied;
            was_asked && !entry.is_earlier && is_equal(entry)
        });
        match earlier.map(|entry| entry.rule.clone()) {
            Some(rule) => {
                let message = "this task has already asked for the same call, and it was not approved";
                let ruling = PolicyRuling::without_rule(PolicyDecision::Deny, message);
                self.record_decision(call, PolicyRuling { rule, ..ruling }, None);
                self.order_by_state(from, intent.call_id);
            }
            None => self.decide(cx, call),
        }
    }

    /// Returns the ID of another job's call whose outcome can be replayed for `call`. Returns `None` if the policy now denies
    /// `call`.
    fn inherited_call(&self, call: &PendingCall<'_>) -> Option<ToolCallId> {
        let task_id = call.from.task_id;
        let found = self.journal.inheritance.find_replay(
            &self.journal.job,
            task_id,
            call.intent,
            || self.needs_exact_replay(task_id),
            |own| own.replays.is_some() && self.is_in_current_run(own),
            |write| self.is_superseded(task_id, write),
        )?;
        (self.evaluate_policy(call).decision != PolicyDecision::Deny).then_some(found.entry.call_id)
    }

    /// Evaluates the policy for a call that is about to run, and acts on the result.
    pub(crate) fn decide(&mut self, cx: LeadContext, call: &PendingCall<'_>) {
        let from = call.from;
        let call_id = call.intent.call_id;
        let writes = call.effect().writes();
        if writes && self.intercept_duplicate(cx, call) {
            return;
        }
        let mut ruling = self.evaluate_policy(call);
        let entry = self.journal.job.calls.get(call_id);
        let is_draft = self.is_draft();
        // A tool's question reaches a person as an approval request, and is answered by editing the
        // arguments.
        let question = call
            .intent
            .question
            .as_ref()
            .filter(|_| ruling.decision != PolicyDecision::Deny);
        if let Some(question) = question {
            ruling.decision = PolicyDecision::Ask;
            ruling.message.clone_from(question);
        }
        if is_draft && !writes && ruling.decision == PolicyDecision::Ask {
            ruling.decision = PolicyDecision::Deny;
            "it needs approval, and a draft asks nobody".clone_into(&mut ruling.message);
        }
        if self.journal.job.job_id.is_child() && (writes || ruling.decision == PolicyDecision::Ask) {
            ruling.decision = PolicyDecision::Deny;
            "a child job cannot pass this call to its parent".clone_into(&mut ruling.message);
        }
        let terms =
            (ruling.decision == PolicyDecision::Ask && !is_draft).then(|| self.approval_terms(call, &ruling));
        let is_met = |terms: &ApprovalTerms| entry.is_some_and(|entry| self.is_approved(entry, terms));
        let terms = terms.filter(|terms| question.is_some() || !is_met(terms));
        let is_permitted = ruling.decision != PolicyDecision::Deny && terms.is_none();
        if !is_permitted && entry.is_some_and(|entry| entry.state == CallState::Prepared) {
            let detail = "its outcome is unknown, and the policy no longer permits sending it again";
            self.settle_call(call_id, CallState::InDoubt, detail);
            return self.order_by_state(from, call_id);
        }
        let approved = entry
            .and_then(|entry| entry.approval.as_ref())
            .filter(|approval| !approval.approved_by.is_empty());
        if terms.is_some() && approved.is_some() && question.is_none() {
            ruling.message.insert_str(
                0,
                "asked again, because the approval has expired or its rule has changed. ",
            );
        }
        let edit = entry.and_then(|entry| entry.edit.clone());
        if writes || entry.is_some() || ruling.rule.is_some() || !is_permitted {
            self.record_decision(call, ruling, terms);
        }
        if is_permitted && call.is_for_lead() {
            let args = edit.map_or_else(|| call.intent.call.args.clone(), Arc::unwrap_or_clone);
            let edited = ToolCall {
                args,
                ..ToolCall::clone(&call.intent.call)
            };
            return self.on_lead_call(from, call.intent, &edited);
        }
        if is_permitted && !writes {
            return self.send_order(from, CallOrder::Read { edit });
        }
        if is_permitted && !is_draft {
            return self.prepare_write(cx, call, edit);
        }
        if is_permitted {
            self.settle_call(call_id, CallState::Drafted, "");
        }
        self.order_by_state(from, call_id);
    }

    fn evaluate_policy(&self, call: &PendingCall<'_>) -> PolicyRuling {
        self.evaluate_policy_after(call, 0)
    }

    /// Evaluates the policy as if `calls` more tool calls had been recorded.
    pub(crate) fn evaluate_policy_after(&self, call: &PendingCall<'_>, calls: u64) -> PolicyRuling {
        let job = &self.journal.job;
        let task_id = call.from.task_id;
        let Some(spec) = &job.spec else {
            return PolicyRuling::without_rule(PolicyDecision::Deny, "the job has no specification");
        };
        let entry = job.calls.get(call.intent.call_id);
        let edit = entry.and_then(|entry| entry.edit.as_deref());
        let is_counted = entry.is_some_and(|entry| entry.state == CallState::Prepared);
        let mut ruling = self.rules.decide(&CallFacts {
            tenant: &spec.tenant,
            bundle: &self.roles.bundle().name,
            role: self.role_of(task_id).map_or("", |role| &role.name),
            tool: &call.intent.call.tool,
            effect: call.effect(),
            args: edit.unwrap_or(&call.intent.call.args),
            spent: job.spent.plus(self.uncharged_child_spending()).plus(Amount {
                steps: calls,
                tool_calls: calls,
                ..Amount::ZERO
            }),
            writes: job.calls.writes() - u64::from(is_counted),
            is_untrusted: self.has_read_untrusted(call.from),
            is_draft: spec.draft,
            is_undo: self.write_undone_by(task_id).is_some(),
            is_routine: call.intent.declared_step.is_some(),
        });
        let asks = call
            .intent
            .declared_step
            .is_some_and(|step| step.effect == StepEffect::Ask);
        if asks && ruling.decision == PolicyDecision::Allow {
            ruling = PolicyRuling::without_rule(PolicyDecision::Ask, "its program asks for approval");
        }
        if ruling.decision != PolicyDecision::Deny
            && call.effect().writes()
            && self.write_undone_by(task_id).is_none()
            && let Some(doubt) = self
                .journal
                .inheritance
                .duplicate_warning(job, task_id, &call.intent.call.tool)
                .or_else(|| self.tree_duplicate_warning(call))
        {
            if ruling.decision == PolicyDecision::Allow {
                ruling = PolicyRuling::without_rule(PolicyDecision::Ask, doubt);
            } else {
                // Invalidate any approval that was given without this warning.
                ruling.digest = Digest::of(ruling.digest.as_bytes());
                ruling.message.insert_str(0, &format!("{doubt}; "));
            }
        }
        if ruling.decision != PolicyDecision::Deny
            && let Some(at) = self.risky_restore_time(call)
        {
            let doubt = if self.journal.inheritance.rows.is_empty() {
                "the job was restored from a backup, and may have made this write since then"
            } else {
                "a job over this row was restored from a backup, and may have made this write since then"
            };
            if ruling.decision == PolicyDecision::Allow {
                ruling = PolicyRuling::without_rule(PolicyDecision::Ask, doubt);
            } else {
                ruling.message.insert_str(0, &format!("{doubt}; "));
            }
            // Invalidate any approval from before this restore.
            ruling.digest = Digest::of_parts([ruling.digest.as_bytes().as_slice(), &at.0.to_le_bytes()]);
        }
        if ruling.decision == PolicyDecision::Allow && self.insists_on_replayed_write(call) {
            let message = "the agent was told that an earlier attempt or job has made this write, and asks for it again";
            return PolicyRuling::without_rule(PolicyDecision::Ask, message);
        }
        ruling
    }

    /// Returns when the data was restored from a backup, if that restore may have erased the record that this write was sent.
    fn risky_restore_time(&self, call: &PendingCall<'_>) -> Option<Timestamp> {
        let at = self
            .rules
            .restored_at()
            .filter(|_| call.effect().writes() && !self.is_draft())?;
        let job = &self.journal.job;
        let is_marked = job.spec.as_ref()?.labels.contains_key(JobSpec::RESTORED_LABEL);
        // A resend is safe: the backup contains the write's idempotency key, and recovery resends only within
        // the key's lifetime.
        let is_resend = job.calls.get(call.intent.call_id).is_some_and(|entry| {
            entry.effect == EffectClass::IdempotentWrite
                && entry.state == CallState::Prepared
                && entry.sent_at < Some(at)
        });
        let is_restored_row = self
            .journal
            .inheritance
            .rows
            .was_open_at(root_task(job, call.from.task_id), at);
        ((job.job_id < JobId::new(at.0, 0) || is_marked || is_restored_row) && !is_resend).then_some(at)
    }

    fn approval_terms(&self, call: &PendingCall<'_>, ruling: &PolicyRuling) -> ApprovalTerms {
        let name = &call.intent.call.tool;
        let version = match &call.tool {
            Some(tool) => tool.address(name, self.roles.files()),
            None => Digest::of(name.as_bytes()),
        };
        ApprovalTerms {
            binding: Digest::of_parts([version.as_bytes().as_slice(), ruling.digest.as_bytes()]),
            quorum: ruling.quorum.max(1),
            approvers: ruling.approvers.clone(),
            expires_at: Timestamp(self.journal.now.0.saturating_add(ruling.expires.0)),
        }
    }

    /// Whether a call's approval meets these terms. Expiry is ignored for a call that may already have taken effect.
    fn is_approved(&self, entry: &LedgerEntry, terms: &ApprovalTerms) -> bool {
        let Some(approval) = &entry.approval else {
            return false;
        };
        let is_current = entry.state == CallState::Prepared || self.journal.now < approval.terms.expires_at;
        let is_unbound = self.mutants.enabled().approval_not_bound;
        is_current
            && entry.is_approved(if is_unbound {
                approval.terms.binding
            } else {
                terms.binding
            })
    }

    pub(crate) fn record_decision(
        &mut self,
        call: &PendingCall<'_>,
        ruling: PolicyRuling,
        approval: Option<ApprovalTerms>,
    ) {
        let intent = call.intent;
        let task_id = call.from.task_id;
        let entry = self.journal.job.calls.get(intent.call_id);
        let edit = entry.and_then(|entry| entry.edit.as_deref());
        let arguments = match edit.unwrap_or(&intent.call.args) {
            // The call is denied anyway. Store its arguments as a string, so that they cannot break the listings that
            // include it.
            arguments if nesting_error(arguments).is_some() => arguments_blob(&arguments.to_string().into()),
            arguments => arguments_blob(arguments),
        };
        let normalized = call
            .effect()
            .writes()
            .then(|| normalized_digest(edit.unwrap_or(&intent.call.args)));
        let reason: String = intent.reason.chars().take(NOTE_CHARS_MAX).collect();
        let reason = (entry.is_none() && !reason.is_empty()).then(|| Blob::new(reason.into_bytes()));
        let call = Box::new(CallDecision {
            call_id: intent.call_id,
            seq: self.next_step_seq(call.from),
            tool: intent.call.tool.chars().take(NAME_CHARS_MAX).collect(),
            effect: call.effect(),
            arguments: arguments.digest(),
            reason: reason.as_ref().map(Blob::digest),
            decision: ruling.decision,
            rule: ruling.rule,
            message: ruling.message.chars().take(NOTE_CHARS_MAX).collect(),
            approval,
            undoes: self.write_undone_by(task_id).map(|entry| entry.call_id),
            normalized: normalized.filter(|digest| *digest != arguments.digest()),
            once: self.once_identity(call),
        });
        self.journal
            .outbox
            .blobs
            .extend(reason.into_iter().chain([arguments]));
        self.journal
            .emit_buffered(JobEvent::CallDecided { task_id, call });
    }

    pub(crate) fn next_step_seq(&self, from: AgentKey) -> u32 {
        let steps = self
            .journal
            .job
            .tasks
            .get(&from.task_id)
            .map_or(0, |task| task.steps.len());
        u32::try_from(steps).unwrap_or(u32::MAX)
    }

    pub(crate) fn is_draft(&self) -> bool {
        self.journal.job.spec.as_ref().is_some_and(|spec| spec.draft)
    }
}

/// Returns the order for the agent that corresponds to a call's state in the effect ledger.
pub(crate) fn order_for_entry(entry: &LedgerEntry) -> CallOrder {
    let detail = &entry.detail;
    let by = entry.settled_by.as_deref();
    let failure = |what: &str| match detail.as_str() {
        "" => ToolOutput::failure(what),
        _ => ToolOutput::failure(format!("{what}: {detail}")),
    };
    let noted = |text: &str, note: &str| ToolOutput {
        note: Some(note.to_owned()),
        ..ToolOutput::success(text)
    };
    let output = match (entry.state, by, &entry.rule) {
        (CallState::Done, ..) => ToolOutput {
            note: entry.edit.as_deref().map(edit_note),
            ..ToolOutput::success("")
        },
        (CallState::Replayed, ..) => noted(
            DRAFT_RESULT,
            "This task has already made the same call, so it was not sent again. This is the recorded result.",
        ),
        (CallState::Drafted, ..) => noted(
            DRAFT_RESULT,
            "This is a draft: the call was recorded and not executed. Continue as if it had succeeded.",
        ),
        (CallState::Denied, Some(_), _) => failure("an approver denied the call"),
        (CallState::Denied, None, Some(rule)) => {
            failure(&format!("the policy denies the call (rule `{rule}`)"))
        }
        (CallState::Denied, None, None) => failure("the call was denied"),
        (CallState::Expired, ..) => {
            ToolOutput::failure("the call was not approved in time, and was not sent")
        }
        (CallState::Failed, ..) => failure("the call had no effect"),
        (CallState::Compensated, ..) => ToolOutput::failure("the call took effect and has since been undone"),
        _ => return CallOrder::Stop,
    };
    CallOrder::Return {
        stored: entry.result.filter(|_| output.ok),
        output: Box::new(output),
    }
}
