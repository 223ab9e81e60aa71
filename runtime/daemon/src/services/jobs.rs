//! The jobs of a colony, for one caller at a time; and what keeps them going for months: a bound on those that run, jobs
//! that go on after a restart, and a drain.
//!
//! One [wall] stands between tenants: every method that takes the id of a job goes through it, and what is not
//! the caller's is answered as what does not exist. What begins or ends a run is carried out in a task of its own,
//! because a request is dropped wherever it stands when its connection breaks, and a run must not be left half begun.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use acting::Acting;
use anthill_actors::metrics::refused_action;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::OpenCalls;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::cluster::Assignment;
use anthill_contracts::ports::colony::{Admission, JobControl, JobReads};
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::{JobRow, OpenJobs, Store, StoreError};
use anthill_text::line;
use bodies::Bodies;
use claims::Claims;
use control::Control;
use futures::future::BoxFuture;
use leads::Leads;
use ownership::{Held, Ownership};
use places::{Full, Place, Places, Pool};
use reads::Reads;
use routing::Router;
use starts::Starts;
use submissions::Submissions;
use tasks::Tasks;
use tokio::sync::{Notify, OwnedMutexGuard};
use tracing::{info, warn};
use turns::Turns;
use wall::Wall;

use crate::services::cluster::Cluster;
use crate::services::rollouts::Rollouts;
use anthill_supervisors::node::{CallClaim, JobRun, LedJob, Node};

mod acting;
mod actor_tree;
mod audit;
mod batches;
mod bodies;
mod calls;
mod children;
mod claims;
mod commands;
mod comparing;
mod control;
mod copies;
mod draining;
mod leads;
mod lessons;
mod opening;
mod ownership;
mod peers;
mod places;
mod queue;
mod reads;
mod remote_text;
mod routing;
mod starts;
mod submissions;
mod suspects;
mod tasks;
#[cfg(test)]
pub(super) mod testing;
mod turns;
mod wall;
mod watching;
mod why;
mod writers;

/// The end of the error for a tenant that has most of a node's slots.
const RESERVED: &str = "the remaining slots are reserved for other tenants";

/// The start of the detail of a job that a single daemon failed to run, and leaves to a person or to its next start.
pub(super) const CANNOT_RUN: &str = "the daemon cannot run the job";

/// The detail of the pause of a job that waits for a node with its resources.
pub(super) const STRANDED: &str = "no node has the resources that the job needs";

/// Most characters of one text of a job, such as why a task has failed, where much is told of it at once.
const TEXT_CHARS_MAX: usize = 300;

/// What the service stands on.
pub struct JobServiceArguments {
    /// Who leads the jobs.
    pub node: Node,
    /// The daemons that share the jobs, which may be this one alone.
    pub cluster: Cluster,
    /// Where they are kept.
    pub store: Arc<dyn Store>,
    /// Where is written down which job was submitted under which key, how starts have ended, and who changes jobs. A daemon has
    /// one; without it keys are ignored.
    pub control: Option<Arc<dyn ControlStore>>,
    /// What may be submitted for whom.
    pub admission: Arc<dyn Admission>,
    /// Its clocks.
    pub clock: Arc<dyn Clock>,
    /// Most jobs that run at once, at least 1; one more is refused with [`codes::SERVER_BUSY`].
    pub jobs_max: usize,
}

/// The jobs of a node for its callers. Clones are the same service.
#[derive(Clone)]
pub struct JobService {
    shared: Arc<Shared>,
    tasks: Tasks,
}

