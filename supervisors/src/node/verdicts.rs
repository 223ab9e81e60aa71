//! Records people's verdicts on a job's tasks. In a cluster the receipts are read from the journal, because any node
//! may have run a task.

use std::collections::{BTreeMap, BTreeSet};

use anthill_bundle::right_answer;
use anthill_bundle::roles::ReadyRole;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::RoutingSpec;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::table::TableCell;
use anthill_contracts::knowledge::external::RunVerdict;
use anthill_contracts::knowledge::signal::{Receipt, worker_receipt};
use anthill_contracts::knowledge::verdict::{JobVerdict, VerdictResponse, lesson_text};
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_contracts::ports::model::ModelReply;
use anthill_contracts::ports::store::{Store, StoreError};
use anthill_knowledge::VerdictContext;
use futures::{StreamExt as _, stream};
use serde_json::Value;

use super::Node;

/// The number of frames read per query.
const PAGE_FRAMES: usize = 512;

/// The number of verdicts recorded concurrently, so that they share a disk write.
const VERDICTS_AT_ONCE: usize = 64;

impl Node {
    /// Records a verdict on each of `tasks` that has a receipt. `store` should fail during an outage instead of
    /// waiting.
    pub async fn judge(
        &self,
        store: &dyn Store,
        job_id: JobId,
        tasks: &BTreeMap<JobId, BTreeSet<TaskId>>,
        verdict: &JobVerdict,
    ) -> Result<VerdictResponse, UserError> {
        self.record_verdict(store, job_id, tasks, verdict, VerdictContext::default())
            .await
    }

    /// Like [`Self::judge`], but for an end user's verdict, which can replace only another verdict from an end user.
    pub async fn judge_for_end_user(
        &self,
        store: &dyn Store,
        job_id: JobId,
        tasks: &BTreeMap<JobId, BTreeSet<TaskId>>,
        verdict: &JobVerdict,
    ) -> Result<VerdictResponse, UserError> {
        let terms = VerdictContext {
            is_from_end_user: true,
            ..VerdictContext::default()
        };
        self.record_verdict(store, job_id, tasks, verdict, terms).await
    }

    async fn record_verdict(
        &self,
        store: &dyn Store,
        job_id: JobId,
        tasks: &BTreeMap<JobId, BTreeSet<TaskId>>,
        verdict: &JobVerdict,
        terms: VerdictContext,
    ) -> Result<VerdictResponse, UserError> {
        let on_run = RunVerdict {
            lesson: lesson_text(verdict.comment.as_deref(), verdict.answer.as_deref())?,
            is_of_job: verdict.task_id.is_none(),
            ..verdict.rating.into()
        };
        let teaching = complete_verdict_context(store, job_id, on_run.lesson.is_some(), terms).await?;
        let mut receipts = Vec::new();
        for (job_id, tasks) in tasks {
            receipts.extend(self.worker_receipts(store, *job_id, tasks).await?);
        }
        check_receipts(verdict, receipts.len())?;
        if let Some((answer, receipt)) = verdict.answer.as_deref().zip(receipts.first()) {
            self.check_answer(store, receipt, answer).await?;
        }
        if on_run.score_milli == 0 {
            for (job_id, tasks) in tasks {
                self.reject_cached_replies(store, *job_id, tasks).await?;
            }
        }
        // An earlier verdict may have been recorded on another node.
        self.knowledge.catch_up().await?;
        let mut judging = stream::iter(receipts)
            .map(|receipt| self.knowledge.judge(receipt, on_run.clone(), teaching))
            .buffered(VERDICTS_AT_ONCE);
        let mut response = VerdictResponse::default();
        while let Some(judged) = judging.next().await {
            let judged = judged.map_err(|error| match error {
                KnowledgeError::Refused { detail } => UserError::new(&codes::SIGNAL_REFUSED, detail),
                error => error.into(),
            })?;
            response.changed += u64::from(judged.is_changed);
            response.unchanged += u64::from(!judged.is_changed);
            response
                .withdrawn
                .extend(judged.withdrawn.filter(|id| !response.withdrawn.contains(id)));
            if let Some(lesson) = judged.lesson {
                match response.lessons.iter_mut().find(|known| known.id == lesson.id) {
                    Some(known) => known.new |= lesson.new,
                    None => response.lessons.push(lesson),
                }
            }
        }
        if on_run.lesson.is_some() && response.lessons.is_empty() {
            return Err(verdict_error(
                "every task has a verdict of its own: name the task to correct",
            ));
        }
        Ok(response)
    }

    /// Returns the text that a correction gives to each output field of a task, as the next run of its table reads it.
    pub async fn corrected_fields(
        &self,
        store: &dyn Store,
        job_id: JobId,
        task_id: TaskId,
        correction: &str,
    ) -> Result<BTreeMap<String, String>, UserError> {
        let read = |role: &ReadyRole| {
            let schema = role
                .contract(false)
                .map_or(&Value::Null, |contract| &contract.schema.schema);
            right_answer::values(schema, correction)
        };
        let values = self.with_role(store, job_id, task_id, read).await?;
        let texts = values
            .into_iter()
            .flatten()
            .map(|(name, value)| (name, TableCell::from(value).text().to_owned()));
        Ok(texts.collect())
    }

