//! The sender of one endpoint: scans the journals from its cursor, delivers messages, and retries those that failed.
//!
//! The cursor passes an event once it was delivered or its retry is stored, so one rejected message delays no other.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anthill_api::cause_of;
use anthill_contracts::id::JobId;
use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::CallFilter;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::store::{JobRow, StoreError};
use anthill_contracts::secret::{SecretRef, Vault};
use anthill_store::Engine;
use anthill_text::network::NetworkRules;
use anthill_tools::toolbox::http_client;
use futures::future::join_all;
use reqwest::header::{CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, StatusCode, Url};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tracing::{debug, warn};

use super::cursor::{Cursor, Scans};
use super::events::{self, Message, Notice};
use crate::config::{LiveConfig, MessageForm, SignatureForm, WebhookConfig};
use crate::metrics;
use crate::services::cluster::Cluster;
use crate::services::rows;
use crate::services::signing::Secrets;

const SPACE: ControlSpace = ControlSpace::Webhooks;

/// The shortest pause between two scans.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// The pause as a multiple of the search for changed jobs, which limits its share of a core.
const PAUSE_FACTOR: u32 = 50;

/// The longest pause between two scans.
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// A search that takes longer has waited for the store.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

/// How far a cursor that has only advanced may be ahead of its row, in milliseconds.
const UNSAVED_MS_MAX: u64 = 60_000;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Number of requests in flight.
const BATCH: usize = 16;

/// Maximum number of retries between two scans.
const RETRIES_MAX: usize = 256;

/// Number of frames that are read at once.
const READ_FRAMES: u64 = 256;

/// The longest wait between two attempts, in seconds.
const BACKOFF_SECONDS_MAX: u64 = 3600;

/// The time after its first attempt at which a message is abandoned, in milliseconds.
pub(super) const RETRY_MS_MAX: u64 = 3 * 24 * 3_600_000;

/// The service. Clones are the same.
#[derive(Clone)]
pub(crate) struct Webhooks {
    pub(crate) store: Arc<dyn Engine>,
    pub(crate) control: Arc<dyn ControlStore>,
    pub(crate) cluster: Cluster,
    pub(crate) serve: LiveConfig,
    pub(crate) network: NetworkRules,
    /// The URL of the daemon's own port.
    pub(crate) own_url: Arc<OnceLock<String>>,
    pub(crate) vault: Arc<dyn Vault>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The time before any job resumed, from which a new endpoint gets events.
    pub(crate) started_at: Timestamp,
}

impl Webhooks {
    /// Reads the URL and the secrets of an endpoint.
    pub(super) async fn target(&self, config: &WebhookConfig) -> Result<(Url, Secrets), String> {
        let vault = Arc::clone(&self.vault);
        let url = match config.url.parse::<SecretRef>() {
            Ok(secret) => tokio::task::spawn_blocking(move || vault.value(&secret))
                .await
                .map_err(|error| error.to_string())??,
            Err(_) => config.url.clone(),
        };
        Ok((
            WebhookConfig::checked_url(&url, &self.network)?,
            Secrets::read(&self.vault, &config.secrets, SignatureForm::Standard).await?,
        ))
    }
}

/// A message with its attempts so far.
#[derive(Serialize, Deserialize)]
struct Delivery {
    message: Message,
    attempts: u32,
    first_at: Timestamp,
}

impl Delivery {
    /// Returns the time of the attempt after a failed one; `None` if the message is abandoned.
    fn next_attempt(&self, now: Timestamp, retry_after_seconds: u64) -> Option<Timestamp> {
        let seconds = (2 << self.attempts.min(12))
            .max(retry_after_seconds)
            .min(BACKOFF_SECONDS_MAX);
        (now.0 <= self.first_at.0 + RETRY_MS_MAX).then_some(Timestamp(now.0 + seconds * 1000))
    }
}

/// A failed attempt.
#[derive(Clone, Default)]
struct Failure {
    problem: String,
    /// The response's status, if there was one.
    status: Option<StatusCode>,
    retry_after_seconds: u64,
    /// Whether it concerns only this message: the endpoint was reached.
    is_own: bool,
}

