//! The sender of one endpoint, which delivers the messages of the shared scan and retries failed deliveries.
//!
//! The cursor moves past an event once it is delivered or its retry is stored, so a rejected message does not
//! delay the others.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anthill_contracts::fault::FaultKind;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::secret::{SecretRef, Vault};
use anthill_endpoint::http::root_cause;
use anthill_store::Engine;
use anthill_text::network::NetworkRules;
use anthill_tools::toolbox::http_client;
use futures::future::{join, join_all};
use reqwest::header::{CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, StatusCode, Url};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;
use tokio::time::sleep;
use tracing::warn;

use super::cursor::WebhookCursor;
use super::events::{self, WebhookMessage};
use super::scanner::{PAUSE_MIN, ScanFeed, ScanFeedItem, ScanProgress, WebhookScanner};
use crate::config::{LiveConfig, MessageForm, SignatureForm, WebhookConfig};
use crate::metrics;
use crate::services::cluster::Cluster;
use crate::services::rows;
use crate::services::signing::WebhookSecrets;

const SPACE: ControlSpace = ControlSpace::Webhooks;

/// How far a cursor may advance, in milliseconds, before it is saved even though nothing else has changed.
const UNSAVED_MS_MAX: u64 = 60_000;

/// Replaces [`UNSAVED_MS_MAX`] if no journal has grown since the saved position.
const IDLE_UNSAVED_MS_MAX: u64 = 6 * 3_600_000;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum number of requests in flight.
const BATCH: usize = 16;

/// Maximum number of failed deliveries that are retried after each scan.
const RETRIES_MAX: usize = 256;

/// The maximum delay between two attempts, in seconds.
const BACKOFF_SECONDS_MAX: u64 = 3600;

/// The time after its first attempt at which a message is abandoned, in milliseconds.
pub(super) const RETRY_MS_MAX: u64 = 3 * 24 * 3_600_000;

/// The service that sends outgoing webhooks. Clones share their state.
#[derive(Clone)]
pub(crate) struct WebhookService {
    pub(crate) store: Arc<dyn Engine>,
    pub(crate) control: Arc<dyn ControlStore>,
    pub(crate) cluster: Cluster,
    pub(crate) serve: LiveConfig,
    pub(crate) network: NetworkRules,
    /// The URL on which the daemon itself listens.
    pub(crate) own_url: Arc<OnceLock<String>>,
    pub(crate) vault: Arc<dyn Vault>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The daemon's start time, before any job resumed. A new endpoint gets the events since then.
    pub(crate) started_at: Timestamp,
}

impl WebhookService {
    /// Reads the URL and the secrets of an endpoint.
    pub(super) async fn load_target(&self, config: &WebhookConfig) -> Result<(Url, WebhookSecrets), String> {
        let vault = Arc::clone(&self.vault);
        let url = match config.url.parse::<SecretRef>() {
            Ok(secret) => tokio::task::spawn_blocking(move || vault.value(&secret))
                .await
                .map_err(|error| error.to_string())??,
            Err(_) => config.url.clone(),
        };
        Ok((
            WebhookConfig::parse_allowed_url(&url, &self.network)?,
            WebhookSecrets::read(&self.vault, &config.secrets, SignatureForm::Standard).await?,
        ))
    }
}

/// A message with its attempts so far.
#[derive(Serialize, Deserialize)]
struct WebhookDelivery {
    message: WebhookMessage,
    attempts: u32,
    first_at: Timestamp,
}

impl WebhookDelivery {
    /// Returns the time of the next attempt after a failure, or `None` if the message is abandoned.
    fn next_attempt(&self, now: Timestamp, retry_after_seconds: u64) -> Option<Timestamp> {
        let seconds = (2 << self.attempts.min(12))
            .max(retry_after_seconds)
            .min(BACKOFF_SECONDS_MAX);
        (now.0 <= self.first_at.0 + RETRY_MS_MAX).then_some(Timestamp(now.0 + seconds * 1000))
    }
}

/// A failed attempt.
#[derive(Clone, Default)]
struct DeliveryFailure {
    problem: String,
    /// The response's status, if there was one.
    status: Option<StatusCode>,
    retry_after_seconds: u64,
    /// Whether the failure concerns only this message, because the endpoint was reached.
    is_message_specific: bool,
}

struct EndpointSender<'a> {
    service: &'a WebhookService,
    name: &'a str,
    config: &'a WebhookConfig,
    client: Result<Client, String>,
    cursor: WebhookCursor,
    /// The version and content of the cursor's row.
    saved: (u64, WebhookCursor),
    feed: &'a ScanFeed,
    items: broadcast::Receiver<ScanFeedItem>,
    /// Whether the sender has missed part of the feed.
    is_behind: bool,
    /// The time of the latest frame in any journal.
    latest: Timestamp,
    /// New messages that wait for the rest of their batch.
    batch: Vec<WebhookMessage>,
    /// The earliest time at which a retry may be due; `None` if there are no retries.
    retry_at: Option<Timestamp>,
    /// A connection failure since the last scan. While it is set, messages are not sent but stored for a later retry.
    outage: Option<DeliveryFailure>,
}