/// What the views of all callers have in common.
struct Shared {
    node: Node,
    cluster: Cluster,
    store: Arc<dyn Store>,
    control: Option<Arc<dyn ControlStore>>,
    submissions: Option<Submissions>,
    starts: Starts,
    admission: Arc<dyn Admission>,
    clock: Arc<dyn Clock>,
    places: Arc<Places>,
    /// The slots of the model endpoint's plain calls, which take none of `places`.
    call_places: Arc<Places>,
    turns: Turns,
    ownership: Ownership,
    /// Wakes the claim loop.
    claiming: Notify,
    /// Wakes the watchers of jobs without a run: a job has started, or was released.
    changed: Notify,
    /// Whether the service was opened and is not shutting down.
    is_serving: AtomicBool,
    /// How often it has gone on with held jobs.
    liftings: AtomicU64,
    /// The number of child jobs that this node has placed.
    placements: AtomicUsize,
    bodies: Arc<Bodies>,
    /// Only a daemon has rollouts.
    rollouts: OnceLock<Arc<Rollouts>>,
}

/// Room for one run of a job.
struct Room {
    shared: Arc<Shared>,
    /// How often held work had been let go on when it was taken, which is before the run begins.
    liftings: u64,
    place: Place,
}

impl Room {
    fn new(shared: &Arc<Shared>, place: Place) -> Self {
        Self {
            shared: Arc::clone(shared),
            liftings: shared.liftings.load(Ordering::SeqCst),
            place,
        }
    }

    /// Waits for the end of a run, releases its job, and counts it for its rollout.
    async fn follow(self, JobRun { job_id, watch }: JobRun) {
        let rollouts = self.shared.rollouts.get().cloned();
        self.shared.changed.notify_waiters();
        let end = watch.into_end().await;
        let rivalled = end
            .detail
            .contains(Obstacle::RIVAL_TABLE)
            .then(|| Arc::downgrade(&self.shared));
        // Boxed, so that a running job does not hold their memory.
        Box::pin(self.release(job_id, end)).await;
        if let Some(rollouts) = rollouts {
            Box::pin(rollouts.ended(job_id)).await;
        }
        if let Some(shared) = rivalled {
            Box::pin(writers::resume_after_rival(shared, job_id)).await;
        }
    }

    async fn release(self, job_id: JobId, end: JobEnd) {
        let shared = &self.shared;
        let tenant = self.place.tenant.clone();
        // Released at once: a command has room for one job, and may already be answering what this one paused for.
        drop(self.place);
        if let Some(problem) = &end.problem {
            return shared.release_failed(job_id, &tenant, problem).await;
        }
        shared.ownership.forgive(job_id);
        let _turn = shared.turn_with(job_id).await;
        if shared.node.is_leading(job_id) {
            return;
        }
        // Nobody would answer a shadow or raise its budget.
        let is_stuck =
            job_id.is_shadow() && !matches!(end.reason, Some(ReasonCode::Held | ReasonCode::Interrupted));
        if end.status.is_terminal() || is_stuck && shared.node.cancel(job_id).await.is_ok() {
            return shared.assign(Assignment::new(job_id, tenant)).await;
        }
        // While its last calls ended, what it had met may have been lifted: it was not paused yet, and was passed over.
        let is_missed = shared.liftings.load(Ordering::SeqCst) != self.liftings;
        let held = if is_missed { Held::MayResume } else { Held::Waits };
        // A caller may have had its turn since the end, and released the job.
        if shared.acquire(job_id, &tenant).await.is_ok() {
            shared.release(job_id, &tenant, held).await;
        }
    }
}

impl JobService {
    /// A service over a node that has started.
    pub fn new(arguments: JobServiceArguments) -> Self {
        let is_alone = !arguments.cluster.is_shared();
        let shared = Shared {
            node: arguments.node,
            cluster: arguments.cluster,
            store: arguments.store,
            control: arguments.control.clone(),
            submissions: arguments.control.clone().map(Submissions::new),
            starts: Starts::new(arguments.control.filter(|_| is_alone)),
            call_places: Arc::new(Places::new(arguments.admission.calls_max())),
            admission: arguments.admission,
            clock: arguments.clock,
            places: Arc::new(Places::new(arguments.jobs_max)),
            turns: Turns::default(),
            ownership: Ownership::default(),
            claiming: Notify::new(),
            changed: Notify::new(),
            is_serving: AtomicBool::default(),
            liftings: AtomicU64::default(),
            placements: AtomicUsize::default(),
            bodies: Arc::default(),
            rollouts: OnceLock::new(),
        };
        let service = Self {
            shared: Arc::new(shared),
            tasks: Tasks::default(),
        };
        service.host_children();
        service
    }

