//! Measures many watchers of one job: whether each receives every event, their memory, and their effect on the job's
//! rate.
//!
//! The job is blocked until all watchers have connected, and the time that its tasks took from then on is
//! read from its journal. The watchers are raw connections that parse only event ids, because on one machine,
//! clients that decode every event would use more CPU than the daemon.

use std::path::Path;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::job::spec::JobSpec;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use serde_json::json;
use tally::EventTally;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{BenchHost, HostPair, ServeOptions, submit, wait_for_end};
use crate::bench::process::{peak_bytes_of, resident_bytes_of};
use crate::bench::{BenchOptions, SampleSpread, require_success};
use crate::boot::random;

mod tally;

/// The minimum ratio of the watched rate to the unwatched rate.
const TARGET_RATIO: f64 = 0.5;

const CONNECT_CONCURRENCY: usize = 64;

const READ_BUFFER_BYTES: usize = 16 * 1024;

/// The plan node whose tasks are measured.
const MEASURED_NODE: &str = "work";

/// The results for watchers of one job of many no-op tasks.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct WatchersCost {
    /// Number of concurrent watchers.
    pub clients: usize,
    /// Events that each watcher should have received, over all repetitions.
    pub events_for_each: u64,
    /// Summed over all watchers.
    pub events_missed: u64,
    /// Summed over all watchers.
    pub events_repeated: u64,
    /// Computed from the timestamps in the job's journal.
    pub unwatched_tasks_per_second: SampleSpread,
    pub watched_tasks_per_second: SampleSpread,
    /// The ratio of the watched rate to the unwatched rate, per repetition.
    pub ratio_to_unwatched: SampleSpread,
    /// The lower limit that `ratio_to_unwatched` should meet.
    pub ratio_to_unwatched_min: f64,
    /// The daemon's peak memory growth per watcher, including the memory of its jobs.
    pub bytes_per_watcher: f64,
}

/// The measurements of one job.
struct WatchersSample {
    tasks_per_second: f64,
    frames: u64,
    tallies: Vec<EventTally>,
}

/// Measures jobs alternately without and with watchers.
pub(super) async fn watchers(pair: &HostPair, options: &ServeOptions) -> Result<WatchersCost, UserError> {
    let process = pair.daemon.pid();
    // Warm up.
    run_job(pair, &options.common, 0).await?;
    let bytes_before = resident_bytes_of(&process);
    let mut turns = Vec::new();
    for _ in 0..options.common.repetitions {
        let unwatched = run_job(pair, &options.common, 0).await?;
        turns.push((unwatched, run_job(pair, &options.common, options.watchers).await?));
    }
    let grown = peak_bytes_of(&process) - bytes_before;
    let spread = |figure: fn(&(WatchersSample, WatchersSample)) -> f64| {
        SampleSpread::of(turns.iter().map(figure).collect())
    };
    let all = || {
        turns
            .iter()
            .flat_map(|(_, watched)| watched.tallies.iter().map(move |heard| (watched, heard)))
    };
    Ok(WatchersCost {
        clients: options.watchers,
        events_for_each: turns.iter().map(|(_, watched)| watched.frames).sum(),
        events_missed: all().map(|(watched, heard)| heard.missed(watched.frames)).sum(),
        events_repeated: all().map(|(_, heard)| heard.repeated()).sum(),
        unwatched_tasks_per_second: spread(|(unwatched, _)| unwatched.tasks_per_second),
        watched_tasks_per_second: spread(|(_, watched)| watched.tasks_per_second),
        ratio_to_unwatched: spread(|(unwatched, watched)| {
            watched.tasks_per_second / unwatched.tasks_per_second
        }),
        ratio_to_unwatched_min: TARGET_RATIO,
        bytes_per_watcher: grown / options.watchers as f64,
    })
}

