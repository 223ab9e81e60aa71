//! The scanner that finds webhook messages in the journals that have grown.
//!
//! One scan serves all endpoints, and reads a job only if the job has new frames. The scan never waits for an endpoint's
//! sender. A sender that falls too far behind runs its own scan from its cursor.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::calls::CallFilter;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{JobRow, StoreError};
use tokio::sync::{broadcast, watch};
use tokio::time::sleep;
use tracing::{debug, warn};

use super::WebhookService;
use super::cursor::{ScanHistory, WebhookCursor};
use super::events::{self, WebhookCandidate, WebhookCondition, WebhookMessage};

/// The minimum pause between two scans.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(500);

/// The pause between scans, as a multiple of the time spent searching for changed jobs. This limits the scanner's CPU use.
const PAUSE_FACTOR: u32 = 50;

/// The maximum pause between two scans.
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// A search that takes longer than this is assumed to have waited for the store.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

/// Number of frames in one read.
const READ_FRAMES: u64 = 256;

/// When a job pauses, this many of its preceding frames are searched for an earlier pause.
const RETRY_FRAMES: u64 = 64;

/// The capacity of the `ScanFeed` channel, which is how many items an endpoint's sender may lag behind.
const FEED_ITEMS: usize = 4096;

/// The position that a completed scan has reached.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ScanProgress {
    /// Every event before this time is stored and has been found.
    pub(super) until: Timestamp,
    /// The time of the latest frame that any scan has read.
    pub(super) latest: Timestamp,
}

#[derive(Clone)]
pub(super) enum ScanFeedItem {
    /// The new messages of a job.
    Messages(Arc<[WebhookMessage]>),
    End(ScanProgress),
}

/// The output of the shared scan.
pub(super) struct ScanFeed {
    pub(super) items: broadcast::Sender<ScanFeedItem>,
    pub(super) progress: watch::Sender<ScanProgress>,
}

impl ScanFeed {
    pub(super) fn new() -> Self {
        Self {
            items: broadcast::Sender::new(FEED_ITEMS),
            progress: watch::Sender::new(ScanProgress::default()),
        }
    }

