//! Finds the jobs, files and lessons that an erasure covers.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, SignalId, TenantId};
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::ports::erasure::{ErasureRequest, ErasureSubject};
use anthill_contracts::ports::files::{FileFilter, FileKey, FileKind, StoredFile};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::{JobFilter, JobRow, StoreError};
use anthill_signals::base::ErasureFilter;

use super::lessons::{ErasureStep, ErasureStepResult};
use super::links::ProvenanceLink;
use super::{Collector, PAGE_ROWS};
use crate::bundles::LESSONS;
use crate::services::call_spec::{USER_ALIAS, stored_user_name};
use crate::services::files::inputs;

/// The facts about a job that an erasure needs.
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct ErasureCandidate {
    pub(super) seq: u64,
    pub(super) is_open: bool,
    pub(super) has_write_in_doubt: bool,
    /// The tenant and key of the conversation that has a copy of the job's text.
    pub(super) conversation: Option<(TenantId, String)>,
    is_visible: bool,
    is_named: bool,
    /// The job of which this one is a child, a fork or a shadow.
    origin: Option<JobId>,
    /// Whether this is a reflection job, which may have been given lessons to rewrite.
    is_reflection: bool,
    /// Whether this is one of the tenant's `reflect` jobs, which write a lesson from an outcome.
    is_recall_reflection: bool,
}

/// Everything that an erasure covers, apart from conversations.
pub(super) struct ErasureSelection {
    pub(super) jobs: BTreeMap<JobId, ErasureCandidate>,
    pub(super) files: Vec<StoredFile>,
    pub(super) lesson_sources: ErasureFilter,
    pub(super) lessons: BTreeSet<SignalId>,
    pub(super) shown_to: BTreeSet<JobId>,
    pub(super) links: Vec<ProvenanceLink>,
    pub(super) receipts: usize,
    /// Warnings about data that may belong to the subject but has no link to it.
    pub(super) warnings: Vec<String>,
}

/// Returns the tenant that `subject` names, or else the caller's acting tenant.
pub(super) fn subject_tenant(caller: &Caller, subject: &ErasureSubject) -> TenantId {
    match subject {
        ErasureSubject::Tenant(tenant) => tenant.clone(),
        _ => caller.acting_tenant(),
    }
}

fn belongs_to_user(row: &JobRow, user: &str) -> bool {
    let aliases = row
        .labels
        .iter()
        .filter(|(name, _)| row.job_id.is_call() && name.starts_with(USER_ALIAS));
    let stored = stored_user_name(user);
    row.user
        .iter()
        .chain(aliases.map(|(_, alias)| alias))
        .any(|name| *name == stored)
}

fn erasure_candidate(
    row: &JobRow,
    caller: &Caller,
    subject: &ErasureSubject,
) -> Result<ErasureCandidate, UserError> {
    let fork = row.provenance.as_ref().and_then(|provenance| provenance.fork);
    let is_own = row.tenant == subject_tenant(caller, subject);
    let is_named = match subject {
        ErasureSubject::Job(job_id) => row.job_id == *job_id && caller.sees(&row.tenant),
        ErasureSubject::Conversation(key) => is_own && row.conversation.as_ref() == Some(key),
        ErasureSubject::User(user) => is_own && belongs_to_user(row, user),
        ErasureSubject::Upload(_) => false,
        ErasureSubject::Tenant(_) => is_own,
    };
    let whole = match (row.parent(), &row.conversation) {
        (Some(parent), _) => Some(format!("the job {parent}")),
        (None, Some(key)) if fork.is_none() => Some(format!("the conversation `{key}`")),
        _ => None,
    };
    if let Some(whole) = whole.filter(|_| is_named && matches!(subject, ErasureSubject::Job(_))) {
        let message = format!(
            "{} is part of {whole}, which has copies of its text: erase that instead",
            row.job_id
        );
        return Err(UserError::new(&codes::REQUEST_INVALID, message));
    }
    Ok(ErasureCandidate {
        seq: row.seq,
        is_open: !row.status.is_terminal(),
        has_write_in_doubt: row.effects.in_doubt > 0,
        conversation: row
            .conversation
            .clone()
            .filter(|_| fork.is_none())
            .map(|key| (row.tenant.clone(), key)),
        is_visible: caller.sees(&row.tenant),
        is_named,
        origin: row.parent().or(fork.map(|fork| fork.parent)),
        is_reflection: row.bundle.as_deref() == Some(LESSONS),
        is_recall_reflection: is_own && row.bundle.as_deref() == Some(LESSONS) && row.name == "reflect",
    })
}

