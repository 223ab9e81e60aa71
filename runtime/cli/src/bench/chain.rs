//! `bench chain`: jobs with one agent that takes many sequential steps, each durable before the next.
//!
//! A step is a scripted model response, or the tool call that it requests. The benchmark measures the wait between
//! steps, since a step can start only once the previous one is on disk. The baseline (the floor) appends to a plain
//! file from as many writers as there are jobs. The writers share syncs, and each appends its next frame and blobs once
//! its previous frame is synced.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::job::spec::JobSpec;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;

use super::floor::time_closed_loop;
use super::process::cpu_seconds;
use super::{BenchOptions, BenchRig, SampleSpread, write_script};
use crate::boot::random;

/// The cost of one step of a chain.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ChainCost {
    /// `chain`.
    pub bench: &'static str,
    /// Sequential recorded steps per job.
    pub n: usize,
    /// Counted repetitions.
    pub repetitions: usize,
    /// Number of concurrent jobs.
    pub parallel: usize,
    /// Steps per second, over all jobs.
    pub steps_per_second: SampleSpread,
    /// Journal frames per step. A job waits for the disk once for each.
    pub frames_per_step: f64,
    /// CPU time per step in microseconds, over all threads.
    pub cpu_us_per_step: SampleSpread,
    /// Bytes of frames and uncompressed blobs per step.
    pub bytes_per_step: f64,
    /// The baseline: steps per second if the disk were the only cost. Measured by appending the same frames to one
    /// plain file, with one writer per job.
    pub floor_steps_per_second: SampleSpread,
    /// The ratio of the runtime's rate to the floor's, per repetition.
    pub ratio_to_floor: SampleSpread,
}

struct ChainSample {
    steps: f64,
    took: Duration,
    cpu: f64,
    floor: Duration,
    frames: usize,
    bytes: usize,
}

/// Runs the bench.
pub async fn chain(options: &BenchOptions) -> Result<ChainCost, UserError> {
    let rig = BenchRig::with_documents(&options.dir, "chain", 1).await?;
    let models = write_model_scripts(&rig.dir, options)?;
    let mut measured = Vec::new();
    for repetition in 0..=options.repetitions {
        let outcome = run_repetition(&rig, &models, options).await?;
        // The first repetition is a warm-up.
        if repetition > 0 {
            measured.push(outcome);
        }
    }
    rig.stop().await?;
    Ok(report(options, &measured))
}

async fn run_repetition(
    rig: &BenchRig,
    models: &[String],
    options: &BenchOptions,
) -> Result<ChainSample, UserError> {
    let specs = models.iter().map(|model| job_spec(&rig.dir, model, options.n));
    let specs: Vec<JobSpec> = specs.collect::<Result<_, _>>()?;
    let started = rig.clock.mono();
    let cpu_before = cpu_seconds();
    let jobs = futures::stream::iter(specs).map(|spec| run_job(rig, spec));
    let jobs: Vec<JobId> = jobs.buffer_unordered(options.parallel).try_collect().await?;
    let took = rig.clock.mono().saturating_sub(started);
    let cpu = cpu_seconds() - cpu_before;
    let mut journals = Vec::with_capacity(jobs.len());
    for job_id in jobs {
        journals.push(rig.journal(job_id).await?);
    }
    let is_step = |event: &&JobEvent| matches!(event, JobEvent::StepRecorded { .. });
    let all = || journals.iter().flatten();
    let steps = all()
        .flat_map(|frame| frame.events.iter())
        .filter(is_step)
        .count();
    let mut encoded = Vec::with_capacity(journals.len());
    for journal in &journals {
        encoded.push(encode_appends(rig, journal).await?);
    }
    let bytes = encoded.iter().flatten().map(Vec::len).sum();
    let dir = rig.dir.clone();
    let clock = Arc::clone(&rig.clock);
    let floor = tokio::task::spawn_blocking(move || time_closed_loop(encoded, &dir, &*clock));
    Ok(ChainSample {
        steps: steps as f64,
        took,
        cpu,
        floor: floor
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))??,
        frames: all().count(),
        bytes,
    })
}

/// Writes a model script for each concurrent job, and returns the models' names. In every repetition, the
/// model makes a series of tool calls and then answers.
fn write_model_scripts(dir: &Path, options: &BenchOptions) -> Result<Vec<String>, UserError> {
    // Vary the arguments, because an agent that repeats the same call is stopped as stalled.
    let calls = (0..options.n / 2).map(|step| {
        format!("[[rules]]\ntimes = 1\ntool_calls = [{{ tool = \"list_files\", args = {{ after = \"{step}\" }} }}]\n")
    });
    let job: String = calls
        .chain(["[[rules]]\ntimes = 1\ntext = '{\"sections\": []}'\n".to_owned()])
        .collect();
    let rules = job.repeat(options.repetitions + 1);
    let names = (0..options.parallel).map(|slot| write_script(dir, &format!("chain-{slot}"), &rules));
    names.collect()
}

/// Returns a job with one agent that takes `steps` steps, plus a final one.
fn job_spec(dir: &Path, model: &str, steps: usize) -> Result<JobSpec, UserError> {
    let spec = serde_json::json!({
        "name": "chain",
        // Make each goal unique, or later jobs would reuse the first one's work.
        "goal": format!("take many steps ({:x})", random()),
        "shape": "single",
        "model": model,
        "inputs": [{ "path": dir }],
        "work": { "steps_per_task_max": steps + 2 },
    });
    serde_json::from_value(spec).map_err(|error| UserError::new(&codes::DEFECT, error))
}

async fn run_job(rig: &BenchRig, spec: JobSpec) -> Result<JobId, UserError> {
    let mut run = rig.node.submit(spec).await?;
    run.watch.end().await.problem.map_or(Ok(()), Err)?;
    Ok(run.job_id)
}

/// Returns the bytes of each append: the frame, and the blobs that it references for the first time.
async fn encode_appends(rig: &BenchRig, journal: &[Frame]) -> Result<Vec<Vec<u8>>, UserError> {
    let mut appends = Vec::new();
    let mut seen = BTreeSet::new();
    for frame in journal {
        let mut bytes = rmp_serde::to_vec(frame).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        for digest in frame.events.iter().flat_map(JobEvent::blob_digests) {
            if seen.insert(digest) {
                bytes.extend_from_slice(rig.store().blob(digest).await?.bytes());
            }
        }
        appends.push(bytes);
    }
    Ok(appends)
}

fn report(options: &BenchOptions, measured: &[ChainSample]) -> ChainCost {
    let spread = |figure: fn(&ChainSample) -> f64| SampleSpread::of(measured.iter().map(figure).collect());
    ChainCost {
        bench: "chain",
        n: options.n,
        repetitions: measured.len(),
        parallel: options.parallel,
        steps_per_second: spread(|repetition| repetition.steps / repetition.took.as_secs_f64()),
        frames_per_step: spread(|repetition| repetition.frames as f64 / repetition.steps).median,
        cpu_us_per_step: spread(|repetition| repetition.cpu * 1e6 / repetition.steps),
        bytes_per_step: spread(|repetition| repetition.bytes as f64 / repetition.steps).median,
        floor_steps_per_second: spread(|repetition| repetition.steps / repetition.floor.as_secs_f64()),
        ratio_to_floor: spread(|repetition| repetition.floor.as_secs_f64() / repetition.took.as_secs_f64()),
    }
}
