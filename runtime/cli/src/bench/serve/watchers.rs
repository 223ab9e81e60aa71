//! Many watchers of one job: whether each hears all of it, what memory they take, and what they leave of the job's rate.
//!
//! The job stands still until all watchers are there, and its journal tells how long its tasks took then. The watchers are bare
//! connections that look for the ids of events alone: on one machine, clients that read every event would take more of the
//! processor than the daemon does.

use std::path::Path;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::job::spec::JobSpec;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use heard::Heard;
use serde::Serialize;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Host, Pair, ServeOptions, end_of, submit};
use crate::bench::process::{peak_bytes_of, resident_bytes_of};
use crate::bench::{BenchOptions, Spread, demand_success};
use crate::boot::random;

mod heard;

/// The aim: the least share of the rate that the job has without watchers.
const AIM_RATIO: f64 = 0.5;

/// Connections that are made at once.
const CONNECTED_AT_ONCE: usize = 64;

/// Bytes that a watcher reads at once.
const READ_BYTES: usize = 16 * 1024;

/// The node whose tasks are measured.
const MEASURED: &str = "work";

/// Watchers of one job of many no-op tasks.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Watchers {
    /// Watchers at once.
    pub clients: usize,
    /// Events that each of them was to hear, over all repetitions.
    pub events_for_each: u64,
    /// Events that did not come to a watcher, over all of them.
    pub events_missed: u64,
    /// Events that came to a watcher once more, over all of them.
    pub events_repeated: u64,
    /// Tasks a second without watchers, as the job's journal tells it.
    pub unwatched_tasks_per_second: Spread,
    /// The same with all of them.
    pub watched_tasks_per_second: Spread,
    /// The watched rate as a share of the other one, pair by pair.
    pub ratio_to_unwatched: Spread,
    /// The aim.
    pub ratio_to_unwatched_min: f64,
    /// Bytes by which the daemon's memory grew at most, for each watcher; what its jobs took is in them.
    pub bytes_per_watcher: f64,
}

/// One job.
struct Watched {
    tasks_per_second: f64,
    /// Frames of its journal.
    frames: u64,
    heard: Vec<Heard>,
}

/// Measures jobs without and with watchers, by turns.
pub(super) async fn watchers(pair: &Pair, options: &ServeOptions) -> Result<Watchers, UserError> {
    let process = pair.daemon.process();
    // It warms up.
    once(pair, &options.common, 0).await?;
    let bytes_before = resident_bytes_of(&process);
    let mut turns = Vec::new();
    for _ in 0..options.common.repetitions {
        let unwatched = once(pair, &options.common, 0).await?;
        turns.push((unwatched, once(pair, &options.common, options.watchers).await?));
    }
    let grown = peak_bytes_of(&process) - bytes_before;
    let spread = |figure: fn(&(Watched, Watched)) -> f64| Spread::of(turns.iter().map(figure).collect());
    let all = || {
        turns
            .iter()
            .flat_map(|(_, watched)| watched.heard.iter().map(move |heard| (watched, heard)))
    };
    Ok(Watchers {
        clients: options.watchers,
        events_for_each: turns.iter().map(|(_, watched)| watched.frames).sum(),
        events_missed: all()
            .map(|(watched, heard)| heard.missed_of(watched.frames))
            .sum(),
        events_repeated: all().map(|(_, heard)| heard.repeated()).sum(),
        unwatched_tasks_per_second: spread(|(unwatched, _)| unwatched.tasks_per_second),
        watched_tasks_per_second: spread(|(_, watched)| watched.tasks_per_second),
        ratio_to_unwatched: spread(|(unwatched, watched)| {
            watched.tasks_per_second / unwatched.tasks_per_second
        }),
        ratio_to_unwatched_min: AIM_RATIO,
        bytes_per_watcher: grown / options.watchers as f64,
    })
}

