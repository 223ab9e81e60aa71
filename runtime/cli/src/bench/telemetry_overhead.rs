//! `bench watched`: the CPU overhead of metrics and traces.
//!
//! Two in-process nodes run the same work alternately. Daemons cannot be used, because a daemon always has
//! metrics. A process's global recorder cannot be replaced, so one that can be switched on and off is
//! installed. It is scraped once per measurement, as Prometheus would. Traces go to a collector that discards
//! them, and a measurement ends when the collector has received the last one. The collector's thread is not
//! counted, because a real collector is a separate process.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::store::{JobFilter, ReadModels as _};
use anthill_models::ModelsConfig;
use anthill_supervisors::node::Node;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::{PrometheusHandle, PrometheusRecorder};
use serde::Serialize;

use super::agents::{CALLS, job_specs as agent_jobs, models_config};
use super::chat::ChatServer;
use super::interleave::{RoundTimings, RunTimings, measure_interleaved, time_concurrently};
use super::process::cpu_seconds;
use super::{BenchOptions, BenchRig, MedianEstimate, SampleSpread, noop_job, run_to_end, scraped_value};
use crate::config::Config;
use crate::metrics::SPANS;
use crate::telemetry;
use anthill_host::services::traces::TraceExportHandle;

/// The number of concurrent no-op jobs, high enough that the first and last trace exports are a negligible cost.
const CONCURRENT_JOBS: usize = 5;

/// The maximum ratio of CPU time with metrics and traces to CPU time without them.
const TARGET_RATIO: f64 = 1.05;

/// The CPU overhead of metrics and traces.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct TelemetryCost {
    pub bench: &'static str,
    /// Number of no-op tasks per measurement.
    pub tasks: usize,
    /// Measured without metrics and traces.
    pub cpu_us_per_task: SampleSpread,
    /// The ratio of a task's CPU time with metrics and traces to that without, per round.
    pub cpu_ratio_of_tasks: MedianEstimate,
    /// Number of concurrent agents, each in its own job.
    pub agents: usize,
    /// Measured without metrics and traces. Includes the model server.
    pub cpu_ms_per_run: SampleSpread,
    /// The ratio of an agent run's CPU time with metrics and traces to that without, per round.
    pub cpu_ratio_of_runs: MedianEstimate,
    /// The target for both ratios.
    pub cpu_ratio_max: f64,
    /// Spans that the collector received, over all measurements.
    pub spans: f64,
}

/// Runs `bench watched`.
pub async fn measure_telemetry(options: &BenchOptions, agents: usize) -> Result<TelemetryCost, UserError> {
    let server = ChatServer::start(CALLS).await?;
    let plain = MeasuredNode::start(options, "plain", models_config(&server, agents)).await?;
    let mut told = MeasuredNode::start(options, "told", models_config(&server, agents)).await?;
    let collector = ChatServer::start_on_thread(0).await?;
    told.telemetry = Some(BenchTelemetry::install(&told.rig, collector)?);
    let places = [&told, &plain];
    let noop_jobs = |_: &Path| {
        let jobs = (0..CONCURRENT_JOBS).map(|_| noop_job(options.n, options.parallel));
        jobs.collect::<Result<Vec<JobSpec>, UserError>>()
    };
    let do_tasks = |place| measure(place, &noop_jobs);
    let of_tasks = measure_interleaved(options.repetitions, places, do_tasks).await?;
    let jobs_of_agents = |documents: &Path| agent_jobs(documents, agents);
    let do_runs = |place| measure(place, &jobs_of_agents);
    let of_runs = measure_interleaved(options.repetitions, places, do_runs).await?;
    let spans = told.telemetry.as_ref().map_or(0.0, BenchTelemetry::spans);
    plain.rig.stop().await?;
    told.rig.stop().await?;
    let tasks = options.n * CONCURRENT_JOBS;
    Ok(TelemetryCost {
        bench: "watched",
        tasks,
        cpu_us_per_task: baseline_cpu(&of_tasks, tasks as f64 / 1e6),
        cpu_ratio_of_tasks: cpu_ratio(&of_tasks),
        agents,
        cpu_ms_per_run: baseline_cpu(&of_runs, agents as f64 / 1e3),
        cpu_ratio_of_runs: cpu_ratio(&of_runs),
        cpu_ratio_max: TARGET_RATIO,
        spans,
    })
}

/// Returns the CPU time without metrics and traces, in units of `unit` seconds.
fn baseline_cpu(turns: &[RoundTimings], unit: f64) -> SampleSpread {
    SampleSpread::of(turns.iter().map(|[_, plain]| plain.cpu / unit).collect())
}

/// Returns the ratio of CPU time with metrics and traces to that without.
fn cpu_ratio(turns: &[RoundTimings]) -> MedianEstimate {
    MedianEstimate::of(turns.iter().map(|[told, plain]| told.cpu / plain.cpu).collect())
}

/// One of the two nodes being compared.
struct MeasuredNode {
    rig: BenchRig,
    /// The node of `rig`, shared between concurrent runs.
    node: Arc<Node>,
    /// `None` for the baseline node.
    telemetry: Option<BenchTelemetry>,
}