struct Sender<'a> {
    service: &'a Webhooks,
    name: &'a str,
    config: &'a WebhookConfig,
    client: Result<Client, String>,
    cursor: Cursor,
    /// The version and content of the cursor's row.
    saved: (u64, Cursor),
    scans: Scans,
    /// The last frame that was handled, for each job of the last scan.
    seqs: HashMap<JobId, u64>,
    /// A failure to connect in this round. Further messages are stored for a retry at once.
    outage: Option<Failure>,
}

/// Sends to one endpoint for as long as it is polled. A new endpoint gets the events from `since` on.
pub(super) async fn run(service: &Webhooks, name: &str, config: &WebhookConfig, since: Timestamp) {
    let mut sender = Sender {
        service,
        name,
        config,
        client: http_client(&service.network, None),
        cursor: Cursor {
            until: since,
            ..Cursor::default()
        },
        saved: Default::default(),
        scans: Scans::default(),
        seqs: HashMap::new(),
        outage: None,
    };
    let mut has_warned = false;
    loop {
        let round = sender.round().await;
        if let Err(error) = &round {
            sender.scans.interrupted();
            if !has_warned {
                warn!(endpoint = name, %error, "cannot read the events for a webhook endpoint; retrying");
            }
        }
        has_warned = round.is_err();
        sleep(round.unwrap_or_default().clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Returns the rows of an endpoint's retries, the earliest due first.
pub(super) async fn retries(
    control: &dyn ControlStore,
    name: &str,
    rows_max: usize,
) -> Result<Vec<ControlRow>, StoreError> {
    let prefix = format!("{name}/");
    let mut rows = control.list(SPACE, prefix.clone(), rows_max).await?;
    rows.retain(|row| row.name.starts_with(&prefix));
    Ok(rows)
}

impl Sender<'_> {
    /// Handles new events and due retries, and returns the pause until the next round.
    async fn round(&mut self) -> Result<Duration, StoreError> {
        let Webhooks {
            store,
            control,
            clock,
            ..
        } = self.service;
        if self.saved.0 == 0 {
            if let (version, Some(cursor)) = rows::load::<Cursor>(&**control, SPACE, self.name).await? {
                (self.saved, self.cursor) = ((version, cursor.clone()), cursor);
            }
            self.save().await?;
        }
        self.outage = None;
        let start = (clock.mono(), clock.now());
        store.writes().await?;
        let searching = clock.mono();
        let jobs = store.changed_since(self.cursor.until).await?;
        let pause = clock.mono().saturating_sub(searching) * PAUSE_FACTOR;
        if clock.mono() > start.0 + SEARCH_TIME_MAX {
            self.scans.interrupted();
        }
        let (mut seqs, mut messages) = (HashMap::new(), Vec::new());
        for job_id in jobs {
            match self.scan(job_id, &mut messages).await {
                Ok(seq) => drop(seqs.insert(job_id, seq)),
                Err(error @ StoreError::Corrupt { .. }) => {
                    debug!(%job_id, %error, "cannot read a job's events for webhooks");
                }
                Err(error) => return Err(error),
            }
            if messages.len() >= BATCH {
                self.deliver_new(std::mem::take(&mut messages)).await?;
            }
        }
        self.deliver_new(messages).await?;
        self.seqs = seqs;
        self.scans.succeeded(start, &mut self.cursor);
        self.retry().await?;
        self.save().await?;
        Ok(pause)
    }

    /// Collects the unhandled messages of a job, and returns its last frame.
    async fn scan(&self, job_id: JobId, messages: &mut Vec<Message>) -> Result<u64, StoreError> {
        let Webhooks {
            store,
            serve,
            own_url,
            ..
        } = self.service;
        let Some(job) = store.job(job_id).await? else {
            return Ok(0);
        };
        if self
            .config
            .tenant
            .as_ref()
            .is_some_and(|tenant| *tenant != job.tenant)
            || job_id.is_shadow()
            || job_id.is_child()
        {
            return Ok(job.seq);
        }
        let url = serve.now().url_or(own_url.get().map(String::as_str));
        let (known, mut last, mut notices) =
            (self.seqs.get(&job_id).copied().unwrap_or(0), job.seq, Vec::new());
        // Backwards, so that a long journal is read only as far as the cursor.
        while last > known {
            let count = READ_FRAMES.min(last - known);
            last -= count;
            let frames = store
                .frames(job_id, last + 1, usize::try_from(count).unwrap_or(1))
                .await?;
            let new = frames.iter().filter(|frame| frame.at >= self.cursor.until);
            notices.splice(
                0..0,
                new.flat_map(|frame| events::notices(&job, frame, url.as_deref())),
            );
            if frames.first().is_none_or(|frame| frame.at < self.cursor.until) {
                break;
            }
        }
        if job.effects.in_doubt > 0 && job.seq > known {
            let filter = CallFilter {
                job_id: Some(job_id),
                state: Some(CallState::InDoubt),
                rows_max: usize::MAX,
                ..CallFilter::default()
            };
            let calls = store.calls(filter).await?;
            let new = calls.iter().filter(|call| call.updated_at >= self.cursor.until);
            notices.extend(new.map(|call| events::of_doubt(&job, call, url.as_deref())));
            notices.sort_by_key(|notice| notice.message.at);
        }
        for notice in notices {
            let is_repeat =
                notice.waiting.is_some() && messages.iter().any(|known| known.id == notice.message.id);
            if !is_repeat && self.wants(&job, &notice).await? {
                messages.push(notice.message);
            }
        }
        Ok(job.seq)
    }

    async fn wants(&self, job: &JobRow, notice: &Notice) -> Result<bool, StoreError> {
        if !self.accepts(&notice.message) || self.cursor.has_handled(events::hash(&notice.message.id)) {
            return Ok(false);
        }
        let Some(call_id) = notice.waiting else {
            return Ok(true);
        };
        let filter = CallFilter {
            job_id: Some(job.job_id),
            id_prefix: Some(call_id.to_string()),
            ..CallFilter::default()
        };
        let calls = self.service.store.calls(filter).await?;
        Ok(calls.iter().any(|call| call.state == CallState::Waiting))
    }

    /// Returns whether the endpoint, as it is configured now, takes a message.
    fn accepts(&self, message: &Message) -> bool {
        let WebhookConfig {
            url,
            events: kinds,
            tenant,
            ..
        } = self.config;
        (kinds.is_empty() || kinds.contains(&message.kind))
            && tenant.as_ref().is_none_or(|tenant| *tenant == message.tenant)
            && self.cursor.gone != Some(events::hash(url))
    }

    async fn deliver_new(&mut self, messages: Vec<Message>) -> Result<(), StoreError> {
        for batch in messages.chunks(BATCH) {
            let first_at = self.service.clock.now();
            let deliveries = batch.iter().map(|message| Delivery {
                message: message.clone(),
                attempts: 0,
                first_at,
            });
            self.deliver(deliveries.collect()).await?;
            for message in batch {
                self.cursor.add_handled(message.at, events::hash(&message.id));
            }
            self.save().await?;
        }
        Ok(())
    }

    async fn retry(&mut self) -> Result<(), StoreError> {
        let Webhooks { control, clock, .. } = self.service;
        let (mut due, now) = (
            retries(&**control, self.name, RETRIES_MAX).await?,
            format!("{}/{:016x}", self.name, clock.now().0),
        );
        due.retain(|row| row.name < now);
        for batch in due.chunks(BATCH) {
            if self.outage.is_some() {
                break;
            }
            let deliveries = batch
                .iter()
                .filter_map(|row| serde_json::from_slice::<Delivery>(&row.value).ok());
            self.deliver(
                deliveries
                    .filter(|delivery| self.accepts(&delivery.message))
                    .collect(),
            )
            .await?;
            for row in batch {
                control.remove(SPACE, row.name.clone(), row.version).await?;
            }
        }
        Ok(())
    }

    /// Attempts each delivery, and stores a retry for those that fail.
    async fn deliver(&mut self, deliveries: Vec<Delivery>) -> Result<(), StoreError> {
        let target = self.service.target(self.config).await;
        let outcomes = join_all(
            deliveries
                .iter()
                .map(|delivery| self.attempt(&delivery.message, &target)),
        )
        .await;
        for (mut delivery, outcome) in deliveries.into_iter().zip(outcomes) {
            let Err(failure) = outcome else {
                metrics::webhook("delivered");
                self.cursor
                    .problem
                    .take_if(|_| self.cursor.gone != Some(events::hash(&self.config.url)));
                continue;
            };
            metrics::webhook("failed");
            if self.cursor.problem.replace(failure.problem.clone()).is_none() {
                warn!(
                    endpoint = self.name,
                    problem = failure.problem,
                    "a webhook delivery failed"
                );
            }
            let now = self.service.clock.now();
            if failure.status == Some(StatusCode::GONE) {
                self.cursor.gone = Some(events::hash(&self.config.url));
                self.cursor.problem =
                    Some("it responded with 410 and is disabled until its name or `url` changes".to_owned());
            } else if let Some(due) = delivery.next_attempt(now, failure.retry_after_seconds) {
                delivery.attempts += 1;
                let name = format!("{}/{:016x}/{}", self.name, due.0, delivery.message.id);
                rows::save(&*self.service.control, SPACE, (&name, 0), &delivery).await?;
            } else {
                metrics::webhook("abandoned");
                warn!(
                    endpoint = self.name,
                    id = delivery.message.id,
                    "abandoned a webhook after three days"
                );
            }
            if !failure.is_own {
                self.outage = Some(failure);
            }
        }
        Ok(())
    }

    async fn attempt(
        &self,
        message: &Message,
        target: &Result<(Url, Secrets), String>,
    ) -> Result<(), Failure> {
        if let Some(outage) = &self.outage {
            return Err(outage.clone());
        }
        let failure = |problem: &String| Failure {
            problem: problem.chars().take(300).collect(),
            ..Failure::default()
        };
        let client = self.client.as_ref().map_err(failure)?;
        let (url, secrets) = target.as_ref().map_err(failure)?;
        let body = if self.config.form == Some(MessageForm::Slack) {
            message.for_slack()
        } else {
            message.body.clone()
        };
        let seconds = (self.service.clock.now().0 / 1000).to_string();
        let request = client
            .post(url.clone())
            .timeout(REQUEST_TIMEOUT)
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", &message.id)
            .header(
                "webhook-signature",
                secrets.sign(&message.id, &seconds, body.as_bytes()),
            )
            .header("webhook-timestamp", seconds)
            .body(body);
        let response = request.send().await.map_err(|error| Failure {
            is_own: !error.is_connect(),
            ..failure(&cause_of(&error.without_url()))
        })?;
        if response.status().is_success() {
            return Ok(());
        }
        let retry_after = response
            .headers()
            .get(RETRY_AFTER)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        Err(Failure {
            problem: format!("it responded with {}", response.status()),
            status: Some(response.status()),
            retry_after_seconds: retry_after.unwrap_or(0),
            is_own: true,
        })
    }

    /// Writes the cursor, unless it has only advanced a little.
    async fn save(&mut self) -> Result<(), StoreError> {
        let ((version, saved), cursor) = (&self.saved, &self.cursor);
        let is_near = (saved.until.0..saved.until.0 + UNSAVED_MS_MAX).contains(&cursor.until.0);
        let is_same =
            (&saved.handled, &saved.problem, saved.gone) == (&cursor.handled, &cursor.problem, cursor.gone);
        if *version > 0 && is_near && is_same {
            return Ok(());
        }
        if rows::save(&*self.service.control, SPACE, (self.name, *version), cursor).await? {
            self.saved = (version + 1, cursor.clone());
            return Ok(());
        }
        // Another leader has written it, so the next round starts from there.
        self.saved.0 = 0;
        self.seqs.clear();
        Err(StoreError::LeaseLost)
    }
}

#[cfg(test)]
mod tests;