/// Carries out one job with this many watchers.
async fn once(pair: &Pair, common: &BenchOptions, watchers: usize) -> Result<Watched, UserError> {
    pair.server.hold();
    let job_id = submit(&pair.colony, job(common, &pair.documents(Host::Daemon))?).await?;
    let connecting = stream::iter(0..watchers).map(|_| Watcher::connect(pair, job_id));
    let connected: Vec<Watcher> = connecting
        .buffer_unordered(CONNECTED_AT_ONCE)
        .try_collect()
        .await?;
    pair.server.release();
    let hearing = stream::iter(connected).map(Watcher::hear_all);
    let heard = hearing.buffer_unordered(watchers.max(1)).try_collect().await?;
    demand_success(end_of(&pair.colony, job_id).await?)?;
    let frames = pair.colony.jobs.frames(job_id, 1, usize::MAX).await?;
    Ok(Watched {
        tasks_per_second: common.n as f64 / seconds(&frames),
        frames: frames.len() as u64,
        heard,
    })
}

/// A job whose tasks begin when an agent has had its answers.
fn job(common: &BenchOptions, documents: &Path) -> Result<JobSpec, UserError> {
    let items: Vec<String> = (0..common.n).map(|index| format!("item {index}")).collect();
    let spec = json!({
        "name": "watched",
        // Work of the same words would be taken over from the first of them.
        "goal": format!("look around, then do nothing ({:x})", random()),
        "shape": "plan",
        "model": "loopback/m",
        "inputs": [{ "path": documents }],
        "work": { "workers_max": common.parallel },
        "plan": { "nodes": [
            { "id": "begin", "kind": "agent", "role": "generalist" },
            { "id": "begun", "kind": "check", "deps": ["begin"] },
            { "id": MEASURED, "kind": "map", "items": items, "deps": ["begun"] },
            { "id": "joined", "kind": "join", "deps": [MEASURED] },
        ]},
    });
    serde_json::from_value(spec).map_err(|error| UserError::new(&codes::DEFECT, error))
}

/// From the moment at which the tasks were known to the last frame; a millisecond at least, for frames tell no less.
fn seconds(frames: &[Frame]) -> f64 {
    let begins = |event: &JobEvent| matches!(event, JobEvent::NodeExpanded { node, .. } if node == MEASURED);
    let begin = frames.iter().find(|frame| frame.events.iter().any(begins));
    let end = frames.last();
    let took = begin
        .zip(end)
        .map_or(0, |(begin, end)| end.at.0.saturating_sub(begin.at.0));
    took.max(1) as f64 / 1e3
}

/// A connection on which the events of a job arrive.
struct Watcher {
    stream: TcpStream,
    heard: Heard,
}

impl Watcher {
    /// Asks for all events of a job, and waits until the first ones arrive.
    async fn connect(pair: &Pair, job_id: JobId) -> Result<Self, UserError> {
        let request = format!(
            "GET /v1/jobs/{job_id}/events HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n\r\n",
            pair.daemon.key()
        );
        let stream = TcpStream::connect(pair.daemon.http()).await;
        let mut watcher = Self {
            stream: stream.map_err(|error| cut(&error))?,
            heard: Heard::default(),
        };
        let sent = watcher.stream.write_all(request.as_bytes()).await;
        sent.map_err(|error| cut(&error))?;
        let mut buffer = vec![0; READ_BYTES];
        watcher.hear(&mut buffer).await?;
        if buffer.starts_with(b"HTTP/1.1 200 ") {
            return Ok(watcher);
        }
        let answer = String::from_utf8_lossy(&buffer);
        Err(cut(&answer.lines().next().unwrap_or_default()))
    }

    /// Hears everything until the run of the job has ended.
    async fn hear_all(mut self) -> Result<Heard, UserError> {
        let mut buffer = vec![0; READ_BYTES];
        while !self.heard.has_ended() {
            self.hear(&mut buffer).await?;
        }
        Ok(self.heard)
    }

    async fn hear(&mut self, buffer: &mut [u8]) -> Result<(), UserError> {
        match self.stream.read(buffer).await {
            Ok(0) => Err(cut(&"closed by the daemon")),
            Ok(bytes) => {
                self.heard.take(&buffer[..bytes]);
                Ok(())
            }
            Err(error) => Err(cut(&error)),
        }
    }
}

fn cut(error: &dyn std::fmt::Display) -> UserError {
    UserError::new(&codes::DEFECT, format!("watcher connection failed: {error}"))
}
