//! What a job's earlier calls have left in a session that no longer exists.
//!
//! A server may remember a selected project or a page, and a new connection has none of that. Reads can be repeated to restore it.
//! After a write they cannot, so each task is told once, instead of making its next call.

use std::collections::BTreeSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::call::DRAFT_RESULT;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::ports::mcp::McpServer;
use anthill_contracts::ports::store::{Store, StoreError};
use anthill_contracts::ports::tool::{ToolCall, ToolContext, ToolOutput, ToolRun, WriteOutcome};
use serde::de::DeserializeOwned;

use super::calls;
use super::connection::Connection;

/// Most reads that are repeated.
const READS_MAX: usize = 64;

/// The words by which a recorded failure is known to be the notice of a lost session.
const LOST: &str = "has lost this job's session";

/// A recorded step with the server.
enum Earlier {
    /// A read, with the digest of its call.
    Read(Digest),
    Write,
    /// A task was told that a session was lost.
    Notice(TaskId),
}

/// The calls of a job before its connection was opened.
#[derive(Default)]
pub(super) struct LostSession {
    steps: Vec<Earlier>,
    /// The tasks that can use the new connection.
    ready: BTreeSet<TaskId>,
    /// Whether the new connection has had any call. Repeating reads after that would undo it.
    is_in_use: bool,
    /// The first of the steps that were repeated on it.
    restored_from: Option<usize>,
}

impl LostSession {
    /// Reads a job's steps with a server.
    pub(super) async fn read(
        store: &dyn Store,
        context: &ToolContext,
        server: &McpServer,
    ) -> Result<Self, StoreError> {
        let mut steps = Vec::new();
        for step in store.steps(context.job_id).await? {
            let StepKind::Tool { tool, ok, .. } = &step.kind else {
                continue;
            };
            let tool = context.own.tools.get(tool);
            let Some(tool) = tool
                .filter(|tool| matches!(&tool.run, ToolRun::Mcp(call) if call.server.name == server.name))
            else {
                continue;
            };
            if *ok && !tool.effect.writes() {
                steps.push(Earlier::Read(step.request));
                continue;
            }
            let text = body::<ToolOutput>(store, step.answer).await?.text;
            if *ok && text != DRAFT_RESULT {
                steps.push(Earlier::Write);
            } else if !ok && text.contains(LOST) {
                steps.push(Earlier::Notice(step.task_id));
            }
        }
        Ok(Self {
            steps,
            ..Self::default()
        })
    }

    /// Makes the new connection ready for a task's call, or returns the outcome of that call instead.
    pub(super) async fn restore(
        &mut self,
        store: &dyn Store,
        context: &ToolContext,
        connection: &Connection,
        can_restore: bool,
    ) -> Result<(), WriteOutcome> {
        let task_id = context.task_id;
        if self.steps.is_empty() || self.ready.contains(&task_id) {
            return Ok(());
        }
        let told = self
            .steps
            .iter()
            .rposition(|step| matches!(step, Earlier::Notice(told) if *told == task_id));
        let from = told.map_or(0, |told| told + 1);
        let is_restored = self.restored_from.is_some_and(|restored| restored <= from)
            || ((can_restore || from == self.steps.len())
                && self.repeat(from, store, context, connection).await?);
        self.ready.insert(task_id);
        self.is_in_use = true;
        if is_restored {
            return Ok(());
        }
        Err(WriteOutcome::NoEffect(connection.reporter.failure(&format!(
            "{LOST}, so this call was not sent. What earlier calls have changed elsewhere stays, but the server has forgotten what \
             they selected or opened. Restore that if this call depends on it, and call again. (For a server that remembers \
             nothing, the bundle can set `anthill.stateless`.)"
        ))))
    }

    /// Repeats the steps from a position on. Returns false if they are not all reads, or one fails now.
    async fn repeat(
        &mut self,
        from: usize,
        store: &dyn Store,
        context: &ToolContext,
        connection: &Connection,
    ) -> Result<bool, WriteOutcome> {
        let mut reads = Vec::new();
        for step in &self.steps[from..] {
            match step {
                Earlier::Read(request) => reads.push(*request),
                Earlier::Write => return Ok(false),
                Earlier::Notice(_) => {}
            }
        }
        if reads.len() > READS_MAX || (self.is_in_use && !reads.is_empty()) {
            return Ok(false);
        }
        for request in reads {
            let read: ToolCall = body(store, request)
                .await
                .map_err(|error| WriteOutcome::NotSent(error.to_string()))?;
            let Some(tool) = context.own.tools.get(&read.tool) else {
                return Ok(false);
            };
            let ToolRun::Mcp(call) = &tool.run else {
                return Ok(false);
            };
            match calls::call(connection, tool, call, &read.args).await {
                WriteOutcome::Done(_) => {}
                outcome @ (WriteOutcome::Later { .. } | WriteOutcome::Blocked(_)) => return Err(outcome),
                _ => return Ok(false),
            }
        }
        self.restored_from = Some(from);
        Ok(true)
    }
}

async fn body<T: DeserializeOwned>(store: &dyn Store, digest: Digest) -> Result<T, StoreError> {
    let blob = store.blob(digest).await?;
    serde_json::from_slice(blob.bytes()).map_err(|error| StoreError::Corrupt {
        detail: error.to_string(),
    })
}
