//! Erases a job, a conversation, an upload, an end user or a tenant.
//!
//! A reference is removed only after the data that it refers to, so an interrupted erasure can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, SignalId, TenantId};
use anthill_contracts::ports::control::{ControlRow, ControlSpace};
use anthill_contracts::ports::erasure::{Erasure, ErasureReport, ErasureRequest, ErasureSubject};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::store::ScrubDepth;
use anthill_signals::base::ErasureFilter;
use serde_json::json;

use super::Collector;
use super::lessons::ErasureStep;
use super::selection::{ErasureCandidate, ErasureSelection, subject_tenant};
use crate::services::audit_log::AuditedRequest;
use crate::services::conversations::erasure::StoredConversations;
use crate::services::rows;

/// Maximum number of passes while waiting for jobs to end.
const PASSES_MAX: usize = 20;

/// The delay between passes.
const PASS_WAIT: Duration = Duration::from_millis(250);

/// Maximum number of blockers listed in an error.
const BLOCKERS_SHOWN: usize = 5;

/// The length of a job's ID as text.
const JOB_ID_BYTES: usize = 30;

impl Collector {
    /// Runs an erasure for a caller. It continues even if the caller stops waiting.
    pub(super) async fn erase_in_background(
        self: &Arc<Self>,
        caller: Caller,
        request: ErasureRequest,
    ) -> Result<ErasureReport, UserError> {
        let key = json!([
            caller.name,
            caller.tenant,
            request.what.pseudonym(),
            request.confirm,
            request.with_shown
        ]);
        let asked = request.round;
        let collector = Arc::clone(self);
        let work = move || async move { Box::pin(collector.erase_with_report(&caller, &request)).await };
        let outcome = self
            .erasures
            .wait_for_outcome(key.to_string(), asked, work)
            .await?;
        Ok(outcome.unwrap_or_else(|round| {
            Erasure {
                round: Some(round),
                ..Erasure::default()
            }
            .into()
        }))
    }

    /// Erases data, or only reports what would be removed if the request is not confirmed.
    pub async fn erase(&self, caller: &Caller, request: &ErasureRequest) -> Result<Erasure, UserError> {
        Ok(Box::pin(self.erase_with_report(caller, request)).await?.erasure)
    }

    /// Like [`Self::erase`], but also reports the data that the erasure cannot reach.
    pub async fn erase_with_report(
        &self,
        caller: &Caller,
        request: &ErasureRequest,
    ) -> Result<ErasureReport, UserError> {
        let _round = self.round_lock.lock().await;
        let control = &self.arguments.control;
        let tenant = subject_tenant(caller, &request.what);
        let selection = self.select(caller, request).await?;
        let conversations = StoredConversations::find(
            Arc::clone(control) as _,
            Arc::clone(&self.arguments.clock),
            &tenant,
            &request.what,
        )
        .await?;
        let mut report = ErasureReport::from(Erasure {
            conversations: conversations.count(),
            notes: conversations.notes,
            obstacles: self.blockers(&selection.jobs, &conversations).await?,
            ..Erasure::default()
        });
        fill_counts(&mut report, &selection);
        report
            .warnings
            .extend(selection.warnings.iter().chain(&conversations.warnings).cloned());
        report
            .absent_nodes
            .extend(self.absent_nodes().await?.into_iter().map(|(_, name)| name));
        if !request.confirm {
            return Ok(report);
        }
        fail_if_blocked(&report.erasure.obstacles)?;
        let by = (caller, self.arguments.clock.now());
        let mut entry = AuditEntry::new(by, "erase", &request.what.pseudonym(), AuditEntry::ASKED);
        entry.tenant = match request.what {
            ErasureSubject::Job(job_id) => self
                .arguments
                .store
                .job(job_id)
                .await?
                .map(|job| job.tenant)
                .or(entry.tenant),
            _ => Some(tenant.clone()),
        };
        let asked = AuditedRequest::record(Arc::clone(control) as _, entry.clone()).await?;
        let erasing = async {
            conversations.erase(self.conversations.get(), caller).await?;
            let selection = self.stop_jobs(caller, request, selection, &conversations).await?;
            fill_counts(&mut report, &selection);
            let is_tenant = matches!(request.what, ErasureSubject::Tenant(_));
            self.remove(caller, selection, is_tenant.then_some(&tenant)).await
        };
        asked.finish(erasing.await).await?;
        report
            .absent_nodes
            .extend(self.absent_nodes().await?.into_iter().map(|(_, name)| name));
        let counts = &report.erasure;
        entry.outcome = format!(
            "jobs {}, conversations {}, notes {}, files {}, lessons {}",
            counts.jobs, counts.conversations, counts.notes, counts.files, counts.lessons
        );
        control.record(entry, None).await?;
        Ok(report)
    }

