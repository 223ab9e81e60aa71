//! Streams a job's updates, reconnecting if the connection breaks.
//!
//! Frames are numbered, so a new connection starts after the last frame received, and a watcher sees each frame exactly
//! once. Partial model output that was sent in between is lost, but a later frame contains the complete response.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::run::{JobEnd, JobUpdate};
use anthill_contracts::ports::services::{JobUpdates, JobView};
use futures::stream;
use reqwest::{Method, Response, StatusCode};
use serde::de::DeserializeOwned;

use super::events::{Event, EventReader};
use super::transport::DaemonTransport;
use crate::wire::{
    DELAY_EVENT, Delay, END_EVENT, FRAME_EVENT, LAST_EVENT_ID, LIVE_EVENT, LiveChunk, RowsQuery,
};

/// The delay before the first reconnection. It doubles with each further attempt.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);

const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// The time for which reconnection is attempted, which allows for a restart of the daemon.
const RECONNECT_TIMEOUT: Duration = Duration::from_mins(1);

/// Streams a job's updates from `from_seq` until its run ends. Fails if the daemon rejects the request.
pub(super) async fn watch_job(
    transport: DaemonTransport,
    job_id: JobId,
    from_seq: u64,
) -> Result<JobUpdates, UserError> {
    let mut watch = RemoteJobWatcher {
        transport,
        job_id,
        next_seq: from_seq.max(1),
        has_received_frame: false,
        delay: None,
        stream: None,
        retry_delay: RETRY_DELAY_MIN,
    };
    match watch.connect().await {
        // Ignore a transient error here: the stream reconnects when it is first polled.
        Err(problem) if is_transient(&problem) => {}
        connected => connected?,
    }
    Ok(Box::pin(stream::unfold(Some(watch), |watch| async move {
        let mut watch = watch?;
        let update = watch.next().await;
        let is_last = matches!(update, Ok(JobUpdate::Ended(_)) | Err(_));
        Some((update, (!is_last).then_some(watch)))
    })))
}

/// The state of one job's update stream, across connections.
struct RemoteJobWatcher {
    transport: DaemonTransport,
    job_id: JobId,
    /// The first frame that has not been received yet.
    next_seq: u64,
    has_received_frame: bool,
    /// The reason why the job is delayed, if one was reported since the last frame.
    delay: Option<Delay>,
    stream: Option<WatchStream>,
    /// The backoff before the next connection attempt. Any event other than a `Delay` notice resets it.
    retry_delay: Duration,
}

/// The result of connecting.
enum WatchStream {
    Open(Box<EventConnection>),
    /// The job has ended, and all its frames have been received.
    Finished,
}

/// An open event stream and its parser.
struct EventConnection {
    response: Response,
    events: EventReader,
}

impl RemoteJobWatcher {
    async fn next(&mut self) -> Result<JobUpdate, UserError> {
        loop {
            let event = match &mut self.stream {
                Some(WatchStream::Open(connection)) => next_event(&self.transport, connection).await,
                Some(WatchStream::Finished) => match fetch_end(&self.transport, self.job_id).await {
                    Err(problem) if is_transient(&problem) => Ok(None),
                    end => return Ok(JobUpdate::Ended(end?)),
                },
                None => {
                    self.reconnect().await?;
                    continue;
                }
            };
            match event {
                Ok(Some(event)) => {
                    if event.name != DELAY_EVENT {
                        self.retry_delay = RETRY_DELAY_MIN;
                    }
                    if let Some(update) = self.handle_event(&event)? {
                        return Ok(update);
                    }
                }
                Ok(None) => self.stream = None,
                Err(problem) if is_transient(&problem) => self.stream = None,
                Err(problem) => return Err(problem),
            }
        }
    }

    /// Requests the events from the next frame on.
    async fn connect(&mut self) -> Result<(), UserError> {
        let from = (!self.has_received_frame).then_some(self.next_seq);
        let path = format!("/v1/jobs/{}/events", self.job_id);
        let mut request = self.transport.get(&path, &RowsQuery { from, limit: None })?;
        if self.has_received_frame {
            request = request.header(LAST_EVENT_ID, self.next_seq - 1);
        }
        let response = self.transport.send(request).await?;
        self.stream = Some(if response.status() == StatusCode::NO_CONTENT {
            WatchStream::Finished
        } else {
            let events = EventReader::default();
            WatchStream::Open(Box::new(EventConnection { response, events }))
        });
        Ok(())
    }

