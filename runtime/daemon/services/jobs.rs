//! The jobs of a colony, for one caller at a time; and what keeps them going for months: a bound on those that run, jobs
//! that go on after a restart, and a drain.
//!
//! One [wall] stands between tenants: every method that takes the id of a job goes through it, and what is not
//! the caller's is answered as what does not exist. What begins or ends a run is carried out in a task of its own,
//! because a request is dropped wherever it stands when its connection breaks, and a run must not be left half begun.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use anthill_actors::metrics::refused_action;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::OpenCalls;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::colony::{Admission, JobControl, JobReads};
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::{JobRow, JobStatus, OpenJobs, Store, StoreError};
use anthill_text::line;
use bodies::Bodies;
use control::{Acting, Control};
use futures::future::BoxFuture;
use leads::Leads;
use opening::Waiting;
use places::{Place, Places};
use reads::Reads;
use starts::Starts;
use submissions::Submissions;
use tasks::Tasks;
use timetable::Timetable;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};
use tracing::{info, warn};
use turns::Turns;
use wall::Wall;

use anthill_supervisors::node::{JobRun, LedJob, Node};
use anthill_supervisors::watch::JobEnd;

mod audit;
mod bodies;
mod calls;
mod comparing;
mod control;
mod leads;
mod opening;
mod places;
mod reads;
mod starts;
mod submissions;
mod tasks;
#[cfg(test)]
pub(super) mod testing;
mod timetable;
mod turns;
mod wall;
mod watching;
mod why;

/// Most characters of one text of a job, such as why a task has failed, where much is told of it at once.
const TEXT_CHARS_MAX: usize = 300;

/// What the service stands on.
pub struct JobServiceArguments {
    /// Who leads the jobs.
    pub node: Node,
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
    store: Arc<dyn Store>,
    control: Option<Arc<dyn ControlStore>>,
    submissions: Option<Submissions>,
    starts: Starts,
    admission: Arc<dyn Admission>,
    clock: Arc<dyn Clock>,
    jobs_max: AtomicUsize,
    /// One for each job that may run; closed when the service drains.
    permits: Arc<Semaphore>,
    /// One for each job that may run because the daemon goes on with it by itself: half as many.
    own_permits: Arc<Semaphore>,
    /// A few more of these, for tenants of which no job runs: the others may be held for days.
    spare_permits: Arc<Semaphore>,
    places: Arc<Places>,
    turns: Turns,
    waiting: Waiting,
    timetable: Timetable,
    /// How often it has gone on with held jobs.
    liftings: AtomicU64,
    bodies: Arc<Bodies>,
}

/// Room for one run of a job: a place among those of its tenant, and one among all.
struct Room {
    shared: Arc<Shared>,
    /// How often held work had been let go on when it was taken, which is before the run begins.
    liftings: u64,
    place: Place,
    permit: OwnedSemaphorePermit,
}

impl Room {
    fn new(shared: &Arc<Shared>, place: Place, permit: OwnedSemaphorePermit) -> Self {
        Self {
            shared: Arc::clone(shared),
            liftings: shared.liftings.load(Ordering::SeqCst),
            place,
            permit,
        }
    }

    /// Waits for the end of a run, and notes when the daemon goes on with the job by itself.
    async fn follow(self, JobRun { job_id, watch }: JobRun) {
        let shared = &self.shared;
        let end = watch.into_end().await;
        // Released at once: a command has room for one job, and may already be answering what this one paused for.
        drop((self.place, self.permit));
        if end.status != JobStatus::Paused {
            return;
        }
        // While its last calls ended, what it had met may have been lifted: it was not paused yet, and was passed over.
        let is_missed =
            end.reason == Some(ReasonCode::Held) && shared.liftings.load(Ordering::SeqCst) != self.liftings;
        let at = if is_missed {
            Some(shared.clock.now())
        } else {
            let job = shared.store.job(job_id).await;
            job.ok().flatten().and_then(|job| job.until)
        };
        if let Some(at) = at {
            shared.timetable.note(at, job_id);
        }
    }
}