/// Sends to these endpoints for as long as it is polled. A new endpoint gets the events from `since` on.
pub(super) async fn run(
    service: &WebhookService,
    endpoints: &BTreeMap<String, WebhookConfig>,
    since: Timestamp,
) {
    let feed = ScanFeed::new();
    let mut senders = Vec::new();
    for (name, config) in endpoints {
        let mut sender = EndpointSender {
            service,
            name,
            config,
            client: http_client(&service.network, None),
            cursor: WebhookCursor {
                until: since,
                ..WebhookCursor::default()
            },
            saved: Default::default(),
            feed: &feed,
            items: feed.items.subscribe(),
            is_behind: false,
            latest: Timestamp::default(),
            batch: Vec::new(),
            retry_at: None,
            outage: None,
        };
        while let Err(error) = sender.load().await {
            // A corrupt row must not stop the other endpoints.
            if error.fault() != FaultKind::Transient {
                sender.is_behind = true;
                break;
            }
            sleep(PAUSE_MIN).await;
        }
        senders.push(sender);
    }
    let Some(earliest) = senders.iter().map(|sender| sender.cursor.until).min() else {
        return;
    };
    let tenants = endpoints.values().map(|config| config.tenant.clone()).collect();
    let scanning = feed.run(WebhookScanner::new(service, tenants, earliest));
    join(scanning, join_all(senders.into_iter().map(EndpointSender::run))).await;
}

/// Returns the rows of an endpoint's retries, the earliest due first.
pub(super) async fn list_retries(
    control: &dyn ControlStore,
    name: &str,
    rows_max: usize,
) -> Result<Vec<ControlRow>, StoreError> {
    let prefix = format!("{name}/");
    let mut rows = control.list(SPACE, prefix.clone(), rows_max).await?;
    rows.retain(|row| row.name.starts_with(&prefix));
    Ok(rows)
}

/// Returns the time in the name of a retry's row.
fn due_time(row: &ControlRow) -> Timestamp {
    let digits = row.name.split('/').nth(1).unwrap_or_default();
    Timestamp(u64::from_str_radix(digits, 16).unwrap_or_default())
}

