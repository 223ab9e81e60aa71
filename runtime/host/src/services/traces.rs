//! Trace export: sends the spans of jobs, tasks and steps to a collector as their journals grow.
//!
//! Spans are built from the journal just before they are sent, so the journal is their queue. Memory holds at most one batch
//! of spans, plus the new frames that the store buffers to avoid reading them again. An unavailable collector delays no job,
//! and receives the missed spans when it recovers. The export cursor is a timestamp, so after a daemon is killed, the spans
//! of its last few seconds are sent again with the same ids.
//!
//! The exporter of the OpenTelemetry SDK is not used, because it measures spans as they happen and drops them when its
//! queue is full.

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::store::StoreError;
use anthill_store::{ControlDb, Engine, JobAppends, NewFrame};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use self::collector::{CollectorClient, SpanBatchOutcome};
use self::spans::{FinishedSpan, JobSpans, SpanBlobs};
use crate::config::{Config, ExportOptions, Sampler};
use crate::{metrics, notices};

mod collector;
mod content;
mod spans;

/// Maximum number of spans in one request, without and with content.
const BATCH_SPANS: usize = 512;
const BATCH_SPANS_WITH_CONTENT: usize = 32;

/// Number of frames in one read.
const PAGE_FRAMES: usize = 64;

/// The time for which spans are batched, so that a busy job causes few requests.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// The assumed maximum duration of an append. After a complete export, every frame older than this is known to be sent.
const APPEND_TIME_MAX: Duration = Duration::from_secs(5);

/// The interval at which the cursor is saved.
const CURSOR_SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum age of the unsent spans that a starting process exports, since tracing may have been off for a long
/// time.
const LOOKBACK_MAX: Duration = Duration::from_hours(24);

/// The first retry delay for an unavailable collector. It doubles with each retry.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);

/// The maximum retry delay.
const RETRY_DELAY_MAX: Duration = Duration::from_mins(1);

/// The time for which an exiting process waits for its last spans to be accepted. The next process sends the rest.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The name of the row with the cursor: the time up to which everything was sent.
const ROW: &str = "sent";

/// A handle to the trace export task. Dropping the last clone stops the task.
#[derive(Clone)]
pub struct TraceExportHandle {
    task: Arc<Mutex<JoinSet<()>>>,
    shutdown: watch::Sender<bool>,
    /// The collector's address, for messages.
    address: String,
}

impl TraceExportHandle {
    /// Starts exporting a store's journals. Must be called before any job runs on that store. Returns `None` if no collector
    /// is configured. The export cursor is stored in `control`, which defaults to the data directory's control store.
    pub fn start(
        config: &Config,
        store: Arc<dyn Engine>,
        control: Option<Arc<dyn ControlStore>>,
        clock: &Arc<dyn Clock>,
    ) -> Result<Option<Self>, UserError> {
        let traces = &config.telemetry.traces;
        for warning in &traces.options.warnings {
            notices::warning(warning);
        }
        let Some(collector) = CollectorClient::from_config(traces)? else {
            return Ok(None);
        };
        for outcome in ["sent", "refused", "delayed"] {
            metrics::record_spans(outcome, 0);
        }
        let (shutdown, told) = watch::channel(false);
        let address = collector.address();
        let exporter = TraceExporter {
            collector,
            store,
            row: match control {
                Some(_) => format!("{ROW}/{}", config.cluster.node_name(&config.data.dir)),
                None => ROW.to_owned(),
            },
            control: match control {
                Some(control) => control,
                None => Arc::new(ControlDb::open(&config.data.dir)?),
            },
            clock: Arc::clone(clock),
            content: traces.content,
            resource: build_resource(&traces.options),
            sampler: traces.options.sampler,
            is_rejected: false,
            shutdown: told,
            jobs: HashMap::new(),
            batch: Vec::new(),
            sent_until: clock.now(),
            saved_at: clock.mono(),
        };
        let mut task = JoinSet::new();
        task.spawn(exporter.run());
        Ok(Some(Self {
            task: Arc::new(Mutex::new(task)),
            shutdown,
            address,
        }))
    }

    /// Sends the remaining spans and stops. Call it once nothing more is appended to the store.
    pub async fn shut_down(&self) {
        self.shutdown.send_replace(true);
        let mut task = mem::take(&mut *self.task.lock().unwrap_or_else(PoisonError::into_inner));
        if timeout(SHUTDOWN_TIMEOUT, task.join_next()).await.is_err() {
            report_delay(&self.address, "it did not respond in time");
        }
    }
}

