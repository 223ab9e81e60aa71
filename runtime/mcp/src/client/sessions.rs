//! Prevents a call from running against a different server state than its caller expects.
//!
//! A server may remember a selected project or a page. That state is lost on a new connection, and another task of
//! the job may change it. Reads can be repeated to restore it, but writes cannot. If the state cannot be restored and
//! the caller is a model, the model is notified. If the caller is a program, the call needs a person's approval.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::call::DRAFT_RESULT;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::ports::calls::CallFilter;
use anthill_contracts::ports::mcp::{ANSWER_PREFIX, McpServer, SESSION_LOST};
use anthill_contracts::ports::store::{StepRow, Store, StoreError};
use anthill_contracts::ports::tool::{BundleTool, ToolCall, ToolContext, ToolOutput, ToolRun, WriteOutcome};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::calls;
use super::connection::McpConnection;

/// Maximum number of reads that are repeated.
const READS_MAX: usize = 64;

/// A call that is about to be sent.
pub(super) struct NextCall<'a> {
    pub(super) store: &'a dyn Store,
    pub(super) context: &'a ToolContext,
    pub(super) connection: &'a McpConnection,
    pub(super) server: &'a McpServer,
    pub(super) arguments: &'a Value,
    pub(super) is_write: bool,
}

/// A job's calls to one server, on the current connection and on earlier ones.
#[derive(Default)]
pub(super) struct McpSession {
    /// The successful calls on earlier connections, with their positions among the job's steps.
    lost: Vec<(usize, StepRow)>,
    /// The number of the job's successful calls, including the ones on this connection.
    calls: usize,
    /// The step position from which the calls in `lost` were replayed on this connection to restore the server's state.
    restored_from: Option<usize>,
    /// The tasks that were told that the session was lost, and whose model has not yet responded to that notice.
    notified: BTreeSet<TaskId>,
    /// The tasks that no longer depend on the state of earlier connections.
    ready: BTreeSet<TaskId>,
    /// Each task's read-only calls, kept for restoring the server's state. `None` if the task's calls cannot be repeated.
    reads: BTreeMap<TaskId, Option<Vec<ToolCall>>>,
    last_caller: Option<TaskId>,
}

impl McpSession {
    /// Starts the session of a new connection.
    pub(super) async fn open(
        store: &dyn Store,
        context: &ToolContext,
        server: &McpServer,
    ) -> Result<Self, StoreError> {
        let mut lost = Vec::new();
        for (position, step) in store.steps(context.job_id).await?.into_iter().enumerate() {
            let Some((tool, true)) = called_tool(&step, context, server) else {
                continue;
            };
            if !tool.effect.writes()
                || load_json::<ToolOutput>(store, step.answer).await?.text != DRAFT_RESULT
            {
                lost.push((position, step));
            }
        }
        Ok(Self {
            calls: lost.len(),
            lost,
            ..Self::default()
        })
    }

    /// Whether the job has made calls that this session has not seen, for example on another node.
    pub(super) const fn is_behind(&self, current: &Self) -> bool {
        self.calls < current.calls
    }

    /// Records a successful call. `read` is the call, or `None` if it was a write.
    pub(super) fn record_success(&mut self, task_id: TaskId, read: Option<ToolCall>) {
        self.calls += 1;
        self.remember(task_id, read);
    }

    fn remember(&mut self, task_id: TaskId, read: Option<ToolCall>) {
        self.last_caller = Some(task_id);
        let reads = self.reads.entry(task_id).or_insert_with(|| Some(Vec::new()));
        match reads.as_mut().filter(|reads| reads.len() < READS_MAX).zip(read) {
            Some((reads, read)) => reads.push(read),
            None => *reads = None,
        }
    }

    /// Restores the server state that a call expects. If that is not possible, returns the outcome to report instead of
    /// sending the call.
    pub(super) async fn prepare(
        &mut self,
        call: &NextCall<'_>,
        can_restore: bool,
    ) -> Result<(), WriteOutcome> {
        let task_id = call.context.task_id;
        let answer = format!("{ANSWER_PREFIX}session");
        let is_accepted = call.arguments.get(&answer).is_some();
        if is_accepted || self.try_restore(call, can_restore).await? {
            self.ready.insert(task_id);
            self.notified.remove(&task_id);
            self.last_caller = Some(task_id);
            return Ok(());
        }
        let problem = format!(
            "{SESSION_LOST}: the MCP server `{}` may no longer have what earlier calls selected or opened, so this call was not sent",
            call.server.name
        );
        let remedy = "If the server remembers nothing, set `anthill.stateless` in `.mcp.json`";
        if call.context.needs_whole {
            let question =
                format!("{problem}. To send it anyway, approve with `--set {answer}={{}}`. {remedy}.");
            return Err(WriteOutcome::Asks(question));
        }
        self.notified.insert(task_id);
        self.reads.remove(&task_id);
        Err(WriteOutcome::NoEffect(format!(
            "{problem}. What they changed elsewhere stays. Select or open again what this call depends on, then repeat it. ({remedy}.)"
        )))
    }