/// How many permits there are where this many jobs may run: for all of them, for those that go on by themselves, and spare ones.
fn permits_of(jobs_max: usize) -> [usize; 3] {
    let all = jobs_max.clamp(1, Semaphore::MAX_PERMITS);
    [all, (all / 2).max(1), all / 8]
}

impl JobService {
    /// A service over a node that has started.
    pub fn new(arguments: JobServiceArguments) -> Self {
        let [jobs_max, own, spare] = permits_of(arguments.jobs_max);
        let shared = Shared {
            node: arguments.node,
            store: arguments.store,
            control: arguments.control.clone(),
            submissions: arguments.control.clone().map(Submissions::new),
            starts: Starts::new(arguments.control),
            admission: arguments.admission,
            timetable: Timetable::new(arguments.clock.now()),
            clock: arguments.clock,
            jobs_max: AtomicUsize::new(jobs_max),
            permits: Arc::new(Semaphore::new(jobs_max)),
            own_permits: Arc::new(Semaphore::new(own)),
            spare_permits: Arc::new(Semaphore::new(spare)),
            places: Arc::default(),
            turns: Turns::default(),
            waiting: Waiting::default(),
            liftings: AtomicU64::default(),
            bodies: Arc::default(),
        };
        Self {
            shared: Arc::new(shared),
            tasks: Tasks::default(),
        }
    }

    /// Lets this many jobs run at once from now on. Where more do, they go on, and their places go when they end.
    pub fn set_jobs_max(&self, jobs_max: usize) {
        let shared = &self.shared;
        let wanted = permits_of(jobs_max);
        let before = permits_of(shared.jobs_max.swap(wanted[0], Ordering::SeqCst));
        let all = [&shared.permits, &shared.own_permits, &shared.spare_permits];
        for ((permits, before), wanted) in all.into_iter().zip(before).zip(wanted) {
            permits.add_permits(wanted.saturating_sub(before));
            let surplus = before.saturating_sub(wanted);
            let held = u32::try_from(surplus - permits.forget_permits(surplus)).unwrap_or(u32::MAX);
            if held == 0 {
                continue;
            }
            // A semaphore serves those who wait first, also with permits that a later change adds.
            let taking = Arc::clone(permits).acquire_many_owned(held);
            self.tasks.spawn(async move {
                if let Ok(taken) = taking.await {
                    taken.forget();
                }
            });
        }
    }

    /// Finds the jobs that an earlier daemon has taken in and not ended, answers how many there are, and goes on with them
    /// in the background. About half of the room at most is theirs, so that new jobs find some. What a person has to mend, or a
    /// command carries out itself, is left alone. Where earlier daemons have died again and again, it goes on with the jobs
    /// that may be why one part after the other, and leaves one with which they died to a person. From now on it also goes on
    /// with paused jobs when their time comes.
    pub async fn open(&self) -> Result<usize, UserError> {
        let began = self.shared.clock.mono();
        let jobs = opening::left_open(&self.shared).await?;
        let (count, took) = (jobs.len(), self.shared.clock.mono().saturating_sub(began));
        info!(jobs = count, ?took, "found the open jobs of earlier daemons");
        self.shared.waiting.add(&jobs);
        self.tasks.spawn(starts::go_on(Arc::clone(&self.shared), jobs));
        self.tasks.spawn(timetable::keep(Arc::clone(&self.shared)));
        Ok(count)
    }

    /// Goes on, in the background and with the same room, with the jobs that have paused over held work or a used-up budget
    /// of their tenant, and with those that wait because it had as many jobs as it might. Those that would only pause again
    /// stay as they are.
    pub fn go_on_with_held(&self) {
        self.shared.places.look_again();
        self.tasks.spawn(self.going_on_with_held());
    }