/// The error with which the export stops, because the process or its store is shutting down.
struct ExportShutdown;

/// The export state of one job's journal.
struct TracedJob {
    spans: JobSpans,
    next_seq: u64,
    /// Spans that ended before this time were already sent, by an earlier process or before this job's state was evicted.
    sent_until: Timestamp,
    /// The time of the job's last frame.
    last_frame_at: Timestamp,
}

impl TracedJob {
    /// Whether to keep the job's state in memory: true if it is running, or has a frame at or after `sent_until`. An evicted
    /// job's journal is read again if the job resumes.
    fn is_needed(&self, sent_until: Timestamp) -> bool {
        !self.spans.is_stopped() || self.last_frame_at >= sent_until
    }
}

/// The task that turns new frames into spans and sends them.
struct TraceExporter {
    collector: CollectorClient,
    store: Arc<dyn Engine>,
    control: Arc<dyn ControlStore>,
    /// The name of the cursor's row. Each node of a cluster has its own.
    row: String,
    clock: Arc<dyn Clock>,
    content: bool,
    resource: Resource,
    sampler: Sampler,
    /// Whether the last batch was rejected, which is logged only once.
    is_rejected: bool,
    shutdown: watch::Receiver<bool>,
    /// The jobs that are running or have only just stopped.
    jobs: HashMap<JobId, TracedJob>,
    batch: Vec<Span>,
    /// Everything that was appended before this time has been sent.
    sent_until: Timestamp,
    /// The time at which the cursor was last saved.
    saved_at: Duration,
}

impl TraceExporter {
    async fn run(mut self) {
        if let Err(error) = self.load_cursor().await {
            warn!(%error, "cannot export traces: cannot determine which jobs are open");
            return;
        }
        let mut is_quiet = false;
        while let Ok(is_last) = self.wait(is_quiet).await {
            // No append is in flight on a store that is about to close.
            let on_its_way = if is_last { Duration::ZERO } else { APPEND_TIME_MAX };
            let sent_until = time_before(self.clock.now(), on_its_way);
            let grown = self.store.take_appends();
            is_quiet = grown.is_empty();
            if self.export(grown, sent_until).await.is_err() {
                return;
            }
            self.sent_until = sent_until;
            let since = self.clock.mono().saturating_sub(self.saved_at);
            if is_last || is_quiet || since >= CURSOR_SAVE_INTERVAL {
                self.save_cursor().await;
            }
            if is_last {
                return;
            }
        }
    }

    /// Loads the cursor, and asks the store to track the journals that have grown since. Without a stored cursor, the
    /// export starts at this process's start.
    async fn load_cursor(&mut self) -> Result<(), StoreError> {
        let started = self.sent_until;
        let row = self.control.get(ControlSpace::Traces, self.row.clone()).await;
        let noted = row.ok().flatten().map(|row| <[u8; 8]>::try_from(row.value));
        if let Some(Ok(noted)) = noted {
            let noted = Timestamp(u64::from_be_bytes(noted));
            self.sent_until = noted.clamp(time_before(started, LOOKBACK_MAX), started);
        }
        self.save_cursor().await;
        self.store.start_change_feed(self.sent_until).await
    }

    /// Waits until a journal grows or shutdown is requested. Returns `true` for a shutdown.
    async fn wait(&mut self, is_quiet: bool) -> Result<bool, ExportShutdown> {
        let store = Arc::clone(&self.store);
        let ending = &mut self.shutdown;
        let growing = async {
            if is_quiet {
                store.wait_for_appends().await;
            } else {
                // Time out once when appends stop, so that the cursor is saved. It is not saved again until
                // the next append.
                let _ = timeout(CURSOR_SAVE_INTERVAL, store.wait_for_appends()).await;
            }
            sleep(BATCH_DELAY).await;
        };
        tokio::select! {
            told = ending.wait_for(|is_ending| *is_ending) => told.map(|_| true).map_err(|_| ExportShutdown),
            () = growing => Ok(false),
        }
    }

