//! Answers a fork's requests from its parent's recorded steps. Each task is served the steps of the corresponding parent
//! task, until it makes a request that is not among them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::request::JournaledRequest;
use anthill_contracts::job::step::{StepKind, StepRecord};
use anthill_contracts::ports::model::{ModelReply, ModelRequest};
use anthill_contracts::ports::store::Store;
use anthill_contracts::ports::tool::{ToolCall, ToolOutput};
use anthill_endpoint::references::with_references_inlined;
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;

use super::cache::cached_reply;
use super::mismatch::without_state;
use super::references::RequestReader;

/// A parent job's recorded steps, indexed by the fork's task IDs.
pub struct Recording {
    store: Arc<dyn Store>,
    tasks: BTreeMap<TaskId, RecordedTask>,
    /// The bundle tools whose definitions are unchanged from the parent.
    unchanged_tools: BTreeSet<String>,
}

struct RecordedTask {
    steps: Vec<StepRecord>,
    /// The digest of each step's full request.
    requests: OnceCell<Vec<Option<Digest>>>,
    /// The indices of the steps that may still be served. Empty once a request has diverged.
    remaining: Mutex<BTreeSet<usize>>,
}

impl Recording {
    /// Creates an empty recording.
    pub fn new(store: Arc<dyn Store>, unchanged_tools: BTreeSet<String>) -> Self {
        Self {
            store,
            tasks: BTreeMap::new(),
            unchanged_tools,
        }
    }

    /// Adds the steps that the parent recorded for a task. `taken` holds the steps that the task has already completed in the
    /// fork. If `taken` includes a live model call, nothing is added.
    pub fn add_task(&mut self, task_id: TaskId, steps: &[StepRecord], taken: &[StepRecord]) {
        let is_live = |step: &StepRecord| {
            is_model_step(step) && !step.details.as_ref().is_some_and(|details| details.cached)
        };
        if !taken.iter().any(is_live) {
            let remaining = Mutex::new((taken.len()..steps.len()).collect());
            self.tasks.insert(
                task_id,
                RecordedTask {
                    steps: steps.to_vec(),
                    requests: OnceCell::new(),
                    remaining,
                },
            );
        }
    }

    /// Returns the recorded answer to a request, which is charged as one step and no tokens.
    pub(super) async fn take_reply(
        &self,
        task_id: TaskId,
        request: &Arc<ModelRequest>,
    ) -> Option<ModelReply> {
        let asked = request_digest(request)?;
        loop {
            let reply: ModelReply = self.take_matching(task_id, asked).await?;
            if !reply.is_lost() {
                return Some(cached_reply(reply));
            }
        }
    }

    /// Returns the recorded outcome of a read. Built-in and changed tools run again, because they read the fork's own
    /// state. `is_external` is set for a program's own step and for a web tool, which do not.
    pub(super) async fn take_output(
        &self,
        task_id: TaskId,
        call: &ToolCall,
        is_external: bool,
    ) -> Option<ToolOutput> {
        if !is_external && !self.unchanged_tools.contains(&call.tool) {
            return None;
        }
        self.take_matching(task_id, Digest::of(&serde_json::to_vec(call).ok()?))
            .await
    }

    /// Consumes the earliest remaining step with this request. If none matches, discards all of the task's remaining
    /// steps.
    async fn take_matching<T: DeserializeOwned>(&self, task_id: TaskId, asked: Digest) -> Option<T> {
        let task = self
            .tasks
            .get(&task_id)
            .filter(|task| !task.remaining().is_empty())?;
        let requests = task
            .requests
            .get_or_init(|| self.request_digests(&task.steps))
            .await;
        let position = {
            let mut open = task.remaining();
            let found = open
                .iter()
                .copied()
                .filter(|position| requests[*position] == Some(asked))
                .min_by_key(|position| task.steps[*position].arrival());
            open.retain(|position| found.is_some_and(|found| found != *position));
            found?
        };
        self.load_json(task.steps[position].answer).await
    }

    async fn request_digests(&self, steps: &[StepRecord]) -> Vec<Option<Digest>> {
        let mut reader = RequestReader::new(Arc::clone(&self.store));
        let mut hashes = Vec::new();
        for step in steps {
            hashes.push(if is_model_step(step) {
                let request = reader.read(step.request).await.ok();
                request.and_then(|request| request_digest(&Arc::new(request.clone())))
            } else {
                Some(step.request)
            });
        }
        hashes
    }

    /// Loads and parses a blob. A missing one counts as not recorded.
    async fn load_json<T: DeserializeOwned>(&self, digest: Digest) -> Option<T> {
        serde_json::from_slice(self.store.blob(digest).await.ok()?.bytes()).ok()
    }
}

impl RecordedTask {
    fn remaining(&self) -> MutexGuard<'_, BTreeSet<usize>> {
        self.remaining.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const fn is_model_step(step: &StepRecord) -> bool {
    matches!(step.kind, StepKind::Model { .. })
}

fn request_digest(request: &Arc<ModelRequest>) -> Option<Digest> {
    let mut request = without_state(request);
    if let Some(filled) = request.raw.as_deref().and_then(with_references_inlined) {
        Arc::make_mut(&mut request).raw = Some(Arc::new(filled));
    }
    Some(Digest::of(&JournaledRequest::encode(&request, None).ok()?))
}