/// Runs one job with this many watchers.
async fn run_job(
    pair: &HostPair,
    common: &BenchOptions,
    watchers: usize,
) -> Result<WatchersSample, UserError> {
    pair.server.hold();
    let job_id = submit(
        &pair.client,
        job_spec(common, &pair.documents_path(BenchHost::Daemon))?,
    )
    .await?;
    let connecting = stream::iter(0..watchers).map(|_| WatcherConnection::connect(pair, job_id));
    let connected: Vec<WatcherConnection> = connecting
        .buffer_unordered(CONNECT_CONCURRENCY)
        .try_collect()
        .await?;
    pair.server.release();
    let hearing = stream::iter(connected).map(WatcherConnection::read_to_end);
    let tallies = hearing.buffer_unordered(watchers.max(1)).try_collect().await?;
    require_success(wait_for_end(&pair.client, job_id).await?)?;
    let frames = pair.client.jobs.frames(job_id, 1, usize::MAX).await?;
    Ok(WatchersSample {
        tasks_per_second: common.n as f64 / measured_seconds(&frames),
        frames: frames.len() as u64,
        tallies,
    })
}

/// Returns a job whose measured tasks start only after an agent has received its model responses.
fn job_spec(common: &BenchOptions, documents: &Path) -> Result<JobSpec, UserError> {
    let items: Vec<String> = (0..common.n).map(|index| format!("item {index}")).collect();
    let spec = json!({
        "name": "watched",
        // Make each goal unique, or later jobs would reuse the first one's work.
        "goal": format!("look around, then do nothing ({:x})", random()),
        "shape": "plan",
        "model": "loopback/m",
        "inputs": [{ "path": documents }],
        "work": { "workers_max": common.parallel },
        "plan": { "nodes": [
            { "id": "begin", "kind": "agent", "role": "generalist" },
            { "id": "begun", "kind": "check", "deps": ["begin"] },
            { "id": MEASURED_NODE, "kind": "map", "items": items, "deps": ["begun"] },
            { "id": "joined", "kind": "join", "deps": [MEASURED_NODE] },
        ]},
    });
    serde_json::from_value(spec).map_err(|error| UserError::new(&codes::DEFECT, error))
}

/// Returns the time from the measured node's expansion to the last frame. At least 1 ms, the resolution of frame
/// timestamps.
fn measured_seconds(frames: &[Frame]) -> f64 {
    let begins =
        |event: &JobEvent| matches!(event, JobEvent::NodeExpanded { node, .. } if node == MEASURED_NODE);
    let begin = frames.iter().find(|frame| frame.events.iter().any(begins));
    let end = frames.last();
    let took = begin
        .zip(end)
        .map_or(0, |(begin, end)| end.at.0.saturating_sub(begin.at.0));
    took.max(1) as f64 / 1e3
}

/// A connection that streams a job's events.
struct WatcherConnection {
    stream: TcpStream,
    tally: EventTally,
}

impl WatcherConnection {
    /// Requests all events of a job, and waits for the first bytes of the response.
    async fn connect(pair: &HostPair, job_id: JobId) -> Result<Self, UserError> {
        let request = format!(
            "GET /v1/jobs/{job_id}/events HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n\r\n",
            pair.daemon.key()
        );
        let stream = TcpStream::connect(pair.daemon.http_address()).await;
        let mut watcher = Self {
            stream: stream.map_err(|error| connection_error(&error))?,
            tally: EventTally::default(),
        };
        let sent = watcher.stream.write_all(request.as_bytes()).await;
        sent.map_err(|error| connection_error(&error))?;
        let mut buffer = vec![0; READ_BUFFER_BYTES];
        watcher.read_chunk(&mut buffer).await?;
        if buffer.starts_with(b"HTTP/1.1 200 ") {
            return Ok(watcher);
        }
        let answer = String::from_utf8_lossy(&buffer);
        Err(connection_error(&answer.lines().next().unwrap_or_default()))
    }

    /// Reads events until the job's run has ended.
    async fn read_to_end(mut self) -> Result<EventTally, UserError> {
        let mut buffer = vec![0; READ_BUFFER_BYTES];
        while !self.tally.has_ended() {
            self.read_chunk(&mut buffer).await?;
        }
        Ok(self.tally)
    }

    async fn read_chunk(&mut self, buffer: &mut [u8]) -> Result<(), UserError> {
        match self.stream.read(buffer).await {
            Ok(0) => Err(connection_error(&"closed by the daemon")),
            Ok(bytes) => {
                self.tally.feed(&buffer[..bytes]);
                Ok(())
            }
            Err(error) => Err(connection_error(&error)),
        }
    }
}

fn connection_error(error: &dyn std::fmt::Display) -> UserError {
    UserError::new(&codes::DEFECT, format!("watcher connection failed: {error}"))
}