    /// Sends the new spans of the jobs in `grown`. On return, everything that was appended before `sent_until` has been
    /// sent.
    async fn export(&mut self, grown: JobAppends, sent_until: Timestamp) -> Result<(), ExportShutdown> {
        for (job_id, frames) in grown {
            let followed = self.process_frames(job_id, frames).await?;
            // Evict immediately: a hundred thousand jobs may have ended while the collector was unavailable.
            if let Some(job) = followed.filter(|job| job.is_needed(sent_until)) {
                self.jobs.insert(job_id, job);
            }
        }
        self.send().await?;
        self.jobs.retain(|_, job| job.is_needed(sent_until));
        Ok(())
    }

    /// Processes a journal's new `frames`, reading from the store instead if earlier ones are missing. Returns `None`
    /// if the job should no longer be tracked, for example because it is unreadable.
    async fn process_frames(
        &mut self,
        job_id: JobId,
        frames: Vec<NewFrame>,
    ) -> Result<Option<TracedJob>, ExportShutdown> {
        let begin = || TracedJob {
            spans: JobSpans::new(job_id, self.content),
            next_seq: 1,
            sent_until: self.sent_until,
            last_frame_at: Timestamp::default(),
        };
        let mut job = self.jobs.remove(&job_id).unwrap_or_else(begin);
        if frames.first().is_some_and(|first| first.seq <= job.next_seq) {
            for frame in frames {
                // The first frames may already have been read from the store.
                if frame.seq == job.next_seq {
                    self.process_frame(&mut job, &frame).await?;
                }
            }
        } else if !self.process_stored_frames(job_id, &mut job).await? {
            return Ok(None);
        }
        // All later frames are new, regardless of their timestamps.
        job.sent_until = Timestamp::default();
        // A job that was removed has no frames.
        Ok((job.next_seq > 1).then_some(job))
    }

    /// Reads and processes a journal's remaining frames. Returns `false` if the journal is unreadable, or if another node
    /// wrote its last frame.
    async fn process_stored_frames(
        &mut self,
        job_id: JobId,
        job: &mut TracedJob,
    ) -> Result<bool, ExportShutdown> {
        let mut is_own = true;
        loop {
            let reading = async {
                let frames = self.store.frames(job_id, job.next_seq, PAGE_FRAMES).await?;
                let seqs = job.next_seq..job.next_seq + frames.len() as u64;
                Ok::<_, StoreError>((frames, self.store.foreign_frames(job_id, seqs).await?))
            };
            let (frames, foreign) = match reading.await {
                Ok(read) => read,
                Err(error) => {
                    // The job was removed, or its journal is corrupt, which is reported elsewhere.
                    debug!(%job_id, %error, "cannot export the traces of a job");
                    return Ok(false);
                }
            };
            let is_last = frames.len() < PAGE_FRAMES;
            for Frame { seq, at, events, .. } in frames {
                is_own = !foreign.contains(&seq);
                if is_own {
                    let events = events.into();
                    self.process_frame(job, &NewFrame { seq, at, events }).await?;
                } else {
                    // The node that appended the frame exports its spans.
                    job.next_seq = seq + 1;
                    drop(job.spans.apply(&events, at));
                }
            }
            if is_last {
                return Ok(is_own);
            }
        }
    }

    /// Processes a job's next frame, and sends the batch whenever it is full.
    async fn process_frame(&mut self, job: &mut TracedJob, frame: &NewFrame) -> Result<(), ExportShutdown> {
        job.next_seq = frame.seq + 1;
        job.last_frame_at = frame.at;
        let finished = job.spans.apply(&frame.events, frame.at);
        if frame.at < job.sent_until || !job.spans.is_sampled(self.sampler) {
            return Ok(());
        }
        // One frame may hold the ends of thousands of tasks.
        for FinishedSpan { mut span, blobs } in finished {
            span.attributes.extend(match blobs {
                Some(SpanBlobs::All(request, answer)) => {
                    content::step_attributes(&*self.store, request, answer).await
                }
                Some(SpanBlobs::Reply(answer)) => content::reply_attributes(&*self.store, answer).await,
                None => Vec::new(),
            });
            self.batch.push(span);
            if self.batch.len() >= self.batch_spans() {
                self.send().await?;
            }
        }
        Ok(())
    }

    const fn batch_spans(&self) -> usize {
        if self.content {
            BATCH_SPANS_WITH_CONTENT
        } else {
            BATCH_SPANS
        }
    }

