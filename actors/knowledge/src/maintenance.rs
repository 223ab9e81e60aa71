//! The actor's periodic maintenance. The survey, a scan of every fact, runs on a blocking thread if the
//! knowledge base is large.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use anthill_otp::mailbox::Envelope;
use anthill_signals::base::{KnowledgeBaseStats, ScanFindings};
use tokio::task::spawn_blocking;

use super::{KnowledgeMessage, KnowledgeState, metrics};

/// The time between two ticks.
pub(super) const TICK: Duration = Duration::from_secs(10);

/// Computing the metrics may use at most `1 / STATS_SHARE` of one core.
pub(super) const STATS_SHARE: u128 = 100;

/// Surveys may use at most `1 / SURVEY_SHARE` of one core.
pub(super) const SURVEY_SHARE: u128 = 20;

#[derive(Default)]
pub(super) struct MaintenanceSchedule {
    now: u64,
    stats_due: u64,
    survey_due: u64,
}

/// The result of a survey (a scan of all facts): its findings, the statistics for the metrics, and the time that each took.
/// There are no findings if the survey panicked.
#[derive(Default)]
pub(super) struct SurveyResult {
    findings: Option<ScanFindings>,
    took: Duration,
    stats: Option<(KnowledgeBaseStats, Duration)>,
}

impl MaintenanceSchedule {
    /// Returns the tick at which work that ran for `took` may run again, so that it uses at most `1 / share` of one
    /// core.
    pub(super) fn next_due(&self, took: Duration, share: u128) -> u64 {
        let pause = took.as_nanos() * share / TICK.as_nanos();
        self.now
            .saturating_add(u64::try_from(pause).unwrap_or(u64::MAX))
            .saturating_add(1)
    }
}

impl KnowledgeState {
    pub(super) fn start_ticker(&mut self) {
        let myself = self.myself.clone();
        self.tasks.spawn(async move {
            loop {
                tokio::time::sleep(TICK).await;
                if myself
                    .send_message(Envelope::internal(KnowledgeMessage::Tick))
                    .is_err()
                {
                    return;
                }
            }
        });
    }

    pub(super) fn on_tick(&mut self) {
        let now = self.now();
        let is_large = self.base.is_large();
        self.schedule.now += 1;
        let facts = if is_large {
            self.base.tick_without_scan(now)
        } else {
            self.base.tick(now).facts
        };
        self.persist_and_replicate(&facts);
        self.flush_counters();
        self.enforce_snapshot_limits();
        self.expire_receipts();
        let are_stats_due = self.schedule.now >= self.schedule.stats_due;
        if is_large && self.schedule.now >= self.schedule.survey_due {
            self.start_survey(are_stats_due);
        } else if !is_large && are_stats_due {
            let (stats, took) = timed(&*self.arguments.clock, || self.base.node_stats(now));
            metrics::record_stats(&stats);
            self.schedule.stats_due = self.schedule.next_due(took, STATS_SHARE);
        }
        // Stream versions can advance without a new fact, when a peer confirms that nothing is missing.
        // Persist them, because a node forwards only the facts that its versions cover.
        if self.replicator.is_some() && self.base.versions() != self.persisted_versions {
            self.persist_node();
        }
        self.embed_signals();
        self.publish_guards();
    }

    pub(super) fn flush_counters(&mut self) {
        let facts = self.base.flush_counters(self.now());
        self.persist_and_replicate(&facts);
    }

    fn start_survey(&mut self, with_stats: bool) {
        self.schedule.survey_due = u64::MAX;
        let survey = self.base.start_scan(self.now());
        let clock = Arc::clone(&self.arguments.clock);
        let myself = self.myself.clone();
        let run = move || {
            let (findings, took) = timed(&*clock, || survey.run());
            let stats = || timed(&*clock, || survey.node_stats());
            SurveyResult {
                findings: Some(findings),
                took,
                stats: with_stats.then(stats),
            }
        };
        self.tasks.spawn(async move {
            let surveyed = Box::new(spawn_blocking(run).await.unwrap_or_default());
            // If the actor has stopped, its successor runs its own survey.
            let _ = myself.send_message(Envelope::internal(KnowledgeMessage::SurveyFinished { surveyed }));
        });
    }

    pub(super) fn on_survey_finished(&mut self, result: SurveyResult) {
        self.schedule.survey_due = self.schedule.next_due(result.took, SURVEY_SHARE);
        if let Some((stats, took)) = result.stats {
            metrics::record_stats(&stats);
            self.schedule.stats_due = self.schedule.next_due(took, STATS_SHARE);
        }
        if let Some(mut findings) = result.findings {
            let facts = self.base.finish_scan(&mut findings, self.now());
            self.persist_and_replicate(&facts);
            self.tasks.spawn_blocking(move || drop(findings));
        }
    }
}

fn timed<T>(clock: &dyn Clock, work: impl FnOnce() -> T) -> (T, Duration) {
    let started = clock.mono();
    let result = work();
    (result, clock.mono().saturating_sub(started))
}