/// Adds to `chosen` the shadows, forks and children of its jobs, and the targets of their provenance links, transitively.
fn add_copies(
    chosen: &mut BTreeSet<JobId>,
    all: &BTreeMap<JobId, ErasureCandidate>,
    links: &[ProvenanceLink],
) {
    loop {
        let shadows = chosen
            .iter()
            .map(|job_id| job_id.shadow())
            .filter(|shadow| all.contains_key(shadow));
        let copies = all
            .iter()
            .filter(|(_, job)| job.origin.is_some_and(|origin| chosen.contains(&origin)));
        let linked = links
            .iter()
            .filter(|link| link.source_job().is_some_and(|source| chosen.contains(&source)));
        let found: BTreeSet<JobId> = shadows
            .chain(linked.map(|link| link.target))
            .chain(copies.map(|(job_id, _)| *job_id))
            .collect();
        if found.is_subset(chosen) {
            return;
        }
        chosen.extend(found);
    }
}

fn named_upload(tenant: &TenantId, subject: &ErasureSubject) -> Option<FileKey> {
    let ErasureSubject::Upload(digest) = subject else {
        return None;
    };
    Some(FileKey {
        tenant: tenant.clone(),
        kind: FileKind::Upload,
        digest: *digest,
    })
}

/// When an end user is erased, returns a warning if some `recalls` have no provenance link and so could be that user's.
fn unlinked_recall_warning(
    subject: &ErasureSubject,
    mut recalls: BTreeSet<JobId>,
    links: &[ProvenanceLink],
) -> Option<String> {
    for link in links {
        recalls.remove(&link.target);
    }
    (matches!(subject, ErasureSubject::User(_)) && !recalls.is_empty()).then(|| format!("recalls and `reflect` jobs that name no end user were not searched ({}): their receipts expire after `knowledge.keep_receipts`, and `anthill knowledge revoke --erase` removes a lesson", recalls.len()))
}

impl Collector {
    pub(super) async fn select(
        &self,
        caller: &Caller,
        request: &ErasureRequest,
    ) -> Result<ErasureSelection, UserError> {
        let subject = &request.what;
        let tenant = subject_tenant(caller, subject);
        let mut all = self.candidates(caller, subject).await?;
        let mut links = ProvenanceLink::all(&*self.arguments.control).await?;
        links.retain(|link| caller.sees(&link.tenant));
        let mut warnings = Vec::new();
        links.extend(self.unsaved_links(&all, &links, &mut warnings).await?);
        let mut chosen = self.sources(&tenant, subject, &all, &links).await?;
        let is_tenant = matches!(subject, ErasureSubject::Tenant(_));
        let lesson_sources = ErasureFilter {
            tenant: match subject {
                ErasureSubject::Tenant(_) | ErasureSubject::User(_) => Some(tenant.clone()),
                _ => caller.tenant.clone(),
            },
            until: None,
            jobs: (!is_tenant).then(|| chosen.clone()),
        };
        let ErasureStepResult {
            lessons,
            jobs: mut shown_to,
            mut recalls,
        } = self
            .run_on_all_nodes(ErasureStep::Survey(lesson_sources.clone()))
            .await?;
        let calls: Vec<_> = links
            .iter()
            .filter(|link| shown_to.contains(&link.target))
            .filter_map(ProvenanceLink::source_job)
            .collect();
        shown_to.extend(calls);
        shown_to.retain(|job_id| all.get(job_id).is_some_and(|job| job.is_visible));
        if request.with_shown {
            let parent = |job_id: &JobId| all[job_id].origin.filter(|_| job_id.is_child());
            chosen.extend(shown_to.iter().map(|job_id| parent(job_id).unwrap_or(*job_id)));
            chosen.extend(linked_jobs(&chosen, &links, &all));
        }
        for (job_id, _) in all
            .iter()
            .filter(|(_, job)| job.is_reflection && job.is_visible && !lessons.is_empty())
        {
            if self.uses_lessons(*job_id, &lessons).await? {
                chosen.insert(*job_id);
            }
        }
        add_copies(&mut chosen, &all, &[]);
        shown_to.retain(|job_id| !chosen.contains(job_id));
        let jobs = all
            .extract_if(.., |job_id, job| job.is_visible && chosen.contains(job_id))
            .collect();
        let mut uploads = self.exclusive_uploads(&jobs, &all).await?;
        uploads.extend(named_upload(&tenant, subject));
        let source_jobs = lesson_sources.jobs.as_ref();
        let is_erased = |job_id: &JobId| source_jobs.is_none_or(|jobs| jobs.contains(job_id));
        let receipts = recalls.extract_if(.., is_erased).count();
        warnings.extend(
            self.unlinked_table_warnings(&tenant, subject, &jobs, &all)
                .await?,
        );
        recalls.extend(
            all.iter()
                .filter(|(_, job)| job.is_recall_reflection)
                .map(|(job_id, _)| *job_id),
        );
        warnings.extend(unlinked_recall_warning(subject, recalls, &links));
        links.retain(|link| is_erased(&link.target) && (!is_tenant || link.tenant == tenant));
        let mut files = self.visible_files(caller).await?;
        files.retain(|file| uploads.contains(&file.key) || is_tenant && file.key.tenant == tenant);
        Ok(ErasureSelection {
            jobs,
            files,
            lesson_sources,
            lessons,
            shown_to,
            links,
            receipts,
            warnings,
        })
    }