    /// Sends the current batch, retrying while the collector is unavailable.
    async fn send(&mut self) -> Result<(), ExportShutdown> {
        let spans = mem::take(&mut self.batch);
        if spans.is_empty() {
            return Ok(());
        }
        let count = spans.len() as u64;
        let batch = build_request(self.resource.clone(), spans).encode_to_vec();
        self.send_batch(batch, count).await
    }

    async fn send_batch(&mut self, batch: Vec<u8>, count: u64) -> Result<(), ExportShutdown> {
        let mut wait = RETRY_DELAY_MIN;
        loop {
            let (why, asked) = match self.collector.send(batch.clone()).await {
                SpanBatchOutcome::Accepted(refused) => {
                    self.report_rejection(
                        (refused > 0).then(|| format!("it dropped {refused} of {count} spans")),
                    );
                    metrics::record_spans("sent", count.saturating_sub(refused));
                    metrics::record_spans("refused", refused);
                    return Ok(());
                }
                SpanBatchOutcome::Rejected(why) => {
                    self.report_rejection(Some(why));
                    metrics::record_spans("refused", count);
                    return Ok(());
                }
                SpanBatchOutcome::Unavailable(why, asked) => (why, asked),
            };
            if wait == RETRY_DELAY_MIN {
                report_delay(&self.collector.address(), &why);
            }
            metrics::record_spans("delayed", count);
            let waiting = sleep(wait.max(asked).min(RETRY_DELAY_MAX));
            tokio::select! {
                _ = self.shutdown.wait_for(|is_ending| *is_ending) => return Err(ExportShutdown),
                () = waiting => wait = RETRY_DELAY_MAX.min(wait * 2),
            }
        }
    }

    /// Records whether the last batch was rejected. Warns with `why` only if the batch before it was not rejected.
    fn report_rejection(&mut self, why: Option<String>) {
        let was_refused = mem::replace(&mut self.is_rejected, why.is_some());
        if let Some(why) = why.filter(|_| !was_refused) {
            let address = self.collector.address();
            notices::warning(&format!(
                "the trace collector at {address} rejected traces: {why}; check its address and headers"
            ));
        }
    }

    /// Saves the cursor. If that fails, the next process resends more spans.
    async fn save_cursor(&mut self) {
        self.saved_at = self.clock.mono();
        let noting = async {
            let name = self.row.clone();
            let known = self.control.get(ControlSpace::Traces, name.clone()).await?;
            let version = known.map_or(0, |row| row.version);
            let value = self.sent_until.0.to_be_bytes().to_vec();
            let row = ControlRow { name, version, value };
            self.control.swap(ControlSpace::Traces, row).await
        };
        if let Err(error) = noting.await {
            debug!(%error, "cannot record which traces were sent");
        }
    }
}

fn report_delay(address: &str, why: &str) {
    notices::warning(&format!(
        "the trace collector at {address} is unavailable: {why}; pending traces will be sent when it recovers, or by the \
         next process that uses this data directory"
    ));
}

/// Returns the OTLP resource that describes this process. The environment's attributes override the defaults.
fn build_resource(options: &ExportOptions) -> Resource {
    let defaults = [
        ("service.name", "anthill"),
        ("service.version", env!("CARGO_PKG_VERSION")),
    ];
    let given = options.resource.iter().map(|(key, value)| (&**key, &**value));
    let attributes: BTreeMap<&str, &str> = defaults.into_iter().chain(given).collect();
    Resource {
        attributes: attributes
            .into_iter()
            .map(|(key, value)| spans::string_attribute(key, value))
            .collect(),
        ..Resource::default()
    }
}

/// Builds an export request with these spans.
fn build_request(resource: Resource, spans: Vec<Span>) -> ExportTraceServiceRequest {
    let version = env!("CARGO_PKG_VERSION");
    let spans = ScopeSpans {
        scope: Some(InstrumentationScope {
            name: "anthill".to_owned(),
            version: version.to_owned(),
            ..InstrumentationScope::default()
        }),
        spans,
        ..ScopeSpans::default()
    };
    let spans = ResourceSpans {
        resource: Some(resource),
        scope_spans: vec![spans],
        ..ResourceSpans::default()
    };
    ExportTraceServiceRequest {
        resource_spans: vec![spans],
    }
}

/// Subtracts `time` from `at`, saturating at zero.
fn time_before(at: Timestamp, time: Duration) -> Timestamp {
    let time = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Timestamp(at.0.saturating_sub(time))
}
