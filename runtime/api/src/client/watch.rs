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
use anthill_contracts::ports::colony::{JobUpdates, JobView};
use futures::stream;
use reqwest::{Method, Response, StatusCode};
use serde::de::DeserializeOwned;

use super::events::{Event, EventReader};
use super::exchange::Exchange;
use crate::wire::{
    DELAY_EVENT, Delay, END_EVENT, FRAME_EVENT, LAST_EVENT_ID, LIVE_EVENT, LivePiece, RowsQuery,
};

/// The delay before the first reconnection. It doubles with each further attempt.
const WAIT: Duration = Duration::from_millis(100);

const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// The time for which reconnection is attempted, which allows for a restart of the daemon.
const PATIENCE: Duration = Duration::from_mins(1);

/// Streams a job's updates from `from_seq` until its run ends. Fails if the daemon rejects the request.
pub(super) async fn updates(
    exchange: Exchange,
    job_id: JobId,
    from_seq: u64,
) -> Result<JobUpdates, UserError> {
    let mut watch = Watch {
        exchange,
        job_id,
        next_seq: from_seq.max(1),
        has_heard: false,
        delay: None,
        stream: None,
        wait: WAIT,
    };
    match watch.connect().await {
        // The stream retries transient errors.
        Err(problem) if is_passing(&problem) => {}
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
struct Watch {
    exchange: Exchange,
    job_id: JobId,
    /// The first frame that has not been received yet.
    next_seq: u64,
    has_heard: bool,
    /// The reason why the job is delayed, if one was reported since the last frame.
    delay: Option<Delay>,
    stream: Option<Stream>,
    /// The delay before the next connection. Any event other than a delay notice resets it.
    wait: Duration,
}

/// The result of connecting.
enum Stream {
    Open(Box<Connection>),
    /// The job has ended, and all its frames have been received.
    Over,
}

/// An open event stream and its parser.
struct Connection {
    response: Response,
    events: EventReader,
}

impl Watch {
    async fn next(&mut self) -> Result<JobUpdate, UserError> {
        loop {
            let event = match &mut self.stream {
                Some(Stream::Open(connection)) => next_event(&self.exchange, connection).await,
                Some(Stream::Over) => match end_of(&self.exchange, self.job_id).await {
                    Err(problem) if is_passing(&problem) => Ok(None),
                    end => return Ok(JobUpdate::Ended(end?)),
                },
                None => {
                    self.connect_again().await?;
                    continue;
                }
            };
            match event {
                Ok(Some(event)) => {
                    if event.name != DELAY_EVENT {
                        self.wait = WAIT;
                    }
                    if let Some(update) = self.update_of(&event)? {
                        return Ok(update);
                    }
                }
                Ok(None) => self.stream = None,
                Err(problem) if is_passing(&problem) => self.stream = None,
                Err(problem) => return Err(problem),
            }
        }
    }

    /// Requests the events from the next frame on.
    async fn connect(&mut self) -> Result<(), UserError> {
        let from = Some(self.next_seq).filter(|_| !self.has_heard);
        let path = format!("/v1/jobs/{}/events", self.job_id);
        let mut request = self.exchange.get(&path, &RowsQuery { from, limit: None })?;
        if self.has_heard {
            request = request.header(LAST_EVENT_ID, self.next_seq - 1);
        }
        let response = self.exchange.send(request).await?;
        self.stream = Some(if response.status() == StatusCode::NO_CONTENT {
            Stream::Over
        } else {
            let events = EventReader::default();
            Stream::Open(Box::new(Connection { response, events }))
        });
        Ok(())
    }

    /// Reconnects with exponential backoff, and gives up after [`PATIENCE`].
    async fn connect_again(&mut self) -> Result<(), UserError> {
        let job_id = self.job_id;
        let trying = async {
            let mut is_reported = false;
            loop {
                tokio::time::sleep(self.wait).await;
                self.wait = (self.wait * 2).min(LONGEST_WAIT);
                match self.connect().await {
                    Err(problem) if is_passing(&problem) => {
                        if !std::mem::replace(&mut is_reported, true) {
                            let seconds = PATIENCE.as_secs();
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
        let outcome = tokio::time::timeout(PATIENCE, trying).await;
        outcome.unwrap_or_else(|_| {
            let seconds = PATIENCE.as_secs();
            Err(self.exchange.away(&format!(
                "it was unavailable for {seconds} seconds while watching {job_id}"
            )))
        })
    }

    /// Converts an event into an update. Returns `None` for an unknown kind, which a newer daemon may send, and for a
    /// duplicate.
    fn update_of(&mut self, event: &Event) -> Result<Option<JobUpdate>, UserError> {
        Ok(match event.name.as_str() {
            FRAME_EVENT => self.frame(self.read(event)?)?,
            LIVE_EVENT => {
                let LivePiece { task_id, delta } = self.read(event)?;
                Some(JobUpdate::Live { task_id, delta })
            }
            DELAY_EVENT => self.delay(self.read(event)?),
            END_EVENT => Some(JobUpdate::Ended(self.read(event)?)),
            _ => None,
        })
    }

    fn read<T: DeserializeOwned>(&self, event: &Event) -> Result<T, UserError> {
        serde_json::from_slice(&event.data).map_err(|error| self.exchange.not_understood(&error))
    }

    /// Reports each reason for a delay once, although the daemon repeats it on every new connection.
    fn delay(&mut self, delay: Delay) -> Option<JobUpdate> {
        if self.delay.as_ref() == Some(&delay) {
            return None;
        }
        let why = delay.why.clone();
        self.delay = Some(delay);
        Some(JobUpdate::Delayed { why })
    }

    fn frame(&mut self, frame: Frame) -> Result<Option<JobUpdate>, UserError> {
        if frame.seq > self.next_seq {
            let gap = format!("received frame {}, expected frame {}", frame.seq, self.next_seq);
            return Err(self.exchange.not_understood(&gap));
        }
        if frame.seq < self.next_seq {
            return Ok(None);
        }
        self.next_seq = frame.seq + 1;
        self.has_heard = true;
        self.delay = None;
        Ok(Some(JobUpdate::Events(Arc::new(frame.into()))))
    }
}

/// Fetches the outcome of a job that has no more events.
async fn end_of(exchange: &Exchange, job_id: JobId) -> Result<JobEnd, UserError> {
    let request = exchange.request(Method::GET, &format!("/v1/jobs/{job_id}"));
    let row = exchange.answer::<JobView>(request).await?.row;
    Ok(JobEnd {
        status: row.status,
        reason: row.reason,
        detail: row.detail.unwrap_or_default(),
        output: row.output,
        problem: None,
    })
}

/// Returns the next event, or `None` if the stream ended without a final event.
async fn next_event(exchange: &Exchange, connection: &mut Connection) -> Result<Option<Event>, UserError> {
    let Connection { response, events } = connection;
    loop {
        if let Some(event) = events.take() {
            return Ok(Some(event));
        }
        let Some(bytes) = exchange.chunk(response).await? else {
            return Ok(None);
        };
        let taken = events.push(&bytes);
        taken.map_err(|error| exchange.not_understood(&error))?;
    }
}

/// Whether an error is transient: the daemon is restarting, has reached its connection limit, or is a cluster node that
/// waits for its database or its lease.
fn is_passing(problem: &UserError) -> bool {
    [
        &codes::SERVER_AWAY,
        &codes::SERVER_BUSY,
        &codes::DATABASE_UNAVAILABLE,
        &codes::OWNER_CHANGED,
    ]
    .contains(&problem.code)
}