    /// Returns the provenance links that a crash left unsaved, rebuilt from the `sources` parameter of reflection jobs.
    async fn unsaved_links(
        &self,
        all: &BTreeMap<JobId, ErasureCandidate>,
        saved: &[ProvenanceLink],
        warnings: &mut Vec<String>,
    ) -> Result<Vec<ProvenanceLink>, UserError> {
        let saved: BTreeSet<_> = saved
            .iter()
            .map(|link| (link.source_job(), link.target))
            .collect();
        let mut links = Vec::new();
        for (job_id, _) in all.iter().filter(|(_, job)| job.is_reflection && job.is_visible) {
            let frame = self.first_frame(*job_id).await?;
            let Some(spec) = frame.as_ref().and_then(Frame::spec) else {
                warnings.push(format!(
                    "the reflection {job_id} cannot be read, so it was not searched: it may quote erased work"
                ));
                continue;
            };
            let sources = spec.params.get("sources").and_then(|sources| sources.as_array());
            let sources = sources
                .into_iter()
                .flatten()
                .filter_map(|id| id.as_str()?.parse().ok());
            for source in sources.filter(|source| !saved.contains(&(Some(*source), *job_id))) {
                let source = ErasureSubject::Job(source);
                links.push(ProvenanceLink::new(
                    spec.tenant.clone(),
                    &source,
                    *job_id,
                    self.arguments.clock.now(),
                ));
            }
        }
        Ok(links)
    }

    /// Returns the jobs and recalls that originate from a subject.
    async fn sources(
        &self,
        tenant: &TenantId,
        subject: &ErasureSubject,
        all: &BTreeMap<JobId, ErasureCandidate>,
        links: &[ProvenanceLink],
    ) -> Result<BTreeSet<JobId>, UserError> {
        let mut chosen = self.collected_lesson_sources(tenant, subject).await?;
        let upload = named_upload(tenant, subject);
        for (job_id, job) in all {
            let has_read = match &upload {
                Some(key) if job.is_visible => self.job_uploads(*job_id).await?.contains(key),
                _ => false,
            };
            chosen.extend((job.is_named || has_read).then_some(*job_id));
        }
        match subject {
            // The job may already have been collected.
            ErasureSubject::Job(job_id) if !all.contains_key(job_id) => drop(chosen.insert(*job_id)),
            ErasureSubject::Tenant(_) => {}
            _ => {
                let calls = chosen
                    .iter()
                    .copied()
                    .filter(|job_id| job_id.is_call() && all.contains_key(job_id))
                    .collect();
                chosen.extend(self.recorded_recalls(calls).await?);
            }
        }
        let source = subject.pseudonym();
        chosen.extend(
            links
                .iter()
                .filter(|link| link.tenant == *tenant && link.source == source)
                .map(|link| link.target),
        );
        add_copies(&mut chosen, all, links);
        Ok(chosen)
    }

    /// Returns a warning for each table job that may be relevant to an erasure, but whose upload is unknown because an
    /// earlier release stored only the table's file name.
    async fn unlinked_table_warnings(
        &self,
        tenant: &TenantId,
        subject: &ErasureSubject,
        chosen: &BTreeMap<JobId, ErasureCandidate>,
        others: &BTreeMap<JobId, ErasureCandidate>,
    ) -> Result<Vec<String>, UserError> {
        let (jobs, remedy) = match subject {
            ErasureSubject::Tenant(_) => return Ok(Vec::new()),
            ErasureSubject::Upload(_) => (others, "if it was in this upload, run `anthill erase job` on it"),
            _ => (
                chosen,
                "if it was uploaded, run `anthill erase upload` on that upload",
            ),
        };
        let mut warnings = Vec::new();
        for (job_id, _) in jobs
            .iter()
            .filter(|(job_id, job)| job.is_visible && job.origin.is_none() && !job_id.is_call())
        {
            if let Some(first) = self.first_frame(*job_id).await?
                && let Some(spec) = first
                    .spec()
                    .filter(|spec| spec.tenant == *tenant || chosen.contains_key(job_id))
                && let Some(rows) = &spec.rows
                && PromptVersion::from_events(&first.events) == PromptVersion::V1
                && inputs::table_upload(spec).is_none()
            {
                warnings.push(format!(
                    "{job_id} does not record where its table `{}` came from: {remedy}",
                    rows.path.display()
                ));
            }
        }
        Ok(warnings)
    }

