//! Garbage collection of ended jobs and their receipts, unreferenced blobs, uploads, unpacked program files,
//! idempotency keys and old audit entries.
//!
//! A job is removed when its retention period ends, unless an operator has set a keep marker on it (`job keep`) or one of
//! its writes is in doubt. If a tenant uses too much disk space, its oldest jobs are removed earlier. There is no global
//! size limit, because such a limit would remove one tenant's results on account of another's usage.
//!
//! Progress is recorded with the data being removed, so the next collection completes an interrupted one. In a cluster, the
//! [leader] collects the shared data, and every node collects its own receipts and program folders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::services::jobs::{JobService, JobServiceArguments};
use anthill_actors::gate::disk::DiskQuotaTracker;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::{
    AuditedControl, ControlChange, ControlRow, ControlSpace, ControlStore,
};
use anthill_contracts::ports::erasure::ErasureReport;
use anthill_contracts::ports::files::{FileFilter, FileKind, StoredFile};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::knowledge::KnowledgeStore;
use anthill_contracts::ports::operations::{AuditEntry, Collection, CollectionRequest};
use anthill_contracts::ports::store::{ScrubDepth, StoreError};
use anthill_knowledge::{KnowledgeHandle, ReceiptExpiry, delete_expired_receipts};
use anthill_programs::ProgramHost;
use anthill_store::Engine;
use anthill_supervisors::metrics;
use candidates::{JobPages, RemovalCandidate, Surpluses};
use rounds::BackgroundRounds;
use tokio::sync::Mutex;
use tracing::{info, warn};

use crate::bundles::PROGRAMS_DIR;
use crate::config::{Config, LiveConfig};
use crate::gate_config::GateComponents;
use crate::services::admission::UnrestrictedAdmission;
use crate::services::bundles::PushedBundles;
use crate::services::cluster::Cluster;
use crate::services::conversations::ConversationService;
use crate::services::files::DaemonFiles;
use crate::services::{response_cache, rows};
use crate::{boot, display};

mod candidates;
mod erasure;
mod leader;
mod lessons;
pub(crate) mod links;
mod missed_erasures;
mod rounds;
mod selection;

/// Minimum delay before each garbage collection. It also applies at startup, when the daemon is busy resuming jobs.
const ROUND_DELAY_MIN: Duration = Duration::from_mins(10);

/// The additional delay between garbage collections. It ends early if a tenant's disk quota causes a rejection.
const IDLE_DELAY: Duration = Duration::from_hours(6);

/// Minimum retention of uploads and idempotency keys, regardless of the configuration, because the job that uses them may
/// not have been submitted yet.
const RETENTION_MIN: Millis = Millis(60 * 60 * 1000);

/// The number of jobs read per page. This balances memory, a few KB per row, against the full scan that each
/// page costs if a journal is damaged.
const PAGE_ROWS: usize = 500;

/// The version of a keep marker's row, which is written only once.
const KEEP_MARKER_VERSION: u64 = 1;

/// The dependencies of a collector.
pub(crate) struct CollectorArguments {
    /// The store of journals and blobs.
    pub(crate) store: Arc<dyn Engine>,
    /// The knowledge store, which contains the receipts.
    pub(crate) knowledge: Arc<dyn KnowledgeStore>,
    pub(crate) knowledge_actor: KnowledgeHandle,
    /// Retention period of receipts.
    pub(crate) keep_receipts: Millis,
    /// The control store, with the keep markers and the audit log.
    pub(crate) control: Arc<dyn AuditedControl>,
    pub(crate) uploads: DaemonFiles,
    pub(crate) bundles: PushedBundles,
    /// The program host, which owns the unpacked bundle files.
    pub(crate) programs: Arc<ProgramHost>,
    pub(crate) jobs: JobService,
    /// The settings with the retention periods.
    pub(crate) serve: LiveConfig,
    /// The tenants' disk quotas.
    pub(crate) disk: Arc<DiskQuotaTracker>,
    /// The membership that determines which node collects.
    pub(crate) cluster: Cluster,
    pub(crate) clock: Arc<dyn Clock>,
}