    /// Lets rollouts place new jobs and count their ends.
    pub(crate) fn roll_out(&self, rollouts: Arc<Rollouts>) {
        self.shared.rollouts.get_or_init(|| rollouts);
    }

    /// Lets this many jobs run at once from now on. Where more do, they go on, and their places go when they end.
    pub fn set_jobs_max(&self, jobs_max: usize) {
        self.shared.places.set_jobs_max(jobs_max);
        self.shared.claiming.notify_one();
    }

    /// Starts the claim loop, and returns the number of jobs that earlier daemons have left open.
    ///
    /// A single daemon finds these jobs in its journals, and resumes them within about half of its slots, so that new jobs find
    /// room. If earlier daemons died repeatedly, it resumes the suspects in groups, and leaves the job with which they died to a
    /// person. A node of a cluster looks only for held jobs, and returns 0: the jobs of a node become due when it departs.
    pub async fn open(&self) -> Result<usize, UserError> {
        let shared = &self.shared;
        let mut count = 0;
        if shared.cluster.is_shared() {
            commands::serve(self);
            self.serve_children();
            self.serve_interrupts();
            shared.publish_card().await?;
            self.tasks.spawn(claims::keep_card(Arc::clone(shared)));
            self.tasks.spawn(claims::stranded::watch(Arc::clone(shared)));
            self.tasks.spawn(claims::record_outages(Arc::clone(shared)));
            // This node may have started with a higher budget.
            self.go_on_with_held();
        } else {
            let began = shared.clock.mono();
            let (jobs, admitting_groups) = starts::seed(Arc::clone(shared)).await?;
            let took = shared.clock.mono().saturating_sub(began);
            info!(jobs, ?took, "found the open jobs of earlier daemons");
            self.tasks.spawn(admitting_groups);
            count = jobs;
        }
        shared.is_serving.store(true, Ordering::SeqCst);
        self.tasks.spawn(Claims::new(Arc::clone(shared)).run());
        Ok(count)
    }

    /// Goes on, in the background and with the same room, with the jobs that have paused over held work or a used-up budget
    /// of their tenant, and with those that wait because it had as many jobs as it might. Those that would only pause again
    /// stay as they are. Several nodes may call this for the same cause.
    pub fn go_on_with_held(&self) {
        self.shared.claiming.notify_one();
        self.tasks.spawn(self.going_on_with_held());
    }

    /// The same as work that is yet to be done, and that may be done behind [other work](Self::carry_out).
    pub(super) fn going_on_with_held(&self) -> impl Future<Output = ()> + Send + use<> {
        opening::wake_held(Arc::clone(&self.shared))
    }