impl MeasuredNode {
    async fn start(options: &BenchOptions, name: &str, models: ModelsConfig) -> Result<Self, UserError> {
        let rig = BenchRig::with_models(&options.dir, name, 1, models).await?;
        Ok(Self {
            node: Arc::new(rig.node.clone()),
            rig,
            telemetry: None,
        })
    }
}

/// Measures concurrent jobs on a node. `jobs` builds them from the node's directory.
async fn measure(
    measured_node: &MeasuredNode,
    jobs: &impl Fn(&Path) -> Result<Vec<JobSpec>, UserError>,
) -> Result<RunTimings, UserError> {
    let MeasuredNode { rig, node, telemetry } = measured_node;
    let specs = jobs(&rig.dir)?;
    let traces = match telemetry {
        Some(telemetry) => telemetry.enable(rig)?,
        None => None,
    };
    let before = cpu_without_collector(telemetry.as_ref()).await;
    let runs = specs.into_iter().map(|spec| run_to_end(Arc::clone(node), spec));
    let wall = time_concurrently(&rig.clock, runs).await?;
    let newest = JobFilter {
        rows_max: 1,
        ..JobFilter::default()
    };
    // This read waits until the query tables of all jobs are written.
    rig.store.jobs(newest).await?;
    if let Some(telemetry) = telemetry {
        telemetry.flush_and_disable(traces).await;
    }
    let cpu = cpu_without_collector(telemetry.as_ref()).await - before;
    Ok(RunTimings {
        cpu,
        harness_cpu: 0.0,
        wall,
    })
}

/// Returns this process's CPU seconds so far, excluding the collector's thread.
async fn cpu_without_collector(telemetry: Option<&BenchTelemetry>) -> f64 {
    let of_collector = match telemetry {
        Some(telemetry) => telemetry.collector.cpu_seconds().await,
        None => 0.0,
    };
    cpu_seconds() - of_collector
}

/// The metrics and traces of a node.
struct BenchTelemetry {
    metrics: PrometheusHandle,
    is_on: Arc<AtomicBool>,
    collector: ChatServer,
    /// A configuration whose trace endpoint is the collector.
    config: Config,
}

impl BenchTelemetry {
    /// Installs the global recorder, switched off.
    fn install(rig: &BenchRig, collector: ChatServer) -> Result<Self, UserError> {
        let defect = |error: &dyn std::fmt::Display| UserError::new(&codes::DEFECT, error);
        let recorder = telemetry::recorder().map_err(|error| defect(&error))?;
        let metrics = recorder.handle();
        let is_on = Arc::<AtomicBool>::default();
        let switched = SwitchedRecorder {
            recorder,
            is_on: Arc::clone(&is_on),
        };
        metrics::set_global_recorder(switched).map_err(|error| defect(&error))?;
        let mut config = Config::default();
        config.data.dir.clone_from(&rig.dir);
        config.telemetry.traces.endpoint = Some(collector.url());
        Ok(Self {
            metrics,
            is_on,
            collector,
            config,
        })
    }

    /// Enables metrics and starts exporting traces.
    fn enable(&self, rig: &BenchRig) -> Result<Option<TraceExportHandle>, UserError> {
        self.is_on.store(true, Ordering::Relaxed);
        TraceExportHandle::start(&self.config, Arc::clone(&rig.store) as _, None, &rig.clock)
    }

    /// Flushes the traces, scrapes the metrics once, and disables them.
    async fn flush_and_disable(&self, traces: Option<TraceExportHandle>) {
        if let Some(traces) = traces {
            traces.shut_down().await;
        }
        drop(self.metrics.render());
        self.is_on.store(false, Ordering::Relaxed);
    }

    /// Returns the number of spans sent to the collector.
    fn spans(&self) -> f64 {
        let name = format!("{SPANS}{{outcome=\"sent\"}}");
        scraped_value(&self.metrics.render(), &name).unwrap_or_default()
    }
}

/// The daemon's recorder behind a switch. While it is off, metrics are no-ops, as in a process without a recorder.
struct SwitchedRecorder {
    recorder: PrometheusRecorder,
    is_on: Arc<AtomicBool>,
}

impl SwitchedRecorder {
    fn active(&self) -> Option<&PrometheusRecorder> {
        self.is_on.load(Ordering::Relaxed).then_some(&self.recorder)
    }
}

impl Recorder for SwitchedRecorder {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.recorder.describe_counter(key, unit, description);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.recorder.describe_gauge(key, unit, description);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.recorder.describe_histogram(key, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        let recorder = self.active();
        recorder.map_or_else(Counter::noop, |recorder| recorder.register_counter(key, metadata))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        let recorder = self.active();
        recorder.map_or_else(Gauge::noop, |recorder| recorder.register_gauge(key, metadata))
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        let recorder = self.active();
        recorder.map_or_else(Histogram::noop, |recorder| {
            recorder.register_histogram(key, metadata)
        })
    }
}