/// The garbage collector, which also performs erasures.
pub struct Collector {
    arguments: CollectorArguments,
    /// Ensures that only one collection runs at a time.
    round_lock: Mutex<()>,
    /// Locked while deciding whether to retain a job.
    keep_lock: Mutex<()>,
    /// The garbage collections that callers have requested, keyed by `dry_run`.
    rounds: BackgroundRounds<bool, Collection>,
    /// The erasures that callers have requested, keyed by caller and request.
    erasures: BackgroundRounds<String, ErasureReport>,
    /// Unset outside a daemon.
    pub(crate) conversations: OnceLock<Arc<ConversationService>>,
}

/// The kind of operator that set a keep marker, which retains a job regardless of its age. A tenant's operator cannot
/// release a marker that was set by an operator of all tenants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeepScope {
    /// An operator of all tenants.
    AllTenants,
    /// An operator of the job's tenant.
    OwnTenant,
}

impl KeepScope {
    const ALL: [Self; 2] = [Self::AllTenants, Self::OwnTenant];

    const fn for_caller(caller: &Caller) -> Self {
        match caller.tenant {
            None => Self::AllTenants,
            Some(_) => Self::OwnTenant,
        }
    }

    /// Returns the row name of this operator's keep marker for a job.
    fn row_name(self, job_id: JobId) -> String {
        match self {
            Self::AllTenants => job_id.to_string(),
            Self::OwnTenant => format!("{job_id}/tenant"),
        }
    }

    /// Parses the job ID from a keep marker's row name.
    fn parse_job_id(row: &str) -> Option<JobId> {
        row.split('/').next()?.parse().ok()
    }
}

/// The reason for removing an ended job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RemovalReason {
    /// Its retention period has ended.
    Age,
    /// Its tenant uses too much disk space.
    DiskQuota,
}

/// Returns the reason to remove a job, given its age, its retention period and its tenant's excess bytes. Returns
/// `None` to retain it.
fn removal_reason(age: Millis, keep: Millis, surplus: u64) -> Option<RemovalReason> {
    if age >= keep {
        return Some(RemovalReason::Age);
    }
    (surplus > 0).then_some(RemovalReason::DiskQuota)
}

impl Collector {
    pub(crate) fn new(arguments: CollectorArguments) -> Self {
        Self {
            arguments,
            round_lock: Mutex::default(),
            keep_lock: Mutex::default(),
            rounds: BackgroundRounds::new(),
            erasures: BackgroundRounds::new(),
            conversations: OnceLock::new(),
        }
    }