    /// The same for the jobs of a caller that have paused over a provider that failed; nothing where there are none.
    pub(super) async fn going_on_after(
        &self,
        provider: &str,
        caller: &Caller,
    ) -> Result<Option<BoxFuture<'static, ()>>, UserError> {
        let jobs = opening::stopped_by(&self.shared, provider, caller).await?;
        if jobs.is_empty() {
            return Ok(None);
        }
        let shared = Arc::clone(&self.shared);
        let provider = provider.to_owned();
        let going_on = async move { opening::wake(&shared, jobs, Some(&provider)).await };
        Ok(Some(Box::pin(going_on)))
    }

    /// Carries work out to its end, also where its caller stops to wait, and then what follows from it.
    pub(super) async fn carry_out<T, R>(
        &self,
        work: impl Future<Output = Result<(T, R), UserError>> + Send + 'static,
    ) -> Result<T, UserError>
    where
        T: Send + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        self.tasks.carry_out(work).await
    }

    /// How many jobs of each tenant run, or are about to.
    pub fn running(&self) -> BTreeMap<TenantId, usize> {
        self.shared.places.counts()
    }

    /// How many jobs have not ended, by tenant and by why they have paused.
    pub(super) async fn open_jobs(&self) -> Result<OpenJobs, StoreError> {
        self.shared.store.open_jobs().await
    }

    /// Returns the calls that wait for a person, by tenant.
    pub(super) async fn open_calls(&self) -> Result<BTreeMap<TenantId, OpenCalls>, StoreError> {
        self.shared.store.open_calls().await
    }

    /// Returns the time for which the first job in each tenant's queue has waited.
    pub(super) async fn queue_ages(&self) -> Result<BTreeMap<TenantId, Duration>, StoreError> {
        self.shared.queue_ages().await
    }

    /// Returns the number of a tenant's jobs that are due and have no owner.
    pub(super) async fn queued(&self, tenant: &TenantId) -> Result<usize, StoreError> {
        Ok(self.shared.queue_of(tenant).await?.waiting)
    }

    /// The jobs that run.
    pub(super) fn led(&self) -> Vec<LedJob> {
        self.shared.node.led()
    }

    /// Whether an open job of a tenant runs on a bundle of this name.
    pub async fn runs_on(&self, tenant: &TenantId, bundle: &str) -> Result<bool, UserError> {
        let is_its = |job: &JobRow| job.tenant == *tenant && job.bundle.as_deref() == Some(bundle);
        let found = opening::find_open(&*self.shared.store, is_its).await?;
        Ok(!found.is_empty())
    }

    /// Returns the rules by which jobs are admitted.
    pub(super) fn admission(&self) -> &dyn Admission {
        &*self.shared.admission
    }

    /// Returns the right to make a plain call whose job runs on this node.
    pub(super) fn claim_call(&self, job_id: JobId) -> Option<CallClaim> {
        self.shared.node.claim_call(job_id)
    }

    /// Returns the other node that owns a job.
    pub(super) async fn remote_owner(&self, job_id: JobId) -> Result<Option<NodeId>, UserError> {
        self.shared.remote_owner(job_id).await
    }

    /// The jobs that there are for a caller, to look at.
    pub fn reads(&self, caller: &Caller) -> Arc<dyn JobReads> {
        Arc::new(Reads(self.shared.wall(caller)))
    }

    /// The same jobs, to submit, resume, cancel and judge.
    pub fn control(&self, caller: &Caller) -> Arc<dyn JobControl> {
        Arc::new(Control(self.router(caller.clone())))
    }

    fn router(&self, caller: Caller) -> Router {
        Router {
            acting: Arc::new(Acting::new(caller, Arc::clone(&self.shared))),
            tasks: self.tasks.clone(),
        }
    }

    /// Removes an ended job for good, unless it has gone on since this frame, and answers whether it did. One whose journal
    /// is damaged stays for a person to look at.
    pub async fn remove(&self, job_id: JobId, last_seq: u64) -> Result<bool, UserError> {
        let shared = &self.shared;
        // A person may call a part of its work wrong, and then it runs again.
        let _turn = shared.turn_with(job_id).await;
        let tenant = match shared.store.job(job_id).await {
            Ok(Some(row)) if !shared.node.is_leading(job_id) => row.tenant,
            // The removal reports the damage.
            Err(StoreError::Corrupt { .. }) => TenantId::default(),
            other => return Ok(other.map(|_| false)?),
        };
        match shared.acquire(job_id, &tenant).await {
            Err(problem) if problem.code == &codes::OWNER_CHANGED => return Ok(false),
            acquired => acquired?,
        };
        let removed = shared.store.remove(job_id, last_seq).await;
        match removed {
            Err(StoreError::OutOfOrder { .. }) => shared.release(job_id, &tenant, Held::MayResume).await,
            _ => shared.assign(Assignment::new(job_id, tenant)).await,
        }
        match removed {
            Ok(()) => Ok(true),
            Err(StoreError::OutOfOrder { .. } | StoreError::NoJob { .. }) => Ok(false),
            Err(error @ StoreError::Corrupt { .. }) => {
                warn!(%job_id, %error, "cannot remove an ended job");
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Forgets under which keys jobs were submitted that were made before this moment and are gone.
    pub async fn forget_submissions(&self, before: Timestamp) -> Result<(), UserError> {
        match &self.shared.submissions {
            Some(submissions) => submissions.forget(&*self.shared.store, before).await,
            None => Ok(()),
        }
    }
}

/// Jobs as they are recorded, for the owner of the data directory, beside whichever process leads them. `is_held` says
/// whether there is such a process; it may ask the disk.
pub fn recorded(
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    is_held: Arc<dyn Fn() -> bool + Send + Sync>,
) -> Arc<dyn JobReads> {
    Arc::new(Reads(Wall::new(
        Caller::owner(),
        store,
        Arc::default(),
        Leads::Other(is_held, clock),
    )))
}

impl Shared {
    /// The jobs as this caller sees them.
    fn wall(self: &Arc<Self>, caller: &Caller) -> Wall {
        Wall::new(
            caller.clone(),
            Arc::clone(&self.store),
            Arc::clone(&self.bodies),
            Leads::Own(Arc::clone(self)),
        )
    }

    /// Waits for the turn to change a job or its ownership.
    async fn turn_with(&self, job_id: JobId) -> OwnedMutexGuard<()> {
        self.turns.take(&job_id.to_string()).await
    }

    /// Asks the admission something that blocks on the disk.
    async fn ask_admission<T: Send + 'static>(
        &self,
        question: impl FnOnce(&dyn Admission) -> T + Send + 'static,
    ) -> Result<T, UserError> {
        let admission = Arc::clone(&self.admission);
        let asking = tokio::task::spawn_blocking(move || question(&*admission));
        asking
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))
    }

    /// Takes room for a run of this job.
    fn room_of(
        self: &Arc<Self>,
        job_id: JobId,
        caller: &Caller,
        tenant: &TenantId,
    ) -> Result<Room, UserError> {
        if !job_id.is_call() || self.places.is_closed() {
            return self.room(caller, tenant);
        }
        let place = self.call_places.take(Pool::All, tenant, None).map_err(|_| {
            let most = self.call_places.jobs_max();
            let message = format!(
                "the limit of {most} concurrent model calls is reached: raise `serve.connections_max`"
            );
            UserError::new(&codes::SERVER_BUSY, message)
        })?;
        if caller.tenant.is_some() && !places::leaves_room(place.number, self.call_places.free(Pool::All)) {
            refused_action(tenant, "quota");
            let message = format!(
                "tenant `{tenant}` is making {} model calls, and {RESERVED}",
                place.number - 1
            );
            return Err(UserError::new(&codes::TENANT_LIMIT, message));
        }
        Ok(Room::new(self, place))
    }

    /// Room for one more job of a tenant. Callers of all tenants may fill the daemon; one that belongs to a tenant leaves room
    /// to others.
    fn room(self: &Arc<Self>, caller: &Caller, tenant: &TenantId) -> Result<Room, UserError> {
        let most = self.admission.jobs_max(tenant);
        let place = self.places.take(Pool::All, tenant, most).map_err(|full| {
            let message = match full {
                Full::Tenant => {
                    refused_action(tenant, "quota");
                    return ownership::tenant_full(tenant, most);
                }
                Full::Closed => "the node is stopping and accepts no new jobs".to_owned(),
                Full::Node => format!(
                    "the limit of {} concurrent jobs is reached",
                    self.places.jobs_max()
                ),
            };
            UserError::new(&codes::SERVER_BUSY, message)
        })?;
        if caller.tenant.is_some() && !places::leaves_room(place.number, self.places.free(Pool::All)) {
            refused_action(tenant, "quota");
            let message = format!(
                "tenant `{tenant}` is running {} jobs, and {RESERVED}",
                place.number - 1
            );
            return Err(UserError::new(&codes::TENANT_LIMIT, message));
        }
        Ok(Room::new(self, place))
    }
}

/// What a job says, on one line and cut at its bound.
fn shortened(text: &str) -> String {
    line::shortened(text, TEXT_CHARS_MAX)
}
