//! The node-local part of an erasure: the node's knowledge, receipts and cached files.
//!
//! Lessons outlive the jobs that produced them. So before garbage collection removes such a job, it records the job's
//! erasure subjects, such as its end user and conversation, in a control row.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, SignalId, TenantId};
use anthill_contracts::job::event::{Frame, LABELS_FORMAT};
use anthill_contracts::ports::control::ControlSpace;
use anthill_contracts::ports::erasure::ErasureSubject;
use anthill_contracts::ports::knowledge::KnowledgeBatch;
use anthill_contracts::ports::store::ScrubDepth;
use anthill_contracts::stored;
use anthill_signals::base::{ErasedSignals, ErasureFilter, TaskErasureMarkers};
use serde::{Deserialize, Serialize};
use tracing::{debug, warn};

use super::Collector;
use crate::services::files::inputs;
use crate::services::rows;

const SPACE: ControlSpace = ControlSpace::Teachers;

/// The interval between checks for erasures received from peers.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// An erasure step that the leader runs on each node.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum ErasureStep {
    /// Finds the jobs that produced lessons. Private lessons are known to only one node.
    Teachers,
    /// Finds the lessons that came from the jobs in the filter, and the jobs that were shown those lessons.
    Survey(ErasureFilter),
    /// Erases the lessons that came from the jobs in the filter.
    Erase(ErasureFilter),
    /// Removes the node's copies of deleted data, and all receipts of the given tenant.
    Clear(Option<TenantId>),
}

/// The result of an erasure step.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ErasureStepResult {
    pub(super) lessons: BTreeSet<SignalId>,
    pub(super) jobs: BTreeSet<JobId>,
    /// The tenant's `recall` calls from external agents that still have a receipt or a lesson.
    #[serde(default)]
    pub(super) recalls: BTreeSet<JobId>,
}

/// Returns the tag that stands for an erasure subject in the rows that record garbage-collected jobs.
fn subject_tag(tenant: &TenantId, subject: &ErasureSubject) -> String {
    match subject {
        ErasureSubject::Job(_) => subject.pseudonym(),
        _ => format!("{tenant}/{}", subject.pseudonym()),
    }
}

impl Collector {
    pub(super) async fn run_step(&self, step: ErasureStep) -> Result<ErasureStepResult, UserError> {
        let lessons = &self.arguments.knowledge_actor;
        lessons.catch_up().await?;
        let mut found = ErasureStepResult::default();
        match step {
            ErasureStep::Teachers => found.jobs = lessons.source_jobs().await?,
            ErasureStep::Survey(teachers) => {
                found.recalls = lessons.external_recall_jobs(teachers.tenant.as_ref()).await?;
                found.lessons = lessons.erasable_signals(teachers).await?;
                if !found.lessons.is_empty() {
                    let signals: Vec<_> = found.lessons.iter().copied().collect();
                    let exposed =
                        anthill_knowledge::exposed_runs(&*self.arguments.knowledge, &signals).await?;
                    found.jobs.extend(exposed.into_iter().map(|run| run.job_id));
                }
            }
            ErasureStep::Erase(teachers) => {
                // Clear the receipts first, so that their recalls cannot produce more lessons.
                lessons.scrub_receipts(Some(&teachers)).await?;
                lessons.erase(teachers).await?;
            }
            ErasureStep::Clear(tenant) => {
                self.arguments.uploads.drop_removed_copies().await?;
                // The first pass marks the unused files, and the second removes them.
                for _ in 0..2 * usize::from(tenant.is_some()) {
                    self.collect_programs(false).await?;
                }
                self.delete_expired_receipts(&BTreeSet::new(), false).await?;
                self.clear_knowledge(tenant.as_ref(), ScrubDepth::Full).await?;
            }
        }
        Ok(found)
    }

    /// Removes erased lessons from the receipts and scrubs the knowledge database file.
    pub(super) async fn clear_knowledge(
        &self,
        tenant: Option<&TenantId>,
        depth: ScrubDepth,
    ) -> Result<(), UserError> {
        let all = tenant.map(|tenant| ErasureFilter {
            tenant: Some(tenant.clone()),
            jobs: None,
            until: None,
        });
        self.arguments
            .knowledge_actor
            .scrub_receipts(all.as_ref())
            .await?;
        let batch = KnowledgeBatch {
            scrub: Some(depth),
            ..KnowledgeBatch::default()
        };
        Ok(self.arguments.knowledge.commit(batch).await?)
    }