    /// Scans for as long as it is polled.
    pub(super) async fn run(&self, mut scanner: WebhookScanner<'_>) {
        let mut scans = ScanHistory::default();
        let mut was_complete = false;
        let mut has_warned = false;
        loop {
            let round = self.scan(&mut scanner, &mut scans, was_complete).await;
            if let Err(error) = &round {
                scans.record_interruption();
                if !has_warned {
                    warn!(%error, "cannot read the events for webhooks; retrying");
                }
            }
            was_complete = round.is_ok();
            has_warned = round.is_err();
            sleep(round.unwrap_or_default().clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    /// Publishes the new messages, and returns the pause until the next scan.
    async fn scan(
        &self,
        scanner: &mut WebhookScanner<'_>,
        scans: &mut ScanHistory,
        was_complete: bool,
    ) -> Result<Duration, StoreError> {
        let WebhookService { store, clock, .. } = scanner.service;
        let start = (clock.mono(), clock.now());
        store.flush().await?;
        let searching = clock.mono();
        let jobs = match store.take_changed().filter(|_| was_complete) {
            Some(jobs) => Vec::from_iter(jobs),
            None => scanner.changed_jobs().await?,
        };
        let pause = clock.mono().saturating_sub(searching) * PAUSE_FACTOR;
        if clock.mono() > start.0 + SEARCH_TIME_MAX {
            scans.record_interruption();
        }
        for job_id in jobs {
            let messages = scanner.messages(job_id).await?;
            if !messages.is_empty() {
                drop(self.items.send(ScanFeedItem::Messages(messages.into())));
            }
        }
        let mut position = WebhookCursor {
            until: scanner.since,
            ..WebhookCursor::default()
        };
        scans.record_success(start, &mut position);
        let until = position.until;
        scanner.since = until;
        scanner.last_read.retain(|_, (_, at)| *at >= until);
        let progress = ScanProgress {
            until,
            latest: scanner.latest,
        };
        self.progress.send_replace(progress);
        drop(self.items.send(ScanFeedItem::End(progress)));
        Ok(pause)
    }
}

/// A reader of the events since a given time.
pub(super) struct WebhookScanner<'a> {
    service: &'a WebhookService,
    /// The tenants whose events are wanted; `None` for all.
    tenants: Option<BTreeSet<TenantId>>,
    since: Timestamp,
    /// The sequence number and time of the last frame read, for each job that has grown after `since`.
    last_read: HashMap<JobId, (u64, Timestamp)>,
    /// The time of the latest frame that was read.
    latest: Timestamp,
}

impl<'a> WebhookScanner<'a> {
    pub(super) fn new(
        service: &'a WebhookService,
        tenants: Option<BTreeSet<TenantId>>,
        since: Timestamp,
    ) -> Self {
        Self {
            service,
            tenants,
            since,
            last_read: HashMap::new(),
            latest: Timestamp::default(),
        }
    }

    /// Searches the store for the jobs that may have unread frames.
    pub(super) async fn changed_jobs(&self) -> Result<Vec<JobId>, StoreError> {
        let mut jobs = self.service.store.changed_since(self.since).await?;
        jobs.retain(|(job_id, last)| {
            last.is_none() || *last != self.last_read.get(job_id).map(|(seq, _)| *seq)
        });
        Ok(jobs.into_iter().map(|(job_id, _)| job_id).collect())
    }

    /// Returns the messages of a job that this scanner has not returned yet.
    pub(super) async fn messages(&mut self, job_id: JobId) -> Result<Vec<WebhookMessage>, StoreError> {
        match self.read_job(job_id).await {
            Err(error @ StoreError::Corrupt { .. }) => {
                debug!(%job_id, %error, "cannot read a job's events for webhooks");
                Ok(Vec::new())
            }
            outcome => outcome,
        }
    }

    async fn read_job(&mut self, job_id: JobId) -> Result<Vec<WebhookMessage>, StoreError> {
        let mut messages: Vec<WebhookMessage> = Vec::new();
        if job_id.is_shadow() || job_id.is_child() {
            return Ok(messages);
        }
        let Some(job) = self.service.store.job(job_id).await? else {
            return Ok(messages);
        };
        if self
            .tenants
            .as_ref()
            .is_none_or(|tenants| tenants.contains(&job.tenant))
        {
            for WebhookCandidate { condition, message } in self.candidates(&job).await? {
                let is_repeat = condition.is_some() && messages.iter().any(|known| known.id == message.id);
                if !is_repeat && self.is_met(job_id, condition).await? {
                    messages.push(message);
                }
            }
        }
        self.last_read.insert(job_id, (job.seq, job.updated_at));
        self.latest = self.latest.max(job.updated_at);
        Ok(messages)
    }

    /// Returns the candidate messages of a job's unread frames.
    async fn candidates(&self, job: &JobRow) -> Result<Vec<WebhookCandidate>, StoreError> {
        let WebhookService {
            store,
            serve,
            own_url,
            ..
        } = self.service;
        let url = serve.now().url_or(own_url.get().map(String::as_str));
        let known = self.last_read.get(&job.job_id).map_or(0, |(seq, _)| *seq);
        let mut last = job.seq;
        let mut notices = Vec::new();
        // Read backwards, so that only the necessary part of a long journal is read.
        while last > known {
            let count = READ_FRAMES.min(last - known);
            last -= count;
            let frames = store
                .frames(job.job_id, last + 1, usize::try_from(count).unwrap_or(1))
                .await?;
            let new = frames.iter().filter(|frame| frame.at >= self.since);
            notices.splice(
                0..0,
                new.flat_map(|frame| events::frame_candidates(job, frame, url.as_deref())),
            );
            if frames.first().is_none_or(|frame| frame.at < self.since) {
                break;
            }
        }
        if job.effects.in_doubt > 0 && job.seq > known {
            let filter = CallFilter {
                job_id: Some(job.job_id),
                state: Some(CallState::InDoubt),
                rows_max: usize::MAX,
                ..CallFilter::default()
            };
            let calls = store.calls(filter).await?;
            let new = calls.iter().filter(|call| call.updated_at >= self.since);
            notices.extend(new.map(|call| events::in_doubt_candidate(job, call, url.as_deref())));
            notices.sort_by_key(|notice| notice.message.at);
        }
        Ok(notices)
    }

    async fn is_met(&self, job_id: JobId, condition: Option<WebhookCondition>) -> Result<bool, StoreError> {
        let store = &self.service.store;
        match condition {
            None => Ok(true),
            Some(WebhookCondition::Waiting(call_id)) => {
                let filter = CallFilter {
                    job_id: Some(job_id),
                    id_prefix: Some(call_id.to_string()),
                    ..CallFilter::default()
                };
                let calls = store.calls(filter).await?;
                Ok(calls.iter().any(|call| call.state == CallState::Waiting))
            }
            Some(WebhookCondition::NewBlocker { seq, obstacle }) => {
                let count = RETRY_FRAMES.min(seq - 1);
                let frames = store
                    .frames(job_id, seq - count, usize::try_from(count).unwrap_or(1))
                    .await?;
                let mut events = frames.iter().flat_map(|frame| &frame.events);
                let last = events.rfind(|event| {
                    matches!(event, JobEvent::JobPaused { .. } | JobEvent::StepRecorded { .. })
                });
                Ok(!matches!(last, Some(JobEvent::JobPaused { obstacle: Some(met), .. }) if *met == obstacle))
            }
        }
    }
}
