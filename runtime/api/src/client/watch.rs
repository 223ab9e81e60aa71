//! A job as it goes on, over connections that may break.
//!
//! Each frame has a number, so a new connection begins behind the last one that was heard, and a watcher sees every frame
//! once. Pieces of answers that were sent in between are lost; what they add up to stands in a later frame.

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

/// Wait before the first new connection; each further one waits twice as long.
const WAIT: Duration = Duration::from_millis(100);

/// Longest wait between two tries.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// How long a daemon may be away that is started again.
const PATIENCE: Duration = Duration::from_mins(1);

/// Everything from a frame on, until the run of the job ends. Refused where the daemon does not let the watcher in.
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
        // It may be there in a moment.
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

/// One watcher of one job.
struct Watch {
    exchange: Exchange,
    job_id: JobId,
    /// The first frame that was not heard yet.
    next_seq: u64,
    /// Whether a frame was heard.
    has_heard: bool,
    /// Why the job waits, where that was told and no frame was heard since.
    delay: Option<Delay>,
    stream: Option<Stream>,
    /// Before the next connection; it begins anew with each event of a job that does not wait.
    wait: Duration,
}

/// What one connection brings.
enum Stream {
    /// Events.
    Open(Box<Connection>),
    /// Nothing: the job has ended, and all of it was heard.
    Over,
}

/// An answer that goes on.
struct Connection {
    response: Response,
    /// What was read of it.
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

    /// Asks for what follows.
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

    /// Waits for a daemon that is away, and gives up where that takes too long.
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

    /// What an event tells; nothing where it is one of a newer daemon, or a frame that was heard before.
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

    /// Tells once why the job waits: each new connection is told it again.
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

/// How a job stands of which nothing more is sent.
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

/// The next event of a connection; nothing where it has ended without a last word.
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

/// Whether the daemon may answer in a moment: it is started again, has as many connections as it may, or is a node of a
/// cluster that waits for its database or its lease.
fn is_passing(problem: &UserError) -> bool {
    [
        &codes::SERVER_AWAY,
        &codes::SERVER_BUSY,
        &codes::DATABASE_UNAVAILABLE,
        &codes::OWNER_CHANGED,
    ]
    .contains(&problem.code)
}
