//! Checks the store for damage in the background: at startup, periodically, and after a read that suggests damage.
//!
//! The result is not final. A damaged store is checked again, so the daemon becomes ready if, for example, a missing
//! file is put back.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::store::StoreError;
use anthill_store::{CheckStage, Damage, SqliteStore};
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use super::{ReadinessCondition, Vitals};

/// The check stages, each with the maximum time for which it may delay readiness at startup. After that time,
/// the check continues while the store serves requests.
const STAGES: [(CheckStage, Duration); 2] = [
    (CheckStage::Pages, Duration::from_secs(5)),
    (CheckStage::Contents, Duration::from_secs(1)),
];

/// The interval between tests of whether a check is due.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The pause before a full check of a store that is damaged, or suspected to be.
const SUSPECT_PAUSE: CheckPause = CheckPause::new(Duration::from_secs(2), 10);

/// The pause between routine checks of the pages.
const PAGES_PAUSE: CheckPause = CheckPause::new(Duration::from_mins(1), 200);

/// The pause between routine full checks.
const FULL_PAUSE: CheckPause = CheckPause::new(Duration::from_hours(1), 200);

/// The pause between checks: at least `min`, and at least `factor` times the last check's duration, so that checks take
/// a bounded share of the time.
#[derive(Clone, Copy)]
struct CheckPause {
    min: Duration,
    factor: u32,
}

impl CheckPause {
    const fn new(min: Duration, factor: u32) -> Self {
        Self { min, factor }
    }

    fn is_over(self, last: CheckTiming, now: Duration) -> bool {
        now.saturating_sub(last.ended) >= self.min.max(last.took.saturating_mul(self.factor))
    }
}

/// The end time and duration of a stage's last run.
#[derive(Debug, Clone, Copy, Default)]
struct CheckTiming {
    ended: Duration,
    took: Duration,
}

/// The state that decides which check is due.
#[derive(Debug, Default)]
struct IntegritySchedule {
    pages: CheckTiming,
    full: CheckTiming,
    is_suspect: bool,
}

impl IntegritySchedule {
    /// Returns how far the check that is now due must go, as its last `CheckStage`. Returns `None` if no check is due.
    fn due_stage(&self, now: Duration) -> Option<CheckStage> {
        let pause = if self.is_suspect {
            SUSPECT_PAUSE
        } else {
            FULL_PAUSE
        };
        if pause.is_over(self.full, now) {
            return Some(CheckStage::Contents);
        }
        (!self.is_suspect && PAGES_PAUSE.is_over(self.pages, now)).then_some(CheckStage::Pages)
    }
}

/// The state of the integrity check task.
struct IntegrityWatcher {
    vitals: Vitals,
    store: Arc<SqliteStore>,
    schedule: IntegritySchedule,
    damage: Option<Damage>,
}

/// Keeps [`ReadinessCondition::Store`] up to date, until the task is dropped.
pub(super) async fn watch(vitals: Vitals, store: Arc<SqliteStore>) {
    let mut watcher = IntegrityWatcher {
        vitals,
        store,
        schedule: IntegritySchedule::default(),
        damage: None,
    };
    if watcher.store.was_closed_cleanly() {
        // After a clean shutdown, report ready before checking, because the daemon would still be ready if it
        // had kept running.
        watcher.report();
        sleep(POLL_INTERVAL).await;
    }
    watcher.check(CheckStage::Contents).await;
    loop {
        sleep(POLL_INTERVAL).await;
        watcher.schedule.is_suspect |= watcher.store.take_suspicion() || watcher.damage.is_some();
        if let Some(last) = watcher.schedule.due_stage(watcher.vitals.clock.mono()) {
            watcher.check(last).await;
        }
    }
}

impl IntegrityWatcher {
    /// Runs the stages up to `last`, and reports the result.
    async fn check(&mut self, last: CheckStage) {
        let started = self.vitals.clock.mono();
        let mut found = Ok(None);
        for (stage, grace) in STAGES {
            found = self.run(stage, grace).await;
            let ended = self.vitals.clock.mono();
            let run = CheckTiming {
                ended,
                took: ended.saturating_sub(started),
            };
            if stage == CheckStage::Pages {
                self.schedule.pages = run;
            }
            if last == CheckStage::Contents {
                self.schedule.full = run;
                self.schedule.is_suspect = false;
            }
            if stage == last || found != Ok(None) {
                break;
            }
        }
        match found {
            Ok(damage) => self.record(damage),
            // Other probes report a store that is closed or gone.
            Err(StoreError::Stopped { .. } | StoreError::JournalGone { .. }) => {}
            Err(error) => warn!(%error, "cannot check the store for damage"),
        }
        self.report();
    }

    async fn run(&self, stage: CheckStage, grace: Duration) -> Result<Option<Damage>, StoreError> {
        let mut checking = pin!(self.store.check(stage));
        if let Ok(found) = timeout(grace, &mut checking).await {
            return found;
        }
        self.report();
        checking.await
    }

    fn record(&mut self, damage: Option<Damage>) {
        match &damage {
            _ if damage == self.damage => {}
            Some(damage) => {
                let problem = UserError::from(StoreError::from(damage.clone()));
                error!(%problem, "the store is damaged, so the daemon is not ready");
            }
            None => info!("the store is no longer damaged"),
        }
        self.damage = damage;
    }

    fn report(&self) {
        let damaged = self.damage.as_ref().map(|damage| {
            let message = format!("{}: {}", codes::DATA_CORRUPT.title, damage.summary);
            UserError::new(&codes::DATA_CORRUPT, message).to_string()
        });
        let rebuilding = self.store.has_damaged_views().then(|| REBUILDING.to_owned());
        self.vitals
            .report_condition(ReadinessCondition::Store, damaged.or(rebuilding));
    }
}

/// The readiness message while the daemon reopens its store to rebuild the projections.
pub(crate) const REBUILDING: &str = "`views.db` is damaged and is being rebuilt from the journal";

#[cfg(test)]
mod tests;