    /// Fails if the role of a receipt's task could never give `answer`.
    async fn check_answer(
        &self,
        store: &dyn Store,
        receipt: &Receipt,
        answer: &str,
    ) -> Result<(), UserError> {
        let check =
            |role: &ReadyRole| right_answer::check(&role.output_contract()?.schema.schema, answer).err();
        let problem = self
            .with_role(store, receipt.job_id, receipt.task_id, check)
            .await?;
        problem.map_or(Ok(()), |message| Err(verdict_error(&message)))
    }

    /// Applies `read` to a task's role, if it has one.
    async fn with_role<T>(
        &self,
        store: &dyn Store,
        job_id: JobId,
        task_id: TaskId,
        read: impl FnOnce(&ReadyRole) -> Option<T>,
    ) -> Result<Option<T>, UserError> {
        let spec = store.spec(job_id).await?;
        let bundles = &self.services.ports.bundles;
        let roles = bundles.load_roles(spec.as_deref(), store).await?;
        let tasks = store.tasks(job_id).await?;
        let task = tasks.iter().find(|task| task.task_id == task_id);
        Ok(task.and_then(|task| read(roles.get(task.role.as_ref()?)?)))
    }

    /// Prevents the response cache from serving these tasks' model replies again. This covers replies that the tasks added to
    /// the cache and replies that they received from it.
    async fn reject_cached_replies(
        &self,
        store: &dyn Store,
        job_id: JobId,
        tasks: &BTreeSet<TaskId>,
    ) -> Result<(), UserError> {
        let Some(spec) = store.spec(job_id).await?.filter(|spec| spec.work.cache.is_some()) else {
            return Ok(());
        };
        let mut replies = Vec::new();
        for step in store.steps(job_id).await? {
            if tasks.contains(&step.task_id) && matches!(step.kind, StepKind::Model { .. }) {
                let reply = serde_json::from_slice::<ModelReply>(store.blob(step.answer).await?.bytes());
                replies.extend(reply.map(|reply| reply.content_digest()));
            }
        }
        Ok(self.knowledge.reject_replies(&spec.tenant, replies).await?)
    }

    async fn worker_receipts(
        &self,
        store: &dyn Store,
        job_id: JobId,
        tasks: &BTreeSet<TaskId>,
    ) -> Result<Vec<Receipt>, UserError> {
        let mut journaled = match self.arguments.archive {
            Some(_) => journaled_receipts(store, job_id, tasks).await?,
            None => BTreeMap::new(),
        };
        let mut receipts = Vec::new();
        for task_id in tasks {
            match journaled.remove(task_id) {
                Some(receipt) => receipts.push(receipt),
                None => receipts.extend(self.knowledge.worker_receipt(*task_id).await?),
            }
        }
        Ok(receipts)
    }
}

fn check_receipts(verdict: &JobVerdict, receipts: usize) -> Result<(), UserError> {
    if receipts == 0 {
        let subject = verdict
            .task_id
            .map_or_else(|| "any finished task".to_owned(), |task_id| task_id.to_string());
        return Err(verdict_error(&format!(
            "no receipt for {subject}: no agent worked on it, its job does not use knowledge, or it is older than \
             `knowledge.keep_receipts`"
        )));
    }
    if receipts > 1 && verdict.answer.is_some() {
        return Err(verdict_error(&format!(
            "an answer belongs to one task, and the job has {receipts}: name the task"
        )));
    }
    Ok(())
}

/// Fills in `terms` with the job's bundle version and its knowledge sharing setting. Fails for a fork, or if the verdict has
/// a lesson but the job may not add lessons.
async fn complete_verdict_context(
    store: &dyn Store,
    job_id: JobId,
    has_lesson: bool,
    terms: VerdictContext,
) -> Result<VerdictContext, UserError> {
    let provenance = store
        .job(job_id)
        .await?
        .and_then(|row| row.provenance)
        .unwrap_or_default();
    if provenance.fork.is_some() {
        return Err(verdict_error(
            "a fork teaches nothing: judge the task of its parent",
        ));
    }
    let spec = store.spec(job_id).await?;
    let spec = spec.as_deref();
    if has_lesson && spec.is_some_and(|spec| !spec.may_teach()) {
        return Err(verdict_error(
            "its conversation lacks the setting `learns`: give the verdict without a comment or answer",
        ));
    }
    Ok(VerdictContext {
        version: provenance.teaches_as,
        share: spec.map_or_default(|spec| spec.knowledge.share),
        ..terms
    })
}

/// Returns the receipt of each task's last worker. This reads all frames, because the job's state drops a receipt once
/// it is credited.
async fn journaled_receipts(
    store: &dyn Store,
    job_id: JobId,
    tasks: &BTreeSet<TaskId>,
) -> Result<BTreeMap<TaskId, Receipt>, StoreError> {
    let mut seq = 0;
    let mut found = BTreeMap::new();
    loop {
        let frames = store.frames(job_id, seq + 1, PAGE_FRAMES).await?;
        let Some(last) = frames.last() else {
            return Ok(found);
        };
        seq = last.seq;
        for event in frames.iter().flat_map(|frame| &frame.events) {
            if let JobEvent::SignalExposed { receipt, .. } = event
                && tasks.contains(&receipt.task_id)
                && (0..RoutingSpec::MODELS_MAX)
                    .any(|tier| worker_receipt(receipt.task_id, tier) == receipt.receipt_id)
            {
                found.insert(receipt.task_id, Receipt::clone(receipt));
            }
        }
    }
}

fn verdict_error(message: &str) -> UserError {
    UserError::new(&codes::VERDICT_REFUSED, message)
}