    async fn blockers(
        &self,
        jobs: &BTreeMap<JobId, ErasureCandidate>,
        erased: &StoredConversations,
    ) -> Result<Vec<String>, UserError> {
        let doubts = jobs
            .iter()
            .filter(|(_, job)| job.has_write_in_doubt)
            .map(|(job_id, _)| {
                format!("{job_id} has a write in doubt: settle it with `anthill effect resolve`")
            });
        let kept = self
            .kept_jobs()
            .await?
            .into_iter()
            .filter(|job_id| jobs.contains_key(job_id));
        let kept = kept.map(|job_id| format!("{job_id} is kept: run `anthill job keep {job_id} --release`"));
        let mut obstacles: Vec<_> = doubts.chain(kept).collect();
        let conversations: BTreeSet<_> = jobs
            .values()
            .filter_map(|job| job.conversation.as_ref())
            .collect();
        for (tenant, key) in conversations {
            if erased.is_spared(tenant, key).await? {
                obstacles.push(format!("the conversation `{key}` has copies of its turns' text: run `anthill erase conversation` on it"));
            }
        }
        Ok(obstacles)
    }

    /// Cancels the open jobs, and returns the selection once all have ended. Cancelling can leave a write in doubt.
    async fn stop_jobs(
        &self,
        caller: &Caller,
        request: &ErasureRequest,
        mut selection: ErasureSelection,
        conversations: &StoredConversations,
    ) -> Result<ErasureSelection, UserError> {
        // Select the jobs again if there were conversations, because one may have started another turn before
        // it was deleted.
        let mut is_current = conversations.count() == 0;
        for _ in 0..PASSES_MAX {
            let open: Vec<_> = selection
                .jobs
                .iter()
                .filter(|(_, job)| job.is_open)
                .map(|(job_id, _)| *job_id)
                .collect();
            if open.is_empty() && is_current {
                return fail_if_blocked(&self.blockers(&selection.jobs, conversations).await?)
                    .map(|()| selection);
            }
            for job_id in &open {
                match self.arguments.jobs.control(caller).cancel(*job_id).await {
                    // Errors for child jobs are ignored, because the parent cancels them.
                    Err(problem) if problem.code != &codes::JOB_ENDED && !job_id.is_child() => {
                        return Err(problem);
                    }
                    _ => {}
                }
            }
            tokio::time::sleep(PASS_WAIT).await;
            selection = self.select(caller, request).await?;
            is_current = true;
        }
        fail_if_blocked(&["its jobs keep starting or do not end: stop what submits them".to_owned()])
            .map(|()| selection)
    }

    async fn remove(
        &self,
        caller: &Caller,
        selection: ErasureSelection,
        tenant: Option<&TenantId>,
    ) -> Result<(), UserError> {
        let arguments = &self.arguments;
        let ids: BTreeSet<JobId> = selection.jobs.keys().copied().collect();
        self.defer_for_absent_nodes(&selection.lesson_sources).await?;
        // First remove the jobs that were only shown the erased lessons, because they cannot be found once
        // the lessons are gone.
        for (job_id, job) in selection
            .jobs
            .iter()
            .filter(|(job_id, _)| !is_lesson_source(&selection.lesson_sources, **job_id))
        {
            // The lessons that these jobs produced remain, and a later erasure of their end user must be able
            // to find them.
            self.record_lesson_source(*job_id, &self.ancestors(*job_id).await?)
                .await?;
            self.remove_job(*job_id, job).await?;
        }
        self.erase_lessons(&selection.lesson_sources).await?;
        self.remove_rows(&ids, tenant).await?;
        self.remove_responses(&selection.lesson_sources.jobs.clone().unwrap_or_default())
            .await?;
        if let Some(tenant) = tenant {
            self.remove_bundles(caller, tenant).await?;
        }
        for file in selection.files {
            arguments.uploads.remove_now(file.key).await?;
        }
        // Remove the newest first, so that copies are removed before their originals.
        for (job_id, job) in selection
            .jobs
            .iter()
            .rev()
            .filter(|(job_id, _)| is_lesson_source(&selection.lesson_sources, **job_id))
        {
            self.remove_job(*job_id, job).await?;
        }
        // Erase again, because a run may have reported its lessons just after its job ended.
        self.erase_lessons(&selection.lesson_sources).await?;
        for link in &selection.links {
            link.remove(&*arguments.control).await?;
        }
        arguments.store.sweep().await?;
        self.resume_after_freeing().await;
        // Defer again, because a node may have left in the meantime.
        self.defer_for_absent_nodes(&selection.lesson_sources).await?;
        let clearing = async {
            self.run_on_all_nodes(ErasureStep::Clear(tenant.cloned())).await?;
            let of_jobs = arguments.store.scrub(ScrubDepth::Full).await;
            Ok::<_, UserError>(of_jobs.and(arguments.control.scrub(ScrubDepth::Full).await)?)
        };
        match clearing.await {
            Err(problem) if [&codes::STORE_BUSY, &codes::KNOWLEDGE_AWAY].contains(&problem.code) => {
                fail_if_blocked(&[
                    "the data is removed, but files that are being read may still contain it".to_owned(),
                ])
            }
            Err(problem) if problem.code == &codes::STORE_STOPPED => fail_if_blocked(&[
                "the data is removed, but a file that cannot be written may still contain it: check the disk and the daemon's log".to_owned(),
            ]),
            cleared => cleared,
        }
    }