    /// Reconnects with exponential backoff, and gives up after [`RECONNECT_TIMEOUT`].
    async fn reconnect(&mut self) -> Result<(), UserError> {
        let job_id = self.job_id;
        let trying = async {
            let mut is_reported = false;
            loop {
                tokio::time::sleep(self.retry_delay).await;
                self.retry_delay = (self.retry_delay * 2).min(RETRY_DELAY_MAX);
                match self.connect().await {
                    Err(problem) if is_transient(&problem) => {
                        if !std::mem::replace(&mut is_reported, true) {
                            let seconds = RECONNECT_TIMEOUT.as_secs();
                            tracing::warn!(target: "anthill_notice", %job_id, "the daemon is unavailable; reconnecting for up to {seconds} seconds");
                        }
                    }
                    Ok(()) if is_reported => {
                        tracing::warn!(target: "anthill_notice", %job_id, "reconnected to the daemon");
                        return Ok(());
                    }
                    outcome => return outcome,
                }
            }
        };
        let outcome = tokio::time::timeout(RECONNECT_TIMEOUT, trying).await;
        outcome.unwrap_or_else(|_| {
            let seconds = RECONNECT_TIMEOUT.as_secs();
            Err(self.transport.unavailable_error(&format!(
                "it was unavailable for {seconds} seconds while watching {job_id}"
            )))
        })
    }

    /// Converts an event into an update. Returns `None` for an unknown kind, which a newer daemon may send, and for a
    /// duplicate.
    fn handle_event(&mut self, event: &Event) -> Result<Option<JobUpdate>, UserError> {
        Ok(match event.name.as_str() {
            FRAME_EVENT => self.handle_frame(self.parse(event)?)?,
            LIVE_EVENT => {
                let LiveChunk { task_id, delta } = self.parse(event)?;
                Some(JobUpdate::Live { task_id, delta })
            }
            DELAY_EVENT => self.handle_delay(self.parse(event)?),
            END_EVENT => Some(JobUpdate::Ended(self.parse(event)?)),
            _ => None,
        })
    }

    fn parse<T: DeserializeOwned>(&self, event: &Event) -> Result<T, UserError> {
        serde_json::from_slice(&event.data).map_err(|error| self.transport.invalid_response(&error))
    }

    /// Reports each reason for a delay once, although the daemon repeats it on every new connection.
    fn handle_delay(&mut self, delay: Delay) -> Option<JobUpdate> {
        if self.delay.as_ref() == Some(&delay) {
            return None;
        }
        let why = delay.why.clone();
        self.delay = Some(delay);
        Some(JobUpdate::Delayed { why })
    }

    fn handle_frame(&mut self, frame: Frame) -> Result<Option<JobUpdate>, UserError> {
        if frame.seq > self.next_seq {
            let gap = format!("received frame {}, expected frame {}", frame.seq, self.next_seq);
            return Err(self.transport.invalid_response(&gap));
        }
        if frame.seq < self.next_seq {
            return Ok(None);
        }
        self.next_seq = frame.seq + 1;
        self.has_received_frame = true;
        self.delay = None;
        Ok(Some(JobUpdate::Events(Arc::new(frame.into()))))
    }
}

/// Fetches the outcome of a job that has no more events.
async fn fetch_end(exchange: &DaemonTransport, job_id: JobId) -> Result<JobEnd, UserError> {
    let request = exchange.request(Method::GET, &format!("/v1/jobs/{job_id}"));
    let row = exchange.fetch_json::<JobView>(request).await?.row;
    Ok(JobEnd {
        status: row.status,
        reason: row.reason,
        detail: row.detail.unwrap_or_default(),
        output: row.output,
        problem: None,
    })
}

/// Returns the next event, or `None` if the stream ended without a final event.
async fn next_event(
    exchange: &DaemonTransport,
    connection: &mut EventConnection,
) -> Result<Option<Event>, UserError> {
    let EventConnection { response, events } = connection;
    loop {
        if let Some(event) = events.pop() {
            return Ok(Some(event));
        }
        let Some(bytes) = exchange.next_chunk(response).await? else {
            return Ok(None);
        };
        let taken = events.push(&bytes);
        taken.map_err(|error| exchange.invalid_response(&error))?;
    }
}

/// Whether an error is transient: the daemon is restarting, has reached its connection limit, or is a cluster node that
/// waits for its database or its lease.
fn is_transient(problem: &UserError) -> bool {
    [
        &codes::SERVER_AWAY,
        &codes::SERVER_BUSY,
        &codes::DATABASE_UNAVAILABLE,
        &codes::OWNER_CHANGED,
    ]
    .contains(&problem.code)
}