    async fn visible_files(&self, caller: &Caller) -> Result<Vec<StoredFile>, UserError> {
        let mut files = Vec::new();
        for kind in [FileKind::Upload, FileKind::Bundle] {
            let filter = FileFilter {
                kind,
                tenant: caller.tenant.clone(),
                used_before: None,
            };
            files.extend(self.arguments.uploads.store.list(filter).await?);
        }
        Ok(files)
    }

    /// Returns the jobs of all tenants, because any of them may have read an upload.
    async fn candidates(
        &self,
        caller: &Caller,
        subject: &ErasureSubject,
    ) -> Result<BTreeMap<JobId, ErasureCandidate>, UserError> {
        let mut all = BTreeMap::new();
        let mut filter = JobFilter {
            rows_max: PAGE_ROWS,
            ..JobFilter::default()
        };
        loop {
            let page = self.arguments.store.jobs(filter.clone()).await?;
            let Some(last) = page.last() else { return Ok(all) };
            filter.before = Some(last.job_id);
            for mut row in page {
                let may_be_named = match subject {
                    ErasureSubject::Job(job_id) => row.job_id == *job_id,
                    ErasureSubject::Tenant(_) => false,
                    _ => row.tenant == subject_tenant(caller, subject) && !row.job_id.is_call(),
                };
                // In a cluster, a row written by the previous version lacks `user` and `conversation`, so
                // read them from the journal.
                if may_be_named && row.user.is_none() && row.conversation.is_none() {
                    let first = self.first_frame(row.job_id).await?;
                    let context = first
                        .as_ref()
                        .and_then(|frame| frame.spec()?.conversation.as_ref());
                    row.user = context.and_then(|context| context.user.clone());
                    row.conversation = context.map(|context| context.key.clone());
                }
                all.insert(row.job_id, erasure_candidate(&row, caller, subject)?);
            }
        }
    }

    /// Returns the frame with a job's spec, or `None` if its journal is damaged.
    pub(super) async fn first_frame(&self, job_id: JobId) -> Result<Option<Frame>, UserError> {
        match self.arguments.store.frames(job_id, 1, 1).await {
            Err(StoreError::Corrupt { .. }) => Ok(None),
            frames => Ok(frames?.into_iter().next()),
        }
    }

    pub(super) async fn job_uploads(&self, job_id: JobId) -> Result<Vec<FileKey>, StoreError> {
        let spec = self.arguments.store.spec(job_id).await?;
        Ok(spec.iter().flat_map(|spec| inputs::job_uploads(spec)).collect())
    }

    /// Returns the uploads that are read by the `chosen` jobs and by none of the `others`.
    async fn exclusive_uploads(
        &self,
        chosen: &BTreeMap<JobId, ErasureCandidate>,
        others: &BTreeMap<JobId, ErasureCandidate>,
    ) -> Result<BTreeSet<FileKey>, UserError> {
        let mut uploads = BTreeSet::new();
        for job_id in chosen.keys() {
            uploads.extend(self.job_uploads(*job_id).await?);
        }
        for job_id in others.keys().filter(|job_id| !job_id.is_call()) {
            if uploads.is_empty() {
                break;
            }
            for key in self.job_uploads(*job_id).await? {
                uploads.remove(&key);
            }
        }
        Ok(uploads)
    }

    /// Whether a reflection job was given one of these lessons.
    async fn uses_lessons(&self, job_id: JobId, lessons: &BTreeSet<SignalId>) -> Result<bool, UserError> {
        let frame = self.first_frame(job_id).await?;
        let spec = frame.as_ref().and_then(Frame::spec);
        let lists = ["parents", "shown"].map(|name| spec?.params.get(name)?.as_array());
        let mut ids = lists
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|id| id.as_str()?.parse().ok());
        Ok(ids.any(|id| lessons.contains(&id)))
    }
}

/// Returns the jobs that must be erased together with `sources`, such as their reflections.
fn linked_jobs(
    sources: &BTreeSet<JobId>,
    links: &[ProvenanceLink],
    all: &BTreeMap<JobId, ErasureCandidate>,
) -> Vec<JobId> {
    let own = links
        .iter()
        .filter(|link| link.source_job().is_some_and(|source| sources.contains(&source)));
    own.map(|link| link.target)
        .filter(|job_id| all.contains_key(job_id))
        .collect()
}