impl EndpointSender<'_> {
    async fn run(mut self) {
        let mut has_warned = false;
        loop {
            let round = self.run_round().await;
            if let Err(error) = &round {
                if !has_warned {
                    warn!(endpoint = self.name, %error, "cannot send to a webhook endpoint; retrying");
                }
                self.is_behind = true;
                sleep(PAUSE_MIN).await;
            }
            has_warned = round.is_err();
        }
    }

    /// Reads the cursor's row, or creates it.
    async fn load(&mut self) -> Result<(), StoreError> {
        if let (version, Some(cursor)) =
            rows::load::<WebhookCursor>(&*self.service.control, SPACE, self.name).await?
        {
            self.saved = (version, cursor.clone());
            self.cursor = cursor;
        }
        self.retry_at = Some(Timestamp::default());
        self.save().await
    }

    /// Handles the messages of one scan, and the due retries.
    async fn run_round(&mut self) -> Result<(), StoreError> {
        if self.saved.0 == 0 {
            self.load().await?;
        }
        self.outage = None;
        let progress = loop {
            if self.is_behind {
                break self.catch_up().await?;
            }
            match self.items.recv().await {
                Ok(ScanFeedItem::Messages(messages)) => self.enqueue(&messages).await?,
                Ok(ScanFeedItem::End(progress)) => break progress,
                Err(_) => self.is_behind = true,
            }
        };
        self.deliver_batch().await?;
        self.latest = progress.latest;
        // A new endpoint's cursor may be ahead of the scan, and must not move back to it. It moves back only
        // if the clock was set back.
        let now = self.service.clock.now();
        self.cursor
            .advance(self.cursor.until.max(progress.until).min(now));
        self.retry().await?;
        self.save().await
    }

    /// Runs a separate scan from this endpoint's cursor, to recover the messages that it missed from the shared scan.
    async fn catch_up(&mut self) -> Result<ScanProgress, StoreError> {
        self.items = self.feed.items.subscribe();
        self.batch.clear();
        let progress = *self.feed.progress.borrow();
        let tenants = self.config.tenant.clone().map(|tenant| [tenant].into());
        let mut scanner = WebhookScanner::new(self.service, tenants, self.cursor.until);
        for job_id in scanner.changed_jobs().await? {
            let messages = scanner.messages(job_id).await?;
            self.enqueue(&messages).await?;
        }
        self.is_behind = false;
        Ok(progress)
    }

    /// Adds the messages that are new to the endpoint to the batch, and delivers full batches.
    async fn enqueue(&mut self, messages: &[WebhookMessage]) -> Result<(), StoreError> {
        for message in messages {
            if self.accepts(message)
                && message.at >= self.cursor.until
                && !self.cursor.has_handled(events::hash(&message.id))
            {
                self.batch.push(message.clone());
            }
            if self.batch.len() >= BATCH {
                self.deliver_batch().await?;
            }
        }
        Ok(())
    }

    /// Whether the endpoint's current configuration selects a message.
    fn accepts(&self, message: &WebhookMessage) -> bool {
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

    async fn deliver_batch(&mut self) -> Result<(), StoreError> {
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() {
            return Ok(());
        }
        let first_at = self.service.clock.now();
        let deliveries = batch.iter().map(|message| WebhookDelivery {
            message: message.clone(),
            attempts: 0,
            first_at,
        });
        self.deliver(deliveries.collect()).await?;
        for message in &batch {
            self.cursor.add_handled(message.at, events::hash(&message.id));
        }
        self.save().await
    }

    async fn retry(&mut self) -> Result<(), StoreError> {
        let WebhookService { control, clock, .. } = self.service;
        let now = clock.now();
        if self.retry_at.is_none_or(|at| at > now) {
            return Ok(());
        }
        let mut due = list_retries(&**control, self.name, RETRIES_MAX).await?;
        // If the first retry is already due, the next round lists the retries again.
        self.retry_at = due.first().map(due_time);
        due.retain(|row| due_time(row) <= now);
        for batch in due.chunks(BATCH) {
            if self.outage.is_some() {
                break;
            }
            let deliveries = batch
                .iter()
                .filter_map(|row| serde_json::from_slice::<WebhookDelivery>(&row.value).ok());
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

    /// Attempts each delivery, and stores a retry for each that fails.
    async fn deliver(&mut self, deliveries: Vec<WebhookDelivery>) -> Result<(), StoreError> {
        let target = self.service.load_target(self.config).await;
        let outcomes = join_all(
            deliveries
                .iter()
                .map(|delivery| self.attempt(&delivery.message, &target)),
        )
        .await;
        for (mut delivery, outcome) in deliveries.into_iter().zip(outcomes) {
            let Err(failure) = outcome else {
                metrics::record_webhook("delivered");
                self.cursor
                    .problem
                    .take_if(|_| self.cursor.gone != Some(events::hash(&self.config.url)));
                continue;
            };
            metrics::record_webhook("failed");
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
                self.retry_at = Some(self.retry_at.map_or(due, |at| at.min(due)));
                let name = format!("{}/{:016x}/{}", self.name, due.0, delivery.message.id);
                rows::save(&*self.service.control, SPACE, &name, 0, &delivery).await?;
            } else {
                metrics::record_webhook("abandoned");
                warn!(
                    endpoint = self.name,
                    id = delivery.message.id,
                    "abandoned a webhook after three days"
                );
            }
            if !failure.is_message_specific {
                self.outage = Some(failure);
            }
        }
        Ok(())
    }

    async fn attempt(
        &self,
        message: &WebhookMessage,
        target: &Result<(Url, WebhookSecrets), String>,
    ) -> Result<(), DeliveryFailure> {
        if let Some(outage) = &self.outage {
            return Err(outage.clone());
        }
        let failure = |problem: &String| DeliveryFailure {
            problem: problem.chars().take(300).collect(),
            ..DeliveryFailure::default()
        };
        let client = self.client.as_ref().map_err(failure)?;
        let (url, secrets) = target.as_ref().map_err(failure)?;
        let body = if self.config.form == Some(MessageForm::Slack) {
            message.slack_body()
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
        let response = request.send().await.map_err(|error| DeliveryFailure {
            is_message_specific: !error.is_connect(),
            ..failure(&root_cause(&error.without_url()))
        })?;
        if response.status().is_success() {
            return Ok(());
        }
        let retry_after = response
            .headers()
            .get(RETRY_AFTER)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        Err(DeliveryFailure {
            problem: format!("it responded with {}", response.status()),
            status: Some(response.status()),
            retry_after_seconds: retry_after.unwrap_or(0),
            is_message_specific: true,
        })
    }

    /// Saves the cursor, unless it has only advanced a little.
    async fn save(&mut self) -> Result<(), StoreError> {
        let (version, saved) = &self.saved;
        let cursor = &self.cursor;
        let unsaved_ms_max = if saved.until > self.latest {
            IDLE_UNSAVED_MS_MAX
        } else {
            UNSAVED_MS_MAX
        };
        let is_near = (saved.until.0..saved.until.0 + unsaved_ms_max).contains(&cursor.until.0);
        let is_same =
            (&saved.handled, &saved.problem, saved.gone) == (&cursor.handled, &cursor.problem, cursor.gone);
        if *version > 0 && is_near && is_same {
            return Ok(());
        }
        if rows::save(&*self.service.control, SPACE, self.name, *version, cursor).await? {
            self.saved = (version + 1, cursor.clone());
            return Ok(());
        }
        // Another leader has written the row, so the next round reloads it.
        self.saved.0 = 0;
        Err(StoreError::LeaseLost)
    }
}

#[cfg(test)]
mod tests;