    /// Runs a collection every few hours, until the future is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut is_needed = false;
        loop {
            tokio::time::sleep(ROUND_DELAY_MIN).await;
            let collected = if self.arguments.cluster.is_leader() {
                self.collect_and_resume(false).await.map(Some)
            } else if is_needed {
                let caller = Caller {
                    name: "disk quota".to_owned(),
                    ..Caller::owner()
                };
                self.collect_at_leader(&caller, CollectionRequest::default())
                    .await
                    .map(|_| None)
            } else {
                Ok(None)
            };
            match collected {
                Ok(None) => {}
                Ok(Some(gone)) => info!(?gone, "garbage collection removed data"),
                Err(problem) => {
                    warn!(%problem, "garbage collection failed; it will be retried later");
                    metrics::collection_failed();
                }
            }
            // Start another round after either the timeout or a quota rejection.
            is_needed = tokio::time::timeout(IDLE_DELAY, self.arguments.disk.wait_for_rejection())
                .await
                .is_ok();
        }
    }

    /// Runs a collection for a caller. The round continues even if the caller stops waiting.
    async fn collect_in_round(
        self: &Arc<Self>,
        caller: &Caller,
        request: CollectionRequest,
    ) -> Result<Collection, UserError> {
        let collector = Arc::clone(self);
        let caller = caller.clone();
        let dry_run = request.dry_run;
        let collect = move || async move {
            let collected = collector.collect_and_resume(dry_run).await;
            collector.audit_collection(&caller, dry_run, collected).await
        };
        let outcome = self
            .rounds
            .wait_for_outcome(dry_run, request.round, collect)
            .await?;
        Ok(outcome.unwrap_or_else(|round| Collection {
            round: Some(round),
            ..Collection::default()
        }))
    }

    /// Records a round's outcome and its caller in the audit log, and returns the outcome. The entry is
    /// written after the round, because a full disk has no space for it until then.
    pub async fn audit_collection(
        &self,
        caller: &Caller,
        dry_run: bool,
        collected: Result<Collection, UserError>,
    ) -> Result<Collection, UserError> {
        if dry_run {
            return collected;
        }
        let outcome = match &collected {
            Ok(gone) => format!(
                "{} removed, {} of them before the end of their retention period",
                display::count_with_noun(gone.jobs, "job"),
                gone.early
            ),
            Err(UserError { code, message }) if *code == &codes::QUOTAS_UNCHECKED => {
                format!("{}: {message}", code.id)
            }
            Err(problem) => problem.code.id.to_owned(),
        };
        let by = (caller, self.arguments.clock.now());
        let entry = AuditEntry::new(by, "gc", "expired data", &outcome);
        if let Err(problem) = self.arguments.control.record(entry, None).await {
            warn!(%problem, "cannot record the garbage collection in the audit log");
        }
        collected
    }

    /// Runs a collection, then resumes the jobs that had paused for lack of disk space. They are resumed even if the
    /// collection failed, because it may have freed some space.
    async fn collect_and_resume(&self, dry_run: bool) -> Result<Collection, UserError> {
        let collected = self.collect(dry_run).await;
        if !dry_run {
            self.resume_after_freeing().await;
            self.notify_peers().await;
        }
        collected
    }

    /// Recomputes disk usage, and resumes the jobs that were waiting for space.
    async fn resume_after_freeing(&self) {
        // Tenant usage comes from the read models, so they must reflect the removals first.
        self.arguments.store.sync_projections().await;
        self.arguments.disk.refresh_all().await;
        self.arguments.jobs.resume_held_jobs();
    }

    /// Removes expired data, or only reports it if `dry_run` is set.
    pub async fn collect(&self, dry_run: bool) -> Result<Collection, UserError> {
        let _round = self.round_lock.lock().await;
        let CollectorArguments {
            store,
            jobs,
            serve,
            control,
            bundles,
            ..
        } = &self.arguments;
        let keep = serve.now().keep;
        let now = self.arguments.clock.now();
        let mut collection = Collection::default();
        // Continue even if the disk usage cannot be updated, because the store may first need the space that
        // this round frees.
        let mut surpluses = Surpluses::new();
        let checked = self.find_surpluses(&mut surpluses).await;
        if let Err(problem) = &checked {
            warn!(%problem, "cannot check the disk quotas");
        }
        let gone = self
            .collect_jobs(now, dry_run, surpluses, &mut collection)
            .await?;
        if !dry_run {
            self.ensure_leader()?;
            jobs.prune_idempotency_keys(retention_cutoff(now, keep.jobs))
                .await?;
            bundles.collect_garbage().await?;
            response_cache::remove_expired(&**control, now).await?;
            if !gone.is_empty() {
                self.remove_responses(&gone).await?;
            }
            control.forget_trail(retention_cutoff(now, keep.audit)).await?;
        }
        let laid_out = self.collect_programs(dry_run).await?;
        // Collect the data that journals refer to last. A damaged journal makes that step fail, and must not
        // prevent the other steps.
        self.ensure_leader()?;
        let (uploads, bytes) = self
            .collect_uploads(retention_cutoff(now, keep.uploads), dry_run)
            .await?;
        collection.program_folders = laid_out.0;
        collection.uploads = uploads;
        let freed = if dry_run {
            store.would_free(gone.iter().copied().collect()).await?
        } else {
            self.ensure_leader()?;
            store.sweep().await?
        };
        let receipts = self.delete_expired_receipts(&gone, dry_run).await?;
        collection.bodies = freed.bodies;
        collection.receipts = receipts.0;
        collection.bytes = freed.bytes + bytes + laid_out.1 + receipts.1;
        if !dry_run {
            self.scrub_databases(collection.bytes > 0).await;
        }
        if checked.is_err() {
            let verb = if dry_run { "would remove" } else { "removed" };
            let jobs = display::count_with_noun(collection.jobs, "job");
            let message =
                format!("{verb} {jobs}, but cannot read the current sizes of jobs to check the disk quotas");
            return Err(UserError::new(&codes::QUOTAS_UNCHECKED, message));
        }
        Ok(collection)
    }

    /// Scrubs removed data from this node's database files. A failure, for example on a full disk, is only logged, and the
    /// next collection tries again.
    async fn scrub_databases(&self, has_removed: bool) {
        let CollectorArguments { store, control, .. } = &self.arguments;
        let mut results = vec![
            control.scrub(ScrubDepth::Routine).await.map_err(UserError::from),
            self.clear_knowledge(None, ScrubDepth::Routine).await,
        ];
        if has_removed {
            results.push(store.scrub(ScrubDepth::Routine).await.map_err(UserError::from));
        }
        for problem in results.into_iter().filter_map(Result::err) {
            warn!(%problem, "cannot clear a database file of removed data");
        }
    }

    /// Deletes the receipts of deleted jobs, and the expired receipts of jobs without a keep marker. Returns their
    /// number and size in bytes.
    async fn delete_expired_receipts(
        &self,
        going: &BTreeSet<JobId>,
        dry_run: bool,
    ) -> Result<(u64, u64), UserError> {
        let CollectorArguments { store, knowledge, .. } = &self.arguments;
        let gone_among = |jobs: Vec<JobId>| async move {
            let mut gone = store.jobs_without_journal(jobs.clone()).await?;
            gone.extend(jobs.into_iter().filter(|job_id| going.contains(job_id)));
            Ok(gone)
        };
        // If a damaged row prevents listing the keep markers, no receipt expires.
        let kept = self.kept_jobs().await;
        let expiry = kept.map_or_else(
            |_| ReceiptExpiry::default(),
            |kept| ReceiptExpiry {
                before: retention_cutoff(self.arguments.clock.now(), self.arguments.keep_receipts),
                exempt: BTreeSet::from_iter(kept),
            },
        );
        delete_expired_receipts(&**knowledge, &expiry, gone_among, dry_run).await
    }

    /// Sets or releases a job's keep marker, which retains it regardless of its age.
    pub async fn set_keep_marker(
        &self,
        caller: &Caller,
        job_id: JobId,
        is_kept: bool,
    ) -> Result<(), UserError> {
        let CollectorArguments { jobs, control, .. } = &self.arguments;
        let _deciding = self.keep_lock.lock().await;
        let job = jobs.reads(caller).show(job_id).await?;
        let own = KeepScope::for_caller(caller);
        let command = if is_kept { "job keep" } else { "job keep --release" };
        let by = (caller, self.arguments.clock.now());
        let mut entry = AuditEntry::new(by, command, &job_id.to_string(), AuditEntry::DONE);
        entry.tenant = Some(job.row.tenant);
        if is_kept {
            let row = ControlRow {
                name: own.row_name(job_id),
                version: 0,
                value: caller.name.clone().into_bytes(),
            };
            // An existing marker is left unchanged.
            let change = ControlChange::Swap(ControlSpace::Kept, row);
            control.record(entry, Some(change)).await?;
            return Ok(());
        }
        if own == KeepScope::OwnTenant && self.is_kept_by(KeepScope::AllTenants, job_id).await? {
            let message = format!("{job_id} is kept by an operator of all tenants, who must release it");
            return Err(UserError::new(&codes::CALLER_REFUSED, message));
        }
        for keeper in KeepScope::ALL {
            let change =
                ControlChange::Remove(ControlSpace::Kept, keeper.row_name(job_id), KEEP_MARKER_VERSION);
            control.record(entry.clone(), Some(change)).await?;
        }
        Ok(())
    }

    /// Whether a job has a keep marker.
    async fn is_kept(&self, job_id: JobId) -> Result<bool, StoreError> {
        for keeper in KeepScope::ALL {
            if self.is_kept_by(keeper, job_id).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a job has a keep marker from this kind of operator. A damaged marker counts as present, and affects no
    /// other job.
    async fn is_kept_by(&self, keeper: KeepScope, job_id: JobId) -> Result<bool, StoreError> {
        let control = &self.arguments.control;
        match control.get(ControlSpace::Kept, keeper.row_name(job_id)).await {
            Err(StoreError::Corrupt { .. }) => Ok(true),
            found => Ok(found?.is_some()),
        }
    }

    /// Removes the ended jobs that are due, or only counts them in a dry run. Returns their IDs.
    async fn collect_jobs(
        &self,
        now: Timestamp,
        dry_run: bool,
        mut surpluses: Surpluses,
        collection: &mut Collection,
    ) -> Result<BTreeSet<JobId>, UserError> {
        let CollectorArguments { store, jobs, .. } = &self.arguments;
        let serve = self.arguments.serve.now();
        // A dry run removes nothing, so it can list the keep markers once for all jobs. If a damaged row prevents that,
        // each job is looked up.
        let kept = if dry_run {
            self.kept_jobs().await.ok()
        } else {
            None
        };
        let kept: Option<BTreeSet<JobId>> = kept.map(BTreeSet::from_iter);
        let mut gone = BTreeSet::new();
        let teachers = if dry_run {
            BTreeMap::new()
        } else {
            self.lesson_sources_with_ancestors().await?
        };
        for (tenant, mut ended) in self.removal_candidates(&serve, &surpluses, now).await? {
            let keep = serve.tenant(&tenant).keep.unwrap_or(serve.keep.jobs);
            let (mut surplus, mut sizes) = surpluses.remove(&tenant).unwrap_or_default();
            for (child, parent) in ended.iter().filter_map(|job| Some((job.job_id, job.parent?))) {
                let bytes = sizes.remove(&child).unwrap_or_default();
                *sizes.entry(parent).or_default() += bytes;
            }
            ended.sort_unstable_by_key(|job| (job.job_id.is_child(), job.updated_at, job.job_id));
            for RemovalCandidate {
                job_id,
                seq,
                updated_at,
                is_partial,
                parent,
            } in ended
            {
                let keep = serve.keep.partial.filter(|_| is_partial).unwrap_or(keep);
                let age = Millis(now.0.saturating_sub(updated_at.0));
                let cause = match parent {
                    // A child job is removed with its parent.
                    Some(parent) => (gone.contains(&parent) || store.job(parent).await?.is_none())
                        .then_some(RemovalReason::Age),
                    None => removal_reason(age, keep, surplus),
                };
                let Some(cause) = cause else {
                    continue;
                };
                // A concurrent `job keep` either takes effect first or fails because the job no longer exists.
                let _deciding = self.keep_lock.lock().await;
                let is_kept = match &kept {
                    Some(kept) => kept.contains(&job_id),
                    None => self.is_kept(job_id).await?,
                };
                self.ensure_leader()?;
                if let Some(origins) = teachers.get(&job_id).filter(|_| !is_kept) {
                    self.record_lesson_source(job_id, origins).await?;
                }
                if is_kept {
                    collection.kept += 1;
                } else if dry_run || jobs.remove(job_id, seq).await? {
                    gone.insert(job_id);
                    collection.early += u64::from(cause == RemovalReason::DiskQuota);
                    surplus = surplus.saturating_sub(sizes.get(&job_id).copied().unwrap_or_default());
                }
            }
        }
        collection.jobs = gone.len() as u64;
        Ok(gone)
    }

    /// Removes the unpacked bundle files that no program uses. Returns the number of folders and their size in bytes.
    async fn collect_programs(&self, dry_run: bool) -> Result<(u64, u64), UserError> {
        let programs = Arc::clone(&self.arguments.programs);
        let removing = run_blocking(move || {
            let unused = if dry_run {
                programs.unused_bundle_dirs()
            } else {
                programs.remove_unused()
            };
            unused.map_err(|error| StoreError::NotWritable {
                path: PROGRAMS_DIR.to_owned(),
                detail: error.to_string(),
            })
        });
        removing.await
    }

    /// Removes the uploads that have been unused since `since` and are not inputs of an open job or a job with a keep
    /// marker. Returns their number and size in bytes.
    async fn collect_uploads(&self, since: Timestamp, dry_run: bool) -> Result<(u64, u64), UserError> {
        let uploads = &self.arguments.uploads;
        let filter = FileFilter {
            kind: FileKind::Upload,
            tenant: None,
            used_before: Some(since),
        };
        let mut unused = uploads.store.list(filter).await?;
        self.exclude_used_inputs(&mut unused).await?;
        let mut removed = 0;
        let mut freed = 0;
        for upload in unused {
            let bytes = upload.bytes;
            if dry_run || uploads.store.remove(upload).await? {
                removed += 1;
                freed += bytes;
            }
        }
        if !dry_run {
            uploads.trim(self.arguments.clock.now()).await?;
        }
        Ok((removed, freed))
    }

    /// Returns the jobs that have a keep marker.
    async fn kept_jobs(&self) -> Result<Vec<JobId>, StoreError> {
        let rows = rows::all(&*self.arguments.control, ControlSpace::Kept).await?;
        Ok(rows
            .iter()
            .filter_map(|row| KeepScope::parse_job_id(&row.name))
            .collect())
    }

    /// Removes from `unused` the uploads that open or kept jobs use. Open jobs read their inputs again when they resume. The
    /// scan may miss a job that resumes meanwhile, which is safe because that job first marks its uploads as used.
    async fn exclude_used_inputs(&self, unused: &mut Vec<StoredFile>) -> Result<(), StoreError> {
        if unused.is_empty() {
            return Ok(());
        }
        let mut used = BTreeSet::new();
        let mut jobs = Vec::new();
        let mut open = JobPages::new(|state| !state.is_terminal(), None);
        while let Some(page) = open.next_page(&*self.arguments.store).await? {
            jobs.extend(page.iter().map(|job| job.job_id));
        }
        for job_id in jobs.into_iter().chain(self.kept_jobs().await?) {
            used.extend(self.job_uploads(job_id).await?);
        }
        unused.retain(|upload| !used.contains(&upload.key));
        Ok(())
    }
}

/// Runs `work` with a collector on a data directory that no daemon is using.
pub async fn with_offline_collector<T>(
    config: &Config,
    work: impl AsyncFnOnce(&Collector) -> Result<T, UserError>,
) -> Result<T, UserError> {
    let dir = &config.data.dir;
    if !dir.is_dir() {
        let path = dir.display().to_string();
        return Err(StoreError::NoData { path }.into());
    }
    let own = Box::pin(crate::builder::NodeBuilder::new(config).start()).await?;
    let worked = async {
        let control = Arc::new(boot::open_control(dir)?);
        let serve = LiveConfig::new(config.serve.clone());
        let uploads = DaemonFiles::open(dir, None)?;
        let bundles = PushedBundles::open(
            Arc::clone(&control) as _,
            uploads.clone(),
            serve.clone(),
            Arc::clone(&own.clock),
        );
        let bundles = bundles.await?;
        let jobs = JobService::new(JobServiceArguments {
            node: own.node.clone(),
            cluster: Cluster::standalone(own.node.id(), Arc::clone(&own.clock)),
            store: Arc::clone(&own.store) as _,
            control: Some(Arc::clone(&control) as Arc<dyn ControlStore>),
            admission: Arc::new(UnrestrictedAdmission),
            clock: Arc::clone(&own.clock),
            jobs_max: 1,
        });
        let shares = GateComponents::new(config, Arc::clone(&own.store) as _, Arc::clone(&own.clock));
        let collector = Collector::new(CollectorArguments {
            store: Arc::clone(&own.store),
            knowledge: Arc::clone(&own.knowledge) as _,
            knowledge_actor: own.node.knowledge().clone(),
            keep_receipts: config.knowledge.keep_receipts,
            control,
            uploads,
            bundles,
            programs: Arc::clone(&own.programs),
            jobs,
            serve,
            disk: Arc::clone(&shares.disk),
            cluster: Cluster::standalone(boot::new_node_id(&*own.clock), Arc::clone(&own.clock)),
            clock: Arc::clone(&own.clock),
        });
        work(&collector).await
    };
    let worked = worked.await;
    let closed = own.close().await;
    // Report the error of `work` first; one from closing may be only a consequence.
    let value = worked?;
    closed?;
    Ok(value)
}

/// Returns the cutoff for a retention period of `time`, which is raised to `RETENTION_MIN` if it is shorter.
fn retention_cutoff(now: Timestamp, time: Millis) -> Timestamp {
    Timestamp(now.0.saturating_sub(time.max(RETENTION_MIN).0))
}

/// Runs blocking disk I/O on the blocking thread pool.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, UserError> {
    let worked = tokio::task::spawn_blocking(work).await;
    Ok(worked.map_err(|error| UserError::new(&codes::DEFECT, error))??)
}

#[cfg(test)]
mod tests;