    async fn try_restore(&mut self, call: &NextCall<'_>, can_restore: bool) -> Result<bool, WriteOutcome> {
        let task_id = call.context.task_id;
        if self.notified.contains(&task_id) {
            return Ok(matches!(
                last_loss_notice(call).await.map_err(not_sent_outcome)?,
                Some((_, true))
            ));
        }
        if !self.ready.contains(&task_id) && !self.lost.is_empty() {
            let from = match last_loss_notice(call).await.map_err(not_sent_outcome)? {
                Some((_, false)) => return Ok(false),
                Some((position, true)) => position,
                None => 0,
            };
            if self.restored_from.is_none_or(|restored| restored > from)
                && !self.repeat_lost(call, from, can_restore).await?
            {
                return Ok(false);
            }
        }
        match self
            .reads
            .get(&task_id)
            .filter(|_| call.is_write && self.last_caller != Some(task_id))
        {
            None => Ok(true),
            Some(Some(reads)) => repeat_reads(call, reads).await,
            // The task's calls cannot be repeated. The calls of parallel tasks on one server interleave all
            // the time, so block only a call that has waited for approval.
            Some(None) => Ok(!was_approved(call).await.map_err(not_sent_outcome)?),
        }
    }

    /// Repeats the calls in `lost` from step position `from` on. Returns false if one of them fails, or if they
    /// cannot be repeated, for example because one is a write.
    async fn repeat_lost(
        &mut self,
        call: &NextCall<'_>,
        from: usize,
        can_restore: bool,
    ) -> Result<bool, WriteOutcome> {
        let lost = &self.lost[self.lost.partition_point(|(position, _)| *position < from)..];
        // On a connection that is in use, old reads would undo newer calls.
        if !lost.is_empty() && (lost.len() > READS_MAX || self.last_caller.is_some() || !can_restore) {
            return Ok(false);
        }
        let mut tasks = Vec::new();
        let mut reads = Vec::new();
        for (_, step) in lost {
            let is_write =
                called_tool(step, call.context, call.server).is_none_or(|(tool, _)| tool.effect.writes());
            // A note means that the call ran with arguments that an approver edited.
            if is_write
                || load_json::<ToolOutput>(call.store, step.answer)
                    .await
                    .map_err(not_sent_outcome)?
                    .note
                    .is_some()
            {
                return Ok(false);
            }
            tasks.push(step.task_id);
            reads.push(
                load_json(call.store, step.request)
                    .await
                    .map_err(not_sent_outcome)?,
            );
        }
        if !repeat_reads(call, &reads).await? {
            return Ok(false);
        }
        for (task_id, read) in tasks.into_iter().zip(reads) {
            self.remember(task_id, Some(read));
        }
        self.restored_from = Some(from);
        Ok(true)
    }
}

/// Sends reads again. Returns whether they all succeed.
async fn repeat_reads(call: &NextCall<'_>, reads: &[ToolCall]) -> Result<bool, WriteOutcome> {
    for read in reads {
        let tool = call.context.own.tools.get(&read.tool);
        let Some((tool, ToolRun::Mcp(run))) = tool.map(|tool| (tool, &tool.run)) else {
            return Ok(false);
        };
        match calls::call(call.connection, tool, run, &read.args, call.context).await {
            WriteOutcome::Done(_) => {}
            outcome @ (WriteOutcome::Later { .. } | WriteOutcome::Blocked(_)) => return Err(outcome),
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Finds the last lost-session notice in the current attempt of the call's task. Returns the notice's step
/// position, and whether the task's model has responded since.
async fn last_loss_notice(call: &NextCall<'_>) -> Result<Option<(usize, bool)>, StoreError> {
    let ToolContext { job_id, task_id, .. } = *call.context;
    let steps = call.store.steps(job_id).await?;
    let mut has_responded = false;
    for (position, step) in steps
        .iter()
        .enumerate()
        .rev()
        .filter(|(_, step)| step.task_id == task_id)
    {
        has_responded |= matches!(step.kind, StepKind::Model { .. }) && step.cost.steps > 0;
        let failure = step.details.as_ref().and_then(|details| details.failure.as_ref());
        if called_tool(step, call.context, call.server).is_some()
            && failure.is_some_and(|text| text.contains(SESSION_LOST))
        {
            let tasks = call.store.tasks(job_id).await?;
            let is_current = tasks
                .iter()
                .any(|task| task.task_id == task_id && task.attempt_at <= Some(step.at));
            return Ok(is_current.then_some((position, has_responded)));
        }
    }
    Ok(None)
}

async fn was_approved(call: &NextCall<'_>) -> Result<bool, StoreError> {
    let filter = CallFilter {
        job_id: Some(call.context.job_id),
        id_prefix: Some(call.context.call_id.to_string()),
        ..CallFilter::default()
    };
    Ok(call
        .store
        .calls(filter)
        .await?
        .iter()
        .any(|row| row.approval.is_some()))
}

/// Returns the tool that a step has called on a server, and whether it succeeded.
fn called_tool<'a>(
    step: &StepRow,
    context: &'a ToolContext,
    server: &McpServer,
) -> Option<(&'a BundleTool, bool)> {
    let StepKind::Tool { tool, ok, .. } = &step.kind else {
        return None;
    };
    let tool = context.own.tools.get(tool)?;
    matches!(&tool.run, ToolRun::Mcp(call) if call.server.name == server.name).then_some((tool, *ok))
}

async fn load_json<T: DeserializeOwned>(store: &dyn Store, digest: Digest) -> Result<T, StoreError> {
    let blob = store.blob(digest).await?;
    serde_json::from_slice(blob.bytes()).map_err(|error| StoreError::Corrupt {
        detail: error.to_string(),
    })
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
pub(super) fn not_sent_outcome(error: StoreError) -> WriteOutcome {
    WriteOutcome::NotSent(error.to_string())
}
