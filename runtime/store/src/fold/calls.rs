//! Projection of a job's effect ledger.

use anthill_contracts::id::{ApprovalId, TaskId};
use anthill_contracts::job::bundle::tool_role_name;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::protocol::without_exception;
use anthill_contracts::job::state::LedgerEntry;
use anthill_contracts::ports::calls::CallRow;
use anthill_contracts::ports::clock::Timestamp;

use super::{JobFold, ProjectionDelta};

/// The parts of a call's row that its ledger entry lacks.
#[derive(Debug, Clone)]
pub(super) struct CallMetadata {
    /// The task's label and role when the call was first decided. A later change to the task does not rewrite
    /// its calls.
    label: Option<String>,
    role: Option<String>,
    at: Timestamp,
    updated_at: Timestamp,
    /// The call's state and approval ID. `updated_at` is the time at which they last changed.
    stage: (CallState, Option<ApprovalId>),
}

impl JobFold {
    /// Returns the row of the ledger entry at a position, if there is one and the job was submitted.
    pub fn call_row(&self, position: usize) -> Option<CallRow> {
        let entry = self.state.calls.entries().get(position)?;
        let facts = self.calls.get(position)?;
        let spec = self.state.spec.as_ref()?;
        Some(CallRow {
            call_id: entry.call_id,
            job_id: self.state.job_id,
            position: position as u64,
            tenant: spec.tenant.clone(),
            submitter: spec.submitter.clone(),
            task_id: entry.task_id,
            label: facts.label.clone(),
            role: facts.role.clone(),
            tool: entry.tool.clone(),
            effect: entry.effect,
            state: entry.state,
            detail: without_exception(&entry.detail).to_owned(),
            decision: entry.decision,
            rule: entry.rule.clone(),
            approval: entry.approval.as_deref().cloned(),
            settled_by: entry.settled_by.clone(),
            arguments_digest: entry.arguments,
            requested_digest: (entry.requested != entry.arguments).then_some(entry.requested),
            reason_digest: entry.reason,
            result_digest: entry.result,
            sends: entry.sends,
            replays: entry.replays,
            undoes: entry.undoes,
            at: facts.at,
            updated_at: facts.updated_at,
        })
    }

    pub fn call_rows(&self) -> impl Iterator<Item = CallRow> {
        (0..self.calls.len()).filter_map(|position| self.call_row(position))
    }

    /// Returns a task's role: its plan node's role or, for a compensation task, the role of the tool that it
    /// calls.
    pub(super) fn task_role(&self, task_id: TaskId) -> Option<String> {
        if let Some((_, node)) = self.state.node_of(task_id) {
            return node.role.clone();
        }
        let call = self.state.calls.of_task(task_id).next()?;
        (task_id != TaskId::planning(self.state.job_id)).then(|| tool_role_name(&call.tool))
    }

    /// Records the ledger entries that the last event added or changed.
    pub(super) fn update_calls(&mut self, at: Timestamp, delta: &mut ProjectionDelta) {
        let entries = self.state.calls.entries();
        for entry in &entries[self.calls.len()..] {
            let task = self.state.tasks.get(&entry.task_id);
            let facts = CallMetadata {
                label: task.and_then(|task| Some(task.item.as_ref()?.label.clone())),
                role: self.task_role(entry.task_id),
                at,
                updated_at: at,
                stage: call_stage(entry),
            };
            self.calls.push(facts);
            if self.state.node_of(entry.task_id).is_none() {
                // The task's row gets its role from this call.
                delta.tasks.extend(self.state.tasks.position(&entry.task_id));
            }
        }
        for &position in self.state.calls.changed() {
            let facts = &mut self.calls[position];
            let current = call_stage(&entries[position]);
            if facts.stage != current {
                facts.stage = current;
                facts.updated_at = at;
            }
            delta.calls.insert(position);
        }
    }
}

fn call_stage(entry: &LedgerEntry) -> (CallState, Option<ApprovalId>) {
    let approval = entry.approval.as_ref();
    (entry.state, approval.map(|approval| approval.approval_id))
}