    /// The same as work that is yet to be done, and that may be done behind [other work](Self::carry_out).
    pub(super) fn going_on_with_held(&self) -> impl Future<Output = ()> + Send + use<> {
        opening::go_on_with_held(Arc::clone(&self.shared))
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
        let going_on = opening::go_on_with_wanted(Arc::clone(&self.shared), jobs);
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

    /// The jobs that there are for a caller, to look at.
    pub fn reads(&self, caller: &Caller) -> Arc<dyn JobReads> {
        Arc::new(Reads(self.shared.wall(caller)))
    }

    /// The same jobs, to submit, resume, cancel and judge.
    pub fn control(&self, caller: &Caller) -> Arc<dyn JobControl> {
        let acting = Acting::new(caller.clone(), Arc::clone(&self.shared));
        Arc::new(Control::new(acting, self.tasks.clone()))
    }

    /// Removes an ended job for good, unless it has gone on since this frame, and answers whether it did. One whose journal
    /// is damaged stays for a person to look at.
    pub async fn remove(&self, job_id: JobId, last_seq: u64) -> Result<bool, UserError> {
        let shared = &self.shared;
        // A person may call a part of its work wrong, and then it runs again.
        let _turn = shared.turns.take(&job_id.to_string()).await;
        if shared.node.is_leading(job_id) {
            return Ok(false);
        }
        match shared.store.remove(job_id, last_seq).await {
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

    /// Begins no job any more, lets model and tool calls that are under way end for so long, and then pauses what still
    /// runs. Answers how each run ended. Reading goes on, and the next daemon goes on with what has paused.
    pub async fn drain(&self, patience: Duration) -> Vec<(JobId, JobEnd)> {
        self.shared.permits.close();
        self.shared.waiting.clear();
        let ends = self.shared.node.drain(patience).await;
        self.shared.starts.forget().await;
        ends
    }
}

/// Jobs as they are recorded, for the owner of the data directory, beside whichever process leads them. `is_held` says
/// whether there is such a process; it may ask the disk.
pub fn recorded(
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    is_held: Arc<dyn Fn() -> bool + Send + Sync>,
) -> Arc<dyn JobReads> {
    let held = (store, Arc::default());
    Arc::new(Reads(Wall::new(
        Caller::owner(),
        held,
        Leads::Other(is_held, clock),
    )))
}

impl Shared {
    /// The jobs as this caller sees them.
    fn wall(self: &Arc<Self>, caller: &Caller) -> Wall {
        let held = (Arc::clone(&self.store), Arc::clone(&self.bodies));
        Wall::new(caller.clone(), held, Leads::Own(Arc::clone(self)))
    }

    /// Room for one more job of a tenant. Callers of all tenants may fill the daemon; one that belongs to a tenant leaves room
    /// to others.
    fn room(self: &Arc<Self>, caller: &Caller, tenant: &TenantId) -> Result<Room, UserError> {
        let most = self.admission.jobs_max(tenant);
        let place = self.places.try_take(tenant, most).ok_or_else(|| {
            refused_action(tenant, "quota");
            let most = most.unwrap_or_default();
            let message = format!("tenant `{tenant}` has reached its limit of concurrent jobs: {most}");
            UserError::new(&codes::TENANT_LIMIT, message)
        })?;
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = permit.map_err(|refused| {
            let message = match refused {
                TryAcquireError::Closed => "the node is stopping and accepts no new jobs".to_owned(),
                TryAcquireError::NoPermits => {
                    format!(
                        "the limit of {} concurrent jobs is reached",
                        self.jobs_max.load(Ordering::SeqCst)
                    )
                }
            };
            UserError::new(&codes::SERVER_BUSY, message)
        })?;
        if caller.tenant.is_some() && !places::leaves_room(place.number, self.permits.available_permits()) {
            refused_action(tenant, "quota");
            let message = format!(
                "tenant `{tenant}` is running {} jobs, and the remaining slots are reserved for other tenants",
                place.number - 1
            );
            return Err(UserError::new(&codes::TENANT_LIMIT, message));
        }
        Ok(Room::new(self, place, permit))
    }
}

/// What a job says, on one line and cut at its bound.
fn shortened(text: &str) -> String {
    line::shortened(text, TEXT_CHARS_MAX)
}