    async fn remove_job(&self, job_id: JobId, job: &ErasureCandidate) -> Result<(), UserError> {
        self.ensure_leader()?;
        // The job's lead may take a moment to stop.
        for _ in 0..PASSES_MAX {
            if self.arguments.jobs.remove(job_id, job.seq).await?
                || self.arguments.store.job(job_id).await?.is_none()
            {
                return Ok(());
            }
            tokio::time::sleep(PASS_WAIT).await;
        }
        fail_if_blocked(&[format!("{job_id} has changed during the erasure")])
    }

    async fn erase_lessons(&self, teachers: &ErasureFilter) -> Result<(), UserError> {
        let lessons = &self.arguments.knowledge_actor;
        self.run_on_all_nodes(ErasureStep::Erase(teachers.clone()))
            .await?;
        lessons.catch_up().await?;
        Ok(lessons.erase_orphaned_tasks(teachers.clone()).await?)
    }

    /// Removes idempotency keys, stored responses, undelivered webhooks and MCP logins.
    async fn remove_rows(&self, jobs: &BTreeSet<JobId>, tenant: Option<&TenantId>) -> Result<(), UserError> {
        let control = &*self.arguments.control;
        for space in [
            ControlSpace::Submissions,
            ControlSpace::Answers,
            ControlSpace::Webhooks,
            ControlSpace::McpLogins,
        ] {
            for ControlRow { name, version, value } in rows::all(control, space).await? {
                let is_erased = match name.split_once('/') {
                    // A name without a slash is an endpoint's cursor.
                    None => false,
                    Some(_) if space == ControlSpace::Webhooks => mentions(&value, jobs),
                    Some((owner, _)) if tenant.is_some_and(|tenant| tenant.as_str() == owner) => true,
                    Some(_) => mentions(&value, jobs),
                };
                if is_erased {
                    control.remove(space, name, version).await?;
                }
            }
        }
        Ok(())
    }

    /// Removes the stored responses that mention these jobs or quote an erased lesson.
    pub(super) async fn remove_responses(&self, jobs: &BTreeSet<JobId>) -> Result<(), UserError> {
        let control = &*self.arguments.control;
        let erased = self.arguments.knowledge_actor.erased_signals().await?;
        let lessons: BTreeSet<SignalId> = erased.into_iter().map(|(id, _)| id).collect();
        for row in rows::all(control, ControlSpace::Answers).await? {
            let text = String::from_utf8_lossy(&row.value);
            let mut ids = text.split('"').filter_map(|word| word.parse().ok());
            if mentions(&row.value, jobs) || ids.any(|id| lessons.contains(&id)) {
                control
                    .remove(ControlSpace::Answers, row.name, row.version)
                    .await?;
            }
        }
        Ok(())
    }

    async fn remove_bundles(&self, caller: &Caller, tenant: &TenantId) -> Result<(), UserError> {
        let caller = Caller {
            tenant: Some(tenant.clone()),
            ..caller.clone()
        };
        let bundles = self
            .arguments
            .bundles
            .control(&caller, Arc::new(|_, _| Box::pin(ready(Ok(false)))));
        let prefix = format!("{tenant}/");
        for row in rows::with_prefix(&*self.arguments.control, ControlSpace::Bundles, &prefix).await? {
            bundles.remove(row.name[prefix.len()..].to_owned()).await?;
        }
        Ok(())
    }
}

fn is_lesson_source(teachers: &ErasureFilter, job_id: JobId) -> bool {
    teachers.jobs.as_ref().is_none_or(|jobs| jobs.contains(&job_id))
}

fn fill_counts(report: &mut ErasureReport, selection: &ErasureSelection) {
    report.recalls = selection.receipts as u64;
    let report = &mut report.erasure;
    report.jobs = selection.jobs.len() as u64;
    report.files = selection.files.len() as u64;
    report.lessons = selection.lessons.len() as u64;
    report.shown_to.clone_from(&selection.shown_to);
}

fn fail_if_blocked(obstacles: &[String]) -> Result<(), UserError> {
    if obstacles.is_empty() {
        return Ok(());
    }
    let shown = &obstacles[..obstacles.len().min(BLOCKERS_SHOWN)];
    Err(UserError::new(&codes::ERASURE_BLOCKED, shown.join("; ")))
}

/// Whether a stored value contains the ID of one of these jobs, as bytes or as text.
fn mentions(value: &[u8], jobs: &BTreeSet<JobId>) -> bool {
    let raw = value
        .windows(16)
        .filter_map(|bytes| bytes.try_into().ok().map(JobId::from_bytes));
    let texts = value
        .windows(JOB_ID_BYTES)
        .filter(|text| text.starts_with(JobId::PREFIX.as_bytes()));
    let written = texts.filter_map(|text| str::from_utf8(text).ok()?.parse().ok());
    written.chain(raw).any(|job_id| jobs.contains(&job_id))
}
