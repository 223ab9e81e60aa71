//! `bench workspace`: the time from a job's submission to its end after one command, and the cost of each further command.
//!
//! Every repetition has new file contents, so that the store shares nothing with an earlier job.

use std::path::Path;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::workspace::EDITS;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use serde::Serialize;
use serde_json::json;

use super::{DaemonOptions, KnowledgeBenchDaemon, elapsed_ms, sentence, write_fixture};
use crate::bench::chat::ChatServer;
use crate::bench::child::{submit, wait_for_end};
use crate::bench::{SampleSpread, parse, require_success, write_tree};

/// The number of additional commands that the longer job of each repetition runs.
const EXTRA_COMMANDS: u32 = 50;

/// The number of 63-byte lines in a file.
const LINES: usize = 64;

/// A role's script that runs as many commands as its goal specifies. Each command changes one file.
const CALLER_SCRIPT: &str = r#"read -r task
count=${task#*\"goal\":\"} && count=${count%%\"*}
while [ $((count -= 1)) -ge 0 ]; do
    printf '{"tool":{"name":"bash","args":{"command":"echo %s >> 0/0.txt"}}}\n' "$count"
    read -r result
    case $result in *'"ok":true'*) ;; *) echo "$result" >&2 && exit 1 ;; esac
done
echo '{"finish":"done"}'
"#;

/// The cost of a workspace.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct WorkspaceCost {
    /// `workspace`.
    pub bench: &'static str,
    /// Number of files, of 4 KiB each.
    pub n: usize,
    /// Time of a job with one command. Includes storing and writing out the workspace, merging, and making the patch.
    pub job_ms: SampleSpread,
    /// Time of `cp -R` for the same files.
    pub copy_ms: SampleSpread,
    /// The ratio of the job's time to that of `cp -R`, per repetition.
    pub ratio_to_copy: SampleSpread,
    /// Time of each further command.
    pub command_ms: SampleSpread,
    /// Size of the largest workspace version that a command produced.
    pub version_bytes: u64,
}

/// Runs the bench.
pub async fn workspace(options: &DaemonOptions) -> Result<WorkspaceCost, UserError> {
    let folder = write_fixture(options, &ChatServer::start(1).await?)?;
    let role = "---\ntools: [bash]\nanthill:\n  run: {program: [sh, programs/caller.sh]}\n---\n";
    write_tree(
        folder.path(),
        &[
            ("bundle/roles/agent.md", role),
            ("bundle/programs/caller.sh", CALLER_SCRIPT),
        ],
    )?;
    let subject = KnowledgeBenchDaemon::start(&options.program, folder.path(), "data").await?;
    let project = folder.path().join("project");
    let services = &subject.client;
    let n = options.common.n;
    let clock = SystemClock::new();
    let mut turns = Vec::new();
    let mut version_bytes = 0;
    for repetition in 0..=options.common.repetitions {
        let mut times = [0.0; 2];
        for (index, commands) in [1, 1 + EXTRA_COMMANDS].into_iter().enumerate() {
            write_files(&project, n, 2 * repetition + index)?;
            let spec = json!({
                "name": "bench", "goal": commands.to_string(), "bundle": "bench", "inputs": [{ "path": "project" }],
                "workspace": true, "work": { "steps_per_task_max": 2 * EXTRA_COMMANDS },
            });
            let started = clock.mono();
            let job_id = submit(services, parse(spec)?).await?;
            require_success(wait_for_end(services, job_id).await?)?;
            times[index] = clock.mono().saturating_sub(started).as_secs_f64() * 1e3;
            let rows = services.jobs.artifacts(job_id).await?;
            let edits = rows.iter().filter(|row| row.version.name == EDITS);
            version_bytes = edits.map(|row| row.version.bytes).fold(version_bytes, u64::max);
        }
        let copy_ms = elapsed_ms(copy(&project, &folder.path().join(format!("copy-{repetition}")))).await?;
        turns.push([
            times[0],
            copy_ms,
            times[0] / copy_ms,
            (times[1] - times[0]) / f64::from(EXTRA_COMMANDS),
        ]);
    }
    subject.daemon.kill().await?;
    // The first repetition is a warm-up.
    let [job_ms, copy_ms, ratio_to_copy, command_ms] =
        std::array::from_fn(|figure| SampleSpread::of(turns[1..].iter().map(|turn| turn[figure]).collect()));
    Ok(WorkspaceCost {
        bench: "workspace",
        n,
        job_ms,
        copy_ms,
        ratio_to_copy,
        command_ms,
        version_bytes,
    })
}

fn write_files(project: &Path, count: usize, round: usize) -> Result<(), UserError> {
    (0..count).try_for_each(|number| {
        let words = sentence(round * count + number, 9 * LINES);
        let lines: Vec<_> = words.as_bytes().chunks(63).map(String::from_utf8_lossy).collect();
        write_tree(
            project,
            &[(&format!("{}/{number}.txt", number / 20), &lines.join("\n"))],
        )
    })
}

async fn copy(from: &Path, to: &Path) -> Result<(), UserError> {
    let status = tokio::process::Command::new("cp")
        .arg("-R")
        .args([from, to])
        .status()
        .await;
    let failed = || UserError::new(&codes::DATA_NOT_WRITABLE, "`cp -R` failed");
    status
        .ok()
        .filter(std::process::ExitStatus::success)
        .map(drop)
        .ok_or_else(failed)
}