    /// Periodically removes this node's copies of the lessons and tasks that were erased here or on a peer,
    /// until the future is dropped.
    pub(crate) async fn follow_erasures(self: Arc<Self>) {
        let mut cleared = ErasedSignals::new();
        let mut cleared_tasks = TaskErasureMarkers::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            // The leader may have deferred an erasure before it noticed that this node had started.
            if let Err(problem) = self.apply_missed_erasures().await {
                debug!(%problem, "cannot apply missed erasures; retrying");
            }
            let erased = self
                .arguments
                .knowledge_actor
                .erased_signals()
                .await
                .unwrap_or_default();
            let tasks = self
                .arguments
                .knowledge_actor
                .task_erasures()
                .await
                .unwrap_or_default();
            if !erased.is_subset(&cleared) || !tasks.is_subset(&cleared_tasks) {
                match self.clear_knowledge(None, ScrubDepth::Routine).await {
                    Ok(()) => (cleared, cleared_tasks) = (erased, tasks),
                    Err(problem) => warn!(%problem, "cannot clear the receipts of erased lessons; retrying"),
                }
            }
        }
    }

    /// Returns the jobs that produced lessons. Also removes the rows of garbage-collected jobs whose lessons no longer
    /// exist.
    async fn lesson_sources(&self) -> Result<BTreeSet<JobId>, UserError> {
        if !self.arguments.cluster.allows_format(LABELS_FORMAT).await? {
            return Ok(self.arguments.knowledge_actor.source_jobs().await?);
        }
        let control = &*self.arguments.control;
        let teachers = self.run_on_all_nodes(ErasureStep::Teachers).await?.jobs;
        self.collect_links(&teachers).await?;
        for row in rows::all(control, SPACE).await? {
            if row.name.parse().is_ok_and(|job_id| !teachers.contains(&job_id)) {
                control.remove(SPACE, row.name, row.version).await?;
            }
        }
        Ok(teachers)
    }

    /// Returns the jobs that produced lessons, with their ancestors. The ancestors are resolved up front, because garbage
    /// collection may remove an ancestor before its descendant.
    pub(super) async fn lesson_sources_with_ancestors(
        &self,
    ) -> Result<BTreeMap<JobId, Vec<JobId>>, UserError> {
        let mut teachers = BTreeMap::new();
        for job_id in self.lesson_sources().await? {
            teachers.insert(job_id, self.ancestors(job_id).await.unwrap_or_default());
        }
        Ok(teachers)
    }

    /// Returns the jobs that a job descends from as a child or a fork, directly or indirectly.
    pub(super) async fn ancestors(&self, job_id: JobId) -> Result<Vec<JobId>, UserError> {
        let mut chain = vec![job_id];
        while let Some(row) = self.arguments.store.job(chain[chain.len() - 1]).await? {
            let fork = row.provenance.as_ref().and_then(|provenance| provenance.fork);
            let Some(origin) = row.parent().or(fork.map(|fork| fork.parent)) else {
                break;
            };
            chain.push(origin);
        }
        Ok(chain.split_off(1))
    }

    /// Records a job's end user, conversation, ancestors and uploads, so that erasing any of them also erases its lessons.
    pub(super) async fn record_lesson_source(
        &self,
        job_id: JobId,
        origins: &[JobId],
    ) -> Result<(), UserError> {
        let first = self.first_frame(job_id).await?;
        let Some(spec) = first.as_ref().and_then(Frame::spec) else {
            return Ok(());
        };
        let user = spec.end_user().cloned().map(ErasureSubject::User);
        let conversation = spec
            .conversation
            .as_ref()
            .map(|context| ErasureSubject::Conversation(context.key.clone()));
        let own = user
            .into_iter()
            .chain(conversation)
            .chain(origins.iter().copied().map(ErasureSubject::Job))
            .map(|subject| subject_tag(&spec.tenant, &subject));
        let uploads = inputs::job_uploads(spec)
            .map(|key| subject_tag(&key.tenant, &ErasureSubject::Upload(key.digest)));
        let marks: Vec<String> = own.chain(uploads).collect();
        if !marks.is_empty() {
            rows::save(&*self.arguments.control, SPACE, &job_id.to_string(), 0, &marks).await?;
        }
        Ok(())
    }

    /// Returns the jobs of an erasure subject that were garbage-collected, but whose lessons still exist.
    pub(super) async fn collected_lesson_sources(
        &self,
        tenant: &TenantId,
        subject: &ErasureSubject,
    ) -> Result<BTreeSet<JobId>, UserError> {
        let wanted = subject_tag(tenant, subject);
        let mut jobs = BTreeSet::new();
        for row in rows::all(&*self.arguments.control, SPACE).await? {
            if stored::decode_json::<Vec<String>>("the record of a collected job", &row.value)?
                .contains(&wanted)
            {
                jobs.extend(row.name.parse::<JobId>());
            }
        }
        Ok(jobs)
    }
}
