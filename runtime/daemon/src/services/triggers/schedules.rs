//! The scheduler that starts the jobs of cron triggers, on a single daemon or the cluster's leader.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use anthill_actors::gate::holds::HoldRegistry;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::{ControlSpace, ControlStore};
use anthill_contracts::ports::inspection::TriggerStatus;
use anthill_contracts::ports::store::{JobStatus, StoreError};
use anthill_contracts::secret::Vault;
use tokio::time::sleep;
use tracing::warn;

use super::job;
use super::timetable::Timetable;
use crate::config::{LiveConfig, TriggerConfig};
use crate::metrics;
use crate::services::cluster::Cluster;
use crate::services::conversations::ConversationService;
use crate::services::jobs::JobService;
use crate::services::rows;
use crate::services::signing::WebhookSecrets;

const SPACE: ControlSpace = ControlSpace::Schedules;

const TICK: Duration = Duration::from_millis(500);

/// The delay before retrying a job that could not be started.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The service that runs cron triggers. Clones share their state.
#[derive(Clone)]
pub(crate) struct ScheduleService {
    pub(crate) jobs: JobService,
    pub(crate) control: Arc<dyn ControlStore>,
    pub(crate) cluster: Cluster,
    pub(crate) serve: LiveConfig,
    pub(crate) vault: Arc<dyn Vault>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) conversations: Arc<ConversationService>,
    pub(crate) holds: Arc<HoldRegistry>,
}

impl ScheduleService {
    /// Starts jobs for as long as it is polled.
    pub(crate) async fn run(self) {
        let mut retry_at = HashMap::new();
        let mut failing = HashSet::new();
        let mut serve = self.serve.now();
        let mut warned = HashSet::new();
        loop {
            let previous = std::mem::replace(&mut serve, self.serve.now());
            for name in previous.triggers.keys().filter(|name| {
                serve
                    .triggers
                    .get(*name)
                    .is_none_or(|trigger| trigger.cron.is_none())
            }) {
                if previous.triggers[name].cron.is_some()
                    && let Err(error) = self.remove_state(name).await
                {
                    warn!(trigger = name, %error, "cannot remove the state of a former schedule");
                }
            }
            for warning in serve
                .triggers
                .values()
                .filter_map(TriggerConfig::dialect_warning)
                .filter(|warning| warned.insert(warning.clone()))
            {
                warn!(warning, "another cron would read a schedule differently");
            }
            retry_at.retain(|_, at| *at > self.clock.mono());
            for (name, trigger) in serve.triggers.iter().filter(|_| self.cluster.is_leader()) {
                match self.tick(name, trigger, !retry_at.contains_key(name)).await {
                    Ok(true) => drop(failing.remove(name)),
                    Ok(false) => drop(retry_at.insert(name.clone(), self.clock.mono() + RETRY_DELAY)),
                    Err(problem) if failing.insert(name.clone()) => {
                        warn!(trigger = name, %problem, "cannot advance a schedule; retrying");
                    }
                    Err(_) => {}
                }
            }
            sleep(TICK).await;
        }
    }

    /// Removes a schedule's row, so that it does not catch up on missed times if it is added again.
    async fn remove_state(&self, name: &str) -> Result<(), StoreError> {
        while let Some(row) = self.control.get(SPACE, name.to_owned()).await? {
            self.control.remove(SPACE, row.name, row.version).await?;
        }
        Ok(())
    }

    /// Advances a schedule, and starts its next job if `may_start`. Returns `false` if the job failed to
    /// start or the tenant's triggers are held.
    async fn tick(&self, name: &str, trigger: &TriggerConfig, may_start: bool) -> Result<bool, UserError> {
        let Ok(Some(schedule)) = trigger.schedule() else {
            return Ok(true);
        };
        let (mut version, table) = rows::load::<Timetable>(&*self.control, SPACE, name).await?;
        let mut table = table.unwrap_or_default();
        let now = self.clock.now();
        let is_due = table.is_due(&schedule, now);
        let is_busy = (is_due || !table.queued.is_empty()) && self.is_busy(name, &table).await?;
        if is_due {
            let is_skipped = table.advance(&schedule, trigger.overlap.unwrap_or_default(), is_busy, now);
            if !rows::save(&*self.control, SPACE, name, version, &table).await? {
                return Ok(true);
            }
            version += 1;
            if is_skipped {
                metrics::record_trigger("skipped");
            }
        }
        let Some(instant) = table.queued.front().filter(|_| may_start && !is_busy) else {
            return Ok(true);
        };
        if job::load(&trigger.job)
            .await
            .is_ok_and(|spec| self.holds.are_triggers_held(&spec.tenant))
        {
            return Ok(false);
        }
        let control = self.jobs.control(&job::caller(name));
        let starting = async {
            if let Some(key) = trigger.conversation.clone() {
                let (message, sender) = job::message(trigger, name, &instant.0.to_string()).await?;
                return job::send(&*self.conversations.for_caller(&sender), name, key, message)
                    .await
                    .map(|_| None);
            }
            job::submit(
                &*control,
                job::load(&trigger.job).await?,
                name,
                &instant.0.to_string(),
            )
            .await
        };
        match starting.await {
            Ok(job_id) => {
                table.queued.pop_front();
                table.last_job = job_id.or(table.last_job);
                table.problem = None;
            }
            Err(problem) => {
                if table
                    .problem
                    .replace(problem.message.chars().take(1000).collect())
                    .is_none()
                {
                    warn!(trigger = name, %problem, "cannot start a scheduled job; retrying");
                }
            }
        }
        rows::save(&*self.control, SPACE, name, version, &table).await?;
        Ok(table.problem.is_none())
    }

    /// Whether the schedule's last job is still open. One that stopped with a partial result does not count as open.
    async fn is_busy(&self, name: &str, table: &Timetable) -> Result<bool, UserError> {
        let Some(job_id) = table.last_job else {
            return Ok(false);
        };
        let job = match self.jobs.reads(&job::caller(name)).show(job_id).await {
            Err(problem) if [&codes::JOB_NOT_FOUND, &codes::DATA_CORRUPT].contains(&problem.code) => {
                return Ok(false);
            }
            job => job?.row,
        };
        let is_partial =
            |reason: ReasonCode| reason.ends_partial() || matches!(reason, ReasonCode::BudgetExhausted(_));
        Ok(job.status == JobStatus::Running
            || job.status == JobStatus::Paused && !job.reason.is_some_and(is_partial))
    }

    /// Returns the status of every trigger.
    pub(crate) async fn status(&self) -> Result<Vec<TriggerStatus>, StoreError> {
        let mut all = Vec::new();
        for (name, trigger) in &self.serve.now().triggers {
            let mut status = TriggerStatus {
                name: name.clone(),
                ..TriggerStatus::default()
            };
            if let Ok(Some(schedule)) = trigger.schedule() {
                let table: Timetable = rows::load(&*self.control, SPACE, name)
                    .await?
                    .1
                    .unwrap_or_default();
                let times = std::iter::successors(Some(self.clock.now()), |at| schedule.after(*at));
                status.next = times.skip(1).take(3).collect();
                status.queued = table.queued.len() as u64;
                status.last_job = table.last_job;
                status.problem = table.problem;
                status.schedule = Some(schedule.text);
            }
            let secrets =
                WebhookSecrets::read(&self.vault, &trigger.secrets, trigger.form.unwrap_or_default()).await;
            let unreadable = job::load(&trigger.job).await.err().map(|problem| problem.message);
            status.problem = secrets.err().or(unreadable).or(status.problem);
            all.push(status);
        }
        Ok(all)
    }
}
